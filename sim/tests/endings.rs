//! How a channel ends for its readers, and a connection for a worker.

use net_sdk::channel::{Item, Opening};
use net_sdk::{Guard, Mesh, Right, rt};
use net_sim::{LinkConfig, Sim, World, check, ensure};

use crate::common::machines::{Machines, id};
use crate::common::script::{node, on};
use crate::common::secs;

/// What becomes of a publisher.
#[derive(Clone, Copy, Debug, PartialEq)]
enum End {
    /// It closes its channel behind a flush,
    Closes,
    /// or right behind its last event.
    Drops,
    /// The same, and that was the last handle of its node.
    Returns,
    /// Its node ends with the channel open.
    Stops,
    Dies,
}

#[test]
fn a_reader_hears_whether_a_channel_that_ends_was_told_to_its_end() {
    type Kind = fn(Opening) -> Opening;
    let (plain, lossy, durable): (Kind, Kind, Kind) = (|plain| plain, Opening::lossy, Opening::durable);
    check("a_reader_hears_whether_a_channel_that_ends_was_told_to_its_end", 1, move |s: Sim| {
        let world = &mut World::new(s.config().link(LinkConfig::default()));
        let (here, reader) = node(world, Mesh::builder())?;
        let cases = [
            (plain, End::Closes, true),
            (plain, End::Drops, true),
            (plain, End::Returns, true),
            (plain, End::Stops, false),
            (plain, End::Dies, false),
            (lossy, End::Closes, false),
            (durable, End::Closes, true),
            (durable, End::Drops, false),
        ];
        for (case, (kind, end, is_complete)) in cases.into_iter().enumerate() {
            let (there, publisher) = node(world, Mesh::builder().dir("node").join(&reader.invite()))?;
            let (opening, reads) = (kind(publisher.channel("plant")), reader.clone());
            let plant = on(world, there, "it opens", async move { opening.open().await.unwrap() })?;
            let mut items = on(world, here, "it is read", async move {
                let mut items = reads.subscribe("plant").await.unwrap();
                assert!(matches!(items.next().await, Some(Item::Joined { .. })));
                items
            })?;
            let _stays = on(world, there, "it ends", async move {
                (0..3).for_each(|n| plant.publish("plant", &n).unwrap());
                match end {
                    End::Closes => plant.flush().await.unwrap(),
                    End::Stops => _ = publisher.shutdown().await,
                    _ => {}
                }
                ((end == End::Dies).then_some(plant), (end != End::Returns).then_some(publisher))
            })?;
            if end == End::Dies {
                world.crash_host(there);
            }
            let (told, complete) = on(world, here, "it has left", async move {
                let mut told = 0;
                loop {
                    match items.next().await.unwrap() {
                        Item::Event(_) => told += 1,
                        Item::Lost { from, to, .. } => told += to.minor - from.minor,
                        Item::Left { complete, .. } => return (told, complete),
                        other => panic!("{other:?}"),
                    }
                }
            })?;
            let is_right = complete == is_complete && (told == 3 || !complete);
            ensure(world, is_right, || {
                format!("case {case}, {end:?}: {told} were told, complete: {complete}")
            })?;
        }
        Ok(())
    });
}

#[test]
fn a_reader_hears_the_end_of_a_channel_that_never_let_it_read() {
    for is_cut_off in [false, true] {
        let mut all = Machines::new(&["", ""]);
        let (reader, publisher) = (all.node(0), all.node(1));
        let plant = all.on(1, async move {
            if !is_cut_off {
                publisher.guard("plant/1", Guard::new([Right::Read])).await.unwrap();
            }
            publisher.channel("plant/1").open().await.unwrap()
        });
        all.run_for(secs(5));
        all.world.partition(&[0], &[1], is_cut_off);
        let (mut items, _own) = all.on(0, async move {
            // So `subscribe` does not wait for the other one.
            let own = reader.channel("plant/0").open().await.unwrap();
            while reader.channels_of(id(0)).is_empty() {
                rt::sleep(secs(1) / 100).await;
            }
            (reader.subscribe("plant/*").await.unwrap(), own)
        });
        all.run_for(secs(1));
        all.on(1, async move { plant.publish("plant/1", &1).unwrap() });
        all.run_for(secs(1));
        all.world.partition(&[0], &[1], false);
        let heard = all.on(0, async move {
            let mut heard = Vec::new();
            while let Ok(Some(item)) = rt::timeout(secs(30), items.next()).await {
                heard.push(item);
            }
            heard
        });
        let left = Item::Left { publisher: id(1), channel: "plant/1".into(), complete: false };
        assert_eq!(heard.last(), Some(&left), "cut off: {is_cut_off}, {heard:?}");
        assert_eq!(heard.iter().filter(|item| **item == left).count(), 1, "{heard:?}");
    }
}

#[test]
fn jobs_that_were_fetched_ahead_are_not_begun_after_the_connection_broke() {
    check("jobs_that_were_fetched_ahead_are_not_begun_after_the_connection_broke", 2, |s: Sim| {
        let world = &mut World::new(s.config().link(LinkConfig::default()));
        let (there, publisher) = node(world, Mesh::builder())?;
        let (slow, first) = node(world, Mesh::builder().join(&publisher.invite()))?;
        let (fast, second) = node(world, Mesh::builder().join(&publisher.invite()))?;
        let (id, opening) = (publisher.id(), publisher.channel("jobs"));
        let _jobs = on(world, there, "there are jobs", async move {
            let jobs = opening.open().await.unwrap();
            jobs.publish_many("jobs", 0..4).unwrap();
            jobs
        })?;
        let mut work = on(world, slow, "one is done, and three wait", async move {
            let mut work = first.subscribe("jobs").group("workers").prefetch(4).await.unwrap();
            work.next().await.unwrap().done().await.unwrap();
            rt::sleep(secs(1)).await;
            first.connect(id).await.unwrap().disconnect(0).await;
            work
        })?;
        on(world, fast, "another worker does them", async move {
            let mut work = second.subscribe("jobs").group("workers").await.unwrap();
            for _ in 0..3 {
                work.next().await.unwrap().done().await.unwrap();
            }
        })?;
        let again = on(world, slow, "it looks for more", async move {
            rt::timeout(secs(5), work.next()).await.map(|job| format!("{job:?}"))
        })?;
        ensure(world, again.is_err(), || format!("it begins {again:?}"))
    });
}
