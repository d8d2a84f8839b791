//! What leaves a machine must be on its disk: votes, ACKs, and the snapshots that it may tell of. A promise that is not does harm only if
//! the power fails just then, and it has made a majority; here it shows each time.
//!
//! This finds the copies by itself and knows nothing of the workload, so it watches all logs of all scenarios. Ciphers must hide nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use net_proto::replica::{REACHED, Say};
use net_proto::time::Duration;

use super::commits::end;
use super::disks::{ballot, files, is_copy, is_named, last_vote};
use super::kept::remembers;
use super::legible;
use super::marks::{ACKNOWLEDGED, VOTED};
use crate::checkers::{Broken, Checker, Seen, Wants};
use crate::disk::Disk;
use crate::grammar::work::{Verdict, ms};
use crate::plain::{Head, is_direct, raft_heads};
use crate::run::Failure;
use crate::sometimes;
use crate::world::{Disks, World};

/// Between two looks at the snapshots of a machine, at least.
const LOOK: Duration = ms(2);

/// From now on the run fails at a promise that a loss of power would break.
pub(in crate::grammar) fn watch(world: &mut World) {
    let (ballots, calls, votes, owners, leaders, acks, homes, looks) = Default::default();
    world.check(Promises {
        disks: world.disks(),
        ballots,
        calls,
        votes,
        owners,
        leaders,
        acks,
        homes,
        looks,
    });
    legible::guard(world);
}

/// How a run has ended, unless the marks of a copy break a rule: that comes first, as a wait that fails much later would not name the cause.
pub(in crate::grammar) fn audit(world: &World, ended: Result<(), Failure>) -> Result<(), Failure> {
    for node in 0..world.len() as u32 {
        let sound = world.disks().of(node, is_copy).into_iter().filter(|it| !it.is_altered());
        let forgotten = sound.map(|disk| remembers(&files(&disk), true)).find_map(Result::err);
        // A sync that has failed shows only in the bytes, which take too long to compare at each look.
        let folders = world.disks().of(node, has_snapshots).into_iter().filter(|it| !it.is_altered());
        if let Some(what) = forgotten.or_else(|| are_synced(folders.flat_map(|it| it.unsynced())).err()) {
            let later = ended.err().map_or_else(String::new, |it| format!("; and then {}", it.what));
            return Err(Failure { at: world.now(), node: Some(node), what: what + &later });
        }
    }
    ended
}

/// Whether one is on disk is checked when it first leaves: a relay or a repetition may send it when the disk is long gone.
struct Promises {
    disks: Disks,
    /// Copy, term, and whether it stood itself.
    ballots: BTreeSet<(u64, u64, bool)>,
    /// By copy and term: the last place with which it has called for votes.
    calls: BTreeMap<(u64, u64), (u64, u64)>,
    /// By copy and term: whom its disk named when a vote left.
    votes: BTreeMap<(u64, u64), u64>,
    /// The machine of each copy that has voted or led.
    owners: BTreeMap<u64, u32>,
    /// By log and term: the copy that has sent a batch.
    leaders: BTreeMap<(u64, u64), u64>,
    /// The last one, by copy and term.
    acks: BTreeMap<(u64, u64), u64>,
    /// By the same: the folder in which an ACK was found.
    homes: BTreeMap<(u64, u64), Disk>,
    /// By machine: when the next look at its snapshots is due.
    looks: BTreeMap<u32, Duration>,
}

fn has_snapshots(folder: &Path) -> bool {
    folder.ends_with("snapshots") && folder.parent().is_some_and(is_copy)
}

/// Only a snapshot without its name may be among these files, which differ from what a loss of power would leave.
fn are_synced(mut unsynced: impl Iterator<Item = String>) -> Verdict {
    let file = unsynced.find(|name| is_named(name));
    file.map_or(Ok(()), |name| Err(format!("durable: the snapshot {name} has its name, and is not synced")))
}

impl Promises {
    /// The folders of a machine that have this copy, each with the term and the vote that a loss of power would leave.
    fn copies(&self, node: u32, copy: u64) -> Vec<(Disk, (u64, u64))> {
        let folders = self.disks.of(node, is_copy).into_iter();
        folders.filter_map(|disk| last_vote(&disk, copy).map(|vote| (disk, vote))).collect()
    }

    fn voted(&mut self, node: u32, (copy, term): (u64, u64), stands: bool) -> Verdict {
        if !self.ballots.insert((copy, term, stands)) {
            return Ok(());
        }
        let fits = |(at, vote): (u64, u64)| at > term || at == term && vote != 0 && (vote == copy) == stands;
        match self.copies(node, copy).into_iter().map(|(_, vote)| (fits(vote), vote)).max() {
            Some((false, (at, vote))) => {
                let vote = if vote == 0 { "no vote".into() } else { format!("a vote for copy {vote}") };
                return Err(format!(
                    "votes: one leaves in term {term}, and its disk does not have that; it has term {at}, and {vote}"
                ));
            }
            found => sometimes!(VOTED, found.is_some()),
        }
        if stands { Ok(()) } else { self.votes_forward(node, (copy, term)) }
    }

