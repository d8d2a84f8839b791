//! A fetch against a model that knows the truth: liars, losses, holders that go and come. And bytes as the page has them.

use std::collections::{BTreeMap, BTreeSet};
use std::vec;

use proptest::prelude::*;

use super::fetch::{Happens, Stage};
use super::wire::PIECE;
use super::*;
use crate::codec::Wire;
use crate::identity::Incarnation;
use crate::lane::forge;
use crate::storage::StoreOp;
use crate::time::Duration;
use crate::vectors::{check, hex};

const SECOND: Duration = Duration::from_secs(1);
/// Bytes that may be begun while others are under way.
const ROOM: usize = 70_000;

fn hash(bytes: &[u8]) -> [u8; 32] {
    *blake3::hash(bytes).as_bytes()
}

fn list(chunks: &[Vec<u8>]) -> List {
    let mut list = List::new();
    assert!(chunks.iter().all(|chunk| list.add(chunk)));
    list
}

#[test]
fn an_id_is_a_text_too() {
    let id = BlobId(hash(b"a film"));
    let text = std::string::ToString::to_string(&id);
    assert_eq!((text.len(), text.parse()), (52, Ok(id)));
    assert!(text[1..].parse::<BlobId>().is_err());
}

#[test]
fn every_stage_knows_what_to_do() {
    use Happens::{Asked, Known, Lost, Right, Stored, Whole, Wrong};
    use Stage::{Coming, Had, Hashed, Missing, Written};
    let all = [Asked, Whole, Lost, Wrong, Right, Known, Stored];
    for (stage, then) in [
        (Missing, [Coming, Missing, Missing, Missing, Missing, Missing, Missing]),
        (Coming, [Coming, Hashed, Missing, Coming, Coming, Coming, Coming]),
        (Hashed, [Hashed, Hashed, Hashed, Missing, Written, Had, Hashed]),
        (Written, [Written, Written, Written, Written, Written, Written, Had]),
        (Had, [Had; 7]),
    ] {
        assert_eq!(all.map(|what| stage.then(what)), then, "{stage:?}");
    }
}

#[test]
fn lists_and_frames_are_those_of_the_page() {
    let list = list(&[b"one".to_vec(), b"three".to_vec(), b"one".to_vec()]);
    assert_eq!(List::decode_exact(&list.to_vec()), Ok(list.clone()));
    let cuts: Vec<_> = lengths(&noise()[..1 << 20]).iter().map(std::string::ToString::to_string).collect();
    let mut values =
        vec![("list", hex(&list.to_vec())), ("blob id", hex(&list.id().0)), ("cut", cuts.join(","))];
    values.extend(frame_samples().into_iter().map(|(name, frame)| (name, hex(&frame))));
    check("Exchange", &values);
}

#[test]
fn a_list_knows_where_its_chunks_lie() {
    let list = list(&[b"one".to_vec(), b"three".to_vec(), b"one".to_vec()]);
    assert_eq!((list.size(), list.count()), (11, 3));
    assert_eq!(list.places(1).collect::<Vec<_>>(), [0..3, 8..11]);
    assert_eq!((list.place(2), list.place(0), list.place(4)), (Some(3..8), None, None));
    let mut long = List::new();
    assert!(!long.push([0; 32], 0) && !long.push([0; 32], MAX_CHUNK as u32 + 1));
    assert!((0..MAX_CHUNKS).all(|_| long.push([0; 32], 1)) && !long.push([0; 32], 1));
    assert!(long.to_vec().len() <= MAX_CHUNK);
}

#[test]
fn equal_chunks_have_one_length() {
    let mut list = list(&[b"one".to_vec()]);
    assert!(list.push(hash(b"one"), 9));
    assert_eq!(List::decode_exact(&list.to_vec()), Err(crate::codec::DecodeError::Invalid("chunk")));
}

