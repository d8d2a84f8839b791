//! Who votes in the log of a daemon: the vote of a member that is lost or leaves goes to a spare, and a recruit without one is dismissed.
//!
//! Whoever wants to go says so in the log first, and holds [`Member::leaving`] for as long as it means that. A word that nobody means any
//! more is taken back, however the attempt has ended.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use async_lock::MutexGuard;
use net_proto::handover::{Failure, Refusal, Terms};
use net_proto::identity::EntityId;
use net_proto::standby::{Ledger, Record};

use crate::Mesh;
use crate::daemon::applicant::Applicant;
use crate::daemon::book::of_log;
use crate::daemon::member::{Member, takes_part};
use crate::daemon::plan::Joining;
use crate::daemon::recruit::{self, Promises};
use crate::daemon::{DaemonError, Result};
use crate::log::{LogError, MemberStatus, Status};
use crate::replicated::open_copy;
use crate::rt::{self, Instant};

/// A voter that is not heard, or has a disk that is full or hangs, for so long is lost, unless it has said that it leaves: then it is at once,
const LOST: Duration = Duration::from_secs(30);
/// and from then on a spare is looked for so often.
const AGAIN: Duration = Duration::from_secs(2);
/// How long a member that leaves tries to pass the lead and its vote on,
const PASSES: Duration = Duration::from_secs(10);
/// and how often it looks how far that is.
const LOOKS: Duration = Duration::from_millis(100);
/// So long it then waits for a disk that hangs, if the others are no majority without that.
const HICCUP: Duration = Duration::from_secs(5);
/// A recruit that is not needed for so long is dismissed.
const NEEDLESS: Duration = Duration::from_secs(60);

/// Gives the votes of those that are lost to spares, and those that nobody has, as after a recovery. Every member keeps count of who is
/// silent, so a new leader does not begin again. It ends only with an error.
pub(super) async fn keep_voters(member: &Member) -> Result<()> {
    let (mut silent, mut asks, mut promises) = (BTreeMap::new(), rt::now(), Promises::new());
    loop {
        let ledger = member.book.read().await?;
        let (status, now) = (member.log.status(), rt::now());
        let all_lost = note_silence(&mut silent, &status, &ledger, now);
        let lost = all_lost.first().copied();
        let is_stopped = ledger.is_stopped();
        drop(ledger);
        let leads = status.leader == Some(member.mesh.id());
        let is_short = leads && status.members.iter().filter(|it| it.is_to_vote).count() < member.voters;
        // Behind a stop those that have spawned it are about to leave.
        if leads && lost.is_some() || is_short && !is_stopped {
            // One that was recruited has as long to join as a voter has to come back.
            if !replace(member, &status, lost).await?
                && asks <= now
                && seek(member, &status, &all_lost, &mut promises).await
            {
                asks = rt::now() + LOST;
            }
        }
        let due = silent.values().copied().chain(is_short.then_some(now)).min();
        // It looks meanwhile, too: the word that one leaves may reach this ledger only when that has gone.
        let due = due.map(|due| if due > now + 2 * AGAIN { now } else { due }.max(now + AGAIN));
        let time = async {
            let Some(due) = due else { return pending::<()>().await };
            rt::sleep_until(&*member.mesh.inner.runtime, due).await;
        };
        let hangs = member.log.until(|now| now.hanging != status.hanging || barred(now).ne(barred(&status)));
        if let Ok(Ok(Err(why)) | Err(Err(why))) =
            rt::first(rt::first(member.log.changed(&status), hangs), time).await
        {
            return Err(of_log(why));
        }
    }
}

/// Whether a member has the records, and gets no vote all the same. One that still fetches its first snapshots is [unnoted](Status::unnoted), too.
fn is_barred(status: &Status, member: &MemberStatus) -> bool {
    !member.votes && status.unnoted.contains(&member.node) && member.lag_time.is_some_and(|time| time < AGAIN)
}

fn barred(status: &Status) -> impl Iterator<Item = EntityId> {
    status.members.iter().filter(|it| is_barred(status, it)).map(|it| it.node)
}

