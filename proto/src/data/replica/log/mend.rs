//! What a copy does about damage: it fetches the records that its disk has lost, and becomes a new copy if it has
//! forgotten what it promised.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;
use core::ops::Range;

use super::pull::{Lack, Need, PULLS, Pull, Search, placed};
use super::{Failure, OWN, Opening, Other, Phase, REST, Replicated, Told};
use crate::identity::EntityId;
use crate::log::{Cursor, Gone, Page, Part, Run};
use crate::replica::disk::{Runs, Unsound};
use crate::replica::kept::Outline;
use crate::replica::message::Message;
use crate::replica::upkeep::{Answer, Holds, Upkeep};
use crate::replica::{Frame, In, Kept, Place, Say, Stand, beside, wire};
use crate::storage::StoreError;
use crate::time::{Duration, Instant};

/// For so many seconds an old state of the only voter waits for a leader: the log may have got other voters since.
const ALONE: u8 = 30;
/// So long after a copy is opened its learners are heard, if they are there: lanes are tried at least every 6.4 s. One that is heard has as long
/// to give a damaged record.
pub const LEARNERS: Duration = Duration::from_secs(10);
/// But only so long if it says "not now": it may lag, and then does so at each lost record.
const NOT_NOW: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Mending {
    /// By the first position.
    damaged: BTreeMap<u64, Damage>,
    /// By that position, too. It outlasts a search: a follower is told after each round that it has to wait, and comes again.
    learners: BTreeMap<(u64, EntityId), Asked>,
    /// Links whose followers need what nobody could give.
    starved: Vec<u64>,
    /// When those are tried again, and the next second of `alone` is over.
    due: Option<Instant>,
    /// When the copy was opened.
    opened: Option<Instant>,
    /// The last position of which a reader has heard that it is lost.
    pub lost: u64,
    /// It is being recovered without its [`Kept`], and takes the terms from the records.
    pub rebuilds: bool,
    /// Records that were not known to be committed are damaged, and were given up.
    pub is_cut: bool,
    /// It has become a new copy, and does not have all that was committed before that yet.
    pub is_renewed: bool,
    /// It is being recovered, and would not open again before its new note is durable.
    awaits_note: bool,
    /// It is restored or cut short, knows of no voter on another node, and has heard of no leader yet: the seconds that are left for that.
    alone: Option<u8>,
}

impl Mending {
    pub fn due(&self) -> Option<Instant> {
        self.damaged.values().filter_map(|damage| damage.search.due).chain(self.due).min()
    }

    /// See [`Search::ask_again`].
    pub fn ask_again(&mut self, node: &EntityId) {
        self.damaged.values_mut().for_each(|damage| damage.search.ask_again(node));
    }

    /// See [`Search::move_up`].
    pub fn move_up(&mut self, node: &EntityId) {
        self.damaged.values_mut().for_each(|damage| damage.search.move_up(node));
    }

    /// The position of the damaged record for which such a reader waits while a patch is read.
    pub fn patched_for(&self, is: impl Fn(u64) -> bool) -> Option<u64> {
        let waits = |damage: &Damage| damage.is_reading && damage.pages.iter().any(|page| is(page.reader));
        self.damaged.iter().find(|(_, damage)| waits(damage)).map(|(first, _)| *first)
    }

    /// Nothing is fetched for this reader any more.
    pub fn give_up(&mut self, reader: u64) {
        self.damaged.retain(|_, damage| {
            damage.pages.retain(|page| page.reader != reader);
            !damage.pages.is_empty()
        });
    }
}

/// Committed records that the files do not give.
#[derive(Debug, Default)]
struct Damage {
    /// The position behind them; or an earlier one, from which on a patch or another member may have them.
    end: u64,
    /// The first of those. Members are asked up to there: a patch may begin amid a run, and a follower must not get half of one.
    reach: u64,
    /// What the files said, to each who waits.
    pages: Vec<Page>,
    /// A patch is being read,
    is_reading: bool,
    /// or the members are asked.
    search: Search,
    /// A patch has them, and could not be read.
    is_unread: bool,
    /// The files have a hole there: all voters were asked before, so none that is away is waited for.
    is_hole: bool,
}

