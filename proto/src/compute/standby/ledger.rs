//! What the records of a standby daemon come to. It alone decides what counts, and does so alike on every member.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::outputs::Channel;
use super::record::{Answer, Call, Draft, Input, Record, origin};
use crate::authority::SHOWABLE;
use crate::bus::mesh::MAX_NAME;
use crate::bus::{Position, ProducerId};
use crate::codec::{DecodeError, Wire};
use crate::daemon::{Image, MAX_INBOX, MAX_LIVES, MAX_SOURCES, MAX_STEP, Source};
use crate::handover::{Terms, channel_of, republished};
use crate::identity::EntityId;
use crate::log::Run;
use crate::replica::{Site, cost};

/// The newest answers are kept for calls that are made again: so many, and so many bytes.
pub(super) const ANSWERS: (usize, usize) = (2 * MAX_STEP, 8 << 20);
/// What an input counts beside its bytes.
const AROUND: usize = 64;

/// So many signatures of the present terms are kept,
const PATRONS: usize = 16;
/// and so many digests of earlier ones.
const REPLACED: usize = 256;
/// So many recoveries of the log are remembered.
const RECOVERIES: usize = 16;

/// The caller, and its token.
type Key = (EntityId, [u8; 16]);

/// Why a record does not count. It has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Refused {
    /// The node has other code than the first member, whose kind this is.
    #[error("the other members run it as a `{0}`: take that type, or another name")]
    Kind(String),
    /// Later terms have taken the place of these.
    #[error("the daemon has newer settings: spawn it with those")]
    Replaced,
    /// Names of the first channel would go to the second one.
    #[error("it publishes under `{0}`: keep that, and say it before `{1}`")]
    Republishes(String, String),
    /// A later leader has taken over.
    #[error("another node has taken over")]
    Deposed,
    /// What it names is not in the log, or is no image.
    #[error("the log lacks a part of this image: take over again")]
    Torn,
    /// [`MAX_INBOX`] bytes of inputs wait.
    #[error("4 MiB are waiting for the daemon already: try again when it has dealt with some")]
    Full,
    /// Answers are forgotten that came after the call began, and its own may be among them.
    #[error("nobody knows any more whether this call has run")]
    Stale,
    /// It was stopped.
    #[error("the daemon was stopped: spawn it again")]
    Stopped,
    /// An image was committed in a format of this version, which cannot be read. To go on without it would lose the state.
    #[error(
        "its log has an image in version {0} of the format: use the program that wrote it, or another name"
    )]
    Version(u8),
}

/// Whether the daemon is to run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    /// It is, as soon as a leader takes over. So no step counts that lacks records because of a stop, or was made by earlier terms.
    #[default]
    Due,
    Led,
    Stopped,
}

/// A standby daemon, as far as its log has been read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Ledger {
    /// That of the first member.
    kind: Option<String>,
    /// The present terms, as each of their patrons has signed them; the newest first.
    drafts: VecDeque<Draft>,
    /// The digests of earlier ones, in the same order,
    replaced: VecDeque<[u8; 32]>,
    /// and how many there have been with the present ones.
    edition: u64,
    /// Of all who have ever joined.
    zones: BTreeMap<EntityId, String>,
    /// Those that have said since that they leave, in this order.
    leaving: Vec<EntityId>,
    phase: Phase,
    /// Who took over last, with which epoch,
    leader: Option<(u64, EntityId)>,
    /// and how often that was another node than before.
    moves: u64,
    /// The last image: all but its state, and that.
    head: Vec<[u8; 32]>,
    state: Vec<[u8; 32]>,
    /// Its [`Image::time`].
    time: u64,
    /// The version of its format, if that is another one.
    unreadable: Option<u8>,
    /// Its chunks, and those that wait for the next commit.
    chunks: BTreeMap<[u8; 32], Bytes>,
    /// The sources that were put off behind it, with their lives.
    put_off: BTreeMap<Source, Vec<u64>>,
    /// Answers that wait for that commit, by the position of their call.
    staged: BTreeMap<u64, Answer>,
    /// Inputs that the last image does not have, by position,
    inbox: BTreeMap<u64, Input>,
    /// and what they weigh.
    waiting: usize,
    /// Calls in the inbox, and those whose answers are kept.
    calls: BTreeMap<Key, Option<Answer>>,
    /// The latter with their positions, the oldest first, and the bytes of their answers.
    answered: VecDeque<(u64, Key)>,
    answer_bytes: usize,
    /// The position of the last call whose answer is forgotten.
    forgotten: u64,
    /// Number of the last output.
    sequence: u64,
    /// All that any terms have had: one that comes back goes on with its numbers.
    channels: Vec<Channel>,
    /// The number of the log under which those are served.
    log: Option<u64>,
    /// Those that it had before, each with the node on which that log was recovered and its grants; the newest first.
    recoveries: VecDeque<(u64, EntityId, Vec<Vec<u8>>)>,
    /// Nobody has taken over since the last of them. The copy that was recovered may have forgotten terms that a snapshot of this has had.
    is_recovered: bool,
}

