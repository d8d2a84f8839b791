use alloc::string::ToString;
use alloc::vec::Vec;

use bytes::Bytes;

use super::*;
use crate::codec::{Reader, Wire};
use crate::daemon::{Image, Seed};
use crate::entropy::Entropy;
use crate::exchange::{BlobId, List};
use crate::identity::{EntityId, Identity, MeshId};
use crate::time::{Duration, Instant};

const MESH: MeshId = MeshId([7; 32]);
const NOW: Instant = Instant::ZERO;
const ROOT: BlobId = BlobId([4; 32]);

fn node(n: u8) -> Identity {
    Identity::from_seed(&[n; 32])
}

fn pass(chain: &Chain, from: u8, to: u8) -> Chain {
    let deed = Deed { epoch: chain.deed().epoch + 1, owner: node(to).id(), memory: 0, root: ROOT };
    chain.give(&MESH, &node(from), 6, deed)
}

/// As another node reads it.
fn shown(chain: &Chain) -> Option<Chain> {
    Chain::read(&mut Reader::new(&Answer::Owned { chain: chain.clone(), runs: true }.to_vec()[1..])).ok()
}

fn len(chain: &Chain) -> usize {
    Answer::Owned { chain: chain.clone(), runs: true }.to_vec().len()
}

/// Its owner gives it to another node and gets it back, so often.
fn to_and_fro(chain: &Chain, owner: u8, other: u8, times: usize) -> Chain {
    (0..times).fold(chain.clone(), |chain, _| pass(&pass(&chain, owner, other), other, owner))
}

#[test]
fn a_chain_does_not_grow_while_its_daemon_goes_round() {
    let born = Chain::born(&MESH, &node(1), 5, "total", 0, [3; 32]);
    let (mut chain, mut lens) = (born.clone(), Vec::new());
    for (from, to) in [(1, 2), (2, 3), (3, 4), (4, 2), (2, 3), (3, 4), (4, 2), (2, 1), (1, 2)] {
        chain = pass(&chain, from, to);
        assert_eq!((shown(&chain).as_ref(), chain.check(&MESH)), (Some(&chain), Ok(())));
        assert_eq!((chain.id(), chain.giver(), chain.creator()), (born.id(), node(from).id(), node(1).id()));
        lens.push(len(&chain));
    }
    // Until its trail is full, that takes 24 bytes with each move.
    let lens: Vec<_> = lens.iter().zip(1..).map(|(len, moves)| len - 24 * moves).collect();
    assert_eq!((chain.deed().epoch, &lens[1..4], lens[8]), (10, &lens[4..7], lens[0]));
    let chain = to_and_fro(&chain, 2, 3, 8);
    assert_eq!(len(&to_and_fro(&chain, 2, 3, 20)), len(&chain));
    assert_eq!(born.id().to_string().parse(), Ok(born.id()));
    assert_ne!(born.id(), Chain::born(&MESH, &node(1), 5, "total", 0, [4; 32]).id());
}

#[test]
fn only_an_owner_can_offer_or_give_a_daemon() {
    let born = Chain::born(&MESH, &node(1), 5, "total", 0, [3; 32]);
    assert_eq!(shown(&pass(&born, 9, 2)), None, "a stranger signs");
    assert_eq!(shown(&born.give(&MESH, &node(1), 6, born.deed())), None, "the epoch stays");
    let offer = |chain: &Chain| Offer { attempt: 1, chain: chain.clone(), terms: Terms::default() };
    let proven = |request: &Request, from, me| request.is_proven(&MESH, node(from).id(), node(me).id());
    let (offered, given) = (Request::Offer(offer(&born)), Request::Own(offer(&pass(&born, 1, 2))));
    assert!(proven(&offered, 1, 2) && proven(&given, 1, 2));
    assert!(!proven(&offered, 9, 2) && !proven(&given, 9, 2), "who only saw the chain");
    assert!(!proven(&given, 1, 3), "it was given to another");
    assert!(!proven(&Request::Own(offer(&born)), 1, 1), "a birth gives nothing");
    assert!(!given.is_proven(&MeshId([8; 32]), node(1).id(), node(2).id()), "in another mesh");
    let behind_offer =
        |request: &Request| request.is_proven_after(Some(&born), &MESH, node(1).id(), node(2).id());
    assert!(behind_offer(&given) && !Request::is_image(&given.to_vec()));
    // Whatever byte of the chain is changed.
    let (bytes, terms) = (given.to_vec(), 10);
    for at in (9..bytes.len() - terms).step_by(5) {
        let mut forged = bytes.clone();
        forged[at] ^= 1;
        assert!(!Request::decode_exact(&forged).is_ok_and(|forged| proven(&forged, 1, 2)), "byte {at}");
        assert!(!Request::decode_exact(&forged).is_ok_and(|forged| behind_offer(&forged)), "byte {at}");
    }
}