/// Notes from when on each voter is lost that takes no part, whose disk hangs, or that cannot be given its vote. Those that are by now.
fn note_silence(
    silent: &mut BTreeMap<EntityId, Instant>,
    status: &Status,
    ledger: &Ledger,
    now: Instant,
) -> Vec<EntityId> {
    let due = |node: EntityId| {
        if ledger.leaves(&node) { now } else { silent.get(&node).copied().unwrap_or(now + LOST) }
    };
    // While too few can write no spare gets a vote, and one host after the other would be recruited.
    let hangs = |member: &MemberStatus| status.hanging.contains(&member.node) && !status.is_blocked;
    let waits = |member: &MemberStatus| is_barred(status, member);
    let lacks = |member: &MemberStatus| !takes_part(status, member) || hangs(member) || waits(member);
    let lacking = status.members.iter().filter(|it| it.is_to_vote && lacks(it));
    *silent = lacking.map(|member| (member.node, due(member.node))).collect();
    silent.iter().filter(|(_, due)| **due <= now).map(|(node, _)| *node).collect()
}

/// Asks a host of the daemon's kind to become a spare, for a voter that is lost or for one more. Whether one does.
async fn seek(member: &Member, status: &Status, lost: &[EntityId], promises: &mut Promises) -> bool {
    // Its terms may be from before an update, or of one that was undone.
    let (own, said) = (member.version, member.terms().version);
    seek_with(own, member, status, lost, promises).await
        || said < own && seek_with(said, member, status, lost, promises).await
}

/// No voter can read a state of this version: asks a host that can, unless one is a spare. That takes a vote by itself.
pub(super) async fn seek_newer(member: &Member, version: u8, promises: &mut Promises) {
    let status = member.log.status();
    let is_new = |node: &EntityId| recruit::has_version(&member.mesh, *node, &member.kind, version);
    if !spares(&status).iter().any(is_new) {
        let silent = status.members.iter().filter(|it| it.is_to_vote && !it.is_heard);
        let lost: Vec<EntityId> = silent.map(|it| it.node).collect();
        seek_with(version, member, &status, &lost, promises).await;
    }
}

/// As [`seek`], among those whose code has this version at least.
async fn seek_with(
    version: u8,
    member: &Member,
    status: &Status,
    lost: &[EntityId],
    promises: &mut Promises,
) -> bool {
    let Ok(ledger) = member.book.read().await else { return false };
    let is_me = lost.contains(&member.mesh.id());
    // Those that have spawned a daemon are away while it is stopped, and come back to start it.
    let is_missed = is_me || !ledger.is_stopped();
    // A host does not have the image that it starts from, so that has to be committed.
    let can_begin = member.is_blank || ledger.head().is_some();
    drop(ledger);
    if !is_missed || !can_begin {
        return false;
    }
    let (mut left, mut out) = (Vec::new(), Vec::new());
    for other in &status.members {
        if other.is_to_vote && !lost.contains(&other.node) {
            left.push(other.node);
        } else if other.is_heard {
            out.push(other.node);
        }
    }
    let (mesh, name) = (member.mesh.clone(), member.name.clone());
    let terms = Terms { version, ..Terms::clone(&member.terms()) };
    // A node that is not named never founds a log.
    let founders = Some(vec![mesh.id()]);
    let joining =
        Joining { mesh, name, terms, voters: member.voters, founders, dead: Vec::new(), keep: member.keep };
    recruit::seek(&joining, &left, &out, lost, promises).await.is_some()
}

/// Gives a spare the vote of one that is lost, or one more vote. `false`: there is no spare.
async fn replace(member: &Member, status: &Status, lost: Option<EntityId>) -> Result<bool> {
    let voters: Vec<EntityId> = status.members.iter().filter(|it| it.is_to_vote).map(|it| it.node).collect();
    let next = member.book.read().await?.replace(&voters, lost, &spares(status));
    let Some(next) = next else { return Ok(false) };
    tracing::info!(daemon = %member.name, ?lost, "a spare takes the place of a voter that lacks, or leaves");
    // The next look shows what came of it: a spare that dies meanwhile is lost in its turn.
    _ = rt::timeout(AGAIN, member.log.members(next)).await;
    Ok(true)
}

/// The members that could get a vote.
pub(super) fn spares(status: &Status) -> Vec<EntityId> {
    let spares = status.members.iter().filter(|it| !it.is_to_vote && takes_part(status, it));
    spares
        .map(|it| it.node)
        .filter(|node| !status.hanging.contains(node) && barred(status).all(|it| it != *node))
        .collect()
}

