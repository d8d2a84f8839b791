//! The settings of a daemon with a standby are changed, and all of its members go by the same ones.

use net_sdk::channel::{Cursor, Item};
use net_sdk::daemon::{Cx, Daemon, DaemonError, Event, Health, Host, Spawning, Standby};
use net_sdk::fold::Old;
use net_sdk::{Guard, Right, rt};
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::secs;

/// Counts what it is told and reads. If that is a name, it publishes the count there.
#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl Daemon for Count {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        self.0 += u64::from(matches!(event, Event::Told(_) | Event::Published(_)));
        if let Ok(name) = event.json::<String>() {
            cx.emit(&name, &self.0);
        }
        cx.answer(&self.0);
    }
}

type How = fn(Spawning<Count>) -> Spawning<Count>;

/// Spawns it on these machines together.
fn spawn<const N: usize>(all: &mut Machines, hosts: [u32; N], how: How) -> [Standby; N] {
    let begun = hosts.map(|host| {
        let count = how(all.node(host).host::<Count>("count").serves()).standby(3);
        all.begin(host, async { count.spawn().await.expect("it is a member") })
    });
    begun.map(|later| all.end(&later))
}

/// The program of a machine ends, and begins again.
fn respawn(all: &mut Machines, host: u32, member: Standby, how: How) -> Standby {
    all.on(host, async move { member.stop().await.expect("it was well") });
    let [member] = spawn(all, [host], how);
    all.run_for(secs(2));
    member
}

fn hosting(all: &mut Machines, place: u32) -> Host {
    let hosting = all.node(place).hosts::<Count>();
    all.on(place, async { hosting.await.expect("it hosts") })
}

/// Has a voter run it, by the member on the first machine.
fn lead(all: &mut Machines, count: &Standby, host: u32) {
    let count = count.clone();
    all.on(0, async move { count.move_to(id(host)).await.expect("it votes") });
    all.run_for(secs(1));
}

/// Tells it a name there, and asks for its count.
fn tell(all: &mut Machines, count: &Standby, name: &'static str) -> Result<u64, DaemonError> {
    let count = count.clone();
    all.on(0, async move {
        count.tell(name).await?;
        count.call::<u64>(&()).await
    })
}

/// The first event under a name.
fn first_heard(all: &mut Machines, host: u32, name: &'static str) -> u64 {
    let mesh = all.node(host);
    all.on(host, async move {
        let mut items = mesh.subscribe(name).after(Cursor::default()).await.expect("it subscribes");
        loop {
            if let Item::Event(event) = items.next().await.expect("the mesh goes on") {
                break event.json::<u64>().expect("a number");
            }
        }
    })
}

#[test]
fn recruits_publish_read_and_obey_by_the_settings_of_a_later_spawn() {
    let mut all = Machines::new(&[""; 4]);
    let _hosts = [1, 2].map(|place| hosting(&mut all, place));
    let [count] = spawn(&mut all, [0], |it| it.operator(id(3)));
    lead(&mut all, &count, 1);
    let count = respawn(&mut all, 0, count, |it| it.reads("plant/*").publishes("new"));
    lead(&mut all, &count, 1);
    assert_eq!(tell(&mut all, &count, "new"), Ok(1));

    // Only recruits are left to serve the new channel.
    let (mesh, daemon) = (all.node(3), all.node(3).daemon(count.id()));
    all.on(0, async move { count.stop().await.expect("it was well") });
    assert_eq!(first_heard(&mut all, 3, "new"), 1);
    all.on(3, async move {
        let plant = mesh.channel("plant/*").open().await.expect("it opens");
        plant.publish("plant/7", &1).expect("there is room");
        rt::sleep(secs(5)).await;
        assert_eq!(daemon.call::<u64>(&()).await, Ok(2));
        assert_eq!(daemon.stop().await, Err(DaemonError::NotOperator));
    });
}

#[test]
fn a_spawn_on_a_recruit_changes_the_settings() {
    let mut all = Machines::new(&[""; 3]);
    let _hosts = [1, 2].map(|place| hosting(&mut all, place));
    let [count] = spawn(&mut all, [0], |it| it);
    lead(&mut all, &count, 0);
    let _recruit = spawn(&mut all, [1], |it| it.publishes("new"));
    assert_eq!(tell(&mut all, &count, "new"), Ok(1));
}

