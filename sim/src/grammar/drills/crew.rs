//! Machines that do nothing by themselves. A drill makes each call on them, and says how it has to end.

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::panic::Location;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, channel};

use net_proto::storage::StoreOp;
use net_proto::time::Duration;
use net_sdk::log::{Entry, LogError, Start, Status};
use net_sdk::{
    EntityId, FoldError, Identity, Invite, Mesh, RemoteLog, ReplicatedLog, ReplicatedLogBuilder, rt,
};

use super::tally::{self, Account, Kind, State};
use super::verify::verify;
use crate::LinkConfig;
use crate::disk::Disk;
use crate::fleet::identity;
use crate::grammar::replicas::{chatter, complaints, outages, promises};
use crate::grammar::work::ms;
use crate::keyed::{Domain, Rng};
use crate::null::Null;
use crate::plan::DiskFault;
use crate::run::Failure;
use crate::world::{World, WorldConfig, default_addr};

/// The name of the log, which no folder can have, and the folder of a copy.
pub(super) const LOG: &str = "Plant/7";
const FOLDER: &str = "node/net-logs/%50lant%2f7";
/// Those within that.
pub(super) const RECORDS: &str = "";
pub(super) const SNAPSHOTS: &str = "/snapshots";
pub(super) const STATE: &str = "/fold-tally";
/// The machine that all join. Its node has no directory, and its disk takes backups.
pub(super) const DESK: u32 = 0;
pub(super) const VOTERS: [u32; 3] = [1, 2, 3];
pub(super) const SPARE: u32 = 4;
/// What a member keeps that trims, and one that does not.
pub(super) const KEEP: u64 = 64 << 10;
pub(super) const ALL: u64 = u64::MAX;
/// Bytes of a record in a flood.
pub(super) const LARGE: usize = 16 << 10;
/// No call takes longer, and nothing else that a drill waits for. Less than a minute: after that some timers wake a log, and so would mend a
/// wake that was lost.
pub(super) const PATIENCE: Duration = ms(45_000);
/// Where the guide names such a wait.
pub(super) const MINUTE: Duration = ms(60_000);
/// A leader waits so long at most before it hands over.
pub(super) const HAND_OVER: Duration = ms(192_000);
/// News has reached all by then, and they have a leader if they are enough.
pub(super) const WATCH: Duration = ms(4_000);
/// Keeps these draws apart from those of others.
const KEY: u64 = 0x6472_696c;

pub(super) type Outcome<T = ()> = Result<T, Failure>;
/// An opening that is under way.
pub(super) type Opening = Receiver<Result<ReplicatedLog, LogError>>;

/// What runs on a machine.
struct Program {
    mesh: Mesh,
    log: Option<ReplicatedLog>,
}

pub(super) struct Crew {
    pub world: World,
    pub rng: Rng,
    /// How often this drill has come in earlier seeds.
    round: u64,
    /// What members keep that open the log from now on.
    pub keep: u64,
    /// How long calls may take. More only where the guide names a longer wait.
    pub patience: Duration,
    pub zones: BTreeMap<u32, &'static str>,
    /// The machine whose node takes no part in finding others.
    pub loner: Option<u32>,
    /// All confirmed records, by their positions.
    pub records: BTreeMap<u64, Kind>,
    /// The bytes of each that [`Self::appends`] has made, and its position. No two are alike.
    made: BTreeMap<Vec<u8>, u64>,
    pub states: BTreeMap<u32, Box<dyn State>>,
    /// Whether those may be right only as they have healed. Else that would hide a wrong choice, which lasts if the better one is closed.
    pub may_heal: bool,
    diary: Vec<String>,
    invite: Option<Invite>,
    has_root: bool,
    relays: bool,
    programs: BTreeMap<u32, Program>,
}

impl Crew {
    pub fn new(seed: u64, round: u64) -> Self {
        let mut rng = Rng::new(seed, Domain::Application, KEY);
        let config = WorldConfig::new(seed).link(LinkConfig::delay(ms(rng.range(1, 8))));
        let mut world = World::new(WorldConfig { invariants_every: 256, right_clocks: true, ..config });
        promises::watch(&mut world);
        chatter::watch(&mut world);
        complaints::watch(&mut world);
        outages::guard(&mut world, |_, disk| disk.injured() == 0 && !disk.is_altered());
        world.make_disks_spiteful();
        world.make_work_slow();
        world.preempt("net log");
        let (zones, records, made, states, diary, invite, has_root, programs) = Default::default();
        Self {
            world,
            rng,
            round,
            keep: ALL,
            patience: PATIENCE,
            zones,
            loner: None,
            records,
            made,
            states,
            may_heal: false,
            diary,
            invite,
            has_root,
            relays: true,
            programs,
        }
    }

