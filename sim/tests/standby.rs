//! A counter with a standby loses the machine that runs it, while another machine publishes, listens and calls, and knows what has to come out.

use std::collections::BTreeMap;
use std::time::Duration;

use net_proto::codec::Wire;
use net_proto::daemon::Image;
use net_sdk::channel::{Cursor, Item};
use net_sdk::daemon::{Cx, Daemon, DaemonError, Event, Failure, Health, Host, Standby, StandbySpawning};
use net_sdk::log::{Entry, Start};
use net_sdk::{EntityId, Log, Mesh, MeshEvent, rt};
use net_sim::keyed::mix;
use net_sim::plan::DiskFault;
use net_sim::{Sim, World, check, ensure};
use serde::{Deserialize, Serialize};

use crate::common::counter::{self, Total};
use crate::common::machines::{Later, Machines, id, identity};
use crate::common::{MS, secs};

const MEMBERS: [u32; 3] = [1, 2, 3];

/// What was seen of calls and members.
#[derive(Default)]
struct Members {
    /// Calls that were begun, and the last answer.
    calls: u64,
    answer: Total,
    /// By teller, of which each life of a member is one: the last number of which it has heard `Ok`.
    told: Vec<u64>,
    /// What each member says: whether it runs the daemon, and how that is doing.
    members: BTreeMap<u32, (bool, Health)>,
}

type Board = counter::Board<Members>;

impl Board {
    fn start(&self, world: &mut World, place: u32) {
        world.start_task(place, |runtime| rt::enter(runtime, self.clone().member(place)));
    }

    async fn reference(self) {
        let mesh = self.publish_and_listen(131 * MS, true).await;
        self.call(mesh).await;
    }

    /// No call fails, and each counts once.
    async fn call(self, mesh: Mesh) {
        while self.get().own.members.len() < MEMBERS.len() {
            rt::sleep(10 * MS).await;
        }
        let daemon = mesh.daemon(self.get().daemon.unwrap());
        for calls in 1_u64.. {
            self.get().own.calls = calls;
            let answer: Total = daemon.call(&()).await.unwrap();
            assert_eq!(answer.calls, calls);
            self.get().own.answer = answer;
            rt::sleep(290 * MS).await;
        }
    }

    /// A machine, each time that it has power.
    async fn member(self, place: u32) {
        let invite = self.get().invite.clone().unwrap();
        let mesh = Mesh::builder().identity(identity(place)).dir("node").join(&invite).start().await.unwrap();
        let total = mesh.host::<Total>("total").reads("plant/*").publishes("total").serves();
        let total = total.standby(3).spawn().await.unwrap();
        assert_eq!(*self.get().daemon.get_or_insert(total.id()), total.id(), "it is one daemon");
        drop(rt::spawn(self.clone().tell(total.clone())));
        loop {
            self.get().own.members.insert(place, (total.is_here(), total.health()));
            rt::sleep(50 * MS).await;
        }
    }

    async fn tell(self, total: Standby) {
        let teller = self.get().own.told.len();
        self.get().own.told.push(0);
        let mut number = 0;
        while !self.get().is_over {
            number += 1;
            total.tell(&(teller, number)).await.unwrap();
            self.get().own.told[teller] = number;
            rt::sleep(610 * MS).await;
        }
    }

    /// Runs until all three are well, one of them runs the daemon, and a call that begins from now on is answered. Which one that is.
    fn calm(&self, world: &mut World) -> Result<u32, net_sim::Failure> {
        let (calls, mut host) = (self.get().own.calls, 0);
        world.eventually(secs(60), "all is well", |_| {
            let truth = self.get();
            let well = truth.own.members.values().filter(|(_, health)| *health == Health::Healthy).count();
            let hosts: Vec<u32> =
                truth.own.members.iter().filter(|(_, it)| it.0).map(|(place, _)| *place).collect();
            host = hosts.first().copied().unwrap_or(0);
            well == MEMBERS.len() && hosts.len() == 1 && truth.own.answer.calls > calls
        })?;
        Ok(host)
    }

    /// Everything was counted once, each total was heard once and in order, and the timer still rings.
    fn end(&self, world: &mut World) -> Result<(), net_sim::Failure> {
        self.calm(world)?;
        self.get().is_over = true;
        world.eventually(secs(60), "all totals", |_| {
            let truth = self.get();
            truth.heard.len() as u64 >= truth.published
        })?;
        // Clocks differ by hours here.
        let rings = self.get().own.answer.rings;
        world.eventually(secs(5), "the timer rings twice", |_| self.get().own.answer.rings > rings + 1)?;
        self.calm(world)?;
        let truth = self.get();
        let sum = |n: u64| (n, n * (n + 1) / 2);
        let is_whole = truth.heard.iter().copied().eq((1..=truth.published).map(sum));
        ensure(world, is_whole, || {
            format!("not each of {} totals once: {:?}", truth.published, truth.heard)
        })?;
        // What a member was telling as it died may count.
        let is_told = (0_u64..).zip(&truth.own.told).all(|(teller, last)| {
            let counted = truth.own.answer.told.get(&teller).copied().unwrap_or_default();
            counted == sum(*last) || counted == sum(last + 1)
        });
        ensure(world, is_told, || format!("told {:?}, counted {:?}", truth.own.told, truth.own.answer.told))
    }
}

