//! Groups of a name that is in a replicated log. One member lends the events, and notes in the log what is left to do; when it is gone another
//! one claims that, and goes on as a keeper does after a restart. `docs/protocol/bus-mesh.md` has the rules and the bytes.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::super::super::group::{MAX_PLACES, Places, Progress};
use super::super::lending::{Finished, SHARD};
use super::super::{Asked, Frame, Next, Serving, Waiting, Way, Why, wake};
use super::Logs;
use crate::codec::{Reader, varint_bytes};
use crate::data::event::name;
use crate::identity::EntityId;

/// What notes begin with.
const MAGIC: [u8; 8] = *b"\0events\x02";

/// Who lends, or wants to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Lender {
    /// One more than that of the lender before it; 0: there was none yet.
    turn: u64,
    /// Random, and new whenever the node begins to keep the name.
    keeper: u64,
    node: [u8; 32],
}

/// What is left to do in the group with this mark.
type Left = ([u8; 16], Progress);

/// A record of the log. Without a group it is a claim.
fn note(of: &str, Lender { turn, keeper, node }: Lender, left: Option<Left>) -> Bytes {
    let (len, used) = varint_bytes(of.len() as u64);
    let numbers = [turn, keeper].map(u64::to_le_bytes).concat();
    let left = left.map(|(mark, progress)| [&mark[..], &progress.bytes()[..]].concat()).unwrap_or_default();
    [&MAGIC[..], &len[..used], of.as_bytes(), &numbers[..], &node[..], &left[..]].concat().into()
}

/// `None`: that is no note of this name.
fn read(of: &str, record: &[u8]) -> Option<(Lender, Option<Left>)> {
    let mut r = Reader::new(record.strip_prefix(&MAGIC[..])?);
    if name(&mut r, 1).ok()? != of {
        return None;
    }
    let by = Lender { turn: r.u64("turn").ok()?, keeper: r.u64("keeper").ok()?, node: r.array("node").ok()? };
    if r.is_empty() {
        return Some((by, None));
    }
    let mark: [u8; 16] = r.array("group").ok()?;
    Some((by, Some((mark, Progress::read(r.rest())?))))
}

/// What the notes of a log have come to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lent {
    lender: Lender,
    places: Vec<([u8; 16], Vec<u8>)>,
}

impl Lent {
    /// About how many bytes it takes; 0 without a group.
    pub fn bytes(&self) -> u64 {
        self.places.iter().map(|(mark, left)| (mark.len() + left.len()) as u64).sum()
    }
}

/// The groups of a name, as one member has them.
#[derive(Debug, Default)]
pub(super) struct Lending {
    /// This member; its turn means nothing.
    me: Lender,
    /// What the log says.
    lender: Lender,
    places: Places,
    /// Their marks, first that of the group in which nothing happened for longest. A snapshot has them in this order.
    order: VecDeque<[u8; 16]>,
    /// What this member, as the lender, has not noted yet.
    moved: Places,
    /// Who else serves the name, and is not late.
    pub others: Vec<EntityId>,
    /// Its claim is on its way.
    is_claiming: bool,
    /// It has become the lender since the notes last had nothing unread of what was put aside.
    has_taken_over: bool,
    /// The name has no groups.
    pub is_refused: bool,
}

impl Lending {
    pub fn new(node: EntityId, keeper: u64) -> Self {
        Self { me: Lender { turn: 0, keeper, node: node.0 }, ..Self::default() }
    }

    fn is_lender(&self) -> bool {
        self.lender.turn > 0 && self.me == Lender { turn: 0, ..self.lender }
    }

    /// Whether the mesh shows another member that lends.
    fn is_taken(&self) -> bool {
        self.others.contains(&EntityId(self.lender.node))
    }

    fn has_unread(&self) -> bool {
        self.places.values().any(Progress::has_unread)
    }

    /// Its claim to the next turn, unless that is on its way.
    fn claim(&mut self, of: &str) -> Option<Bytes> {
        let next = Lender { turn: self.lender.turn.saturating_add(1), ..self.me };
        (!mem::replace(&mut self.is_claiming, true)).then(|| note(of, next, None))
    }

    pub fn has_news(&self) -> bool {
        !self.moved.is_empty()
    }

    /// What is to be appended.
    pub fn notes(&mut self, of: &str) -> Vec<Bytes> {
        mem::take(&mut self.moved).into_iter().map(|left| note(of, self.lender, Some(left))).collect()
    }

    pub fn lent(&self) -> Lent {
        let places = self.order.iter().filter_map(|mark| Some((*mark, self.places.get(mark)?.bytes())));
        Lent { lender: self.lender, places: places.collect() }
    }

    /// Of too many groups the one is forgotten in which nothing happened for longest, not one that is behind: its workers wait for its note.
    fn keep(&mut self, (mark, progress): Left) {
        if self.places.insert(mark, progress).is_some() {
            self.order.retain(|other| *other != mark);
        }
        self.order.push_back(mark);
        if self.order.len() > MAX_PLACES
            && let Some(oldest) = self.order.pop_front()
        {
            self.places.remove(&oldest);
        }
    }
}

