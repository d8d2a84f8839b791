//! How a copy gets committed records from other members, and gives them theirs. Whatever they are [for](Need), a [`Search`] asks one
//! member after the other. A link has one PULL under way in each direction, and perhaps some MORE behind it. Answers come in that order.

use alloc::collections::BTreeMap;
use core::mem;

use super::{OWN, Other, Phase, REST, Replicated};
use crate::identity::EntityId;
use crate::log::{Cursor, Gone, Page, Part, Run};
use crate::replica::disk::Runs;
use crate::replica::kept::Outline;
use crate::replica::message::Message;
use crate::replica::upkeep::{Answer, Upkeep};
use crate::replica::{Place, Say};
use crate::storage::StoreError;
use crate::time::{Duration, Instant};

/// Readers with these bits read for a PULL that came over the link with the rest of the number.
pub(super) const PULLS: u64 = OWN | 1 << 62;
/// After so many seconds without an answer the next member is asked: the disk of that one may hang.
pub(super) const PATIENCE: u8 = 5;
/// So many MORE wait behind a question at most: then as much is under way as from a leader.
const AHEAD: u8 = 3;

/// Why a copy wants records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// Its files have lost them.
    Damage,
    /// They stand before a BASE that it has put off.
    Base,
    /// Full disks keep a leader from sending them, or from saying that they are committed.
    Jam,
}

/// A PULL that has no answer yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pull {
    pub from: u64,
    pub through: u64,
    pub is_damage: bool,
}

impl Pull {
    /// What a MORE asks for behind this answer.
    fn after(self, answer: &Answer) -> Self {
        Self { from: self.from + answer.count(), ..self }
    }
}

/// The PULLs over one link.
#[derive(Debug, Default)]
pub(super) struct Pulls {
    /// That of this copy, and whether the other has said COMING to it.
    sent: Option<(Need, Pull)>,
    pub is_coming: bool,
    /// For so many seconds a base has waited for that, under whichever leaders.
    pub waited: u8,
    /// Since when damaged records have waited for it. Their readers may have given up, and come again.
    pub awaited_since: Option<Instant>,
    /// So many MORE have followed it.
    ahead: u8,
    /// Damaged records are to be asked for next: a reader waits for those.
    pub has_damage_waiting: bool,
    /// That of the other, while the disk reads for it.
    taken: Option<Pull>,
    /// What is left of its last one, and how many MORE wait for that.
    rest: Option<Pull>,
    more: u8,
    /// Where the last page began that was read for the other, and where it ended. An answer may take only a part of one.
    pages: [Option<Cursor>; 2],
    /// The records of that page which no answer has taken yet. Of small runs it has many answers.
    unsent: Runs,
}

impl Pulls {
    /// Whether the other has yet to answer. A MORE behind the last record does not count.
    pub fn is_owed(&self) -> bool {
        self.sent.is_some_and(|(_, pull)| pull.from <= pull.through)
    }

    /// Whether damaged records have waited so long for an answer that is not on its way.
    pub fn is_overdue(&self, now: Instant, time: Duration) -> bool {
        !self.is_coming && self.awaited_since.is_some_and(|since| now.since(since) >= time)
    }

    /// Takes an answer from the records that were read, if they have the first one.
    fn take_unsent(&mut self, outline: &Outline, from: u64, through: u64) -> Option<Answer> {
        let term = outline.at(from).map_or(0, |place| place.term);
        // A patch gives all that it has.
        let through = if term > 0 { through.min(outline.end_at(from)) } else { through };
        let answer = Answer::Records { term, runs: self.unsent.between(from, through) };
        let (end, Runs(unsent)) = (from + answer.count(), &mut self.unsent);
        *unsent = unsent.split_off(unsent.partition_point(|(first, _)| *first < end));
        (from < end).then_some(answer)
    }
}

/// Why a member has not given a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lack {
    /// It has not answered in time.
    Late,
    /// It has not come so far, or cannot read now.
    ForNow,
    /// It has trimmed or lost it.
    ForGood,
}