#[test]
fn each_event_counts_once_while_leaders_die_stand_still_and_are_cut_off() {
    check("each_event_counts_once_while_leaders_die_stand_still_and_are_cut_off", 3, |s: Sim| {
        let (mut world, board) = (s.world(), Board::default());
        world.spawn_task(|runtime| rt::enter(runtime, board.clone().reference()));
        world.run_for(secs(1))?;
        for place in MEMBERS {
            assert_eq!(world.host(), place);
            board.start(&mut world, place);
        }
        let mut draw = s.seed();
        for fault in ["dies", "is cut off", "restarts at once", "stands still"] {
            draw = mix(draw + 1);
            let host = board.calm(&mut world)?;
            // In the middle of a call, or of a step for an event.
            let begun = |truth: &counter::Truth<Members>| {
                if draw.is_multiple_of(2) { truth.own.calls } else { truth.published }
            };
            let before = begun(&board.get());
            world.eventually(secs(10), "something is under way", |_| begun(&board.get()) > before)?;
            world.run_for(Duration::from_micros((draw >> 8) % 70_000))?;
            let others: Vec<u32> = (0..4).filter(|place| *place != host).collect();
            match fault {
                "is cut off" => world.partition(&[host], &others, true),
                "stands still" => world.pause(host),
                _ => world.crash_host(host),
            }
            if fault != "restarts at once" {
                let has_taken_over =
                    |place: &u32| board.get().own.members.get(place) == Some(&(true, Health::Degraded(1)));
                world
                    .eventually(secs(10), "another one takes over", |_| others.iter().any(has_taken_over))?;
                world.run_for(secs(2))?;
            }
            if fault == "is cut off" {
                let says = board.get().own.members[&host];
                ensure(&world, says == (false, Health::Dead), || format!("who is cut off says {says:?}"))?;
            }
            board.get().own.members.remove(&host);
            match fault {
                "is cut off" => world.partition(&[host], &others, false),
                "stands still" => world.resume(host),
                _ => board.start(&mut world, host),
            }
        }
        board.end(&mut world)
    });
}

/// Counts what it is told, and says so.
#[derive(Default, Serialize, Deserialize)]
struct Count(u64);

impl Daemon for Count {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        if let Event::Told(_) = event {
            self.0 += 1;
            cx.emit("count", &self.0);
            cx.log(self.0.to_string());
        }
        cx.answer(&self.0);
    }
}

/// Spawns it on these machines together.
fn spawn<const N: usize>(
    all: &mut Machines,
    hosts: [u32; N],
    how: fn(StandbySpawning<Count>) -> StandbySpawning<Count>,
) -> [Standby; N] {
    let begun = hosts.map(|host| {
        let count = how(all.node(host).host::<Count>("count").publishes("count").serves().standby(3));
        all.begin(host, async { count.spawn().await.expect("it is a member") })
    });
    begun.map(|later| all.end(&later))
}

/// Waits on the first machine until the daemon is doing so.
fn until(all: &mut Machines, count: &Standby, wanted: Health) {
    let count = count.clone();
    all.on(0, async move {
        let mut now = count.health();
        while now != wanted {
            now = count.changed(now).await.expect("it is a member");
        }
    });
}

/// The same until it has three voters, with these among them.
fn until_voting(all: &mut Machines, count: &Standby, nodes: [EntityId; 2]) {
    let count = count.clone();
    all.on(0, async move {
        loop {
            let voters: Vec<EntityId> = count.status().voters().collect();
            if voters.len() == 3 && nodes.iter().all(|node| voters.contains(node)) {
                break;
            }
            rt::sleep(100 * MS).await;
        }
    });
}

#[test]
fn voters_are_in_different_zones_and_a_lost_one_is_replaced() {
    let mut all = Machines::new(&["@eu/1", "@us/1", "@eu/2", "@asia/1", "@asia/2"]);
    let [count, _us, _eu] = spawn(&mut all, [0, 1, 2], |it| it);
    let _asia = spawn(&mut all, [3], |it| it);
    until_voting(&mut all, &count, [id(1), id(3)]);
    let _spare = spawn(&mut all, [4], |it| it);
    let told = count.clone();
    all.on(0, async move {
        told.move_to(id(3)).await.expect("it votes");
        told.tell(&()).await.expect("it is committed");
    });
    until(&mut all, &count, Health::Healthy);

    all.crash(3);
    until(&mut all, &count, Health::Degraded(1));
    // Not the other one of `@eu`, which has been there for longer.
    until_voting(&mut all, &count, [id(1), id(4)]);
    until(&mut all, &count, Health::Healthy);

    all.crash(1);
    until(&mut all, &count, Health::Degraded(1));
    let called = count.clone();
    assert_eq!(all.on(0, async move { called.call::<u64>(&()).await }), Ok(1));
    all.crash(4);
    until(&mut all, &count, Health::Dead);
}