/// How long somebody has waited for damaged records since a learner was first asked for them.
#[derive(Clone, Copy, Debug)]
struct Asked {
    waited: Duration,
    /// When that was counted last.
    at: Instant,
}

fn start_of(part: &Part) -> u64 {
    match part {
        Part::Records { first, .. } => *first,
        Part::Lost { positions, .. } => positions.start,
    }
}

impl Replicated {
    /// The positions for which somebody waits, as the disk has lost their records.
    pub(super) fn damaged(&self) -> Vec<Range<u64>> {
        self.mending.damaged.iter().map(|(first, damage)| *first..damage.end).collect()
    }

    /// A message about the disk of a copy came.
    pub(super) fn upkeep(&mut self, now: Instant, node: EntityId, message: Upkeep) {
        let Some(other) = self.others.get_mut(&node) else { return };
        match message {
            Upkeep::Holds(Holds { room, listed, voters, question, answer, list, open }) => {
                (other.room, other.answer, other.open) = (room, answer, open);
                (other.listed, other.voters) = (listed, voters);
                if core::mem::replace(&mut other.question, question) != question {
                    other.said = 0;
                }
                self.trimming.snapshots.hear(node, list, other.lacks.1);
            }
            Upkeep::Size(bytes) => other.bytes = bytes,
            Upkeep::Pull { from, through, is_damage } => {
                self.take_pull(node, Pull { from, through, is_damage })
            }
            Upkeep::More => self.take_more(node),
            Upkeep::Coming => self.coming(node),
            Upkeep::Pulled { from, answer } => self.pulled(now, node, from, answer),
            Upkeep::Forgot(copy) => {
                if let Phase::Keeping(replica, _) = &mut self.phase
                    && replica.copy() == copy
                    && replica.leader() == Some(node)
                    && !planted!(ForgetfulVotes)
                {
                    replica.kept.renew(self.random);
                    (replica.is_changed, replica.owes_grant, self.mending.is_renewed) = (true, None, true);
                    // The leader hears of the new copy when that is durable.
                    replica.owes_ack = true;
                    replica.settle(now, &mut self.out);
                    self.told.push_back(Told::Renewed);
                }
            }
        }
    }

    // --- records

    /// The files answer a reader. What they have lost is looked for elsewhere first.
    pub(super) fn paged(&mut self, mut page: Page) {
        let is_hole = matches!(page.parts.as_deref(), Ok([Part::Records { run, .. }, ..]) if run.is_hole());
        for part in page.parts.iter_mut().flatten() {
            if let Part::Records { first, run } = part
                && run.is_hole()
            {
                *part = Part::Lost { positions: *first..*first + u64::from(run.len()), why: Gone::Damaged };
            }
        }
        let is_damaged = |part: &Part| matches!(part, Part::Lost { why: Gone::Damaged, .. });
        let positions = match &mut page.parts {
            // Nobody knows how far that goes.
            Err(_) => Some(page.next.at..self.disk.summary.applied + 1),
            Ok(parts) => match parts.iter().enumerate().find(|(_, part)| is_damaged(part)) {
                Some((0, Part::Lost { positions, .. })) => {
                    let positions = positions.clone();
                    // More damage may follow.
                    parts.truncate(1);
                    page.next = Cursor::new(positions.end);
                    Some(positions)
                }
                Some((index, part)) => {
                    page.next = Cursor::new(start_of(part));
                    parts.truncate(index);
                    None
                }
                None => None,
            },
        };
        let Some(Range { start, end: reach }) = positions else { return self.hand_out(page) };
        let end = self.beside.next_patch(start).map_or(reach, |first| first.min(reach));
        let new =
            || Damage { end, reach, is_hole, is_reading: self.beside.look_for(start), ..Damage::default() };
        let damage = self.mending.damaged.entry(start).or_insert_with(new);
        // The first read may have failed, and a hole must not take all that it knew nothing of.
        (damage.end, damage.is_hole) = (damage.end.min(end), damage.is_hole || is_hole);
        if damage.is_unread {
            (page.parts, page.next) = (Err(StoreError::Io), Cursor::new(start));
        }
        damage.pages.push(page);
    }

