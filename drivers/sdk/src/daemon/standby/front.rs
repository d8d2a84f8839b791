//! What every member does for others, whoever leads: it takes calls, and serves what the daemon has published.

use std::future::pending;
use std::sync::{Arc, Weak};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use net_proto::bus::ProducerId;
use net_proto::handover::Terms;

use super::recovery::note_number;
use crate::channel::{ChannelError, Why};
use crate::daemon::book::of_log;
use crate::daemon::member::Member;
use crate::daemon::step::Answer;
use crate::daemon::{DaemonError, Result, sighting};
use crate::replicated::Outlet;
use crate::{Caller, Error, Refused, Served, rt};

/// The service and the channels of the daemon on this member. They are closed when this is dropped.
#[derive(Default)]
pub(super) struct Front {
    served: Option<Served>,
    feeds: Vec<Feed>,
}

impl Front {
    /// Opens what these terms have, and closes the rest. What was open goes on, unless the log was recovered. `Ok`: the mesh is being told of them.
    pub(super) async fn fit(&mut self, member: &Arc<Member>, terms: &Terms) -> Result<()> {
        self.feeds.retain(|feed| terms.publishes.contains(&feed.names) && !feed.outlet.is_outdated());
        for names in &terms.publishes {
            if !self.feeds.iter().any(|feed| feed.names == *names) {
                self.feeds.push(Feed::open(member, names).await?);
            }
        }
        if !terms.serves {
            self.served = None;
        } else if self.served.is_none() {
            let to = Arc::downgrade(member);
            let served =
                member.mesh.serve_bytes(&member.name, move |caller, body| ask(to.clone(), caller, body));
            self.served = Some(served.of_daemon(member.id).await.map_err(|why| match why {
                Error::Shutdown => DaemonError::Ended,
                why => DaemonError::Service(why.to_string()),
            })?);
        }
        Ok(())
    }

    /// Gives subscribers what is committed from now on. `Ok`: the log was recovered, so [fit](Self::fit) it again.
    /// Dropping the future loses nothing.
    pub(super) async fn run(&mut self, member: &Member) -> Result<()> {
        let mut all = FuturesUnordered::new();
        for feed in &mut self.feeds {
            all.push(Box::pin(feed.run(member)));
        }
        match all.next().await {
            Some(ended) => ended,
            None => pending().await,
        }
    }
}

/// Fails if this node could not serve one of these channels, as far as that is known without opening it.
pub(super) async fn check(member: &Member, publishes: &[String]) -> Result<()> {
    for names in publishes {
        member.mesh.channel(names).hosting().await?;
    }
    Ok(())
}

/// Fails if another log has one of these channels, which are new to the daemon: no node could be a member of both.
pub(super) fn check_new(member: &Member, channels: &[&String]) -> Result<()> {
    let Member { mesh, log, .. } = member;
    let other = channels.iter().find(|names| log.is_taken(mesh, &mesh.inner.channels, names));
    other.map_or(Ok(()), |names| Err(taken(member, names)))
}

fn taken(member: &Member, names: &str) -> DaemonError {
    DaemonError::Settings(format!(
        "`{}` cannot publish on `{names}`: another daemon with a standby or another replicated log has that channel, or it is open on this node. Give each one a channel of its own",
        member.name
    ))
}

async fn ask(to: Weak<Member>, caller: Caller, body: Vec<u8>) -> Answer {
    let member = to.upgrade().ok_or_else(Refused::busy)?;
    let is_stopped = member.book.read().await.is_ok_and(|ledger| ledger.is_stopped());
    let status = member.log.status();
    // If all disks are slow for a moment nobody leads, and the call had better wait here.
    let is_left_behind = status.is_full || status.is_starved || status.is_hanging && status.leader.is_some();
    if is_stopped || is_left_behind || member.lacking(&status).is_none() {
        // Another member may have a majority, and room for the answer in its copy.
        return Err(Refused::busy());
    }
    let call = member.call(sighting::call_of(&member.mesh, &caller), body.into());
    let answer = rt::first(call, rt::sleep_until(&*member.mesh.inner.runtime, caller.until())).await;
    match answer {
        Ok(Ok(answer)) => answer,
        Ok(Err(why @ DaemonError::TooLarge { .. })) => Err(Refused::new(why.to_string())),
        // It may be in the log, or still get there.
        Ok(Err(_)) | Err(()) => Err(Refused::ended()),
    }
}

/// One channel.
struct Feed {
    names: String,
    outlet: Outlet,
    /// How far the outlet has its events.
    had: u64,
}

impl Feed {
    async fn open(member: &Member, names: &str) -> Result<Self> {
        let Member { mesh, log, .. } = member;
        let refused = |why: Option<Why>| {
            why.map_or(ChannelError::Shutdown, |why| ChannelError::Open { name: names.into(), why })
        };
        let hosting = mesh.channel(names).hosting().await?;
        note_number(member).await?;
        let outlet = log.outlet(mesh, names, hosting).await.map_err(|why| match why {
            Some(Why::Exists) => taken(member, names),
            why => refused(why).into(),
        })?;
        let mut feed = Self { names: names.into(), outlet, had: 0 };
        pass_on(member, names, &feed.outlet, &mut feed.had, true).await?;
        if !feed.outlet.serve().await.map_err(of_log)? {
            return Err(refused(Some(Why::Full)).into());
        }
        Ok(feed)
    }

    async fn run(&mut self, member: &Member) -> Result<()> {
        let Self { names, outlet, had } = self;
        let ended = rt::first(follow(member, names, outlet, had), outlet.watch()).await;
        match ended {
            Ok(followed) => followed,
            // The member stays: it has the only copy, and whoever found no open one would found the daemon a second time.
            Err(_) if outlet.is_outdated() => Ok(()),
            Err(watched) => watched.map_err(of_log),
        }
    }
}

async fn follow(member: &Member, names: &str, outlet: &Outlet, had: &mut u64) -> Result<()> {
    let mut seen = 0;
    loop {
        seen = member.book.until(move |ledger| Some(ledger.sequence()).filter(|last| *last > seen)).await?;
        pass_on(member, names, outlet, had, false).await?;
    }
}

/// Gives an outlet what the ledger has behind the events that it has had, and counts them.
async fn pass_on(member: &Member, names: &str, outlet: &Outlet, had: &mut u64, is_old: bool) -> Result<()> {
    let runs = member.book.read().await?.outputs(names, *had, ProducerId(member.id.number()));
    for (first, run) in runs {
        let last = first + u64::from(run.len()) - 1;
        outlet.put(first, run, is_old).await.map_err(of_log)?;
        *had = last;
    }
    Ok(())
}
