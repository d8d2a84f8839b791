//! Whole nodes keep a log together. The storms of faults are in `replicas`.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use net_sdk::db::NetDb;
use net_sdk::log::{Entry, LogError, Refused, Start};
use net_sdk::{EntityId, Guard, Invite, Mesh, ReplicatedLog, Right, rt};
use net_sim::plan::What;
use net_sim::{Failure, Fault, Sim, World};

use crate::common::machines::{Machines, id, identity};

const LONG: Duration = Duration::from_secs(90);

const fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// What all machines have seen and been promised. It outlives them.
#[derive(Default)]
struct Truth {
    invite: Option<Invite>,
    /// What somebody read at a position,
    read: BTreeMap<u64, String>,
    /// and how many records each machine read in its present life.
    count: BTreeMap<u32, usize>,
    /// The furthest position that each machine read from its present copy.
    reached: BTreeMap<u32, u64>,
    /// What receipts said.
    promised: BTreeMap<u64, String>,
    leader: Option<EntityId>,
    terms: u64,
    /// Writers stop, and say so.
    is_over: bool,
    stopped: BTreeSet<u32>,
}

#[derive(Clone, Default)]
struct Board(Arc<Mutex<Truth>>);

impl Board {
    fn get(&self) -> MutexGuard<'_, Truth> {
        self.0.lock().unwrap()
    }

    fn promise(&self, position: u64, text: String) {
        assert_eq!(self.get().promised.insert(position, text), None, "two receipts for {position}");
    }

    /// The node of a machine. The first one founds the mesh.
    async fn node(&self, host: u32) -> Mesh {
        let builder = Mesh::builder().dir("node").identity(identity(host));
        let builder = loop {
            match self.get().invite.as_ref() {
                Some(invite) if host > 0 => break builder.join(invite),
                Some(invite) => break builder.mesh(invite.mesh.clone()),
                None if host == 0 => break builder,
                None => {}
            }
            rt::sleep(millis(10)).await;
        };
        let mesh = builder.start().await.expect("the node starts");
        self.get().invite.get_or_insert(mesh.invite());
        mesh
    }

    /// Reads the log from its beginning: everybody finds the same at each position, and nothing is left out.
    async fn read(&self, host: u32, log: &ReplicatedLog) {
        let (mut tail, mut last) = (log.tail(Start::Oldest), 0);
        for count in 0.. {
            self.get().count.insert(host, count);
            let Ok(entry) = tail.next().await else { return };
            let Entry::Record(record) = entry else { panic!("{entry:?}") };
            let (position, text) = (record.position, String::from_utf8_lossy(&record.value));
            let mut truth = self.get();
            assert_eq!(
                *truth.read.entry(position).or_insert_with(|| text.to_string()),
                text,
                "at {position}"
            );
            assert_eq!(truth.read.range(last + 1..position).next(), None, "left out before {position}");
            if let Some((_, after)) = text.split_once(" after ") {
                assert_eq!(after, last.to_string(), "the condition of record {position}");
            }
            let reached = truth.reached.entry(host).or_default();
            *reached = position.max(*reached);
            let status = log.status();
            (last, truth.leader, truth.terms) = (position, status.leader, truth.terms.max(status.term));
        }
    }

    /// Appends until that is over: several records at a time, some with a condition. In between it asks for the latest.
    async fn write(&self, host: u32, log: &ReplicatedLog) -> Result<(), LogError> {
        let (writer, mut n) = (format!("{host}/{:x}", rt::unix().as_nanos()), 0);
        for round in 0u64.. {
            if self.get().is_over {
                break;
            }
            let mut receipts = Vec::new();
            for last in (0..round % 4 + 1).map(|part| (part == 1).then(|| log.last())) {
                n += 1;
                let text =
                    format!("{writer} {n}{}", last.map(|last| format!(" after {last}")).unwrap_or_default());
                let receipt = last.map_or_else(|| log.append(&text), |last| log.append_if(last, &text))?;
                receipts.push((receipt, text));
                rt::sleep(millis(round % 3)).await;
            }
            for (receipt, text) in receipts {
                match receipt.await {
                    Err(LogError::Refused(Refused::Changed(_))) => {
                        assert!(!self.get().read.values().any(|read| *read == text), "`{text}` was refused");
                    }
                    position => self.promise(position?, text),
                }
            }
            if round % 5 == 0 {
                let before = self.get().promised.last_key_value().map_or(0, |(position, _)| *position);
                let latest = log.latest().await?;
                assert!(
                    before <= latest && latest <= log.last(),
                    "{before} was confirmed, {latest} is the latest"
                );
            }
            rt::sleep(millis(round % 7 * 10)).await;
        }
        self.get().stopped.insert(host);
        Ok(())
    }

    /// All machines read all records. Each promised one is among them, none twice, and those of a writer in order.
    fn settle(&self, world: &mut World, hosts: usize) -> Result<(), Failure> {
        self.get().is_over = true;
        world.eventually(LONG, "all have written and read", |_| {
            let truth = self.get();
            let has_all = truth.promised.keys().all(|position| truth.read.contains_key(position));
            let done = truth.count.values().filter(|count| **count == truth.read.len()).count();
            truth.stopped.len() == hosts && has_all && done == hosts
        })?;
        let (truth, mut newest) = (self.get(), BTreeMap::new());
        assert!(truth.promised.iter().all(|(position, text)| truth.read[position] == *text));
        for text in truth.read.values() {
            let mut words = text.split(' ');
            let (writer, n) = (words.next(), words.next().and_then(|n| n.parse::<u64>().ok()));
            assert!(newest.insert(writer, n).flatten() < n, "`{text}` is there twice, or too late");
        }
        Ok(())
    }
}