impl Logs {
    /// Something else is left to do in a group of this name.
    pub fn moved(&mut self, of: &str, mark: [u8; 16], progress: Progress) {
        if let Some(logged) = self.all.get_mut(of) {
            logged.lending.moved.insert(mark, progress);
        }
    }

    /// Whether this name is in a log by whose notes that job would be done again, or before its pause is over.
    pub(in super::super) fn lacks(
        &self,
        of: &str,
        Finished { group, event, failures, .. }: Finished,
    ) -> bool {
        let has = |place: &Progress| place.group == group && place.is_past(event, failures);
        self.all.get(of).is_some_and(|logged| !logged.lending.places.values().any(has))
    }

    /// Whether this member leaves the jobs of a name to the others.
    pub(in super::super) fn has_withdrawn(&self, of: &str) -> bool {
        self.all.get(of).is_some_and(|logged| !logged.is_served || logged.is_late)
    }

    /// What becomes of the read of a group that this member does not lend to. If nobody else does, it claims that, and the read waits.
    pub(in super::super) fn holds_back(
        &mut self,
        of: &str,
        asked: &Asked,
        (way, waiting): (Way, &mut BTreeSet<Waiting>),
    ) -> Option<Next> {
        if asked.group.is_none() || !asked.follows() {
            return None;
        }
        let logged = self.all.get_mut(of)?;
        let lending = &mut logged.lending;
        if lending.is_refused {
            return Some(Next::Last(Frame::Refused { call: asked.call, why: Why::NotAllowed }));
        }
        if !logged.is_served || logged.is_late || lending.is_taken() {
            return Some(Next::Last(Frame::Refused { call: asked.call, why: Why::Taken }));
        }
        if lending.is_lender() {
            return None;
        }
        logged.records.extend(lending.claim(of));
        waiting.insert((SHARD, way, asked.number, 0));
        Some(Next::Waits)
    }
}

impl Serving {
    /// Only the lender has what was put aside. If that is gone and left some unread, a member claims its place at which somebody waits for them.
    /// It does so once until all are read: two members that the mesh does not show to each other would else take turns for ever.
    pub(in super::super) fn claim_unread(&mut self, of: &str) {
        let Some(logged) = self.logs.all.get_mut(of) else { return };
        let lending = &mut logged.lending;
        lending.has_taken_over = lending.has_taken_over && lending.has_unread();
        if logged.is_served
            && !(logged.is_late || lending.is_lender() || lending.is_taken() || lending.has_taken_over)
            && self.asking.iter().any(|(_, topic, _)| topic == of)
            && lending.has_unread()
        {
            logged.records.extend(lending.claim(of));
        }
    }

    /// A record without events came out of the log. Of two claims to the same turn the first one counts, and only the notes of the lender do.
    pub(super) fn noted(&mut self, of: &str, record: &[u8]) {
        let (Some(logged), Some((by, left))) = (self.logs.all.get_mut(of), read(of, record)) else { return };
        let lender = logged.lending.lender;
        match left {
            Some(left) if by == lender || planted!(NoteOutlasts) => {
                logged.lending.keep(left);
                self.confirm(of, false);
            }
            None if by.turn.checked_sub(1) == Some(lender.turn) => self.pass_to(of, by),
            _ => return,
        }
        self.claim_unread(of);
    }

    /// Notes that are gone have come to this.
    pub(super) fn lent_by_now(&mut self, of: &str, Lent { lender, places }: Lent) {
        let Some(logged) = self.logs.all.get_mut(of) else { return };
        let places = places.into_iter().filter_map(|(mark, bytes)| Some((mark, Progress::read(&bytes)?)));
        (logged.lending.places, logged.lending.order) = (Places::new(), VecDeque::new());
        places.take(MAX_PLACES).for_each(|left| logged.lending.keep(left));
        if logged.lending.lender == lender {
            self.confirm(of, false);
        } else {
            self.pass_to(of, lender);
        }
    }

    /// Answers the workers whose jobs are done, or put off, by the notes of the log. `is_last`: no further note of this member counts, so the others are late.
    fn confirm(&mut self, of: &str, is_last: bool) {
        let waiting = self.ways.iter_mut().filter(|(_, it)| !it.finished.is_empty() && it.topic == of);
        for (way, served) in waiting {
            for job in mem::take(&mut served.finished) {
                let answer = match (self.logs.lacks(of, job), is_last) {
                    (false, _) => job.answer(),
                    (true, true) => Frame::Refused { call: job.call, why: Why::Taken },
                    (true, false) => {
                        served.finished.push(job);
                        continue;
                    }
                };
                served.out.push_back(answer);
                self.busy.insert(*way);
            }
        }
    }