#[test]
fn what_somebody_has_is_a_bit_for_each_chunk() {
    let mut has = Has::new(9, |item| item != 4);
    assert!(has.has(0) && has.has(9) && !has.has(4) && !has.has(10) && !has.is_all());
    has.lose(9);
    assert!(!has.has(9) && Has::all(9).is_all() && Has::all(0).is_all());
    for count in 0..20 {
        assert_eq!(Has::all(count), Has::new(count, |_| true));
        assert_eq!(Has::none(count), Has::new(count, |_| false));
    }
    has.join(&Has::new(9, |item| item == 9));
    has.add(4);
    assert!(has.is_all());
}

/// 4 MiB without a pattern.
fn noise() -> Vec<u8> {
    let mix = |n: u64| {
        let x = n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        x ^ (x >> 31)
    };
    (1..=4 << 17).flat_map(|n| mix(n).to_le_bytes()).collect()
}

fn lengths(mut bytes: &[u8]) -> Vec<usize> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let len = cut(bytes);
        all.push(len);
        bytes = &bytes[len..];
    }
    all
}

#[test]
fn what_is_put_in_changes_the_chunk_around_it_and_no_other() {
    let mut bytes = noise();
    let mut all = [
        228_444, 347_105, 295_126, 341_722, 298_192, 294_184, 285_304, 102_608, 189_652, 287_863, 308_947,
        295_872, 293_027, 235_831, 359_652, 30_775,
    ];
    assert_eq!(lengths(&bytes), all);
    bytes.insert(1_500_000, b'x');
    all[4] += 1;
    assert_eq!(lengths(&bytes), all);
    // One byte again and again gives no place to cut at.
    assert_eq!(lengths(&vec![0; MAX_CHUNK + 1]), [MAX_CHUNK, 1]);
}

const fn id(who: usize) -> EntityId {
    EntityId([who as u8; 32])
}

/// Somebody who may have the blob. The first one is the shelf of the node that fetches.
#[derive(Clone, Debug, Default)]
struct Other {
    up: bool,
    has: BTreeSet<u32>,
    /// Of these it gives other bytes.
    wrong: BTreeSet<u32>,
}

struct World {
    fetch: Fetch,
    now: Instant,
    others: Vec<Other>,
    /// The list and the chunks.
    items: Vec<Vec<u8>>,
    /// Questions without an answer.
    open: Vec<(usize, u64, Question)>,
    /// Whom each try asks.
    tries: BTreeMap<u64, (usize, u32)>,
    /// What came, and is not written yet.
    came: Vec<u32>,
    had: BTreeSet<u32>,
    state: State,
}

impl World {
    /// The second and the third chunk are equal. The last of the others is honest and has all, but is away.
    fn new(mut others: Vec<Other>) -> Self {
        let chunks = [vec![1; 65_537], vec![2; 10], vec![2; 10], vec![3; 300]];
        let list = list(&chunks);
        let items: Vec<_> = core::iter::once(list.to_vec()).chain(chunks).collect();
        others.push(Other { has: (0..5).collect(), ..Other::default() });
        let mut fetch = Fetch::new(7, id(0), list.id());
        (1..others.len()).for_each(|who| fetch.add(id(who)));
        let (open, tries, came, had) = (Vec::new(), BTreeMap::new(), Vec::new(), BTreeSet::new());
        let (now, state) = (Instant::ZERO, State::Listing);
        let mut world = Self { fetch, now, others, items, open, tries, came, had, state };
        (1..world.others.len() - 1).for_each(|who| world.turn(who));
        world
    }

    /// Somebody comes, or goes.
    fn turn(&mut self, who: usize) {
        let other = &mut self.others[who];
        other.up = !other.up;
        if other.up {
            self.fetch.up(self.now, &id(who));
        } else {
            self.fetch.down(&id(who));
            self.open.retain(|(open, ..)| *open != who);
        }
    }

