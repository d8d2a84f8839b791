use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

use proptest::prelude::*;

use super::*;
use crate::vectors::{check, hex};

const NOW: Micros = 1_800_000_000_000_000;
const MINUTE: Micros = 60_000_000;
const MESH: MeshId = MeshId([7; 32]);

fn who(n: u8) -> Identity {
    Identity::from_seed(&[n; 32])
}

fn issuer(n: u8) -> Issuer {
    Issuer::new(MESH, who(n))
}

/// Offers a statement and checks its signature at once.
fn learn(book: &mut Book, now: Micros, statement: &Statement) -> Vec<Change> {
    match book.offer(now, statement.clone()) {
        Offer::Check { number, admit } => {
            let good = book.check(number).is_some_and(|s| s.check(&MESH, admit).is_ok());
            book.checked(number, good)
        }
        _ => Vec::new(),
    }
}

fn known(book: &Book) -> BTreeMap<Slot, Statement> {
    book.iter().map(|(slot, statement)| (*slot, statement.clone())).collect()
}

#[test]
fn a_statement_looks_as_its_page_says() {
    let said = issuer(1).issue(NOW, 3, b"app", 21_600, b"\x03gpu").unwrap();
    assert_eq!(Statement::decode_exact(&said.to_vec()), Ok(said.clone()));
    let signed = [LABEL.as_bytes(), &[0], &said.message(&MESH)].concat();
    check(
        "Statements",
        &[
            ("seed", hex(&[1; 32])),
            ("mesh id", hex(&MESH.0)),
            ("slot", hex(&said.slot().0)),
            ("signed", hex(&signed)),
            ("statement", hex(&said.to_vec())),
        ],
    );
}

#[test]
fn only_the_issuer_speaks_and_only_in_one_mesh() {
    let said = issuer(1).issue(NOW, 3, b"app", 60, b"gpu").unwrap();
    assert_eq!(said.check(&MESH, true), Ok(()));
    assert!(said.check(&MeshId([8; 32]), true).is_err(), "of another mesh");
    let bytes = said.to_vec();
    for bit in 0..bytes.len() * 8 {
        let mut forged = bytes.clone();
        forged[bit / 8] ^= 1 << (bit % 8);
        if let Ok(forged) = Statement::decode_exact(&forged) {
            assert!(forged.check(&MESH, true).is_err(), "bit {bit} is not signed");
        }
    }
    let mut book = Book::new(MESH);
    let forged = Statement { body: b"cpu".to_vec(), ..said.clone() };
    assert_eq!(learn(&mut book, NOW, &forged), []);
    assert_eq!(learn(&mut book, NOW, &said).len(), 1, "a forgery does not stand in its way");
}

#[test]
fn the_newest_wins_and_is_checked_once() {
    let mut issuer = issuer(1);
    let old = issuer.issue(NOW, 3, b"app", 60, b"gpu").unwrap();
    let new = issuer.issue(NOW, 3, b"app", 60, b"").unwrap();
    let mut book = Book::new(MESH);
    let Offer::Check { number, admit: true } = book.offer(NOW, old.clone()) else { panic!("it is news") };
    assert_eq!(book.offer(NOW, old.clone()), Offer::Checking(number));
    // Both are under way, and the newer one is done first.
    let Offer::Check { number: newer, .. } = book.offer(NOW, new.clone()) else { panic!("it is news") };
    assert_eq!(book.checked(newer, true), [Change { slot: new.slot(), old: None, stands: true }]);
    assert_eq!(book.checked(number, true), []);
    assert_eq!((book.offer(NOW, old), book.offer(NOW, new.clone())), (Offer::Older, Offer::Known));
    assert_eq!(book.get(&new.slot()), Some(&new));
}

