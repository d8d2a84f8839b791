//! Second copies of a daemon that turn up late: on a host that was overruled, and from a directory that was restored.

use std::future::poll_fn;
use std::task::Poll;

use net_proto::codec::Wire;
use net_proto::daemon::Image;
use net_proto::handover::{Answer, Deed, Request, SERVICE};
use net_sdk::channel::Item;
use net_sdk::daemon::{Cx, Daemon, DaemonError, DaemonRef, Event, Failure, Host, Hosted, Progress, Spawning};
use net_sdk::log::{Entry, Start};
use net_sdk::{Log, Mesh, rt};
use net_sim::plan::DiskFault;
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id, identity};
use crate::common::{MS, secs};

/// Where a machine has its durable daemons.
const DAEMONS: &str = "node/net-daemons";

#[derive(Default, Serialize, Deserialize)]
struct Sum(u64);

impl Daemon for Sum {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        self.0 += event.json::<u64>().unwrap_or(0);
        cx.emit("sum", &self.0);
    }
}

fn like(mesh: &Mesh, is_durable: bool) -> Spawning<Sum> {
    let sum = mesh.host::<Sum>("sum").publishes("sum");
    if is_durable { sum.durable() } else { sum }
}

fn host(all: &mut Machines, place: u32) -> Host {
    let hosting = all.node(place).hosts::<Sum>();
    all.on(place, async { hosting.await.expect("it hosts") })
}

#[test]
fn an_overruled_copy_ends_though_the_forced_daemon_was_stopped() {
    for is_durable in [false, true] {
        let mut all = Machines::new(&[""; 3]);
        let overruled = host(&mut all, 2);
        all.run_for(secs(2));
        let sum = like(&all.node(1), is_durable);
        let daemon = all.on(1, async { sum.spawn_on(id(2)).await.expect("it moves") });

        all.world.partition(&[2], &[0, 1], true);
        let sum = like(&all.node(1), is_durable);
        all.on(1, async move {
            sum.force(&daemon).await.expect("its creator may").stop().await.expect("it was well");
        });
        // Of a durable daemon the force outlives the program.
        let _restarted = is_durable.then(|| {
            all.crash(1);
            all.start(1);
            host(&mut all, 1)
        });
        all.run_for(secs(15));
        assert_eq!(overruled.daemons().len(), 1, "nobody has told it");

        all.world.partition(&[2], &[0, 1], false);
        all.world.eventually(secs(120), "the old copy ends", |_| overruled.daemons().is_empty()).unwrap();
    }
}

/// Machine 0 asks another one as a host does.
fn ask(all: &mut Machines, to: u32, request: &Request) -> Answer {
    let (mesh, request) = (all.node(0), request.to_vec());
    let answer =
        all.on(0, async move { mesh.connect(id(to)).await.unwrap().call_bytes(SERVICE, request).await });
    Answer::decode_exact(&answer.unwrap()).unwrap()
}

/// Machine 2 gives its daemon to machine 3, which crashes before it hears of that.
fn lose_the_target(all: &mut Machines, source: &Host) {
    let guest = source.daemons().remove(0);
    let given = all.begin(2, async move {
        let mut moving = guest.move_to(id(3));
        while moving.next().await.unwrap() != Progress::Cutover {}
    });
    let until = all.world.now() + secs(10);
    while given.lock().unwrap().is_none() && all.world.now() < until {
        all.run_for(MS / 2);
    }
    all.crash(3);
}

#[test]
fn a_force_that_was_never_used_does_not_end_a_later_one_of_its_operator() {
    let mut all = Machines::new(&[""; 4]);
    let [source, _target] = [2, 3].map(|place| host(&mut all, place));
    all.run_for(secs(2));
    let sum = like(&all.node(1), true);
    let daemon = all.on(1, async { sum.spawn_on(id(2)).await.unwrap().id() });
    lose_the_target(&mut all, &source);
    let Answer::Kept { chain, memory } = ask(&mut all, 2, &Request::Where(daemon)) else { panic!() };

    // The source is lost after it has answered, while the operator still waits for the target.
    let reference = all.node(1).daemon(daemon);
    let first = all.begin(1, async move { reference.force().await });
    all.run_for(secs(1) / 2);
    all.crash(2);
    assert_eq!(all.end(&first), Err(DaemonError::Move { to: id(2), why: Failure::Unreachable }));
    let unused = Deed::forced(chain.deed().epoch, id(2), memory, chain.deed().root).unwrap();

    all.crash(1);
    all.start(1);
    all.run_for(secs(5));
    let (sum, reference) = (like(&all.node(1), true), all.node(1).daemon(daemon));
    let forced = all.on(1, async move { sum.force(&reference).await.unwrap() });
    let late = Request::Force(chain.force(&all.node(1).mesh_id(), &identity(1), 0, unused));
    assert_eq!(ask(&mut all, 1, &late), Answer::Live);
    assert!(forced.is_here());
    // Not only by the luck of its lot.
    let Answer::Owned { chain, .. } = ask(&mut all, 1, &Request::Where(daemon)) else { panic!() };
    assert!(chain.deed().epoch >> 48 > unused.epoch >> 48);
}