    fn ask(&mut self) {
        for who in 0..self.others.len() {
            loop {
                let held = self.fetch.held();
                let room = if held == 0 { MAX_CHUNK } else { ROOM.saturating_sub(held) };
                let Some(what) = self.fetch.question(self.now, &id(who), room) else { break };
                assert!(who == 0 || self.others[who].up, "{what:?} of {who}, who is away");
                let number = self.tries.len() as u64;
                let number = self.fetch.asked(self.now, &id(who), number, what);
                if let Question::Want { item, .. } = what {
                    self.tries.entry(number).or_insert((who, item));
                    let own = &self.others[0];
                    let is_here = item > 0 && own.has.contains(&item) && !own.wrong.contains(&item);
                    assert!(who == 0 || !is_here, "{who} is asked for {item}, which is here");
                }
                self.open.push((who, number, what));
            }
        }
        assert!(self.fetch.held() <= ROOM, "{} bytes", self.fetch.held());
        self.fetch.settle(self.now);
    }

    /// One of the questions is answered, with all that was wanted or with less.
    fn answer(&mut self, pick: usize, short: bool) {
        if self.open.is_empty() {
            return;
        }
        let (who, number, what) = self.open.remove(pick % self.open.len());
        let other = &self.others[who];
        let mut bytes = Vec::new();
        let answer = match what {
            Question::Ask => Answer::Have(Has::new(4, |item| other.has.contains(&item))),
            Question::Want { item, .. } if !other.has.contains(&item) => Answer::Lack(Why::NotHere),
            Question::Want { item, offset, len } => {
                bytes.extend_from_slice(&self.items[item as usize][offset as usize..][..len as usize]);
                bytes.truncate(if short { bytes.len().div_ceil(2) } else { bytes.len() });
                bytes[0] ^= u8::from(other.wrong.contains(&item));
                Answer::Give(&bytes[..])
            }
        };
        self.fetch.answered(self.now, &id(who), number, what, answer);
    }

    fn hash(&mut self) {
        let Some((number, bytes)) = self.fetch.unhashed.pop_front() else { return };
        let (who, item) = self.tries[&number];
        // What is to lie at two places is written again.
        if who == 0 && item != 2 && bytes == self.items[item as usize] {
            self.had.insert(item);
        }
        self.fetch.hashed(number, &hash(&bytes), bytes);
    }

    fn write(&mut self) {
        if let Some(item) = self.came.pop() {
            self.had.insert(item);
            if item == 0 {
                self.fetch.there(&Has::new(4, |item| self.others[0].has.contains(&item)));
            }
            self.fetch.stored(item, true);
        }
    }

    /// Compares what is told, and what others would get, with the truth.
    fn look(&mut self) {
        while let Some(event) = self.fetch.events.pop_front() {
            match event {
                Event::Came { item, bytes, .. } => {
                    assert_eq!(bytes, self.items[item as usize], "item {item} is wrong");
                    assert!(!self.had.contains(&item) && !self.came.contains(&item), "{item} comes again");
                    assert!(item == 0 || self.had.contains(&0), "{item} comes before the shelf has the list");
                    self.came.push(item);
                }
                Event::Refused { by, why, .. } => {
                    let other = &self.others[usize::from(by.0[0])];
                    assert!(why == Why::Lied && !other.wrong.is_empty(), "{by:?} is blamed: {why:?}");
                }
                Event::Now { state, .. } => self.state = state,
                Event::Wanted { .. } => unreachable!("a fetch has no shelf"),
            }
        }
        for item in 0..5 {
            let first = if item == 3 { 2 } else { item };
            assert_eq!(self.fetch.gives(item), self.had.contains(&first), "item {item}");
        }
    }
}

#[test]
fn nobody_is_asked_for_what_the_shelf_does_not_need() {
    let mut world = World::new(vec![Other::default()]);
    world.turn(1);
    for _ in 0..10 {
        world.ask();
        while !world.open.is_empty() {
            world.answer(0, false);
        }
        while !world.fetch.unhashed.is_empty() {
            world.hash();
        }
        world.look();
        if world.came == [0] {
            world.fetch.skip(&Has::new(4, |item| item != 2));
        }
        while !world.came.is_empty() {
            world.write();
        }
    }
    assert_eq!((world.state, &world.had), (State::Whole, &BTreeSet::from([0, 2])));
    assert!(world.tries.values().all(|(_, item)| [0, 2].contains(item)));
    // Others must not believe that it has all.
    assert_eq!(world.fetch.whole(), None);
}