/// Who is to vote if one of these spares takes the place of a voter that does not lead, of one that lacks if there is such a one.
pub(super) fn with_spare(ledger: &Ledger, status: &Status, spares: &[EntityId]) -> Option<Vec<EntityId>> {
    let (voters, fit): (Vec<_>, _) = (status.voters().collect(), fit_to_lead(status));
    let others = voters.iter().copied().filter(|node| Some(*node) != status.leader);
    ledger.replace(&voters, others.min_by_key(|node| fit.contains(node)), spares)
}

/// Whether a node votes, or is to.
pub(super) fn has_say(status: &Status, node: EntityId) -> bool {
    status.members.iter().any(|it| it.node == node && (it.votes || it.is_to_vote))
}

/// A member ends, in whichever way. Its vote is not missed if it has none, or the daemon is stopped.
pub(super) async fn note_end(member: &Member) {
    let has_vote = has_say(&member.log.status(), member.mesh.id());
    if !has_vote || member.book.read().await.is_ok_and(|ledger| ledger.is_stopped()) {
        member.mesh.inner.daemons.release_vote(&member.id);
    }
}

/// As [`leave`], for a node that is still joining. With a vote it has to be a member first: only the log can give that to another one.
pub(in crate::daemon) async fn withdraw(mesh: &Mesh, applicant: Arc<Applicant>) -> Result<()> {
    let (me, until) = (mesh.id(), rt::now() + PASSES);
    while !applicant.life.is_gone() {
        let member = mesh.inner.daemons.members().into_iter().find(|it| it.id == applicant.id);
        if let Some(member) = member {
            return leave(member).await;
        }
        let status = open_copy(mesh, &applicant.name).map(|log| log.status());
        if status.as_ref().is_some_and(|status| !has_say(status, me)) {
            break;
        }
        if rt::now() >= until {
            if applicant.look(Ledger::is_stopped).await == Some(true) {
                break;
            }
            let silent = status.iter().flat_map(|it| &it.members).filter(|it| it.is_to_vote && !it.is_heard);
            return Err(DaemonError::Unplaced(silent.map(|it| (it.node, Failure::Unreachable)).collect()));
        }
        rt::sleep(LOOKS).await;
    }
    // A recruit that could not join is still wanted: it may have a vote.
    if !applicant.life.is_gone() {
        mesh.inner.daemons.release_vote(&applicant.id);
        applicant.life.close();
    }
    applicant.life.gone().await;
    Ok(())
}

/// Hands over the lead and the vote of this node, and leaves. `Err`: nobody took over, or nobody the vote and the others are no majority.
/// Then, and if the future is dropped, this node stays. Of a daemon that is stopped it always goes, as nothing runs that needs it: a vote that
/// nobody takes stays in its directory.
pub(in crate::daemon) async fn leave(member: Arc<Member>) -> Result<()> {
    let is_stopped = member.book.read().await?.is_stopped();
    let word = if is_stopped { offer_vote(&member).await } else { pass_on_in_time(&member).await? };
    // Behind a stop it may have left by itself meanwhile.
    let runs = member.book.read().await.is_ok_and(|ledger| !ledger.is_stopped());
    if runs {
        may_go(&member, word.is_some()).await?;
    }
    member.mesh.inner.daemons.release_vote(&member.id);
    member.life.close();
    drop(word);
    member.life.gone().await;
    Ok(())
}

/// Passes on what this node has, for as long as that may take. `None`: somebody else has had the word all that time.
async fn pass_on_in_time(member: &Member) -> Result<Option<MutexGuard<'_, ()>>> {
    let mut word = None;
    let passed = async {
        word = Some(member.leaving.lock().await);
        pass_on(member).await
    };
    rt::timeout(PASSES, passed).await.unwrap_or(Ok(()))?;
    Ok(word)
}

/// The same behind a stop, if a host has no vote yet. Spares that a program has spawned do not count: they leave, too.
pub(super) async fn offer_vote(member: &Member) -> Option<MutexGuard<'_, ()>> {
    let (me, status) = (member.mesh.id(), member.log.status());
    let hosts = recruit::hosts(&member.mesh, &member.kind);
    if hosts.into_iter().all(|node| node == me || has_say(&status, node)) {
        return None;
    }
    pass_on_in_time(member).await.ok().flatten()
}