/// The dead are most of the witnesses, and had all copies.
#[test]
fn it_is_founded_with_recruits_and_without_nodes_that_are_said_to_be_dead() {
    let mut all = Machines::new(&[""; 7]);
    let _old = spawn(&mut all, [4, 5, 6], |it| it);
    all.run_for(secs(10));
    (3..7).for_each(|host| all.crash(host));
    let _hosts = [1, 2].map(|host| {
        let mesh = all.node(host);
        all.on(host, async move { mesh.hosts::<Count>().await.expect("it hosts") })
    });
    let [count] = spawn(&mut all, [0], |it| it.without([3, 4, 5, 6].map(id)));
    until_voting(&mut all, &count, [id(1), id(2)]);
}

#[test]
fn its_log_is_trimmed_and_a_new_member_serves_and_moves_it() {
    let mut all = Machines::new(&[""; 4]);
    let how: fn(StandbySpawning<Count>) -> _ = |it| it.voters([0, 1, 2].map(id)).keep(128 << 10);
    let [count, _second, _third] = spawn(&mut all, [0, 1, 2], how);
    let told = count.clone();
    all.on(0, async move {
        for _ in 0..100 {
            told.tell_bytes(vec![7_u8; 8 << 10]).await.expect("it is committed");
        }
    });
    all.run_for(secs(2));

    let ([new], mesh) = (spawn(&mut all, [3], how), all.node(3));
    let member = new.clone();
    all.on(3, async move {
        assert_eq!(mesh.call::<u64>("count", &()).await, Ok(100));
        let refused = member.move_to(id(3)).await;
        assert!(matches!(refused, Err(DaemonError::Move { why: Failure::Refused(_), .. })), "{refused:?}");
        let daemon = mesh.daemon(member.id());
        let from = daemon.host().await.expect("it runs");
        let to = daemon.move_away().await.expect("there are two more voters");
        assert!(to != from && daemon.host().await == Ok(to));
        let listed = mesh.daemons_of(to).await.expect("it answers");
        assert!(listed.iter().map(|it| (it.id, it.voters)).eq([(member.id(), Some((3, 3)))]), "{listed:?}");
        assert_eq!(mesh.daemons_of(from).await, Ok(Vec::new()));

        let mut items = mesh.subscribe("count").after(Cursor::default()).await.expect("it subscribes");
        member.tell(&()).await.expect("it is committed");
        let mut heard: Vec<u64> = Vec::new();
        while heard.len() < 101 {
            if let Item::Event(event) = items.next().await.expect("the mesh goes on") {
                heard.push(event.json().expect("a number"));
            }
        }
        assert!(heard.iter().copied().eq(1..=101), "{heard:?}");
        let lines = daemon.lines().await.expect("a member may read them");
        assert!(lines.iter().map(|line| &*line.text).eq(["101"]), "since the take-over: {lines:?}");
    });

    let mesh = all.node(0);
    all.on(0, async move {
        count.stop().await.expect("it was well");
        let pair = mesh.host::<Count>("count").standby(2).spawn().await;
        assert!(matches!(pair, Err(DaemonError::Settings(_))), "{pair:?}");
        let log = mesh.log("count").keep(128 << 10).open().await.expect("the others are there");
        assert!(oldest(&log).await > 100, "the first records are gone");
        log.close().await;
        let other = mesh.host::<Total>("count").standby(3).spawn().await;
        assert!(matches!(other, Err(DaemonError::OtherKind { .. })), "{other:?}");
    });
}

async fn oldest(log: &Log) -> u64 {
    let mut tail = log.tail(Start::Oldest);
    match tail.next().await.expect("it is open") {
        Entry::Record(record) => record.position,
        Entry::Lost { positions, .. } => positions.end,
    }
}

#[test]
fn a_voter_that_has_only_opened_the_log_does_not_keep_the_lead() {
    let mut all = Machines::new(&[""; 3]);
    let opening = all.node(2).log("count").voters([0, 1, 2].map(id));
    let opened = all.begin(2, async { opening.open().await.expect("it opens") });
    let [count, _second] = spawn(&mut all, [0, 1], |it| it.voters([0, 1, 2].map(id)));
    let witness = all.end(&opened);
    let log = witness.clone();
    all.on(2, async move { log.elect(id(2)).await.expect("it votes") });
    all.run_for(secs(15));
    all.on(0, async move {
        count.tell(&()).await.expect("it is committed");
        assert_eq!(count.call::<u64>(&()).await, Ok(1));
    });
}

#[test]
fn the_image_that_it_starts_from_is_committed_before_any_step() {
    let mut all = Machines::new(&[""; 4]);
    // Version 1 of a `Count(41)`.
    let image = Image { state: vec![1_u8, 41].into(), ..Image::default() }.to_vec();
    let begun = [0, 1, 2].map(|host| {
        let count = all.node(host).host::<Count>("count").starting_from(image.clone()).standby(3);
        all.begin(host, async { count.spawn().await.expect("it is a member") })
    });
    let _first = begun.map(|later| all.end(&later));
    all.run_for(secs(1));
    let [spare] = spawn(&mut all, [3], |it| it);
    let known = all.on(3, async move { spare.image().await.expect("it is a member") });
    assert_eq!(known, image);
}