/// Starts an application on a machine, and again after each crash.
fn install<F: Future<Output = ()> + Send + 'static>(
    world: &mut World,
    board: &Board,
    app: impl Fn(Board, u32) -> F + 'static,
) -> u32 {
    let (host, board) = (world.host(), board.clone());
    let start = move |world: &mut World, host: u32| {
        let app = app(board.clone(), host);
        world.start_task(host, |runtime| rt::enter(runtime, app));
    };
    start(world, host);
    world.on_restart(host, start);
    host
}

/// A member that reads and writes.
async fn member(board: Board, host: u32) {
    board.get().stopped.remove(&host);
    board.get().count.remove(&host);
    let mesh = board.node(host).await;
    let log = mesh.log("orders").voters([0, 1, 2].map(id)).open().await.expect("it opens");
    // Else a fold could have a snapshot of records that are not there.
    let reached = board.get().reached.get(&host).copied().unwrap_or_default();
    assert!(reached <= log.last(), "it had read {reached}, and now the log ends at {}", log.last());
    let (reader, writer) = ((board.clone(), log.clone()), (board.clone(), log.clone()));
    let _reads = rt::spawn(async move { reader.0.read(host, &reader.1).await });
    let _writes = rt::spawn(async move { writer.0.write(host, &writer.1).await.expect("it is written") });
    pending().await
}

#[test]
fn writes_go_on_within_a_second_after_the_leader_died() {
    let (mut world, board) = (Sim::new(1).world(), Board::default());
    for _ in 0..3 {
        install(&mut world, &board, member);
    }
    world.eventually(LONG, "records", |_| board.get().promised.len() > 20).unwrap();
    for _ in 0..3 {
        let leader = (0..3).find(|host| board.get().leader == Some(id(*host))).expect("somebody leads");
        world.schedule_fault(Fault::new(millis(0), millis(2_000), What::Crash(leader)));
        // What it had sent arrives.
        world.run_for(millis(200)).unwrap();
        let before = board.get().promised.len();
        world.eventually(millis(800), "another receipt", |_| board.get().promised.len() > before).unwrap();
        world.run_for(millis(5_000)).unwrap();
    }
    assert!(board.get().terms >= 4, "each one was followed");
    board.settle(&mut world, 3).unwrap();
}

