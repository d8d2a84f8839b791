//! A daemon takes each event of its sources once, or hears that it may have missed some, however they and it come and go.

use net_proto::bus::Position;
use net_proto::codec::Wire;
use net_proto::daemon::{Image, MAX_LIVES, MAX_SOURCES, Source};
use net_sdk::daemon::{Cx, Daemon, Event, Hosted, Progress};
use net_sdk::{Channel, rt};
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

/// Notes what it gets.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Notes {
    got: Vec<u64>,
    lost: u64,
    left: u64,
    /// Takes room on the disk, from when it is told something until it is called.
    ballast: Vec<u64>,
}

impl Daemon for Notes {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match &event {
            Event::Published(_) => self.got.push(event.json().unwrap()),
            Event::Lost { .. } => self.lost += 1,
            Event::Left { .. } => self.left += 1,
            Event::Told(_) => self.ballast = (0..200_000u64).map(|n| n.wrapping_mul(u64::MAX / 7)).collect(),
            Event::Called { .. } => {
                self.ballast.clear();
                cx.answer(&*self);
            }
            _ => {}
        }
    }
}

/// Starts one on machine 1 that has had an event of each of these sources, at this position.
fn spawn(all: &mut Machines, had: impl Iterator<Item = Source>, at: Position) -> Hosted {
    let image = Image { cursors: had.map(|source| (source, at)).collect(), ..Image::default() };
    let it = all.node(1).host::<Notes>("notes").serves().reads("plant/*").starting_from(image.to_vec());
    let it = all.on(1, async { it.spawn().await.unwrap() });
    all.run_for(secs(3));
    it
}

/// Publishes an event on machine 0.
fn publish(all: &mut Machines, name: &'static str, number: u64) -> Channel {
    let mesh = all.node(0);
    all.on(0, async move {
        let it = mesh.channel(name).open().await.unwrap();
        it.publish(name, &number).unwrap();
        rt::sleep(secs(10)).await;
        it
    })
}

fn notes(all: &mut Machines, daemon: &Hosted) -> Notes {
    let it = all.node(0).daemon(daemon.id());
    all.on(0, async move { it.call(&()).await.unwrap() })
}

#[test]
fn a_channel_too_many_is_lost_and_the_daemon_goes_on() {
    let mut all = Machines::new(&[""; 2]);
    let source = |n| Source { by: id(9), name: format!("plant/{n}"), part: "plant/*".into() };
    let daemon = spawn(&mut all, (0..MAX_SOURCES).map(source), Position::new(1, 1));
    let _open = publish(&mut all, "plant/new", 1);
    assert!(daemon.is_here());
    let notes = notes(&mut all, &daemon);
    assert!(notes.got.is_empty() && notes.lost > 0, "{notes:?}");
    assert_eq!(daemon.lines().iter().filter(|line| line.text.contains("1,024 channels")).count(), 1);
}

#[test]
fn a_standby_that_reads_as_many_channels_as_it_can_still_takes_calls() {
    let mut all = Machines::new(&[""; 3]);
    let source = |n| Source { by: id(9), name: format!("plant/{n}"), part: "plant/*".into() };
    let cursors = (0..MAX_SOURCES).map(|n| (source(n), Position::new(1, 1))).collect();
    let image = Image { cursors, ..Image::default() }.to_vec();
    let begun = [0, 1, 2].map(|at| {
        let like = all.node(at).host::<Notes>("notes").serves().reads("plant/*").starting_from(image.clone());
        all.begin(at, async { like.standby(3).spawn().await.unwrap() })
    });
    let members = begun.map(|later| all.end(&later));
    for at in 0..3 {
        let daemon = members[0].clone();
        let notes: Notes = all.on(0, async move {
            daemon.move_to(id(at)).await.unwrap();
            daemon.call(&()).await.unwrap()
        });
        assert_eq!((notes.lost, notes.left), (0, 0));
    }
}

#[test]
fn sources_that_have_left_make_room_for_others() {
    let mut all = Machines::new(&[""; 2]);
    let source = |n| Source { by: id(9), name: format!("plant/{n}"), part: "plant/*".into() };
    let daemon = spawn(&mut all, (0..MAX_SOURCES).map(source), Position::new(1, 1));
    all.run_for(secs(10));
    let _open = publish(&mut all, "plant/new", 1);
    let notes = notes(&mut all, &daemon);
    assert_eq!((notes.got, notes.lost, notes.left), (vec![1], 0, MAX_SOURCES as u64));
}