fn other() -> impl Strategy<Value = Other> {
    (any::<u8>(), any::<u8>(), any::<bool>()).prop_map(|(has, wrong, lies)| {
        let items = |bits: u8| (0..5u32).filter(move |item| bits >> item & 1 == 1);
        let mut has: BTreeSet<u32> = items(has).collect();
        // Who has a chunk has the list.
        has.insert(0);
        Other { up: false, has, wrong: items(if lies { wrong } else { 0 }).collect() }
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn a_fetch_ends_with_the_right_bytes_whoever_lies_or_goes(
        others in proptest::collection::vec(other(), 1..5),
        steps in proptest::collection::vec((0..16u8, 0..64usize), 0..200),
    ) {
        let mut world = World::new(others);
        for (what, pick) in steps {
            world.ask();
            match what {
                0..=6 => world.answer(pick, what == 6),
                7..=9 => world.hash(),
                10..=12 => world.write(),
                13 => world.now += SECOND * 3,
                14 => {
                    let other = 1 + pick % (world.others.len() - 1);
                    world.others[other].has.insert(pick as u32 % 5);
                }
                _ => world.turn(1 + pick % (world.others.len() - 1)),
            }
            world.look();
        }
        // From now on whoever is honest and has all stays.
        let last = world.others.len() - 1;
        if !world.others[last].up {
            world.turn(last);
        }
        for _ in 0..200 {
            world.ask();
            while !world.open.is_empty() {
                world.answer(0, false);
            }
            while !world.fetch.unhashed.is_empty() {
                world.hash();
            }
            world.look();
            while !world.came.is_empty() {
                world.write();
            }
            world.now += SECOND;
        }
        world.ask();
        world.look();
        prop_assert_eq!(world.state, State::Whole);
    }
}

/// Two have all. One of them answers nothing after it said so.
#[test]
fn who_is_slow_is_not_waited_for() {
    let all = Other { has: (0..5).collect(), ..Other::default() };
    let mut world = World::new(vec![Other::default(), all]);
    world.turn(2);
    for _ in 0..30 {
        world.ask();
        let answered = |(who, _, what): &(usize, u64, Question)| *who == 2 || *what == Question::Ask;
        while let Some(at) = world.open.iter().position(answered) {
            world.answer(at, false);
        }
        while !world.fetch.unhashed.is_empty() {
            world.hash();
        }
        world.look();
        while !world.came.is_empty() {
            world.write();
        }
        world.now += SECOND;
    }
    world.ask();
    world.look();
    assert_eq!(world.state, State::Whole);
    assert!(world.open.iter().any(|(who, ..)| *who == 1), "nobody was slow: the test tries nothing");
}

/// A file was removed after it was shared, and all the answers that say so take longer than the pause until its holder is asked again.
#[test]
fn who_lacks_much_of_what_it_listed_is_asked_for_all_the_rest() {
    let chunks: Vec<_> = (1..=60).map(|n| vec![n; 10]).collect();
    let list = list(&chunks);
    for round_trip in [SECOND / 10, SECOND * 5] {
        let (mut fetch, mut now, who) = (Fetch::new(7, id(0), list.id()), Instant::ZERO, id(1));
        fetch.add(who);
        fetch.up(now, &who);
        let (mut open, mut number, mut starved) = (Vec::new(), 0, false);
        for _ in 0..100 {
            while let Some(what) = fetch.question(now, &who, MAX_CHUNK) {
                number += 1;
                open.push((fetch.asked(now, &who, number, what), what));
            }
            fetch.settle(now);
            starved = fetch.events.contains(&Event::Now { shelf: 7, state: State::Starved });
            if starved {
                break;
            }
            now += round_trip;
            for (number, what) in open.drain(..) {
                let encoded = list.to_vec();
                let answer = match what {
                    Question::Ask => Answer::Have(Has::all(60)),
                    Question::Want { item: 0, .. } => Answer::Give(&encoded[..]),
                    Question::Want { item: 60, .. } => Answer::Give(&chunks[59][..]),
                    Question::Want { .. } => Answer::Lack(Why::Unreadable),
                };
                fetch.answered(now, &who, number, what, answer);
            }
            while let Some((number, bytes)) = fetch.unhashed.pop_front() {
                fetch.hashed(number, &hash(&bytes), bytes);
            }
            [0, 60].into_iter().for_each(|item| fetch.stored(item, true));
        }
        assert!(fetch.gives(60) && starved, "with a round trip of {round_trip:?}");
        // It may be able to read them later.
        assert_eq!(fetch.question(now + SECOND * 2, &who, MAX_CHUNK), Some(Question::Ask));
    }
}

/// Lanes that always have room, and what was done with them.
#[derive(Default)]
struct Lanes {
    sent: Vec<Vec<u8>>,
    closed: Vec<(Lane, u16)>,
    jobs: Vec<(Ticket, Job)>,
    room: Vec<u8>,
}

impl Effects for Lanes {
    fn watch_for(&mut self, _: u8, _: Peer, _: Duration) {}

    fn open(&mut self, _: Peer, _: &LaneSpec<'_>) -> Option<Lane> {
        Some(forge::lane(99, 0, KIND))
    }

    fn largest(&self, _: Lane) -> Option<usize> {
        Some(1_000)
    }

    fn reserve(&mut self, _: Lane, len: usize) -> Option<&mut [u8]> {
        self.room = vec![0; len];
        Some(&mut self.room)
    }

    fn commit(&mut self, _: Lane, used: usize) -> u64 {
        self.sent.push(self.room[..used].to_vec());
        0
    }

    fn close(&mut self, lane: Lane, why: u16) {
        self.closed.push((lane, why));
    }

    fn consumed(&mut self, _: Lane, _: usize) {}

    fn store(&mut self, _: Ticket, _: StoreOp) {}

    fn job(&mut self, ticket: Ticket, job: Job) {
        self.jobs.push((ticket, job));
    }
}

const HEAD: &[u8] = Role::Usual.head();
const URGENT: &[u8] = Role::Urgent.head();
const LIFE: Incarnation = Incarnation { epoch: 1, random: 1 };

/// A node that has a blob of three chunks, and is asked on a lane.
struct Asked {
    exchange: Exchange,
    fx: Lanes,
    lane: Lane,
    blob: BlobId,
}

impl Asked {
    fn new(head: &[u8]) -> Self {
        let (peer, lane, blob) = (forge::peer(1, 1), forge::lane(0, 0, KIND), BlobId([7; 32]));
        let mut exchange = Exchange::new(id(0));
        exchange
            .command(Instant::ZERO, Command::Share { shelf: 1, blob, count: 3, readers: Readers::Members });
        assert_eq!(exchange.poll_event(), Some(Event::Now { shelf: 1, state: State::Whole }));
        exchange.handle(Instant::ZERO, In::Up(peer, id(1), LIFE));
        exchange.handle(Instant::ZERO, In::Opened(peer, lane, head));
        Self { exchange, fx: Lanes::default(), lane, blob }
    }

    fn hears(&mut self, message: &[u8]) {
        self.exchange.handle(Instant::ZERO, In::Msg(forge::peer(1, 1), self.lane, 0, message));
        self.exchange.drain(&mut self.fx);
    }

    fn is_asked(&mut self, n: u32, what: Question) {
        let frame = Frame::<Bytes>::Question(n, self.blob, what);
        let mut message = vec![0; frame.size()];
        assert!(frame.encode(&mut Writer::new(&mut message)).is_ok());
        self.hears(&message);
    }
}

const fn want(item: u32, len: u32) -> Question {
    Question::Want { item, offset: 0, len }
}

#[test]
fn each_question_has_one_answer() {
    let mut node = Asked::new(HEAD);
    node.is_asked(1, Question::Ask);
    node.is_asked(2, want(4, 10));
    assert_eq!(Frame::decode(&node.fx.sent[0]), Ok(Frame::Answer(1, Answer::Have(Has::all(3)))));
    assert_eq!(Frame::decode(&node.fx.sent[1]), Ok(Frame::Answer(2, Answer::Lack(Why::NotHere))));
    // Whoever takes no longer message gets less than he wants.
    node.is_asked(3, want(3, PIECE));
    let Some(Event::Wanted { ticket, item: 3, offset: 0, len: 995, .. }) = node.exchange.poll_event() else {
        panic!("the shelf is not asked");
    };
    for _ in 0..2 {
        let read = Command::Read { ticket, bytes: Some(vec![5u8; 995].into()) };
        node.exchange.command(Instant::ZERO, read);
        node.exchange.drain(&mut node.fx);
    }
    assert_eq!(Frame::decode(&node.fx.sent[2]), Ok(Frame::Answer(3, Answer::Give(&[5u8; 995][..]))));
    // A shelf that is gone reads nothing any more.
    node.is_asked(4, want(1, 1));
    node.exchange.command(Instant::ZERO, Command::Drop { shelf: 1 });
    node.exchange.drain(&mut node.fx);
    assert_eq!(Frame::decode(&node.fx.sent[3]), Ok(Frame::Answer(4, Answer::Lack(Why::NotHere))));
    assert!(node.fx.sent.len() == 4 && node.fx.closed.is_empty());
}

#[test]
fn who_does_not_keep_to_the_protocol_is_let_go() {
    let mut node = Asked::new(&[1, 3]);
    node.exchange.drain(&mut node.fx);
    assert_eq!(node.fx.closed, [(node.lane, VIOLATION)]);
    let mut node = Asked::new(HEAD);
    node.hears(b"what?");
    assert_eq!(node.fx.closed, [(node.lane, VIOLATION)]);
    // An answer to what was not asked.
    let mut node = Asked::new(HEAD);
    node.hears(&[5, 0, 0, 0, 0, 1]);
    assert_eq!(node.fx.closed, [(node.lane, VIOLATION)]);
    // The shelf does not answer, and the questions do not end.
    let mut node = Asked::new(HEAD);
    for n in 0..(AHEAD + MAX_QUESTIONS) as u32 {
        node.is_asked(n, want(1, 1));
    }
    assert!(node.fx.closed.is_empty() && node.exchange.events.len() == AHEAD);
    node.is_asked(1_000, want(1, 1));
    assert_eq!(node.fx.closed, [(node.lane, VIOLATION)]);
}

#[test]
fn who_opens_lane_after_lane_has_no_more_read_for_him() {
    let mut node = Asked::new(HEAD);
    for slot in 1..4 {
        (0..10).for_each(|n| node.is_asked(n, want(1, 1)));
        node.lane = forge::lane(slot, 0, KIND);
        node.exchange.handle(Instant::ZERO, In::Opened(forge::peer(1, 1), node.lane, HEAD));
    }
    assert_eq!(node.exchange.events.len(), AHEAD);
}

#[test]
fn an_urgent_shelf_that_reads_nothing_holds_up_no_other_and_is_asked_again_when_it_has_caught_up() {
    let mut node = Asked::new(URGENT);
    let tickets = |node: &mut Asked| {
        let events = core::iter::from_fn(|| node.exchange.poll_event());
        Vec::from_iter(events.filter_map(|it| match it {
            Event::Wanted { shelf, ticket, .. } => Some((shelf, ticket)),
            _ => None,
        }))
    };
    let reads = |node: &mut Asked, now, ticket| {
        node.exchange.command(now, Command::Read { ticket, bytes: Some(vec![5u8].into()) });
        node.exchange.drain(&mut node.fx);
    };
    let (sick, well) = (node.blob, BlobId([8; 32]));
    for (shelf, blob) in [(1, sick), (2, well)] {
        node.exchange.command(Instant::ZERO, Command::ShareUrgently { shelf, blob, count: 3 });
    }
    (0..6).for_each(|n| node.is_asked(n, want(1, 1)));
    node.blob = well;
    node.is_asked(6, want(1, 1));
    let mut late = tickets(&mut node);
    // One that is only slow has its time anew.
    let slow = Instant::ZERO + MUTE / 2;
    reads(&mut node, slow, late.remove(0).1);
    late.extend(tickets(&mut node));
    assert_eq!(node.exchange.poll_timeout(), Some((slow + MUTE, Reason::Plane)));
    node.exchange.handle_timeout(slow + MUTE);
    node.exchange.drain(&mut node.fx);
    for n in 1..6 {
        assert_eq!(
            Frame::decode(&node.fx.sent[n as usize]),
            Ok(Frame::Answer(n, Answer::Lack(Why::Unreadable)))
        );
    }
    assert!(matches!(tickets(&mut node)[..], [(2, _)]));
    late.into_iter().for_each(|(_, ticket)| reads(&mut node, slow + MUTE, ticket));
    assert_eq!(node.fx.sent.len(), 6, "no question has two answers");
    node.blob = sick;
    node.is_asked(7, want(1, 1));
    assert!(matches!(tickets(&mut node)[..], [(1, _)]));
}

#[test]
fn a_shelf_that_is_not_urgent_takes_its_time_and_holds_up_none_that_is() {
    let mut node = Asked::new(HEAD);
    (0..2 * AHEAD as u32).for_each(|n| node.is_asked(n, want(1, 1)));
    let usual = core::mem::replace(&mut node.blob, BlobId([8; 32]));
    node.lane = forge::lane(1, 0, KIND);
    node.exchange.handle(Instant::ZERO, In::Opened(forge::peer(1, 1), node.lane, URGENT));
    node.exchange.command(Instant::ZERO, Command::ShareUrgently { shelf: 2, blob: node.blob, count: 3 });
    node.exchange.events.clear();
    node.is_asked(100, want(1, 1));
    assert!(matches!(node.exchange.poll_event(), Some(Event::Wanted { shelf: 2, .. })));
    // Nobody takes an urgent place for that.
    node.blob = usual;
    node.is_asked(101, want(1, 1));
    node.exchange.handle_timeout(Instant::ZERO + 10 * MUTE);
    node.exchange.drain(&mut node.fx);
    let sent = Vec::from_iter(node.fx.sent.iter().map(|it| Frame::decode(it)));
    let lacks = |n, why| Ok(Frame::Answer(n, Answer::Lack(why)));
    assert_eq!(sent, [lacks(101, Why::NotHere), lacks(100, Why::Unreadable)]);
}

#[test]
fn those_who_fill_the_places_of_one_role_take_none_of_the_other() {
    for (crowd, other) in [(HEAD, URGENT), (URGENT, HEAD)] {
        let mut node = Asked::new(other);
        node.exchange.command(Instant::ZERO, Command::ShareUrgently { shelf: 2, blob: node.blob, count: 3 });
        for n in 1..=65 {
            let peer = forge::peer(n, 1);
            node.lane = forge::lane(n, 0, KIND);
            node.exchange.handle(Instant::ZERO, In::Up(peer, id(n as usize), LIFE));
            node.exchange.handle(Instant::ZERO, In::Opened(peer, node.lane, crowd));
            node.is_asked(0, want(1, 1));
        }
        node.exchange.handle(Instant::ZERO, In::Opened(forge::peer(2, 1), forge::lane(99, 0, KIND), other));
        node.exchange.drain(&mut node.fx);
        assert_eq!(node.fx.closed, [(node.lane, FULL)]);
    }
}

#[test]
fn who_asks_nothing_gives_way_to_who_does() {
    let mut node = Asked::new(HEAD);
    for n in 2..=65 {
        let (peer, lane) = (forge::peer(n, 1), forge::lane(n, 0, KIND));
        node.exchange.handle(Instant::ZERO, In::Up(peer, id(n as usize), LIFE));
        node.exchange.handle(Instant::ZERO, In::Opened(peer, lane, HEAD));
    }
    node.exchange.drain(&mut node.fx);
    assert_eq!(node.fx.closed, [(node.lane, FULL)]);
}

#[test]
fn a_fetch_whose_shelf_does_not_read_what_it_has_holds_up_no_other() {
    let (mut exchange, mut fx) = (Exchange::new(id(0)), Lanes::default());
    let (peer, lane) = (forge::peer(1, 1), forge::lane(99, 0, KIND));
    exchange.handle(Instant::ZERO, In::Up(peer, id(1), LIFE));
    for shelf in 1..=2 {
        let mut list = List::new();
        assert!(list.push([shelf as u8; 32], MAX_CHUNK as u32));
        let (blob, from) = (list.id(), [id(1)].into());
        exchange.command(Instant::ZERO, Command::Fetch { shelf, blob, readers: Readers::Nobody, from });
        for answer in [Answer::Have(Has::all(1)), Answer::Give(list.to_vec())] {
            exchange.drain(&mut fx);
            let frame = Frame::Answer(fx.sent.len() as u32 - 1, answer);
            let mut message = vec![0; frame.size()];
            assert!(frame.encode(&mut Writer::new(&mut message)).is_ok());
            exchange.handle(Instant::ZERO, In::Msg(peer, lane, 0, &message));
        }
        exchange.drain(&mut fx);
        let (ticket, job) = fx.jobs.pop().expect("the list is hashed");
        exchange.handle(Instant::ZERO, In::Job(ticket, job.run()));
        exchange.command(Instant::ZERO, Command::There { shelf, there: Has::all(1) });
        exchange.command(Instant::ZERO, Command::Stored { shelf, item: 0, ok: true });
        exchange.drain(&mut fx);
        let reads = exchange.events.drain(..).filter(|it| matches!(it, Event::Wanted { .. }));
        assert_eq!(reads.count(), AHEAD, "shelf {shelf}");
    }
}

/// Of many who may have a blob one is connected.
#[test]
fn who_alone_gives_has_the_whole_window() {
    let mut list = List::new();
    assert!((1..=40).all(|n| list.push([n; 32], MAX_CHUNK as u32)));
    let (mut exchange, mut fx) = (Exchange::new(id(0)), Lanes::default());
    let hears = |exchange: &mut Exchange, fx: &mut Lanes, frame: &Frame<Vec<u8>>| {
        let mut message = vec![0; frame.size()];
        assert!(frame.encode(&mut Writer::new(&mut message)).is_ok());
        let lane = forge::lane(99, 0, KIND);
        exchange.handle(Instant::ZERO, In::Msg(forge::peer(1, 1), lane, 0, &message));
        exchange.drain(fx);
    };
    exchange.handle(Instant::ZERO, In::Up(forge::peer(1, 1), id(1), LIFE));
    let (blob, from) = (list.id(), (1..30).map(id).collect());
    exchange.command(Instant::ZERO, Command::Fetch { shelf: 1, blob, readers: Readers::Nobody, from });
    exchange.drain(&mut fx);
    hears(&mut exchange, &mut fx, &Frame::Answer(0, Answer::Have(Has::all(40))));
    hears(&mut exchange, &mut fx, &Frame::Answer(1, Answer::Give(list.to_vec())));
    let (ticket, job) = fx.jobs.pop().expect("the list is hashed");
    exchange.handle(Instant::ZERO, In::Job(ticket, job.run()));
    exchange.command(Instant::ZERO, Command::Stored { shelf: 1, item: 0, ok: true });
    fx.sent.clear();
    exchange.drain(&mut fx);
    // It gave one item, so it is asked for two.
    assert_eq!(fx.sent.len(), 2 * MAX_CHUNK / PIECE as usize);
}