#[test]
fn it_is_stopped_on_all_members_and_goes_on_when_it_is_spawned_again() {
    let mut all = Machines::new(&[""; 3]);
    let (members, mesh) = (spawn(&mut all, [0, 1, 2], |it| it), all.node(0));
    let count = members[0].clone();
    all.on(0, async move {
        count.tell(&()).await.expect("it is committed");
        mesh.daemon(count.id()).stop().await.expect("a member may");
        assert_eq!(count.tell(&()).await, Err(DaemonError::Ended));
    });
    for (host, member) in (0..).zip(members) {
        assert_eq!(all.on(host, async move { member.ended().await }), DaemonError::Ended);
    }
    let [count, _second] = spawn(&mut all, [0, 1], |it| it);
    assert_eq!(all.on(0, async move { count.call::<u64>(&()).await }), Ok(1));
}

#[test]
fn a_host_that_leaves_hands_over_the_lead() {
    let mut all = Machines::new(&[""; 3]);
    let ([count, _second, third], mesh) = (spawn(&mut all, [0, 1, 2], |it| it), all.node(2));
    all.on(2, async move {
        let host = mesh.hosts::<Count>().await.expect("it hosts");
        third.move_to(id(2)).await.expect("it votes");
        host.leave().await.expect("there are two more voters");
        assert_eq!(third.ended().await, DaemonError::Ended);
    });
    let leader = all.on(0, async move { count.status().leader });
    assert!(leader == Some(id(0)) || leader == Some(id(1)), "no election is needed: {leader:?}");
}

#[test]
fn the_health_of_a_standby_and_of_a_group_is_an_event_of_the_mesh() {
    let mut all = Machines::new(&[""; 3]);
    let _members = spawn(&mut all, [0, 1, 2], |it| it);
    let (mesh, other) = (all.node(0), all.node(2));
    let _host = all.on(2, async move { other.hosts::<Total>().await.expect("it hosts") });
    all.run_for(secs(2));
    let (_group, mut events) = all.on(0, async move {
        let group = mesh.host::<Total>("pool").replicas(1).await.expect("one is placed");
        assert_eq!(group.health(), Health::Healthy);
        (group, mesh.events())
    });
    all.crash(2);
    all.on(0, async move {
        let mut due = vec![("count", Health::Degraded(1)), ("pool", Health::Dead)];
        while !due.is_empty() {
            if let MeshEvent::Health { daemon, health } = events.next().await.expect("the mesh goes on") {
                due.retain(|it| (it.0, it.1) != (daemon.as_str(), health));
            }
        }
    });
}

#[test]
fn hosts_that_fit_are_recruited_replace_what_is_lost_and_come_back_by_themselves() {
    fn host(all: &mut Machines, place: u32, memory: u32) -> Host {
        let hosting = all.node(place).hosts::<Count>().offers("memory_mb", memory);
        all.on(place, async { hosting.await.expect("it hosts") })
    }
    let mut all = Machines::new(&[""; 5]);
    let _hosts = [host(&mut all, 1, 64), host(&mut all, 2, 64), host(&mut all, 3, 8)];
    let like = all.node(0).host::<Count>("count").publishes("count").serves().needs("memory_mb", 16);
    let count = all.on(0, async { like.standby(3).spawn().await.expect("two hosts fit") });
    until_voting(&mut all, &count, [id(1), id(2)]);
    let (daemon, told) = (count.id(), count.clone());
    all.on(0, async move {
        told.tell(&()).await.expect("it is committed");
        assert_eq!(told.call::<u64>(&()).await, Ok(1), "set aside: {:?}", told.aside().await);
    });

    let _spare = host(&mut all, 4, 64);
    all.crash(2);
    until_voting(&mut all, &count, [id(1), id(4)]);
    // The others get that list of voters, too.
    all.run_for(secs(2));
    all.on(0, async move { count.stop().await.expect("it was well") });

    // No node that has spawned it is left, and the others lose their power together.
    [1, 4].into_iter().for_each(|place| all.crash(place));
    [1, 4].into_iter().for_each(|place| all.start(place));
    let _back = [host(&mut all, 1, 64), host(&mut all, 4, 64)];
    all.run_for(secs(20));
    let mesh = all.node(1);
    all.on(1, async move {
        assert_eq!(mesh.daemon(daemon).call::<u64>(&()).await, Ok(1));
        mesh.daemon(daemon).stop().await.expect("a member may");
        let like = mesh.host::<Count>("count").publishes("count").serves();
        let again = like.standby(3).spawn().await.expect("it is a member");
        again.tell(&()).await.expect("the other recruit has stayed");
        assert_eq!(again.call::<u64>(&()).await, Ok(2));
    });
}

/// Of three hosts that on machine 1 has most room, and is asked first. The other two found the daemon with machine 0.
fn recruit_without_the_best(all: &mut Machines) -> ([Host; 3], Standby) {
    let hosts = [(1, 1_000), (2, 2), (3, 2)].map(|(place, room)| {
        let hosting = all.node(place).hosts::<Count>().room(room);
        all.on(place, async { hosting.await.expect("it hosts") })
    });
    all.run_for(secs(2));
    let [count] = spawn(all, [0], |it| it);
    until_voting(all, &count, [id(2), id(3)]);
    (hosts, count)
}

