//! Reads and appends to a replicated log through whichever member can do that.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use net_sdk::call::{Cause, Ran};
use net_sdk::log::{Entry, Gone};
use net_sdk::{CallError, EntityId, Mesh, RemoteLog};
use serde_json::json;

use super::replicated::{Answers, best, is_one, is_stranger, refused, survey};
use crate::failure::{Code, Failure, Result};
use crate::output::Output;
use crate::visit;

/// So long a call is repeated. That outlasts a member's restart, and an election.
const PATIENCE: Duration = Duration::from_secs(10);
/// Between two attempts.
const AGAIN: Duration = Duration::from_millis(200);

/// It stays with the first log of the name that it finds: after a recovery its calls fail.
pub struct Client {
    mesh: Mesh,
    name: String,
    number: Option<u64>,
    /// The member that knew most when it last looked.
    member: Member,
    /// Another one that has records which this has removed, and the position behind them.
    archive: Option<(EntityId, u64)>,
    /// Members that may have such records, and of which it has said that they do not answer.
    absent: BTreeSet<EntityId>,
    /// It has said that there is no leader, and has not read at a member with one since.
    is_leaderless: bool,
    /// While all members are stalled: until when it stays with them, though another log has a leader.
    stalled_until: Option<Instant>,
    output: Output,
}

struct Member {
    node: EntityId,
    log: RemoteLog,
    has_leader: bool,
}

impl Member {
    async fn best(mesh: &Mesh, name: &str, answers: &Answers, number: &mut Option<u64>) -> Result<Self> {
        let (node, status) =
            best(answers).ok_or_else(|| Failure::new(Code::Unreachable, "no member of the log answers"))?;
        *number = number.or(status.log);
        let log = mesh.connect(node).await?.log(name);
        Ok(Self {
            node,
            log: number.iter().copied().fold(log, RemoteLog::numbered),
            has_leader: status.leader.is_some(),
        })
    }
}

impl Client {
    /// The user is told if the log may not have what is expected.
    pub async fn open(mesh: &Mesh, name: &str, output: Output) -> Result<Self> {
        let (answers, mut number) = (survey(mesh, name).await?, None);
        is_one(&answers)?;
        let member = Member::best(mesh, name, &answers, &mut number).await?;
        let (node, absent) = (member.node, BTreeSet::new());
        let mut client = Self {
            mesh: mesh.clone(),
            name: name.into(),
            number,
            member,
            archive: None,
            absent,
            is_leaderless: false,
            stalled_until: None,
            output,
        };
        if let Some(status) = answers.get(&node).filter(|it| it.log.is_some()) {
            if answers.iter().any(|(node, other)| is_stranger(status, *node, other)) {
                client.doubt("stranger", node, "Another log has this name, too. This is the one of");
            }
            client.miss_leader();
        }
        Ok(client)
    }

    /// Says once that its member has no leader, if that is so.
    fn miss_leader(&mut self) {
        if !self.member.has_leader && !std::mem::replace(&mut self.is_leaderless, true) {
            self.doubt(
                "leaderless",
                self.member.node,
                "The log has no leader, so confirmed records may be missing at",
            );
        }
    }

    /// The `words` for people end before the name of the node.
    fn doubt(&self, why: &str, node: EntityId, words: &str) {
        self.output.emit(&json!({"event": "doubt", "why": why, "id": node.to_string()}));
        self.output.note(format!("{words} {}.", visit::shown(&self.mesh, node)));
    }

    /// Makes a call that changes nothing.
    pub async fn ask<T, F>(&mut self, call: impl Fn(RemoteLog) -> F) -> Result<T>
    where
        F: Future<Output = std::result::Result<T, CallError>>,
    {
        self.repeat(call, false).await
    }

    /// After [`PATIENCE`] only another member that has a leader is still tried, once. If an attempt that `writes` may have run, that is
    /// the error, whatever came then.
    async fn repeat<T, F>(&mut self, call: impl Fn(RemoteLog) -> F, writes: bool) -> Result<T>
    where
        F: Future<Output = std::result::Result<T, CallError>>,
    {
        let (until, mut unsure, mut refuser) = (Instant::now() + PATIENCE, None, None);
        let mut is_last = false;
        loop {
            let error = match call(self.member.log.clone()).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            if writes && error.ran() == Ran::Maybe {
                unsure = Some(error.clone());
            }
            let node = self.member.node;
            let is_final = match error.cause() {
                Cause::Refused(RemoteLog::STALLED, _) => false,
                Cause::Refused(RemoteLog::ANOTHER, _) => true,
                // The first time it may have been closing the log, or opening it.
                Cause::Refused(..) => refuser.replace(node) == Some(node) && self.member.has_leader,
                Cause::NotAllowed | Cause::NoGrant(..) | Cause::BadRequest(_) => true,
                cause => cause.name() == "not_sent",
            };
            let failure = || refused(unsure.as_ref().unwrap_or(&error).clone());
            if is_final || is_last {
                return Err(failure());
            }
            match self.move_on(until, until).await {
                Err(why) => return Err(unsure.map_or(why, refused)),
                Ok(()) => is_last = Instant::now() >= until,
            }
            if is_last && (self.member.node == node || !self.member.has_leader) {
                return Err(failure());
            }
        }
    }