fn size(answer: &Answer) -> usize {
    answer.as_ref().map_or_else(String::len, Bytes::len)
}

impl Ledger {
    /// The log has this record next. `stamp` is when it was appended, in nanoseconds since 1970.
    pub fn handle_record(&mut self, position: u64, stamp: u64, record: Record) -> Result<(), Refused> {
        if let Some(version) = self.unreadable {
            return Err(Refused::Version(version));
        }
        match record {
            Record::Joined { node, zone, kind } => self.join(node, zone, kind)?,
            Record::Terms(draft) => self.amend(draft)?,
            Record::Revives { digest, edition } if edition == self.edition => {
                self.replaced.retain(|other| *other != digest);
            }
            Record::Revives { .. } => return Err(Refused::Replaced),
            Record::Number { from, to, node, grants } if from == self.log => self.renumber(to, node, grants),
            Record::Number { .. } => {}
            Record::Leaves { node } if self.stays(&node) => self.leaving.push(node),
            Record::Leaves { .. } => {}
            Record::Stop => self.phase = Phase::Stopped,
            Record::Start if self.is_stopped() && planted!(StartGoesOn) => self.phase = Phase::Led,
            Record::Start if self.is_stopped() => self.phase = Phase::Due,
            Record::Start => {}
            Record::Input(_) | Record::Lead { .. } if self.is_stopped() => return Err(Refused::Stopped),
            Record::Input(input) => self.take(position, input)?,
            Record::Lead { epoch, node } => self.lead(epoch, node)?,
            Record::Chunk { epoch, hash, bytes } => {
                self.hears(epoch)?;
                self.chunks.insert(hash, bytes);
            }
            Record::Answer { epoch, input, answer } => {
                self.hears(epoch)?;
                self.staged.insert(input, answer);
            }
            Record::Commit { epoch, head, state } => {
                self.hears(epoch)?;
                self.commit(stamp, head, state)?;
            }
            Record::PutOff { epoch, sources } => self.put_off(epoch, sources)?,
        }
        Ok(())
    }

    /// The kind of the first member.
    pub fn kind(&self) -> Option<&str> {
        self.kind.as_deref()
    }

    /// Grows with each change of the terms; 0 before the first ones.
    pub const fn edition(&self) -> u64 {
        self.edition
    }

    /// The present terms, once for each node that has signed them; the newest first.
    pub fn drafts(&self) -> impl Iterator<Item = &Draft> {
        self.drafts.iter()
    }

    /// Whether these terms would count now.
    pub fn judge(&self, draft: &Draft) -> Result<(), Refused> {
        let Some(present) = self.drafts.front() else { return Ok(()) };
        let has_signed = self.drafts.iter().any(|it| it.patron == draft.patron);
        if !draft.is_spawned || (self.replaced.contains(&draft.digest) && !has_signed) {
            return Err(Refused::Replaced);
        }
        match republished(&present.publishes, &draft.publishes) {
            Some((old, new)) => Err(Refused::Republishes(old.into(), new.into())),
            None => Ok(()),
        }
    }

    /// The epoch of the last take-over, and who made it.
    pub const fn leader(&self) -> Option<(u64, EntityId)> {
        self.leader
    }