#[test]
fn a_recruit_does_not_take_the_name_of_a_daemon_on_its_disk() {
    let mut all = Machines::new(&[""; 4]);
    let [first, again] = [1, 1].map(|place| all.node(place).host::<Count>("count").durable());
    all.on(1, async { first.spawn().await.expect("it is new").stop().await.expect("it was well") });
    let _others = recruit_without_the_best(&mut all);
    let _own = all.on(1, async { again.spawn().await.expect("it has its name") });
}

#[test]
fn a_host_that_says_yes_and_cannot_join_is_passed_over() {
    let mut all = Machines::new(&[""; 4]);
    let _locked = all.on(1, async { Log::folder("node/net-logs/count").open().await.expect("it is new") });
    let _others = recruit_without_the_best(&mut all);
}

#[test]
fn a_program_may_spawn_it_just_as_its_node_is_recruited() {
    let mut all = Machines::new(&[""; 3]);
    let own: Later<Result<Standby, DaemonError>> = Later::default();
    let (mesh, put) = (all.node(1), own.clone());
    let is_asked = std::sync::atomic::AtomicBool::new(false);
    let hasty = all.node(1).hosts::<Count>().rule(move |_| {
        // If the program is quicker the node is asked again, and a second `spawn` would rightly find the name in use.
        if is_asked.swap(true, std::sync::atomic::Ordering::Relaxed) {
            return Ok(());
        }
        let (like, put) = (mesh.host::<Count>("count").standby(3), put.clone());
        drop(rt::spawn(async move {
            let member = like.spawn().await;
            *put.lock().unwrap() = Some(member);
        }));
        Ok(())
    });
    let _hosts = [(1, hasty), (2, all.node(2).hosts::<Count>())]
        .map(|(place, hosting)| all.on(place, async { hosting.await.expect("it hosts") }));
    let [count] = spawn(&mut all, [0], |it| it);
    assert_eq!(all.end(&own).map(|member| member.id()), Ok(count.id()));
}

#[test]
fn a_host_does_not_leave_if_the_others_are_no_majority() {
    let mut all = Machines::new(&[""; 3]);
    let [count, _second, _third] = spawn(&mut all, [0, 1, 2], |it| it);
    let (mesh, moved) = (all.node(0), count.clone());
    all.on(0, async move { moved.move_to(id(1)).await.expect("it votes") });
    all.crash(2);
    until(&mut all, &count, Health::Degraded(1));
    all.on(0, async move {
        let left = mesh.hosts::<Count>().await.expect("it hosts").leave().await;
        assert_eq!(left, Err(DaemonError::Unplaced(vec![(id(2), Failure::Unreachable)])));
        count.tell(&()).await.expect("two voters are left");
    });
}

/// Any node could append a call to its log, and read the answer there.
#[test]
fn a_daemon_is_not_guarded_in_a_log_that_everybody_may_keep() {
    let mut all = Machines::new(&[""; 3]);
    let mesh = all.node(0);
    all.on(0, async move {
        mesh.guard("count", net_sdk::Guard::new([net_sdk::Right::Call])).await.expect("a name");
        let spawned = rt::timeout(secs(5), mesh.host::<Count>("count").serves().standby(3).spawn()).await;
        assert!(matches!(spawned, Ok(Err(DaemonError::Settings(why))) if why.contains("`Right::Host`")));
    });
}

fn hosting(all: &mut Machines, place: u32) -> Host {
    let hosting = all.node(place).hosts::<Count>();
    all.on(place, async { hosting.await.expect("it hosts") })
}

#[test]
fn it_is_not_founded_again_while_all_its_members_are_cut_off() {
    let mut all = Machines::new(&[""; 6]);
    let members = spawn(&mut all, [3, 4, 5], |it| it);
    let told = members[0].clone();
    all.on(3, async move { told.tell(&()).await.expect("it is committed") });
    let _hosts = [1, 2].map(|place| hosting(&mut all, place));
    all.run_for(secs(5));

    all.world.partition(&[0, 1, 2], &[3, 4, 5], true);
    let mesh = all.node(0);
    all.world
        .eventually(secs(120), "they are lost", |_| mesh.find_nodes(net_sdk::pred!()).len() == 3)
        .unwrap();
    let like = mesh.host::<Count>("count").publishes("count").serves().standby(3);
    let joined = all.begin(0, async { like.spawn().await.expect("it is a member") });
    all.run_for(secs(20));
    assert!(joined.lock().unwrap().is_none(), "a second one was founded");

    all.world.partition(&[0, 1, 2], &[3, 4, 5], false);
    let count = all.end(&joined);
    assert_eq!(all.on(0, async move { count.call::<u64>(&()).await }), Ok(1));
}

#[test]
fn a_host_that_leaves_hands_its_vote_to_a_recruit() {
    let mut all = Machines::new(&[""; 4]);
    let [count, _second, third] = spawn(&mut all, [0, 1, 2], |it| it);
    let (leaves, _stays) = (hosting(&mut all, 2), hosting(&mut all, 3));
    all.run_for(secs(2));
    all.on(2, async move {
        third.move_to(id(2)).await.expect("it votes");
        leaves.leave().await.expect("another host takes its vote");
    });
    // With the vote of the node that has left there would be no majority now.
    all.crash(1);
    all.on(0, async move {
        count.tell(&()).await.expect("it is committed");
        assert!(count.status().voters().all(|voter| voter != id(2)));
    });
}

