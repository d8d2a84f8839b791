//! What a subscriber hears of events that were published before it was admitted, or had read anything.

use net_sdk::channel::{Cursor, Item, Subscription};
use net_sdk::{Guard, Identity, Mesh, Right, rt};
use net_sim::{Failure, LinkConfig, Sim, World, check, ensure};

use crate::common::machines::{Machines, id};
use crate::common::script::{joined, node, on, start};
use crate::common::{MS, secs};

/// Events and losses, until none has come for 20 s.
async fn read(mut items: Subscription) -> Vec<String> {
    let mut heard = Vec::new();
    while let Ok(Some(item)) = rt::timeout(secs(20), items.next()).await {
        match item {
            Item::Event(event) => heard.push(event.json::<u32>().unwrap().to_string()),
            Item::Lost { .. } => heard.push("lost".into()),
            _ => {}
        }
    }
    heard
}

#[test]
fn a_publisher_that_flushes_and_ends_at_once_reaches_who_was_waiting() {
    check("a_publisher_that_flushes_and_ends_at_once_reaches_who_was_waiting", 4, |s: Sim| {
        let world = &mut World::new(s.config().link(LinkConfig::default()));
        let (_, first) = node(world, Mesh::builder())?;
        let (here, reader) = joined(world, Mesh::builder(), &first)?;
        let reading = on(world, here, "it waits", async move {
            let items = reader.subscribe("plant").await.unwrap();
            [rt::spawn(read(items))]
        })?;
        world.run_for(secs(5))?;
        let (there, publisher) = node(world, Mesh::builder().join(&first.invite()))?;
        on(world, there, "it publishes and ends", async move {
            let plant = publisher.channel("plant").open().await.unwrap();
            plant.publish_many("plant", 1..=3).unwrap();
            plant.flush().await.unwrap();
            drop(plant);
            _ = publisher.shutdown().await;
        })?;
        let [reading] = reading;
        let heard = on(world, here, "it has read", async move { reading.await.unwrap() })?;
        ensure(world, heard == ["1", "2", "3"], || format!("{heard:?}"))
    });
}

#[test]
fn a_cursor_knows_a_channel_as_soon_as_it_has_joined() {
    check("a_cursor_knows_a_channel_as_soon_as_it_has_joined", 1, |s: Sim| {
        let world = &mut World::new(s.config().link(LinkConfig::default()));
        let (here, mesh) = node(world, Mesh::builder())?;
        let heard = on(world, here, "it is opened twice", async move {
            let plant = mesh.channel("plant").open().await.unwrap();
            let mut items = mesh.subscribe("plant").await.unwrap();
            assert!(matches!(items.next().await, Some(Item::Joined { .. })));
            let cursor = items.cursor();
            drop(items);
            plant.publish("plant", &1).unwrap();
            drop(plant);
            let plant = mesh.channel("plant").open().await.unwrap();
            plant.publish("plant", &2).unwrap();
            read(mesh.subscribe("plant").after(cursor).await.unwrap()).await
        })?;
        ensure(world, heard == ["lost", "2"], || format!("{heard:?}"))
    });
}

#[test]
fn so_it_does_if_a_loss_comes_next() {
    check("so_it_does_if_a_loss_comes_next", 1, |s: Sim| {
        let world = &mut World::new(s.config().link(LinkConfig::default()));
        let (here, mesh) = node(world, Mesh::builder())?;
        let heard = on(world, here, "it is opened twice", async move {
            let plant = mesh.channel("plant").keep(1, 1 << 20).open().await.unwrap();
            plant.publish_many("plant", 1..=2).unwrap();
            plant.stored().await.unwrap();
            let mut items = mesh.subscribe("plant").after(Cursor::default()).await.unwrap();
            assert!(matches!(items.next().await, Some(Item::Joined { .. })));
            let cursor = items.cursor();
            drop(items);
            let resume = || mesh.subscribe("plant").after(cursor.clone());
            let before = read(resume().await.unwrap()).await;
            drop(plant);
            let plant = mesh.channel("plant").open().await.unwrap();
            plant.publish("plant", &3).unwrap();
            rt::sleep(secs(2)).await;
            [before, read(resume().await.unwrap()).await]
        })?;
        ensure(world, heard == [["lost", "2"], ["lost", "3"]], || format!("{heard:?}"))
    });
}