/// Crashes a machine, and reads the records of its daemons.
fn back_up(all: &mut Machines, place: u32) -> Vec<Vec<u8>> {
    all.crash(place);
    all.on(place, async {
        let log = Log::folder(DAEMONS).open().await.expect("it is free");
        let (mut tail, mut records, mut at) = (log.tail(Start::Oldest), Vec::new(), 0);
        while at < log.last() {
            let Ok(Entry::Record(record)) = tail.next().await else { panic!("a record is lost") };
            at = record.position;
            records.push(record.value.to_vec());
        }
        log.close().await;
        records
    })
}

/// Crashes a machine, and starts it from a backup.
fn put_back(all: &mut Machines, place: u32, backup: Vec<Vec<u8>>) {
    all.crash(place);
    // The newest records count, so this is as good as the old files.
    all.on(place, async {
        let log = Log::folder(DAEMONS).open().await.expect("it is free");
        for record in backup {
            log.append(record).expect("it has room").await.expect("it is durable");
        }
        log.close().await;
    });
    all.start(place);
    all.run_for(secs(5));
}

/// Machine 1 spawns the daemon, is backed up, gives it to machine 2, and starts again from its backup. Answers the host on machine 2.
fn restore(all: &mut Machines) -> Host {
    restore_after(all, &[2])
}

/// The same with moves to each of these machines between the backup and its use.
fn restore_after(all: &mut Machines, way: &'static [u32]) -> Host {
    let heir = host(all, 2);
    all.run_for(secs(2));
    let sum = like(&all.node(1), true);
    all.on(1, async { sum.spawn().await.expect("it is new").stop().await.expect("it was well") });
    let backup = back_up(all, 1);

    all.start(1);
    all.run_for(secs(5));
    let (sum, _home) = (spawn(all), host(all, 1));
    let daemon = all.node(1).daemon(sum.id());
    all.on(1, async move {
        for to in way {
            daemon.move_to(id(*to)).await.expect("it moves");
        }
    });
    put_back(all, 1, backup);
    heir
}

fn spawn(all: &mut Machines) -> Hosted {
    let sum = like(&all.node(1), true);
    all.on(1, async { sum.spawn().await.expect("its directory has it") })
}

#[test]
fn a_copy_from_a_restored_directory_ends_when_it_meets_the_later_owner() {
    let mut all = Machines::new(&[""; 3]);
    let heir = restore(&mut all);
    all.world.partition(&[2], &[0, 1], true);
    let stale = spawn(&mut all);
    all.run_for(secs(15));
    assert!(stale.is_here(), "nobody has told it");

    all.world.partition(&[2], &[0, 1], false);
    assert_eq!(all.on(1, async move { stale.ended().await }), DaemonError::Moved { to: id(2) });
    assert_eq!(heir.daemons().len(), 1);
}

#[test]
fn a_restored_directory_does_not_give_a_daemon_away_again() {
    let mut all = Machines::new(&[""; 3]);
    let other = host(&mut all, 0);
    let heir = restore(&mut all);
    let sum = like(&all.node(1), true);
    let moved = all.on(1, async { sum.spawn().await.expect("its directory has it").move_to(id(0)).await });
    let is_refused =
        matches!(moved, Err(DaemonError::Move { why: Failure::Overruled, .. } | DaemonError::Moved { .. }));
    assert!(is_refused, "{moved:?}");
    assert_eq!((other.daemons().len(), heir.daemons().len()), (0, 1));
}

