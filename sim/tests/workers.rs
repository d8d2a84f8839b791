//! Workers of whole nodes that go on for long.

use crate::common::machines::Machines;
use crate::common::secs;

#[test]
fn a_worker_that_began_many_groups_long_ago_begins_another_one() {
    let mut all = Machines::new(&["", ""]);
    let opening = all.node(1).channel("jobs");
    let _jobs = all.on(1, async { opening.open().await.unwrap() });
    all.run_for(secs(5));
    let begins = |all: &mut Machines, n: u32| {
        let joining = all.node(0).subscribe("jobs").group(format!("run {n}"));
        all.on(0, async { joining.await.unwrap().admitted() })
    };
    assert_eq!((0..129).filter(|n| begins(&mut all, *n).is_ok()).count(), 128);
    all.run_for(secs(3_601));
    begins(&mut all, 129).expect("one of them gives way");
}