    /// The cases of a drill take turns.
    pub fn case<T: Copy + Debug, const N: usize>(&mut self, of: [T; N]) -> T {
        const { assert!(N <= 2, "a drill has two seeds, so a third case would never run") };
        let at = (self.round % N as u64) as usize;
        // Of a function that is its address, which differs from process to process.
        let shown = Some(format!("{:?}", of[at])).filter(|it| !it.starts_with("0x"));
        let shown = shown.unwrap_or_else(|| format!("number {at}"));
        self.notes(format!("the case is {shown}").replace(&ALL.to_string(), "ALL"));
        of[at]
    }

    /// For the report of a failure.
    pub fn notes(&mut self, what: String) {
        self.diary.push(format!("{:8.3} s {what}", self.world.now().as_secs_f64()));
    }

    /// The same for a call that a drill makes itself, once for each line of it in a row.
    #[track_caller]
    fn notes_call(&mut self, node: u32) {
        let place = Location::caller();
        let what = format!("{node} begins the call at {place}");
        if place.file() != file!() && self.diary.last().is_none_or(|last| !last.ends_with(&what)) {
            self.notes(what);
        }
    }

    /// Its steps so far, and how each member stands, with its disks.
    pub fn report(&self) -> String {
        let mut lines = self.diary.clone();
        for (node, Program { log, .. }) in self.programs.iter().filter(|(node, _)| **node != DESK) {
            for which in [RECORDS, SNAPSHOTS, STATE] {
                let folder = self.folder(*node, which);
                let room = folder.room().map(|bytes| format!("room for {bytes} bytes"));
                lines.extend(
                    folder.troubles().iter().chain(&room).map(|it| format!("{node}, disk{which}: {it}")),
                );
            }
            // Not by a call: a world that has failed runs no more.
            let Some(status) = log.as_ref().map(ReplicatedLog::status) else {
                let [records, snapshots] = [RECORDS, SNAPSHOTS].map(|which| self.files(*node, which, ""));
                lines.push(format!("{node}: not open, with the files {records:?} and {snapshots:?}"));
                continue;
            };
            let number = |id| (0..self.world.len() as u32).find(|it| self.id(*it) == id);
            let (leader, voters) = (status.leader.and_then(number), status.voters().filter_map(number));
            let (voters, stall) = (Vec::from_iter(voters), status.stall());
            let Status { term, committed, damaged, folds, .. } = status;
            lines.push(format!(
                "{node}: leader {leader:?} in term {term}, voters {voters:?}, committed {committed}, stall {stall:?}, damaged {damaged:?}, folds {folds:?}"
            ));
        }
        lines.join("\n")
    }

    /// The machines that have the log open, and how each stands.
    pub fn members(&self) -> Vec<(u32, Status)> {
        self.programs.iter().filter_map(|(node, it)| Some((*node, it.log.as_ref()?.status()))).collect()
    }

    /// Whether nothing is wrong with a member that stands so, nor with its disks.
    pub fn is_well(&self, node: u32, status: &Status) -> bool {
        let is_sound = [RECORDS, SNAPSHOTS, STATE]
            .into_iter()
            .all(|which| self.folder(node, which).troubles().is_empty());
        is_sound && status.is_current && status.stall().is_none()
    }

    /// With the numbers of machines in the place of their ids.
    fn failure(&self, what: String) -> Failure {
        let name =
            |what: String, node| what.replace(&format!("{:?}", self.id(node)), &format!("node {node}"));
        let what = (0..self.world.len() as u32).fold(what, name);
        Failure { at: self.world.now(), node: None, what }
    }

    // --- rules

    #[track_caller]
    pub fn holds(&self, rule: &str, is_so: bool) -> Outcome {
        let place = Location::caller();
        is_so.then_some(()).ok_or_else(|| self.failure(format!("{rule}: that is not so, at {place}")))
    }