    fn hand_out(&mut self, page: Page) {
        match page.reader {
            ..OWN => self.told.push_back(Told::Page(page)),
            OWN..PULLS => self.have_read(page.reader - OWN, page),
            PULLS.. => self.have_read_for_pull(page.reader - PULLS, page),
        }
    }

    /// Something became of the files beside the log.
    pub(super) fn beside(&mut self, event: beside::Event) -> Result<(), Failure> {
        match event {
            // Without the note it cannot know whether it has forgotten something. The other openings make a new copy anyway.
            beside::Event::Opened(Err(why)) if matches!(self.opening, Opening::Join(_)) => {
                return Err(Failure::Files(why.into()));
            }
            beside::Event::Opened(_) => return self.opened(),
            beside::Event::Failed(why) => return Err(Failure::Files(why.into())),
            beside::Event::Made(result) => {
                if mem::take(&mut self.mending.awaits_note) {
                    result.map_err(|why| Failure::Files(why.into()))?;
                }
                if let (Phase::Opening, Opening::Join(_)) = (&self.phase, &self.opening) {
                    result.map_err(|why| Failure::Files(why.into()))?;
                    self.be_blank();
                }
            }
            // These records are not lost for good, whatever the others say.
            beside::Event::Unread(at) => {
                if let Some(damage) = self.mending.damaged.get_mut(&at) {
                    (damage.is_reading, damage.is_unread) = (false, true);
                    for page in &mut damage.pages {
                        (page.parts, page.next) = (Err(StoreError::Io), Cursor::new(at));
                    }
                }
            }
            beside::Event::Patch { at, first, runs } => {
                if let Some(damage) = self.mending.damaged.get_mut(&at) {
                    damage.is_reading = false;
                }
                self.give_fetched(first, runs);
            }
        }
        Ok(())
    }

    /// A member that was asked for damaged records answers.
    pub(super) fn pulled_for_damage(&mut self, node: EntityId, from: u64, answer: Answer) {
        let Some(damage) = self.mending.damaged.get_mut(&from) else { return };
        match answer {
            Answer::Records { runs, .. } => {
                let reserve = (!self.disk.keeps_all).then(|| self.disk.reserve.whole());
                self.beside.patch(from, &runs, reserve);
                self.give_fetched(from, runs);
            }
            Answer::NotNow => damage.search.pass(node, Lack::ForNow),
            Answer::Lost(through, _) | Answer::Trimmed(Place { position: through, .. }) => {
                if !planted!(LostTooFar) {
                    damage.end = damage.end.min(through + 1);
                }
                damage.search.pass(node, Lack::ForGood);
            }
        }
    }

    /// Whoever waits for one of these records goes on.
    fn give_fetched(&mut self, first: u64, runs: Vec<Run>) {
        let (runs, end) = placed(first, runs);
        let end = end.min(self.disk.summary.applied + 1).max(first);
        self.mending.learners.retain(|(at, _), _| !(first..end).contains(at));
        for at in self.mending.damaged.range(first..end).map(|(at, _)| *at).collect::<Vec<_>>() {
            let (Runs(runs), next) = placed(at, runs.between(at, end - 1));
            let parts: Vec<Part> =
                runs.into_iter().map(|(first, run)| Part::Records { first, run }).collect();
            for Page { reader, .. } in self.mending.damaged.remove(&at).unwrap_or_default().pages {
                self.hand_out(Page { reader, parts: Ok(parts.clone()), next: Cursor::new(next) });
            }
        }
    }