/// `Ok`: the daemon can do without this node, and without all that leave before it. Those that leave later see to the same.
async fn may_go(member: &Member, has_word: bool) -> Result<()> {
    let me = member.mesh.id();
    // A disk that is only slow for a moment is no reason to stay.
    let can_spare = |now: &Status| {
        let others = now.voters().filter(|voter| *voter != me && !now.hanging.contains(voter));
        now.hanging.is_empty() || !has_say(now, me) || 2 * others.count() > now.voters().count()
    };
    let settled = async {
        until_disks_are_tried(member).await;
        member.log.until(can_spare).await
    };
    _ = rt::timeout(HICCUP, settled).await;
    let ledger = member.book.read().await?;
    let before = ledger.leaving_before(&me).filter(|_| has_word);
    // To have the lead is not enough: a member that stands aside only passes it on.
    let has_run_last = ledger.leader().is_some_and(|(_, node)| node == me);
    drop(ledger);
    let (status, mut out) = (member.log.status(), member.heirs());
    for (node, verdict) in out.iter_mut().filter(|(node, verdict)| *node != me && verdict.is_ok()) {
        if before.as_ref().is_some_and(|before| before.contains(&*node)) {
            *verdict = Err(Failure::Refused(Refusal::Cannot("it leaves, too".into())));
        } else if status.hanging.contains(node) {
            *verdict = Err(Failure::Refused(Refusal::Cannot("its disk hangs".into())));
        } else if status.leader == Some(me) || has_run_last {
            *verdict = Err(Failure::Refused(Refusal::Cannot("it has not taken the daemon over".into())));
        }
    }
    let others = out.iter().filter(|(node, verdict)| *node != me && verdict.is_ok()).count();
    // Without a majority no voter is replaced either. And until the log has its word, others may count on this node.
    let goes_on = before.is_some() && 2 * others > status.voters().count();
    if goes_on || status.voters().all(|voter| voter != me) {
        return Ok(());
    }
    Err(DaemonError::Unplaced(
        out.into_iter().filter_map(|(node, verdict)| Some((node, verdict.err()?))).collect(),
    ))
}

/// A disk shows that it hangs only under a write, and the daemon may have rested until this node has said that it leaves. So this waits until
/// a majority without it has written that, or each of the others has, or is known not to.
async fn until_disks_are_tried(member: &Member) {
    let (me, due) = (member.mesh.id(), member.log.status().committed);
    loop {
        let status = member.log.status();
        let Some(leader) = status.leader.filter(|_| has_say(&status, me)) else { return };
        let known = member.log.status_at(leader).await.unwrap_or_default();
        let has_written = |node: EntityId| {
            let lag = known.members.iter().find(|it| it.node == node).and_then(|it| it.lag);
            lag.is_some_and(|lag| known.committed.saturating_sub(lag) >= due)
        };
        let others = status.members.iter().filter(|it| it.votes && it.node != me);
        let able = others.filter(|it| takes_part(&status, it) && !status.hanging.contains(&it.node));
        let (done, awaited): (Vec<&MemberStatus>, _) = able.partition(|it| has_written(it.node));
        if awaited.is_empty() || 2 * done.len() > status.voters().count() {
            return;
        }
        rt::sleep(LOOKS).await;
    }
}

/// Says that this node leaves, hands over the lead whenever it has that, and gives its vote to a spare, which is recruited if there is none.
/// `Ok`: it has no vote, or no host wants it.
async fn pass_on(member: &Member) -> Result<()> {
    let (me, mut promises, mut tried) = (member.mesh.id(), Promises::new(), Vec::new());
    member.book.enter(&Record::Leaves { node: me }).await?;
    loop {
        let ledger = member.book.read().await?;
        let (status, before) = (member.log.status(), ledger.leaving_before(&me).unwrap_or_default());
        // One that cannot run the daemon may pass the lead back.
        let mut fit = fit_to_lead(&status);
        fit.sort_by_key(|node| tried.iter().rposition(|other| other == node));
        let heir = ledger.heir(&me, &fit);
        let has_run_last = !ledger.is_stopped() && ledger.leader().is_some_and(|(_, node)| node == me);
        drop(ledger);
        let is_to_vote = status.members.iter().any(|it| it.node == me && it.is_to_vote);
        // One after the other: the list of voters that this node names would give them their votes back.
        let waits = status.members.iter().any(|it| it.is_to_vote && it.is_heard && before.contains(&it.node));
        if let Some(heir) = heir.filter(|_| status.leader == Some(me)) {
            tried.push(heir);
            // The next look shows what came of it.
            _ = rt::timeout(AGAIN, member.log.elect(heir)).await;
        } else if heir.is_some() && has_run_last {
            // The next leader is taking the daemon over.
        } else if !has_say(&status, me) {
            // The list without this node counts for good only when it is committed, and only a later record of the same leader proves that.
            member.log.barrier().await.map_err(of_log)?;
            let now = member.log.status();
            if now.term == status.term && !has_say(&now, me) {
                return Ok(());
            }
        } else if is_to_vote
            && !waits
            && !replace(member, &status, Some(me)).await?
            && promises.is_empty()
            && !seek(member, &status, &[me], &mut promises).await
        {
            return Ok(());
        }
        rt::sleep(LOOKS).await;
    }
}

