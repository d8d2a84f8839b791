//! A daemon with a standby comes to a node that can run it, past those whose code is too old or that do not get its events.

use std::time::Duration;

use net_sdk::daemon::{Cx, Daemon, DaemonError, Event, Failure, Health, Host, Refusal, Spawning, Standby};
use net_sdk::fold::Old;
use net_sdk::{Guard, Right, rt};
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id, identity};
use crate::common::{MS, secs};

/// Counts what it is told and reads. If it is told `true`, it says so under the name of its version.
#[derive(Default, Serialize, Deserialize)]
struct Count<const V: u8>(u64);

impl<const V: u8> Daemon for Count<V> {
    const VERSION: u8 = V;

    fn migrate(old: Old<'_>) -> Option<Self> {
        old.read().filter(|_| old.version() < V).map(Self)
    }

    fn handle(&mut self, cx: &mut Cx, event: Event) {
        self.0 += u64::from(matches!(event, Event::Told(_) | Event::Published(_)));
        if matches!(event.json(), Ok(true)) {
            cx.emit(&format!("v{V}"), &self.0);
        }
        cx.answer(&self.0);
    }
}

type How<const V: u8> = fn(Spawning<Count<V>>) -> Spawning<Count<V>>;

/// Spawns it on these machines together.
fn spawn<const V: u8, const N: usize>(all: &mut Machines, places: [u32; N], how: How<V>) -> [Standby; N] {
    let begun = places.map(|place| {
        let like = how(all.node(place).host::<Count<V>>("count").serves()).standby(3);
        all.begin(place, async { like.spawn().await.expect("it is a member") })
    });
    begun.map(|later| all.end(&later))
}

fn hosting<const V: u8>(all: &mut Machines, place: u32) -> Host {
    let hosting = all.node(place).hosts::<Count<V>>();
    all.on(place, async { hosting.await.expect("it hosts") })
}

/// The member on a machine has a voter run it.
fn lead(all: &mut Machines, place: u32, count: &Standby, voter: u32) {
    let count = count.clone();
    all.on(place, async move { count.move_to(id(voter)).await.expect("it can run it") });
    all.run_for(secs(1));
}

/// The member on a machine gets the second version of the code, and writes a state in which the count is 1.
fn update(all: &mut Machines, place: u32, count: Standby) -> Standby {
    all.on(place, async move { count.stop().await.expect("it was well") });
    let [count] = spawn::<2, 1>(all, [place], |it| it);
    lead(all, place, &count, place);
    let same = count.clone();
    all.on(place, async move { same.tell(&()).await.expect("it is committed") });
    all.run_for(secs(1));
    count
}

fn ask(all: &mut Machines, place: u32, count: &Standby) -> Result<u64, DaemonError> {
    let count = count.clone();
    all.on(place, async move { count.call(&()).await })
}

/// The first three machines, in the order of their ids.
fn by_id() -> [u32; 3] {
    let mut places = [0, 1, 2];
    places.sort_by_key(|place| id(*place));
    places
}

#[test]
fn members_with_older_code_do_not_take_the_lead_from_each_other_while_a_newer_one_waits() {
    let mut all = Machines::apart(&[""; 3], |_, b| if b == 2 { 40 * MS } else { MS });
    let [_first, _second, count] = spawn::<1, 3>(&mut all, [0, 1, 2], |it| it);
    let _count = update(&mut all, 2, count);
    all.crash(2);
    all.run_for(secs(150));
    all.start(2);
    let [count] = spawn::<2, 1>(&mut all, [2], |it| it);
    all.run_for(secs(25));
    assert_eq!(ask(&mut all, 2, &count), Ok(1));
}

#[test]
fn a_leader_that_is_held_as_its_code_is_older_than_the_settings_hands_over() {
    let mut all = Machines::new(&[""; 3]);
    let [count, _second, third] = spawn::<1, 3>(&mut all, [0, 1, 2], |it| it.publishes("v1"));
    lead(&mut all, 0, &count, 0);
    all.on(2, async move { third.stop().await.expect("it was well") });
    let [newer] = spawn::<2, 1>(&mut all, [2], |it| it.publishes("v2"));
    all.on(0, async move {
        count.tell(&true).await.expect("it is committed");
        rt::sleep(secs(20)).await;
        assert_eq!(count.call::<u64>(&()).await, Ok(1));
    });
    assert_eq!(newer.status().leader, Some(id(2)));
}