    /// Does what follows from the state that it is in. Whether more may follow from that.
    pub(super) fn mend(&mut self, now: Instant) -> bool {
        if self.mending.due.take_if(|due| *due <= now).is_some() {
            self.mending.alone = self.mending.alone.map(|left| left.saturating_sub(1));
            for link in mem::take(&mut self.mending.starved) {
                if let Some(other) = self.others.values_mut().find(|other| other.link == link) {
                    (other.feed.asked, other.feed.is_reading) = (None, false);
                }
            }
        }
        if matches!(self.phase, Phase::Keeping(..)) {
            self.mending.opened.get_or_insert(now);
        }
        let Mending { learners, damaged, lost, .. } = &mut self.mending;
        learners.retain(|(first, _), asked| {
            let pause = now.since(asked.at);
            if damaged.contains_key(first) {
                *asked = Asked { waited: asked.waited + pause.min(REST), at: now };
            }
            pause < 3 * REST
        });
        let lost = *lost;
        self.others.values_mut().for_each(|other| other.pulls.has_damage_waiting = false);
        for (first, mut damage) in mem::take(&mut self.mending.damaged) {
            self.ask_for(now, first, &mut damage);
            if !damage.pages.is_empty() {
                self.mending.damaged.insert(first, damage);
            }
        }
        let has_lost_more = lost < self.mending.lost;
        let Mending { starved, due, is_renewed, awaits_note, alone, .. } = &mut self.mending;
        *alone = alone.filter(|_| !matches!(&self.phase, Phase::Keeping(it, _) if it.leader().is_some()));
        if alone.take_if(|left| *left == 0).is_some() {
            self.phase = Phase::Failed(Failure::Alone);
        }
        let waits = !starved.is_empty() || alone.is_some();
        *due = due.or(Some(now + REST)).filter(|_| waits);
        let Phase::Keeping(replica, stand) = &mut self.phase else { return false };
        let files = &self.disk.files;
        // Not before it is durable that a copy is new: the old note is what shows that it has to be.
        if files.is_free() && matches!(stand, Stand::Keeps(_)) {
            self.beside.note(now, files.reached(), !files.is_open_ended());
        }
        let (listed, members) = &replica.kept.settled;
        let is_listed = || members.list.iter().any(|member| member.replica == replica.copy());
        *is_renewed = *is_renewed && !(*listed <= self.disk.summary.applied && is_listed());
        let is_unfit = *awaits_note
            || self.beside.goes_beyond()
            || self.opening == Opening::Recover && self.trimming.snapshots.own().is_none();
        let is_news = replica.is_unfit != is_unfit;
        if is_news {
            self.raft(now, In::Unfit(is_unfit));
        }
        is_news || has_lost_more
    }