/// Of three members the two that do not lead leave at once, while so many other nodes host the kind. Answers how many of them went.
fn leave_together(others: u32) -> (Machines, [Standby; 3], Vec<Host>, usize) {
    let mut all = Machines::new(&vec![""; 3 + others as usize]);
    let members = spawn(&mut all, [0, 1, 2], |it| it);
    let leaving = [1, 2].map(|place| (place, hosting(&mut all, place)));
    let staying = (3..3 + others).map(|place| hosting(&mut all, place)).collect();
    all.run_for(secs(2));
    let moved = members[0].clone();
    all.on(0, async move { moved.move_to(id(0)).await.expect("it votes") });
    all.run_for(secs(1));
    let begun = leaving.map(|(place, host)| all.begin(place, async move { host.leave().await.is_ok() }));
    let gone = begun.iter().map(|later| usize::from(all.end(later))).sum();
    (all, members, staying, gone)
}

#[test]
fn of_two_hosts_that_leave_at_once_one_stays_for_the_majority() {
    let (mut all, members, _, gone) = leave_together(0);
    assert_eq!(gone, 1);
    let count = members[0].clone();
    all.on(0, async move { count.tell(&()).await.expect("two voters are left") });
}

#[test]
fn two_hosts_that_leave_at_once_both_hand_their_votes_on() {
    let (mut all, members, _staying, gone) = leave_together(2);
    assert_eq!(gone, 2);
    let count = members[0].clone();
    all.on(0, async move {
        count.tell(&()).await.expect("it is committed");
        let voters: Vec<EntityId> = count.status().voters().collect();
        assert!(
            voters.len() == 3 && [0, 3, 4].map(id).iter().all(|node| voters.contains(node)),
            "{voters:?}"
        );
    });
}

#[test]
fn all_voters_leave_at_once_and_the_daemon_goes_on() {
    let mut all = Machines::new(&[""; 6]);
    let members = spawn(&mut all, [0, 1, 2], |it| it);
    let leaving = [0, 1, 2].map(|place| (place, hosting(&mut all, place)));
    let _staying = [3, 4, 5].map(|place| hosting(&mut all, place));
    all.run_for(secs(2));
    let told = members[0].clone();
    all.on(0, async move { told.tell(&()).await.expect("it is committed") });
    let begun = leaving.map(|(place, host)| all.begin(place, async move { host.leave().await }));
    for later in &begun {
        assert_eq!(all.end(later), Ok(()));
    }
    all.run_for(secs(2));
    let daemon = all.node(3).daemon(members[0].id());
    assert_eq!(all.on(3, async move { daemon.call::<u64>(&()).await }), Ok(1));
}

#[test]
fn a_recruit_that_cannot_leave_keeps_its_vote() {
    let mut all = Machines::new(&[""; 3]);
    let [host, _other] = [1, 2].map(|place| hosting(&mut all, place));
    let [count] = spawn(&mut all, [0], |it| it);
    until_voting(&mut all, &count, [id(1), id(2)]);
    let moved = count.clone();
    all.on(0, async move { moved.move_to(id(0)).await.expect("it votes") });
    all.run_for(secs(2));
    all.crash(2);
    until(&mut all, &count, Health::Degraded(1));
    all.run_for(secs(2));
    let _host = all.on(1, async move {
        assert_eq!(host.leave().await, Err(DaemonError::Unplaced(vec![(id(2), Failure::Unreachable)])));
        host
    });
    all.run_for(secs(2));
    all.on(0, async move { count.tell(&()).await.expect("two voters are left") });
}

#[test]
fn recruits_that_leave_a_stopped_daemon_hand_their_votes_on() {
    let mut all = Machines::new(&[""; 6]);
    let leaving = [1, 2].map(|place| (place, hosting(&mut all, place)));
    let [count] = spawn(&mut all, [0], |it| it);
    until_voting(&mut all, &count, [id(1), id(2)]);
    let _staying = [3, 4, 5].map(|place| hosting(&mut all, place));
    all.run_for(secs(2));
    let mesh = all.node(0);
    all.on(0, async move {
        count.tell(&()).await.expect("it is committed");
        mesh.daemon(count.id()).stop().await.expect("a member may");
        assert_eq!(count.ended().await, DaemonError::Ended);
    });
    all.run_for(secs(3));
    for (place, host) in leaving {
        all.on(place, async move { host.leave().await.expect("another host takes its vote") });
    }
    let [again] = spawn(&mut all, [0], |it| it);
    assert_eq!(all.on(0, async move { again.call::<u64>(&()).await }), Ok(1));
}

/// Stops the daemon, and waits until those that have spawned it have left.
fn stop<const N: usize>(all: &mut Machines, members: [Standby; N]) {
    let daemon = all.node(0).daemon(members[0].id());
    let told = members[0].clone();
    all.on(0, async move {
        told.tell(&()).await.expect("it is committed");
        daemon.stop().await.expect("a member may");
    });
    for (place, member) in (0..).zip(members) {
        assert_eq!(all.on(place, async move { member.ended().await }), DaemonError::Ended);
    }
}