#[test]
fn a_statement_ends_by_its_issuers_clock() {
    let mut book = Book::new(MESH);
    let said = issuer(1).issue(NOW, 3, b"app", 60, b"gpu").unwrap();
    assert_eq!(learn(&mut book, NOW, &said).len(), 1);
    let end = NOW + MINUTE + 30_000_000;
    assert_eq!(book.next_end(), Some(end));
    assert_eq!(book.expire(end - 1), []);
    assert_eq!(book.expire(end), [Change { slot: said.slot(), old: Some(said.clone()), stands: false }]);
    assert_eq!((book.bytes(), book.offer(end, said.clone())), (0, Offer::Over));
    assert!(matches!(book.offer(0, said), Offer::Check { .. }), "without a clock nothing is over");
}

#[test]
fn an_earlier_life_is_overtaken() {
    // It ran with a clock that was a day ahead, and said three things.
    let mut before = issuer(1);
    let day = 24 * 60 * MINUTE;
    let old = [b"a", b"b", b"c"].map(|key| before.issue(NOW + day, 3, key, 3600, b"old").unwrap());
    let mut now = issuer(1);
    let said = now.issue(NOW, 3, b"a", 3600, b"new").unwrap();
    let mut book = Book::new(MESH);
    old.iter().for_each(|old| assert_eq!(learn(&mut book, NOW, old).len(), 1));
    assert_eq!(book.offer(NOW, said), Offer::Older);
    for old in &old {
        let Heard::Again(again) = now.hear(NOW, old) else {
            panic!("the old one is ahead, and nobody else's")
        };
        assert!(again.end() >= old.end() || !again.body.is_empty());
        assert_eq!(learn(&mut book, NOW, &again).len(), 1);
        assert_eq!(now.hear(NOW, &again), Heard::Mine);
        assert_eq!(now.hear(NOW, old), Heard::Mine, "once is enough");
    }
    let bodies: Vec<_> = book.of(&now.id()).map(|s| (s.key.as_slice(), s.body.as_slice())).collect();
    assert_eq!(bodies, [(&b"a"[..], &b"new"[..]), (b"b", b""), (b"c", b"")]);
}

#[test]
fn a_second_user_of_an_identity_is_noticed() {
    let (mut one, mut two) = (issuer(1), issuer(1));
    let mut said = one.issue(NOW, 3, b"app", 60, b"one").unwrap();
    two.issue(NOW, 3, b"app", 60, b"two").unwrap();
    for turn in 0..10 {
        let (heard, reader) =
            if turn % 2 == 0 { (two.hear(NOW, &said), "two") } else { (one.hear(NOW, &said), "one") };
        match heard {
            Heard::Again(again) => said = again,
            // Equal serials: the greater hash stands, and its issuer has nothing to say against it.
            Heard::Mine if turn == 0 => said = two.own().next().unwrap().clone(),
            Heard::InUse(_) => return,
            heard => panic!("{reader}: {heard:?}"),
        }
    }
    panic!("nobody noticed");
}

