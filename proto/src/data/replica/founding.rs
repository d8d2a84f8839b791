//! How a node that has no records comes by a log: it joins the one that others keep, or they found one together.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::identity::EntityId;
use crate::time::{Duration, Instant};

/// A node that does not answer is waited for so long, though the mesh says that it has no copy: it may have got one a moment ago.
const GRACE: Duration = Duration::from_secs(10);

/// Who votes in a log, should it be new.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Voters {
    /// So many of the nodes that open it.
    Any(usize),
    /// These nodes.
    These(Vec<EntityId>),
    /// It is not new: this node founds no log, and helps nobody to.
    Existing,
}

/// Which log a node has under a name. The numbers are those of logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stand {
    /// None.
    Blank,
    /// It would found this one. Each proposal has a new number.
    Proposes(u64),
    /// The same, with voters that were named. That goes before all proposals by number.
    Names(u64),
    /// It waits for this one, and helps to found no other.
    Pledged(u64),
    /// It has records, and is about to say of which log: it is being recovered, or becomes a new copy.
    Renews,
    /// Its disk has a copy of this one.
    Keeps(u64),
    /// The same, with other committed records than the node to which it says so. Its side has so many voters, and a leader or none.
    Diverged(u64, u8, bool),
}

/// A log that a node begins to keep.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Begin {
    pub log: u64,
    /// Who is to vote, if this node founds it.
    pub voters: Option<Vec<EntityId>>,
}

#[derive(Clone, Debug)]
pub(super) struct Founding {
    me: EntityId,
    voters: Voters,
    /// Of the last proposal.
    number: u64,
    pub stand: Stand,
    /// Who wants no vote.
    pub learners: BTreeSet<EntityId>,
    /// Somebody [renews](Stand::Renews) a copy; or says nothing who, by what the mesh says, may have one.
    pub may_exist: bool,
    /// Who says nothing and has no copy, and until when it is waited for; `None`: no longer.
    mute: BTreeMap<EntityId, Option<Instant>>,
    /// This node had a copy, and has lost it: it pledges to no proposal.
    pub had_log: bool,
    /// It does not know that yet.
    pub only_joins: bool,
    /// It proposes nothing, and takes back what it has: the mesh could not tell others of its log.
    pub abstains: bool,
    /// It would have pledged in the last step.
    refuses: bool,
    /// When it stops waiting for a copy to show up.
    until: Option<Instant>,
}

impl Founding {
    pub const fn new(me: EntityId, voters: Voters, random: u64) -> Self {
        Self {
            me,
            voters,
            number: random,
            stand: Stand::Blank,
            learners: BTreeSet::new(),
            may_exist: false,
            mute: BTreeMap::new(),
            had_log: false,
            only_joins: false,
            abstains: false,
            refuses: false,
            until: None,
        }
    }

    /// These nodes have said nothing, and the mesh says that they have no copy.
    pub fn misses(&mut self, now: Instant, mute: impl Iterator<Item = EntityId>) {
        let until = |node| self.mute.get(&node).map_or(Some(now + GRACE), |at| at.filter(|at| *at > now));
        self.mute = mute.map(|node| (node, until(node))).collect();
    }

    /// After a step: whether it has refused a proposal for long enough, while nobody may have a copy. `is_shown`: the mesh has had
    /// the time to know.
    pub fn gives_up(&mut self, now: Instant, is_shown: bool) -> bool {
        let is_in_vain = self.refuses && is_shown && !self.may_exist;
        self.until = self.until.or(Some(now + GRACE)).filter(|_| is_in_vain);
        self.until.is_some_and(|until| until <= now)
    }

    /// Whether the proposal of this node comes to nothing while that one stays blank.
    pub fn needs(&self, node: &EntityId) -> bool {
        let is_left_out =
            matches!(&self.voters, Voters::These(nodes) if nodes.len() > 1 && !nodes.contains(node));
        matches!(self.stand, Stand::Proposes(_) | Stand::Names(_)) && !is_left_out
    }

    /// When somebody is waited for no longer.
    pub fn due(&self) -> Option<Instant> {
        self.mute.values().flatten().chain(&self.until).min().copied()
    }

