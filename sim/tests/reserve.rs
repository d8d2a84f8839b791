//! What a hostile member revokes takes no room that is kept for others.

use net_proto::authority::{Authority, Over, carry, void_in};
use net_proto::identity::MeshId;
use net_proto::statement::{Book, MAX_BODY, Micros, Offer, Statement};
use net_sdk::{Grant, Identity};
use net_sim::EPOCH;

use crate::lapses::{id, made_up};

const NOW: Micros = EPOCH.as_micros() as Micros;

fn mesh() -> MeshId {
    MeshId(id(1).id().0)
}

fn admitted(n: u8) -> Grant {
    id(1).grant(id(n).id()).join().hops(2).issue(EPOCH).unwrap()
}

/// What a key revokes at a node that the root admitted.
fn carried(key: &Identity, node: u8) -> Statement {
    let bare = void_in(mesh(), key, NOW, Over::Grant([0; 16]), None).unwrap();
    carry(mesh(), key, &bare, &id(node), [admitted(node)]).unwrap()
}

/// What a key revokes as a deputy of such a node.
fn below(key: &Identity, node: u8) -> Statement {
    let held = id(node).grant(key.id()).join().hops(1).under(&admitted(node)).issue(EPOCH).unwrap();
    held.void(key, NOW + 1, Over::Grant([0; 16])).unwrap()
}

fn offer(book: &mut Book, said: Statement) -> bool {
    let Offer::Check { number, .. } = book.offer(NOW, said) else { return false };
    !book.checked(number, true).is_empty()
}

/// The liar (5) fills all that is for anybody. Then it carries voids, and says each again with a grant in place of the carrier.
#[test]
fn a_member_does_not_use_its_room_again_by_replacing_what_it_carries() {
    let mut book = Book::new(mesh());
    let (first, again) = (carried(&made_up(0), 5), below(&made_up(0), 5));
    assert!(Authority::of(&mesh()).is_deputy(&again) && book.carrier(&first) == Some(id(5).id()));
    let mut number = 0_u32;
    for len in [MAX_BODY, 1] {
        loop {
            number += 1;
            let mut said = Statement { body: vec![0; len], ..again.clone() };
            said.issuer.0[..4].copy_from_slice(&number.to_le_bytes());
            if !offer(&mut book, said) {
                break;
            }
        }
    }
    for key in (0..).map(made_up) {
        if !offer(&mut book, carried(&key, 5)) {
            break;
        }
        offer(&mut book, below(&key, 5));
    }
    let named = id(9);
    book.name(named.id());
    let deputy = admitted(3).void(&id(3), NOW, Over::Grant([0; 16])).unwrap();
    let honest = [carried(&id(8), 3), carried(&named, 3), deputy, below(&id(7), 3)];
    assert_eq!(honest.map(|said| offer(&mut book, said)), [true; 4]);
}