/// Node 1 is the creator, and 8 an operator. The daemon has gone to 2, and on to 3.
fn operated() -> Chain {
    let parent = Some((DaemonId([5; 32]), ROOT));
    let birth = Birth { name: "total".into(), operators: [node(8).id()].into(), parent };
    pass(&pass(&Chain::new(&MESH, &node(1), 5, birth, 0, [3; 32]), 1, 2), 2, 3)
}

fn force(chain: &Chain, by: u8, to: u8) -> Chain {
    chain.force(&MESH, &node(by), 7, Deed::forced(chain.deed().epoch, node(to).id(), 0, ROOT).unwrap())
}

#[test]
fn only_the_creator_and_the_operators_of_the_birth_can_force_an_owner() {
    let chain = operated();
    assert_eq!(shown(&chain).and_then(|chain| chain.parent()), Some((DaemonId([5; 32]), ROOT)));
    let is_proven = |chain: &Chain| {
        let request = Request::decode_exact(&Request::Force(chain.clone()).to_vec());
        request.is_ok_and(|request| request.is_proven(&MESH, node(9).id(), node(3).id()))
    };
    assert!(is_proven(&force(&chain, 1, 2)) && is_proven(&force(&chain, 8, 2)));
    assert!(!is_proven(&force(&chain, 2, 2)) && !is_proven(&force(&chain, 3, 2)), "an owner");
    assert!(!is_proven(&chain), "a move is no force");
    let usurped = chain.give(&MESH, &node(3), 7, force(&chain, 1, 2).deed());
    assert_eq!(shown(&usurped), None, "an owner begins a reign");
    assert_eq!(Deed::forced(u64::MAX, node(1).id(), 0, ROOT), None);
    let kept = Answer::Kept { chain, memory: 4 };
    assert_eq!(Answer::decode_exact(&kept.to_vec()), Ok(kept));
}

#[test]
fn an_owner_can_change_nothing_of_the_terms_but_version_and_grants() {
    let chain = operated();
    let signed = |by: u8, daemon: DaemonId| {
        let mut terms = Terms { reads: ["plant/7".into()].into(), on: "x".repeat(300), ..Terms::default() };
        terms.sign(&MESH, daemon, &node(by));
        terms
    };
    let counts = |terms: Terms| {
        let sent = Request::Offer(Offer { attempt: 1, chain: chain.clone(), terms }).to_vec();
        let Ok(Request::Offer(offer)) = Request::decode_exact(&sent) else { panic!("it is an offer") };
        offer.has_signed_terms(&MESH)
    };
    let terms = signed(1, chain.id());
    let mut passed_on = Terms { version: 9, grants: alloc::vec![alloc::vec![7]], ..terms.clone() };
    passed_on.sign(&MESH, chain.id(), &node(3));
    assert_eq!(passed_on.patron(), Some(node(1).id()));
    assert!(counts(passed_on) && counts(signed(8, chain.id())));
    assert!(!counts(signed(3, chain.id())), "its owner has signed");
    assert!(!counts(signed(1, DaemonId([6; 32]))), "they are those of another daemon");
    assert!(!terms.is_signed(&MeshId([8; 32]), chain.id()), "in another mesh");
    let changes: [fn(&mut Terms); 10] = [
        |it| it.kind.push('x'),
        |it| it.is_durable = true,
        |it| it.serves = true,
        |it| it.reads.push("vault".into()),
        |it| it.publishes = core::mem::take(&mut it.reads),
        |it| it.tags = crate::mesh::index::caps().tag("sums"),
        |it| it.on.clear(),
        |it| _ = it.needs.insert("cores".into(), 1),
        |it| it.operators.push(node(3).id()),
        |it| it.signed = None,
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut changed = terms.clone();
        change(&mut changed);
        assert!(!counts(changed), "change {number}");
    }
}