    /// Whether the daemon waits for the leader of this term to take it over.
    pub fn is_vacant(&self, term: u64) -> bool {
        !self.is_stopped() && self.leader.is_none_or(|(epoch, _)| epoch < term)
    }

    /// Whether it was stopped, and not started since.
    pub fn is_stopped(&self) -> bool {
        self.phase == Phase::Stopped
    }

    /// How often the daemon has gone to another node.
    pub const fn moves(&self) -> u64 {
        self.moves
    }

    /// The last image that counts; `None` before the first step. Its outbox is empty, as the log has all outputs. Copies the state.
    pub fn image(&self) -> Option<Image> {
        let state = self.joined(&self.state)?.into();
        Some(Image { state, ..self.head()? })
    }

    /// The same with an empty state.
    pub fn head(&self) -> Option<Image> {
        let image = Image::decode_exact(&self.joined(&self.head)?).ok()?;
        Some(Image { outbox: VecDeque::new(), ..image })
    }

    /// Its [`Image::time`], without reading it.
    pub const fn time(&self) -> u64 {
        self.time
    }

    /// The version of the code that wrote its state, if it has one.
    pub fn version(&self) -> Option<u8> {
        self.chunks.get(self.state.first()?)?.first().copied()
    }

    /// Whether the next input is taken.
    pub const fn has_room(&self) -> bool {
        self.waiting < MAX_INBOX
    }

    /// Whether a member is to append one. The other half of the room is for those that are on their way.
    pub const fn wants_input(&self) -> bool {
        self.waiting < MAX_INBOX / 2
    }

    /// The inputs behind a position that wait for the daemon, each with its own.
    pub fn inputs(&self, after: u64) -> impl Iterator<Item = (u64, &Input)> {
        self.inbox.range(after.saturating_add(1)..).map(|(position, input)| (*position, input))
    }

    /// Whether a call was taken, and waits for the daemon.
    pub fn waits(&self, call: &Call) -> bool {
        matches!(self.calls.get(&(call.from, call.token)), Some(None))
    }

    /// The answer to a call, from its commit on, for as long as it is kept.
    pub fn answer(&self, call: &Call) -> Option<&Answer> {
        self.calls.get(&(call.from, call.token))?.as_ref()
    }

    /// Number of the last output, on whichever channel.
    pub const fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The number of the log under which its outputs are served, by the last [`Record::Number`] that counted.
    pub const fn log(&self) -> Option<u64> {
        self.log
    }

    /// On which node the log was recovered when it had this number, and the grants of that node, which nobody has checked.
    /// `None`: it never had that, has it still, or that is more than 16 recoveries ago.
    pub fn recovered_on(&self, log: u64) -> Option<(EntityId, Vec<Vec<u8>>)> {
        self.recoveries.iter().find(|(old, ..)| *old == log).map(|(_, node, grants)| (*node, grants.clone()))
    }

    /// Whether the log comes from another one.
    pub fn was_recovered(&self) -> bool {
        !self.recoveries.is_empty()
    }

    /// What is kept of a channel behind its first `had` events, each run with the number that its first event has there.
    pub fn outputs(&self, names: &str, had: u64, producer: ProducerId) -> Vec<(u64, Run)> {
        let channel = self.channels.iter().find(|channel| channel.names == names);
        channel.map_or_else(Vec::new, |channel| channel.runs(had, producer))
    }

    /// Who is to vote when one of the voters is lost, or they are too few: the others, and that one of the spares which is furthest from
    /// them. `None`: no spare has joined and stays, and the lost one keeps its vote, as it may come back.
    pub fn replace(
        &self,
        voters: &[EntityId],
        lost: Option<EntityId>,
        spares: &[EntityId],
    ) -> Option<Vec<EntityId>> {
        let left: Vec<EntityId> = voters.iter().copied().filter(|voter| Some(*voter) != lost).collect();
        let site = |node: &EntityId| Site {
            zone: self.zones.get(node).cloned().unwrap_or_default(),
            ..Site::default()
        };
        let spares = spares.iter().filter(|spare| self.stays(spare));
        let best = spares.map(|spare| [left.as_slice(), &[*spare]].concat()).min_by_key(|all| {
            let sites: Vec<Site> = all.iter().map(site).collect();
            cost(&sites.iter().collect::<Vec<_>>())
        });
        if planted!(PairPromotes) { best.or(Some(left)) } else { best }
    }