    /// Takes the next step, by what `others` said last. `shown`: all who the mesh says have opened the name, once that is known.
    pub fn step(
        &mut self,
        others: &BTreeMap<EntityId, Stand>,
        shown: Option<&BTreeSet<EntityId>>,
    ) -> Option<Begin> {
        let says = |stand: Stand| others.values().any(|other| *other == stand);
        let kept = match self.stand {
            Stand::Pledged(log) if says(Stand::Keeps(log)) => Some(log),
            _ => others
                .values()
                .find_map(|stand| if let Stand::Keeps(log) = stand { Some(*log) } else { None }),
        };
        if let Some(log) = kept {
            self.stand = Stand::Pledged(log);
            return Some(Begin { log, voters: None });
        }
        if self.voters == Voters::Existing || self.only_joins {
            return None;
        }
        // Who was told the voters helps nobody to found a log with others.
        let is_by_number = matches!(self.voters, Voters::Any(_));
        let proposals = others.iter().filter_map(|(node, stand)| match stand {
            Stand::Names(log) => Some(((false, *node), *log)),
            Stand::Proposes(log) if is_by_number => Some(((true, *node), *log)),
            _ => None,
        });
        let first = proposals.min();
        let is_first = first.is_none_or(|(rank, _)| rank > (is_by_number, self.me));
        self.stand = match (self.stand, first) {
            (Stand::Pledged(_), Some((_, log))) if planted!(PledgeMoves) => Stand::Pledged(log),
            (Stand::Pledged(log), _) if says(Stand::Proposes(log)) || says(Stand::Names(log)) => self.stand,
            (Stand::Proposes(_) | Stand::Names(_), _) if is_first && !self.abstains => self.stand,
            (_, Some(_)) if self.had_log => Stand::Blank,
            (_, Some((_, log))) => Stand::Pledged(log),
            _ if self.abstains || self.learners.contains(&self.me) => Stand::Blank,
            _ if matches!(&self.voters, Voters::These(nodes) if !nodes.contains(&self.me)) => Stand::Blank,
            _ => {
                self.number = self.number.wrapping_add(1);
                if is_by_number { Stand::Proposes(self.number) } else { Stand::Names(self.number) }
            }
        };
        self.refuses = first.is_some() && self.stand == Stand::Blank;
        let (Stand::Proposes(log) | Stand::Names(log)) = self.stand else { return None };
        let is_pledged = |node: &EntityId| {
            *node == self.me || others.get(node) == Some(&Stand::Pledged(log)) || planted!(FoundedAlone)
        };
        // Whoever has not answered may keep the log already.
        let is_new = shown.is_some_and(|shown| {
            let all: BTreeSet<_> = shown.iter().chain(others.keys()).chain([&self.me]).collect();
            let missing: Vec<_> = all.iter().filter(|node| !is_pledged(node)).collect();
            // Those who cannot talk to this node may do the same among themselves: only one side has a majority of those who want a vote.
            let pledged =
                all.iter().filter(|node| is_pledged(node) && !self.learners.contains(**node)).count();
            missing.len() < pledged && missing.iter().all(|node| self.mute.get(node) == Some(&None))
        });
        let voters = match &self.voters {
            // One alone may have lost its files, and has nobody who would say so.
            Voters::These(nodes) => {
                let is_new = if nodes.len() > 1 { shown.is_some() && !self.may_exist } else { is_new };
                (is_new && nodes.iter().all(is_pledged)).then(|| nodes.clone())?
            }
            Voters::Existing => return None,
            Voters::Any(count) => {
                let all = [&self.me].into_iter().chain(others.keys());
                let able = all.filter(|node| is_pledged(node) && !self.learners.contains(node));
                let voters: Vec<_> = able.take(*count).copied().collect();
                (is_new && voters.len() == *count).then_some(voters)?
            }
        };
        Some(Begin { log, voters: Some(voters) })
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::VecDeque;

    use super::*;

    const fn node(n: usize) -> EntityId {
        EntityId([n as u8; 32])
    }

    /// Nodes get links and hear each other in any order; each believes that those whom it has heard are all that there are.
    fn run(nodes: usize, voters: usize, seed: u64) -> Vec<Option<Begin>> {
        let new = |n| Founding::new(node(n), Voters::Any(voters), (n as u64) << 32);
        let mut all: Vec<_> = (0..nodes).map(|n| (new(n), BTreeMap::new(), None::<Begin>)).collect();
        let pairs = (0..nodes).flat_map(|a| (0..nodes).filter(move |b| *b != a).map(move |b| (a, b)));
        let mut lanes: BTreeMap<_, _> = pairs.map(|pair| (pair, VecDeque::from([Stand::Blank]))).collect();
        for turn in 0u64.. {
            assert!(turn < 10_000, "seed {seed}: they never come to rest");
            let busy: Vec<_> =
                lanes.iter().filter(|(_, lane)| !lane.is_empty()).map(|(pair, _)| *pair).collect();
            if busy.is_empty() {
                break;
            }
            let draw = crate::hash::of(&[seed.to_le_bytes(), turn.to_le_bytes()].concat());
            let (from, to) = busy[draw as usize % busy.len()];
            let stand = lanes.get_mut(&(from, to)).and_then(VecDeque::pop_front).unwrap();
            let (founding, others, begun) = &mut all[to];
            others.insert(node(from), stand);
            if begun.is_none() {
                let before = founding.stand;
                *begun = founding.step(others, Some(&BTreeSet::new()));
                let now = begun.as_ref().map_or(founding.stand, |begin| Stand::Keeps(begin.log));
                let out = lanes.iter_mut().filter(|((from, _), _)| *from == to && now != before);
                out.for_each(|(_, lane)| lane.push_back(now));
            }
        }
        all.into_iter().map(|(.., begun)| begun).collect()
    }

    #[test]
    fn fewer_than_twice_as_many_nodes_as_vote_found_one_log_in_any_order() {
        for (nodes, voters) in [(2, 2), (3, 2), (3, 3), (4, 3), (5, 3)] {
            for seed in 0..500 {
                let begun: Vec<_> = run(nodes, voters, seed).into_iter().flatten().collect();
                assert_eq!(begun.len(), nodes, "seed {seed}");
                assert!(begun.iter().all(|begin| begin.log == begun[0].log), "seed {seed}: {begun:?}");
                let founders: Vec<_> = begun.iter().filter_map(|begin| begin.voters.as_ref()).collect();
                assert!(matches!(founders[..], [named] if named.len() == voters), "seed {seed}: {begun:?}");
            }
        }
    }

    #[test]
    fn named_voters_go_before_a_number() {
        let voters = [node(1), node(2)].to_vec();
        let by_number = [(node(0), Stand::Proposes(50))].into();
        let mut bystander = Founding::new(node(3), Voters::These(voters.clone()), 30);
        assert_eq!((bystander.step(&by_number, None), bystander.stand), (None, Stand::Blank));
        let mut named = Founding::new(node(1), Voters::These(voters.clone()), 7);
        assert_eq!((named.step(&by_number, None), named.stand), (None, Stand::Names(8)));

        // The smaller id does not help it.
        let mut other = Founding::new(node(0), Voters::Any(2), 49);
        assert_eq!((other.step(&BTreeMap::new(), None), other.stand), (None, Stand::Proposes(50)));
        let by_name = [(node(1), named.stand)].into();
        assert_eq!((other.step(&by_name, None), other.stand), (None, Stand::Pledged(8)));

        let others = [(node(0), Stand::Proposes(50)), (node(2), Stand::Pledged(8))].into();
        assert_eq!(named.step(&others, None), None, "it has not heard the mesh yet");
        assert_eq!(named.step(&others, Some(&BTreeSet::new())), Some(Begin { log: 8, voters: Some(voters) }));
    }

    #[test]
    fn named_voters_wait_for_whoever_may_have_a_copy() {
        let mut founding = Founding::new(node(0), Voters::These([node(0), node(1)].into()), 7);
        let others = [(node(1), Stand::Pledged(8))].into();
        for may_exist in [true, false] {
            founding.may_exist = may_exist;
            assert_eq!(founding.step(&others, Some(&BTreeSet::new())).is_none(), may_exist);
        }
    }

    #[test]
    fn a_node_that_abstains_takes_its_proposal_back_and_helps_with_another() {
        let mut founding = Founding::new(node(0), Voters::Any(1), 7);
        assert_eq!((founding.step(&BTreeMap::new(), None), founding.stand), (None, Stand::Proposes(8)));
        founding.abstains = true;
        let shown = BTreeSet::new();
        assert_eq!((founding.step(&BTreeMap::new(), Some(&shown)), founding.stand), (None, Stand::Blank));
        let others = [(node(1), Stand::Proposes(50))].into();
        assert_eq!((founding.step(&others, Some(&shown)), founding.stand), (None, Stand::Pledged(50)));
    }

    #[test]
    fn too_few_nodes_found_nothing() {
        assert_eq!(run(2, 3, 1), [None, None]);
    }

    #[test]
    fn a_majority_goes_on_without_those_who_are_mute_and_have_no_copy() {
        for (shown, blank, is_founded) in [(3..5, 3..5, true), (3..5, 3..4, false), (3..6, 3..6, false)] {
            let mut founding = Founding::new(node(0), Voters::Any(3), 7);
            let others = [1, 2].map(|n| (node(n), Stand::Pledged(8))).into();
            let shown = shown.map(node).collect();
            founding.misses(Instant::ZERO, blank.clone().map(node));
            assert_eq!(founding.step(&others, Some(&shown)), None);
            founding.misses(founding.due().expect("it waits"), blank.map(node));
            assert_eq!((founding.step(&others, Some(&shown)).is_some(), founding.due()), (is_founded, None));
        }
    }

    #[test]
    fn learners_make_no_majority() {
        let mut founding = Founding::new(node(0), Voters::Any(1), 7);
        let (others, shown) = ([1, 2].map(|n| (node(n), Stand::Pledged(8))).into(), [3, 4].map(node).into());
        founding.misses(Instant::ZERO, (3..5).map(node));
        founding.misses(Instant::ZERO + GRACE, (3..5).map(node));
        founding.learners = [node(1)].into();
        assert_eq!(founding.step(&others, Some(&shown)), None);
        founding.learners.clear();
        assert!(founding.step(&others, Some(&shown)).is_some());
    }

    #[test]
    fn nothing_is_founded_before_all_that_the_mesh_shows_have_answered() {
        for voters in [Voters::Any(1), Voters::These([node(0)].into())] {
            let mut founding = Founding::new(node(0), voters, 7);
            assert_eq!(founding.step(&BTreeMap::new(), None), None);
            assert_eq!(founding.step(&BTreeMap::new(), Some(&[node(1)].into())), None);
            let begin = founding.step(&[(node(1), Stand::Keeps(99))].into(), Some(&[node(1)].into()));
            assert_eq!(begin, Some(Begin { log: 99, voters: None }));
        }
    }
}