#[test]
fn who_owned_a_daemon_before_a_force_has_no_say_after_it() {
    let (before, forced) = (operated(), force(&operated(), 8, 4));
    // However high it counts.
    let late = before.give(&MESH, &node(2), 8, Deed { epoch: u32::MAX.into(), ..before.deed() });
    assert!(shown(&late).is_some_and(|late| !late.may_grow() && late.deed().epoch < forced.deed().epoch));
    assert_eq!(shown(&pass(&forced, 2, 3)), None);
    // The force stays in the chain, also behind the creator.
    let later = pass(&pass(&forced, 4, 1), 1, 2);
    assert_eq!((shown(&later).as_ref(), later.deed().moves()), (Some(&later), 2));
    assert_eq!((later.until_force().as_ref(), before.until_force()), (Some(&forced), None));
    assert!(reign(force(&later, 1, 2).deed().epoch) > reign(later.deed().epoch));
}

#[test]
fn a_daemon_that_was_forced_uses_no_number_of_an_output_again() {
    let sequence = |epoch, sequence| {
        crate::daemon::Cell::<()>::new(epoch, Image { sequence, ..Image::default() }).image().sequence
    };
    let moved = operated().deed().epoch;
    let forced = |over, lot| Deed::forced(over, EntityId([0; 32]), lot, ROOT).unwrap().epoch;
    let first = forced(moved, 0);
    assert_eq!(
        [sequence(moved, 9), sequence(first, 9), sequence(first + 1, (1 << 46) + 9)],
        [9, 1 << 46, (1 << 46) + 9]
    );
    // Of two forces that did not know of each other, the one that wins is ahead of the other.
    assert_eq!(sequence(forced(moved, 1), 9) - sequence(first, 9), 1 << 29);
    let last = forced(moved, 0xffff);
    assert!(sequence(forced(last, 0), 9) - sequence(last, 9) > 1 << 45);
}

#[test]
fn what_is_written_is_read() {
    let (titles, requests, answers) = samples();
    assert!(titles.iter().all(|it| Title::decode_exact(&it.to_vec()).as_ref() == Ok(it)));
    assert!(requests.iter().all(|it| Request::decode_exact(&it.to_vec()).as_ref() == Ok(it)));
    assert!(answers.iter().all(|it| Answer::decode_exact(&it.to_vec()).as_ref() == Ok(it)));
    let long = Answer::Refused(Refusal::Rule("é".repeat(300))).to_vec();
    assert!(matches!(Answer::decode_exact(&long), Ok(Answer::Refused(Refusal::Rule(_)))));
}

/// Sends an image until it is whole; how many bytes of chunks that took.
fn carry(parts: &mut Parts, state: &[u8]) -> usize {
    let (list, bytes) = Image { state: Bytes::copy_from_slice(state), ..Image::default() }.blob();
    let (mut chunks, mut sent) = (Vec::new(), 0);
    loop {
        let lacks = parts.take(&list, chunks).unwrap();
        if lacks.is_empty() {
            let is_same = |item| parts.chunk(&list, item) == list.place(item).and_then(|at| bytes.chunk(at));
            assert!((0..=list.count() + 1).all(is_same));
            assert!(parts.whole(&List::new(), Vec::new()) == bytes.into_bytes());
            return sent;
        }
        assert_eq!(batch(&list, &bytes, lacks.iter().copied(), 0).len(), 1);
        chunks = batch(&list, &bytes, lacks, MAX_BATCH);
        let size: usize = chunks.iter().map(|(_, chunk)| chunk.len()).sum();
        assert!((1..=MAX_BATCH).contains(&size));
        sent += size;
    }
}