    /// A vote for a log that is behind does harm only if it makes a majority, and the difference is committed.
    fn votes_forward(&self, node: u32, (copy, term): (u64, u64)) -> Verdict {
        let [(disk, _)] = &self.copies(node, copy)[..] else { return Ok(()) };
        let Some((vote, own)) = ballot(disk, copy, term) else { return Ok(()) };
        match self.calls.get(&(vote, term)) {
            Some(last) if *last < own && own.0 < term => Err(format!(
                "votes: one leaves in term {term} for a log that ends at {last:?}, and its own ends at {own:?}"
            )),
            _ => Ok(()),
        }
    }

    /// Whether a copy may have forgotten a vote through no fault of its own, as one from a backup has. Other damage it has to notice, by its note.
    fn may_have_forgotten(&self) -> bool {
        self.owners.values().any(|node| self.disks.of(*node, is_copy).iter().any(|it| it.was_put(REACHED)))
    }

    /// Each time: a copy has one vote in a term. `to`: the machine that gets it, if that is known.
    fn votes_once(&mut self, node: u32, (copy, term): (u64, u64), to: Option<u32>) -> Verdict {
        let [(_, (at, vote))] = self.copies(node, copy)[..] else { return Ok(()) };
        self.owners.insert(copy, node);
        if at != term || vote == 0 {
            return Ok(());
        }
        let first = *self.votes.entry((copy, term)).or_insert(vote);
        let is_astray = to.zip(self.owners.get(&vote)).is_some_and(|(to, owner)| to != *owner);
        if (first != vote || is_astray) && !self.may_have_forgotten() {
            return Err(format!("votes: one leaves in term {term} for a second candidate"));
        }
        Ok(())
    }

    fn leads(&mut self, node: u32, &Head { log, copy, term, .. }: &Head<'_>) -> Verdict {
        if self.leaders.get(&(log, term)) == Some(&copy) || self.copies(node, copy).is_empty() {
            return Ok(());
        }
        self.owners.insert(copy, node);
        let first = *self.leaders.entry((log, term)).or_insert(copy);
        if first != copy && !self.may_have_forgotten() {
            return Err(format!("leader: it sends records in term {term}, as {} has", self.owners[&first]));
        }
        Ok(())
    }

    fn acknowledged(&mut self, node: u32, (copy, term): (u64, u64), position: u64) -> Verdict {
        let last = self.acks.entry((copy, term)).or_default();
        if position <= *last {
            return Ok(());
        }
        *last = position;
        if self.homes.get(&(copy, term)).is_some_and(|disk| end(disk) >= position) {
            sometimes!(ACKNOWLEDGED);
            return Ok(());
        }
        // The leader of a later term may have replaced the records.
        let found = self.copies(node, copy).into_iter().map(|(disk, (at, _))| ((at, end(&disk)), disk));
        let Some(((at, end), disk)) = found.max_by_key(|(reach, _)| *reach) else { return Ok(()) };
        if (at, end) < (term, position) {
            return Err(format!(
                "acks: one for {position} leaves in term {term}, and its disk ends at {end} in term {at}"
            ));
        }
        self.homes.insert((copy, term), disk);
        Ok(())
    }

    fn holds(&mut self, now: Duration, node: u32) -> Verdict {
        let due = self.looks.entry(node).or_default();
        if now < *due {
            return Ok(());
        }
        *due = now + LOOK;
        let folders = self.disks.of(node, has_snapshots);
        // That does harm only if it comes behind the last write of the next one.
        if let Some(name) = folders.iter().find_map(Disk::overtaken) {
            return Err(format!("durable: a task writes to {name} when the next one has begun with that"));
        }
        are_synced(folders.iter().flat_map(Disk::changed))
    }

    fn sent(&mut self, now: Duration, node: u32, to: Option<u32>, data: &[u8]) -> Verdict {
        for head in raft_heads(data) {
            let key = (head.copy, head.term);
            match head.frame().map(|frame| frame.say) {
                None if head.is_batch() => self.leads(node, &head)?,
                Some(Say::Vote { is_asking: false, last }) => {
                    self.calls.insert(key, (last.term, last.position));
                    self.voted(node, key, true)?;
                    self.votes_once(node, key, None)?;
                }
                Some(Say::Grant { is_asking: false }) => {
                    self.voted(node, key, false)?;
                    self.votes_once(node, key, to.filter(|_| is_direct(data, &head)))?;
                }
                Some(Say::Ack { durable }) => self.acknowledged(node, key, durable)?,
                _ => {}
            }
        }
        self.holds(now, node)
    }
}

impl Checker for Promises {
    fn name(&self) -> &'static str {
        "replicas"
    }

    fn wants(&self) -> Wants {
        Wants::DATAGRAMS
    }

    fn see(&mut self, at: Duration, seen: &Seen<'_>) -> Result<(), Broken> {
        let Seen::Sent { node, to, data, .. } = seen else { return Ok(()) };
        self.sent(at, *node, *to, data).map_err(|what| Broken::at(*node, what))
    }
}