/// The true daemon is on its way from machine 2 to machine 3. While both are down, the restored copy goes to these machines. Machine 2
/// comes back, and may be offered the copy; then machine 3. Answers how many daemons arrive there.
fn arrivals_beside_a_second_chain(way: &'static [u32], is_offered: bool) -> usize {
    let mut all = Machines::new(&[""; 5]);
    let _hosts = [0, 3, 4].map(|place| host(&mut all, place));
    let source = restore(&mut all);
    lose_the_target(&mut all, &source);
    all.crash(2);
    let (_home, copy) = move_the_copy(&mut all, way);
    all.start(2);
    let _source = host(&mut all, 2);
    all.run_for(secs(30));
    if is_offered {
        _ = all.on(1, async move { copy.move_to(id(2)).await });
    }
    all.start(3);
    let target = host(&mut all, 3);
    all.run_for(secs(20));
    target.daemons().len()
}

#[test]
fn a_source_keeps_its_image_though_a_restored_copy_has_moved_further() {
    // Of the last way all is left out but one statement.
    let ways: [&[u32]; 3] = [&[0, 4, 0], &[0, 1, 0], &[0, 4, 1, 0]];
    assert_eq!(ways.map(|way| arrivals_beside_a_second_chain(way, false)), [1; 3]);
}

#[test]
fn a_source_keeps_its_image_though_it_is_offered_a_restored_copy() {
    assert_eq!(arrivals_beside_a_second_chain(&[0, 4], true), 1);
    assert_eq!(arrivals_beside_a_second_chain(&[0, 4, 1, 0], true), 1);
}

/// Machine 1 runs its restored copy, and moves it to these machines. Answers its host, and the daemon.
fn move_the_copy(all: &mut Machines, way: &'static [u32]) -> (Host, DaemonRef) {
    let (stale, home) = (spawn(all), host(all, 1));
    let copy = all.node(1).daemon(stale.id());
    all.on(1, async move {
        for to in way {
            copy.move_to(id(*to)).await.expect("nobody knows better");
        }
        (home, copy)
    })
}

#[test]
fn an_owner_that_restarts_does_not_give_way_to_a_restored_copy_that_has_moved_further() {
    let mut all = Machines::new(&[""; 3]);
    let (other, _before) = (host(&mut all, 0), restore(&mut all));
    all.crash(2);
    let _copy = move_the_copy(&mut all, &[0, 1, 0]);
    all.start(2);
    let owner = host(&mut all, 2);
    all.run_for(secs(30));
    assert_eq!((owner.daemons().len(), other.daemons().len()), (1, 1));

    // Nor when it is to move, for which it asks again.
    let sum = owner.daemons().remove(0);
    assert!(all.on(2, async move { sum.move_to(id(0)).await }).is_err());
    assert_eq!(owner.daemons().len(), 1);
}

#[test]
fn a_target_that_has_had_a_restored_copy_does_not_say_that_it_has_run_the_true_one() {
    for restarts in [false, true] {
        let mut all = Machines::new(&[""; 4]);
        let (other, _first) = (host(&mut all, 0), host(&mut all, 3));
        let source = restore(&mut all);
        let sum = source.daemons().remove(0);
        let told = all.on(2, async move {
            sum.tell(&7).await.unwrap();
            rt::sleep(secs(1)).await;
            Image::decode_exact(&sum.image().unwrap()).unwrap()
        });
        lose_the_target(&mut all, &source);
        all.crash(2);
        all.start(3);
        let _target = host(&mut all, 3);
        all.run_for(secs(10));
        let (_home, daemon) = move_the_copy(&mut all, &[3, 0]);
        // Then it answers without a seat.
        let _target = restarts.then(|| {
            all.run_for(secs(700));
            all.crash(3);
            all.start(3);
            host(&mut all, 3)
        });
        all.start(2);
        let source = host(&mut all, 2);
        all.run_for(secs(30));
        let forced = all.on(1, async move {
            daemon.stop().await.unwrap();
            daemon.force().await
        });
        assert_eq!(forced, Ok(id(2)), "restarts: {restarts}");
        let kept = Image::decode_exact(&source.daemons()[0].image().unwrap()).unwrap();
        assert_eq!((kept.state, other.daemons().len()), (told.state, 0));
    }
}

#[test]
fn a_restored_copy_ends_though_the_daemon_has_been_back_since_the_backup() {
    let mut all = Machines::new(&[""; 3]);
    let heir = restore_after(&mut all, &[2, 1, 2, 1, 2]);
    let stale = spawn(&mut all);
    assert_eq!(all.on(1, async move { stale.ended().await }), DaemonError::Moved { to: id(2) });
    assert_eq!(heir.daemons().len(), 1);
}