/// Who is asked for a record. In a *round* each member has one turn; within a second of its end the next round begins, without those that
/// lack the record for good. Who searches decides when to give up.
#[derive(Debug, Default)]
pub(super) struct Search {
    /// The position of the record.
    position: u64,
    /// Whose turn it is, and since how many seconds.
    turn: Option<(EntityId, u8)>,
    passed: BTreeMap<EntityId, Lack>,
    /// When the next second is over.
    pub due: Option<Instant>,
}

impl Search {
    /// Counts the time. Whether a second has passed in which no records were on their way.
    pub fn tick(&mut self, now: Instant, others: &BTreeMap<EntityId, Other>) -> bool {
        if self.due.take_if(|due| *due <= now).is_none() {
            return false;
        }
        match self.turn {
            // Only when all have had their turn: else two whose disks hang would be asked for ever, and no other.
            None => self.passed.retain(|_, lack| *lack == Lack::ForGood),
            // To ask another one would only fill the link.
            Some((node, _)) if others.get(&node).is_some_and(|it| it.pulls.is_coming && !it.is_silent) => {
                return false;
            }
            Some((node, PATIENCE)) => self.pass(node, Lack::Late),
            Some((node, waited)) => self.turn = Some((node, waited + 1)),
        }
        true
    }

    /// Which of these members is to be asked for the record at this position. `None`: the round is over.
    pub fn turn<'a>(
        &mut self,
        now: Instant,
        position: u64,
        sources: impl Iterator<Item = (&'a EntityId, &'a Other)> + Clone,
    ) -> Option<EntityId> {
        if self.position != position {
            // Who has given the last records is asked first. The others may have those that it has lost.
            (self.position, self.turn, self.due) = (position, self.turn.map(|(node, _)| (node, 0)), None);
            self.passed.retain(|_, _| planted!(AskedOnce));
        }
        self.due.get_or_insert(now + REST);
        self.turn =
            self.turn.filter(|(turn, _)| sources.clone().any(|(node, _)| node == turn)).or_else(|| {
                // Else one that does not answer would be waited for anew at each piece of a long range.
                let left = sources.filter(|(node, _)| !self.passed.contains_key(node));
                left.min_by_key(|(_, it)| (it.standing.hangs, it.pulls.sent.is_some()))
                    .map(|(node, _)| (*node, 0))
            });
        self.turn.map(|(node, _)| node)
    }

    /// This member has had its turn.
    pub fn pass(&mut self, node: EntityId, lack: Lack) {
        self.turn.take_if(|(turn, _)| *turn == node);
        self.passed.insert(node, lack);
    }

    /// This member has answered a question that was ahead of this one, so its turn begins anew.
    pub fn move_up(&mut self, node: &EntityId) {
        self.turn.iter_mut().filter(|(turn, _)| turn == node).for_each(|(_, waited)| *waited = 0);
    }

    /// What this member has said does not count any more.
    pub fn ask_again(&mut self, node: &EntityId) {
        self.passed.remove(node);
    }

    /// Why this member has not given the record, if it has had its turn.
    pub fn lack_of(&self, node: &EntityId) -> Option<Lack> {
        self.passed.get(node).copied()
    }
}

/// Runs in a row with their positions, and the position behind them.
pub(super) fn placed(first: u64, runs: impl IntoIterator<Item = Run>) -> (Runs, u64) {
    let mut end = first;
    let runs = runs.into_iter().map(|run| {
        let first = end;
        end += u64::from(run.len());
        (first, run)
    });
    (Runs(runs.collect()), end)
}

impl Replicated {
    // --- asking

    /// Asks a member for records, unless it owes an answer: many at once could be more than may wait for a lane, and none would arrive.
    pub(super) fn pull(&mut self, node: EntityId, need: Need, from: u64, through: u64) {
        let Some(Other { pulls, .. }) = self.others.get_mut(&node) else { return };
        if let Some((other, _)) = pulls.sent {
            pulls.has_damage_waiting |= need == Need::Damage && other != need && !planted!(DamageWaits);
        } else if need == Need::Damage || !pulls.has_damage_waiting {
            let is_damage = need == Need::Damage;
            pulls.sent = Some((need, Pull { from, through, is_damage }));
            self.send(node, &Message::Upkeep(Upkeep::Pull { from, through, is_damage }));
        }
    }