/// The story of the demo.
#[test]
fn a_database_goes_on_within_a_second_without_its_leader_which_comes_back_and_catches_up() {
    let open = |all: &mut Machines, host| {
        let log = all.log(host);
        all.on(host, async move { NetDb::on(&log).await.expect("it opens") })
    };
    for crashes in [false, true] {
        let mut all = Machines::new(&[""; 3]);
        all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
        let (db, _leaders, log) = (open(&mut all, 0), open(&mut all, 2), all.log(0));
        let create = |all: &mut Machines| {
            let db = db.clone();
            all.on(0, async move { db.tasks().create("water the plants").await.expect("it is committed") });
        };
        all.on(0, async move { log.elect(id(2)).await.expect("it leads") });
        create(&mut all);
        let (gone, leader) = (all.world.now(), all.node(2));
        if crashes {
            all.crash(2);
        } else {
            all.on(2, async move { leader.shutdown_within(Duration::ZERO).await });
        }
        create(&mut all);
        let gap = all.world.now() - gone;
        assert!(gap < millis(1_000), "{gap:?}; it crashed: {crashes}");

        if !crashes {
            all.crash(2);
        }
        all.start(2);
        all.open([2], |log| log.voters([0, 1, 2].map(id)));
        let (db, log) = (open(&mut all, 2), all.log(2));
        let tasks = all.on(2, async move {
            let latest = log.latest().await.expect("a majority");
            db.fold().through(latest).await.expect("it is computed").tasks.len()
        });
        assert_eq!(tasks, 2);
    }
}

#[test]
fn a_follower_that_crashed_opens_with_all_that_it_had_shown() {
    let (mut world, board) = (Sim::new(1).world(), Board::default());
    for _ in 0..3 {
        install(&mut world, &board, member);
    }
    world.eventually(LONG, "records", |_| board.get().promised.len() > 20).unwrap();
    for _ in 0..6 {
        let follower = (0..3).find(|host| board.get().leader != Some(id(*host))).expect("only one leads");
        world.schedule_fault(Fault::new(millis(0), millis(200), What::Crash(follower)));
        world.run_for(millis(1_300)).unwrap();
    }
    board.settle(&mut world, 3).unwrap();
}

/// Nodes that dial each other at the same moment never learn that they can be dialled.
#[test]
fn two_voters_that_were_apart_find_each_other_after_a_restart_without_the_one_that_invited_them() {
    let restart = |all: &mut Machines| {
        all.world.partition(&[1], &[2], true);
        (1..3).for_each(|host| all.crash(host));
        (1..3).for_each(|host| all.start(host));
        all.open(1..3, |log| log);
        all.run_for(millis(1_000));
        all.world.partition(&[1], &[2], false);
        all.append(2);
    };
    for seed in 1..=3 {
        let mut all = Machines::seeded(seed, &[""; 3], |_, _| millis(1));
        all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
        all.run_for(millis(5_000));
        all.world.partition(&[0], &[1, 2], true);
        restart(&mut all);
        all.world.partition(&[0], &[1, 2], false);
        all.run_for(millis(5_000));
        all.world.partition(&[1], &[2], true);
        for (away, here) in [(2, 1), (1, 2)] {
            all.world.partition(&[0], &[away], true);
            all.world.partition(&[0], &[here], false);
            all.run_for(millis(80_000));
        }
        all.crash(0);
        restart(&mut all);
    }
}

/// Runs a story whose nodes are all on one machine.
fn story<F: Future<Output = ()> + Send + 'static>(
    tell: impl FnOnce(Vec<Mesh>) -> F + Send + 'static,
) -> World {
    let (mut world, board) = (Sim::new(1).world(), Board::default());
    let done = board.clone();
    world.spawn_task(|runtime| {
        rt::enter(runtime, async move {
            let mut nodes = vec![Mesh::builder().dir("0").start().await.expect("it starts")];
            for n in 1..4 {
                let builder = Mesh::builder().dir(n.to_string()).join(&nodes[0].invite());
                nodes.push(builder.start().await.expect("it starts"));
            }
            tell(nodes.clone()).await;
            done.get().is_over = true;
            pending().await
        })
    });
    world.eventually(LONG, "the story ends", |_| board.get().is_over).unwrap();
    world
}

/// Opens a log on all of these nodes at once.
async fn open_all(nodes: &[Mesh], name: &str) -> Vec<ReplicatedLog> {
    let opening: Vec<_> = nodes.iter().map(|node| rt::spawn(node.log(name).open())).collect();
    let mut logs = Vec::new();
    for log in opening {
        logs.push(log.await.expect("no panic").expect("it opens"));
    }
    logs
}

