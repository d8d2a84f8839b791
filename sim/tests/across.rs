//! Channels, calls, kept events and watches reach other subnets through gateways, as far as they are for who asks.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::{Arc, Mutex};

use net_proto::mesh::index::Change;
use net_sdk::channel::Item;
use net_sdk::net::{Hosting, Net};
use net_sdk::{Guard, Identity, Mesh, MeshBuilder, Right, caps, pred, rt};
use net_sim::{EPOCH, Failure, LinkConfig, Sim, World, check, ensure};

use crate::common::script::{node, on, start};
use crate::common::{MS, secs};

fn identity(n: u8) -> Identity {
    Identity::from_seed(&[n; 32])
}

fn placed(n: u8, subnets: &[&str]) -> MeshBuilder {
    let builder = Mesh::builder().identity(identity(n)).bind("0.0.0.0:777");
    subnets.iter().fold(builder, |builder, name| builder.subnet(name))
}

fn world(s: &Sim) -> World {
    World::new(s.config().link(LinkConfig::default()))
}

/// Publishes its life and a number that rises, and answers calls with its life.
fn works(world: &mut World, host: u32, mesh: Mesh, life: u32) {
    world.start_task(host, move |runtime| {
        rt::enter(runtime, async move {
            let _on = mesh.serve("life", move |_, (): ()| async move { Ok(life) }).await.unwrap();
            let plant = mesh.channel("plant/*").open().await.unwrap();
            for n in 0u32..=u32::MAX {
                plant.publish("plant/7", &(life, n)).unwrap();
                rt::sleep(500 * MS).await;
            }
        })
    });
}

/// No datagram gets from one subnet to the other but through a gateway.
#[test]
fn a_reader_follows_a_publisher_in_another_subnet_whoever_dies() {
    check("a_reader_follows_a_publisher_in_another_subnet_whoever_dies", 2, |s: Sim| {
        let world = &mut world(&s);
        let (first, gateway) = node(world, placed(1, &["@eu", "@us"]))?;
        let (second, spare) = node(world, placed(2, &["@eu", "@us"]).join(&gateway.invite()))?;
        let (eu, reader) = node(world, placed(3, &["@eu/plant"]).join(&gateway.invite()))?;
        let (events, reads) = (Arc::<Mutex<Vec<(u32, u32)>>>::default(), reader.clone());
        let mut items =
            on(world, eu, "it subscribes", async move { reads.subscribe("plant/7").await.unwrap() })?;
        let (got, missing) = (events.clone(), Arc::<Mutex<Vec<String>>>::default());
        let lacks = missing.clone();
        world.start_task(eu, move |runtime| {
            rt::enter(runtime, async move {
                loop {
                    if let Ok(Some(Item::Event(event))) = rt::timeout(secs(1), items.next()).await {
                        got.lock().unwrap().push(event.json().unwrap());
                    }
                    *lacks.lock().unwrap() = items.missing();
                }
            })
        });
        let goes_on = |world: &mut World, life: u32, what: &str| -> Result<(), Failure> {
            let count = || events.lock().unwrap().iter().filter(|(of, _)| *of == life).count();
            world.run_for(secs(1))?;
            let before = count();
            world
                .eventually(secs(45), what, |_| count() > before + 4 && missing.lock().unwrap().is_empty())?;
            let asks = reader.clone();
            let answer =
                on(world, eu, what, async move { asks.call::<u32>("life", &()).repeatable().await })?;
            ensure(world, matches!(answer, Ok(of) if of == life), || format!("{what}: {answer:?}"))
        };
        world.run_for(secs(5))?;

        let us = world.spawn_task(|_| pending());
        world.partition(&[eu], &[us], true);
        for life in 1..=2 {
            let publisher = start(world, us, placed(4, &["@us"]).join(&gateway.invite()))?;
            works(world, us, publisher, life);
            goes_on(world, life, "a publisher that came later, or again, is read")?;
            if life == 1 {
                world.crash_host(us);
            }
        }
        world.run_for(secs(20))?;
        world.crash_host(first);
        goes_on(world, 2, "the second gateway takes over")?;
        let _again = start(world, first, placed(1, &["@eu", "@us"]).join(&spare.invite()))?;
        world.run_for(secs(20))?;
        world.crash_host(second);
        goes_on(world, 2, "the first one takes over again")?;
        world.crash_host(first);
        world.eventually(secs(20), "it says what it lacks", |_| *missing.lock().unwrap() == ["@us"])?;
        ensure(world, reader.find_nodes(pred!(chan)).is_empty(), || "a ghost is shown".into())?;

        let events = events.lock().unwrap().clone();
        let of = |life| events.iter().filter(move |(of, _)| *of == life).map(|(_, n)| *n);
        let is_whole = |life| of(life).eq(0..of(life).count() as u32);
        ensure(world, is_whole(1) && is_whole(2), || format!("{events:?}"))
    });
}