    /// Turns to the member that knows most now, as soon as one answers. If that has another log, it may be one from before a recovery: so
    /// it counts only with a leader, and when the members of this one have been `awaited` until then.
    async fn move_on(&mut self, awaited: Instant, until: Instant) -> Result<()> {
        loop {
            tokio::time::sleep(AGAIN).await;
            let (now, mut number) = (Instant::now(), self.number);
            let found = async {
                let mut answers = survey(&self.mesh, &self.name).await?;
                is_one(&answers)?;
                answers.retain(|node, it| {
                    let is_own = self.number.is_none_or(|number| it.log == Some(number));
                    is_own || it.leader.is_some() && (now >= awaited || *node == self.member.node)
                });
                Member::best(&self.mesh, &self.name, &answers, &mut number).await
            };
            match found.await {
                Ok(member) => {
                    (self.member, self.number) = (member, number);
                    return Ok(());
                }
                Err(why) if why.code == Code::Partial || now >= until => return Err(why),
                Err(_) => {}
            }
        }
    }

    /// The position of the last record. With `is_latest` none that was confirmed is behind that, which takes a majority.
    pub async fn last(&mut self, is_latest: bool) -> Result<u64> {
        let call = |log: RemoteLog| if is_latest { log.latest() } else { log.last() }.into_future();
        self.ask(call).await.map_err(|why| if is_latest { no_majority(why, "nothing was read") } else { why })
    }

    /// The records get into the log once, however often that is tried; the position of the last one.
    pub async fn append<R: AsRef<[u8]>>(&mut self, records: &[R]) -> Result<u64> {
        let name = self.ask(|log| log.append_name().into_future()).await;
        let name = name.map_err(|why| no_majority(why, "what was still to be appended was not sent"))?;
        self.repeat(|log| log.append_once(name, records).into_future(), true).await
    }

    /// As [`RemoteLog::read`]. Records are only [expired](Gone::Expired) if no member in reach has them. Who `waits` gets none while all
    /// members are stalled, and no error.
    pub async fn read(&mut self, from: u64, waits: bool) -> Result<Vec<Entry>> {
        if let Some((archive, _)) = self.archive.filter(|(_, end)| from < *end) {
            let until = Instant::now() + PATIENCE;
            // It may be restarting.
            while Instant::now() < until {
                match self.read_at(archive, from).await {
                    Some((entries, first)) if first == from => return Ok(up_to_expired(entries)),
                    Some(_) => break,
                    None => tokio::time::sleep(AGAIN).await,
                }
            }
        }
        let read = |log: RemoteLog| async move {
            match log.read(from).await {
                Err(why) if waits && matches!(why.cause(), Cause::Refused(RemoteLog::STALLED, _)) => Ok(None),
                read => read.map(Some),
            }
        };
        let Some(mut entries) = self.ask(read).await? else {
            let until = Instant::now() + PATIENCE;
            let awaited = *self.stalled_until.get_or_insert(until);
            self.move_on(awaited, until).await?;
            self.miss_leader();
            return Ok(Vec::new());
        };
        self.is_leaderless &= !self.member.has_leader;
        self.stalled_until = None;
        self.archive = None;
        let Some(Entry::Lost { positions, why: Gone::Expired }) = entries.first() else {
            return Ok(up_to_expired(entries));
        };
        let (end, mut least) = (positions.end, positions.end);
        let (others, mut absent) = self.others(from).await;
        for other in others {
            match self.read_at(other, from).await {
                Some((theirs, first)) if first < least => {
                    (entries, least, self.archive) = (theirs, first, Some((other, end)));
                }
                Some(_) => {}
                None => absent.push(other),
            }
            if least == from {
                return Ok(up_to_expired(entries));
            }
        }
        for node in absent {
            if self.absent.insert(node) {
                self.doubt("absent", node, "Older records may be at a member that does not answer:");
            }
        }
        Ok(up_to_expired(entries))
    }

    /// What another member has from this position on, and the first one that it has not removed. `None`: it does not say.
    async fn read_at(&self, node: EntityId, from: u64) -> Option<(Vec<Entry>, u64)> {
        let entries = self
            .mesh
            .connect(node)
            .await
            .ok()?
            .log(&self.name)
            .numbered(self.number?)
            .read(from)
            .await
            .ok()?;
        let first = match entries.first()? {
            Entry::Lost { positions, why: Gone::Expired } => positions.end,
            _ => from,
        };
        Some((entries, first))
    }

    /// The other members that have come as far as this position, and those that do not answer.
    async fn others(&self, position: u64) -> (Vec<EntityId>, Vec<EntityId>) {
        let answers = survey(&self.mesh, &self.name).await.unwrap_or_default();
        let copies = || answers.iter().filter(|(_, it)| it.log == self.number);
        let listed = copies().flat_map(|(_, it)| &it.members).map(|it| it.node);
        let others = copies().filter(|(node, it)| **node != self.member.node && it.committed >= position);
        (others.map(|(node, _)| *node).collect(), listed.filter(|node| !answers.contains_key(node)).collect())
    }
}

/// Ends before the next records that this member has removed, as another one may have them.
fn up_to_expired(mut entries: Vec<Entry>) -> Vec<Entry> {
    let is_expired = |entry: &Entry| matches!(entry, Entry::Lost { why: Gone::Expired, .. });
    if let Some(more) = entries.iter().skip(1).position(is_expired) {
        entries.truncate(1 + more);
    }
    entries
}

/// For a call that only asks a majority: whether it has run does not matter.
fn no_majority(failure: Failure, outcome: &str) -> Failure {
    if !matches!(failure.code, Code::MayHaveRun | Code::Ran) {
        return failure;
    }
    Failure::new(
        Code::Partial,
        format!("no majority of the log's voters answers, so {outcome}: {}", failure.what),
    )
    .remedy("`net log status` says what the log lacks")
}
