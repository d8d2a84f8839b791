//! A later term stands in for that of damaged records if a member has forgotten theirs. Another member may still know it.

use net_sim::plan::DiskFault;

use crate::common::machines::{Machines, id};
use crate::common::tally::{KEEP, RECORD};
use crate::common::{MS, secs};
use crate::forgotten_terms::until_term;
use crate::holes::{damage, elect, put};
use crate::mended::{LOG, read, write};

const TRIMMER: u32 = 0;
const CURRENT: u32 = 1;
const LAGGING: u32 = 2;
const NEW: u32 = 3;

/// Both archives have lost one record, and the current one a second one. The other is far, and thousands of terms behind as its disk is full.
#[test]
fn a_new_archive_takes_records_of_an_earlier_term_behind_a_stand_in() {
    let delay = |a, b| if [a, b].contains(&NEW) && [a, b].contains(&LAGGING) { 40 * MS } else { MS };
    let mut all = Machines::apart(&[""; 4], delay);
    let voters = [TRIMMER, CURRENT, LAGGING].map(id);
    all.open([TRIMMER], |log| log.voters(voters).keep(KEEP / 4));
    all.open([CURRENT, LAGGING], |log| log.voters(voters));
    elect(&mut all, TRIMMER);
    let mut whole = write(&mut all, TRIMMER, 3);
    put(&mut all, TRIMMER, "lost by both");
    whole.extend(write(&mut all, TRIMMER, 3));
    whole.push(put(&mut all, TRIMMER, "lost by one"));
    whole.extend(write(&mut all, TRIMMER, 10));
    all.run_for(secs(5));
    all.crash(LAGGING);
    // More than a full copy takes into its memory.
    for _ in 0..(12 << 20) / RECORD.len() / 200 + 1 {
        whole.extend(write(&mut all, TRIMMER, 200));
    }
    until_term(&mut all, [TRIMMER, CURRENT], 2_070);
    elect(&mut all, TRIMMER);
    whole.extend(write(&mut all, TRIMMER, 200));

    all.crash(CURRENT);
    damage(&mut all, CURRENT, b"lost by both");
    damage(&mut all, CURRENT, b"lost by one");
    damage(&mut all, LAGGING, b"lost by both");
    all.start(CURRENT);
    all.open([CURRENT], |log| log.existing());
    elect(&mut all, TRIMMER);
    // It opens before it hears the others, and then has no room for anything.
    all.world.partition(&[LAGGING], &[TRIMMER, CURRENT, NEW], true);
    all.start(LAGGING);
    all.open([LAGGING], |log| log.existing());
    all.run_for(secs(3));
    all.world.disk(LAGGING, LOG).worsen(0, &DiskFault::Full);
    all.world.partition(&[LAGGING], &[TRIMMER, CURRENT, NEW], false);
    all.run_for(secs(30));

    all.open([NEW], |log| log.existing());
    all.run_for(secs(200));
    all.world.disk(LAGGING, LOG).mend(0);
    all.run_for(secs(60));
    assert_eq!(read(&mut all, NEW, &whole), whole);
}