    /// Asks for those behind the records that this member is to send from this position on. Else each answer would take a round trip.
    pub(super) fn pull_ahead(&mut self, node: EntityId, from: u64) {
        let Some(Other { pulls, .. }) = self.others.get_mut(&node) else { return };
        let goes_on = |(need, it): (Need, Pull)| need == Need::Base && it.from == from && from <= it.through;
        if pulls.sent.is_some_and(goes_on) && !pulls.has_damage_waiting && !planted!(PullsInTurn) {
            let had = mem::replace(&mut pulls.ahead, AHEAD);
            (had..AHEAD).for_each(|_| self.send(node, &Message::Upkeep(Upkeep::More)));
        }
    }

    /// A member says that records follow.
    pub(super) fn coming(&mut self, node: EntityId) {
        if let Some(Other { pulls, .. }) = self.others.get_mut(&node) {
            pulls.is_coming = pulls.sent.is_some();
        }
    }

    /// A member answers, perhaps long after its turn.
    pub(super) fn pulled(&mut self, now: Instant, node: EntityId, from: u64, mut answer: Answer) {
        let Some(other) = self.others.get_mut(&node) else { return };
        let Some((need, pull)) = other.pulls.sent.take_if(|(_, pull)| pull.from == from) else { return };
        (other.pulls.is_coming, other.pulls.waited, other.pulls.awaited_since) = (false, 0, None);
        if let Some(ahead) = other.pulls.ahead.checked_sub(1) {
            (other.pulls.ahead, other.pulls.sent) = (ahead, Some((need, pull.after(&answer))));
        }
        if need != Need::Damage && !planted!(TurnEndsInLine) {
            self.mending.move_up(&node);
        }
        // All had come before this MORE had its turn.
        if from > pull.through {
            return;
        }
        match &mut answer {
            Answer::Records { runs, .. } => {
                *runs = placed(from, runs.drain(..)).0.between(from, pull.through)
            }
            Answer::Trimmed(last) => other.trimmed = last.position,
            Answer::Lost(..) | Answer::NotNow => {}
        }
        match need {
            Need::Damage => self.pulled_for_damage(node, from, answer),
            Need::Base => self.pulled_for_base(now, node, from, answer),
            Need::Jam => self.pulled_in_jam(now, node, from, answer),
        }
    }

    // --- answering

    /// A member asks for records.
    pub(super) fn take_pull(&mut self, node: EntityId, pull: Pull) {
        let Some(other) = self.others.get_mut(&node).filter(|other| other.pulls.taken.is_none()) else {
            return;
        };
        // What was read for another question may end amid a run that this one wants whole.
        if other.pulls.rest.replace(pull) != Some(pull) || planted!(PageReadAgain) {
            other.pulls.unsent = Runs::default();
        }
        // With them it must not follow a leader from before they were committed, so it has to know this term. A leader has told its followers.
        if let Phase::Keeping(replica, _) = &self.phase
            && !replica.lead.progress.contains_key(&node)
        {
            replica.say(node, Say::Over, &mut self.out);
            self.carry_out();
        }
        let (from, applied) = (pull.from, self.disk.summary.applied);
        if pull.through.min(applied) < from {
            return self.answer(node, from, Answer::NotNow);
        }
        // Who catches up has to hear where the records begin that lead to the present. For damage those from before a gap will do.
        let takes_any = pull.is_damage && !planted!(EarlierWithheld);
        let has = if takes_any { self.disk.readable(from) } else { self.gone() + 1..applied + 1 };
        if from < has.start {
            return self.answer(node, from, self.trimmed(applied.min(has.start - 1)));
        }
        let through = pull.through.min(has.end - 1);
        let Some(Other { link, pulls, .. }) = self.others.get_mut(&node) else { return };
        if let Phase::Keeping(replica, _) = &self.phase
            && let Some(answer) = pulls.take_unsent(&replica.kept.outline, from, through)
        {
            return self.answer(node, from, answer);
        }
        // Else each one would read its file from the start.
        let known = pulls.pages.into_iter().flatten().rfind(|cursor| cursor.at <= from);
        let mut cursor = known.unwrap_or(Cursor::new(from));
        cursor.at = from;
        (pulls.taken, pulls.pages) = (Some(Pull { through, ..pull }), [Some(cursor), None]);
        self.disk.files.read_before(PULLS | *link, cursor, through + 1);
    }