/// The first life has the channel in memory, and the second one may have it on a disk where there is nothing yet.
fn refused_until_a_restart(s: Sim, is_durable: bool) -> Result<(), Failure> {
    let world = &mut World::new(s.config().link(LinkConfig::default()));
    let (here, reader) = node(world, Mesh::builder())?;
    let identity = || Identity::from_seed(&[3; 32]);
    let builder = || Mesh::builder().dir("node").identity(identity()).join(&reader.invite());
    let (there, publisher) = node(world, builder())?;
    let first = publisher.clone();
    let plant = on(world, there, "it opens", async move {
        first.guard("plant", Guard::new([Right::Read])).await.unwrap();
        first.channel("plant").open().await.unwrap()
    })?;
    world.run_for(secs(3))?;
    let plant_at = || reader.subscribe("plant");
    let starts = [plant_at(), plant_at().last(2), plant_at().after(Cursor::default())];
    let readings = on(world, here, "all are refused", async move {
        let mut readings = Vec::new();
        for subscribing in starts {
            let mut items = subscribing.await.unwrap();
            assert!(matches!(items.next().await, Some(Item::Refused { .. })));
            readings.push(rt::spawn(read(items)));
        }
        readings
    })?;
    on(world, there, "it publishes and ends", async move {
        plant.publish("plant", &1).unwrap();
        rt::sleep(secs(2)).await;
        _ = publisher.shutdown().await;
    })?;
    let publisher = start(world, there, builder())?;
    let _plant = on(world, there, "it lets all read", async move {
        let plant = publisher.channel("plant");
        let plant = if is_durable { plant.durable() } else { plant }.open().await.unwrap();
        plant.publish("plant", &2).unwrap();
        plant
    })?;
    for reading in readings {
        let heard = on(world, here, "it has read", async move { reading.await.unwrap() })?;
        ensure(world, heard == ["lost", "2"], || format!("{heard:?}"))?;
    }
    Ok(())
}

#[test]
fn who_was_refused_hears_that_an_earlier_life_of_its_publisher_is_lost() {
    check("who_was_refused_hears_that_an_earlier_life_of_its_publisher_is_lost", 1, |s: Sim| {
        refused_until_a_restart(s, false)
    });
}

#[test]
fn so_it_does_if_the_channel_is_durable_from_then_on() {
    check("so_it_does_if_the_channel_is_durable_from_then_on", 1, |s: Sim| refused_until_a_restart(s, true));
}

/// Nothing tells its publisher whether the clock was set. Who comes afterwards hears nothing of what is on the disk.
#[test]
fn who_was_refused_hears_what_a_clock_may_hide_of_a_durable_channel() {
    check("who_was_refused_hears_what_a_clock_may_hide_of_a_durable_channel", 1, |s: Sim| {
        let world = &mut World::new(s.config().link(LinkConfig::default()));
        let (here, reader) = node(world, Mesh::builder())?;
        let identity = || Identity::from_seed(&[3; 32]);
        let builder = || Mesh::builder().dir("node").identity(identity()).join(&reader.invite());
        let (there, publisher) = node(world, builder())?;
        let first = publisher.clone();
        let plant = on(world, there, "it opens", async move {
            first.guard("plant", Guard::new([Right::Read])).await.unwrap();
            first.channel("plant").durable().open().await.unwrap()
        })?;
        world.run_for(secs(3))?;
        let starts = [reader.subscribe("plant"), reader.subscribe("plant").last(1)];
        let mut readings = on(world, here, "both are refused", async move {
            let mut readings = Vec::new();
            for subscribing in starts {
                let mut items = subscribing.await.unwrap();
                assert!(matches!(items.next().await, Some(Item::Refused { .. })));
                readings.push(rt::spawn(read(items)));
            }
            readings
        })?;
        on(world, there, "it publishes and ends", async move {
            plant.publish_many("plant", 1..=2).unwrap();
            rt::sleep(secs(2)).await;
            _ = publisher.shutdown().await;
        })?;
        world.set_wall(there, 600_000_000_000);
        let publisher = start(world, there, builder())?;
        let opens = async move { publisher.channel("plant").durable().open().await.unwrap() };
        let plant = on(world, there, "it lets all read", opens)?;
        let later = reader.subscribe("plant");
        readings
            .extend(on(world, here, "a third begins", async { [rt::spawn(read(later.await.unwrap()))] })?);
        world.run_for(secs(8))?;
        let _plant = on(world, there, "it publishes", async move {
            plant.publish("plant", &3).unwrap();
            plant
        })?;
        for (reading, due) in readings.into_iter().zip([&["lost", "3"][..], &["lost", "2", "3"], &["3"]]) {
            let heard = on(world, here, "it has read", async move { reading.await.unwrap() })?;
            ensure(world, heard == due, || format!("{heard:?}, not {due:?}"))?;
        }
        Ok(())
    });
}