#[test]
fn of_each_node_it_is_told_why_it_does_not_run_the_daemon() {
    let mut all = Machines::new(&[""; 7]);
    let voters = spawn::<1, 3>(&mut all, [0, 1, 2], |it| it);
    let (_spare, _fit) = (spawn::<1, 1>(&mut all, [3], |it| it), hosting::<1>(&mut all, 4));
    let _full = all.on(5, all.node(5).hosts::<Count<1>>().room(0).into_future());
    all.run_for(secs(5));
    let daemon = all.node(6).daemon(voters[0].id());
    let why = all.on(6, async move { daemon.why().await }).unwrap();
    let of = |place| why.iter().find(|(node, _)| *node == id(place)).expect("it is listed").1.clone();
    let says = |place, words| of(place).is_err_and(|why: Failure| why.to_string().contains(words));
    assert!(why.len() == 7 && [0, 1, 2].into_iter().all(|place| of(place).is_ok()), "{why:?}");
    assert!(says(3, "no vote") && says(4, "only if a voter lacks"), "{why:?}");
    assert_eq!([of(5), of(6)], [Refusal::NoRoom("daemons".into()), Refusal::NoKind].map(|it| Err(it.into())));
}

/// The root gives rights to these nodes alone.
fn guard_all(all: &mut Machines, name: &'static str, rights: &[Right], by: &[u32]) {
    let (mesh, guard) = (all.node(0), by.iter().fold(Guard::new(rights.to_vec()), |it, by| it.by(id(*by))));
    all.on(0, async move { mesh.guard_all(&identity(99), name, guard).await.expect("it is the root") });
    all.run_for(secs(1));
}

/// The first machine is no member, and the third one leads.
fn reading(how: How<1>) -> (Machines, [Standby; 3]) {
    let mut all = Machines::rooted(5);
    guard_all(&mut all, "count", &[Right::Host], &[1, 2, 3, 4]);
    let members = spawn(&mut all, [1, 2, 3], how);
    lead(&mut all, 1, &members[0], 2);
    (all, members)
}

/// Publishes an event on the first machine, and keeps it for so long.
fn publish(all: &mut Machines, name: &'static str, time: Duration) {
    let mesh = all.node(0);
    all.begin(0, async move {
        let channel = mesh.channel(name).open().await.expect("it opens");
        channel.publish(name, &()).expect("there is room");
        rt::sleep(time).await;
    });
}

#[test]
fn a_leader_hands_over_that_may_not_see_its_publishers() {
    let (mut all, members) = reading(|it| it.reads("plant/*"));
    guard_all(&mut all, "plant/*", &[Right::See, Right::Read], &[1, 3]);
    publish(&mut all, "plant/7", secs(100));
    all.run_for(secs(20));
    assert_eq!(ask(&mut all, 1, &members[0]), Ok(1));
}

#[test]
fn a_leader_hands_over_that_is_refused_by_channels_which_are_soon_closed() {
    let (mut all, members) = reading(|it| it.reads("plant/*"));
    guard_all(&mut all, "plant/*", &[Right::Read], &[1, 3]);
    for _ in 0..10 {
        all.run_for(secs(5));
        publish(&mut all, "plant/7", 700 * MS);
    }
    all.run_for(secs(5));
    assert_eq!(ask(&mut all, 1, &members[0]), Ok(10));
}

#[test]
fn a_publisher_that_refuses_all_does_not_keep_the_lead_where_another_one_is_not_heard() {
    let (mut all, members) = reading(|it| it.reads("other/*").reads("plant/*"));
    let mesh = all.node(0);
    all.on(0, async move { mesh.guard("other/*", Guard::new([Right::Read])).await.expect("a name") });
    publish(&mut all, "other/7", secs(100));
    guard_all(&mut all, "plant/*", &[Right::Read], &[1, 3]);
    publish(&mut all, "plant/7", secs(100));
    all.run_for(secs(20));
    assert_eq!(ask(&mut all, 1, &members[0]), Ok(1));
}

#[test]
fn a_leader_hands_over_by_a_guard_that_all_have_set_for_themselves() {
    let (mut all, members) = reading(|it| it.reads("plant/*"));
    for place in 0..4 {
        let (mesh, guard) = (all.node(place), Guard::new([Right::Read]).by(id(1)).by(id(3)));
        all.on(place, async move { mesh.guard("plant/*", guard).await.expect("a name") });
    }
    all.run_for(secs(10));
    assert_eq!(members[0].status().leader, Some(id(2)), "nobody has refused it");
    publish(&mut all, "plant/7", secs(100));
    all.run_for(secs(20));
    assert_eq!(ask(&mut all, 1, &members[0]), Ok(1));
}