    /// Asks the next member for damaged records. If none is left, those who wait hear of it; readers only when no voter can have them.
    fn ask_for(&mut self, now: Instant, first: u64, damage: &mut Damage) {
        damage.search.tick(now, &self.others);
        if damage.is_reading {
            return;
        }
        let next = self.disk.readable(first).start;
        for mut page in mem::take(&mut damage.pages) {
            if let Ok([Part::Lost { positions, .. }]) = page.parts.as_deref_mut() {
                positions.end = positions.end.min(damage.end);
                page.next = Cursor::new(positions.end);
            }
            if first < next {
                let parts = Ok([Part::Lost { positions: first..next, why: Gone::Expired }].into());
                self.hand_out(Page { reader: page.reader, parts, next: Cursor::new(next) });
            } else if page.reader >= PULLS {
                // Else two copies with the same damage would wait for each other.
                self.hand_out(page);
            } else {
                damage.pages.push(page);
            }
        }
        let Phase::Keeping(replica, _) = &self.phase else { return };
        if damage.pages.is_empty() {
            return;
        }
        let votes = |node: &EntityId| replica.members().voters().any(|voter| voter.node == *node);
        let has_time = |node: &EntityId| {
            let hangs = |it: &Other| it.pulls.is_overdue(now, LEARNERS) && !planted!(LearnerStalls);
            replica.hears(node) && (votes(node) || !self.others.get(node).is_some_and(hangs))
        };
        let mut heard = Vec::from_iter(self.others.iter().filter(|(node, _)| has_time(node)));
        heard.sort_by_key(|(node, _)| self.remoteness(node));
        if let Some(node) = damage.search.turn(now, first, heard.iter().copied()) {
            if !votes(&node) {
                let since = self.mending.opened.filter(|_| planted!(LearnerHurried)).unwrap_or(now);
                self.mending
                    .learners
                    .entry((first, node))
                    .or_insert(Asked { waited: now.since(since), at: now });
                if let Some(other) = self.others.get_mut(&node).filter(|_| !planted!(LearnerTimedAnew)) {
                    other.pulls.awaited_since.get_or_insert(now);
                }
            }
            // A patch that goes beyond its last record would be removed at the next start.
            let through = self.disk.summary.applied.min(damage.reach - 1).max(first);
            return self.pull(node, Need::Damage, first, through);
        }
        let lacks = |node: &EntityId| {
            damage.is_hole || *node == self.me || damage.search.lack_of(node) == Some(Lack::ForGood)
        };
        let voters = || replica.members().voters().map(|voter| &voter.node);
        let waits = |node: &EntityId| {
            let feed = self.others.get(node).map(|other| OWN | other.link);
            damage.pages.iter().any(|page| Some(page.reader) == feed)
        };
        // The log of another follower ends before them, though it may not wait for these yet.
        let needs = |node: &EntityId| {
            let feed = self.others.get(node).map(|it| &it.feed).filter(|feed| feed.term == replica.term());
            feed.and_then(|feed| feed.wanted).is_some_and(|(from, _)| from <= first)
        };
        // A learner may have them, too. Those stay members when they have left for good, and one that lags says "not now": so they have a limit.
        let learners = || replica.members().list.iter().filter(|it| !it.votes && !lacks(&it.node));
        let is_new = self.mending.opened.is_some_and(|opened| now.since(opened) < LEARNERS);
        let awaits_learner =
            is_new && learners().any(|it| !replica.hears(&it.node)) && !planted!(LearnerUnasked);
        let may_answer = |node: &EntityId| {
            let time = if damage.search.lack_of(node) == Some(Lack::Late) { LEARNERS } else { NOT_NOW };
            self.mending.learners.get(&(first, *node)).is_some_and(|it| it.waited < time)
                || planted!(LearnerStalls)
        };
        let answering = || learners().map(|it| &it.node).filter(|it| has_time(it) && may_answer(it));
        let is_lost = !awaits_learner && voters().chain(answering()).all(lacks);
        let is_stuck = !awaits_learner
            && self.others.keys().any(waits)
            && voters().chain(answering()).all(|it| lacks(it) || waits(it) || needs(it));
        // A follower would wait for them for ever.
        let hole = is_stuck.then(|| self.hole(first..damage.end)).flatten();
        for page in mem::take(&mut damage.pages) {
            match (&hole, page.reader > OWN) {
                (Some(run), true) if page.parts.is_ok() => {
                    let next = Cursor::new(first + u64::from(run.len()));
                    let parts = Ok([Part::Records { first, run: run.clone() }].into());
                    self.hand_out(Page { reader: page.reader, parts, next });
                }
                (_, true) => {
                    let link = page.reader - OWN;
                    self.mending.starved.push(link);
                    let waiting = self.others.values_mut().filter(|other| other.link == link);
                    waiting.for_each(|other| other.feed.starved_at = Some(first));
                }
                _ if page.parts.is_err() => self.hand_out(page),
                _ if is_lost => {
                    self.mending.lost = self.mending.lost.max(damage.end.saturating_sub(1));
                    self.hand_out(page);
                }
                _ => damage.pages.push(page),
            }
        }
    }

    // --- promises

    /// Its marks are damaged. A log that is recovered is a new one, to which no vote and no list of members of the old one matters.
    pub(super) fn begin_to_rebuild(&mut self) -> Result<Kept, Unsound> {
        if self.opening != Opening::Recover {
            return Err(Unsound);
        }
        self.disk.opened_without_kept()?;
        self.mending.rebuilds = true;
        let outline = Outline::new(Place { term: (self.gone() > 0).into(), position: self.gone() });
        Ok(Kept { term: 1, outline, ..Kept::new(self.random.max(1)) })
    }

    /// The next records of such a copy. They get the terms that a member would give them which fetches them before a base.
    pub(super) fn rebuild(&mut self, part: &Part) {
        let (true, Phase::Loading(kept)) = (self.mending.rebuilds, &mut self.phase) else { return };
        let end = match part {
            Part::Records { first, run } => {
                kept.term = kept.term.max(if wire::is_own(run) { run.incarnation } else { 0 });
                first + u64::from(run.len())
            }
            Part::Lost { positions, .. } => positions.end,
        };
        let count = end.saturating_sub(kept.outline.last().position + 1);
        if count > 0 {
            kept.outline.push(kept.term, count);
            kept.outline.forget(self.disk.summary.applied);
        }
    }