#[test]
fn a_cursor_does_not_grow_with_the_channels_that_came_and_went() {
    check::once_each("a_cursor_does_not_grow_with_the_channels_that_came_and_went", 1, |s: Sim| {
        let world = &mut World::new(s.config().link(LinkConfig::default()));
        let (here, mesh) = node(world, Mesh::builder())?;
        let cursor = on(world, here, "channels come and go", async move {
            let mut items = mesh.subscribe("*").await.unwrap();
            for round in 0..42 {
                let mut open = Vec::new();
                for n in 0..100 {
                    open.push(mesh.channel(format!("run/{round}/{n}")).open().await.unwrap());
                }
                for _ in 0..100 {
                    assert!(matches!(items.next().await, Some(Item::Joined { .. })));
                }
                drop(open);
                while rt::timeout(secs(2), items.next()).await.is_ok() {}
            }
            format!("{:?}", items.cursor())
        })?;
        let places = cursor.matches("run/").count();
        ensure(world, places == 4096 && !cursor.contains("run/0/"), || format!("{places} places"))
    });
}

/// The subscribers are cut off before the channel is opened for the first time.
#[test]
fn who_finds_a_channel_late_hears_what_a_clock_may_hide() {
    let heard = [false, true].map(|is_replicated| {
        let mut all = Machines::new(&["", ""]);
        let open = |all: &mut Machines| {
            let mut opening = all.node(1).channel("plant").durable();
            if is_replicated {
                all.open([1], |log| log.voters([id(1)]));
                opening = opening.on(&all.log(1));
            }
            all.on(1, async { opening.open().await.unwrap() })
        };
        all.run_for(secs(3));
        all.world.partition(&[0], &[1], true);
        let waiting = [0, 1].map(|last| {
            let subscribing = all.node(0).subscribe("plant").last(last);
            all.on(0, async { subscribing.await.unwrap() })
        });
        let plant = open(&mut all);
        all.on(1, async move {
            plant.publish_many("plant", 1..=2).unwrap();
            plant.stored().await.unwrap();
        });
        all.crash(1);
        all.run_for(secs(2));
        all.world.set_wall(1, 600_000_000_000);
        all.world.partition(&[0], &[1], false);
        all.start(1);
        let _plant = open(&mut all);
        let later = all.node(0).subscribe("plant");
        assert_eq!(all.on(0, async { read(later.await.unwrap()).await }), [""; 0]);
        waiting.map(|items| all.on(0, read(items)).join(" "))
    });
    assert_eq!(heard, [["lost", "lost 2"]; 2]);
}

#[test]
fn a_cursor_before_the_first_loss_and_the_last_events_goes_on_at_a_lossy_channel() {
    let mut all = Machines::new(&[""]);
    let mesh = all.node(0);
    let heard = all.on(0, async move {
        let mut items = mesh.subscribe("plant").last(1).await.unwrap();
        rt::sleep(secs(1)).await;
        let plant = mesh.channel("plant").lossy().keep(1, 1 << 20).open().await.unwrap();
        plant.publish_many("plant", 1..=2).unwrap();
        plant.stored().await.unwrap();
        assert!(matches!(items.next().await, Some(Item::Joined { .. })));
        let items = mesh.subscribe("plant").after(items.cursor()).await.unwrap();
        plant.publish("plant", &3).unwrap();
        read(items).await
    });
    assert_eq!(heard, ["lost", "2", "3"]);
}