    /// A member asks for the rest of its last PULL.
    pub(super) fn take_more(&mut self, node: EntityId) {
        let Some(Other { pulls, .. }) = self.others.get_mut(&node) else { return };
        if pulls.taken.is_some() {
            pulls.more = AHEAD.min(pulls.more + 1);
        } else if let Some(rest) = pulls.rest {
            self.take_pull(node, rest);
        }
    }

    /// The disk has read for the PULL that came over this link.
    pub(super) fn have_read_for_pull(&mut self, link: u64, page: Page) {
        let asker = self.others.iter_mut().find(|(_, other)| other.link == link);
        let (Phase::Keeping(replica, _), Some((&node, other))) = (&self.phase, asker) else { return };
        let Some(Pull { from, through, .. }) = other.pulls.taken.take() else { return };
        other.pulls.pages[1] = Some(page.next);
        let before = |end: u64| self.disk.summary.applied.min(end.saturating_sub(1));
        let outline = &replica.kept.outline;
        let lost = |end: u64| {
            let forgotten = before(end).min(outline.base.position);
            match outline.end(from) {
                Some(term_ends) => Answer::Lost(before(end), Some(term_ends)),
                // The term of its base stands in. No log has that where it had not begun, so no other record can be taken for one of these.
                None if outline.is_full() => Answer::Lost(forgotten, Some(outline.base)),
                // It has failed to remove that file. Others still know those terms, and would contradict.
                None => Answer::Trimmed(Place { term: 0, position: forgotten }),
            }
        };
        let answer = match page.parts.as_deref() {
            Ok(parts @ [Part::Records { .. }, ..]) => {
                let whole = parts.iter().map_while(|part| match part {
                    Part::Records { first, run } => Some((*first, run.clone())),
                    Part::Lost { .. } => None,
                });
                other.pulls.unsent = Runs(whole.collect());
                other.pulls.take_unsent(&replica.kept.outline, from, through).unwrap_or(Answer::NotNow)
            }
            Ok([Part::Lost { positions, why: Gone::Expired }, ..]) => self.trimmed(before(positions.end)),
            Ok([Part::Lost { positions, .. }, ..]) => lost(positions.end),
            // It still has those of later files.
            Err(StoreError::NotFound) => self.disk.files.end_of_file(from).map_or(Answer::NotNow, lost),
            Ok([]) | Err(_) => Answer::NotNow,
        };
        self.answer(node, from, answer);
    }

    /// It does without the records up to this position.
    fn trimmed(&self, position: u64) -> Answer {
        let Phase::Keeping(replica, _) = &self.phase else { return Answer::NotNow };
        let outline = &replica.kept.outline;
        let known = outline.at(position).or(outline.is_full().then_some(outline.base));
        Answer::Trimmed(Place { term: known.map_or(0, |it| it.term), position })
    }

    fn answer(&mut self, node: EntityId, from: u64, answer: Answer) {
        let answer = if answer.is_about(from) { answer } else { Answer::NotNow };
        if matches!(answer, Answer::Records { .. }) {
            self.send(node, &Message::Upkeep(Upkeep::Coming));
        }
        let Some(Other { pulls, .. }) = self.others.get_mut(&node) else { return };
        pulls.rest = pulls.rest.map(|rest| rest.after(&answer));
        let more = mem::take(&mut pulls.more);
        self.send(node, &Message::Upkeep(Upkeep::Pulled { from, answer }));
        (0..more).for_each(|_| self.take_more(node));
    }
}

#[cfg(test)]
mod tests {
    use alloc::boxed::Box;
    use alloc::vec::Vec;

    use super::super::Told;
    use super::*;
    use crate::codec::Wire;
    use crate::log::Sizes;
    use crate::replica::plane::Link;
    use crate::replica::{Kept, Opening, Replica, Stand, Voters};

    const A: EntityId = EntityId([2; 32]);
    const B: EntityId = EntityId([3; 32]);