    pub fn equal<T: PartialEq + Debug>(&self, rule: &str, found: T, due: T) -> Outcome {
        (found == due).then_some(()).ok_or_else(|| self.failure(format!("{rule}: {found:?} is not {due:?}")))
    }

    /// The status of a member is so within this time.
    pub fn shows(&mut self, node: u32, rule: &str, limit: Duration, is: &dyn Fn(&Status) -> bool) -> Outcome {
        let end = self.world.now() + limit;
        loop {
            match self.status(node)? {
                status if is(&status) => return Ok(()),
                _ if self.world.now() < end => self.world.run_for(ms(100))?,
                status => {
                    return Err(self.failure(format!("{rule}: after {limit:?} {node} shows {status:?}")));
                }
            }
        }
    }

    // --- calls

    fn spawns(&mut self, node: u32, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        self.world.start_task(node, |runtime| rt::enter(runtime, task));
    }

    #[track_caller]
    pub fn begins<T: Send + 'static>(
        &mut self,
        node: u32,
        call: impl Future<Output = T> + Send + 'static,
    ) -> Receiver<T> {
        self.notes_call(node);
        let (sender, receiver) = channel();
        self.spawns(node, Box::pin(async move { _ = sender.send(call.await) }));
        receiver
    }

    /// The same, and it has run until it waits. Else a busy machine may let what comes next overtake it.
    #[track_caller]
    pub fn has_begun<T: Send + 'static>(
        &mut self,
        node: u32,
        call: impl Future<Output = T> + Send + 'static,
    ) -> Outcome<Receiver<T>> {
        let (sender, runs) = channel();
        let call = self.begins(node, async move {
            _ = sender.send(());
            call.await
        });
        self.ends("error: a machine runs", &runs).map(|()| call)
    }

    pub fn ends<T>(&mut self, rule: &str, call: &Receiver<T>) -> Outcome<T> {
        let mut found = None;
        let has_ended: &mut dyn FnMut(&World) -> bool = &mut |_| {
            found = call.try_recv().ok();
            found.is_some()
        };
        self.world.eventually(self.patience, rule, has_ended)?;
        Ok(found.expect("the wait has ended with it"))
    }

    pub fn succeeds<T, E: Display>(&mut self, rule: &str, call: &Receiver<Result<T, E>>) -> Outcome<T> {
        self.ends(rule, call)?.map_err(|error| self.failure(format!("{rule}: {error}")))
    }

    /// None of these calls ends in this time.
    pub fn wait<T: Debug>(&mut self, rule: &str, time: Duration, calls: &[Receiver<T>]) -> Outcome {
        let end = self.world.now() + time;
        while self.world.now() < end {
            self.world.run_for(ms(100).min(end - self.world.now()))?;
            for (number, call) in (1..).zip(calls) {
                let how = match call.try_recv() {
                    Err(TryRecvError::Empty) => continue,
                    Err(TryRecvError::Disconnected) => "with its task".into(),
                    Ok(answer) => format!("with {:.200}", format!("{answer:?}")),
                };
                return Err(self.failure(format!("{rule}: call {number} of {} has ended {how}", calls.len())));
            }
        }
        Ok(())
    }

    /// A call that has to end,
    #[track_caller]
    pub fn on<T: Send + 'static>(
        &mut self,
        node: u32,
        rule: &str,
        call: impl Future<Output = T> + Send + 'static,
    ) -> Outcome<T> {
        let call = self.begins(node, call);
        self.ends(rule, &call)
    }

    /// one that has to say `Ok`,
    pub fn does<T: Send + 'static, E: Display + Send + 'static>(
        &mut self,
        node: u32,
        rule: &str,
        call: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> Outcome<T> {
        self.notes(format!("{node}, {}", rule.trim_start_matches("error: ")));
        let call = self.begins(node, call);
        self.succeeds(rule, &call)
    }

    /// and one that has to fail with such an error.
    #[track_caller]
    pub fn fails<T, E: Debug + Send + 'static>(
        &mut self,
        node: u32,
        rule: &str,
        call: impl Future<Output = Result<T, E>> + Send + 'static,
        is: impl Fn(&E) -> bool,
    ) -> Outcome {
        match self.on(node, rule, async { call.await.map(drop) })? {
            Err(error) if is(&error) => Ok(()),
            Err(other) => {
                Err(self.failure(format!("{rule}: the call of {node} has another error: {other:?}")))
            }
            Ok(()) => Err(self.failure(format!("{rule}: the call of {node} had to fail, and has succeeded"))),
        }
    }

    // --- machines

    pub fn id(&self, node: u32) -> EntityId {
        identity(self.world.seed(), node).id()
    }

    /// The node of a machine, which starts if it does not run.
    pub fn mesh(&mut self, node: u32) -> Outcome<Mesh> {
        if let Some(program) = self.programs.get(&node) {
            return Ok(program.mesh.clone());
        }
        while self.world.len() <= node as usize {
            self.world.host();
        }
        let mut builder =
            Mesh::builder().bind(default_addr(node)).identity(identity(self.world.seed(), node));
        // Else no checker could read what it sends.
        builder = builder.config(|config| config.ciphers = Arc::new(Null)).relay(self.relays);
        if let Some(invite) = &self.invite {
            builder = builder.dir("node").join(invite);
        }
        builder = builder.discover(self.loner != Some(node));
        if let Some(zone) = self.zones.get(&node) {
            builder = builder.bear(zone);
        }
        let (root, id) = (self.has_root.then(|| self.root()), self.id(node));
        let mesh = self.does(node, "error: a node starts", async move {
            match root {
                Some(root) if node == DESK => builder = builder.root(&root),
                Some(root) => builder = builder.grant(&root.grant(id).join().issue(rt::unix())?),
                None => {}
            }
            builder.start().await
        })?;
        self.invite.get_or_insert_with(|| mesh.invite());
        self.programs.insert(node, Program { mesh: mesh.clone(), log: None });
        Ok(mesh)
    }

    /// The desk founds another mesh, which takes grants. No other machine may have started.
    pub fn takes_root(&mut self) -> Outcome {
        self.kills(DESK);
        (self.invite, self.has_root) = (None, true);
        self.mesh(DESK).map(drop)
    }

    /// The same for one in which no node passes on what others have for each other.
    pub fn does_without_relays(&mut self) -> Outcome {
        self.kills(DESK);
        (self.invite, self.relays) = (None, false);
        self.mesh(DESK).map(drop)
    }

    /// Who gives grants. It is no node.
    pub fn root(&self) -> Identity {
        identity(self.world.seed(), u32::MAX)
    }

    pub fn kills(&mut self, node: u32) {
        self.notes(format!("{node} loses its power"));
        self.crashes(node);
        self.world.keep_silent(node);
    }

    /// Its machine goes on, so its next program finds writes that are not synced.
    fn kills_program(&mut self, node: u32) {
        self.notes(format!("the program of {node} is killed"));
        self.world.worsen_disk(node, usize::MAX, &DiskFault::Powered);
        self.crashes(node);
        self.world.mend_disk(node, usize::MAX);
    }

    fn crashes(&mut self, node: u32) {
        self.world.crash_host(node);
        self.states.remove(&node);
        self.programs.remove(&node);
    }

    /// Its state and its log. Its node goes on.
    pub fn closes(&mut self, node: u32) -> Outcome {
        self.rests(node)?;
        self.notes(format!("{node} closes the log"));
        let Some(log) = self.programs.get_mut(&node).and_then(|it| it.log.take()) else { return Ok(()) };
        let folder = self.folder(node, RECORDS);
        self.on(node, "closed: a log is", async move { log.close().await })?;
        if folder.injured() > 0 || folder.is_altered() {
            return Ok(());
        }
        verify(&folder, &self.files(node, SNAPSHOTS, "")).map_err(|what| self.failure(what))
    }

    /// It closes them, is killed, or loses its power.
    pub fn stops(&mut self, node: u32) -> Outcome {
        if !self.programs.contains_key(&node) || self.rng.chance(500_000) {
            return self.closes(node);
        }
        if self.rng.chance(500_000) {
            self.kills_program(node);
        } else {
            self.kills(node);
        }
        Ok(())
    }

    pub fn cuts(&mut self, node: u32, is_cut: bool) {
        self.notes(format!("{node} is cut off: {is_cut}"));
        let others = Vec::from_iter((0..self.world.len() as u32).filter(|it| *it != node));
        self.world.partition(&[node], &others, is_cut);
    }

    // --- files

    pub fn folder(&self, node: u32, which: &str) -> Disk {
        self.world.disk(node, format!("{FOLDER}{which}"))
    }

    /// The names in a folder that begin so, in order. Those of records begin with `0`.
    pub fn files(&self, node: u32, which: &str, prefix: &str) -> Vec<String> {
        let mut names = self.folder(node, which).names();
        names.retain(|name| name.starts_with(prefix));
        names
    }

    /// The files of a member that have snapshots, and are no notes.
    pub fn snapshots(&self, node: u32) -> Vec<String> {
        self.files(node, SNAPSHOTS, "").into_iter().filter(|file| file.contains('-')).collect()
    }

    /// The last byte of such a file is wrong.
    pub fn spoils(&self, node: u32, file: &str) {
        let folder = self.folder(node, SNAPSHOTS);
        let mut bytes = folder.content(file).unwrap_or_default();
        bytes.iter_mut().rev().take(1).for_each(|byte| *byte ^= 1);
        folder.put(file, &bytes);
    }

    pub fn removes(&self, node: u32, which: &str, prefix: &str) {
        for file in self.files(node, which, prefix) {
            _ = self.folder(node, which).hold().run(StoreOp::Remove { file });
        }
    }

    /// The same for one file of its copy, and the rules know that this disk is not sound.
    pub fn loses(&self, node: u32, file: &str) {
        self.folder(node, RECORDS).put(file, &[]);
        self.removes(node, RECORDS, file);
    }

    pub fn wipes(&self, node: u32) {
        [RECORDS, SNAPSHOTS, STATE].into_iter().for_each(|which| self.removes(node, which, ""));
    }

    /// A folder gets the files that it has on another machine, and no others.
    pub fn copies(&self, which: &str, from: u32, to: u32) {
        self.removes(to, which, "");
        for file in self.files(from, which, "") {
            self.folder(to, which).put(&file, &self.folder(from, which).content(&file).unwrap_or_default());
        }
    }

    /// The file of records that has these bytes last, and where.
    pub fn place(&self, node: u32, sought: &[u8]) -> Option<(String, usize)> {
        self.files(node, RECORDS, "0").into_iter().rev().find_map(|file| {
            let at = self
                .folder(node, RECORDS)
                .content(&file)?
                .windows(sought.len())
                .rposition(|it| it == sought)?;
            Some((file, at))
        })
    }

    /// Turns over a bit there.
    pub fn damages(&self, node: u32, sought: &[u8]) -> Outcome {
        let (file, at) =
            self.place(node, sought).ok_or_else(|| self.failure(format!("durable: {node} lacks a write")))?;
        self.flips(node, &file, at);
        Ok(())
    }

    /// The same at a [place](Self::place) that was found earlier.
    pub fn flips(&self, node: u32, file: &str, at: usize) {
        let mut bytes = self.folder(node, RECORDS).content(file).unwrap_or_default();
        bytes[at] ^= 1;
        self.folder(node, RECORDS).put(file, &bytes);
    }

    // --- the log

    pub fn builder(&mut self, node: u32) -> Outcome<ReplicatedLogBuilder> {
        Ok(self.mesh(node)?.log(LOG).keep(self.keep))
    }

    pub fn begin_to_open(
        &mut self,
        nodes: &[u32],
        how: &dyn Fn(ReplicatedLogBuilder) -> ReplicatedLogBuilder,
    ) -> Outcome<Vec<Opening>> {
        self.notes(format!("{nodes:?} open the log"));
        nodes.iter().map(|node| self.builder(*node).map(|log| self.begins(*node, how(log).open()))).collect()
    }

    pub fn have_opened(&mut self, nodes: &[u32], calls: &[Opening]) -> Outcome {
        for (node, call) in nodes.iter().zip(calls) {
            let log = self.succeeds(&format!("opened: the log is, at {node}"), call)?;
            self.has(*node, log);
        }
        Ok(())
    }

    pub fn has(&mut self, node: u32, log: ReplicatedLog) {
        self.programs.get_mut(&node).expect("it has opened the log").log = Some(log);
    }

    pub fn open_as(
        &mut self,
        nodes: &[u32],
        how: &dyn Fn(ReplicatedLogBuilder) -> ReplicatedLogBuilder,
    ) -> Outcome {
        let calls = self.begin_to_open(nodes, how)?;
        self.have_opened(nodes, &calls)
    }

    pub fn open(&mut self, nodes: &[u32]) -> Outcome {
        self.open_as(nodes, &|log| log)
    }

    /// The three voters do, and any of them leads.
    pub fn found(&mut self, keep: u64) -> Outcome {
        self.keep = keep;
        self.open(&VOTERS)?;
        let leader = VOTERS[self.rng.below(3) as usize];
        self.elects(leader)
    }

    pub fn recovers(&mut self, node: u32) -> Outcome {
        let call = self.builder(node)?.recover();
        self.does(node, "recovered: a copy is", call).map(|log| self.has(node, log))
    }

    /// The desk has an open copy recovered.
    pub fn orders_recovery(&mut self, node: u32) -> Outcome {
        let remote = self.remote(node)?;
        self.does(DESK, "recovered: an open copy is", async move { remote.recover().await }).map(drop)
    }

    pub fn log(&self, node: u32) -> ReplicatedLog {
        self.programs[&node].log.clone().expect("the drill has opened it")
    }

    /// The same, and its program keeps no handle.
    pub fn takes(&mut self, node: u32) -> ReplicatedLog {
        self.programs.get_mut(&node).and_then(|it| it.log.take()).expect("the drill has opened it")
    }

    /// The log of a member, as the desk calls it.
    pub fn remote(&mut self, node: u32) -> Outcome<RemoteLog> {
        let (mesh, id) = (self.mesh(DESK)?, self.id(node));
        self.does(
            DESK,
            "error: the desk connects",
            async move { mesh.connect(id).await.map(|it| it.log(LOG)) },
        )
    }

    pub fn status(&mut self, node: u32) -> Outcome<Status> {
        let log = self.log(node);
        self.on(node, "error: a machine runs", async move { log.status() })
    }

    pub fn latest(&mut self, node: u32) -> Outcome<u64> {
        let log = self.log(node);
        self.does(node, "latest: a member gets it", async move { log.latest().await })
    }

    pub fn elects(&mut self, node: u32) -> Outcome {
        let (log, id) = (self.log(node), self.id(node));
        self.does(node, "asked: a voter is elected", async move { log.elect(id).await })
    }

    /// The first of them asks that these vote.
    pub fn names(&mut self, voters: &[u32]) -> Outcome {
        let (log, ids) = (self.log(voters[0]), Vec::from_iter(voters.iter().map(|it| self.id(*it))));
        self.does(voters[0], "asked: the voters are named", async move { log.members(ids).await })
    }

    #[track_caller]
    pub fn begins_to_append(&mut self, node: u32, record: Vec<u8>) -> Receiver<Result<u64, LogError>> {
        let log = self.log(node);
        self.begins(node, async move { log.append(record)?.await })
    }

    #[track_caller]
    pub fn appends(&mut self, node: u32, kind: Kind, size: usize) -> Outcome<u64> {
        let record = self.record(kind, size);
        let call = self.begins_to_append(node, record.clone());
        let position = self.succeeds("available: a record is confirmed", &call)?;
        self.confirms(kind, record, position).map(|()| position)
    }

    /// One that is like none which is confirmed.
    pub fn record(&self, kind: Kind, size: usize) -> Vec<u8> {
        kind.numbered(self.made.len(), size)
    }

    pub fn confirms(&mut self, kind: Kind, record: Vec<u8>, position: u64) -> Outcome {
        self.made.insert(record, position);
        let before = self.records.insert(position, kind);
        self.equal("same: a position is confirmed once", before, None)
    }

    pub fn position_of(&self, record: &[u8]) -> Option<u64> {
        self.made.get(record).copied()
    }

    /// Appends three times what those keep that trim.
    pub fn floods(&mut self, node: u32) -> Outcome {
        self.notes(format!("{node} floods the log"));
        for _ in 0..3 * KEEP / LARGE as u64 {
            self.appends(node, Kind::Plain, LARGE)?;
            self.world.run_for(ms(30))?;
        }
        self.world.run_for(ms(500))
    }

    /// Whether a reader gets the record at this position. It has to be what was confirmed there.
    pub fn finds(&mut self, node: u32, position: u64) -> Outcome<bool> {
        let log = self.log(node);
        let entry = self.does(node, "kept: a reader is answered", async move {
            log.tail(Start::At(position)).next().await
        })?;
        let Entry::Record(record) = entry else { return Ok(false) };
        let due = self.records.get(&record.position).map(|kind| kind.record(record.value.len()));
        let is_same = match self.made.get(&record.value[..]) {
            Some(confirmed) => *confirmed == record.position,
            None => due.is_none_or(|due| record.value == due),
        };
        self.holds(&format!("same: {node} has record {} as it was confirmed", record.position), is_same)?;
        Ok(record.position == position)
    }

    /// Its copy has all confirmed records.
    pub fn has_all(&mut self, node: u32) -> Outcome {
        for position in self.records.clone().into_keys() {
            let is_there = self.finds(node, position)?;
            self.holds(&format!("kept: {node} has record {position}"), is_there)?;
            // What follows may be the same once more.
            let next = self.records.range(position + 1..).next().map(|(next, _)| *next);
            if next.unwrap_or_else(|| self.log(node).last() + 1) > position + 1 {
                self.finds(node, position + 1)?;
            }
        }
        Ok(())
    }

    /// The first of them floods the log until they have removed all records up to now.
    pub fn trim(&mut self, nodes: &[u32]) -> Outcome {
        self.appends(nodes[0], Kind::Plain, 0)?;
        nodes.iter().try_for_each(|node| self.latest(*node).map(drop))?;
        // Readers would still find them in memory.
        let mut left =
            Vec::from_iter(nodes.iter().map(|node| (*node, self.files(*node, RECORDS, "0").pop())));
        for pause in [0, 0, 6_000, 12_000, 12_000] {
            self.world.run_for(ms(pause))?;
            self.floods(nodes[0])?;
            left.retain(|(node, last)| self.files(*node, RECORDS, "0").first() <= last.as_ref());
            if left.is_empty() {
                return Ok(());
            }
        }
        Err(self.failure(format!("room: these files of members are never removed: {left:?}")))
    }

    // --- states

    /// These open the state of this program, all at once.
    pub fn compute(&mut self, nodes: &[u32], program: u8) -> Outcome {
        let calls = Vec::from_iter(
            nodes.iter().map(|node| self.begins(*node, tally::open(self.log(*node), program))),
        );
        for (node, call) in nodes.iter().zip(calls) {
            let state = self.succeeds(&format!("state: that of program {program} opens at {node}"), &call)?;
            self.states.insert(*node, state);
        }
        Ok(())
    }

    /// It closes its state.
    pub fn rests(&mut self, node: u32) -> Outcome {
        self.states.remove(&node).map_or(Ok(()), |state| self.on(node, "closed: a state is", state.end()))
    }

    /// These stop, and come back with this program.
    pub fn install(&mut self, nodes: &[u32], program: u8) -> Outcome {
        nodes.iter().try_for_each(|node| self.stops(*node))?;
        self.open(nodes)?;
        self.compute(nodes, program)
    }

    /// No member keeps records for the state any more.
    pub fn forgets(&mut self, node: u32) -> Outcome {
        self.does(node, "forgotten: a state is", tally::forget(self.log(node)))
    }

    pub fn account(&mut self, node: u32) -> Outcome<Account> {
        let latest = self.latest(node)?;
        let (account, has_healed) = (self.states[&node].account(latest), self.states[&node].has_healed());
        let both = async { Ok::<_, FoldError>((account.await?, has_healed.await)) };
        let (account, has_healed) = self.does(node, "state: it goes on", both)?;
        self.holds(&format!("state: that of {node} has had no need to heal"), self.may_heal || !has_healed)?;
        Ok(account)
    }

    /// Their states have all confirmed records but those of these kinds, which they name.
    pub fn agree(&mut self, nodes: &[u32], without: &[Kind]) -> Outcome {
        let mut due = Account::default();
        for (position, kind) in &self.records {
            if without.contains(kind) {
                due.1.push((*position, *kind == Kind::Novel));
            } else {
                due.0.push(*position);
            }
        }
        nodes.iter().try_for_each(|node| {
            let found = self.account(*node)?;
            let lacks = Vec::from_iter(due.0.iter().filter(|it| !found.0.contains(it)));
            let rule = format!(
                "state: {node} has all records but {without:?}; it lacks {lacks:?}, and names {:?}",
                found.1
            );
            self.equal(&rule, &found, &due)
        })
    }
}