#[test]
fn an_old_member_that_restarts_does_not_undo_an_update_and_a_new_one_can() {
    let mut all = Machines::new(&[""; 4]);
    let (old, new): (How, How) = (|it| it.operator(id(3)), |it| it.publishes("new"));
    let [first, second, _third] = spawn(&mut all, [0, 1, 2], old);
    let first = respawn(&mut all, 0, first, new);
    let second = respawn(&mut all, 1, second, old);
    lead(&mut all, &first, 1);
    assert_eq!(tell(&mut all, &first, "new"), Ok(1));
    assert_eq!(second.terms().publishes, ["new"]);
    let obeys = |all: &mut Machines| {
        let daemon = all.node(3).daemon(second.id());
        all.on(3, async move { daemon.lines().await.err() })
    };
    assert_eq!(obeys(&mut all), Some(DaemonError::NotOperator));
    let _first = respawn(&mut all, 0, first, old);
    assert_eq!(obeys(&mut all), None);
}

#[test]
fn a_recruit_whose_code_needs_a_new_name_is_held_until_that_is_said() {
    let mut all = Machines::new(&[""; 3]);
    let _hosts = [1, 2].map(|place| hosting(&mut all, place));
    let [count] = spawn(&mut all, [0], |it| it);
    lead(&mut all, &count, 1);
    let same = count.clone();
    all.on(0, async move {
        assert!(same.call::<u64>("new").await.is_err(), "a call fails, and holds nothing up");
        assert_eq!(same.call::<u64>(&()).await, Ok(0));
        same.tell("new").await.expect("it is committed");
    });
    all.run_for(secs(5));
    let count = respawn(&mut all, 0, count, |it| it.publishes("new"));
    assert_eq!(tell(&mut all, &count, "new"), Ok(2));
    assert_eq!(first_heard(&mut all, 0, "new"), 1);
}

#[test]
fn members_lend_no_right_to_settings_whose_patron_lacks_it_and_keep_their_votes() {
    let mut all = Machines::new(&[""; 3]);
    let [count, _second, third] = spawn(&mut all, [0, 1, 2], |it| it);
    for place in [0, 1] {
        let (mesh, guard) = (all.node(place), Guard::new([Right::Host]));
        all.on(place, async move {
            mesh.guard("count", guard.by(id(0)).by(id(1)).by(id(2))).await.expect("a name");
            mesh.guard("vault", Guard::new([Right::Read]).by(id(0)).by(id(1))).await.expect("a name");
        });
    }
    let mesh = all.node(0);
    let _vault = all.on(0, async move {
        let vault = mesh.channel("vault").open().await.expect("it opens");
        vault.publish("vault", &1).expect("there is room");
        vault
    });
    let mesh = all.node(2);
    all.on(2, async move {
        let guard = Guard::new([Right::Host]).by(id(0)).by(id(1)).by(id(2));
        mesh.guard("count", guard).await.expect("a name");
    });
    let third = respawn(&mut all, 2, third, |it| it.reads("vault"));
    all.run_for(secs(10));
    let same = count.clone();
    all.on(0, async move { assert!(same.move_to(id(0)).await.is_err(), "it has taken over") });
    all.run_for(secs(10));
    let same = third.clone();
    all.on(2, async move {
        assert_eq!((same.is_here(), same.health()), (true, Health::Healthy));
        assert_eq!(same.call::<u64>(&()).await, Ok(0));
    });
    let _third = respawn(&mut all, 2, third, |it| it);
    lead(&mut all, &count, 0);
    all.on(0, async move { assert!(count.is_here()) });
}

#[test]
fn it_is_not_spawned_to_read_what_a_publisher_guards_while_everybody_may_keep_its_log() {
    let mut all = Machines::new(&[""; 2]);
    let mesh = all.node(1);
    let _plant = all.on(1, async move {
        mesh.guard("plant/*", Guard::new([Right::Read]).by(id(0))).await.expect("a name");
        mesh.channel("plant/*").open().await.expect("it opens")
    });
    all.run_for(secs(2));
    let like = all.node(0).host::<Count>("count").reads("plant/*").standby(3);
    let spawned = all.on(0, async { rt::timeout(secs(5), like.spawn()).await });
    let is_refused = matches!(&spawned, Ok(Err(DaemonError::Settings(why))) if why.contains("`Right::Host`"));
    assert!(is_refused, "{spawned:?}");
}

#[test]
fn recruits_stay_when_their_patron_loses_a_right_and_another_node_has_spawned_the_same() {
    let mut all = Machines::new(&[""; 3]);
    let _hosts = [1, 2].map(|place| hosting(&mut all, place));
    let _first = spawn(&mut all, [0], |it| it);
    let [second] = spawn(&mut all, [1], |it| it);
    all.run_for(secs(2));
    for place in [1, 2] {
        let (mesh, guard) = (all.node(place), Guard::new([Right::Host]).by(id(1)).by(id(2)));
        all.on(place, async move { mesh.guard("count", guard).await.expect("a name") });
    }
    all.run_for(secs(20));
    all.on(1, async move {
        assert_eq!(second.call::<u64>(&()).await, Ok(0));
        assert_eq!(second.terms().patron(), Some(id(1)));
    });
}