    /// Whose turn it is in each of so many seconds, if nobody answers but as it has been passed.
    fn turns(search: &mut Search, others: &BTreeMap<EntityId, Other>, seconds: u32) -> Vec<Option<EntityId>> {
        let turn = |_| {
            let now = search.due.unwrap_or(Instant::ZERO);
            search.tick(now, others);
            search.turn(now, 7, others.iter())
        };
        (0..seconds).map(turn).collect()
    }

    #[test]
    fn each_member_has_its_turn_before_one_is_asked_again_but_none_that_lacks_the_record_for_good() {
        let (mut search, others) = (Search::default(), [A, B].map(|it| (it, Other::default())).into());
        let round = [[Some(A); 6], [Some(B); 6]].concat();
        assert_eq!(turns(&mut search, &others, 14), [&round[..], &[None, Some(A)]].concat());
        search.pass(A, Lack::ForGood);
        assert_eq!(turns(&mut search, &others, 8), [&round[6..], &[None, Some(B)]].concat());
        search.pass(B, Lack::ForGood);
        assert_eq!(turns(&mut search, &others, 3), [None; 3]);
        assert_eq!(search.turn(Instant::ZERO, 8, others.iter()), Some(A), "it may have the next one");
    }

    #[test]
    fn the_time_in_which_records_are_on_their_way_does_not_count_while_their_sender_is_heard() {
        for (is_silent, last) in [(false, A), (true, B)] {
            let pulls = Pulls { is_coming: true, ..Pulls::default() };
            let others = [(A, Other { pulls, is_silent, ..Other::default() }), (B, Other::default())].into();
            assert_eq!(turns(&mut Search::default(), &others, 8).pop(), Some(Some(last)));
        }
    }

    const fn pull(from: u64, through: u64) -> Pull {
        Pull { from, through, is_damage: false }
    }

    /// A copy that talks to `A`. Its disk never answers.
    fn copy() -> Replicated {
        let me = EntityId([1; 32]);
        let mut copy = Replicated::new(me, Opening::Join(Voters::Any(3)), Sizes::default(), 5);
        let replica = Replica::open(7, me, Kept::new(5), 0, 0).expect("a whole log");
        copy.phase = Phase::Keeping(Box::new(replica), Stand::Keeps(7));
        copy.handle_link(Instant::ZERO, A, Link::Up(1));
        copy.handle_link(Instant::ZERO, A, Link::Came(Message::Hello(Stand::Keeps(7)).bytes().into()));
        copy
    }

    fn said(copy: &mut Replicated) -> Vec<Upkeep> {
        let said = copy.told.drain(..).filter_map(|told| match told {
            Told::Send { message, .. } => Message::decode_exact(&message).ok(),
            _ => None,
        });
        said.filter_map(|it| if let Message::Upkeep(it) = it { Some(it) } else { None }).collect()
    }

    #[test]
    fn a_member_gets_no_pull_while_it_owes_an_answer_whatever_that_was_for() {
        let mut copy = copy();
        [Need::Jam, Need::Jam, Need::Base].into_iter().for_each(|need| copy.pull(A, need, 3, 9));
        copy.pulled(Instant::ZERO, A, 4, Answer::NotNow);
        copy.pull(A, Need::Damage, 1, 2);
        assert_eq!(said(&mut copy), [Upkeep::Pull { from: 3, through: 9, is_damage: false }]);
        copy.pulled(Instant::ZERO, A, 3, Answer::NotNow);
        copy.pull(A, Need::Damage, 1, 2);
        assert_eq!(said(&mut copy), [Upkeep::Pull { from: 1, through: 2, is_damage: true }]);
    }

    #[test]
    fn a_leader_says_its_term_before_it_answers_a_node_that_is_not_its_follower() {
        for is_follower in [false, true] {
            let mut copy = copy();
            let Phase::Keeping(replica, _) = &mut copy.phase else { unreachable!() };
            replica.role = crate::replica::Role::Leader;
            if is_follower {
                replica.progress_of(A);
            }
            copy.told.clear();
            copy.take_pull(A, pull(1, 1));
            let Some(Told::Send { message, .. }) = copy.told.front() else { panic!("it answers") };
            let is_over =
                matches!(Message::decode_exact(message), Ok(Message::Frame(it)) if it.say == Say::Over);
            assert_eq!(is_over, !is_follower);
        }
    }