    /// Makes the copy that is being opened a new one if it may have forgotten something. Whether it did.
    pub(super) fn renew(&mut self, kept: &mut Kept) -> Result<bool, Failure> {
        // Without the note it cannot tell.
        let is_note_wrong = !self.beside.has_note || self.disk.files.reached() < self.beside.reached;
        let is_short = self.mending.is_cut || is_note_wrong;
        if is_note_wrong {
            // If a loss of power brought the old note back, the copy would seem to have forgotten something again.
            self.beside.forget_note();
            self.mending.awaits_note = self.opening == Opening::Recover;
        }
        kept.take_back(self.disk.summary.end);
        if !(is_short && !planted!(ForgetfulVotes) || self.opening == Opening::Restore || self.is_foreign()) {
            return Ok(false);
        }
        if self.opening != Opening::Recover {
            // Nobody could give the only voter back what it lacks, nor its vote. But the list of a backup may be long out of date.
            let voters = || kept.newest().1.voters();
            if self.opening == Opening::Restore {
                self.mending.alone = voters().map(|voter| voter.node).eq([self.me]).then_some(ALONE);
            } else if voters().map(|voter| (voter.node, voter.replica)).eq([(self.me, kept.replica)]) {
                // Those who were to vote may do so by now: a founder is the only voter in its first commits.
                if !kept.newest().1.aim.iter().any(|(node, votes)| *votes && *node != self.me) {
                    return Err(Failure::Alone);
                }
                self.mending.alone = Some(ALONE);
            }
            self.mending.is_renewed = true;
            self.told.push_back(Told::Renewed);
        }
        kept.renew(self.random);
        if !planted!(OwnerStays) {
            self.disk.summary.owner = crate::hash::of(&self.me.0);
        }
        Ok(true)
    }

