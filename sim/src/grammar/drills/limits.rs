//! A member waits for something that does not come. The guide says what that may cost.

use super::LENT;
use super::crew::{Crew, KEEP, Outcome, RECORDS, WATCH};
use super::tally::{Kind, OLD};
use crate::grammar::work::ms;
use crate::sometimes;

/// What the files with records take.
fn size(crew: &Crew, node: u32) -> u64 {
    let mut bytes = 0;
    crew.folder(node, RECORDS).find_synced(|name, file| {
        bytes += if name.starts_with('0') { file.len() as u64 } else { 0 };
        None::<()>
    });
    bytes
}

/// The leader holds on to snapshots or records for it, but only to as many as the guide says.
pub(super) fn lent(crew: &mut Crew) -> Outcome {
    const RECORD: u64 = 1 << 20;
    /// Beside that limit: the records since the last two snapshots, and files that are about to go.
    const MOST: u64 = (16 << 20) + 2 * KEEP + 6 * RECORD;
    crew.found(KEEP)?;
    crew.elects(2)?;
    if crew.case([false, true]) {
        crew.compute(&[1], OLD)?;
    }
    crew.cuts(3, true);
    crew.world.run_for(WATCH)?;
    crew.trim(&[1, 2])?;
    // Nothing of this leader waits in a lane, so it begins with a BASE.
    crew.elects(1)?;
    crew.folder(3, RECORDS).stall();
    crew.cuts(3, false);
    crew.world.run_for(2 * WATCH)?;
    let mut most = 0;
    for _ in 0..MOST / RECORD + 4 {
        crew.appends(1, Kind::Plain, RECORD as usize)?;
        crew.world.run_for(ms(200))?;
        most = most.max(size(crew, 1));
        crew.holds(
            &format!("room: a leader keeps up to {MOST} bytes for a member, and has {most}"),
            most <= MOST,
        )?;
    }
    sometimes!(LENT, most > MOST / 2);
    crew.folder(3, RECORDS).go_on();
    crew.latest(3).map(drop)
}