/// The first publisher admits it at once, and its question to the second one is lost.
#[test]
fn who_wants_the_last_event_misses_no_new_one_while_its_question_is_under_way() {
    let mut all = Machines::new(&["", ""]);
    let [_near, far] = [0, 1].map(|host| {
        let opening = all.node(host).channel("plant");
        all.on(host, async { opening.open().await.unwrap() })
    });
    all.run_for(secs(5));
    all.world.partition(&[0], &[1], true);
    let subscribing = all.node(0).subscribe("plant").last(1);
    let items = all.on(0, async { subscribing.await.unwrap() });
    let heard = all.begin(0, read(items));
    let plant = far.clone();
    all.on(1, async move { plant.publish_many("plant", 1..=3).unwrap() });
    all.run_for(200 * MS);
    all.world.partition(&[0], &[1], false);
    assert_eq!(all.end(&heard), ["1", "2", "3"]);
}

/// The first publisher admits it at once, so the answer of the second one is late. The next question is put to another opening.
#[test]
fn what_was_delivered_with_a_late_answer_comes_although_its_channel_is_opened_again() {
    let mut all = Machines::new(&["", ""]);
    let [_near, far] = [0, 1].map(|host| {
        let opening = all.node(host).channel("plant");
        all.on(host, async { opening.open().await.unwrap() })
    });
    all.run_for(secs(5));
    let (subscribing, opening) = (all.node(0).subscribe("plant"), all.node(1).channel("plant"));
    let heard = all.begin(0, async {
        let mut items = subscribing.await.unwrap();
        while rt::timeout(MS, items.next()).await.is_ok() {}
        rt::sleep(secs(1)).await;
        read(items).await
    });
    let _far = all.on(1, async move {
        rt::sleep(5 * MS).await;
        far.publish("plant", &1).unwrap();
        far.delivered().await.unwrap();
        drop(far);
        let far = opening.open().await.unwrap();
        far.publish("plant", &2).unwrap();
        far
    });
    assert_eq!(all.end(&heard), ["1", "2"]);
}

/// As above, but the next question finds nobody, or the next life of the node.
#[test]
fn what_was_delivered_with_a_late_answer_comes_although_its_node_ends() {
    let heard = [false, true].map(|restarts| {
        let mut all = Machines::new(&["", ""]);
        let open = |all: &mut Machines, host| {
            let opening = all.node(host).channel("plant");
            all.on(host, async { opening.open().await.unwrap() })
        };
        let [_near, far] = [0, 1].map(|host| open(&mut all, host));
        all.run_for(secs(5));
        let subscribing = all.node(0).subscribe("plant");
        let heard = all.begin(0, async {
            let mut items = subscribing.await.unwrap();
            while rt::timeout(MS, items.next()).await.is_ok() {}
            rt::sleep(secs(60)).await;
            read(items).await
        });
        let _far = all.on(1, async move {
            rt::sleep(5 * MS).await;
            far.publish("plant", &1).unwrap();
            far.delivered().await.unwrap();
            far
        });
        all.crash(1);
        let _again = restarts.then(|| {
            all.run_for(secs(1));
            all.start(1);
            open(&mut all, 1)
        });
        all.end(&heard).join(" ")
    });
    assert_eq!(heard, ["1", "1 lost"]);
}

/// The subscribers find the first opening, and their questions reach the second one, in good time.
#[test]
fn a_loss_is_told_of_a_channel_that_is_opened_again_during_the_first_question() {
    let mut all = Machines::apart(&["", ""], |_, _| 100 * MS);
    all.run_for(secs(5));
    let (reader, publisher) = (all.node(0), all.node(1));
    let starts = [reader.subscribe("plant").after(Cursor::default()), reader.subscribe("plant")];
    let heard = starts.map(|subscribing| all.begin(0, async { read(subscribing.await.unwrap()).await }));
    all.run_for(secs(1));
    let _plant = all.on(1, async move {
        let plant = publisher.channel("plant").open().await.unwrap();
        plant.publish("plant", &1).unwrap();
        rt::sleep(150 * MS).await;
        drop(plant);
        let plant = publisher.channel("plant").open().await.unwrap();
        plant.publish("plant", &2).unwrap();
        plant
    });
    assert_eq!(heard.map(|heard| all.end(&heard).join(" ")), ["lost 2"; 2]);
}
