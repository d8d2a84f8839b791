//! Which leaders have written the committed records of a copy.
//!
//! In Raft two logs are equal up to a place that they share. That rests on voters keeping their promises: a machine that was put back can
//! lead a term for the second time. And nobody can compare places that are trimmed. So each leader puts a random number into its first
//! record, and copies remember those beyond their base, as in the timeline history of PostgreSQL or the failover log of Couchbase.

use alloc::vec::Vec;

use super::kept::{Place, number};
use super::wire;
use crate::codec::{BufferTooSmall, DecodeError, Reader, Writer};
use crate::log::Run;

/// So many terms are remembered, the newest ones.
const MAX_REIGNS: usize = 64;

/// The records of one leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reign {
    pub begins: Place,
    pub nonce: u64,
}

impl Reign {
    /// The one that this run begins, if it does.
    pub fn of(run: &Run) -> Option<Self> {
        let first = wire::is_own(run).then(|| run.events().next())?.filter(|it| it.body.is_empty())?;
        Some(Self { begins: Place { term: run.incarnation, position: run.seq }, nonce: first.stamp })
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { begins: Place::read(r)?, nonce: r.u64("nonce")? })
    }

    fn write(self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        self.begins.write(w)?;
        w.u64(self.nonce)
    }
}

/// Which leaders have written the newest committed records of a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// The log's number.
    pub(super) log: u64,
    /// From the first one on up to this position, none is missing.
    pub(super) through: u64,
    pub(super) reigns: Vec<Reign>,
    /// A position at which it has last met another history, and its own reign there. That stays however many follow.
    pub(super) disputed: Option<(u64, Reign)>,
}

impl Lineage {
    /// Those that have begun by this position.
    fn up_to(&self, position: u64) -> &[Reign] {
        let count = self.reigns.partition_point(|reign| reign.begins.position <= position);
        self.reigns.get(..count).unwrap_or_default()
    }

    /// Who has written the record at this position, if that is known.
    fn at(&self, position: u64) -> Option<Reign> {
        let disputed = self.disputed.filter(|(at, _)| *at == position).map(|(_, reign)| reign);
        self.up_to(position).last().copied().or(disputed).filter(|_| position <= self.through)
    }

    fn differs(&self, other: &Self, position: u64) -> bool {
        self.log == other.log && self.at(position).zip(other.at(position)).is_some_and(|(a, b)| a != b)
    }

    fn disputes(&self, other: &Self) -> impl Iterator<Item = u64> {
        self.disputed.into_iter().chain(other.disputed).map(|(position, _)| position)
    }

    /// Whether the two have different records at the last position that both have reached, or at a disputed one.
    pub(super) fn contradicts(&self, other: &Self) -> bool {
        self.disputes(other).chain([self.through.min(other.through)]).any(|at| self.differs(other, at))
    }

    /// Remembers its reign at the first position where the other one contradicts it. That finds the same position. Whether this is news.
    pub(super) fn dispute(&mut self, other: &Self) -> bool {
        let begins = self.reigns.iter().chain(&other.reigns).map(|reign| reign.begins.position);
        let first = begins.chain(self.disputes(other)).filter(|at| self.differs(other, *at)).min();
        let found = first.and_then(|position| Some((position, self.at(position)?)));
        found.is_some_and(|found| self.disputed.replace(found) != Some(found))
    }

    /// The copy has come to this place of that log. If it has not seen the term begin, as behind a base, it goes by its leader, or knows
    /// nothing. Whether it has other reigns now.
    pub(super) fn reach(&mut self, log: u64, at: Place, leader: Option<&Self>) -> bool {
        let known = [&*self].into_iter().chain(leader).filter(|it| it.log == log);
        let fits = |reigns: &&[Reign]| reigns.last().is_some_and(|last| last.begins.term == at.term);
        let reigns = known.map(|it| it.up_to(at.position)).find(fits).unwrap_or_default();
        let is_news = reigns.last() != self.reigns.last();
        if is_news {
            self.reigns = reigns.into();
        }
        self.move_to(log, at.position);
        is_news
    }

    /// The first record of a leader is committed. Earlier reigns stay only if it has [reached](Self::reach) the record before.
    pub(super) fn begin(&mut self, log: u64, reign: Reign) {
        if self.log != log || self.through + 1 != reign.begins.position {
            self.reigns.clear();
        }
        self.reigns.drain(..(self.reigns.len() + 1).saturating_sub(MAX_REIGNS));
        self.reigns.push(reign);
        self.move_to(log, reign.begins.position);
    }

    fn move_to(&mut self, log: u64, through: u64) {
        self.disputed.take_if(|(position, _)| self.log != log || through < *position);
        (self.log, self.through) = (log, through);
    }