#[test]
fn watches_and_kept_events_cross_and_what_no_summary_has_is_not_asked_for() {
    check("watches_and_kept_events_cross_and_what_no_summary_has_is_not_asked_for", 2, |s: Sim| {
        let world = &mut world(&s);
        let (_, gateway) = node(world, placed(1, &["@eu", "@us"]))?;
        let (_, door) = node(world, placed(2, &["@eu"]).join(&gateway.invite()))?;
        let (eu, near) = node(world, placed(3, &["@eu"]).join(&door.invite()))?;
        let (us, far) = node(world, placed(4, &["@us"]).join(&gateway.invite()))?;
        let (id, there) = (far.id(), far.clone());
        let (kept, _open) = on(world, us, "it offers", async move {
            there.guard("safe", Guard::new([Right::See]).open_to("@us")).await.unwrap();
            let open =
                (there.channel("safe").open().await.unwrap(), there.channel("news").open().await.unwrap());
            (there.host_events("orders", Hosting::default()).await.unwrap(), open)
        })?;
        world.run_for(secs(10))?;
        let here = near.clone();
        let mut watch = on(world, eu, "nobody is asked", async move {
            let (watch, items) = (here.watch_nodes(pred!(gpu)), here.subscribe("safe").await.unwrap());
            assert!(here.call::<u32>("life", &()).await.is_err());
            rt::sleep(secs(10)).await;
            assert!(here.peers().iter().all(|peer| peer.id() != identity(1).id()));
            assert!(watch.missing().is_empty() && items.missing().is_empty());
            watch
        })?;
        for (says, gpus) in
            [(caps().number("gpu", 1), "came"), (caps().number("gpu", 2), "changed"), (caps(), "gone")]
        {
            let there = far.clone();
            on(world, us, "it says so", async move { there.announce(says).await.unwrap() })?;
            let began = world.now();
            let change;
            (change, watch) = on(world, eu, gpus, async move { (watch.next().await, watch) })?;
            let told = match change {
                Some(Change::Came(found)) => (found.id, "came"),
                Some(Change::Changed(found)) => (found.id, "changed"),
                Some(Change::Gone(id)) => (id, "gone"),
                None => (id, "ended"),
            };
            let took = world.now() - began;
            ensure(world, told == (id, gpus) && took < secs(5), || format!("{told:?} after {took:?}"))?;
        }
        let (here, invite) = (near.clone(), door.invite());
        on(world, eu, "events are kept there", async move {
            let bus = Net::builder().mesh(&here, "orders", []).build().await.unwrap();
            bus.emit(&1).unwrap();
            bus.flush().await.unwrap();
        })?;
        let events = on(world, us, "it counts", async move { kept.stats().await.unwrap().events })?;
        ensure(world, events == 1, || format!("{events} are kept"))?;
        // As the commands of a terminal do.
        let (beside, visitor) = node(world, Mesh::builder().accept(false).join(&invite))?;
        on(world, beside, "a visitor reads", async move {
            let mut items = visitor.subscribe("news").await.unwrap();
            assert!(matches!(items.next().await, Some(Item::Joined { publisher, .. }) if publisher == id));
        })?;
        // An open question does not keep a node running.
        let (watch, gone) =
            (on(world, eu, "it watches", async move { near.watch_nodes(pred!(chan)) })?, identity(3).id());
        world.eventually(secs(30), "it leaves", |_| !door.nodes().contains(&gone))?;
        drop(watch);
        Ok(())
    });
}