async fn values(log: &ReplicatedLog) -> Vec<Vec<u8>> {
    let (last, mut tail, mut all) =
        (log.latest().await.expect("a majority"), log.tail(Start::Oldest), Vec::new());
    loop {
        let Ok(Entry::Record(record)) = tail.next().await else { panic!("nothing is lost") };
        all.push(record.value.to_vec());
        if record.position == last {
            return all;
        }
    }
}

/// No voter hears another one: votes and records go over one of two relays, which have no copy.
#[test]
fn a_log_is_kept_over_relays_as_it_is_directly_and_outlives_the_one_in_use() {
    const VOTERS: [u32; 3] = [2, 3, 4];
    let mut all = Machines::new(&[""; 5]);
    all.world.partition(&[2], &[3, 4], true);
    all.world.partition(&[3], &[4], true);
    all.run_for(millis(30_000));
    all.open(VOTERS, |log| log.voters(VOTERS.map(id)));
    let mut records = Vec::new();
    // Each voter appends one record, of many datagrams, and reads all.
    let mut write = |all: &mut Machines| {
        for host in VOTERS {
            let (log, record) = (all.log(host), vec![records.len() as u8; 50_000]);
            records.push(record.clone());
            all.on(host, async move { log.append(&record).expect("room").await.expect("it is committed") });
        }
        for host in VOTERS {
            let log = all.log(host);
            assert!(all.on(host, async move { values(&log).await }) == records, "at {host}");
        }
    };
    // Those by which the leader reaches the two others.
    let relays = |all: &mut Machines| {
        let leader = all.status(2).leader;
        let leader = VOTERS.into_iter().find(|host| Some(id(*host)) == leader).expect("a voter leads");
        let mut relays = Vec::new();
        for other in VOTERS.into_iter().filter(|host| *host != leader) {
            let node = all.node(leader);
            let through = all.on(leader, async move {
                let peer = node.connect(id(other)).await.expect("there is a way");
                peer.stats().await.expect("figures").through
            });
            relays.push((0..2).find(|host| through == Some(id(*host))).expect("there is no direct path"));
        }
        relays
    };
    write(&mut all);
    let in_use = relays(&mut all)[0];
    all.crash(in_use);
    write(&mut all);
    assert_eq!(relays(&mut all), [1 - in_use; 2]);
}

#[test]
fn who_comes_later_gets_more_than_is_in_memory_and_can_take_a_voters_place() {
    story(async |nodes| {
        let logs = open_all(&nodes[..3], "orders").await;
        let records: Vec<Vec<u8>> = (0..7).map(|n| vec![n; (1 << 20) >> (n / 6 * 10)]).collect();
        for (record, log) in records.iter().zip(logs.iter().cycle()) {
            log.append(record).expect("room").await.expect("it is committed");
        }
        let late = nodes[3].log("orders").open().await.expect("it opens");
        assert!(values(&late).await == records);
        assert_eq!((late.status().voters().count(), late.status().members.len()), (3, 4));
        assert!(matches!(late.elect(nodes[3].id()).await, Err(LogError::Members(_))));
        late.members(nodes[1..].iter().map(Mesh::id)).await.expect("they vote");
        late.elect(nodes[3].id()).await.expect("it leads");
        logs[0].close().await;
        logs[1].close().await;
        late.append("two of three").expect("room").await.expect("it is committed");
    });
}

#[test]
fn readers_that_ask_for_nearby_share_a_learner_for_as_long_as_they_read() {
    story(async |nodes| {
        // They come first, and found nothing.
        let readers = [0, 1].map(|_| rt::spawn(nodes[3].log("orders").replicas(1).nearby()));
        rt::sleep(millis(8_000)).await;
        assert!(readers.iter().all(|reader| !reader.is_finished()));
        let logs = open_all(&nodes[..3], "orders").await;
        logs[0].append("one").expect("room").await.expect("it is committed");
        let mut copies = Vec::new();
        for reader in readers {
            copies.push(reader.await.expect("no panic").expect("it opens"));
        }
        drop(copies.pop());
        assert_eq!(values(&copies[0]).await, [b"one"]);
        assert!(copies[0].status().voters().all(|voter| voter != nodes[3].id()));

        // A voter reads the copy that it has.
        let own = nodes[1].log("orders").nearby().await.expect("it is open");
        assert!(own.status().voters().any(|voter| voter == nodes[1].id()));
        drop((own, copies));
        rt::sleep(millis(2_000)).await;
        let status = logs[1].status();
        assert!(!status.members.iter().any(|it| it.node == nodes[3].id() && it.is_heard), "{status:?}");
        logs[1].append("two").expect("room").await.expect("it is committed");
        let again = nodes[3].log("orders").nearby().await.expect("it opens");
        assert_eq!(values(&again).await, [b"one", b"two"]);
    });
}