    /// The members that have said before this one that they leave. `None`: it has not said so.
    pub fn leaving_before(&self, node: &EntityId) -> Option<Vec<EntityId>> {
        let at = self.leaving.iter().position(|other| other == node)?;
        Some(self.leaving[..at].to_vec())
    }

    /// Whether a member has said that it leaves, and has not joined since.
    pub fn leaves(&self, node: &EntityId) -> bool {
        self.leaving.contains(node)
    }

    /// To which of these voters a member that leaves hands the lead: one that stays if there is one, and never one that leaves before it. So
    /// the lead does not come back.
    pub fn heir(&self, node: &EntityId, voters: &[EntityId]) -> Option<EntityId> {
        let before = self.leaving_before(node).unwrap_or_default();
        let later = voters.iter().copied().filter(|voter| voter != node && !before.contains(voter));
        later.min_by_key(|voter| !self.stays(voter))
    }

    fn stays(&self, node: &EntityId) -> bool {
        self.zones.contains_key(node) && !self.leaves(node)
    }

    /// The chunks of the last image.
    pub(super) fn hashes(&self) -> BTreeSet<[u8; 32]> {
        self.head.iter().chain(&self.state).copied().collect()
    }

    /// Notes in the image with which a leader goes on which sources were put off.
    pub(super) fn note_put_off(&self, image: &mut Image) {
        for (source, lives) in &self.put_off {
            for life in lives {
                image.cursors.put_off(source, Position::new(*life, 0));
            }
        }
    }

    fn join(&mut self, node: EntityId, zone: String, kind: String) -> Result<(), Refused> {
        let first = self.kind.get_or_insert_with(|| kind.clone());
        if *first != kind {
            return Err(Refused::Kind(first.clone()));
        }
        self.zones.insert(node, zone);
        self.leaving.retain(|other| *other != node);
        Ok(())
    }

    fn amend(&mut self, draft: Draft) -> Result<(), Refused> {
        self.judge(&draft)?;
        let present = self.drafts.front().map(|it| it.digest);
        if present != Some(draft.digest) {
            self.replaced.retain(|digest| *digest != draft.digest);
            if let Some(digest) = present {
                self.replaced.push_front(digest);
            }
            self.replaced.truncate(REPLACED);
            self.drafts.clear();
            self.edition += 1;
            if self.phase == Phase::Led {
                self.phase = Phase::Due;
            }
        }
        for names in &draft.publishes {
            if !self.channels.iter().any(|channel| channel.names == *names) {
                self.channels.push(Channel::new(names.clone()));
            }
        }
        self.drafts.retain(|it| it.patron != draft.patron);
        self.drafts.push_front(draft);
        self.drafts.truncate(PATRONS);
        Ok(())
    }

    fn renumber(&mut self, log: u64, node: EntityId, grants: Vec<Vec<u8>>) {
        if let Some(last) = self.log.replace(log).filter(|last| *last != log) {
            let grants = grants.into_iter().filter(|it| it.len() <= SHOWABLE).take(Terms::MAX_GRANTS);
            self.recoveries.push_front((last, node, grants.collect()));
            self.recoveries.truncate(RECOVERIES);
            self.is_recovered = true;
            for channel in &mut self.channels {
                *channel = Channel::new(mem::take(&mut channel.names));
            }
        }
    }

    fn take(&mut self, position: u64, input: Input) -> Result<(), Refused> {
        if let Some(call) = &input.call {
            if self.calls.contains_key(&(call.from, call.token)) && !planted!(CallCountsTwice) {
                return Ok(());
            }
            // Each other time that it was made lies behind `since`.
            if self.forgotten > call.since {
                return Err(Refused::Stale);
            }
        }
        if !self.has_room() {
            return Err(Refused::Full);
        }
        self.calls.extend(input.call.map(|call| ((call.from, call.token), None)));
        self.waiting += AROUND + input.bytes.len();
        self.inbox.insert(position, input);
        Ok(())
    }