#[test]
fn a_spawn_that_cannot_open_its_channel_leaves_the_settings_as_they_were() {
    let mut all = Machines::new(&[""; 4]);
    let [count, _second, _third] = spawn(&mut all, [0, 1, 2], |it| it.publishes("old"));
    let mesh = all.node(3);
    let spawned = all.on(3, async move {
        let _open = mesh.channel("new").open().await.expect("it opens");
        mesh.host::<Count>("count").publishes("new").standby(3).spawn().await.map(drop)
    });
    assert!(matches!(spawned, Err(DaemonError::Settings(_))), "{spawned:?}");
    all.run_for(secs(2));
    assert_eq!(count.terms().publishes, ["old"]);
}

/// On these machines only those nodes have a right.
fn guard(all: &mut Machines, places: &[u32], name: &'static str, right: Right, by: &[u32]) {
    for &place in places {
        let (mesh, guard) = (all.node(place), by.iter().fold(Guard::new([right]), |it, by| it.by(id(*by))));
        all.on(place, async move { mesh.guard(name, guard).await.expect("a name") });
    }
}

#[test]
fn recruits_that_do_not_fit_new_settings_come_back_with_the_right_of_their_patron() {
    let mut all = Machines::new(&[""; 3]);
    let _hosts = [1, 2].map(|place| hosting(&mut all, place));
    let [count] = spawn(&mut all, [0], |it| it.reads("plant/*"));
    let count = respawn(&mut all, 0, count, |it| it.reads("plant/*").needs("memory", 1));
    guard(&mut all, &[1, 2], "plant/*", Right::Read, &[1, 2]);
    all.run_for(secs(10));
    let same = count.clone();
    assert_eq!(all.on(0, async move { same.health() }), Health::Dead);
    guard(&mut all, &[1, 2], "plant/*", Right::Read, &[0, 1, 2]);
    all.run_for(secs(20));
    assert_eq!(all.on(0, async move { count.call::<u64>(&()).await }), Ok(0));
}

#[test]
fn a_host_does_not_leave_if_all_other_members_stand_aside() {
    let mut all = Machines::new(&[""; 3]);
    let _others = [1, 2].map(|place| {
        let hosting = all.node(place).hosts::<Count>();
        let hosting =
            hosting.rule(|it| if it.terms.publishes.is_empty() { Ok(()) } else { Err("no".into()) });
        all.on(place, async { hosting.await.expect("it hosts") })
    });
    let [count] = spawn(&mut all, [0], |it| it);
    let count = respawn(&mut all, 0, count, |it| it.publishes("new"));
    let host = hosting(&mut all, 0);
    all.run_for(secs(10));
    let left = all.on(0, async move { host.leave().await });
    assert!(matches!(left, Err(DaemonError::Unplaced(_))), "{left:?}");
    all.run_for(secs(10));
    assert_eq!(tell(&mut all, &count, "new"), Ok(1));
}

/// The fourth machine changes the settings, goes, and may host the daemon no longer.
fn update_and_revoke(all: &mut Machines) {
    let [updater] = spawn(all, [3], |it| it.publishes("new"));
    all.run_for(secs(2));
    all.on(3, async move { updater.stop().await.expect("it was well") });
    guard(all, &[0, 1, 2], "count", Right::Host, &[0, 1, 2]);
    all.run_for(secs(5));
}

#[test]
fn a_spawn_asks_recruits_back_that_have_left_as_the_patron_of_the_settings_lost_a_right() {
    let mut all = Machines::new(&[""; 4]);
    let _hosts = [1, 2].map(|place| hosting(&mut all, place));
    let [count] = spawn(&mut all, [0], |it| it);
    update_and_revoke(&mut all);
    let count = respawn(&mut all, 0, count, |it| it.publishes("new").publishes("newer"));
    assert_eq!(tell(&mut all, &count, "newer"), Ok(1));
}

#[test]
fn settings_whose_patron_has_lost_a_right_do_not_hold_back_earlier_ones() {
    let mut all = Machines::new(&[""; 4]);
    let [count, _second, _third] = spawn(&mut all, [0, 1, 2], |it| it.publishes("old"));
    update_and_revoke(&mut all);
    let count = respawn(&mut all, 0, count, |it| it.publishes("old"));
    assert_eq!(tell(&mut all, &count, "old"), Ok(1));
}