    /// This one lends from now on.
    fn pass_to(&mut self, of: &str, lender: Lender) {
        self.confirm(of, true);
        let (Some(topic), Some(logged)) = (self.topics.get_mut(of), self.logs.all.get_mut(of)) else {
            return;
        };
        let lending = &mut logged.lending;
        (lending.lender, lending.is_claiming, lending.moved) = (lender, false, Places::new());
        self.groups.hand_over(of);
        if lending.is_lender() {
            lending.has_taken_over = true;
            self.groups.outlive(of, lending.places.clone());
            wake(&mut topic.waiting, &mut self.ways, &mut self.busy, SHARD);
        } else {
            self.dismiss(of);
        }
    }

    /// Workers are to ask another member.
    pub(super) fn dismiss(&mut self, of: &str) {
        let mut ways = Vec::new();
        for (way, served) in self.ways.iter_mut().filter(|(_, served)| served.topic == of) {
            let workers = served.reads.values().filter(|asked| asked.group.is_some());
            served.out.extend(workers.map(|asked| Frame::Refused { call: asked.call, why: Why::Taken }));
            ways.push(*way);
        }
        for way in ways {
            self.forget(way, |asked| asked.group.is_some());
            self.busy.insert(way);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::super::{Event, Hosting, PART, Role};
    use super::super::Keeping;
    use super::*;
    use crate::time::Instant;

    const NOW: Instant = Instant::ZERO;
    const WAY: Way = Way::Local(1);

    fn tell(member: &mut Serving, what: Keeping) -> Option<Event> {
        member.keeping(NOW, 1, "jobs".into(), what);
        member.poll_logs()
    }

    /// A member that a worker has just asked.
    fn taken(n: u8) -> Serving {
        let (mut member, node) = (Serving::new(1), EntityId([n; 32]));
        tell(&mut member, Keeping::Begin { hosting: Hosting::default(), major: 5, keeper: n.into(), node });
        tell(&mut member, Keeping::Serve(true));
        member.opened_here(WAY, node, Role::Read, "jobs");
        let take = Frame::Take { call: 7, group: "all".into(), events: 1, bytes: 1 << 20, names: Vec::new() };
        member.received(NOW, WAY, Some(take));
        member
    }

    /// A member at which a worker waits, and its claim.
    fn asked(n: u8) -> (Serving, Bytes) {
        let mut member = taken(n);
        assert_eq!(member.poll(NOW, WAY, PART), None);
        let Some(Event::Records { mut records, .. }) = tell(&mut member, Keeping::Collect) else {
            panic!("it claims")
        };
        (member, records.remove(0))
    }

    #[test]
    fn a_name_without_groups_refuses_workers() {
        let mut member = taken(1);
        tell(&mut member, Keeping::NoGroups);
        assert_eq!(member.poll(NOW, WAY, PART), Some(Frame::Refused { call: 7, why: Why::NotAllowed }));
        assert_eq!(tell(&mut member, Keeping::Collect), None, "it claims nothing");
    }

    #[test]
    fn a_lender_that_is_late_sends_its_workers_away_and_claims_nothing() {
        let (mut member, claim) = asked(1);
        tell(&mut member, Keeping::Keep { record: claim, is_old: false });
        assert!(matches!(member.poll(NOW, WAY, PART), Some(Frame::Part { call: 7, .. })));
        let mut other = taken(2);
        for member in [&mut member, &mut other] {
            tell(member, Keeping::Late);
            assert_eq!(member.poll(NOW, WAY, PART), Some(Frame::Refused { call: 7, why: Why::Taken }));
        }
        assert_eq!(tell(&mut other, Keeping::Collect), None);
    }

    #[test]
    fn of_two_members_that_claim_at_once_the_first_in_the_log_lends_and_only_its_notes_count() {
        let [(mut one, first), (mut other, second)] = [1, 2].map(asked);
        let noted = |claim: &Bytes, next| {
            let progress = Progress { next, group: 3, name: "all".into(), lost: 0, open: Vec::new() };
            note("jobs", read("jobs", claim).expect("a note").0, Some(([9; 16], progress)))
        };
        for record in [first.clone(), second.clone(), noted(&first, 4), noted(&second, 8)] {
            for member in [&mut one, &mut other] {
                tell(member, Keeping::Keep { record: record.clone(), is_old: false });
            }
        }
        assert!(matches!(one.poll(NOW, WAY, PART), Some(Frame::Part { call: 7, .. })));
        assert_eq!(other.poll(NOW, WAY, PART), Some(Frame::Refused { call: 7, why: Why::Taken }));
        assert_eq!(other.logs.all["jobs"].lending.places[&[9; 16]].next, 4);
        let Some(Event::Image { image: Some(image), .. }) = tell(&mut other, Keeping::Show { answer: 2 })
        else {
            panic!("it shows what it has")
        };
        assert!(!image.has_events() && image.bytes() > 16, "the groups count for the pace of snapshots");
        let whole = noted(&first, 4);
        assert_eq!(read("other", &whole), None);
        assert!((0..first.len()).all(|len| read("jobs", &whole[..len]).is_none()));
    }
}