#[test]
fn without_a_majority_nothing_is_confirmed_until_somebody_recovers_the_log() {
    story(async |nodes| {
        let logs = open_all(&nodes[..3], "orders").await;
        logs[0].append("safe").expect("room").await.expect("it is committed");
        logs[1].close().await;
        logs[2].close().await;
        rt::sleep(millis(1_000)).await;
        let mut receipt = logs[0].append("unsure").expect("room");
        assert!(rt::timeout(millis(5_000), &mut receipt).await.is_err(), "one of three confirms nothing");
        logs[0].close().await;
        assert_eq!(receipt.await, Err(LogError::Unsure));
        assert!(
            net_sdk::Log::folder("0/net-logs/orders").open().await.is_err(),
            "nobody writes past the others"
        );

        let log = nodes[0].log("orders").recover().await.expect("it has a copy");
        log.append("alone").expect("room").await.expect("it is committed");
        let old = nodes[1].log("orders").open().await.expect_err("it has the old log");
        assert_eq!(old, LogError::Another { node: nodes[0].id() });
        let new = nodes[3].log("orders").open().await.expect("it joins");
        assert_eq!(values(&new).await, [&b"safe"[..], b"alone"]);
    });
}

#[test]
fn who_is_named_alone_founds_no_second_log() {
    story(async |nodes| {
        let open = |node: &Mesh| node.log("orders").voters([nodes[0].id()]).open();
        let mut logs = Vec::new();
        for node in &nodes[..3] {
            logs.push(open(node).await.expect("it opens"));
        }
        logs[0].members(nodes[..3].iter().map(Mesh::id)).await.expect("they vote");
        logs[0].append("old").expect("room").await.expect("it is committed");
        // The founder does the same after it lost its files.
        let log = nodes[3].log("orders").voters([nodes[3].id()]).open().await.expect("it opens");
        log.append("new").expect("room").await.expect("it is committed");
        assert_eq!(values(&log).await, [b"old", b"new"]);
    });
}

#[test]
fn thousands_of_conditions_at_once_are_answered_by_one_leader() {
    story(async |nodes| {
        let logs = open_all(&nodes[..3], "orders").await;
        let before = logs[0].status();
        let mut receipts = Vec::new();
        for (_, log) in nodes.iter().zip(&logs).filter(|(node, _)| Some(node.id()) != before.leader) {
            receipts.extend((0..2_000).map(|_| log.append_if(u64::MAX, "").expect("room")));
        }
        for receipt in receipts {
            assert_eq!(receipt.await, Err(LogError::Refused(Refused::Changed(0))));
        }
        assert_eq!(logs[0].status().term, before.term);
    });
}

#[test]
fn latest_has_all_that_its_node_has_appended_before() {
    story(async |nodes| {
        let log = nodes[0].log("orders").voters([nodes[0].id()]).open().await.expect("it opens");
        let mut last = None;
        for size in [100_000, 1_000, 0] {
            while let Ok(receipt) = log.append(vec![7u8; size]) {
                last = Some(receipt);
            }
        }
        assert_eq!(log.latest().await, last.expect("there was room").await);
    });
}

#[test]
fn a_log_that_was_dropped_can_be_opened_again_at_once() {
    story(async |nodes| {
        let logs = open_all(&nodes[..3], "orders").await;
        logs[1].close().await;
        logs[2].close().await;
        // For this one it lingers.
        drop(logs[0].append("unsure").expect("room"));
        drop(logs);
        open_all(&nodes[..3], "orders").await;
    });
}