#[test]
fn an_old_member_that_alone_denies_the_patron_a_right_does_not_undo_an_update() {
    let mut all = Machines::new(&[""; 3]);
    let [count, second, _third] = spawn(&mut all, [0, 1, 2], |it| it);
    let second = respawn(&mut all, 1, second, |it| it.reads("plant/*"));
    guard(&mut all, &[0, 1, 2], "count", Right::Host, &[0, 1, 2]);
    guard(&mut all, &[0], "plant/*", Right::Read, &[0]);
    let _count = respawn(&mut all, 0, count, |it| it);
    all.run_for(secs(20));
    assert_eq!(second.terms().reads, ["plant/*"]);
}

/// The next version of its code.
#[derive(Default, Serialize, Deserialize)]
struct Newer(Count);

impl Daemon for Newer {
    const VERSION: u8 = 2;

    fn kind() -> &'static str {
        Count::kind()
    }

    fn migrate(old: Old<'_>) -> Option<Self> {
        old.read().map(Self)
    }

    fn handle(&mut self, cx: &mut Cx, event: Event) {
        self.0.handle(cx, event);
    }
}

#[test]
fn members_with_older_code_keep_their_votes_for_the_one_that_can_read_the_state() {
    let mut all = Machines::new(&[""; 4]);
    let _hosts = [1, 2].map(|place| hosting(&mut all, place));
    let [count] = spawn(&mut all, [3], |it| it);
    let newer = all.node(3).host::<Newer>("count").serves().standby(3);
    let count = all.on(3, async move {
        count.stop().await.expect("it was well");
        let count = newer.spawn().await.expect("it is a member");
        count.move_to(id(3)).await.expect("it votes");
        count.tell(&()).await.expect("it is committed");
        assert_eq!(count.call::<u64>(&()).await, Ok(1));
        count
    });
    all.world.pause(3);
    all.run_for(secs(3));
    all.world.resume(3);
    all.run_for(secs(60));
    all.on(3, async move {
        assert_eq!((count.health(), count.call::<u64>(&()).await), (Health::Healthy, Ok(1)));
    });
}

#[test]
fn spawns_that_are_refused_take_no_votes_with_them() {
    let mut all = Machines::new(&["@eu/1", "@eu/2", "@eu/3", "@us/1", "@asia/1"]);
    let [count, _second, _third] = spawn(&mut all, [0, 1, 2], |it| it.publishes("count/a"));
    all.run_for(secs(3));
    let begun = [3, 4].map(|place| {
        let like = all.node(place).host::<Count>("count").publishes("count/*").standby(3);
        all.begin(place, async { like.spawn().await.map(drop) })
    });
    for later in begun {
        let spawned = all.end(&later);
        assert!(matches!(spawned, Err(DaemonError::Republishes { .. })), "{spawned:?}");
    }
    all.run_for(secs(60));
    all.on(0, async move {
        assert_eq!((count.health(), count.call::<u64>(&()).await), (Health::Healthy, Ok(0)));
    });
}

#[test]
fn a_spare_gets_a_vote_if_it_alone_can_go_by_the_settings() {
    let mut all = Machines::new(&[""; 4]);
    let _hosts = [0, 1, 2].map(|place| {
        let hosting = all.node(place).hosts::<Count>();
        let hosting = hosting.rule(|it| if it.creator == id(0) { Ok(()) } else { Err("no".into()) });
        all.on(place, async { hosting.await.expect("it hosts") })
    });
    let _first = spawn(&mut all, [0], |it| it);
    let [count] = spawn(&mut all, [3], |it| it.publishes("new"));
    all.run_for(secs(60));
    assert_eq!(all.on(3, async move { count.call::<u64>(&()).await }), Ok(0));
}

#[test]
fn a_member_that_learns_of_new_settings_as_it_comes_back_from_a_cut_serves_its_channels_again() {
    let mut all = Machines::new(&[""; 4]);
    let [count, ..] = &spawn(&mut all, [0, 1, 2], |it| it.publishes("old"));
    lead(&mut all, count, 0);
    all.world.partition(&[2], &[0, 1, 3], true);
    let _later = spawn(&mut all, [3], |it| it.publishes("old").publishes("new"));
    lead(&mut all, count, 1);
    all.run_for(secs(5));
    all.world.partition(&[2], &[0, 1, 3], false);
    all.run_for(secs(10));
    let mesh = all.node(0);
    let said = all.on(0, async move { mesh.caps_of(id(2)).expect("it is there") });
    // A member that is late says a negative number.
    let serves = |tag| said.get(tag).and_then(|mark| mark.number()).is_some_and(|mark| mark.whole() > 0);
    assert_eq!(["chan:old", "chan:new"].map(serves), [true; 2]);
}