/// The gateway bears none of the names that the guards are open to.
#[test]
fn only_what_is_for_a_node_is_found_in_another_subnet() {
    check("only_what_is_for_a_node_is_found_in_another_subnet", 1, |s: Sim| {
        let (world, root) = (&mut world(&s), identity(9));
        let (middle, gateway) = node(world, placed(1, &["@eu", "@us"]).root(&root))?;
        let joins = |n, name: &str| {
            let grant = root.grant(identity(n).id()).join().bear(name).issue(EPOCH).unwrap();
            placed(n, &[name]).grant(&grant).join(&gateway.invite())
        };
        let (us, far) = node(world, joins(2, "@us/west"))?;
        let readers = [node(world, joins(3, "@eu/plant"))?, node(world, joins(4, "@eu/dock"))?];
        let (some, there, says) = (|| Guard::new([Right::See, Right::Read]), far.clone(), gateway.clone());
        let _open = on(world, us, "it publishes", async move {
            there.guard("c/local", some().open_to("@us/west")).await.unwrap();
            there.guard("c/parent", some().open_along("@us/west")).await.unwrap();
            there.guard("c/exported", some().open_to("@us/west").open_to("@eu/plant")).await.unwrap();
            let mut open = Vec::new();
            for name in ["c/global", "c/local", "c/parent", "c/exported", "c/rooted"] {
                open.push(there.channel(name).open().await.unwrap());
            }
            open
        })?;
        on(world, middle, "the root guards", async move {
            says.guard_all(&identity(9), "c/rooted", some().open_to("@eu/dock")).await.unwrap();
        })?;
        world.run_for(secs(10))?;
        let mut all = Vec::new();
        for ((host, reader), expected) in
            readers.iter().zip([["c/exported", "c/global"], ["c/global", "c/rooted"]])
        {
            let (reader, id) = (reader.clone(), far.id());
            all.push(on(world, *host, "it reads what is for it", async move {
                let (mut items, mut read) = (reader.subscribe("c/*").await.unwrap(), Vec::new());
                while let Ok(item) = rt::timeout(secs(5), items.next()).await {
                    let Some(Item::Joined { channel, .. }) = item else { panic!("{item:?}") };
                    read.push(channel.to_string());
                }
                read.sort();
                assert_eq!(read, expected);
                assert_eq!(reader.channels_of(id), expected);
                for name in ["c/local", "c/parent", "c/exported", "c/rooted"] {
                    let found = reader.find_everywhere(pred!(chan({ name }))).await;
                    assert_eq!(found.nodes.len(), usize::from(expected.contains(&name)), "{name}");
                }
                items
            })?);
        }
        let says = gateway.clone();
        on(world, middle, "the root bars the publisher", async move {
            says.guard_all(&identity(9), "c/*", Guard::new([Right::Host])).await.unwrap();
        })?;
        for ((host, _), mut items) in readers.iter().zip(all) {
            on(world, *host, "nobody reads it any more", async move {
                for _ in 0..2 {
                    assert!(matches!(items.next().await, Some(Item::Left { complete: false, .. })));
                }
            })?;
        }
        Ok(())
    });
}

/// It is in another subnet than the server, and what it granted does not rest on the grant by which it joined.
#[test]
fn what_a_guard_revokes_that_may_pass_on_its_grant_is_over_in_all_subnets() {
    a_guard_revokes("what_a_guard_revokes_that_may_pass_on_its_grant_is_over_in_all_subnets", 1);
}

/// Only its `node` proves that it is a member.
#[test]
fn what_any_guard_revokes_is_over_in_all_subnets() {
    a_guard_revokes("what_any_guard_revokes_is_over_in_all_subnets", 0);
}

