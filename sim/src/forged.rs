//! Grants that look like some and are worth nothing, as a hostile member shows them.

use net_proto::authority::{GRANT, Grant, GrantSays, Right};
use net_proto::codec::{Reader, Wire};
use net_proto::identity::{Identity, MeshId};
use net_proto::statement::{Issuer, Statement};
use net_proto::time::Duration;

const DAY: Duration = Duration::from_secs(86_400);

/// What stands in a grant, the first part first.
fn parts(grant: &Grant) -> Vec<Statement> {
    let bytes = grant.to_vec();
    let mut r = Reader::new(&bytes[1..]);
    std::iter::from_fn(|| Statement::decode(&mut r).ok()).collect()
}

fn joined(parts: &[Statement]) -> Grant {
    let all = parts.iter().flat_map(Wire::to_vec);
    Grant::decode_exact(&[parts.len() as u8].into_iter().chain(all).collect::<Vec<_>>()).expect("a grant")
}

/// Grants that `me` shows to have a right on all of `plant/*`. The root gave it that for `plant/9`, to pass on, and it found what was
/// given to an honest one for `plant/7`. They are over, bent, widened, borrowed and cut.
pub fn forged(root: &Identity, me: &Identity, right: Right, honest: &Grant, now: Duration) -> Vec<Grant> {
    let mesh = MeshId(root.id().0);
    let takes = |on: &str| {
        let says = GrantSays { to: me.id(), hops: 0, rights: vec![(right as u16, on.into())] };
        let mut issuer = Issuer::new(mesh, me.clone());
        issuer.issue(now.as_micros() as u64, GRANT, b"", 3600, &says.to_vec()).expect("it fits")
    };
    let small = root.grant(me.id()).right(right, "plant/9").hops(1).issue(now).expect("a grant");
    let over = root.grant(me.id()).right(right, "plant/*").ttl(Duration::from_secs(1)).issue(now - DAY);
    let mut bent = parts(&small);
    // It gives `plant/8` then.
    if let Some(last) = bent[0].body.last_mut() {
        *last = b'8';
    }
    let widened = [vec![takes("plant/*")], parts(&small)].concat();
    let borrowed = [vec![takes("plant/7")], parts(honest)].concat();
    let cut = me.grant(me.id()).in_mesh(mesh).right(right, "plant/*").issue(now);
    let [over, cut] = [over, cut].map(|grant| grant.expect("a grant"));
    vec![over, joined(&bent), joined(&widened), joined(&borrowed), cut]
}

/// A valid grant with one more statement behind the root's, which nobody judges: its first one again, and one of `me` that names another
/// mesh and is dated years ahead.
pub fn padded(grant: &Grant, me: &Identity) -> [Grant; 2] {
    let all = parts(grant);
    let ahead = grant.serial() + (DAY * 3_000).as_micros() as u64;
    let own = Issuer::new(grant.mesh(), me.clone()).issue(ahead, GRANT, &[7; 32], 3600, &all[0].body);
    [all[0].clone(), own.expect("it fits")].map(|last| joined(&[all.clone(), vec![last]].concat()))
}