#[test]
fn those_that_spawned_a_daemon_hand_their_votes_on_when_it_is_stopped() {
    let mut all = Machines::new(&[""; 6]);
    let members = spawn(&mut all, [0, 1, 2], |it| it);
    let _hosts = [3, 4, 5].map(|place| hosting(&mut all, place));
    all.run_for(secs(2));
    stop(&mut all, members);
    let [again] = spawn(&mut all, [3], |it| it);
    assert_eq!(all.on(3, async move { again.call::<u64>(&()).await }), Ok(1));
}

#[test]
fn a_recruit_leaves_a_stopped_daemon_though_nobody_takes_its_vote() {
    let mut all = Machines::new(&[""; 3]);
    let hosts = [1, 2].map(|place| (place, hosting(&mut all, place)));
    let [count] = spawn(&mut all, [0], |it| it);
    until_voting(&mut all, &count, [id(1), id(2)]);
    stop(&mut all, [count]);
    for (place, host) in hosts {
        assert_eq!(all.on(place, async move { host.leave().await }), Ok(()));
    }
    let _back = hosting(&mut all, 1);
    let [again] = spawn(&mut all, [0], |it| it);
    assert_eq!(all.on(0, async move { again.call::<u64>(&()).await }), Ok(1), "it has kept its vote");
}

#[test]
fn a_spare_that_gives_up_leaving_can_be_given_a_vote() {
    let mut all = Machines::new(&[""; 4]);
    let [count, _second, _third] = spawn(&mut all, [0, 1, 2], |it| it);
    let (_spare, host) = (spawn(&mut all, [3], |it| it), hosting(&mut all, 3));
    all.run_for(secs(2));
    // The leader is a millisecond away.
    all.on(3, async move { assert_eq!(rt::timeout(MS, host.leave()).await, Err(rt::Elapsed)) });
    all.run_for(secs(2));
    all.crash(2);
    until_voting(&mut all, &count, [id(1), id(3)]);
}

/// As one that is dismissed just as it is given a vote. The leader's disk is slow, so it misses the voter before it reads that this leaves.
#[test]
fn a_voter_that_has_left_is_not_waited_for() {
    let mut all = Machines::new(&[""; 4]);
    let [count, _second, _third] = spawn(&mut all, [0, 1, 2], |it| it);
    let host = hosting(&mut all, 2);
    assert_eq!(count.status().leader, Some(id(1)));
    all.world.disk(1, "node/net-logs/count").worsen(0, &DiskFault::Slow(100 * MS));
    all.on(2, async move { host.leave().await.expect("there are two more voters") });
    let (left, _late) = (all.world.now(), hosting(&mut all, 3));
    until_voting(&mut all, &count, [id(1), id(3)]);
    assert!(all.world.now() - left < secs(15), "one that is only silent has 30 s");
}

#[test]
fn a_recruit_for_a_daemon_that_is_never_founded_has_its_room_and_its_name_back() {
    let mut all = Machines::new(&[""; 2]);
    let (_host, mesh) = (hosting(&mut all, 1), all.node(1));
    let like = all.node(0).host::<Count>("count").standby(3);
    all.on(0, async { assert!(rt::timeout(secs(10), like.spawn()).await.is_err(), "a third one lacks") });
    assert!(!is_empty(&mesh), "it was recruited");
    all.world.eventually(secs(120), "it is dismissed", |_| is_empty(&mesh)).unwrap();
    let like = mesh.host::<Count>("count");
    let _own = all.on(1, async { like.spawn().await.expect("its name is free") });
}

/// Whether a host has none of its room taken, as it says itself.
fn is_empty(mesh: &Mesh) -> bool {
    let said = mesh.caps_of(mesh.id()).expect("it knows itself");
    said.get("host.free.daemons:Count") == said.get("host.all.daemons:Count")
}

#[test]
fn a_recruit_that_was_replaced_is_dismissed_for_good() {
    let mut all = Machines::new(&[""; 4]);
    let _hosts = [1, 2].map(|place| hosting(&mut all, place));
    let [count] = spawn(&mut all, [0], |it| it);
    until_voting(&mut all, &count, [id(1), id(2)]);
    let _spare = hosting(&mut all, 3);
    all.crash(2);
    until_voting(&mut all, &count, [id(1), id(3)]);

    all.start(2);
    let (_back, mesh) = (hosting(&mut all, 2), all.node(2));
    all.run_for(secs(5));
    assert!(!is_empty(&mesh), "it is a spare");
    all.world.eventually(secs(120), "it is dismissed", |_| is_empty(&mesh)).unwrap();
    assert!(!is_empty(&all.node(1)) && !is_empty(&all.node(3)), "voters stay");

    all.crash(2);
    all.start(2);
    let _again = hosting(&mut all, 2);
    all.run_for(secs(5));
    assert!(is_empty(&all.node(2)), "it has joined again");
}

