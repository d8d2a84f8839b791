//! A daemon with a standby is told or asked far more at once than may wait for it, or than a link carries in a moment.

use net_sdk::daemon::{Cx, Daemon, Event, Standby};
use net_sdk::rt;
use net_sim::LinkConfig;
use net_sim::keyed::mix;
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

const SIZE: usize = 50_000;
const EACH: u64 = 184;

/// Counts what it is told of that size.
#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl Daemon for Count {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        self.0 += u64::from(matches!(event, Event::Told(bytes) if bytes.len() == SIZE));
        cx.answer(&self.0);
    }
}

#[test]
fn hundreds_of_large_tells_at_once_wait_for_their_turn_and_count_once() {
    let mut all = Machines::seeded(3, &[""; 3], |a, b| (1 + mix(3 ^ u64::from(a * 9 + b)) % 25) as u32 * MS);
    let begun =
        [0, 1, 2].map(|at| all.begin(at, all.node(at).host::<Count>("count").serves().standby(3).spawn()));
    let members = begun.map(|later| all.end(&later).unwrap());
    let told = [0, 1, 2].map(|at| {
        let member = members[at as usize].clone();
        all.begin(at, async move {
            let tell = |size, limit| {
                let member = member.clone();
                rt::spawn(async move { rt::timeout(limit, member.tell_bytes(vec![7; size])).await })
            };
            // Those that are given up keep nobody waiting.
            (0..EACH).for_each(|_| drop(tell(SIZE / 10, MS)));
            let (tells, mut failed): (Vec<_>, _) = ((0..EACH).map(|_| tell(SIZE, secs(60))).collect(), 0);
            for told in tells {
                failed += u64::from(!matches!(told.await, Ok(Ok(Ok(())))));
            }
            failed
        })
    });
    assert_eq!(told.map(|later| all.end(&later)), [0; 3], "tells that failed");
    let member = members[0].clone();
    assert_eq!(all.on(0, async move { member.call::<u64>(&()).await }), Ok(3 * EACH));
    let records = members[0].status().committed;
    assert!(records < 1_500, "{records} records: most were appended in vain");
}

/// Answers with as many letters as it is asked for.
#[derive(Default, Serialize, Deserialize)]
struct Wordy;

impl Daemon for Wordy {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        cx.answer(&"x".repeat(event.json().unwrap_or(0)));
    }
}

/// Machines 0 to 2 are members that keep so much, and 3 is none. The number is that of the leader.
fn three<D: Daemon>(keep: u64) -> (Machines, [Standby; 3], u32) {
    let mut all = Machines::apart(&[""; 4], |_, _| 5 * MS);
    let begun = [0, 1, 2].map(|at| {
        let like = all.node(at).host::<D>("it").serves().standby(3);
        all.begin(at, like.voters([0, 1, 2].map(id)).keep(keep).spawn())
    });
    let members = begun.map(|later| all.end(&later).unwrap());
    all.run_for(secs(3));
    let leader = members.iter().position(Standby::is_here).unwrap() as u32;
    (all, members, leader)
}

/// A link that carries `SIZE` bytes in 0.4 s.
fn slow() -> LinkConfig {
    LinkConfig::delay(5 * MS).with_rate(1_000_000, 30_000)
}

#[test]
fn a_call_by_id_has_all_its_time_while_its_member_leads() {
    let (mut all, members, leader) = three::<Wordy>(16 << 20);
    all.world.set_links(leader, 3, &slow());
    let daemon = all.node(3).daemon(members[0].id());
    all.on(3, async move {
        assert_eq!(daemon.call_bytes(vec![b' '; 8 * SIZE]).await.map(|it| it.len()), Ok(2));
        assert_eq!(daemon.call::<String>(&(8 * SIZE)).await.map(|it| it.len()), Ok(8 * SIZE));
    });
}

#[test]
fn large_answers_to_many_calls_at_once_are_not_forgotten_before_they_are_given() {
    let (mut all, members, leader) = three::<Wordy>(16 << 20);
    let calls = [(); 40].map(|()| {
        let member = members[leader as usize].clone();
        all.begin(leader, async move { member.call::<String>(&(6 * SIZE)).await.is_ok() })
    });
    assert_eq!(calls.iter().filter(|later| !all.end(later)).count(), 0, "calls that failed");
}

#[test]
fn tells_that_are_given_up_count_for_their_member_while_they_are_on_their_way() {
    let (mut all, members, leader) = three::<Count>(32 * SIZE as u64);
    for other in (0..3).filter(|at| *at != leader) {
        all.world.set_links(leader, other, &slow());
    }
    let member = members[leader as usize].clone();
    all.on(leader, async move {
        for _ in 0..40 {
            assert!(rt::timeout(MS, member.tell_bytes(vec![7; SIZE])).await.is_err());
        }
        assert_eq!(member.call::<u64>(&()).await, Ok(1));
    });
}