/// The voters that are heard, and have room on their disks.
pub(super) fn fit_to_lead(status: &Status) -> Vec<EntityId> {
    let voters = status.members.iter().filter(|it| it.votes && it.is_to_vote && takes_part(status, it));
    voters.map(|it| it.node).collect()
}

/// Keeps true what the log says of this node, and dismisses a recruit that is not needed. It ends only with an error.
pub(super) async fn serve_out(member: &Member) -> Result<()> {
    let (Ok(ended) | Err(ended)) = rt::first(stay(member), serve_as_recruit(member)).await;
    ended
}

/// Takes back the word that this node leaves, when nobody means it any more. It ends only with an error.
async fn stay(member: &Member) -> Result<()> {
    let me = member.mesh.id();
    loop {
        member.book.until(move |ledger| ledger.leaves(&me).then_some(())).await?;
        let _word = member.leaving.lock().await;
        if member.life.is_closed() {
            return pending().await;
        }
        match member.book.enter(&member.joined()).await {
            // The ledger shows whether it counts.
            Ok(_) | Err(DaemonError::Log(LogError::Unsure)) => {}
            Err(why) => return Err(why),
        }
    }
}

/// Counts the room of a recruit only while the daemon is not stopped, and dismisses it when it is not needed. It ends only with an error.
async fn serve_as_recruit(member: &Member) -> Result<()> {
    if member.is_recruit {
        let _word = match rt::first(resign(member), count_room(member)).await {
            Ok(word) => word?,
            Err(ended) => return ended,
        };
        recruit::dismiss(&member.mesh, &member.kind, member.id).await?;
    }
    pending().await
}

/// Waits until this node is not needed, has said that it leaves, and was given no vote meanwhile.
async fn resign(member: &Member) -> Result<MutexGuard<'_, ()>> {
    let me = member.mesh.id();
    loop {
        until_needless(member).await?;
        let word = member.leaving.lock().await;
        member.book.enter(&Record::Leaves { node: me }).await?;
        if !has_say(&member.log.status(), me) {
            return Ok(word);
        }
    }
}

/// Waits until all voters have been there for a while, and this node is none of them.
async fn until_needless(member: &Member) -> Result<()> {
    let me = member.mesh.id();
    let is_needless = move |status: &Status| {
        let is_whole = status.members.iter().all(|it| it.votes == it.is_to_vote);
        status.is_current && is_whole && member.lacking(status) == Some(0) && !has_say(status, me)
    };
    loop {
        member.until(is_needless).await?;
        match rt::timeout(NEEDLESS, member.until(move |status| !is_needless(status))).await {
            Ok(needed) => _ = needed?,
            Err(rt::Elapsed) => return Ok(()),
        }
    }
}

/// A recruit keeps its vote behind a stop, but needs no room for that. It ends only with an error.
async fn count_room(member: &Member) -> Result<()> {
    let Member { mesh, id, kind, book, .. } = member;
    loop {
        book.until(|ledger| ledger.is_stopped().then_some(())).await?;
        recruit::vacate(mesh, kind, id);
        book.until(|ledger| (!ledger.is_stopped()).then_some(())).await?;
        if let Some(kind) = mesh.inner.daemons.kind(kind) {
            kind.change(|guests| guests.room.keep(*id, &member.terms()));
        }
    }
}