#[test]
fn only_changed_chunks_travel_again() {
    let (mut parts, mut state) = (Parts::default(), alloc::vec![0; 5 << 20]);
    Entropy::new(&[1; 32], "state").fill(&mut state);
    assert!(carry(&mut parts, &state) > state.len());
    assert_eq!(carry(&mut parts, &state), 0);
    state.insert(3 << 20, 7);
    assert!((1..1 << 20).contains(&carry(&mut parts, &state)));
}

#[test]
fn a_hundredth_of_a_mib_travels_with_little_else() {
    let (mut parts, mut state) = (Parts::default(), alloc::vec![0; 1 << 20]);
    let mut entropy = Entropy::new(&[2; 32], "state");
    entropy.fill(&mut state);
    carry(&mut parts, &state);
    let mut sent = 0;
    for tenth in 0..10 {
        entropy.fill(&mut state[tenth * 100_000..][..10_000]);
        sent += carry(&mut parts, &state);
    }
    assert!((100_000..500_000).contains(&sent), "{sent} bytes for ten changes");
}

/// Each word is a chunk.
#[test]
fn an_image_is_made_of_the_one_before_whatever_has_changed() {
    let images = [
        "a bb ccc",
        "a xx ccc",
        "a xx ccc dd",
        "aa x ccc dd",
        "ccc dd aa",
        "dd dd aa dd",
        "dd",
        "",
        "ccc a",
        "a ccc a",
    ];
    let list_of = |image: &str| {
        let mut list = List::new();
        assert!(image.split_whitespace().all(|word| list.add(word.as_bytes())));
        list
    };
    let words = |image: &'static str| (1_u32..).zip(image.split_whitespace());
    let chunk = |(item, word): (u32, &'static str)| (item, Bytes::from_static(word.as_bytes()));
    for (first, second) in images.into_iter().flat_map(|first| images.map(|second| (first, second))) {
        let (mut parts, earlier, list) = (Parts::default(), list_of(first), list_of(second));
        assert_eq!(parts.take(&earlier, words(first).map(chunk).collect()), Ok(Vec::new()));
        let room = parts.whole(&List::new(), Vec::new());
        let new = || words(second).filter(|(_, word)| words(first).all(|(_, old)| old != *word));
        let items: Vec<u32> = new().map(|(item, _)| item).collect();
        assert_eq!(changed(&earlier, &list), items);
        assert_eq!(parts.take(&list, Vec::new()), Ok(items));
        assert_eq!(parts.take(&list, new().map(chunk).collect()), Ok(Vec::new()));
        assert_eq!(parts.whole(&earlier, room), second.replace(' ', "").into_bytes(), "behind {first}");
        assert_eq!(
            parts.take(&earlier, Vec::new()),
            Ok(changed(&list, &earlier)),
            "the others are forgotten"
        );
    }
}

#[test]
fn a_chunk_that_lies_where_it_lay_is_not_copied() {
    let (mut parts, mut earlier, mut list) = (Parts::default(), List::new(), List::new());
    assert!(earlier.add(b"one") && earlier.add(b"two") && list.add(b"six") && list.add(b"two"));
    let chunks = Vec::from([(1, Bytes::from_static(b"six")), (2, Bytes::from_static(b"two"))]);
    assert_eq!(parts.take(&list, chunks), Ok(Vec::new()));
    assert_eq!(parts.whole(&earlier, b"ONETWO".to_vec()), b"sixTWO");
}

#[test]
fn a_list_cannot_lie_about_a_chunk() {
    let (mut parts, mut list, mut liar) = (Parts::default(), List::new(), List::new());
    assert!(list.add(b"three") && liar.push(*list.hash(1).unwrap(), 4));
    let chunk = |item, bytes| Vec::from([(item, Bytes::from_static(bytes))]);
    assert!(parts.take(&list, chunk(1, b"seven")).is_err() && parts.take(&list, chunk(2, b"three")).is_err());
    assert_eq!(parts.take(&list, chunk(1, b"three")), Ok(Vec::new()));
    assert_eq!(parts.take(&liar, Vec::new()), Ok([1].into()), "it has other bytes than these");
    assert!(parts.take(&liar, chunk(1, b"three")).is_err());
    assert!(liar.add(b"three"));
    assert!(parts.take(&liar, chunk(2, b"three")).is_err(), "the true length does not cover the wrong one");
}

fn effects(machine: &mut Handover) -> Vec<Effect> {
    core::iter::from_fn(|| machine.poll_effect()).collect()
}

#[test]
fn a_machine_rests_only_while_it_has_nothing_to_do() {
    let mut machine = copying(EntityId([2; 32]));
    assert_eq!(machine.resting(), None);
    machine.handle_cancel();
    assert_eq!(machine.resting(), None, "its effects wait");
    effects(&mut machine);
    assert_eq!(machine.resting().map(|resting| resting.grow()), Some(machine));
}

/// A source whose offer was taken.
fn copying(to: EntityId) -> Handover {
    let born = Deed { epoch: 1, owner: EntityId([1; 32]), memory: 0, root: ROOT };
    let mut machine = Handover::new(0, Some((born, Standing::Here)));
    assert_eq!([machine.handle_move(to), machine.handle_move(to)], [Ok(()), Err(Failure::Moving)]);
    machine.handle_answer(NOW, to, 1, Answer::Take { memory: 8 });
    effects(&mut machine);
    machine
}

#[test]
fn copies_go_on_while_they_get_shorter_and_a_long_pause_is_given_up() {
    let to = EntityId([2; 32]);
    for rounds in [&[100][..], &[3_000, 800, 90], &[3_000, 800, 700]] {
        let (mut machine, mut now) = (copying(to), NOW);
        for (round, took) in rounds.iter().enumerate() {
            now += Duration::from_millis(*took);
            machine.handle_answer(now, to, 1, Answer::Ready(ROOT));
            assert_eq!(
                effects(&mut machine).contains(&Effect::Freeze),
                round + 1 == rounds.len(),
                "{rounds:?}"
            );
        }
        machine.handle_frozen(now, ROOT);
        assert_eq!(machine.poll_timeout(), Some(now + FREEZE));
        effects(&mut machine);
        machine.handle_timeout(now + FREEZE);
        assert_eq!(
            effects(&mut machine),
            [Effect::Thaw, Effect::Cancel(to, 1), Effect::Failed(to, Failure::TooSlow)]
        );
        machine.handle_answer(now, to, 1, Answer::Ready(ROOT));
        assert!(machine.may_run() && effects(&mut machine).is_empty(), "that comes too late");
    }
}

#[test]
fn a_move_that_a_force_has_overruled_does_not_end_well() {
    let [from, to, third] = [1, 2, 3].map(|n| EntityId([n; 32]));
    let given = Deed { epoch: 2, owner: to, memory: 8, root: ROOT };
    let force = Deed::forced(given.epoch, third, 0, ROOT).unwrap();
    let source = || {
        let mut machine = Handover::new(0, Some((given, Standing::Given)));
        effects(&mut machine);
        machine
    };
    let (overruled, none) = ([Effect::Release, Effect::Failed(to, Failure::Overruled)], Trail::default());

    // The target hears of the force first.
    let (mut told, mut target) = (source(), Handover::new(8, None));
    assert_eq!(target.handle_force(to, force), Some(Answer::Live));
    let answer = target.handle_own(NOW, from, 0, (given, &none), &none).unwrap();
    told.handle_answer(NOW, to, 0, Answer::decode_exact(&answer.to_vec()).unwrap());
    assert_eq!(effects(&mut told), overruled);

    // The forced owner offers it.
    let mut asked = source();
    assert_eq!(asked.handle_offer(NOW, third, 1, (force.epoch, &none)), Answer::Take { memory: 0 });
    assert_eq!(effects(&mut asked), overruled);
}

#[test]
fn an_owner_believes_only_itself_and_operators_that_the_daemon_has_gone_on() {
    let at_three = operated();
    let own = at_three.deed();
    assert!(!at_three.outruns(&own));
    assert!(pass(&at_three, 3, 4).outruns(&own) && force(&at_three, 8, 4).outruns(&own));
    // The loop through node 3 is left out of these.
    let again =
        |by| at_three.give(&MESH, &node(by), 8, Deed { epoch: 9, owner: node(4).id(), ..at_three.deed() });
    assert!(shown(&again(1)).unwrap().outruns(&own), "the creator");
    assert!(!shown(&again(2)).unwrap().outruns(&own), "a past owner could end any copy");

    let (to, later) = (node(5).id(), again(1).deed());
    let mut machine = copying(to);
    machine.handle_outrun(Deed { epoch: 1, ..later });
    assert!(machine.may_run());
    machine.handle_outrun(later);
    let ends = [Effect::Yield(later), Effect::Cancel(to, 1), Effect::Failed(to, Failure::Overruled)];
    assert!(effects(&mut machine) == ends && machine.is_away());
}

#[test]
fn the_chain_of_another_copy_proves_nothing_however_far_it_has_come() {
    let born = Chain::born(&MESH, &node(1), 5, "total", 0, [3; 32]);
    let given = pass(&pass(&born, 1, 2), 2, 3);
    let deed = given.deed();
    // Both have been back at the creator, so their statements are alike: one, which that has signed.
    let later = pass(&pass(&pass(&pass(&given, 3, 4), 4, 5), 5, 1), 1, 4);
    let other = pass(&to_and_fro(&born, 1, 4, 3), 1, 4);
    let offered = |chain: &Chain| {
        let mut source = Handover::new(0, Some((deed, Standing::Given)));
        let answer = source.handle_offer(NOW, node(4).id(), 1, (chain.deed().epoch, chain.trail()));
        (answer, effects(&mut source).contains(&Effect::Release))
    };
    let asked = |chain: &Chain| Answer::if_past(chain.deed().epoch, chain.trail(), &deed);

    let later = shown(&later).unwrap();
    assert!(later.comes_from(&deed) && later.outruns(&deed) && !given.comes_from(&deed));
    assert_eq!((offered(&later), asked(&later)), ((Answer::Take { memory: 0 }, true), Some(Answer::Live)));

    let (other, no) = (shown(&other).unwrap(), Answer::Refused(Refusal::OtherCopy));
    assert!(other.deed().epoch > deed.epoch && !other.comes_from(&deed) && !other.outruns(&deed));
    assert_eq!((offered(&other), asked(&other)), ((no.clone(), false), Some(no.clone())));
    assert_eq!(Answer::decode_exact(&no.to_vec()), Ok(no));
}

#[test]
fn only_its_own_moves_push_a_node_out_of_a_trail() {
    let owned = pass(&Chain::born(&MESH, &node(1), 5, "total", 0, [3; 32]), 1, 2);
    let given = pass(&owned, 2, 1);
    let later = to_and_fro(&given, 1, 3, 20);
    let is_known = |returns| {
        let chain = to_and_fro(&later, 1, 2, returns);
        [&owned, &given].map(|earlier| chain.comes_from(&earlier.deed()))
    };
    assert_eq!([0, 7, 8].map(is_known), [[true; 2], [true; 2], [false; 2]]);
}

#[test]
fn a_full_trail_forgets_its_oldest_stay() {
    let deed = |epoch: u64| {
        let owner = EntityId(*blake3::hash(&epoch.to_le_bytes()).as_bytes());
        Deed { epoch, owner, memory: 0, root: ROOT }
    };
    let full = (1..=1024).fold(Trail::default(), |trail, at| trail.after(&deed(at), &deed(at + 1)));
    let next = full.after(&deed(1025), &deed(1026));
    assert!(full.has(&deed(1)) && !next.has(&deed(1)) && next.has(&deed(2)) && next.has(&deed(1026)));
}

#[test]
fn a_force_overrules_the_last_one_of_its_operator_unless_it_is_that_one_again() {
    let (high, low, root) = (EntityId([0xff; 32]), EntityId([0; 32]), BlobId([1; 32]));
    let first = Deed::forced(5, high, 0, root).unwrap();
    assert!(Deed::forced(5, low, 0, root).unwrap().epoch < first.epoch);
    let second = Deed::forced_after(first, 5, low, 0, root).unwrap();
    assert!(reign(second.epoch) > reign(first.epoch));
    assert_eq!(Deed::forced_after(second, 5, low, 0, root), Some(second));
    // It was used.
    let third = Deed::forced_after(second, second.epoch, low, 0, root).unwrap();
    assert!(reign(third.epoch) > reign(second.epoch));
}