    /// Gives a frame to the replica. A leader tells a copy whose log ends before what it acknowledged: links keep the order, so that
    /// is no older word. A leader that has other records than the committed ones is a stranger from then on.
    pub(super) fn frame(&mut self, now: Instant, from: EntityId, frame: Frame) {
        if let (Phase::Keeping(replica, _), Some(other)) = (&self.phase, self.others.get_mut(&from))
            && replica.conflicts(&frame)
        {
            other.has_diverged = true;
            return self.part(now, from);
        }
        let Some(frame) = self.shed(now, from, frame) else { return };
        let Some(frame) = self.put_off(now, from, frame) else { return };
        let end =
            if let Say::Fork { ends } = &frame.say { ends.last().map(|end| end.position) } else { None };
        let (copy, term) = (frame.replica, frame.term);
        self.raft(now, In::Frame { from, frame });
        if let (Phase::Keeping(replica, _), Some(end)) = (&self.phase, end)
            && replica.term() == term
            && replica.lead.matched(&from).is_some_and(|matched| end < matched)
        {
            self.send(from, &Message::Upkeep(Upkeep::Forgot(copy)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::Sizes;
    use crate::replica::plane::Link;
    use crate::replica::{Replica, Voters};
    use crate::storage::{StoreOp, Stored};

    fn copy() -> Replicated {
        Replicated::new(EntityId([1; 32]), Opening::Join(Voters::Any(3)), Sizes::default(), 5)
    }

    #[test]
    fn a_copy_does_not_open_while_it_cannot_read_how_far_it_had_come() {
        for is_there in [false, true] {
            let mut copy = copy();
            while let Some((ticket, op)) = copy.poll_store() {
                let result = match op {
                    StoreOp::Open { .. } => Ok(Stored::Opened { len: 0 }),
                    StoreOp::List => {
                        Ok(Stored::Names(is_there.then(|| "reached".into()).into_iter().collect()))
                    }
                    StoreOp::Read { file, .. } if file == "reached" => Err(StoreError::Io),
                    StoreOp::Read { .. } => Ok(Stored::Data(Vec::new())),
                    _ => Ok(Stored::Done),
                };
                copy.handle_stored(Instant::ZERO, ticket, result);
            }
            let failure = is_there.then(|| Failure::Files(StoreError::Io.into()));
            assert_eq!((copy.failure(), copy.copy().is_some()), (failure.as_ref(), !is_there));
        }
    }

    #[test]
    fn a_copy_begins_only_when_its_note_is_durable() {
        for error in [None, Some(StoreError::Full)] {
            let mut copy = copy();
            while let Some((ticket, op)) = copy.poll_store() {
                assert_eq!(copy.copy(), None, "before {op:?}");
                let result = match op {
                    StoreOp::Open { .. } => Ok(Stored::Opened { len: 0 }),
                    StoreOp::List => Ok(Stored::Names(Vec::new())),
                    StoreOp::Read { .. } => Ok(Stored::Data(Vec::new())),
                    StoreOp::Sync { file } if file == "reached" => error.map_or(Ok(Stored::Done), Err),
                    _ => Ok(Stored::Done),
                };
                copy.handle_stored(Instant::ZERO, ticket, result);
            }
            let failure = error.map(|why| Failure::Files(why.into()));
            assert_eq!((copy.failure(), copy.copy().is_some()), (failure.as_ref(), error.is_none()));
        }
    }

    #[test]
    fn the_mark_of_a_newer_version_is_not_taken_for_damage() {
        for (version, failure) in [(3, Failure::Damaged), (4, Failure::Newer)] {
            let mut copy = copy();
            while let Some((ticket, op)) = copy.poll_store() {
                let stored = match op {
                    StoreOp::Open { .. } => Stored::Opened { len: 0 },
                    StoreOp::List => Stored::Names(Vec::new()),
                    StoreOp::Read { .. } => Stored::Data(Vec::new()),
                    _ => Stored::Done,
                };
                copy.handle_stored(Instant::ZERO, ticket, Ok(stored));
            }
            assert!(copy.mark(crate::log::REPLICA, &[version]));
            assert_eq!(copy.opened(), Err(failure));
        }
    }

    #[test]
    fn damaged_records_are_looked_for_only_while_somebody_waits_for_them() {
        let mut copy = copy();
        for reader in [1, 2] {
            let parts = Ok([Part::Lost { positions: 3..5, why: Gone::Damaged }].into());
            copy.paged(Page { reader, parts, next: Cursor::new(5) });
        }
        for (reader, left) in [(1, 1), (2, 0)] {
            copy.give_up(reader);
            assert_eq!(copy.damaged().len(), left);
        }
    }

    #[test]
    fn the_read_of_a_patch_for_another_member_may_hang_as_that_of_a_file() {
        let mut copy = copy();
        let replica = Replica::open(7, copy.me, Kept::new(5), 0, 0).expect("a whole log");
        copy.phase = Phase::Keeping(replica.into(), Stand::Keeps(7));
        let node = EntityId([2; 32]);
        copy.handle_link(Instant::ZERO, node, Link::Up(1));
        copy.beside.patch(3, &[wire::own_run(1, Place { term: 1, position: 3 }, None)], None);
        let parts = Ok([Part::Lost { positions: 3..5, why: Gone::Damaged }].into());
        copy.paged(Page { reader: OWN | 1, parts, next: Cursor::new(5) });
        assert!(copy.watch_reads(Instant::ZERO));
        assert!(copy.others[&node].feed.is_stuck(Instant::ZERO + 3 * REST));
    }

    #[test]
    fn records_whose_patch_cannot_be_read_are_not_called_lost() {
        let lost = |reader| {
            let parts = Ok([Part::Lost { positions: 3..5, why: Gone::Damaged }].into());
            Page { reader, parts, next: Cursor::new(5) }
        };
        let mut copy = copy();
        copy.paged(lost(1));
        copy.beside(beside::Event::Unread(3)).expect("it goes on");
        copy.paged(lost(2));
        let told = copy.mending.damaged[&3].pages.iter().map(|page| (page.parts.is_err(), page.next.at));
        assert!(told.eq([(true, 3); 2]));
    }
}
