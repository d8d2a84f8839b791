//! Two that lost their direct path: what the way over a relay carries, and how soon they leave it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use net_proto::session::PeerStats;
use net_sdk::{Peer, Reliable, rt};
use net_sim::LinkConfig;

use crate::common::machines::{Machines, id};
use crate::common::{MS, secs};

const KB: usize = 1000;

/// Machine 0 has a stream to machine 2, which went over to machine 1 just now. All are 20 ms apart.
struct Detour {
    all: Machines,
    peer: Peer,
    /// Kilobytes that are to be sent, and that arrived.
    wanted: Arc<AtomicUsize>,
    arrived: Arc<AtomicUsize>,
}

impl Detour {
    fn new() -> Self {
        let mut all = Machines::apart(&["", "", ""], |_, _| 20 * MS);
        all.run_for(secs(3));
        let (wanted, arrived) = (Arc::new(AtomicUsize::new(1)), Arc::new(AtomicUsize::new(0)));
        let (near, relay, far) = (all.node(0), all.node(1), all.node(2));
        let counts = arrived.clone();
        all.begin(2, async move {
            let stream = far.accept_stream().await.unwrap();
            while let Ok(Some(_)) = stream.recv().await {
                counts.fetch_add(1, Relaxed);
            }
        });
        all.on(1, async move { relay.connect(id(2)).await.map(drop).unwrap() });
        let peer = all.on(0, async move { near.connect(id(2)).await.unwrap() });
        let (to, wants) = (peer.clone(), wanted.clone());
        all.begin(0, async move {
            let stream = to.open_stream("logs", Reliable).await.unwrap();
            for sent in 0..=usize::MAX {
                while sent >= wants.load(Relaxed) {
                    rt::sleep(10 * MS).await;
                }
                stream.send(&[0; KB]).await.unwrap();
            }
        });
        all.run_for(secs(1));
        all.world.partition(&[0], &[2], true);
        let mut detour = Self { all, peer, wanted, arrived };
        detour.carry(1);
        assert!(detour.stats().through.is_some());
        detour
    }

    /// How long so many kilobytes take.
    fn carry(&mut self, count: usize) -> Duration {
        let wanted = self.wanted.fetch_add(count, Relaxed) + count;
        self.until(|detour| detour.arrived.load(Relaxed) >= wanted)
    }

    fn stats(&mut self) -> PeerStats {
        let peer = self.peer.clone();
        self.all.on(0, async move { peer.stats().await.unwrap() })
    }

    fn until(&mut self, mut done: impl FnMut(&mut Self) -> bool) -> Duration {
        let mut took = Duration::ZERO;
        while !done(self) {
            assert!(took < secs(60));
            self.all.run_for(20 * MS);
            took += 20 * MS;
        }
        took
    }
}

/// The links of the way have carried little, so their windows are small, and the first flights wait for them.
#[test]
fn a_way_over_fast_links_is_soon_fast() {
    let took = Detour::new().carry(2_000);
    assert!(took < secs(2), "{took:?}");
}

/// The slow start overshoots the link's queue, which costs up to a window. From then on marks come before losses.
#[test]
fn a_way_over_a_narrow_link_loses_little_after_its_slow_start() {
    let mut detour = Detour::new();
    detour.all.world.set_links(1, 2, &LinkConfig::delay(20 * MS).with_rate(5_000_000, 30_000));
    let mut before = 0;
    for most in [150, 20] {
        // The link needs 3.2 s for them alone.
        let took = detour.carry(2_000);
        let lost = detour.stats().packets_lost - before;
        assert!(took < secs(6) && lost < most, "{took:?}, {lost} packets lost");
        before += lost;
    }
}

/// The association that was direct ends with the restart, and the next one begins over the relay.
#[test]
fn who_restarted_during_a_cut_is_soon_reached_directly_again() {
    let mut all = Machines::apart(&["", "", ""], |_, _| 20 * MS);
    all.run_for(secs(3));
    let connect = |all: &mut Machines| {
        let near = all.node(1);
        all.on(1, async move {
            let peer = near.connect(id(2)).await.unwrap();
            (peer.open_stream("logs", Reliable).await.unwrap(), peer)
        })
    };
    let is_relayed = |all: &mut Machines, peer: &Peer| {
        let peer = peer.clone();
        all.on(1, async move { peer.stats().await.unwrap().through.is_some() })
    };
    let (_stream, peer) = connect(&mut all);
    all.run_for(secs(1));
    assert!(!is_relayed(&mut all, &peer));
    all.world.partition(&[1], &[2], true);
    all.crash(2);
    all.run_for(secs(3));
    all.start(2);
    all.run_for(secs(1));
    let (_stream, peer) = connect(&mut all);
    assert!(is_relayed(&mut all, &peer));
    all.world.partition(&[1], &[2], false);
    all.run_for(secs(1));
    assert!(!is_relayed(&mut all, &peer));
}

