//! Members may go on with their work while they log that something is wrong with the program itself, or bury all else under one warning. No other rule reads the log.

use std::collections::{BTreeMap, VecDeque};

use net_proto::time::Duration;

use crate::checkers::{Broken, Checker, Seen, Wants};
use crate::grammar::work::ms;
use crate::journal;
use crate::world::World;

/// No fault and no call of a scenario gives cause for a line with these words.
const NEVER: [&str; 3] =
    ["a message that cannot be read", "has too many marks", "the ledger does not balance"];
/// A node may log the same line so often,
const OFTEN: usize = 40;
/// and the same words with any fields so often,
const OFTEN_ALIKE: usize = 400;
/// in this time.
const WHILE: Duration = ms(10_000);

/// From now on the run fails for such a line.
pub(in crate::grammar) fn watch(world: &mut World) {
    journal::listen();
    world.check(Complaints::default());
}

/// When a node has logged a line of late.
#[derive(Default)]
struct Complaints(BTreeMap<(u32, String), VecDeque<Duration>>);

impl Checker for Complaints {
    fn name(&self) -> &'static str {
        "replicas"
    }

    fn wants(&self) -> Wants {
        Wants::NOTES
    }

    fn see(&mut self, at: Duration, seen: &Seen<'_>) -> Result<(), Broken> {
        let Seen::Logged { node, message, fields, .. } = *seen else { return Ok(()) };
        if NEVER.iter().any(|words| message.contains(words)) {
            return Err(Broken::at(node, format!("logged: {message} {fields}")));
        }
        for (line, most) in [(format!("{message} {fields}"), OFTEN), (message.to_string(), OFTEN_ALIKE)] {
            let times = self.0.entry((node, line)).or_default();
            times.retain(|time| *time + WHILE > at);
            times.push_back(at);
            if times.len() > most {
                return Err(Broken::at(
                    node,
                    format!("logged: over {most} times in {WHILE:?}: {message} {fields}"),
                ));
            }
        }
        Ok(())
    }
}
