//! The terms of a daemon are in its log: how a member gets its own there, and how it comes to go by those that count.

use std::sync::Arc;
use std::time::Duration;

use net_proto::authority::Right;
use net_proto::codec::Wire;
use net_proto::handover::{Terms, Title};
use net_proto::standby::{Draft, Record, Refused};

use super::front::{self, Front};
use crate::channel::ChannelError;
use crate::daemon::kind::{Arrival, UNSIGNED};
use crate::daemon::loan::Loan;
use crate::daemon::member::Member;
use crate::daemon::plan::{Joining, unguarded};
use crate::daemon::{DaemonError, Result, recruit};
use crate::rt;

/// How long a spawn waits for publishers to say whether they guard what it reads.
const ASKS: Duration = Duration::from_secs(2);
/// A spawn looks so often, and with such pauses, whether a member runs the daemon: those that stand aside have passed the lead round by then.
const ROUND: (u32, Duration) = (4, Duration::from_secs(4));

/// Fails if the daemon is to read what is no name, or what its publishers guard by themselves while every member may keep the log.
pub(super) async fn check_reads(Joining { mesh, name, terms, .. }: &Joining) -> Result<()> {
    terms.reads.iter().try_for_each(|names| crate::channel::check_names(names))?;
    if !mesh.is_open(Right::Host, name) {
        return Ok(());
    }
    for names in &terms.reads {
        // A guest gets only what every member would.
        let asked = rt::timeout(ASKS, mesh.subscribe(names.clone()).for_guest(true)).await;
        let Ok(source) = asked else { continue };
        let refusal = source?.refusal();
        if let Some(ChannelError::Refused { publisher, channel, why }) = refusal
            && why.is_denied()
        {
            return Err(DaemonError::Settings(format!(
                "every member may keep the log of `{name}`, and so get past the guard that {publisher} has on `{channel}`: guard `Right::Host` on `{name}` first"
            )));
        }
    }
    Ok(())
}

fn draft(member: &Member, terms: &Terms, is_spawned: bool) -> Draft {
    let title = recruit::signed(&member.mesh, &member.name, terms);
    Draft {
        patron: title.terms.patron().unwrap_or(member.mesh.id()),
        digest: terms.digest(),
        publishes: terms.publishes.clone(),
        title: title.to_vec().into(),
        is_spawned,
    }
}

/// The program of this node spawns the daemon with these terms. `Ok`: it is not stopped, and they count, or later ones have replaced them.
/// A member that is joining gives its `front`: it opens all that they say first, so a spawn that fails for that has changed nothing.
pub(super) async fn spawn(member: &Arc<Member>, terms: &Terms, mut front: Option<&mut Front>) -> Result<()> {
    say(member, terms, front.as_deref_mut()).await?;
    member.start().await?;
    let (edition, digest) = (Edition::of(member).await?, terms.digest());
    if edition.digest == Some(digest) || !Box::pin(has_lapsed(member, &edition)).await? {
        return Ok(());
    }
    tracing::warn!(
        daemon = %member.name,
        "a daemon goes back to earlier settings: nobody runs it, as all who have spawned the newer ones lack a right"
    );
    member.book.enter(&Record::Revives { digest, edition: edition.number }).await?;
    say(member, terms, front).await
}

