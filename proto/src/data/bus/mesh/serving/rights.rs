//! What peers may say beside their reads, and when it is looked at again who may have what.

use alloc::string::String;
use alloc::vec::Vec;

use super::super::store::Place;
use super::lending::SHARD;
use super::{Asked, Frame, MAX_OUT, Role, Served, Serving, Way, Why};
use crate::authority::{Pass, Right, covers};
use crate::identity::EntityId;
use crate::lane::Effects;
use crate::statement::Micros;
use crate::time::{Duration, Instant};

/// What somebody must be allowed to read who asks a log for a name or pattern: no more than all of the log.
pub(super) fn within<'a>(log: &'a str, name: &'a str) -> &'a str {
    if covers(name, log) { log } else { name }
}

/// The earlier of an expiry and that of an answer, if these have one.
pub(super) fn sooner(expiry: Option<Micros>, pass: Pass) -> Option<Micros> {
    if pass.until < expiry.unwrap_or(Micros::MAX) { Some(pass.until) } else { expiry }
}

/// Whether somebody may read these names of a log.
pub(super) fn may_read(
    fx: &dyn Effects,
    who: &EntityId,
    log: &str,
    names: &[String],
    is_for_guest: bool,
) -> Result<Pass, Why> {
    let is_for_guest = is_for_guest && !planted!(GuestLetIn);
    let may = |name: &str| -> Result<Pass, Why> {
        let pass = fx.may(who, Right::Read, name).map_err(Why::NoGrant)?;
        if is_for_guest && !fx.leaves_open(Right::Read, name) { Err(Why::NotAllowed) } else { Ok(pass) }
    };
    // What ends first counts.
    let first = |all: Result<Pass, Why>, name: &String| -> Result<Pass, Why> {
        let (all, one) = (all?, may(within(log, name))?);
        Ok(if one.until < all.until { one } else { all })
    };
    // Names that are none of the log's have no events here, but where it ends says how much is written.
    let is_of_it = |name: &String| covers(log, name) || covers(name, log);
    match names.split_first().filter(|_| names.iter().any(is_of_it)) {
        None => may(log),
        Some((one, others)) => others.iter().fold(may(within(log, one)), first),
    }
}

/// A read that is over, and whose events may not have arrived: its reader needs the right until they have.
#[derive(Debug)]
pub(super) struct Over {
    pub names: Vec<String>,
    pub is_for_guest: bool,
    pub pass: Pass,
    /// The last message that had left by then. One more may have waited for room.
    sent: Option<u64>,
}

impl Over {
    /// `None`: it was never let in, or needed no right.
    pub fn of(asked: &mut Asked, sent: Option<u64>) -> Option<Self> {
        let pass = asked.pass?;
        Some(Self { names: core::mem::take(&mut asked.names), is_for_guest: asked.is_for_guest, pass, sent })
    }

    /// Most bytes that it takes.
    pub const fn cost(&self) -> usize {
        size_of::<Self>() * 2 + self.names.len() * 128
    }
}

impl Served {
    /// Whether something that was sent could still be taken back.
    pub(super) fn is_under_way(&self) -> bool {
        self.acked < self.sent || self.waits_beside
    }

    /// Forgets the reads that are over, and of which all has arrived.
    pub(super) fn drop_arrived(&mut self) {
        while !self.waits_beside && self.over.front().is_some_and(|read| read.sent < self.acked) {
            self.over.pop_front();
        }
    }
}

impl Serving {
    /// Whether something waits by now in the lane beside a way.
    pub fn waits_beside(&mut self, way: Way, waits: bool) {
        let Some(served) = self.ways.get_mut(&way) else { return };
        served.waits_beside = waits;
        served.drop_arrived();
        self.busy.extend(served.close.map(|_| way));
    }

    /// When the wall clock shows this time, by its last reading. It is rounded as the node does it: an answer must not hold any more then.
    fn instant_of(&self, time: Micros) -> Option<Instant> {
        let (then, unix) = self.disks.wall?;
        Some(then + Duration::from_micros(time.saturating_sub(unix / 1000)))
    }

    /// Before a flush, which waits only for those who were let in: a read may have only just come.
    pub fn check_busy(&mut self, fx: &dyn Effects) {
        self.busy().into_iter().for_each(|way| self.check(way, fx));
    }

    /// When the right of a reader may expire next.
    pub(super) fn expires_at(&self) -> Option<Instant> {
        self.instant_of(self.expiry?)
    }

    /// [Doubts](Self::doubt) if that time has come. The next one lies ahead: what is over is asked about again, and counts with its new end.
    pub(super) fn expire_rights(&mut self, now: Instant) {
        if self.expires_at().is_none_or(|at| at > now) {
            return;
        }
        let reads = self.ways.values().flat_map(|served| served.reads.values());
        let over = self.ways.values().flat_map(|served| &served.over).map(|read| read.pass);
        let lasts = |pass: &Pass| self.instant_of(pass.until).is_some_and(|at| at > now);
        self.expiry = reads.filter_map(|asked| asked.pass).chain(over).filter(lasts).fold(None, sooner);
        self.doubt();
    }

    /// Somebody may have lost a right: all are [looked at](Self::check), also those to whom nothing is to be sent. What waits on their lanes
    /// would reach them otherwise.
    pub fn doubt(&mut self) {
        let peers = self.ways.iter().filter(|(_, served)| served.peer.is_some());
        self.busy.extend(peers.map(|(way, _)| *way));
    }

    /// Whether whoever is behind a way may say this there. If not, it hears why. Who reads or writes was [looked at](Self::check) before.
    pub fn lets_say(&mut self, way: Way, frame: &Frame, fx: &dyn Effects) -> bool {
        let reads = |served: &&mut Served| {
            served.role == Role::Read && served.peer.is_some() && served.close.is_none()
        };
        let Some(served) = self.ways.get_mut(&way).filter(reads) else { return true };
        let may = |name: &str| fx.may(&served.who, Right::Read, within(&served.topic, name)).map(drop);
        let (call, answer) = match frame {
            // Where a log ends says how much is written there, and when.
            Frame::Ask { call } if !served.reads.values().any(|asked| asked.call == *call) => {
                (*call, may(served.topic.as_str()))
            }
            // Who had an event, and lost the right to it, would keep it from the others.
            Frame::Took { call, group, event, .. }
                if !served.reads.values().any(|asked| asked.is_in(*group)) =>
            {
                match self.groups.names(*group) {
                    [] => {
                        let wanted = self.topics.get(&served.topic).and_then(|topic| {
                            let found = topic.store.read(SHARD, &Place::before(*event, None), &[], 1, 1, 1);
                            let (_, run) = found.runs.first()?;
                            self.groups.wants(*group, run.name())
                        });
                        (*call, may(wanted.as_deref().unwrap_or(served.topic.as_str())))
                    }
                    names => (*call, names.iter().try_for_each(|name| may(name.as_str()))),
                }
            }
            _ => return true,
        };
        let Err(no) = answer else { return true };
        if served.out.len() >= MAX_OUT {
            served.close = Some(Why::Full);
        } else if call != 0 {
            served.out.push_back(Frame::Refused { call, why: Why::NoGrant(no) });
        }
        self.busy.insert(way);
        false
    }
}
