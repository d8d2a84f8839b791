//! The clocks of a node. The monotonic one has an offset that is new in every life, a drift, jumps ahead, and never
//! goes back while the node lives. The wall clock is wrong by a drawn time in every life, and may be set.

use net_proto::time::Duration;

use crate::keyed::{Domain, below, draw};

/// Nothing on a machine's first reading is special.
const START: u64 = 1_000_000_000;
/// What a wall clock that is right says at the start of every world, since 1970: 2026-01-01.
pub const EPOCH: Duration = Duration::from_secs(1_767_225_600);

/// Maps world time to a node's time, piece by piece.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Clock {
    /// World time at which the present piece began,
    since: u64,
    /// and what the clock read then.
    base: u64,
    ppm: i32,
    /// Nanoseconds that the wall clock is ahead.
    ahead: i64,
    /// So many of them stay in later lives.
    lasting: i64,
}

impl Clock {
    /// The clocks of the life `life` of `place`, which begins at a world time.
    pub fn boot(seed: u64, place: u32, life: u32, world: u64) -> Self {
        let drawn = |what: u64| draw(seed, Domain::Clock, u64::from(place), u64::from(life) << 2 | what);
        // From a millisecond to more than an hour, evenly over orders of magnitude.
        let wrong = 1_000_000i64 << below(drawn(1), 23);
        let ahead = if drawn(2) & 1 == 0 { wrong } else { -wrong };
        Self { since: world, base: START + below(drawn(0), 1 << 40), ppm: 0, ahead, lasting: 0 }
    }

    /// The same crystal in the next life.
    pub fn reboot(&mut self, seed: u64, place: u32, life: u32, world: u64) {
        let new = Self::boot(seed, place, life, world);
        let ahead = new.ahead.saturating_add(self.lasting);
        *self = Self { ppm: self.ppm, ahead, lasting: self.lasting, ..new };
    }

    /// The same with a wall clock that is right.
    pub const fn right(self) -> Self {
        Self { ahead: 0, ..self }
    }

    /// What the wall clock says at a world time, since 1970.
    pub fn wall(&self, world: u64) -> Duration {
        let right = EPOCH + Duration::from_nanos(world);
        let by = Duration::from_nanos(self.ahead.unsigned_abs());
        if self.ahead < 0 { right.saturating_sub(by) } else { right + by }
    }

    /// Sets the wall clock forward or back by nanoseconds.
    pub const fn set_wall(&mut self, by: i64) {
        self.ahead = self.ahead.saturating_add(by);
    }

    /// The same for all later lives, too, as on a machine that has the wrong time zone.
    pub const fn set_wall_for_good(&mut self, by: i64) {
        self.set_wall(by);
        self.lasting = self.lasting.saturating_add(by);
    }

    /// What the clock reads at a world time.
    pub fn read(&self, world: u64) -> u64 {
        self.base.saturating_add(drifted(world.saturating_sub(self.since), self.ppm))
    }

    /// The first world time at which it reads at least `local`.
    pub fn world_time(&self, local: u64) -> u64 {
        let target = local.saturating_sub(self.base);
        if self.ppm == 0 {
            return self.since.saturating_add(target);
        }
        let scaled = u128::from(target) * 1_000_000 / (1_000_000 + i128::from(self.ppm)) as u128;
        // Never, for a clock that is slow and a time that is at the end of all.
        let Ok(ahead) = u64::try_from(scaled) else { return u64::MAX };
        let mut ahead = ahead.saturating_sub(2);
        while drifted(ahead, self.ppm) < target {
            ahead += 1;
        }
        self.since.saturating_add(ahead)
    }

    /// Goes on from `world` at another speed.
    pub fn set_drift(&mut self, world: u64, ppm: i32) {
        self.base = self.read(world);
        self.since = world;
        self.ppm = ppm;
    }

    /// Is ahead by so much more.
    pub const fn jump(&mut self, by: u64) {
        self.base = self.base.saturating_add(by);
    }
}

fn drifted(span: u64, ppm: i32) -> u64 {
    if ppm == 0 {
        return span;
    }
    let span = i128::from(span);
    u64::try_from(span + span * i128::from(ppm) / 1_000_000).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_never_goes_back_and_both_ways_agree() {
        let mut clock = Clock::boot(1, 2, 1, 0);
        let (mut last, mut world) = (0, 0);
        for step in 0..1_000u64 {
            world += 1 + crate::keyed::mix(step) % 1_000_000_000;
            match step % 4 {
                0 => clock.set_drift(world, (step as i32 % 400) - 200),
                1 => clock.jump(step * 1_000_003),
                _ => {}
            }
            let local = clock.read(world);
            assert!(local >= last);
            last = local;
            let due = local + 12_345_678;
            let at = clock.world_time(due);
            assert!(clock.read(at) >= due && clock.read(at - 1) < due, "step {step}");
        }
        clock.set_drift(world, -200);
        assert_eq!(clock.world_time(u64::MAX), u64::MAX);
    }

    #[test]
    fn a_life_has_clocks_of_its_own_and_the_same_crystal() {
        let (mut back, mut wrong) = (0, 0);
        for place in 0..100 {
            let mut clock = Clock::boot(1, place, 1, 0);
            clock.set_drift(0, 100);
            let (then, wall) = (clock.read(5_000_000_000), clock.wall(5_000_000_000));
            clock.reboot(1, place, 2, 5_000_000_000);
            back += u32::from(clock.read(5_000_000_000) < then);
            wrong += u32::from(clock.wall(5_000_000_000) < wall);
            assert_eq!(clock.read(6_000_000_000) - clock.read(5_000_000_000), 1_000_100_000);
        }
        assert!((20..80).contains(&back) && (20..80).contains(&wrong), "{back} {wrong}");
    }

    #[test]
    fn only_what_was_set_for_good_outlasts_a_life() {
        let mut clock = Clock::boot(1, 2, 1, 0);
        clock.set_wall(5_000);
        clock.set_wall_for_good(3_000);
        for life in 2..4 {
            clock.reboot(1, 2, life, 7);
            assert_eq!(clock.wall(7) - Clock::boot(1, 2, life, 7).wall(7), Duration::from_nanos(3_000));
        }
    }

    #[test]
    fn a_wall_clock_is_set_both_ways_and_nothing_else_notices() {
        let mut clock = Clock::boot(1, 2, 1, 0);
        let (read, wall) = (clock.read(7), clock.wall(7));
        clock.set_wall(-3_000);
        assert_eq!(wall - clock.wall(7), Duration::from_nanos(3_000));
        clock.set_wall(5_000);
        assert_eq!((clock.wall(7) - wall, clock.read(7)), (Duration::from_nanos(2_000), read));
    }
}