/// A node hears nobody from some time on, and at first it is `unheard`, too. Then its questions arrive, but not that its links are gone:
/// nothing of it is acknowledged, so its windows are full.
fn is_not_shown_while_deaf(from: Duration, unheard: Duration) {
    let mut all = Machines::apart(&["", "", ""], |_, _| 20 * MS);
    all.run_for(from);
    let near = all.node(0);
    let streams = all.on(0, async move {
        let mut streams = Vec::new();
        for other in [1, 2] {
            let peer = near.connect(id(other)).await.unwrap();
            streams.push(peer.open_stream("bulk", Reliable).await.unwrap());
        }
        streams
    });
    let deafen = |all: &mut Machines, cut| (1..3).for_each(|from| all.world.link(from, 0).config.cut = cut);
    let mute = |all: &mut Machines, cut| (1..3).for_each(|to| all.world.link(0, to).config.cut = cut);
    let shown = |all: &mut Machines| {
        [1, 2].map(|host| {
            let node = all.node(host);
            all.on(host, async move { !node.path_to(id(0)).is_empty() })
        })
    };
    deafen(&mut all, true);
    for stream in streams {
        all.begin(0, async move { while stream.send(&[7; KB]).await.is_ok() {} });
    }
    mute(&mut all, true);
    all.run_for(unheard);
    mute(&mut all, false);
    all.run_for(secs(6));
    assert_eq!(shown(&mut all), [false; 2]);
    deafen(&mut all, false);
    all.run_for(secs(5));
    assert_eq!(shown(&mut all), [true; 2]);
}

#[test]
fn who_hears_nobody_is_not_shown_though_it_is_heard() {
    is_not_shown_while_deaf(secs(10), Duration::ZERO);
}

#[test]
fn who_hears_nobody_is_not_shown_though_its_first_complaints_are_lost() {
    is_not_shown_while_deaf(secs(10), secs(6));
}

/// Links are looked at every 10 s, so also while the peer is searched for and not silent yet.
#[test]
fn who_hears_nobody_is_not_shown_whenever_that_begins() {
    (10..20).step_by(2).for_each(|from| is_not_shown_while_deaf(secs(from), secs(4)));
}

/// No neighbour of either has a link with the other, so only the mesh knows the way.
#[test]
fn a_long_way_is_found_as_soon_as_a_neighbour_is_silent() {
    for from in (20..30).step_by(3) {
        let mut all = Machines::apart(&[""; 4], |_, _| 20 * MS);
        all.open([0, 3], |log| log.voters([0, 3].map(id)));
        all.run_for(secs(20));
        all.world.partition(&[0], &[2], true);
        all.world.partition(&[1], &[3], true);
        all.run_for(secs(from));
        all.world.partition(&[0], &[3], true);
        all.run_for(secs(9));
        assert!(all.status(0).members.iter().all(|member| member.is_heard), "from {from}");
    }
}

/// The dials of the voters 1 to 3 cross, directly and over others. So the first one knows ways that the others have not proven.
fn having_just_met() -> Machines {
    let delays = [[0, 17, 8, 4], [0, 0, 22, 1], [0, 0, 0, 3]];
    Machines::seeded(36, &[""; 4], |a, b| delays[a as usize][b as usize] * MS)
}

#[test]
fn a_log_is_founded_though_one_link_carries_nothing_in_one_direction() {
    let mut all = having_just_met();
    all.world.link(1, 2).config.cut = true;
    all.open(1..4, |log| log.voters([1, 2, 3].map(id)));
    all.append(2);
}

#[test]
fn a_log_goes_on_if_only_the_challenges_of_its_leader_arrive_over_a_way() {
    let mut all = having_just_met();
    all.open(1..4, |log| log.voters([1, 2, 3].map(id)));
    let log = all.log(1);
    all.on(1, async move { log.elect(id(1)).await.expect("it leads") });
    (2..4).for_each(|host| drop(all.log(host)));
    all.run_for(2_218 * MS);
    (2..4).for_each(|to| all.world.link(1, to).config.cut = true);
    let done = [2, 3].map(|host| {
        let log = all.log(host);
        all.begin(host, async move { log.append("one").expect("room").await.expect("it is committed") })
    });
    all.run_for(secs(15));
    assert!(done.iter().all(|done| done.lock().unwrap().is_some()), "{:?}", all.status(1));
}
