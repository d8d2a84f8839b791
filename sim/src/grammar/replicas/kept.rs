//! What a copy must not forget, read from outside as `docs/protocol/replica.md` describes its mark `replica`.

use std::collections::BTreeSet;

use net_proto::codec::{DecodeError, Reader, Wire};
use net_proto::identity::EntityId;
use net_proto::log::REPLICA;
use net_proto::replica::Members;

use super::commits::{Commit, backwards, commits, with_mark};
use crate::disk::Disk;
use crate::grammar::work::Verdict;

/// What a mark `replica` says.
pub(super) struct Mark {
    pub copy: u64,
    pub term: u64,
    pub vote: u64,
    /// Term and position of the last record.
    pub last: (u64, u64),
    /// The same of the base, and of the last record of each term behind it.
    pub ends: Vec<(u64, u64)>,
    /// Position of the list of members that is not known to be committed.
    pub listed: Option<u64>,
    /// The newest list.
    pub members: Members,
    pub voters: usize,
    /// How many copies have got or lost their vote by that list.
    pub step: usize,
    /// That list changes who keeps the log, and with it what was agreed about the leader or the voters.
    pub drops_policy: bool,
}

impl Mark {
    pub fn of(commit: &Commit) -> Option<Self> {
        Self::read(&mut Reader::new(commit.content.marks.get(REPLICA)?)).ok()
    }

    /// Those in a file, from the last one on.
    pub fn all(file: &[u8]) -> impl Iterator<Item = Self> {
        with_mark(file, REPLICA).filter_map(|commit| Self::of(&commit))
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let version = r.u8("version")?;
        let (copy, term, vote) = (r.u64("copy")?, r.u64("term")?, r.u64("vote")?);
        if version >= 2 {
            r.u64("leader")?;
        }
        let mut last = (r.u64("term")?, r.u64("position")?);
        let mut ends = vec![last];
        for _ in 0..r.u16("terms")? {
            last = (r.u64("term")?, r.u64("position")?);
            ends.push(last);
        }
        r.u64("position")?;
        let settled = Members::decode(r)?;
        let (mut listed, mut members) = (None, settled.clone());
        let voting = |members: &Members| -> BTreeSet<u64> {
            members.list.iter().filter(|member| member.votes).map(|member| member.replica).collect()
        };
        let before = voting(&settled);
        for _ in 0..r.u16("lists")? {
            (listed, members) = (Some(r.u64("position")?), Members::decode(r)?);
        }
        let voters = voting(&members);
        // A new copy has had no list.
        let step = if before.is_empty() { 0 } else { before.symmetric_difference(&voters).count() };
        let drops_policy = !before.is_empty() && drops_policy(&settled, &members);
        Ok(Self { copy, term, vote, last, ends, listed, members, voters: voters.len(), step, drops_policy })
    }
}

/// A preferred voter stays so until it is to lose its vote, or a list changes nothing else. Voters that were named stay so for ever.
fn drops_policy(before: &Members, after: &Members) -> bool {
    let stays = before.policy.preferred.filter(|node| after.aim.contains(&(*node, true)));
    let is_same = (&before.list, &before.aim, before.policy.is_placed)
        == (&after.list, &after.aim, after.policy.is_placed);
    !is_same && after.policy.preferred != stays || after.policy.is_placed && !before.policy.is_placed
}

/// Whether each mark of a copy fits those before it, and its records. The last commit of a file may be torn. If the log `may_recover`,
/// it may have the list of a recovery, which is no step from the one before.
pub(super) fn remembers(files: &[(String, Vec<u8>)], may_recover: bool) -> Verdict {
    let mut before: Option<Mark> = None;
    for (_, bytes) in files {
        let mut whole = commits(bytes);
        whole.pop();
        for (mark, commit) in whole.iter().filter_map(|commit| Some((Mark::of(commit)?, commit))) {
            if let Some(Mark { term, vote, .. }) = before.filter(|it| it.copy == mark.copy)
                && (mark.term < term || mark.term == term && ![0, mark.vote].contains(&vote))
            {
                return Err(format!("marks: it has forgotten term {term}, or its vote in it"));
            }
            if let Some(at) = mark.listed.filter(|at| *at > mark.last.1 || commit.has_no_list(*at)) {
                return Err(format!("marks: it goes by a list of members at {at}, where its log has none"));
            }
            let is_step = !may_recover || mark.members.list.len() > 1;
            if is_step && mark.step > 1 {
                return Err(format!("steps: one list of members changes {} votes", mark.step));
            }
            if is_step && mark.drops_policy {
                return Err(
                    "aim: a change of the members forgets who is preferred, or that the voters were named"
                        .into(),
                );
            }
            before = Some(mark);
        }
    }
    Ok(())
}

/// Whether a copy of this node has synced what it needs to get a vote in that term: a record of the term, and a list by which it is to
/// get one. One that has a later term may have removed that since.
pub(super) fn was_ready(disk: &Disk, node: EntityId, term: u64) -> bool {
    let is_ready = |mark: Mark| {
        let Members { list, aim, .. } = &mark.members;
        let own = list.iter().find(|it| it.replica == mark.copy && !it.votes);
        mark.term > term
            || mark.last.0 == term && own.is_some_and(|it| it.is_heir || aim.contains(&(node, true)))
    };
    let has = |file: &[u8]| Mark::all(file).any(is_ready);
    disk.find_synced(|name, file| (name.starts_with('0') && has(file)).then_some(())).is_some()
}

/// The numbers that a copy has had. The last commit of a file may be torn.
pub(super) fn numbers(files: &[(String, Vec<u8>)]) -> BTreeSet<u64> {
    let whole = files.iter().flat_map(|(_, bytes)| backwards(bytes).skip(1));
    whole.filter_map(|it| Reader::new(it.content.marks.get(REPLICA)?.get(1..)?).u64("copy").ok()).collect()
}
