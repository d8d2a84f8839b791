//! What the reference has published, heard and was answered, and what the hosts run. It outlives their crashes.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use net_proto::identity::EntityId;
use net_proto::time::Duration;
use net_sdk::daemon::{DaemonId, Health};

use super::reigns::Reigns;
use crate::checkers::{Broken, Checker, Seen, Wants};

pub(super) const COPIED: &str = "a target has a copy of a daemon";
pub(super) const FROZEN: &str = "a daemon is frozen for a move";
pub(super) const GIVEN: &str = "a daemon is given away";
pub(super) const MOVED: &str = "a daemon has moved";
pub(super) const FORCED: &str = "a daemon is forced";
/// Those that faults wait for.
pub(super) const MOMENTS: [&str; 5] = [COPIED, FROZEN, GIVEN, MOVED, FORCED];

/// A rule holds, or how it is broken.
pub(super) type Verdict = Result<(), String>;

#[derive(Debug, Default)]
pub(super) struct Book {
    pub ids: Vec<EntityId>,
    pub daemon: Option<DaemonId>,
    /// Nothing is published or moved any more.
    pub is_over: bool,
    /// The numbers from 1 up to this one were published.
    pub published: u64,
    heard: BTreeSet<u64>,
    /// Calls that were answered, those that may have run, and the last answer.
    pub answers: u64,
    pub unsure: u64,
    answer: u64,
    pub moves: u64,
    /// By node: the names of the replicas that it runs.
    pub replicas: Vec<Vec<String>>,
    /// What went wrong last without breaking a rule.
    pub error: Option<String>,
    pub broken: Option<Broken>,
    pub standby: Tallied,
    pub reigns: Reigns,
    /// By node: how many faults let its disk fail now. Anything may fail there then, and the machine restarts afterwards.
    pub failing: Vec<u32>,
}

/// What the reference has seen of the counter with a standby.
#[derive(Debug, Default)]
pub(super) struct Tallied {
    /// The totals up to this one were heard.
    pub heard: u64,
    /// Calls that were answered, those that may have run, and the last answer.
    pub answers: u64,
    pub unsure: u64,
    answer: u64,
    /// At that answer.
    pub is_healthy: bool,
}

impl Tallied {
    pub fn hears(&mut self, count: u64, sum: u64) -> Verdict {
        self.heard += 1;
        if count == self.heard && sum == count * (count + 1) / 2 {
            Ok(())
        } else {
            Err(format!("standby: total {} is said as {count} with the sum {sum}", self.heard))
        }
    }

    /// A call that was given up may count at any later time, but only once.
    pub fn is_answered(&mut self, calls: u64, health: Health) -> Verdict {
        self.answers += 1;
        let possible = self.answer + 1..=self.answers + self.unsure;
        (self.answer, self.is_healthy) = (calls, health == Health::Healthy);
        if possible.contains(&calls) {
            Ok(())
        } else {
            Err(format!("standby: call {calls} is not among {possible:?}"))
        }
    }
}

impl Book {
    /// The name of each group, and its size. Each host has room for one replica, and there are as many.
    pub fn groups(&self) -> [(&'static str, usize); 2] {
        [("many", self.ids.len().saturating_sub(2)), ("one", 1)]
    }

    /// The counter says that it has had so many numbers, with this sum.
    pub fn hears(&mut self, count: u64, sum: u64) -> Verdict {
        if count > self.published || sum != count * (count + 1) / 2 {
            return Err(format!(
                "once: {sum} is not the sum of the first {count} of {} events",
                self.published
            ));
        }
        if self.heard.insert(count) { Ok(()) } else { Err(format!("once: total {count} is said twice")) }
    }

    /// The counter says that it has had so many calls.
    pub fn is_answered(&mut self, calls: u64) -> Verdict {
        self.answers += 1;
        let possible = self.answers.max(self.answer + 1)..=self.answers + self.unsure;
        self.answer = calls;
        if possible.contains(&calls) {
            Ok(())
        } else {
            Err(format!("one: call {calls} is not among {possible:?}"))
        }
    }

    /// A host runs these replicas now.
    pub fn runs(&mut self, node: u32, names: Vec<String>) -> Verdict {
        let verdict =
            if names.len() > 1 { Err(format!("room: it has one place, and runs {names:?}")) } else { Ok(()) };
        self.replicas[node as usize] = names;
        verdict
    }

    /// Something has failed on a machine.
    pub fn fails(&mut self, node: u32, what: String) -> Verdict {
        if self.failing[node as usize] == 0 {
            return Err(what);
        }
        self.error = Some(what);
        Ok(())
    }

    pub fn has_heard_all(&self) -> bool {
        self.heard.len() as u64 == self.published
    }

    pub fn has_whole_groups(&self) -> bool {
        let running = |name: &str| self.replicas.iter().flatten().filter(|it| *it == name).count();
        self.groups().into_iter().all(|(name, wanted)| running(name) == wanted)
    }
}

/// Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Truth(Arc<Mutex<Book>>);

impl Truth {
    pub fn new(ids: Vec<EntityId>) -> Self {
        let (replicas, failing) = (vec![Vec::new(); ids.len()], vec![0; ids.len()]);
        Self(Arc::new(Mutex::new(Book { ids, replicas, failing, ..Book::default() })))
    }

    pub fn book(&self) -> MutexGuard<'_, Book> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Display for Truth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let book = self.book();
        let Book { published, heard, answers, unsure, moves, replicas, error, reigns, .. } = &*book;
        let missing = (1..=*published).find(|count| !heard.contains(count));
        write!(
            f,
            "{moves} moves; {published} published, first total not heard {missing:?}; {answers} answers, {unsure} unsure; \
             replicas {replicas:?}; last error {error:?}\n{reigns:?}"
        )
    }
}

impl Checker for Truth {
    fn name(&self) -> &'static str {
        "daemons"
    }

    fn wants(&self) -> Wants {
        Wants::NOTES
    }

    fn see(&mut self, _at: Duration, _seen: &Seen<'_>) -> Result<(), Broken> {
        self.book().broken.clone().map_or(Ok(()), Err)
    }
}