    /// A term has one leader, so who comes with the same epoch again is the same node.
    fn lead(&mut self, epoch: u64, node: EntityId) -> Result<(), Refused> {
        let is_first = mem::take(&mut self.is_recovered);
        if !is_first && self.leader.is_some_and(|(last, _)| epoch < last) && !planted!(LateLeadCounts) {
            return Err(Refused::Deposed);
        }
        self.moves += u64::from(self.leader.is_some_and(|(_, last)| last != node));
        (self.leader, self.phase) = (Some((epoch, node)), Phase::Led);
        self.tidy();
        Ok(())
    }

    fn hears(&self, epoch: u64) -> Result<(), Refused> {
        let is_leader = self.phase == Phase::Led && self.leader.is_some_and(|(last, _)| last == epoch);
        if is_leader || planted!(OldHeard) { Ok(()) } else { Err(Refused::Deposed) }
    }

    fn put_off(&mut self, epoch: u64, sources: Vec<(Source, u64)>) -> Result<(), Refused> {
        // A later leader has read its image already.
        if self.leader.is_none_or(|(last, _)| last != epoch) {
            return Err(Refused::Deposed);
        }
        for (source, life) in sources {
            // Inputs have no name, and wait here.
            let is_channel = (1..=MAX_NAME).contains(&source.name.len()) && source.part.len() <= MAX_NAME;
            if is_channel && self.put_off.len() < MAX_SOURCES {
                let lives = self.put_off.entry(source).or_default();
                if lives.len() < MAX_LIVES && !lives.contains(&life) {
                    lives.push(life);
                }
            }
        }
        Ok(())
    }

    fn commit(&mut self, stamp: u64, head: Vec<[u8; 32]>, state: Vec<[u8; 32]>) -> Result<(), Refused> {
        let image = self.joined(&head).map(|bytes| Image::decode_exact(&bytes));
        if let Some(Err(DecodeError::Version { found, .. })) = image {
            self.unreadable = Some(found);
            return Ok(());
        }
        let is_whole = state.iter().all(|hash| self.chunks.contains_key(hash));
        let image = image.and_then(Result::ok).filter(|_| is_whole).ok_or(Refused::Torn)?;
        (self.head, self.state, self.time) = (head, state, image.time);
        self.put_off.clear();
        let through = image.cursors.get(&origin(0).0).map_or(0, |at| at.minor);
        let rest = self.inbox.split_off(&through.saturating_add(1));
        for (position, input) in mem::replace(&mut self.inbox, rest) {
            self.waiting -= AROUND + input.bytes.len();
            if let Some(call) = input.call {
                self.settle(position, (call.from, call.token));
            }
        }
        for output in image.outbox {
            // An outbox may still have what the one before had.
            if output.sequence > self.sequence {
                self.sequence = output.sequence;
                let names = self.drafts.front().and_then(|terms| channel_of(&terms.publishes, &output.to));
                let channel = self.channels.iter_mut().find(|channel| Some(channel.names.as_str()) == names);
                if let Some(channel) = channel {
                    channel.push(stamp, output);
                }
            }
        }
        self.tidy();
        Ok(())
    }

    /// The daemon has dealt with a call.
    fn settle(&mut self, position: u64, key: Key) {
        let answer = self.staged.remove(&position).unwrap_or_else(|| Err("the daemon gave no answer".into()));
        self.answer_bytes += size(&answer);
        self.calls.insert(key, Some(answer));
        self.answered.push_back((position, key));
        while (self.answered.len() > ANSWERS.0 || self.answer_bytes > ANSWERS.1)
            && let Some((position, key)) = self.answered.pop_front()
        {
            self.answer_bytes -= self.calls.remove(&key).flatten().as_ref().map_or(0, size);
            self.forgotten = position;
        }
    }

    /// Forgets what the last image does not need.
    fn tidy(&mut self) {
        let needed = self.hashes();
        self.chunks.retain(|hash, _| needed.contains(hash));
        self.staged.clear();
    }

    /// These chunks, one after the other, if all are there.
    fn joined(&self, hashes: &[[u8; 32]]) -> Option<Vec<u8>> {
        let chunks: Option<Vec<&[u8]>> =
            hashes.iter().map(|hash| self.chunks.get(hash).map(|bytes| &bytes[..])).collect();
        Some(chunks?.concat())
    }
}