#[test]
fn a_recruit_hears_of_a_stop_and_takes_no_room_behind_it() {
    let mut all = Machines::new(&[""; 3]);
    let _hosts = [1, 2].map(|place| hosting(&mut all, place));
    let [count] = spawn(&mut all, [0], |it| it);
    let [recruit] = spawn(&mut all, [1], |it| it);
    let (mesh, other) = (all.node(0), all.node(2));
    all.on(0, async move { mesh.daemon(count.id()).stop().await.expect("a member may") });
    assert_eq!(all.on(1, async move { recruit.ended().await }), DaemonError::Ended);
    all.world.eventually(secs(10), "its room is free", |_| is_empty(&other)).unwrap();

    let [_again] = spawn(&mut all, [1], |it| it);
    all.world.eventually(secs(10), "it takes its room again", |_| !is_empty(&other)).unwrap();
}

#[test]
fn a_daemon_tells_of_a_later_guard_that_its_log_undoes() {
    let mut all = Machines::new(&[""; 3]);
    let ([count, _second, _third], mesh) = (spawn(&mut all, [0, 1, 2], |it| it), all.node(0));
    all.on(0, async move {
        count.move_to(id(0)).await.expect("it votes");
        rt::sleep(secs(1)).await;
        assert_eq!(mesh.daemons_of(id(0)).await.expect("it answers")[0].unguarded, None);
        mesh.guard("count", net_sdk::Guard::new([net_sdk::Right::Call])).await.expect("a name");
        assert!(mesh.daemons_of(id(0)).await.expect("it answers")[0].unguarded.is_some());
    });
}

/// Without a spare it stays in the list of voters.
#[test]
fn a_voter_that_may_host_it_no_longer_can_neither_stop_it_nor_read_its_lines() {
    let mut all = Machines::new(&[""; 3]);
    let [count, _second, _third] = spawn(&mut all, [0, 1, 2], |it| it);
    let moved = count.clone();
    all.on(0, async move { moved.move_to(id(0)).await.expect("it votes") });
    for place in [0, 1] {
        let (mesh, guard) = (all.node(place), net_sdk::Guard::new([net_sdk::Right::Host]));
        all.on(place, async move { mesh.guard("count", guard.by(id(0)).by(id(1))).await.expect("a name") });
    }
    all.run_for(secs(10));
    let [stays, barred] = [1, 2].map(|place| all.node(place).daemon(count.id()));
    all.on(1, async move { assert_eq!(stays.lines().await.err(), None) });
    all.on(2, async move {
        assert_eq!(barred.lines().await.err(), Some(DaemonError::NotOperator));
        assert_eq!(barred.stop().await, Err(DaemonError::NotOperator));
    });
    all.on(0, async move { count.tell(&()).await.expect("it runs on") });
}

#[test]
fn after_a_recovery_spares_and_hosts_get_the_votes_that_lack() {
    let mut all = Machines::new(&[""; 5]);
    let [count, _second, _third] = spawn(&mut all, [0, 1, 2], |it| it);
    let told = count.clone();
    all.on(0, async move { told.tell(&()).await.expect("it is committed") });
    [1, 2].into_iter().for_each(|place| all.crash(place));
    all.run_for(secs(20));
    let mesh = all.node(0);
    all.on(0, async move {
        count.stop().await.expect("it was a member");
        mesh.log("count").recover().await.expect("it has a copy").close().await;
    });
    let [count] = spawn(&mut all, [0], |it| it);
    let (_spare, _host) = (spawn(&mut all, [3], |it| it), hosting(&mut all, 4));
    until_voting(&mut all, &count, [id(3), id(4)]);
    all.run_for(secs(2));
    all.crash(0);
    let daemon = all.node(3).daemon(count.id());
    assert_eq!(all.on(3, async move { daemon.call::<u64>(&()).await }), Ok(1));
}

#[test]
fn spares_take_the_votes_of_those_whose_disks_are_full() {
    let mut all = Machines::new(&[""; 5]);
    let [count, _second, _third] = spawn(&mut all, [0, 1, 2], |it| it);
    let _spares = spawn(&mut all, [3, 4], |it| it);
    for place in [1, 2] {
        all.world.disk(place, "node/net-logs/count").resize(1);
        let told = count.clone();
        all.on(0, async move {
            for _ in 0..8 {
                told.tell_bytes(vec![7_u8; 200_000]).await.expect("a majority has room");
            }
        });
        all.run_for(secs(20));
    }
    until_voting(&mut all, &count, [id(3), id(4)]);
}

#[test]
fn a_host_that_trusts_only_who_has_spawned_it_is_recruited_by_a_recruit() {
    fn trusting(all: &mut Machines, place: u32) -> Host {
        let hosting = all.node(place).hosts::<Count>();
        let hosting = hosting.rule(|it| if it.creator == id(0) { Ok(()) } else { Err("a stranger".into()) });
        all.on(place, async { hosting.await.expect("it hosts") })
    }
    let mut all = Machines::new(&[""; 4]);
    let _hosts = [1, 2].map(|place| trusting(&mut all, place));
    let [count] = spawn(&mut all, [0], |it| it);
    until_voting(&mut all, &count, [id(1), id(2)]);
    let moved = count.clone();
    all.on(0, async move { moved.move_to(id(1)).await.expect("it votes") });
    let _spare = trusting(&mut all, 3);
    all.crash(2);
    until_voting(&mut all, &count, [id(1), id(3)]);
}
