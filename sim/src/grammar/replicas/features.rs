//! What only some seeds have, so that a campaign can begin with a few that have all of it.

use super::work::{LARGE, Work};

/// Those of a seed.
pub fn features(seed: u64, nodes: u32) -> Vec<String> {
    let work = Work::draw(seed, nodes);
    let flags = [
        ("few voters", work.least < 3),
        ("large records", work.size == LARGE),
        ("heavy state", work.is_heavy),
        ("repeats", work.repeats),
        ("hunt", work.hunts),
        ("regrouping", work.regroups),
        ("operator", work.is_tended),
        ("learner", work.learner.is_some()),
        ("split", work.is_split),
        ("archive", work.archive.is_some()),
        ("visits", work.visits),
        ("remote orders", work.orders_remotely()),
        ("workers", work.has_workers),
        ("discards", work.discards),
        ("bare member", work.bare.is_some()),
        ("absence", work.has_absence()),
        ("loaded leader", work.loads_leader()),
        ("stop amid a write", work.stops_amid_write()),
        ("held states", work.holds_states()),
        ("early readers", work.has_early_readers()),
        ("nap", work.naps()),
        ("doubt", work.doubts()),
        ("blink", work.blinks()),
        ("stumble", work.stumbles()),
        ("crowd", work.is_crowded()),
        ("missed founder", work.misses_founder()),
        ("ruins", work.has_ruins()),
        ("annex", work.has_annex()),
        ("recovery", work.recovers().is_some()),
        ("damaged snapshots of a database", work.meets_damaged_snapshots() && work.is_stacked),
        ("scarce snapshots", work.ends_scarce()),
        ("dawdling", work.dawdles),
        ("haste", work.is_hasty),
        ("many calls", work.calls == 100),
        ("names left out", work.names_left_out()),
        ("asked twice", work.asks_twice()),
        ("nearby", work.reads_nearby()),
    ];
    let flags =
        flags.into_iter().filter(|(_, has)| *has).map(|(name, _)| format!("{name}, trims: {}", work.trims));
    let trial = work.trial.map(|it| format!("{it:?}"));
    flags.chain(trial).chain(work.latecomers().map(|it| format!("{it:?}"))).collect()
}