/// Answers the number with which it is called.
#[derive(Default, Serialize, Deserialize)]
struct Echo;

impl Daemon for Echo {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        cx.answer(&event.json::<u64>().unwrap_or(0));
    }
}

/// Lets other tasks run so often, in no time.
async fn give_way(mut turns: u32) {
    poll_fn(|cx| {
        let Some(left) = turns.checked_sub(1) else { return Poll::Ready(()) };
        turns = left;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// A step takes no time here, so the force has to come in the same instant as the call: some turns before it, or behind it.
#[test]
fn the_answer_of_a_step_that_was_overruled_goes_to_no_caller_of_a_later_stay() {
    let mut answered = Vec::new();
    for turns in 0..16 {
        let mut all = Machines::new(&[""; 3]);
        let hosting = all.node(2).hosts::<Echo>();
        let _host = all.on(2, async { hosting.await.unwrap() });
        all.run_for(secs(2));
        let like = all.node(1).host::<Echo>("echo").reads("plant").publishes("said").serves().durable();
        let first = like.clone();
        let daemon = all.on(1, async { first.spawn_on(id(2)).await.unwrap() });
        let it = daemon.id();
        all.run_for(secs(2));

        all.world.partition(&[2], &[0, 1], true);
        let forced = all.on(1, async move { like.force(&daemon).await.unwrap() });
        let Answer::Owned { chain, .. } = ask(&mut all, 1, &Request::Where(it)) else { panic!("it owns it") };
        let (mesh, caller) = (all.node(2), all.node(2));
        answered.push(all.on(2, async move {
            let call = rt::spawn(async move {
                give_way(6).await;
                caller.call::<u64>("echo", &1).await
            });
            give_way(turns).await;
            mesh.call_bytes(SERVICE, Request::Force(chain).to_vec()).await.unwrap();
            call.await.unwrap().is_ok()
        }));
        all.world.partition(&[2], &[0, 1], false);
        all.run_for(secs(10));
        let _left = all.on(1, async move { forced.move_to(id(2)).await.map(|()| forced).unwrap() });

        // That a publisher has come is committed without a step, and the next caller comes meanwhile.
        all.world.disk(2, DAEMONS).worsen(0, &DiskFault::Slow(secs(1)));
        let opening = all.node(0).channel("plant");
        let _plant = all.on(0, async { opening.open().await.unwrap() });
        all.run_for(500 * MS);
        let mesh = all.node(2);
        let answer = all.on(2, async move { mesh.call::<u64>("echo", &2).await.unwrap() });
        assert_eq!(answer, 2, "{turns} turns");
    }
    assert!(
        answered.contains(&false) && answered.contains(&true),
        "the force never meets the step: {answered:?}"
    );
}

#[test]
fn a_restored_copy_ends_when_a_node_that_knew_nothing_comes_back_with_the_daemon() {
    let mut all = Machines::new(&[""; 3]);
    let last = host(&mut all, 0);
    let _before = restore(&mut all);
    all.crash(2);
    let stale = spawn(&mut all);
    all.run_for(secs(15));

    all.world.partition(&[1], &[0, 2], true);
    all.start(2);
    let heir = host(&mut all, 2);
    all.run_for(secs(20));
    all.on(2, async move { heir.leave().await.unwrap() });
    all.crash(2);
    all.world.partition(&[1], &[0, 2], false);
    all.run_for(secs(60));
    assert_eq!((stale.is_here(), last.daemons().len()), (false, 1));
}

#[test]
fn a_daemon_is_heard_on_a_node_where_a_restored_copy_has_said_more() {
    for restarts in [false, true] {
        let mut all = Machines::new(&[""; 3]);
        let heir = restore(&mut all);
        all.world.partition(&[2], &[0, 1], true);
        let stale = spawn(&mut all);
        let ended = all.begin(1, async move {
            stale.tell(&1).await.unwrap();
            (stale.ended().await, stale)
        });
        all.run_for(secs(5));
        all.world.partition(&[2], &[0, 1], false);
        let _stale = all.end(&ended);
        if restarts {
            all.crash(1);
            all.start(1);
        }
        let (home, sum, mesh) = (host(&mut all, 1), heir.daemons().remove(0), all.node(1));
        all.run_for(secs(5));
        all.on(2, async move { sum.move_to(id(1)).await.unwrap() });
        let heard = all.on(1, async move {
            let mut sums = mesh.subscribe("sum").await.unwrap();
            home.arrival().await.tell(&7).await.unwrap();
            let mut heard = Vec::new();
            while let Ok(Some(item)) = rt::timeout(secs(5), sums.next()).await {
                if let Item::Event(event) = item {
                    heard.push(event.json::<u64>().unwrap());
                }
            }
            heard
        });
        assert_eq!(heard, [7], "restarts: {restarts}");
    }
}

#[test]
fn a_daemon_that_had_come_back_to_a_restored_node_is_not_lost_by_a_move() {
    let mut all = Machines::new(&[""; 4]);
    let (_fresh, _earlier) = (host(&mut all, 3), restore_after(&mut all, &[2, 1, 2, 1]));
    let sum = spawn(&mut all);
    let same = sum.clone();
    _ = all.on(1, async move { same.move_to(id(3)).await });
    all.crash(3);
    all.start(3);
    let fresh = host(&mut all, 3);
    all.run_for(secs(20));
    assert_eq!(usize::from(sum.is_here()) + fresh.daemons().len(), 1);
}

#[test]
fn a_daemon_that_had_come_back_to_a_restored_node_moves_again_after_a_force_there() {
    let mut all = Machines::new(&[""; 3]);
    let earlier = restore_after(&mut all, &[2, 1]);
    let (sum, mesh) = (spawn(&mut all), all.node(1));
    all.on(1, async move {
        assert!(sum.move_to(id(2)).await.is_err());
        sum.stop().await.unwrap();
        let again = like(&mesh, true).starting_from(sum.image().unwrap());
        again.force(&mesh.daemon(sum.id())).await.unwrap().move_to(id(2)).await.unwrap();
    });
    assert_eq!(earlier.daemons().len(), 1);
}

/// The restored node cannot know that machine 3 does not run it.
#[test]
fn a_restored_copy_gives_way_while_nobody_knows_of_its_return_and_can_be_forced() {
    let mut all = Machines::new(&[""; 4]);
    let (last, between) = (host(&mut all, 3), restore_after(&mut all, &[2, 3, 1]));
    all.world.partition(&[3], &[0, 1, 2], true);
    let (sum, mesh) = (spawn(&mut all), all.node(1));
    let daemon = mesh.daemon(sum.id());
    assert_eq!(all.on(1, async move { sum.ended().await }), DaemonError::Moved { to: id(3) });
    all.world.partition(&[3], &[0, 1, 2], false);
    all.run_for(secs(30));
    let forced = all.on(1, async move {
        assert_eq!(daemon.host().await, Err(DaemonError::NotFound(daemon.id())));
        like(&mesh, true).force(&daemon).await.unwrap()
    });
    all.run_for(secs(10));
    assert_eq!((forced.is_here(), between.daemons().len(), last.daemons().len()), (true, 0, 0));
}

/// Machine 1 has a daemon go to these machines; the last one is backed up.
fn backed_up_behind(all: &mut Machines, way: &'static [u32]) -> (DaemonRef, Vec<Vec<u8>>) {
    all.run_for(secs(2));
    let (sum, last) = (like(&all.node(1), true), way[way.len() - 1]);
    let daemon = all.on(1, sum.spawn_on(id(way[0]))).unwrap();
    send(all, &daemon, &way[1..]);
    let backup = back_up(all, last);
    all.start(last);
    all.run_for(secs(5));
    (daemon, backup)
}

/// Machine 1 moves a daemon to each of these machines.
fn send(all: &mut Machines, daemon: &DaemonRef, way: &[u32]) {
    for to in way {
        let (daemon, to) = (daemon.clone(), id(*to));
        all.on(1, async move { daemon.move_to(to).await }).expect("it moves");
    }
}

/// Machine 4 shows that it has given the daemon to machine 2, by a chain that leaves out all that machine 3 has signed.
#[test]
fn a_restored_copy_goes_on_if_its_daemon_had_come_back_by_an_earlier_host() {
    let mut all = Machines::new(&[""; 5]);
    let [_first, between, last] = [2, 3, 4].map(|place| host(&mut all, place));
    let (daemon, backup) = backed_up_behind(&mut all, &[4, 2]);
    let _second = host(&mut all, 2);
    send(&mut all, &daemon, &[3, 4, 2]);
    put_back(&mut all, 2, backup);
    let restored = host(&mut all, 2);
    all.run_for(secs(30));
    assert_eq!([restored, between, last].map(|host| host.daemons().len()), [1, 0, 0]);
}

/// Only the trail of machine 3, which had it once, still has the statement in the backup.
#[test]
fn a_restored_copy_goes_on_however_often_its_daemon_had_come_back() {
    let mut all = Machines::new(&[""; 4]);
    let once = host(&mut all, 3);
    let other = restore_after(&mut all, &[3, 2, 1, 2, 1, 2, 1, 2, 1, 2, 1, 2, 1, 2, 1, 2, 1, 2, 1]);
    let sum = spawn(&mut all);
    all.run_for(secs(30));
    assert_eq!((sum.is_here(), other.daemons().len(), once.daemons().len()), (true, 0, 0));
}

#[test]
fn the_copy_that_is_to_stay_can_be_forced_on_the_node_where_it_is() {
    let mut all = Machines::new(&[""; 4]);
    let [home, _first, other] = [1, 2, 3].map(|place| host(&mut all, place));
    let (daemon, backup) = backed_up_behind(&mut all, &[2]);
    let _second = host(&mut all, 2);
    send(&mut all, &daemon, &[1]);
    all.world.partition(&[1], &[0, 2, 3], true);
    put_back(&mut all, 2, backup);
    let restored = host(&mut all, 2);
    all.on(2, async move { restored.leave().await }).unwrap();
    all.world.partition(&[1], &[0, 2, 3], false);
    all.run_for(secs(30));
    assert_eq!((home.daemons().len(), other.daemons().len()), (1, 1));

    let (sum, again) = (home.daemons().remove(0), like(&all.node(1), true));
    let forced = all.on(1, async move {
        sum.stop().await.unwrap();
        again.starting_from(sum.image().unwrap()).force(&daemon).await
    });
    all.run_for(secs(30));
    assert_eq!((forced.map(|sum| sum.is_here()), other.daemons().len()), (Ok(true), 0));
}

/// Machine 1 has missed the end of its move, and machine 2 has forgotten that it has passed the daemon on.
#[test]
fn a_restored_target_does_not_take_a_daemon_for_a_second_time() {
    let mut all = Machines::apart(&[""; 4], |a, b| if a == 1 || b == 1 { 100 * MS } else { MS });
    let [_first, last] = [2, 3].map(|place| host(&mut all, place));
    all.run_for(secs(2));
    let sum = like(&all.node(1), true);
    let daemon = all.on(1, sum.spawn_on(id(2))).unwrap();
    let _home = host(&mut all, 1);
    send(&mut all, &daemon, &[1]);
    let backup = back_up(&mut all, 2);
    all.start(2);
    let between = host(&mut all, 2);
    all.run_for(secs(5));
    all.begin(1, async move { daemon.move_to(id(2)).await });
    let until = all.world.now() + secs(10);
    while between.daemons().is_empty() && all.world.now() < until {
        all.run_for(10 * MS);
    }
    all.crash(1);
    let sum = between.daemons().remove(0);
    all.on(2, async move { sum.move_to(id(3)).await }).unwrap();

    put_back(&mut all, 2, backup);
    let restored = host(&mut all, 2);
    all.start(1);
    all.run_for(secs(5));
    let _source = host(&mut all, 1);
    all.run_for(secs(100));
    assert_eq!((restored.daemons().len(), last.daemons().len()), (0, 1));
}

/// The daemon is on its way back to machine 3 when that is lost, with its disk. Machine 2 has the only image with all that it was told.
#[test]
fn a_restored_copy_gives_way_to_the_daemon_that_is_on_its_way_back_to_its_node() {
    let mut all = Machines::new(&[""; 4]);
    let [source, _first] = [2, 3].map(|place| host(&mut all, place));
    let (daemon, backup) = backed_up_behind(&mut all, &[3]);
    let _second = host(&mut all, 3);
    send(&mut all, &daemon, &[2]);
    let sum = source.daemons().remove(0);
    let told = all.on(2, async move {
        sum.tell(&7).await.unwrap();
        rt::sleep(secs(1)).await;
        Image::decode_exact(&sum.image().unwrap()).unwrap()
    });
    lose_the_target(&mut all, &source);
    put_back(&mut all, 3, backup);
    let restored = host(&mut all, 3);
    all.run_for(secs(100));
    let runs = Image::decode_exact(&restored.daemons()[0].image().unwrap()).unwrap();
    assert_eq!(runs.state, told.state);
}

/// Machine 2 has missed the end of its move. The operator has seen the daemon two moves later, on machines that are down just now.
#[test]
fn a_daemon_is_not_forced_back_by_who_has_seen_that_it_has_gone_on() {
    let mut all = Machines::apart(&[""; 4], |a, b| if a == 2 || b == 2 { 100 * MS } else { MS });
    let [_last, _source, between] = [0, 2, 3].map(|place| host(&mut all, place));
    let _own = host(&mut all, 1);
    all.run_for(secs(2));
    let daemon = all.on(1, like(&all.node(1), true).spawn_on(id(2))).unwrap();
    let same = daemon.clone();
    all.begin(1, async move { same.move_to(id(3)).await });
    let until = all.world.now() + secs(10);
    while between.daemons().is_empty() && all.world.now() < until {
        all.run_for(10 * MS);
    }
    all.crash(2);
    let sum = between.daemons().remove(0);
    all.on(3, async move { sum.move_to(id(0)).await }).unwrap();
    let same = daemon.clone();
    assert_eq!(all.on(1, async move { same.host().await }), Ok(id(0)));

    all.start(2);
    all.run_for(secs(5));
    all.crash(3);
    all.crash(0);
    let _source = host(&mut all, 2);
    all.run_for(secs(30));
    let lost = DaemonError::NotFound(daemon.id());
    assert_eq!(all.on(1, async move { daemon.force().await }), Err(lost));
}

/// As a program that spawns its own daemon at each start does.
#[test]
fn a_move_is_lost_also_if_its_target_has_another_daemon_of_that_name_by_then() {
    let mut all = Machines::new(&[""; 4]);
    let [source, _target] = [2, 3].map(|place| host(&mut all, place));
    all.run_for(secs(2));
    all.on(1, like(&all.node(1), false).spawn_on(id(2))).unwrap();
    lose_the_target(&mut all, &source);
    all.start(3);
    let _own = all.on(3, like(&all.node(3), false).spawn()).unwrap();
    let _again = host(&mut all, 3);
    let left = all.on(2, async move { rt::timeout(secs(100), source.leave()).await.ok() });
    assert_eq!(left, Some(Err(DaemonError::Move { to: id(3), why: Failure::Lost })));
}

/// Machine 1 has missed the end of its move. Machine 2 has passed the daemon on to machine 3, which is cut off when machine 2 is back from a
/// backup: one in which it has the daemon, or one in which that has left.
#[test]
fn a_daemon_that_a_restored_target_has_taken_for_a_second_time_ends_when_its_host_is_back() {
    let copies = [true, false].map(|has_it| {
        let mut all = Machines::apart(&[""; 4], |a, b| if a == 1 || b == 1 { 100 * MS } else { MS });
        let [_first, last, _home] = [2, 3, 1].map(|place| host(&mut all, place));
        all.run_for(secs(2));
        let daemon = all.on(1, like(&all.node(1), true).spawn_on(id(2))).unwrap();
        if !has_it {
            send(&mut all, &daemon, &[1]);
        }
        let backup = back_up(&mut all, 2);
        all.start(2);
        let between = host(&mut all, 2);
        all.run_for(secs(5));
        send(&mut all, &daemon, &[1]);
        all.begin(1, async move { daemon.move_to(id(2)).await });
        let until = all.world.now() + secs(10);
        while between.daemons().is_empty() && all.world.now() < until {
            all.run_for(10 * MS);
        }
        all.crash(1);
        let sum = between.daemons().remove(0);
        all.on(2, async move { sum.move_to(id(3)).await }).unwrap();

        all.world.partition(&[3], &[0, 1, 2], true);
        put_back(&mut all, 2, backup);
        let restored = host(&mut all, 2);
        all.start(1);
        all.run_for(secs(5));
        let _source = host(&mut all, 1);
        all.run_for(secs(20));
        all.world.partition(&[3], &[0, 1, 2], false);
        all.run_for(secs(300));
        assert!(all.node(2).nodes().contains(&id(3)), "they have met");
        (restored.daemons().len(), last.daemons().len())
    });
    assert_eq!(copies, [(0, 1); 2]);
}
