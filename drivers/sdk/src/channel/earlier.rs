//! Where a subscription stood in earlier times of a channel.
//!
//! The time of a durable channel comes back after the name was opened in memory in between. Its publisher then sends all that it keeps, as
//! it cannot know what a reader had. Nor does a reader know which times are durable, so it remembers the latest few.

use net_proto::bus::Position;
use net_proto::bus::mesh::Part;

/// So many times of a channel are remembered.
const MOST: usize = 8;

/// The last position in each time that was left, the latest last.
#[derive(Debug, Default)]
pub(super) struct Earlier(Vec<Position>);

impl Earlier {
    /// The reader has left a time, in which it stood there.
    pub fn put(&mut self, at: Position) {
        // It may not have got as far as before.
        let at = Position::new(at.major, at.minor.max(self.had(at.major)));
        if at.minor == 0 {
            return;
        }
        self.0.retain(|it| it.major != at.major);
        self.0.push(at);
        if self.0.len() > MOST {
            self.0.remove(0);
        }
    }

    pub fn positions(&self) -> &[Position] {
        &self.0
    }

    /// Up to which minor position it had a time; 0: nothing of it.
    pub fn had(&self, major: u64) -> u64 {
        self.0.iter().find(|it| it.major == major).map_or(0, |it| it.minor)
    }

    /// Leaves out what the reader had, or heard of as lost. The loss with which a time begins stays.
    pub fn leave_out(&self, part: &mut Part) {
        part.lost = part.lost.filter(|(from, to)| from.major != to.major || to.minor > self.had(to.major));
        for (at, run) in &mut part.runs {
            if let Some(before) = self.had(at.major).checked_sub(at.minor) {
                let skip = u32::try_from(before.saturating_add(1)).unwrap_or(u32::MAX).min(run.len());
                *run = run.part(skip, u32::MAX, usize::MAX);
                at.minor = at.minor.saturating_add(skip.into());
            }
        }
        part.runs.retain(|(_, run)| !run.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_furthest_position_is_kept_of_each_of_the_latest_times() {
        let mut earlier = Earlier::default();
        for major in 1..=MOST as u64 {
            earlier.put(Position::new(major, 7));
        }
        for (major, minor) in [(1, 3), (20, 0), (21, 5)] {
            earlier.put(Position::new(major, minor));
        }
        assert_eq!([1, 2, 3, 20, 21].map(|major| earlier.had(major)), [7, 0, 7, 0, 5]);
    }
}