fn a_guard_revokes(test: &'static str, hops: u8) {
    check(test, 1, move |s: Sim| {
        let (world, root) = (&mut world(&s), identity(9));
        let (middle, gateway) = node(world, placed(1, &["@eu", "@us"]).root(&root))?;
        let joins = |n, name: &str| {
            let grant = root.grant(identity(n).id()).join().bear(name).hops(hops).issue(EPOCH).unwrap();
            placed(n, &[name]).grant(&grant).join(&gateway.invite())
        };
        let given = identity(2).grant(identity(4).id()).in_mesh(gateway.mesh_id()).call("life").issue(EPOCH);
        let given = given.unwrap();
        let (us, chief) = node(world, joins(2, "@us"))?;
        let (eu, server) = node(world, joins(3, "@eu"))?;
        let (beside, caller) = node(world, joins(4, "@eu").show(&given))?;
        let says = gateway.clone();
        on(world, middle, "the root names a guard", async move {
            says.guard_all(&identity(9), "life", Guard::new([Right::Call]).by(identity(2).id()))
                .await
                .unwrap();
        })?;
        works(world, eu, server.clone(), 1);
        world.run_for(secs(10))?;
        let is_served = |world: &mut World| {
            let (caller, id) = (caller.clone(), server.id());
            on(world, beside, "it calls", async move {
                let peer = caller.connect(id).await.unwrap();
                rt::sleep(secs(1)).await;
                peer.call::<u32>("life", &()).await.is_ok()
            })
        };
        let (before, revokes) = (is_served(world)?, chief.clone());
        on(world, us, "the guard revokes", async move {
            drop(revokes.revoke_grant(&identity(2), &given).await.unwrap());
        })?;
        world.run_for(secs(5))?;
        let after = is_served(world)?;
        ensure(world, before && !after, || format!("served before: {before}, and after: {after}"))
    });
}

#[test]
fn who_revokes_hears_from_other_subnets_or_that_it_does_not() {
    check("who_revokes_hears_from_other_subnets_or_that_it_does_not", 1, |s: Sim| {
        let (world, root) = (&mut world(&s), identity(9));
        let (middle, gateway) = node(world, placed(1, &["@eu", "@us"]).root(&root))?;
        let grant = |n, name: &str| root.grant(identity(n).id()).join().bear(name).issue(EPOCH).unwrap();
        let joins = |n, name: &str| placed(n, &[name]).grant(&grant(n, name)).join(&gateway.invite());
        let (eu, near) = node(world, joins(2, "@eu"))?;
        let _far = [node(world, joins(3, "@us"))?, node(world, joins(4, "@us"))?];
        world.run_for(secs(10))?;

        let (here, over) = (near.clone(), grant(4, "@us"));
        let (know, subnets) = on(world, eu, "all confirm it", async move {
            let (mut revoked, mut know) =
                (here.revoke_grant(&identity(9), &over).await.unwrap(), BTreeSet::new());
            while let Some(id) = revoked.next().await {
                know.insert(id);
            }
            (know, revoked.missing_subnets().to_vec())
        })?;
        let others = BTreeSet::from([1, 3].map(|n| identity(n).id()));
        ensure(world, know == others && subnets.is_empty(), || format!("{know:?}, and not {subnets:?}"))?;

        world.crash_host(middle);
        let over = grant(3, "@us");
        let subnets = on(world, eu, "it revokes without a gateway", async move {
            let revoked = near.revoke_grant(&identity(9), &over).await.unwrap();
            revoked.missing_subnets().to_vec()
        })?;
        ensure(world, subnets == ["@us"], || format!("not asked: {subnets:?}"))
    });
}

#[test]
fn who_revokes_waits_for_a_node_that_its_gateway_does_not_reach() {
    check("who_revokes_waits_for_a_node_that_its_gateway_does_not_reach", 1, |s: Sim| {
        let (world, root) = (&mut world(&s), identity(9));
        let (_, gateway) = node(world, placed(1, &["@eu", "@us"]).root(&root))?;
        let grant = |n, name: &str| root.grant(identity(n).id()).join().bear(name).issue(EPOCH).unwrap();
        let joins = |n, name: &str| placed(n, &[name]).grant(&grant(n, name)).join(&gateway.invite());
        let (eu, near) = node(world, joins(2, "@eu"))?;
        let _far = [node(world, joins(3, "@us"))?, node(world, joins(4, "@us"))?];
        let (away, _its) = node(world, joins(5, "@us"))?;
        world.run_for(secs(10))?;
        world.crash_host(away);
        world.run_for(secs(60))?;
        let over = grant(4, "@us");
        let (missing, subnets) = on(world, eu, "the others confirm it", async move {
            let mut revoked = near.revoke_grant(&identity(9), &over).await.unwrap();
            while let Ok(Some(_)) = rt::timeout(secs(3), revoked.next()).await {}
            (revoked.missing().clone(), revoked.missing_subnets().to_vec())
        })?;
        let is_named = missing == BTreeSet::from([identity(5).id()]) && subnets.is_empty();
        ensure(world, is_named, || format!("{missing:?}, and {subnets:?}"))
    });
}

