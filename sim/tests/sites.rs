//! Readers at a site that has a member of a replicated log, behind a link that carries the events only once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use net_sdk::channel::Item;
use net_sdk::{Mesh, Net, net, rt};
use net_sim::LinkConfig;

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

/// Of the link, a second.
const BYTES: u64 = 50_000;
/// Between two events.
const PACE: Duration = Duration::from_millis(200);

/// What a bus at the site writes itself.
const OWN: &str = "own";

#[derive(Clone, Default)]
struct Count(Arc<AtomicU32>);

impl Count {
    fn add(&self) -> u32 {
        self.0.fetch_add(1, Ordering::Relaxed)
    }

    fn get(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    /// The next event, of this size.
    fn event(&self, bytes: usize) -> String {
        format!("{:<bytes$}", self.add())
    }

    /// Fails if that is not the next one.
    fn hear(&self, event: &[u8]) {
        assert_eq!(String::from_utf8_lossy(event).trim().parse(), Ok(self.add()));
    }
}

/// Machine 0 is the site, and 1 leads. Both serve a channel and a name of the bus.
struct Site {
    all: Machines,
    sent: Count,
    heard: Vec<Count>,
    channel: net_sdk::Channel,
    _kept: Box<dyn Send>,
}

async fn bus(mesh: Mesh) -> Net {
    Net::builder().shards(1).mesh(&mesh, "readings", []).build().await.expect("it starts")
}

impl Site {
    fn new() -> Self {
        let mut all = Machines::new(&[""; 3]);
        all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
        let log = all.log(1);
        all.on(1, async move { log.elect(id(1)).await.expect("it leads") });
        let kept = [0, 1].map(|host| {
            let (mesh, log) = (all.node(host), all.log(host));
            all.on(host, async move {
                let channel = mesh.channel("plant").on(&log).open().await.expect("it opens");
                (channel, mesh.host_events_on(&log, "readings", Default::default()).await.expect("it opens"))
            })
        });
        for host in [1, 2] {
            all.world.set_links(0, host, &LinkConfig { rate: Some(8 * BYTES), ..LinkConfig::delay(20 * MS) });
        }
        all.run_for(secs(2));
        let channel = kept[1].0.clone();
        Self { all, sent: Count::default(), heard: Vec::new(), channel, _kept: Box::new(kept) }
    }

    /// So many subscribers at the site, of events of this size.
    fn subscribe(&mut self, readers: usize, bytes: usize) {
        self.heard.resize_with(readers, Count::default);
        for heard in self.heard.clone() {
            let subscribing = self.all.node(0).subscribe("plant");
            let mut items = self.all.on(0, async { subscribing.await.expect("it subscribes") });
            self.all.begin(0, async move {
                while let Some(item) = items.next().await {
                    match item {
                        Item::Event(event) => heard.hear(&event.bytes),
                        item => assert!(!matches!(item, Item::Lost { .. })),
                    }
                }
            });
        }
        let (channel, sent) = (self.channel.clone(), self.sent.clone());
        self.all.begin(1, async move {
            while channel.publish_bytes("plant", sent.event(bytes).into_bytes()).is_ok() {
                rt::sleep(PACE).await;
            }
        });
    }

    /// The same with buses.
    fn consume(&mut self, readers: usize, bytes: usize) -> Vec<Arc<Net>> {
        self.heard.resize_with(readers, Count::default);
        let mut buses = Vec::new();
        for heard in self.heard.clone() {
            let bus = Arc::new(self.all.on(0, bus(self.all.node(0))));
            buses.push(bus.clone());
            self.all.begin(0, async move {
                let mut items = bus.subscribe().await.expect("it subscribes");
                while let Some(item) = items.next().await {
                    match item {
                        Ok(net::Item::Event(event)) if event.raw == OWN => {}
                        Ok(net::Item::Event(event)) => heard.hear(&event.raw),
                        item => assert!(item.is_err(), "{item:?}"),
                    }
                }
            });
        }
        let (bus, sent) = (self.all.on(1, bus(self.all.node(1))), self.sent.clone());
        self.all.begin(1, async move {
            while bus.emit_to(0, sent.event(bytes)).is_ok() {
                rt::sleep(PACE).await;
            }
        });
        buses
    }

    fn cut(&mut self) {
        self.all.run_for(secs(2));
        self.all.world.partition(&[0], &[1, 2], true);
        self.all.run_for(secs(8));
        self.all.world.partition(&[0], &[1, 2], false);
    }