#[test]
fn a_recruit_that_a_publisher_refuses_as_a_guest_hands_over_to_the_patron() {
    let mut all = Machines::rooted(4);
    guard_all(&mut all, "count", &[Right::Host], &[1, 2, 3]);
    let _hosts = [2, 3].map(|place| hosting::<1>(&mut all, place));
    let [count] = spawn::<1, 1>(&mut all, [1], |it| it.reads("plant/*"));
    lead(&mut all, 1, &count, 2);
    let (mesh, guard) = (all.node(0), Guard::new([Right::Read]).by(id(1)));
    all.on(0, async move { mesh.guard("plant/*", guard).await.expect("a name") });
    publish(&mut all, "plant/7", secs(100));
    all.run_for(secs(20));
    assert_eq!(ask(&mut all, 1, &count), Ok(1));
}

#[test]
fn the_lead_stays_while_no_member_may_read_and_then_goes_to_a_spare_that_may() {
    let (mut all, members) = reading(|it| it.reads("plant/*"));
    guard_all(&mut all, "plant/*", &[Right::Read], &[4]);
    publish(&mut all, "plant/7", secs(200));
    let term = members[0].status().term;
    all.run_for(secs(10));
    assert_eq!(members[0].status().term, term);
    let [spare] = spawn::<1, 1>(&mut all, [4], |it| it.reads("plant/*"));
    all.run_for(secs(30));
    assert_eq!(ask(&mut all, 4, &spare), Ok(1));
}

#[test]
fn hosts_are_recruited_after_an_update_was_undone() {
    let mut all = Machines::new(&[""; 4]);
    let _newer = [1, 2].map(|place| hosting::<2>(&mut all, place));
    let _first = spawn::<2, 1>(&mut all, [0], |it| it);
    let _hosts = [1, 2].map(|place| {
        all.crash(place);
        all.start(place);
        hosting::<1>(&mut all, place)
    });
    let _idle = hosting::<1>(&mut all, 3);
    all.run_for(secs(10));
    all.crash(0);
    all.run_for(secs(60));
    let [count] = spawn::<1, 1>(&mut all, [1], |it| it);
    assert_eq!(all.on(1, async move { count.health() }), Health::Healthy);
}

#[test]
fn a_newer_host_is_recruited_although_an_older_spare_takes_the_free_vote() {
    for comes_after in [0, 40] {
        let mut all = Machines::new(&[""; 5]);
        let [count, _second, third] = spawn::<1, 3>(&mut all, [0, 1, 2], |it| it);
        let _spare = spawn::<1, 1>(&mut all, [3], |it| it);
        let _third = update(&mut all, 2, third);
        all.crash(2);
        all.run_for(secs(comes_after));
        let _host = hosting::<2>(&mut all, 4);
        all.run_for(secs(90));
        assert_eq!(ask(&mut all, 0, &count), Ok(1), "it came after {comes_after} s");
    }
}

/// The voter with the lowest id has older code, and the next one runs the daemon.
fn behind_an_older_one(all: &mut Machines) -> [Standby; 3] {
    let [_, leader, heir] = by_id();
    let [older, second, third] = spawn::<1, 3>(all, by_id(), |it| it);
    all.on(heir, async move { third.stop().await.expect("it was well") });
    let [third] = spawn::<2, 1>(all, [heir], |it| it);
    [older, update(all, leader, second), third]
}

#[test]
fn it_is_moved_away_past_a_voter_that_cannot_run_it() {
    let (mut all, [_, leader, heir]) = (Machines::new(&[""; 3]), by_id());
    let [_older, count, _third] = behind_an_older_one(&mut all);
    assert_eq!(all.on(leader, async move { count.move_away().await }), Ok(id(heir)));
}

#[test]
fn a_host_leaves_it_past_a_voter_that_cannot_run_it() {
    let (mut all, [_, leader, heir]) = (Machines::new(&[""; 3]), by_id());
    let [_older, _count, third] = behind_an_older_one(&mut all);
    let host = hosting::<2>(&mut all, leader);
    assert_eq!(all.on(leader, async move { host.leave().await }), Ok(()));
    assert_eq!(ask(&mut all, heir, &third), Ok(1));
}
