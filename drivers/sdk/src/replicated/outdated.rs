//! Members that keep everything pass on no snapshots by themselves. If only they compute a fold, a member that trims asks them for each one.
//!
//! They may be mere readers, whose programs are updated at other times than the application. So none is asked while versions differ: the
//! records stay, and each program can compute its own state.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use net_proto::replica::{MemberStatus, Saved};

use super::operator::{Order, ask_all};
use crate::log::LogError;
use crate::log::programs::{Maker, Role};
use crate::log::shelf::Shelf;
use crate::{EntityId, Mesh, rt};

/// Between two rounds for one snapshot: at first, and at most.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// Once they are longer than this, members that trim are not waited for any more, and any newer snapshot will do.
const PATIENCE: Duration = Duration::from_secs(4);

/// Of one fold, by member. One that is away, or starts, still counts with its last one.
type Versions = BTreeMap<EntityId, u8>;

/// Has each snapshot replaced that keeps this copy from trimming, until the log ends.
pub(super) async fn renew(mesh: Mesh, shelf: Shelf) -> Result<Infallible, LogError> {
    let (mut outdated, mut folds) = (None::<Saved>, BTreeMap::<String, Versions>::new());
    loop {
        let next = shelf.group.outdated(outdated.as_ref());
        outdated = match &outdated {
            Some(saved) => {
                let versions = folds.entry(saved.name.clone()).or_default();
                let Ok(next) = rt::first(next, Box::pin(order(&mesh, &shelf, saved, versions))).await;
                next?
            }
            None => next.await?,
        };
    }
}

async fn order(mesh: &Mesh, shelf: &Shelf, saved: &Saved, versions: &mut Versions) -> Infallible {
    let (fold, mut pause) = (&saved.name, PAUSES.0);
    // One that has half of the records will do: so it serves all members that ask at about the same time.
    let half = shelf.group.status().committed.midpoint(saved.covers());
    loop {
        let (roles, unknown) = survey(mesh, shelf, fold, versions).await;
        let has = |role| roles.contains(&role);
        if (has(Role::Keeps) || has(Role::Changes)) && (!has(Role::Trims) || pause > PATIENCE) {
            let agree = BTreeSet::from_iter(versions.values()).len() == 1;
            if agree && (unknown.is_empty() || !has(Role::Changes)) {
                let position = if pause > PATIENCE { 0 } else { half }.max(saved.covers() + 1);
                ask_all(mesh, shelf, &Order::Newer(fold.clone(), position)).await;
            } else if pause == PAUSES.1 && !has(Role::Trims) {
                tracing::warn!(
                    log = %shelf.group.name(), %fold, ?versions, ?unknown,
                    "records stay while members may run different versions of a fold: update them, or drop those that have left by calling `members`"
                );
            }
        }
        rt::sleep(pause).await;
        pause = PAUSES.1.min(pause * 2);
    }
}

/// Asks all members, and notes their versions. Their roles, and those of whom nobody knows yet what they will run.
async fn survey(
    mesh: &Mesh,
    shelf: &Shelf,
    fold: &str,
    versions: &mut Versions,
) -> (Vec<Role>, Vec<EntityId>) {
    let (members, mut asked) = (shelf.group.status().members, Vec::new());
    for member in &members {
        asked.push(ask(mesh, shelf, member, fold));
    }
    let (answers, mut unknown) = (join_all(asked).await, Vec::new());
    versions.retain(|node, _| members.iter().any(|it| it.node == *node));
    for (member, maker) in members.iter().zip(&answers) {
        match maker {
            None | Some(Maker { role: Role::Starting, .. }) => unknown.push(member.node),
            Some(Maker { version: Some(version), .. }) => _ = versions.insert(member.node, *version),
            Some(_) => _ = versions.remove(&member.node),
        }
    }
    (answers.into_iter().flatten().map(|it| it.role).collect(), unknown)
}

async fn ask(mesh: &Mesh, shelf: &Shelf, member: &MemberStatus, fold: &str) -> Option<Maker> {
    match member {
        _ if member.node == mesh.id() => shelf.maker(fold).await,
        MemberStatus { is_heard: false, .. } => None,
        _ => mesh.connect(member.node).await.ok()?.log(&shelf.group.name()).maker(fold).await.ok()?,
    }
}
