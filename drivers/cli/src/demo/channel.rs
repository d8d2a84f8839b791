//! A channel that takes a grant to read: who loses the right gets nothing more.

use net_sdk::channel::{Item, Subscription};
use net_sdk::{Grant, Guard, Identity, Mesh, Right, rt};

use crate::failure::{Failure, Result};

const PRICES: &str = "demo/prices";
/// So many are published while both may read them, and as many when one may not any more.
const HALF: u32 = 1_000;

/// What the readers got.
#[derive(Clone, Copy)]
pub struct Got {
    /// Who may read to the end.
    pub stays: u32,
    /// Whose grant was revoked,
    pub leaves: u32,
    /// and what it got of what was published after that.
    pub late: u32,
}

impl Got {
    /// As many as were published.
    pub const ALL: u32 = 2 * HALF;

    /// Each got what it might have, and nothing else.
    pub const fn is_right(self) -> bool {
        self.stays == Self::ALL && self.leaves == HALF && self.late == 0
    }
}

/// `b` publishes; `a` and `c` read, as `root` lets them, and then only `a`.
pub async fn program(root: &Identity, [a, b, c]: [&Mesh; 3]) -> Result<Got> {
    b.guard(PRICES, Guard::new([Right::Read]).by(root.id())).await?;
    let prices = b.channel(PRICES).open().await?;
    let (at_a, _) = reader(root, a).await?;
    let (at_c, grant) = reader(root, c).await?;
    prices.publish_many(PRICES, 0..HALF)?;
    prices.delivered().await?; // Ok: both have them
    b.revoke_grant(root, &grant).await?; // Ok: `c` gets nothing more from `b`
    prices.publish_many(PRICES, HALF..Got::ALL)?;
    let (all, some) = tokio::try_join!(read(at_a), read(at_c))?;
    let late = some.iter().filter(|price| **price >= HALF).count() as u32;
    Ok(Got { stays: all.len() as u32, leaves: some.len() as u32 - late, late })
}

/// Somebody who may read, and does.
async fn reader(root: &Identity, mesh: &Mesh) -> Result<(Subscription, Grant)> {
    let grant = root.grant(mesh.id()).read(PRICES).issue(rt::unix()).map_err(Failure::failed)?;
    mesh.show(&grant).await?;
    let mut prices = mesh.subscribe(PRICES).await?;
    while !matches!(prices.next().await, Some(Item::Joined { .. }) | None) {}
    Ok((prices, grant))
}

/// What comes, to the last one, or until it may not be read any more.
async fn read(mut prices: Subscription) -> Result<Vec<u32>> {
    let mut all = Vec::new();
    while all.last() != Some(&(Got::ALL - 1)) {
        match prices.next().await {
            Some(Item::Event(event)) => all.push(event.json()?),
            Some(Item::Refused { .. }) | None => break,
            Some(_) => {}
        }
    }
    Ok(all)
}