/// Nothing else says that there is such a subnet.
#[test]
fn who_revokes_the_last_gateway_hears_that_its_other_subnet_is_not_asked() {
    check("who_revokes_the_last_gateway_hears_that_its_other_subnet_is_not_asked", 1, |s: Sim| {
        let (world, root) = (&mut world(&s), identity(9));
        let (_, gateway) = node(world, placed(1, &["@eu", "@us"]).root(&root))?;
        let grant = |n, name: &str| root.grant(identity(n).id()).join().bear(name).issue(EPOCH).unwrap();
        let joins = |n, name: &str| placed(n, &[name]).grant(&grant(n, name)).join(&gateway.invite());
        let (eu, near) = node(world, joins(2, "@eu"))?;
        let _far = node(world, joins(3, "@us"))?;
        world.run_for(secs(10))?;
        let subnets = on(world, eu, "it revokes the gateway", async move {
            let revoked = near.revoke(&identity(9), identity(1).id()).await.unwrap();
            revoked.missing_subnets().to_vec()
        })?;
        ensure(world, subnets == ["@us"], || format!("not asked: {subnets:?}"))
    });
}

/// The gateway knows nothing of what the asking node guards itself, and tells the offer.
#[test]
fn who_asks_once_goes_by_rights_and_not_by_the_word_of_the_gateway() {
    check("who_asks_once_goes_by_rights_and_not_by_the_word_of_the_gateway", 1, |s: Sim| {
        let (world, root) = (&mut world(&s), identity(9));
        let (_, gateway) = node(world, placed(1, &["@eu", "@us"]).root(&root))?;
        let joins = |n, name: &str| {
            let grant = root.grant(identity(n).id()).join().bear(name).issue(EPOCH).unwrap();
            placed(n, &[name]).grant(&grant).join(&gateway.invite())
        };
        let (us, far) = node(world, joins(2, "@us"))?;
        let (eu, near) = node(world, joins(3, "@eu"))?;
        let there = far.clone();
        let _open =
            on(world, us, "it publishes", async move { there.channel("news").open().await.unwrap() })?;
        world.run_for(secs(10))?;
        let here = near.clone();
        let found = on(world, eu, "it asks", async move {
            let name = "news";
            let before = here.find_everywhere(pred!(chan({ name }))).await;
            here.guard(name, Guard::new([Right::Host])).await.unwrap();
            let after = here.find_everywhere(pred!(chan({ name }))).await;
            [before.nodes.len(), after.nodes.len(), after.silent.len()]
        })?;
        ensure(world, found == [1, 0, 0], || format!("{found:?}"))
    });
}

/// Both run the same program, and neither hears of the other's log.
#[test]
fn a_reader_gets_the_events_of_two_subnets_that_keep_a_name_in_a_log_each() {
    check("a_reader_gets_the_events_of_two_subnets_that_keep_a_name_in_a_log_each", 1, |s: Sim| {
        let world = &mut world(&s);
        let (host, gateway) = node(world, placed(1, &["@eu", "@us"]))?;
        let mut open = Vec::new();
        for (n, subnet) in [(2, "@eu"), (3, "@us")] {
            let (host, mesh) = node(world, placed(n, &[subnet]).dir("node").join(&gateway.invite()))?;
            open.push(on(world, host, "it publishes", async move {
                let log = mesh.log("plant").voters([mesh.id()]).open().await.unwrap();
                let plant = mesh.channel("plant/*").on(&log).open().await.unwrap();
                plant.publish("plant/7", &n).unwrap();
                plant
            })?);
        }
        world.run_for(secs(5))?;
        let mut heard = on(world, host, "it reads", async move {
            let (mut items, mut heard) = (gateway.subscribe("plant/7").last(1).await.unwrap(), Vec::new());
            while let Ok(Some(item)) = rt::timeout(secs(2), items.next()).await {
                match item {
                    Item::Event(event) => heard.push(event.json::<u8>().ok()),
                    Item::Joined { .. } => {}
                    _ => heard.push(None),
                }
            }
            heard
        })?;
        heard.sort_unstable();
        ensure(world, heard == [Some(2), Some(3)], || format!("{heard:?}"))
    });
}
