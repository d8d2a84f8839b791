//! A daemon hears of events that it cannot take, and goes on.

use net_proto::bus::Position;
use net_proto::codec::Wire;
use net_proto::daemon::{Image, MAX_SOURCES, Source};
use net_sdk::daemon::{Cx, Daemon, Event, Hosted};
use net_sdk::{Channel, rt};
use serde::{Deserialize, Serialize};

use crate::common::machines::{Machines, id};
use crate::common::secs;

/// Notes what it gets.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Notes {
    got: Vec<u64>,
    lost: u64,
}

impl Daemon for Notes {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match &event {
            Event::Published(_) => self.got.push(event.json().unwrap()),
            Event::Lost { .. } => self.lost += 1,
            Event::Called { .. } => cx.answer(&*self),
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
fn a_daemon_hears_that_the_positions_of_a_publisher_went_back() {
    let mut all = Machines::new(&[""; 2]);
    let source = Source { by: id(0), name: "plant/7".into(), part: "plant/*".into() };
    let daemon = spawn(&mut all, [source].into_iter(), Position::new(u64::MAX - 1, 1));
    let _open = publish(&mut all, "plant/7", 1);
    let notes = notes(&mut all, &daemon);
    assert!(notes.lost > 0, "{notes:?}");
    assert!(daemon.lines().iter().any(|line| line.text.contains("went back")));
}