    pub(super) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (log, through) = (r.u64("log")?, number(r, "position")?);
        let (value, limit) = (u64::from(r.u8("reigns")?), MAX_REIGNS as u64);
        if value > limit {
            return Err(DecodeError::TooLarge { what: "reigns", value, limit });
        }
        let reigns = (0..value).map(|_| Reign::read(r)).collect::<Result<Vec<_>, _>>()?;
        if !reigns.is_sorted_by(|one, next| one.begins.position < next.begins.position) {
            return Err(DecodeError::NotCanonical("reigns"));
        }
        let disputed = if r.is_empty() { None } else { Some((number(r, "position")?, Reign::read(r)?)) };
        Ok(Self { log, through, reigns, disputed })
    }

    pub(super) fn write(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.u64(self.log)?;
        w.u64(self.through)?;
        w.u8(self.reigns.len() as u8)?;
        self.reigns.iter().try_for_each(|reign| reign.write(w))?;
        self.disputed.iter().try_for_each(|(position, reign)| w.u64(*position).and_then(|()| reign.write(w)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Wire;
    use crate::replica::Message;

    /// The reign of each record of a log of eight, in which a term begins wherever a bit is set. From `fork` on other leaders have written.
    fn history(elections: u8, fork: u64) -> Vec<Reign> {
        let mut reign = Reign { begins: Place::default(), nonce: 0 };
        let next = |position: u64| {
            if position == 1 || position == fork || elections >> (position - 1) & 1 == 1 {
                let begins = Place { term: reign.begins.term + 1, position };
                reign = Reign { begins, nonce: (position >= fork).into() };
            }
            reign
        };
        (1..=8).map(next).collect()
    }

    /// What a copy knows after each record, if it does not see those for which a bit is set.
    fn follow(history: &[Reign], missed: u8, leader: Option<&Lineage>) -> Vec<Lineage> {
        let mut own = Lineage::default();
        let next = |(reign, position): (&Reign, u64)| {
            if reign.begins.position == position && missed >> (position - 1) & 1 == 0 {
                own.begin(7, *reign);
            }
            own.reach(7, Place { position, ..reign.begins }, leader);
            own.clone()
        };
        history.iter().zip(1..).map(next).collect()
    }

    #[test]
    fn copies_of_one_history_agree_whatever_they_have_missed() {
        for (elections, missed) in (0..=u8::MAX).flat_map(|it| (0..=u8::MAX).map(move |missed| (it, missed)))
        {
            let history = history(elections, 9);
            let whole = follow(&history, 0, None);
            assert_eq!(follow(&history, missed, whole.last()), whole);
            for own in follow(&history, missed, None) {
                assert!(!whole.iter().any(|other| own.contradicts(other)), "{own:?} in {history:?}");
            }
        }
    }

    #[test]
    fn two_histories_differ_as_soon_as_both_copies_are_past_the_fork_also_in_the_same_terms() {
        for (elections, fork) in (0..=u8::MAX).flat_map(|it| (1..=8).map(move |fork| (it, fork))) {
            let [ours, theirs] = [9, fork].map(|fork| follow(&history(elections, fork), 0, None));
            for (own, other) in ours.iter().flat_map(|own| theirs.iter().map(move |other| (own, other))) {
                assert_eq!(own.contradicts(other), own.through.min(other.through) >= fork);
            }
        }
    }

    #[test]
    fn two_that_have_met_differ_however_many_terms_follow() {
        let [mut own, mut other] = [9, 4].map(|fork| follow(&history(0x55, fork), 0, None).remove(7));
        assert!(own.dispute(&other) && other.dispute(&own) && !own.dispute(&other));
        for (copy, last) in [(&mut own, 100), (&mut other, 300)] {
            (9..=last)
                .for_each(|n| copy.begin(7, Reign { begins: Place { term: n, position: n }, nonce: last }));
        }
        assert!(own.contradicts(&other) && other.contradicts(&own));
        let message = Message::Lineage(own);
        assert_eq!(Message::decode_exact(&message.to_vec()), Ok(message));
    }

    #[test]
    fn it_keeps_the_newest_reigns_and_none_from_before_a_recovery() {
        let mut own = Lineage::default();
        (1..=100).for_each(|n| own.begin(7, Reign { begins: Place { term: n, position: n }, nonce: n }));
        let message = Message::Lineage(own.clone());
        assert_eq!(Message::decode_exact(&message.to_vec()), Ok(message));
        assert!(own.reigns.iter().map(|it| it.nonce).eq(37..=100));
        assert!(own.reach(8, Place { term: 100, position: 100 }, None) && own.reigns.is_empty());
    }
}