#[test]
fn a_daemon_gets_the_events_of_a_publisher_whose_positions_went_back() {
    let mut all = Machines::new(&[""; 2]);
    let source = Source { by: id(0), name: "plant/7".into(), part: "plant/*".into() };
    let daemon = spawn(&mut all, [source].into_iter(), Position::new(u64::MAX - 1, 1));
    let _open = publish(&mut all, "plant/7", 1);
    let notes = notes(&mut all, &daemon);
    assert_eq!((notes.got, notes.lost), (vec![1], 1));
}

/// Starts a durable one on machine 1, or goes on with it.
fn durable(all: &mut Machines, names: &str) -> Hosted {
    let it = all.node(1).host::<Notes>("notes").serves().reads(names).durable();
    let it = all.on(1, async { it.spawn().await.unwrap() });
    all.run_for(secs(15));
    it
}

fn restart(all: &mut Machines, names: &str) -> Hosted {
    all.crash(1);
    all.start(1);
    durable(all, names)
}

/// Opens `plant/*` on a machine, publishes each number under a name of its own, and waits until the daemon has them.
fn open(all: &mut Machines, at: u32, is_durable: bool, numbers: &'static [u64]) -> Channel {
    let opening = all.node(at).channel("plant/*");
    all.on(at, async move {
        let it = if is_durable { opening.durable() } else { opening }.open().await.unwrap();
        for number in numbers {
            it.publish(&format!("plant/{number}"), number).unwrap();
        }
        rt::sleep(secs(10)).await;
        it
    })
}

fn close(all: &mut Machines, at: u32, channel: Channel) {
    all.on(at, async move { drop(channel) });
    all.run_for(secs(5));
}

#[test]
fn a_durable_channel_goes_on_after_a_volatile_one_had_its_name() {
    let mut all = Machines::new(&[""; 2]);
    let _first = durable(&mut all, "plant/*");
    for (is_durable, numbers) in [(true, &[1, 2]), (false, &[3, 4])] {
        let channel = open(&mut all, 0, is_durable, numbers);
        close(&mut all, 0, channel);
    }
    let daemon = restart(&mut all, "plant/*");
    let _open = open(&mut all, 0, true, &[5]);
    assert_eq!(notes(&mut all, &daemon).got, [1, 2, 3, 4, 5]);
}

#[test]
fn a_daemon_hears_once_of_a_publisher_that_died_while_it_was_down() {
    for numbers in [&[1][..], &[]] {
        let mut all = Machines::new(&[""; 3]);
        let _first = durable(&mut all, "plant/*");
        let _open = open(&mut all, 2, false, numbers);
        all.crash(1);
        all.crash(2);
        all.start(1);
        let daemon = durable(&mut all, "plant/*");
        assert_eq!(notes(&mut all, &daemon).left, 1, "after {numbers:?}");
        let daemon = restart(&mut all, "plant/*");
        assert_eq!(notes(&mut all, &daemon).left, 1, "after {numbers:?}, and another restart");
    }
}

#[test]
fn a_restart_tells_nothing_of_publishers_that_have_closed_or_are_still_there() {
    let mut all = Machines::new(&[""; 3]);
    let _first = durable(&mut all, "plant/*");
    let (_open, closes) = (open(&mut all, 0, false, &[1]), open(&mut all, 2, false, &[2]));
    close(&mut all, 2, closes);
    let daemon = restart(&mut all, "plant/*");
    let notes = notes(&mut all, &daemon);
    assert_eq!((notes.got, notes.lost, notes.left), (vec![1, 2], 0, 0));
}

#[test]
fn each_event_counts_once_when_a_pattern_is_widened_and_narrowed() {
    let mut all = Machines::new(&[""; 2]);
    let _open = open(&mut all, 0, false, &[1, 2, 3]);
    let _first = durable(&mut all, "plant/2");
    for names in ["plant/*", "plant/3", "*"] {
        let daemon = restart(&mut all, names);
        let notes = notes(&mut all, &daemon);
        assert_eq!((notes.got, notes.lost, notes.left), (vec![2, 1, 3], 0, 0), "by {names}");
    }
}

#[test]
fn a_daemon_hears_of_a_channel_that_began_anew_before_it_had_an_event_of_it() {
    for (names, restarts) in [("plant/*", true), ("plant/*", false), ("plant/2", true)] {
        let mut all = Machines::new(&[""; 3]);
        let first = open(&mut all, 2, false, if names == "plant/2" { &[1] } else { &[] });
        let _daemon = durable(&mut all, names);
        all.crash(1);
        let first = all.on(2, async move {
            first.publish("plant/2", &2).unwrap();
            first.stored().await.unwrap();
            first
        });
        if restarts {
            all.crash(2);
            all.start(2);
        } else {
            close(&mut all, 2, first);
        }
        let _second = open(&mut all, 2, false, &[]);
        all.start(1);
        let daemon = durable(&mut all, names);
        let notes = notes(&mut all, &daemon);
        assert_eq!((notes.got, notes.lost), (vec![], 1), "by {names}; its node restarts: {restarts}");
    }
}