#[test]
fn nobody_says_more_than_others_keep() {
    let mut talker = issuer(1);
    let body = [1; MAX_BODY];
    let mut kept = 0;
    let error = loop {
        match talker.issue(NOW, 3, &[kept], 60, &body) {
            Ok(_) => kept += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(error, StatementError::TooMuch { limit, .. } if limit == MAX_ISSUER - MAX_MESH));
    assert_eq!(kept, 15);
    assert!((0..11).all(|part| talker.issue(NOW, 2, &[part], 60, &body).is_ok()), "it names its links");
    let error = talker.issue(NOW, 2, &[11], 60, &body);
    assert!(matches!(error, Err(StatementError::TooMuch { limit: MAX_MESH, .. })));
    assert!(
        talker.issue(NOW, 3, &[0], 60, b"less").is_ok(),
        "what takes the place of something counts alone"
    );
    let error = talker.issue(NOW, 3, &[0; MAX_KEY + 1], 60, b"");
    assert_eq!(error, Err(StatementError::TooLong { what: "key", len: 65, limit: 64 }));
}

#[test]
fn no_statement_is_longer_than_the_longest() {
    let said = issuer(1).issue(NOW, 3, &[1; MAX_KEY], 60, &[1; MAX_BODY]).unwrap();
    assert_eq!(said.to_vec().len(), MAX_STATEMENT);
}

#[test]
fn a_void_that_is_dated_ahead_dates_nothing_else_of_its_issuer() {
    let void = issuer(1).issue(2 * NOW, VOID, b"", 60, b"").unwrap();
    let mut me = issuer(1);
    assert_eq!(me.hear(NOW, &void), Heard::Mine);
    assert_eq!(me.issue(NOW, 3, b"", 60, b"").unwrap().serial, NOW);
}

#[test]
fn what_somebody_revoked_gives_way_last() {
    let mut book = Book::new(MESH);
    let void = issuer(1).issue(NOW, VOID, b"", 60, b"").unwrap();
    learn(&mut book, NOW, &void);
    for n in 1..40 {
        learn(&mut book, NOW, &issuer(1).issue(NOW + n, 3, &[n as u8], 60, &[1; MAX_BODY]).unwrap());
    }
    assert_eq!((book.get(&void.slot()), book.of(&issuer(1).id()).count()), (Some(&void), 28));
}

#[test]
fn who_revokes_is_told_before_others_forget_what_it_revoked() {
    let mut book = Book::new(MESH);
    let void = |n: u64, key: &[u8]| issuer(1).issue(NOW + n, VOID, key, 60, &[1; 1000]).unwrap();
    let mut last = 0;
    while book.keeps(&void(last, &[last as u8])).is_ok() {
        learn(&mut book, NOW, &void(last, &[last as u8]));
        last += 1;
    }
    assert_eq!((last, book.of(&issuer(1).id()).count()), (58, 58));
    // After that everything before is worth nothing.
    assert_eq!(book.keeps(&void(last, b"")), Ok(()));
    learn(&mut book, NOW, &void(last, b""));
    assert_eq!(book.keeps(&void(last + 1, &[last as u8])), Ok(()));
}

#[test]
fn what_was_revoked_stays_so_whatever_its_issuer_says_later() {
    let mut book = Book::new(MESH);
    let void = |n: u64, key: &[u8]| issuer(1).issue(NOW + n, VOID, key, 60, &[1; 1000]).unwrap();
    let mut kept = Vec::new();
    for said in [void(0, b"")].into_iter().chain((1..120).map(|n| void(n, &[n as u8]))) {
        if book.keeps(&said).is_ok() {
            kept.push(said.slot());
            book.tell(said);
        }
    }
    let stand = |book: &Book| kept.iter().all(|slot| book.get(slot).is_some());
    assert!(kept.len() > 50 && stand(&book), "later voids pushed out that of everything");
    let mut linked = issuer(1);
    for part in 0..11 {
        book.tell(linked.issue(NOW, LINKS, &[part], 60, &[1; MAX_BODY]).unwrap());
    }
    assert!(stand(&book), "its links pushed out a void");
}

/// It revoked more than is kept since it last said who it is.
#[test]
fn who_has_to_revoke_everything_stays_a_member() {
    let mut book = Book::new(MESH);
    let node = issuer(1).issue(NOW, NODE, b"", 60, b"here").unwrap();
    learn(&mut book, NOW, &node);
    let void = |n: u64, key: &[u8]| issuer(1).issue(NOW + n, VOID, key, 60, &[1; 1000]).unwrap();
    for n in 1..110 {
        learn(&mut book, NOW, &void(n, &[n as u8]));
    }
    let everything = void(110, b"");
    learn(&mut book, NOW, &everything);
    assert_eq!([&node, &everything].map(|said| book.get(&said.slot())), [Some(&node), Some(&everything)]);
}

#[test]
fn who_says_too_much_loses_what_is_oldest_and_nobody_else_does() {
    let mut book = Book::new(MESH);
    let other = issuer(2).issue(NOW, 3, b"", 60, b"here").unwrap();
    learn(&mut book, NOW, &other);
    // An issuer that keeps to no limit: as many as it has lives.
    let said: Vec<_> =
        (0..40).map(|n| issuer(1).issue(NOW + n, 3, &[n as u8], 60, &[1; MAX_BODY]).unwrap()).collect();
    for statement in said.iter().rev() {
        learn(&mut book, NOW, statement);
    }
    let left: Vec<_> = book.of(&issuer(1).id()).map(|s| s.key[0]).collect();
    assert_eq!(left, (13..40).collect::<Vec<u8>>());
    assert_eq!(book.get(&other.slot()), Some(&other));
    assert_eq!(book.forget(&issuer(1).id()).len(), 27);
    assert_eq!(book.bytes(), other.to_vec().len());
}

/// Whoever makes identities without end fills the memory, and silences nobody who was there before.
#[test]
fn who_is_known_is_heard_also_where_there_is_no_room() {
    let mut book = Book::new(MESH);
    let mut honest = issuer(1);
    learn(&mut book, NOW, &honest.issue(NOW, 1, b"", 60, b"here").unwrap());
    let blank = honest.issue(NOW, 3, b"", 60, &[1; MAX_BODY]).unwrap();
    let mut last = blank.clone();
    for n in 0u64.. {
        last = Statement {
            issuer: EntityId([n.to_le_bytes(); 4].concat().try_into().unwrap()),
            ..blank.clone()
        };
        let Offer::Check { number, .. } = book.offer(NOW, last.clone()) else { break };
        book.checked(number, true);
    }
    let again = honest.issue(NOW + 1, 1, b"", 60, b"here").unwrap();
    assert!(matches!(book.offer(NOW, again), Offer::Check { .. }));
    book.forget(&EntityId([0; 32]));
    assert!(matches!(book.offer(NOW, last), Offer::Check { .. }));
}

/// Also once it revoked everything, and what was revoked before is worth nothing.
#[test]
fn no_guard_gives_way_to_what_the_root_revokes() {
    let mesh = MeshId(who(1).id().0);
    let says = |n: u64, kind, key: &[u8]| {
        Issuer::new(mesh, who(1)).issue(NOW + n, kind, key, 60, &[1; MAX_BODY]).unwrap()
    };
    let mut book = Book::new(mesh);
    let guard = says(0, GUARD, b"plant/*");
    book.tell(guard.clone());
    (1..=1_100).for_each(|n: u64| _ = book.tell(says(n, VOID, &n.to_le_bytes())));
    assert!(book.count() < 1_100 && book.keeps(&says(1_101, VOID, b"one")).is_err());
    book.tell(says(1_102, VOID, b""));
    assert!(book.keeps(&says(1_103, VOID, b"one")).is_ok());
    assert_eq!(book.get(&guard.slot()), Some(&guard));
}

/// Else nobody could shut out who fills the memory.
#[test]
fn the_root_is_heard_where_there_is_no_room() {
    let mesh = MeshId(who(1).id().0);
    let mut book = Book::new(mesh);
    let blank = issuer(2).issue(NOW, 3, b"", 60, &[1; MAX_BODY]).unwrap();
    for n in 0u64.. {
        let issuer = EntityId([n.to_le_bytes(); 4].concat().try_into().unwrap());
        let Offer::Check { number, .. } = book.offer(NOW, Statement { issuer, ..blank.clone() }) else {
            break;
        };
        book.checked(number, true);
    }
    let void = Issuer::new(mesh, who(1)).issue(NOW, VOID, b"", 60, b"").unwrap();
    let Offer::Check { number, .. } = book.offer(NOW, void.clone()) else { panic!("it is not heard") };
    book.checked(number, true);
    assert_eq!(book.get(&void.slot()), Some(&void));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// Nodes that heard the same know the same, in whatever order it came, and however often.
    #[test]
    fn order_does_not_matter(
        said in proptest::collection::vec((0u8..3, 0u8..3, 0u64..4, 0u8..3), 1..24),
        orders in proptest::collection::vec(any::<prop::sample::Index>(), 48),
    ) {
        // Issuers whose clocks stand still say several things at one time.
        let said: Vec<_> = said
            .iter()
            .map(|(who, key, time, body)| issuer(*who).issue(NOW + time, 3, &[*key], 60, &[*body]).unwrap())
            .collect();
        let (mut straight, mut mixed) = (Book::new(MESH), Book::new(MESH));
        said.iter().for_each(|s| _ = learn(&mut straight, NOW, s));
        orders.iter().for_each(|at| _ = learn(&mut mixed, NOW, at.get(&said)));
        said.iter().rev().for_each(|s| _ = learn(&mut mixed, NOW, s));
        prop_assert_eq!(known(&straight), known(&mixed));
        prop_assert_eq!(straight.bytes(), mixed.bytes(), "{}", format!("{straight:?}"));
    }
}

/// An earlier life said it for longer than this one, which never heard of that.
#[test]
fn what_outlasts_its_withdrawal_is_withdrawn_again() {
    const HOUR: Micros = 3_600_000_000;
    let life = || Issuer::new(MeshId([1; 32]), Identity::from_seed(&[1; 32]));
    let offer = life().issue(HOUR, 3, b"app", 30 * 3600, b"gpu").unwrap();
    let mut issuer = life();
    issuer.issue(2 * HOUR, 3, b"app", 6 * 3600, b"").unwrap();
    assert_eq!(issuer.hear(7 * HOUR, &offer), Heard::Mine);
    let Heard::Again(again) = issuer.hear(9 * HOUR, &offer) else { panic!("it is believed everywhere") };
    assert!(again.body.is_empty() && again.end() >= offer.end());
}

#[test]
fn made_up_keys_push_out_no_void_and_keep_out_none_of_a_member_or_a_guard() {
    let mut book = Book::new(MESH);
    let void = |n| issuer(n).issue(NOW, VOID, b"", 60, b"").unwrap();
    let (first, named, member, noise) = (void(1), void(2), void(3), void(4));
    learn(&mut book, NOW, &first);
    for number in 0_u32.. {
        let mut said = noise.clone();
        said.issuer.0[..4].copy_from_slice(&number.to_le_bytes());
        let Offer::Check { number: check, .. } = book.offer(NOW, said) else { break };
        book.checked(check, true);
    }
    assert!(book.count() < 8_192, "{} are kept", book.count());
    assert_eq!([&named, &member].map(|said| book.offer(NOW, said.clone())), [Offer::Full; 2]);
    book.name(named.issuer);
    learn(&mut book, NOW, &issuer(3).issue(NOW, NODE, b"", 60, b"here").unwrap());
    for (said, stays) in [(&first, true), (&named, true), (&member, false)] {
        learn(&mut book, NOW, said);
        assert_eq!(book.get(&said.slot()), Some(said));
        book.forget(&said.issuer);
        assert_eq!(book.get(&said.slot()).is_some(), stays);
    }
    book.invariants();
}

#[test]
fn without_a_root_a_full_book_has_room_for_the_voids_of_a_key_in_a_guard() {
    let mesh = (0..=u8::MAX).map(|n| MeshId([n; 32])).find(|mesh| mesh.root().is_none()).unwrap();
    let (mut book, mut number) = (Book::new(mesh), 0_u32);
    let void = Issuer::new(mesh, who(2)).issue(NOW, VOID, b"", 60, b"").unwrap();
    for len in [MAX_BODY, 0] {
        loop {
            number += 1;
            let mut said = Statement { kind: NODE, body: alloc::vec![0; len], ..void.clone() };
            said.issuer.0[..4].copy_from_slice(&number.to_le_bytes());
            let Offer::Check { number: check, .. } = book.offer(NOW, said) else { break };
            book.checked(check, true);
        }
    }
    assert_eq!(book.offer(NOW, void.clone()), Offer::Full);
    book.name(void.issuer);
    let Offer::Check { number: check, .. } = book.offer(NOW, void.clone()) else { panic!("no room") };
    book.checked(check, true);
    assert_eq!(book.get(&void.slot()), Some(&void));
    book.invariants();
}
