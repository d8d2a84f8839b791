//! Two that reach each other only over others go on talking when the way that they use ends, as long as there is another one.

use net_sdk::channel::Item;
use net_sdk::net::{Hosting, Net};
use net_sdk::rt;
use net_sim::discover::Member;
use net_sim::discover::talk::{ENDS, ROUND_TRIP, behind_routers, relay, talking};
use net_sim::{Failure, Fleet, LinkConfig, Sim, check, ensure};

use crate::common::script::on;
use crate::common::secs;

/// How a way ends.
#[derive(Clone, Copy, Debug)]
enum End {
    /// Its relay dies.
    Dies,
    /// It says goodbye.
    Leaves,
    /// The link to it is cut.
    Cut,
}

/// Two questions without an answer, and a handshake over the other way.
#[test]
fn talk_goes_on_when_the_way_in_use_ends_and_another_exists() {
    check::once_each("talk_goes_on_when_the_way_in_use_ends_and_another_exists", 2, |s: Sim| {
        for (end, visits, most) in [
            (End::Dies, false, 15),
            (End::Dies, true, 15),
            (End::Cut, true, 15),
            (End::Leaves, false, 6),
            (End::Leaves, true, 6),
        ] {
            let (mut fleet, talk) = talking(&s, visits, behind_routers)?;
            let heard = talk.listen(&mut fleet, secs(1))?;
            let Some((at, mesh)) = relay(&fleet, &heard) else {
                return ensure(fleet.world(), false, || format!("no relay: {heard:?}"));
            };
            match end {
                End::Dies => fleet.world().crash_host(at),
                End::Cut => fleet.world().partition(&[ENDS[0]], &[at], true),
                End::Leaves => fleet
                    .world()
                    .start_task(at, |runtime| rt::enter(runtime, async move { _ = mesh.shutdown().await })),
            }
            let heard = talk.listen(&mut fleet, secs(10))?;
            ensure(fleet.world(), heard.longest <= ROUND_TRIP * most && heard.answers > 50, || {
                format!("{end:?}, visits: {visits}: {heard:?}")
            })?;
        }
        Ok(())
    });
}

/// A hidden node joined by the first relay, which dies. Without a link with the other one nobody would answer for 4.5 s and more.
fn outlives_the_first_relay(s: &Sim, apart: impl Fn(&mut Fleet<Member>)) -> Result<(), Failure> {
    let (mut fleet, talk) = talking(s, true, apart)?;
    fleet.world().crash_host(0);
    let heard = talk.listen(&mut fleet, secs(10))?;
    ensure(fleet.world(), heard.longest <= secs(2) && heard.answers > 50, || format!("{heard:?}"))
}

/// The link of the first relay with the peer is slow, so the cheapest way passes both.
#[test]
fn a_second_relay_is_ready_that_is_on_the_cheapest_way() {
    check::once_each("a_second_relay_is_ready_that_is_on_the_cheapest_way", 2, |s: Sim| {
        outlives_the_first_relay(&s, |fleet| {
            behind_routers(fleet);
            let slow = LinkConfig { delay: ROUND_TRIP, ..s.config().link };
            fleet.world().set_links(0, ENDS[1], &slow);
        })
    });
}

/// The peer has lost its link with the first relay, and hangs on the other one.
#[test]
fn the_only_relay_of_the_peer_is_dialled_before_it_is_needed() {
    check::once_each("the_only_relay_of_the_peer_is_dialled_before_it_is_needed", 2, |s: Sim| {
        outlives_the_first_relay(&s, |fleet| {
            behind_routers(fleet);
            fleet.world().at(secs(10), |world| world.partition(&ENDS[1..], &[0], true));
        })
    });
}

/// It and the peer dialled each other at the same time, and no other member dialled it.
#[test]
fn a_second_relay_is_ready_that_is_not_known_to_be_dialable() {
    check::once_each("a_second_relay_is_ready_that_is_not_known_to_be_dialable", 2, |s: Sim| {
        outlives_the_first_relay(&s, |fleet| {
            fleet.world().partition(&ENDS[1..], &[ENDS[0], 3], true);
            fleet.world().at(secs(7), |world| world.partition(&ENDS[1..], &[3], false));
        })
    });
}

#[test]
fn talk_goes_on_while_it_moves_to_a_direct_path() {
    check("talk_goes_on_while_it_moves_to_a_direct_path", 3, |s: Sim| {
        let (mut fleet, talk) =
            talking(&s, false, |fleet| fleet.world().partition(&ENDS[..1], &ENDS[1..], true))?;
        let heard = talk.listen(&mut fleet, secs(1))?;
        ensure(fleet.world(), heard.through.is_some(), || "there is no direct path yet".into())?;
        fleet.world().partition(&ENDS[..1], &ENDS[1..], false);
        let heard = talk.listen(&mut fleet, secs(60))?;
        ensure(fleet.world(), heard.longest <= ROUND_TRIP * 5 && heard.through.is_none(), || {
            format!("{heard:?}")
        })
    });
}

/// Both find the other end by what it announces, and go on when the relay in use dies.
#[test]
fn channels_and_kept_events_go_over_a_way_as_they_do_directly() {
    const EACH: u32 = 50;
    check::once_each("channels_and_kept_events_go_over_a_way_as_they_do_directly", 1, |s: Sim| {
        let (mut fleet, talk) = talking(&s, false, behind_routers)?;
        let [near, far] = ENDS;
        let [here, there] = fleet.view(|view| ENDS.map(|end| view.get(end).and_then(Member::mesh)));
        let (here, there) = here.zip(there).expect("both started");
        let (news, kept) = on(fleet.world(), far, "it offers", async move {
            let news = there.channel("news").open().await.unwrap();
            (news, there.host_events("orders", Hosting::default()).await.unwrap())
        })?;
        let heard = talk.listen(&mut fleet, secs(5))?;
        let (at, _) = relay(&fleet, &heard).expect("there is no direct path");
        let (mut items, bus) = on(fleet.world(), near, "both are found", async move {
            let items = here.subscribe("news").await.unwrap();
            (items, Net::builder().mesh(&here, "orders", []).build().await.unwrap())
        })?;
        fleet.world().crash_host(at);
        let _news = on(fleet.world(), far, "it publishes", async move {
            for n in 0..EACH {
                news.publish("news", &n).unwrap();
            }
            news.flush().await.unwrap();
            news
        })?;
        on(fleet.world(), near, "it reads and emits", async move {
            assert!(matches!(items.next().await, Some(Item::Joined { .. })));
            for n in 0..EACH {
                let Some(Item::Event(event)) = items.next().await else { panic!("number {n} is missing") };
                let number: u32 = event.json().unwrap();
                assert_eq!(number, n);
                bus.emit(&n).unwrap();
            }
            bus.flush().await.unwrap();
        })?;
        let events = on(fleet.world(), far, "it counts", async move { kept.stats().await.unwrap().events })?;
        ensure(fleet.world(), events == u64::from(EACH), || format!("{events} are kept"))
    });
}