    fn own(position: u64) -> Run {
        crate::replica::wire::own_run(7, Place { term: 1, position }, None)
    }

    /// Where each begins, and how many records it has.
    fn answers(copy: &mut Replicated) -> Vec<(u64, u64)> {
        let answers = said(copy).into_iter().filter_map(|it| match it {
            Upkeep::Pulled { from, answer } => Some((from, answer.count())),
            _ => None,
        });
        answers.collect()
    }

    #[test]
    fn each_more_has_one_answer_which_begins_behind_the_one_before_it() {
        let mut copy = copy();
        copy.disk.summary.applied = 9;
        copy.take_more(A);
        copy.take_pull(A, pull(3, 4));
        (0..9).for_each(|_| copy.take_more(A));
        for first in [3, 4] {
            let parts = Ok([Part::Records { first, run: own(first) }].into());
            copy.have_read_for_pull(1, Page { reader: PULLS | 1, parts, next: Cursor::new(first + 1) });
        }
        assert_eq!(answers(&mut copy), [(3, 1), (4, 1), (5, 0), (5, 0)]);
    }

    #[test]
    fn a_page_is_read_once_for_the_rest_of_a_pull_and_anew_for_any_other() {
        for (through, due) in [(1_100, &[(1, 512), (513, 512), (1_025, 76)][..]), (1_200, &[(1, 512)])] {
            let mut copy = copy();
            copy.disk.summary.applied = 2_000;
            copy.take_pull(A, pull(1, 1_100));
            let parts = Ok((1..=1_100).map(|first| Part::Records { first, run: own(first) }).collect());
            copy.have_read_for_pull(1, Page { reader: PULLS | 1, parts, next: Cursor::new(1_101) });
            copy.take_pull(A, pull(513, through));
            copy.take_more(A);
            assert_eq!(answers(&mut copy), due);
            assert!(copy.others[&A].pulls.unsent.0.is_empty());
        }
    }

    #[test]
    fn a_member_that_has_given_all_records_owes_nothing_though_more_were_asked_for() {
        let mut copy = copy();
        copy.pull(A, Need::Base, 3, 4);
        copy.pull_ahead(A, 3);
        for (from, is_owed) in [(3, true), (4, false)] {
            copy.pulled(Instant::ZERO, A, from, Answer::Records { term: 1, runs: [own(from)].into() });
            assert_eq!(copy.others[&A].pulls.is_owed(), is_owed);
        }
    }

    #[test]
    fn damaged_records_are_asked_for_as_soon_as_all_answers_for_a_base_have_come() {
        let mut copy = copy();
        let ask_for_base = |copy: &mut Replicated, from| {
            copy.pull(A, Need::Base, from, 99);
            copy.pull_ahead(A, from);
        };
        ask_for_base(&mut copy, 3);
        assert_eq!(said(&mut copy)[1..], [Upkeep::More, Upkeep::More, Upkeep::More]);
        for from in 3..7 {
            copy.pull(A, Need::Damage, 1, 2);
            copy.pulled(Instant::ZERO, A, from, Answer::Records { term: 1, runs: [own(from)].into() });
            ask_for_base(&mut copy, from + 1);
        }
        assert_eq!(said(&mut copy), []);
        copy.pull(A, Need::Damage, 1, 2);
        assert_eq!(said(&mut copy), [Upkeep::Pull { from: 1, through: 2, is_damage: true }]);
    }

    #[test]
    fn an_answer_has_no_more_records_than_were_asked_for_though_a_patch_has() {
        let mut copy = copy();
        copy.disk.summary.applied = 9;
        copy.take_pull(A, pull(3, 4));
        copy.take_pull(A, pull(5, 6));
        let parts = (3..9).map(|first| Part::Records { first, run: own(first) }).collect();
        copy.have_read_for_pull(1, Page { reader: PULLS | 1, parts: Ok(parts), next: Cursor::new(9) });
        let answer = Answer::Records { term: 0, runs: [own(3), own(4)].into() };
        assert_eq!(said(&mut copy), [Upkeep::Coming, Upkeep::Pulled { from: 3, answer }]);
    }
}
