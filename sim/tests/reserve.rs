//! What a hostile member revokes or grants takes no room that is kept for others.

use net_proto::authority::{Authority, Over, carry, void_in};
use net_proto::identity::MeshId;
use net_proto::statement::{Book, MAX_BODY, Micros, Offer, Statement};
use net_sdk::{Grant, Identity, Mesh, Resident, rt};
use net_sim::EPOCH;

use crate::common::secs;
use crate::lapses::{id, made_up, member, office, run};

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

/// The liar (5) tells one grant after the other for a node (3), beside which a program runs.
#[test]
fn grants_that_a_member_tells_leave_places_to_a_program_beside_the_node() {
    run("told_and_shown", || async {
        let office = office().await;
        let node = Mesh::builder().identity(id(3)).dir("node").join(&office.invite());
        let _node = node.grant(&admitted(3)).start().await.unwrap();
        let top = id(1).grant(id(5).id()).join().read("junk/*").hops(2).issue(EPOCH).unwrap();
        let liar = member(&office, 5, &top).await;
        let tell = async |n: u32| {
            let (by, name) = (id(5), format!("junk/{n}"));
            let grant = by.grant(id(3).id()).join().read(&name).hops(1).under(&top).issue(rt::unix());
            liar.grant(&grant.unwrap()).await.unwrap();
            rt::sleep(secs(65)).await;
        };
        tell(0).await;
        let program = Mesh::builder().beside(&Resident::of("node").await.unwrap()).start().await.unwrap();
        for n in 1..8 {
            tell(n).await;
        }
        for name in ["deploy", "restart"] {
            let own = id(1).grant(program.id()).call(name).issue(rt::unix()).unwrap();
            program.show(&own).await.map_err(|why| why.to_string())?;
        }
        Ok(())
    });
}