/// Whether all patrons of these terms lack a right, and nobody runs the daemon by them. The first alone may be so only to this node.
async fn has_lapsed(member: &Member, edition: &Edition) -> Result<bool> {
    for look in 0..=ROUND.0 {
        if look > 0 {
            rt::sleep(ROUND.1).await;
            let term = member.log.status().term;
            let ledger = member.book.read().await?;
            if ledger.edition() != edition.number || !ledger.is_vacant(term) {
                return Ok(false);
            }
        }
        for draft in &edition.drafts {
            let is_halted = matches!(check(member, draft).await, Err(DaemonError::Halted(_)));
            if !is_halted {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Appends the terms of a spawn. `Ok`: they count, or later ones have replaced them.
async fn say(member: &Arc<Member>, terms: &Terms, front: Option<&mut Front>) -> Result<()> {
    let (name, draft) = (&member.name, draft(member, terms, true));
    // Else all members would go by terms that none can read or serve.
    Title::decode_exact(&draft.title).map_err(|why| {
        DaemonError::Settings(format!("the settings of `{name}` are beyond a limit: {why}"))
    })?;
    let ledger = member.book.read().await?;
    let would_count = ledger.judge(&draft).is_ok();
    let is_new = |names: &&String| !ledger.drafts().any(|it| it.publishes.contains(names));
    let new: Vec<_> = terms.publishes.iter().filter(is_new).collect();
    drop(ledger);
    if would_count {
        front::check_new(member, &new)?;
        match front {
            Some(front) => front.fit(member, terms).await?,
            None => front::check(member, &terms.publishes).await?,
        }
    }
    member.set_said(terms.clone());
    let Some(why) = member.book.enter(&Record::Terms(draft.clone())).await? else { return Ok(()) };
    let verdict = member.book.read().await?.judge(&draft);
    match verdict {
        Err(Refused::Replaced) => {
            tracing::warn!(
                daemon = %name,
                "a daemon keeps its newer settings: update this program, or to undo the update spawn the old ones on a node that has spawned the new"
            );
            Ok(())
        }
        Err(Refused::Republishes(old, new)) => Err(DaemonError::Republishes { name: name.clone(), old, new }),
        _ => Err(DaemonError::Settings(format!("the settings of `{name}` do not count: {why}"))),
    }
}

/// Gives the log the terms of a recruit's order if it has none: who has founded it may be gone.
pub(super) async fn bring(member: &Member) -> Result<()> {
    let has_none = member.book.read().await?.edition() == 0;
    if has_none {
        member.book.enter(&Record::Terms(draft(member, &member.terms(), false))).await?;
    }
    Ok(())
}

/// The terms of the ledger at one moment.
pub(super) struct Edition {
    pub(super) number: u64,
    /// `None`: it has none.
    pub(super) digest: Option<[u8; 32]>,
    drafts: Vec<Draft>,
}

impl Edition {
    pub(super) async fn of(member: &Member) -> Result<Self> {
        let ledger = member.book.read().await?;
        let drafts: Vec<Draft> = ledger.drafts().cloned().collect();
        Ok(Self { number: ledger.edition(), digest: drafts.first().map(|it| it.digest), drafts })
    }

    /// Has a member go by these terms, and serve what they say. After an error it may serve a part of that.
    pub(super) async fn adopt(&self, member: &Arc<Member>, front: &mut Front) -> Result<()> {
        let terms = self.choose(member).await?;
        front.fit(member, &terms).await?;
        if *member.terms() == terms {
            return Ok(());
        }
        member.set_terms(terms.clone());
        // Only now: a start that comes later counts the room by these.
        let is_stopped = member.book.read().await?.is_stopped();
        let kind = member.mesh.inner.daemons.kind(&member.kind);
        if let Some(kind) = kind.filter(|kind| !is_stopped && kind.recruit(&member.id).is_some()) {
            kind.change(|guests| guests.room.keep(member.id, &terms));
        }
        recruit::renew(member, terms).await;
        Ok(())
    }

    /// These terms with the signature by which a member goes, if it needs one. `Err`: why it takes none.
    async fn choose(&self, member: &Member) -> Result<Terms> {
        let last = member.terms();
        if member.is_recruit && Some(last.digest()) == self.digest {
            return Ok(Terms::clone(&last));
        }
        self.find(member).await
    }

    /// The same, whatever the order of a recruit says.
    async fn find(&self, member: &Member) -> Result<Terms> {
        match self.digest.and_then(|digest| member.said(digest)) {
            Some(said) if member.is_recruit => {
                return Ok(recruit::signed(&member.mesh, &member.name, &said).terms);
            }
            Some(said) => return Ok(said),
            None => {}
        }
        let mut refusal = DaemonError::Settings(UNSIGNED.into());
        for draft in &self.drafts {
            match check(member, draft).await {
                Ok(terms) => return Ok(terms),
                Err(why) => refusal = why,
            }
        }
        Err(refusal)
    }
}

/// The patron of a recruit lacks a right. `true`: it need not leave for that, as it goes by another signature of its terms now, or as
/// they were replaced.
pub(super) async fn change_patron(member: &Member) -> Result<bool> {
    let edition = Edition::of(member).await?;
    if edition.digest != Some(member.terms().digest()) {
        return Ok(true);
    }
    match edition.find(member).await {
        Ok(terms) => {
            member.set_terms(terms.clone());
            recruit::renew(member, terms).await;
            Ok(true)
        }
        Err(why) if is_refusal(&why) => Ok(false),
        Err(why) => Err(why),
    }
}

/// The terms of a draft, if this node would lend its rights to them.
async fn check(member: &Member, draft: &Draft) -> Result<Terms> {
    let Member { mesh, id, name, kind, .. } = member;
    let is_sound = |terms: &Terms| {
        (terms.digest(), terms.patron()) == (draft.digest, Some(draft.patron))
            && (&terms.kind, &terms.publishes) == (kind, &draft.publishes)
            && terms.is_durable
            && terms.is_signed(&mesh.mesh_id(), *id)
    };
    let terms = Title::decode_exact(&draft.title).ok().map(|title| title.terms).filter(is_sound);
    let terms = terms.ok_or_else(|| DaemonError::Settings(UNSIGNED.into()))?;
    if let Some(why) = unguarded(mesh, name, &terms) {
        return Err(DaemonError::Settings(why));
    }
    let grants = Loan::grants(mesh, name, &terms).await?;
    if let Some(host) = mesh.inner.daemons.kind(kind) {
        let arrival = Arrival { id: *id, name, from: draft.patron, creator: draft.patron, terms: &terms };
        host.agrees(&arrival).map_err(|why| DaemonError::Settings(why.to_string()))?;
    }
    Ok(Terms { grants, ..terms })
}

/// Whether an error of [`Edition::adopt`] is about the terms, so that the member can go on without them.
pub(super) fn is_refusal(why: &DaemonError) -> bool {
    match why {
        DaemonError::Channel(why) => *why != ChannelError::Shutdown,
        why => matches!(why, DaemonError::Settings(_) | DaemonError::Halted(_) | DaemonError::Service(_)),
    }
}