#[test]
fn a_channel_without_events_for_a_daemon_is_no_loss_when_it_goes_on_by_other_patterns() {
    for numbers in [&[1][..], &[]] {
        let mut all = Machines::new(&[""; 2]);
        let _open = open(&mut all, 0, false, numbers);
        let _first = durable(&mut all, "plant/2");
        for names in ["plant/2", "plant/*", "plant/3", "plant/*"] {
            let daemon = restart(&mut all, names);
            let notes = notes(&mut all, &daemon);
            assert_eq!((notes.lost, notes.left), (0, 0), "by {names}, after {numbers:?}");
        }
        let daemon = restart(&mut all, "plant/*");
        assert_eq!(notes(&mut all, &daemon).got, numbers);
    }
}

#[test]
fn a_daemon_whose_disk_is_full_gets_what_was_flushed_on_channels_that_are_closed_by_now() {
    let mut all = Machines::new(&[""; 3]);
    let daemon = durable(&mut all, "plant/*");
    let channel = open(&mut all, 2, false, &[1]);
    close(&mut all, 2, channel);
    all.world.disk(1, "node/net-daemons").resize(0);
    let told = daemon.clone();
    all.begin(1, async move { told.tell(&1).await });
    for (at, number) in [(2, 2), (2, 3), (0, 4)] {
        let opening = all.node(at).channel("plant/*");
        all.on(at, async move {
            let it = opening.open().await.unwrap();
            it.publish("plant/1", &number).unwrap();
            it.flush().await.unwrap();
        });
        all.run_for(secs(3));
    }
    all.world.disk(1, "node/net-daemons").resize(u64::MAX);
    all.run_for(secs(60));
    let mut notes = notes(&mut all, &daemon);
    notes.got.sort_unstable();
    assert_eq!((notes.got, notes.lost, notes.left), (vec![1, 2, 3, 4], 0, 0));
}

#[test]
fn a_move_that_is_tried_again_doubles_nothing_of_a_channel_that_was_opened_often_meanwhile() {
    let mut all = Machines::apart(&[""; 3], |a, b| if (a, b) == (1, 2) { 100 * MS } else { MS });
    let hosting = all.node(2).hosts::<Notes>();
    let _host = all.on(2, async { hosting.await.unwrap() });
    let first = durable(&mut all, "plant/*");
    let _moving = all.on(1, async move {
        let mut moving = first.move_to(id(2));
        while !matches!(moving.next().await.unwrap(), Progress::Restore) {}
        (first, moving)
    });
    // The target has subscribed, and nobody tells it that the move is over.
    let daemon = restart(&mut all, "plant/*");
    let numbers: Vec<u64> = (0..=MAX_LIVES as u64).collect();
    for number in numbers.clone() {
        let opening = all.node(0).channel("plant/1");
        all.on(0, async move {
            let it = opening.open().await.unwrap();
            it.publish("plant/1", &number).unwrap();
            it.flush().await.unwrap();
        });
    }
    let moves = daemon.clone();
    all.on(1, async move { moves.move_to(id(2)).await.unwrap() });
    all.run_for(secs(15));
    assert_eq!(notes(&mut all, &daemon).got, numbers);
}

/// As when its publisher was put back to a backup: new events get positions that the daemon has had.
fn ahead(all: &mut Machines) -> (Channel, Hosted) {
    let open = publish(all, "plant/7", 1);
    let first = spawn(all, std::iter::empty(), Position::START);
    let image = Image::decode_exact(&first.image().unwrap()).unwrap();
    all.on(1, async move { first.stop().await.unwrap() });
    let (source, at) = image.cursors.positions().next().unwrap();
    (open, spawn(all, std::iter::once(source.clone()), Position::new(at.major, at.minor + 5)))
}

#[test]
fn a_daemon_that_is_ahead_of_a_channel_hears_that_it_loses_events() {
    let mut all = Machines::new(&[""; 2]);
    let (_open, daemon) = ahead(&mut all);
    all.run_for(secs(15));
    let notes = notes(&mut all, &daemon);
    assert_eq!((notes.got, notes.lost), (vec![], 1));
}

#[test]
fn a_daemon_that_is_ahead_of_a_channel_can_move() {
    let mut all = Machines::new(&[""; 2]);
    let _host = all.on(0, all.node(0).hosts::<Notes>().into_future()).unwrap();
    let (_open, daemon) = ahead(&mut all);
    assert_eq!(all.on(1, async move { daemon.move_to(id(0)).await }), Ok(()));
}