    /// The link is busy for some seconds with so many bytes of other records.
    fn flood(&mut self, bytes: usize) {
        let log = self.all.log(1);
        self.all.on(1, async move { log.append(vec![7; bytes]).expect("room").await.expect("two are well") });
    }

    /// Whether the mesh shows the site's member as late.
    fn is_late(&mut self, tag: &'static str) -> bool {
        let mesh = self.all.node(1);
        let said = self.all.on(1, async move { mesh.caps_of(id(0)).expect("it is there") });
        said.get(tag).and_then(|mark| mark.number()).is_some_and(|mark| mark.whole() < 0)
    }

    /// In the end the member and all readers are less than a second behind.
    #[track_caller]
    fn catches_up(&mut self) {
        for _ in 0..120 {
            self.all.run_for(secs(5));
            let is_near = |heard: &Count| PACE * (self.sent.get() - heard.get()) < secs(1);
            if self.heard.iter().all(is_near) && self.all.status(1).members[0].lag_time < Some(secs(1)) {
                return;
            }
        }
        panic!("of {} events one has {}", self.sent.get(), self.heard[0].get());
    }
}

/// Readers, and the size of events. A single one gets as much of the link as the member, and stays ahead of it.
const LOADS: [(usize, usize); 2] = [(6, 4_000), (1, 6_500)];

#[test]
fn subscribers_return_to_their_member_after_a_cut() {
    for (readers, bytes) in LOADS {
        let mut site = Site::new();
        site.subscribe(readers, bytes);
        site.cut();
        site.catches_up();
    }
}

#[test]
fn buses_return_to_their_member_after_a_cut() {
    for (readers, bytes) in LOADS {
        let mut site = Site::new();
        site.consume(readers, bytes);
        site.cut();
        site.catches_up();
    }
}

#[test]
fn subscribers_stay_with_a_member_that_leaves_the_jobs_to_another_one() {
    let mut site = Site::new();
    site.subscribe(6, 4_000);
    let mesh = site.all.node(0);
    site.all.begin(0, async move {
        let mut jobs = mesh.subscribe("plant").group("workers").prefetch(4).await.expect("it subscribes");
        while let Some(job) = jobs.next().await {
            _ = job.done().await;
        }
    });
    site.all.run_for(secs(2));
    site.flood(300_000);
    site.all.run_for(secs(6));
    assert!(site.is_late("chan:plant"));
    site.catches_up();
    assert!(!site.is_late("chan:plant"));
}

#[test]
fn a_bus_writes_elsewhere_while_its_member_is_late_and_finds_what_it_flushes_when_that_is_over() {
    let mut site = Site::new();
    let bus = site.consume(3, 4_000).remove(0);
    let flush = |site: &mut Site| {
        let bus = bus.clone();
        site.all.on(0, async move {
            let sent = bus.emit_to(0, OWN).expect("room");
            bus.flush().await.expect("a member confirms it");
            let found = bus.poll(net::PollRequest::new().limit(10_000)).await.expect("it reads");
            found.events.iter().any(|event| event.id == Some(sent.id))
        })
    };
    assert!(flush(&mut site));
    (0..2).for_each(|_| site.flood(700_000));
    assert!(!flush(&mut site) && site.is_late("log:readings"));
    site.catches_up();
    assert!(flush(&mut site));
}

#[test]
fn readers_that_keep_up_return_too() {
    for is_bus in [false, true] {
        let mut site = Site::new();
        let _buses = if is_bus {
            Some(site.consume(3, 1_000))
        } else {
            site.subscribe(3, 1_000);
            None
        };
        site.cut();
        site.all.run_for(secs(30));
        let (mesh, sent) = (site.all.node(0), site.sent.clone());
        let each = site.all.on(0, async move {
            let leader = mesh.connect(id(1)).await.expect("it is there");
            let has = async || (leader.stats().await.expect("it is there").bytes_received, sent.get());
            let before = has().await;
            rt::sleep(secs(5)).await;
            let after = has().await;
            (after.0 - before.0) / u64::from(after.1 - before.1)
        });
        assert!((1_000..2_000).contains(&each), "{each} bytes cross the link for each event");
        site.catches_up();
    }
}

#[test]
fn a_member_is_late_while_it_catches_up_after_a_cut_and_who_begins_then_gets_no_old_events() {
    let mut site = Site::new();
    site.subscribe(6, 6_000);
    site.cut();
    site.all.run_for(secs(4));
    assert!(site.is_late("chan:plant"));
    // Else the answer to its question waits for long in the queue of the link, and it asks again for as much more.
    [1, 2].into_iter().for_each(|host| site.all.world.set_links(0, host, &LinkConfig::delay(20 * MS)));
    let (mesh, sent) = (site.all.node(0), site.sent.get());
    let first: u32 = site.all.on(0, async move {
        let mut items = mesh.subscribe("plant").await.expect("it subscribes");
        loop {
            if let Some(Item::Event(event)) = items.next().await {
                return String::from_utf8_lossy(&event.bytes).trim().parse().expect("its number");
            }
        }
    });
    // A subscriber asks for somewhat more than is new, as its question takes time.
    assert!(PACE * sent.saturating_sub(first) <= secs(4), "it gets event {first} of {sent}");
    site.catches_up();
}

#[test]
fn a_member_that_lags_keeps_its_readers_through_an_election() {
    let mut site = Site::new();
    site.subscribe(3, 1_000);
    site.cut();
    site.flood(700_000);
    for host in [2, 1] {
        let log = site.all.log(host);
        site.all.on(host, async move { log.elect(id(host)).await.expect("it leads") });
    }
    site.all.run_for(secs(8));
    assert!(!site.all.status(0).is_current && site.is_late("chan:plant"));
    site.catches_up();
}

#[test]
fn a_member_that_has_what_it_missed_in_a_cut_stays_late_until_it_keeps_up() {
    let mut site = Site::new();
    site.subscribe(1, 1_000);
    site.cut();
    // The link is never idle, and each of these takes it for 6 s.
    for _ in 0..5 {
        site.flood(300_000);
        site.all.run_for(secs(5));
        assert!(site.is_late("chan:plant"));
    }
    site.catches_up();
    site.all.run_for(secs(2));
    assert!(!site.is_late("chan:plant"));
}

#[test]
fn so_does_one_that_opens_a_name_while_it_lags() {
    let mut site = Site::new();
    site.subscribe(1, 1_000);
    let (mesh, log) = (site.all.node(1), site.all.log(1));
    let _far = site.all.on(1, async move { mesh.channel("dock").on(&log).open().await.expect("it opens") });
    site.flood(400_000);
    let (mesh, log) = (site.all.node(0), site.all.log(0));
    let near =
        site.all.begin(0, async move { mesh.channel("dock").on(&log).open().await.expect("it opens") });
    site.all.run_for(secs(2));
    site.flood(900_000);
    let _near = site.all.end(&near);
    site.all.run_for(secs(2));
    assert!(site.all.status(1).members[0].lag_time > Some(secs(3)) && site.is_late("chan:dock"));
    site.catches_up();
    site.all.run_for(secs(2));
    assert!(!site.is_late("chan:dock"));
}

/// What it sent as the leader arrives after the cut, and is answered behind the first frame of the new one.
#[test]
fn a_leader_that_was_cut_off_follows_the_next_one_while_its_records_are_on_their_way() {
    let mut site = Site::new();
    let log = site.all.log(0);
    site.all.on(0, async move { log.elect(id(0)).await.expect("it leads") });
    site.all.world.partition(&[0], &[1, 2], true);
    let log = site.all.log(0);
    site.all.on(0, async move { drop(log.append("one").expect("room")) });
    site.all.run_for(secs(5));
    site.flood(700_000);
    site.all.world.partition(&[0], &[1, 2], false);
    site.all.run_for(secs(4));
    assert_eq!(site.all.status(0).leader, site.all.status(1).leader);
}

#[test]
fn a_member_that_is_seconds_away_is_not_late_while_the_log_rests() {
    let mut site = Site::new();
    let open = |site: &mut Site, host| {
        let (mesh, log) = (site.all.node(host), site.all.log(host));
        site.all.on(host, async move { mesh.channel("dock").on(&log).open().await.expect("it opens") })
    };
    let _far = open(&mut site, 1);
    for delay in [200, 800, 1_600] {
        for host in [1, 2] {
            site.all.world.set_links(0, host, &LinkConfig::delay(delay * MS));
        }
        site.all.run_for(secs(10));
    }
    let _near = open(&mut site, 0);
    site.all.run_for(secs(30));
    let committed = site.all.status(1).committed;
    site.all.run_for(secs(30));
    assert_eq!((site.is_late("chan:dock"), site.all.status(1).committed), (false, committed));
}

/// A bus at the site that has flushed one event at another member, as its own is late.
fn having_flushed() -> (Site, Net) {
    let mut site = Site::new();
    let bus = site.all.on(0, bus(site.all.node(0)));
    (0..3).for_each(|_| site.flood(700_000));
    let bus = site.all.on(0, async move {
        bus.emit_to(0, OWN).expect("room");
        bus.flush().await.expect("another member takes it");
        bus
    });
    assert!(site.is_late("log:readings"));
    (site, bus)
}

#[test]
fn a_poll_says_that_there_is_more_until_it_has_what_its_bus_has_flushed() {
    let (mut site, bus) = having_flushed();
    site.all.on(0, async move {
        let poll = || async { bus.poll(net::PollRequest::new()).await.expect("its member serves") };
        let mut found = poll().await;
        assert!(found.events.is_empty(), "it does not read over the link");
        while found.has_more {
            found = poll().await;
        }
        assert_eq!(found.events.len(), 1);
    });
}

#[test]
fn a_poll_during_a_cut_does_not_forget_what_its_bus_has_flushed() {
    // It goes to another member when the cut ends, at whichever step of a poll that is.
    (0..6).for_each(|step| polls_through_a_cut(secs(8) + step * 85 * MS));
}

fn polls_through_a_cut(time: Duration) {
    let (mut site, bus) = having_flushed();
    site.all.world.partition(&[0], &[1, 2], true);
    let found = site.all.begin(0, async move {
        loop {
            let found = bus.poll(net::PollRequest::new()).await.expect("its member is on this node");
            if !found.has_more {
                return found.events.len();
            }
        }
    });
    site.all.run_for(time);
    site.all.world.partition(&[0], &[1, 2], false);
    assert_eq!(site.all.end(&found), 1);
}

/// For a moment the mesh still shows what it served before.
#[test]
fn a_poll_does_not_forget_what_its_bus_has_flushed_at_a_member_that_has_just_restarted() {
    let (mut site, bus) = having_flushed();
    site.all.crash(1);
    site.all.start(1);
    site.all.open([1], |log| log);
    let found = site.all.on(0, async move {
        loop {
            match bus.poll(net::PollRequest::new()).await {
                Ok(found) if !found.has_more => return found.events.len(),
                Ok(_) => {}
                Err(_) => rt::sleep(PACE).await,
            }
        }
    });
    assert_eq!(found, 1);
}

#[test]
fn a_subscription_that_ends_with_its_bus_waits_for_what_that_has_flushed() {
    let (mut site, bus) = having_flushed();
    site.all.on(0, async move {
        let mut items = bus.subscribe().await.expect("it subscribes");
        _ = bus.shutdown().await;
        assert!(matches!(items.next().await, Some(Ok(net::Item::Event(event))) if event.raw == OWN));
        assert!(items.next().await.is_none());
    });
}

/// The bus writes at one member after the other, and each is further away than a poll waits.
#[test]
fn a_poll_from_far_away_says_that_there_is_no_more_when_it_has_all() {
    let mut all = Machines::apart(&[""; 3], |_, to| if to == 2 { 300 * MS } else { MS });
    all.open(0..2, |log| log.voters([0, 1].map(id)));
    let serve = |all: &mut Machines, host| {
        let (mesh, log) = (all.node(host), all.log(host));
        let name = async move { mesh.host_events_on(&log, "readings", Default::default()).await };
        let kept = all.on(host, name).expect("it opens");
        all.run_for(secs(5));
        kept
    };
    let first = serve(&mut all, 0);
    let bus = Arc::new(all.on(2, bus(all.node(2))));
    let flush = |all: &mut Machines| {
        let bus = bus.clone();
        all.on(2, async move {
            bus.emit_to(0, OWN).expect("room");
            bus.flush().await.expect("a member takes it");
        });
    };
    flush(&mut all);
    let _second = serve(&mut all, 1);
    all.on(0, async move { drop(first) });
    flush(&mut all);
    let _first = serve(&mut all, 0);
    let found = all.on(2, async move { bus.poll(net::PollRequest::new()).await.expect("its member serves") });
    assert_eq!((found.events.len(), found.has_more), (2, false));
}