#[test]
fn who_may_not_host_a_name_gets_nothing_of_its_log() {
    story(async |nodes| {
        nodes[0].guard("secret", Guard::new([Right::Host])).await.expect("a name");
        for (name, may) in [("public", true), ("secret", false)] {
            let _log = nodes[0].log(name).voters([nodes[0].id()]).open().await.expect("it opens");
            let other = rt::timeout(millis(8_000), nodes[1].log(name).voters([nodes[0].id()]).open()).await;
            assert_eq!(other.is_ok(), may, "{name}");
        }
    });
}

#[test]
fn logs_at_rest_cost_no_more_than_one() {
    let datagrams = [1, 30].map(|count| {
        let mut world = story(async move |nodes| {
            let mut logs = Vec::new();
            for n in 0..count {
                logs.push(open_all(&nodes[..3], &format!("log {n}")).await);
            }
            drop(rt::spawn(async move {
                let _open = logs;
                pending::<()>().await;
            }));
        });
        world.run_for(millis(10_000)).unwrap();
        let before = world.link_stats().offered;
        world.run_for(millis(10_000)).unwrap();
        world.link_stats().offered - before
    });
    assert!(datagrams[0] > 0 && 4 * datagrams[1] < 5 * datagrams[0], "{datagrams:?}");
}

#[test]
fn nearby_gives_a_copy_that_is_being_opened_only_with_all_that_it_had_shown() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    let [.., last] = [(); 3].map(|()| all.append(2));
    all.crash(2);
    all.start(2);
    all.open([2], |log| log);
    let nearby = all.node(2).log("orders").nearby();
    assert_eq!(all.on(2, async { nearby.await.expect("it opens").last() }), last);
}

#[test]
fn an_open_that_was_given_up_can_be_repeated_though_a_reader_waits_for_that_copy() {
    let mut all = Machines::new(&[""; 3]);
    let log = all.node(0).log("orders");
    let first = log.clone().open();
    let given_up = all.begin(0, async { rt::timeout(Duration::from_secs(2), first).await });
    all.run_for(Duration::from_secs(1));
    let reader = all.begin(0, log.clone().nearby());
    assert!(all.on(0, log.clone().open()).is_err(), "the first one still waits");
    assert!(all.end(&given_up).is_err());
    assert!(all.on(0, log.clone().keep(1 << 20).open()).is_err(), "the copy has other settings");
    let again = all.begin(0, log.clone().open());
    all.open(1..3, |log| log);
    let _both = [again, reader].map(|call| all.end(&call).expect("it opens"));
    assert!(all.on(0, log.open()).is_err(), "it is open");
}

#[test]
fn a_restore_that_was_given_up_can_be_repeated_beside_a_reader() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    all.append(2);
    all.crash(2);
    all.start(2);
    all.world.partition(&[2], &[0, 1], true);
    let log = all.node(2).log("orders");
    let first = log.clone().restore();
    let given_up = all.begin(2, async { rt::timeout(Duration::from_secs(2), first).await });
    all.run_for(Duration::from_secs(1));
    let _reader = all.begin(2, log.clone().nearby());
    assert!(all.end(&given_up).is_err());
    all.world.partition(&[2], &[0, 1], false);
    all.on(2, log.restore()).expect("it goes on with that copy");
}

#[test]
fn a_reader_does_not_open_a_backup_whose_restore_has_ended_early() {
    let mut all = Machines::new(&[""; 3]);
    all.open(0..3, |log| log.voters([0, 1, 2].map(id)));
    all.append(2);
    all.crash(2);
    all.start(2);
    let (log, disk) = (all.node(2).log("orders"), all.world.disk(2, "node/net-logs/orders"));
    disk.stall();
    let first = log.clone().restore();
    let given_up = all.begin(2, async { rt::timeout(Duration::from_secs(2), first).await });
    all.run_for(Duration::from_secs(1));
    let reader = all.begin(2, log.clone().nearby());
    assert!(all.end(&given_up).is_err());
    disk.go_on();
    assert!(all.end(&reader).is_err_and(|why| why.to_string().contains("`restore`")));
    let restored = all.on(2, log.clone().restore()).expect("it can be repeated");
    all.on(2, async move { restored.close().await });
    all.on(2, log.nearby()).expect("it is a copy as any other");
}
