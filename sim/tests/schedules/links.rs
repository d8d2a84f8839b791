//! The links between the members. What is sent waits until the scheduler takes it.

use std::collections::VecDeque;
use std::mem::take;
use std::time::Duration;

use net_proto::replica::is_submit;
use net_proto::replica::plane::Link;

use super::dice::Dice;

const ROUND_TRIP: Duration = Duration::from_millis(2);

/// One direction between two members.
#[derive(Default)]
struct Way {
    /// The number of the link, while there is one.
    link: Option<u64>,
    /// What the receiver has yet to learn, also about earlier links.
    waiting: VecDeque<Link>,
    /// Nothing arrives,
    is_frozen: bool,
    /// and the receiver has been told so.
    is_silent: bool,
}

pub struct Links {
    /// By sender, then by receiver.
    ways: Vec<Vec<Way>>,
    made: u64,
}

impl Links {
    pub fn new(members: usize) -> Self {
        let row = |_| (0..members).map(|_| Way::default()).collect();
        Self { ways: (0..members).map(row).collect(), made: 0 }
    }

    /// Whether that has made a new link.
    pub fn connect(&mut self, one: usize, other: usize) -> bool {
        if one == other || self.ways[one][other].link.is_some() {
            return false;
        }
        self.made += 1;
        for (from, to) in [(one, other), (other, one)] {
            let way = &mut self.ways[from][to];
            way.link = Some(self.made);
            way.waiting.extend([Link::Up(self.made), Link::Rtt(ROUND_TRIP)]);
        }
        true
    }

    /// Ends a link. Any number of its last messages are lost.
    pub fn cut(&mut self, one: usize, other: usize, dice: &mut Dice) {
        for (from, to) in [(one, other), (other, one)] {
            let way = &mut self.ways[from][to];
            if way.link.take().is_none() {
                continue;
            }
            for _ in 0..dice.between(0, way.waiting.len()) {
                way.waiting.pop_back_if(|it| matches!(it, Link::Came(_)));
            }
            way.waiting.push_back(Link::Down);
            way.is_silent = false;
        }
    }

    pub fn cut_all(&mut self, member: usize, dice: &mut Dice) {
        (0..self.ways.len()).for_each(|other| self.cut(member, other, dice));
    }

    /// Drops what is on its way to a member.
    pub fn forget(&mut self, to: usize) {
        self.ways.iter_mut().for_each(|from| from[to].waiting.clear());
    }

    /// What is sent over a link that has ended is lost.
    pub fn send(&mut self, from: usize, to: usize, link: u64, message: Link) {
        let way = &mut self.ways[from][to];
        if way.link == Some(link) {
            way.waiting.push_back(message);
        }
    }

    /// Submissions may have a lane of their own, so they and the other messages overtake each other.
    pub fn receive(&mut self, from: usize, to: usize, dice: &mut Dice) -> Option<Link> {
        let way = Some(&mut self.ways[from][to]).filter(|way| !way.is_frozen)?;
        let lanes = way.waiting.iter().map_while(|it| if let Link::Came(it) = it { Some(it) } else { None });
        let mut lanes = lanes.map(|message| is_submit(message));
        let other = lanes.next().and_then(|first| lanes.position(|lane| lane != first));
        way.waiting.remove(other.filter(|_| dice.one_in(2)).map_or(0, |index| index + 1))
    }

    pub fn freeze(&mut self, from: usize, to: usize) {
        self.ways[from][to].is_frozen = true;
    }

    /// Freezes a way. Whether its receiver is to be told that it is silent.
    pub fn silence(&mut self, from: usize, to: usize) -> bool {
        let way = &mut self.ways[from][to];
        let is_news = way.link.is_some() && !way.is_silent;
        (way.is_frozen, way.is_silent) = (true, way.link.is_some());
        is_news
    }

    /// Whether its receiver is to be told that it is back.
    pub fn thaw(&mut self, from: usize, to: usize) -> bool {
        let way = &mut self.ways[from][to];
        way.is_frozen = false;
        take(&mut way.is_silent)
    }
}
