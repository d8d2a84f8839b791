//! The task that keeps one snapshot of each fold of a replicated log: it takes those of this node's folds, fetches what the copy says others
//! have better, and gives what it has to them. `docs/protocol/replica.md` has the rules.

mod forgetting;
mod loads;
mod recovery;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::mem;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use async_channel::{Receiver, Sender};
use net_proto::codec::Wire;
use net_proto::exchange::{BlobId, Command, Exchange, List};
use net_proto::fold::Snapshot;
use net_proto::identity::EntityId;
use net_proto::replica::{Form, Keeping, Note, Offers, Saved, Stall, Status};
use net_shell::log::Group;
use net_shell::storage::state::StateError;

use super::compare::after_update;
use super::operator::Order;
use super::rescue::{Patience, Rescue};
use super::states;
use super::store::{Listed, Store, Worker, list_of};
use super::versions::{Inquiry, Origin, ask_all};
use crate::blob::{EVENTS, On};
use crate::log::losses::Losses;
use crate::log::shelf::{Ask, GRACE, Made, Outdated, Shelf, Unnoted, Wish};
use crate::port::Port;
use crate::{Mesh, rt};
use loads::Load;
pub(super) use recovery::set_aside;

/// After so long what the disk or the exchange refused is tried again.
const AGAIN: Duration = Duration::from_secs(1);
/// After so many attempts a copy is opened without the snapshots that it cannot read.
const TRIES: u8 = 10;
/// A fetch that makes no progress for so long gives way to that of another snapshot.
const STALL: Duration = Duration::from_secs(30);
/// So long a fold has to replace a damaged snapshot, before others hear that there is none.
const REMAKE: Duration = Duration::from_secs(30);

/// Starts the task for the copy in this folder, whose files have the number `log`. It ends with the copy.
pub(super) fn start(mesh: &Mesh, group: &Group, folder: &Path, log: u64, keeping: Keeping) -> Shelf {
    let ((asks, asked), (tells, told)) = (async_channel::unbounded(), async_channel::unbounded());
    let every = keeping.trims().then(|| keeping.sizes().file);
    let (open, handles, comparing, programs, bytes, round, at_leader, turns, calls, wishes, lacks, whole) =
        Default::default();
    let shelf = Shelf {
        asks,
        group: group.clone(),
        every,
        open,
        handles,
        comparing,
        giving: async_lock::Semaphore::new(states::AT_ONCE).into(),
        programs,
        bytes,
        round,
        at_leader,
        opened: mesh.rt().now(),
        checked: Arc::default(),
        opener: Arc::default(),
        turns,
        calls,
        wishes,
        lacks,
        whole,
    };
    let grace = grace(tells.clone());
    let keeper = Keeper {
        store: Store::new(mesh.rt(), folder, log),
        files: (folder.into(), log),
        port: Port::new(&mesh.inner.builtin),
        group: group.clone(),
        shelf: shelf.clone(),
        mesh: mesh.clone(),
        tells,
        notes: BTreeMap::new(),
        held: BTreeMap::new(),
        lists: BTreeMap::new(),
        origins: BTreeMap::new(),
        inquiries: BTreeMap::new(),
        fetching: BTreeMap::new(),
        parts: BTreeMap::new(),
        remaking: BTreeMap::new(),
        replaced: BTreeSet::new(),
        spares: BTreeSet::new(),
        offers: Offers::new(),
        due: BTreeMap::new(),
        loads: Vec::new(),
        late: BTreeMap::new(),
        in_vain: BTreeMap::new(),
        patience: Patience::default(),
        is_refused: false,
        retried: BTreeSet::new(),
        sweeping: None,
    };
    let (group, wishes, store) = (group.clone(), shelf.wishes.clone(), keeper.store.clone());
    drop(rt::spawn_on(mesh.rt(), async move {
        // Each future around it would hold it twice.
        let run = Box::pin(keeper.run(&asked, &told));
        _ = rt::first(group.closed(), rt::first(run, grace)).await;
        store.quiet().await;
        // Nobody waits for an answer, and the folder is free for the next opening.
        asked.close();
        while asked.try_recv().is_ok() {}
        wishes.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }));
    shelf
}

/// As it is passed on: without the number of a copy, equal states are one blob on all members. `None`: it is too large.
async fn encode(snapshot: Snapshot) -> Option<(Vec<u8>, List)> {
    let listed = rt::blocking(move || {
        let bytes = Snapshot { log: 0, ..snapshot }.to_vec();
        list_of(&bytes).map(|list| (bytes, list))
    });
    listed.await.ok()?
}

/// A blob that is given or fetched, until this is dropped.
struct Running {
    _worker: Worker,
    on: On,
}

/// What became of that.
enum News {
    /// The snapshot has arrived, with these chunks; `None`: its fetch failed.
    Fetched(Saved, Option<List>),
    /// The disk did not take what was fetched of this fold.
    Refused(String),
    Damaged(Saved),
    /// Its fetch makes no progress.
    Stalled(Saved),
    /// The program has had the time to open its folds.
    Started,
    /// A [`Rescue`] for this fold is over, and has brought nothing.
    InVain(String),
}

/// Removes snapshots whose records are gone, but only once the copy has begun anew with a leader: if it does not open, they may be all that is left.
async fn sweep(store: Store, group: Group, orphans: Vec<String>) {
    // A full one hears of no leader before it has room for its first commit.
    let is_urgent =
        |it: &Status| it.is_full && !net_proto::planted!(SweptLate) || net_proto::planted!(SweptEarly);
    let has_begun = |it: &Status| it.leader.is_some() || it.log.is_some() && is_urgent(it);
    if group.until(has_begun).await.is_ok() {
        for file in orphans {
            store.remove(file).await;
        }
    }
}

async fn grace(tells: Sender<News>) -> Infallible {
    rt::sleep(GRACE).await;
    _ = tells.try_send(News::Started);
    std::future::pending().await
}

/// Tells whenever a fetch has made no progress since the last look.
async fn watch(saved: &Saved, has_moved: &AtomicBool, tells: &Sender<News>) -> Infallible {
    loop {
        rt::sleep(STALL).await;
        if !has_moved.swap(false, Ordering::Relaxed) {
            _ = tells.try_send(News::Stalled(saved.clone()));
        }
    }
}

struct Keeper {
    store: Store,
    /// The folder of the copy, and the number of its files.
    files: (PathBuf, u64),
    port: Port<Exchange>,
    group: Group,
    shelf: Shelf,
    mesh: Mesh,
    tells: Sender<News>,
    /// By the name of the fold: its note, for all of which anything is durable;
    notes: BTreeMap<String, Note>,
    /// what else is, unless it is forgotten,
    held: BTreeMap<String, (Saved, Option<Running>)>,
    /// which chunks that has,
    lists: BTreeMap<String, Arc<List>>,
    /// which program made it, once a fold here has asked,
    origins: BTreeMap<String, Origin>,
    /// whether a newer one still runs,
    inquiries: BTreeMap<String, Inquiry>,
    /// and what is to take its place.
    fetching: BTreeMap<String, (Saved, Running)>,
    /// The last one of which a part may have arrived.
    parts: BTreeMap<String, Saved>,
    /// Damaged snapshots that are still told of, until this time at most. Who heard that there is none would go on without their records.
    remaking: BTreeMap<String, (Saved, rt::Instant)>,
    /// What the disk would not remove, or could not yet do without. That is tried again.
    replaced: BTreeSet<Saved>,
    /// See [`Self::give_up_spares`].
    spares: BTreeSet<Saved>,
    /// The snapshots and the notes that the copy should take.
    offers: Offers,
    due: BTreeMap<String, Note>,
    loads: Vec<Load>,
    /// See [`Self::make_up`].
    late: BTreeMap<String, Rescue>,
    /// By the name of the fold: when all members last said that their states lack a record.
    in_vain: BTreeMap<String, rt::Instant>,
    patience: Patience,
    /// The disk has refused a snapshot, and no other was tried since.
    is_refused: bool,
    /// The folds of which it has refused the last fetch.
    retried: BTreeSet<String>,
    /// See [`sweep`].
    sweeping: Option<Worker>,
}

impl Keeper {
    async fn run(mut self, asked: &Receiver<Ask>, told: &Receiver<News>) {
        let mut tries = 0;
        while let Err(why) = self.open(tries < TRIES).await {
            tries = TRIES.min(tries + 1);
            tracing::warn!(%why, "the snapshots of a replicated log cannot be read now");
            rt::sleep(AGAIN).await;
        }
        self.say();
        _ = self.shelf.checked.set(rt::now());
        loop {
            let is_settled =
                self.settle().await.inspect_err(|why| tracing::debug!(%why, "tried again soon")).is_ok();
            // Nothing tells when a voter is back for which a fold waits, nor when a majority knows one that is not noted here.
            let are_noted = self.fetching.keys().all(|name| self.held.contains_key(name));
            let is_settled = is_settled && self.loads.is_empty() && self.remaking.is_empty() && are_noted;
            // Nor when a fold is closed of which a snapshot is wished.
            let is_settled = is_settled && self.shelf.wishes().is_empty();
            let is_settled = is_settled && self.spares.is_empty() && self.replaced.is_empty();
            let again =
                async { if is_settled { std::future::pending().await } else { rt::sleep(AGAIN).await } };
            // Offers go before the folds of this node, which may always have another snapshot.
            let offers = rt::first(self.group.notes(&self.due), self.group.offers(&self.offers));
            let others = rt::first(told.recv(), offers);
            let next = rt::first(others, rt::first(asked.recv(), again)).await;
            match next {
                Ok(Ok(Ok(news))) => self.heard(news).await,
                Ok(Err(Ok(Ok(due)))) => self.due = due,
                Ok(Err(Err(Ok(offers)))) => self.offers = offers,
                Err(Ok(Ok(ask))) => self.asked(ask).await,
                Err(Err(())) => {}
                Ok(Ok(Err(_)) | Err(Ok(Err(_)) | Err(Err(_)))) | Err(Ok(Err(_))) => return,
            }
        }
    }

    /// Finds the newest of each fold that is whole. `insists`: it fails if one cannot be read.
    async fn open(&mut self, insists: bool) -> Result<(), StateError> {
        let Listed { found, notes, unfiled, orphans } = self.store.list(self.promised()).await?;
        if !orphans.is_empty() {
            self.sweeping = Some(self.store.spawn(sweep(self.store.clone(), self.group.clone(), orphans)));
        }
        for (name, note) in notes {
            if unfiled.contains(&name) {
                _ = self.store.note(&name, note, Note::default()).await;
            }
            self.notes.insert(name, note);
        }
        for saved in found.into_iter().rev() {
            // A newer one may be damaged, or cannot be read.
            let lost = Saved::empty(&saved.name);
            let is_lost = self.held(&saved.name) == Some(&lost);
            let may_stand_in = is_lost && saved.covers() > 0;
            match saved.form {
                _ if self
                    .held(&saved.name)
                    .is_some_and(|held| self.store.file(held) == self.store.file(&saved)) => {}
                _ if self.is_spare(&saved) => _ = self.spares.insert(saved),
                _ if self.held.contains_key(&saved.name) && !may_stand_in => {
                    self.store.remove(self.store.file(&saved)).await
                }
                Form::Blob { version, .. } => match self.store.load(&saved).await {
                    Ok(Some((_, list))) => {
                        self.replaced.extend(is_lost.then_some(lost));
                        self.hold(Saved { form: Form::Blob { version, id: list.id() }, ..saved }, Some(list))
                    }
                    Ok(None) => self.lose(saved).await,
                    Err(why) if insists => return Err(why),
                    // The file stays for the next start: it may be whole, and the only one.
                    Err(why) => {
                        tracing::warn!(fold = %saved.name, %why, "a snapshot cannot be read, and is fetched from other members");
                        self.hold(lost, None);
                    }
                },
                Form::Empty => self.hold(saved, None),
            }
        }
        self.miss_lost_files().await;
        self.remove_replaced().await;
        Ok(())
    }

    /// The notes in the marks of the copy.
    fn promised(&self) -> BTreeMap<String, Note> {
        let mut promised = self.group.promised();
        if net_proto::planted!(OldNoteWins) {
            promised.values_mut().for_each(|note| *note = Note::default());
        }
        promised
    }

    /// A snapshot whose file is gone counts as damaged. The copy still votes, and may be the only one of a majority that knows of its fold.
    async fn miss_lost_files(&mut self) {
        for (name, note) in self.notes.clone() {
            if !note.is_forgotten() && !self.held.contains_key(&name) {
                let form = Form::Blob { version: 0, id: BlobId([0; 32]) };
                self.lose(Saved { form, ..Saved::empty(&name) }).await;
                // Nobody can be told which one it was.
                self.remaking.remove(&name);
            }
        }
    }

    fn held(&self, name: &str) -> Option<&Saved> {
        self.held.get(name).map(|(saved, _)| saved)
    }

    fn is_better(&self, saved: &Saved) -> bool {
        let is_new = || !self.is_forgotten(&saved.name) && self.has_place(&saved.name);
        self.held(&saved.name).map_or_else(is_new, |held| saved.replaces(held))
    }

    /// The same for a snapshot of another member. The copy offers one of an older program only if what is held does not reach its records.
    fn is_wanted(&self, saved: &Saved) -> bool {
        let goes_further = self.held(&saved.name).is_some_and(|held| held.through < saved.covers());
        self.is_better(saved) || goes_further && self.offers.contains_key(saved)
    }

    fn say(&self) {
        let bytes: u64 = self.lists.values().map(|list| list.size()).sum();
        self.shelf.bytes.store(bytes, Ordering::Relaxed);
        let whole = self
            .held
            .values()
            .filter(|(held, _)| held.covers() > 0)
            .map(|(held, _)| (held.name.clone(), held.covers()));
        // Rounded, so that members agree on it: then their snapshots are equal, and nobody has to fetch one.
        let round = bytes.checked_ilog2().filter(|_| whole.clone().count() > 1).map_or(0, |bits| 1 << bits);
        self.shelf.round.store(round, Ordering::Relaxed);
        *self.shelf.whole.lock().unwrap_or_else(PoisonError::into_inner) = whole.collect();
        let told = |(name, note): (&String, &Note)| {
            let held = self.remaking.get(name).map(|(damaged, _)| damaged).or(self.held(name));
            Saved { note: *note, ..held.cloned().unwrap_or_else(|| Saved::empty(name)) }
        };
        let (all, spare) = (self.notes.iter().map(told), self.spares.iter().map(Saved::covers).min());
        self.group.saved(all.collect(), bytes, spare);
    }

    fn refused(&mut self, is_refused: bool) {
        if mem::replace(&mut self.is_refused, is_refused) != is_refused {
            self.group.refused(is_refused);
        }
    }

    /// This is durable. Whoever knows its id may fetch it: only members of the log are told that.
    fn hold(&mut self, saved: Saved, list: Option<List>) {
        self.notes.entry(saved.name.clone()).or_default();
        self.origins.remove(&saved.name);
        self.remaking.remove(&saved.name);
        let is_left = |(wish, _): &(Wish, _)| wish.name == saved.name && !wish.is_granted_by(&saved);
        let is_wished = self.shelf.wishes().iter().any(is_left);
        self.shelf.call_for(&saved.name, is_wished);
        let list = list.map(Arc::new);
        self.lists.insert(saved.name.clone(), list.clone().unwrap_or_default());
        let giving = list.map(|list| {
            let (store, port, tells, saved) =
                (self.store.clone(), self.port.clone(), self.tells.clone(), saved.clone());
            let events = port.subscribe(EVENTS);
            let on = On { port: port.clone(), shelf: events.number() };
            port.tell(Command::ShareUrgently { shelf: on.shelf, blob: list.id(), count: list.count() });
            let task = self.store.spawn(async move {
                if store.give(&saved, &list, &port, &events).await {
                    _ = tells.try_send(News::Damaged(saved));
                }
            });
            Running { _worker: task, on }
        });
        self.held.insert(saved.name.clone(), (saved, giving));
    }

    /// The same for what takes the place of another.
    async fn replace(&mut self, saved: Saved, list: Option<List>) {
        self.spares.extend(self.held(&saved.name).cloned());
        self.hold(saved, list);
        self.refused(false);
        self.give_up_spares();
        self.say();
        self.remove_replaced().await;
    }

    async fn remove_replaced(&mut self) {
        for old in mem::take(&mut self.replaced) {
            let (file, held) = (self.store.file(&old), self.held(&old.name));
            if held.is_some_and(|held| self.store.file(held) == file) {
                continue;
            }
            // Without that file only a damaged one says at the next start that its fold is needed.
            let empty = Saved::empty(&old.name);
            let is_noted = held != Some(&empty) || self.store.write(&empty, Vec::new()).await.is_ok();
            if !is_noted || !self.store.is_removed(file).await {
                self.replaced.insert(old);
            }
        }
    }

    /// The disk has refused this snapshot. Its file may have got its name all the same.
    async fn discard(&mut self, saved: Saved) {
        let file = self.store.file(&saved);
        let is_held = self.held(&saved.name).is_some_and(|held| self.store.file(held) == file);
        if !is_held && !self.store.is_removed(file).await {
            self.replaced.insert(saved);
        }
    }

    /// A snapshot is damaged. The fold is still needed, so it is fetched again, or made anew.
    async fn lose(&mut self, saved: Saved) {
        tracing::warn!(fold = %saved.name, "a snapshot is damaged or gone, and is fetched from other members");
        self.hold(Saved::empty(&saved.name), None);
        if self.shelf.every.is_some() {
            self.shelf.call_for(&saved.name, true);
        }
        // No fold here can make one that is ahead of the records, and a recovery would go on behind it.
        if self.shelf.makes(&saved.name) && saved.covers() <= self.group.end() {
            self.remaking.insert(saved.name.clone(), (saved.clone(), rt::now() + REMAKE));
        }
        self.replaced.insert(saved);
        self.remove_replaced().await;
    }

    async fn heard(&mut self, news: News) {
        match news {
            News::Fetched(saved, list) => {
                // One that was given up may be of the log before a recovery.
                if self.fetching.get(&saved.name).is_none_or(|(fetched, _)| *fetched != saved) {
                    return;
                }
                self.fetching.remove(&saved.name);
                if list.is_none() && !self.is_refused {
                    return self.group.stalled(saved);
                }
                if list.is_none() || !self.is_wanted(&saved) {
                    return;
                }
                match self.store.keep(&saved).await {
                    Ok(()) => {
                        self.parts.remove(&saved.name);
                        let name = saved.name.clone();
                        self.replace(saved, list).await;
                        self.outdo(&name).await;
                    }
                    Err(why) => {
                        tracing::warn!(fold = %saved.name, %why, "a snapshot cannot be kept now");
                        self.refused(true);
                        self.retried.insert(saved.name.clone());
                        self.discard(saved).await;
                        rt::sleep(AGAIN).await;
                    }
                }
            }
            News::Refused(name) => {
                self.refused(true);
                self.retried.insert(name);
            }
            News::InVain(name) => _ = self.in_vain.insert(name, rt::now()),
            News::Damaged(saved) if self.held(&saved.name) == Some(&saved) => {
                self.lose(saved).await;
                self.say();
            }
            News::Damaged(_) => {}
            // As if they had been closed: what is held here protects what they need.
            News::Started => self.notes.keys().for_each(|name| self.shelf.release(name)),
            // The disk of the only member that offers it may hang, or be unable to read.
            News::Stalled(saved) => self.group.stalled(saved),
        }
    }

    async fn asked(&mut self, ask: Ask) {
        match ask {
            Ask::Note(name, _, refused) if !self.has_place(&name) => _ = refused.try_send(Unnoted::NoPlace),
            Ask::Note(name, note, refused) => {
                if let Err(why) = self.take_note(&name, note).await {
                    _ = refused.try_send(Unnoted::Disk(why));
                }
            }
            Ask::Knows(name, answer) => _ = answer.try_send(self.knows(&name).await),
            Ask::Recover(_, done) if done.is_closed() => {}
            Ask::Recover(log, done) => {
                if let Err(why) = Box::pin(self.recover(log, &done)).await {
                    _ = done.try_send(why);
                }
            }
            Ask::Align(end) => Box::pin(self.align(end)).await,
            Ask::Flush(done) => drop(done),
            Ask::Load(name, lacks, answer) => self.loads.push(Load::new(name, lacks, answer)),
            Ask::Newer(name, lacks, version, answer) => {
                self.loads.push(Load::newer(name, lacks, version, answer))
            }
            Ask::Make(wish, answer) if Saved::is_name(&wish.name) => {
                self.yield_to(&wish);
                let name = wish.name.clone();
                self.shelf.wishes().push((wish, answer));
                self.grant();
                self.call_again(&name);
            }
            Ask::Make(..) => {}
            Ask::State(name, member, part, answer) => drop(rt::spawn(states::fetch(
                self.mesh.clone(),
                self.group.clone(),
                member,
                name,
                part,
                answer,
            ))),
            Ask::Head(name, answer) => {
                if let Some(Origin { version, progress }) = self.origin(&name).await {
                    _ = answer.try_send(Snapshot {
                        log: 0,
                        progress: progress.clone(),
                        state: vec![*version],
                    });
                }
            }
            Ask::Compare(name) => drop(rt::spawn(after_update(self.mesh.clone(), self.group.clone(), name))),
            Ask::Older(name, version, answer) => {
                let (mesh, shelf, order) =
                    (self.mesh.clone(), self.shelf.clone(), Order::Older(name, version));
                drop(rt::spawn(async move {
                    if ask_all(&mesh, &shelf, &order).await.iter().any(|(_, gives)| *gives) {
                        _ = answer.try_send(());
                    }
                }));
            }
            Ask::Gives(name, version, answer) => {
                if self.shelf.can_give(&name, version) {
                    _ = answer.try_send(());
                    let is_held = self.origin(&name).await.is_some_and(|it| it.version == version);
                    if !is_held || self.group.newer_elsewhere(&name).is_some() {
                        self.inquire(&name, version);
                    }
                }
            }
            Ask::Piece(.., answer) if answer.is_closed() => {}
            Ask::Piece(name, bytes, answer) => {
                let held = self.held(&name).filter(|held| held.covers() > 0).cloned();
                let Some(saved @ Saved { form: Form::Blob { id, .. }, .. }) = held else { return };
                let list = self.lists.get(&name).cloned().unwrap_or_default();
                match self.store.piece(&saved, &list, bytes).await {
                    Ok(None) => self.heard(News::Damaged(saved)).await,
                    piece => _ = answer.try_send((id, piece.ok().flatten())),
                }
            }
            // Its opening was given up, and the program may have forgotten it since.
            Ask::Offer(name, ..) if !self.notes.contains_key(&name) && !self.shelf.is_open(&name) => {}
            Ask::Offer(name, snapshot, is_awaited, done) => {
                let progress = snapshot.progress.clone();
                let is_reached = |wish: &Wish| wish.name == name && wish.through() <= progress.through();
                let lost = Losses::of(&progress);
                let wished = Vec::from_iter(
                    self.shelf
                        .wishes()
                        .iter()
                        .filter(|(wish, _)| is_reached(wish))
                        .map(|(wish, _)| wish.is_met(&lost)),
                );
                let is_whole = wished.contains(&true);
                // One that is short may take the place of that of a member which has the record.
                let is_usual = wished.is_empty() && self.shelf.every.is_some();
                let is_lent = self.group.lends() && self.held(&name).is_some_and(|held| held.covers() > 0);
                // An update may be waited for, or its end; and there is only one such snapshot.
                let version = Origin::of(&snapshot).version;
                let is_lent = is_lent
                    && (net_proto::planted!(UpdateHeldBack)
                        || self.origin(&name).await.is_none_or(|held| held.version == version));
                let mut is_refused = false;
                if is_awaited || is_whole || is_usual && !is_lent {
                    if let Err(why) = self.pass_on(name.clone(), snapshot, is_whole).await {
                        tracing::warn!(fold = %name, %why, "there is no new snapshot for others");
                        _ = done.try_send(());
                        is_refused = !net_proto::planted!(RefusalMeansNo);
                    }
                } else if is_usual {
                    _ = done.try_send(());
                }
                self.grant();
                // The next one would do no better, unless the disk takes that.
                for (_, answer) in self.shelf.wishes().extract_if(.., |(wish, _)| is_reached(wish)) {
                    _ = answer.try_send(if is_refused { Made::NotNow } else { Made::No });
                }
                self.call_again(&name);
            }
        }
    }

    /// Holds a snapshot of this node's fold, if that is better. `Err`: the disk has refused it.
    async fn pass_on(&mut self, name: String, snapshot: Snapshot, is_wished: bool) -> Result<(), StateError> {
        let (through, origin) = (snapshot.progress.through(), Origin::of(&snapshot));
        let Some((bytes, list)) = encode(snapshot).await else { return Ok(()) };
        if is_wished {
            self.bring_back(&name).await?;
        }
        let verdict = self.inquiries.get(&name).and_then(|it| it.verdict(origin.version));
        if verdict != Some(false) {
            self.inquiries.remove(&name);
        }
        self.shelf.programs().set_short(&name, false);
        let is_taken_back = verdict == Some(true);
        let Some(version) = self.rank(&name, &origin, is_taken_back).await else { return Ok(()) };
        let Some(version) = self.rank_among_others(&name, &origin, version, is_taken_back).await else {
            return Ok(());
        };
        let saved = Saved { through, form: Form::Blob { version, id: list.id() }, ..Saved::empty(&name) };
        if !self.is_better(&saved) {
            self.break_tie(&name, &origin);
            return Ok(());
        }
        if net_proto::planted!(SnapshotGoesFirst)
            && let Some(old) = self.held(&saved.name)
        {
            self.store.remove(self.store.file(old)).await;
        }
        if let Err(why) = self.store.write(&saved, bytes).await {
            self.discard(saved).await;
            return Err(why);
        }
        self.replace(saved, Some(list)).await;
        self.origins.insert(name, origin);
        Ok(())
    }

    /// Members choose between two snapshots of one position by their ids. If a shorter one has won, a record that no reader sees lets the next one go further.
    fn break_tie(&self, name: &str, new: &Origin) {
        let is_tied =
            |held: &&Origin| (held.version, held.progress.through()) == (new.version, new.progress.through());
        let held = self.origins.get(name).filter(is_tied).filter(|_| !net_proto::planted!(TieByHash));
        if held.is_some_and(|held| new.progress.surpasses(&held.progress)) {
            let (shelf, name) = (self.shelf.clone(), name.to_string());
            drop(rt::spawn(async move { shelf.group.barrier().await.map(|_| shelf.call_for(&name, true)) }));
        }
    }

    /// Answers the wishes for which no snapshot is to be made now. A fold that waits for records itself says no, and so does a copy: else two
    /// could wait for each other.
    fn grant(&self) {
        if self.shelf.wishes().is_empty() {
            return;
        }
        let reached = self.group.log().map_or(0, |log| log.reached());
        let is_waiting = matches!(self.group.status().stall(), Some(Stall::Starved | Stall::Joining));
        self.shelf.wishes().retain(|(wish, answer)| {
            let waits = |load: &Load| load.name == wish.name && load.refuses(wish);
            // Its snapshot would be of no use, and might overtake one that is.
            let is_as_old = |it: Outdated| self.shelf.programs().version(&wish.name) <= Some(it.version);
            let made = match self.held(&wish.name) {
                Some(held) if wish.is_granted_by(held) => Made::Yes,
                _ if wish.outdated.is_some_and(is_as_old) => Made::No,
                _ if !wish.is_met(&self.shelf.losses(&wish.name)) || self.loads.iter().any(waits) => Made::No,
                _ if wish.through() <= reached => return true,
                _ if is_waiting || net_proto::planted!(LagMeansNo) => Made::No,
                _ => Made::NotNow,
            };
            _ = answer.try_send(made);
            false
        });
    }

    /// Has a fold make a snapshot if the one that was fetched is of an older program. Its first one may be on its way, and end before that.
    async fn outdo(&mut self, name: &str) {
        let version = self.shelf.programs().version(name);
        if self.shelf.makes(name)
            && !net_proto::planted!(UpdateOvertaken)
            && self.origin(name).await.is_none_or(|held| Some(held.version) < version)
        {
            self.shelf.call_for(name, true);
        }
    }

    /// Has a fold make a snapshot if one is still wished.
    fn call_again(&self, name: &str) {
        if self.shelf.is_wished(name) {
            self.shelf.call_for(name, true);
        }
    }

    /// Which program made the snapshot that is held. `None`: there is none, or it cannot be read.
    async fn origin(&mut self, name: &str) -> Option<&Origin> {
        self.read_origin(name).await.ok()?
    }

    /// The same, with an error if the disk does not give it now.
    async fn read_origin(&mut self, name: &str) -> Result<Option<&Origin>, StateError> {
        let Some(saved) = self.held(name).filter(|it| matches!(it.form, Form::Blob { .. })).cloned() else {
            return Ok(None);
        };
        if !self.origins.contains_key(name) {
            let Some((snapshot, _)) = self.store.load(&saved).await? else {
                self.lose(saved).await;
                self.say();
                return Ok(None);
            };
            self.origins.insert(name.into(), Origin::of(&snapshot));
        }
        Ok(self.origins.get(name))
    }

    /// The [rank](super::versions) for a snapshot of this node's fold. `None`: it is not passed on.
    async fn rank(&mut self, name: &str, new: &Origin, is_taken_back: bool) -> Option<u8> {
        let Some(saved) = self.held(name).cloned() else { return Some(new.version) };
        let Form::Blob { version: rank, .. } = saved.form else { return Some(new.version) };
        let Some(held) = self.origin(name).await else { return Some(new.version) };
        let rank = held.rank_of(new, rank);
        if new.version >= held.version {
            return Some(rank);
        }
        // Who takes an update back wants the refusals of the older `apply`.
        if new.lacks(Some(held)).is_unread() {
            let held = held.version;
            if self.shelf.programs().has_skipped(rt::now(), name) {
                tracing::warn!(
                    fold = %name, version = new.version, held,
                    "this program skips records, so the log is trimmed only behind snapshots of a newer version: update it, or raise its fold's `VERSION` above that"
                );
            }
            return None;
        }
        if !is_taken_back {
            self.inquire(name, new.version);
            return None;
        }
        tracing::info!(fold = %name, version = new.version, "an update counts as taken back");
        // At the same position their ids would decide.
        Some(rank.saturating_add(u8::from(new.progress.through() == saved.through)))
    }

    /// The same once more, for a snapshot that has this `rank` by what is held here: another member may hold one of a newer program.
    async fn rank_among_others(
        &mut self,
        name: &str,
        new: &Origin,
        rank: u8,
        is_taken_back: bool,
    ) -> Option<u8> {
        // While the copy tells of a damaged one of a newer program as its own, it names none of those that others hold.
        if self.remaking.get(name).is_some_and(|(damaged, _)| damaged.rank() > rank) {
            self.remaking.remove(name);
            self.say();
            self.group.offers_now().await.ok()?;
        }
        let Some(newer) = self.group.newer_elsewhere(name).filter(|newer| newer.rank() > rank) else {
            return Some(rank);
        };
        let lack = new.lacks(self.origins.get(name));
        if lack.is_unread() {
            if self.shelf.programs().has_skipped(rt::now(), name) {
                tracing::warn!(
                    fold = %name, version = new.version, newer = newer.rank(),
                    "this program skips records, so the log keeps them for a member with a newer version: update it, or raise its fold's `VERSION` above that"
                );
            }
            return None;
        }
        // The newer program may not refuse the same records.
        let meanwhile = (!lack.has_refused).then_some(rank);
        // That snapshot may be all that is left of those records.
        if new.lacks(None).is_unread() {
            if self.shelf.programs().has_skipped(rt::now(), name) {
                tracing::warn!(
                    fold = %name, version = new.version, newer = newer.rank(),
                    "this program has skipped records, so a member with the snapshot of a newer version trims nothing: open the fold there, or raise its `VERSION` above that"
                );
            }
            return meanwhile;
        }
        if !is_taken_back {
            self.inquire(name, new.version);
            return meanwhile;
        }
        tracing::info!(fold = %name, version = new.version, "an update counts as taken back");
        Some(newer.rank())
    }

    fn inquire(&mut self, name: &str, version: u8) {
        if self.inquiries.get(name).and_then(|it| it.verdict(version)).is_none() {
            self.inquiries.insert(name.into(), Inquiry::begin(&self.mesh, &self.shelf, name, version));
        }
    }

    /// Does what follows from what is held, offered and asked for. `Err`: some of it is left.
    async fn settle(&mut self) -> Result<(), StateError> {
        if !self.spares.is_empty() {
            // One that cannot be read stays, and is tried again.
            _ = Box::pin(self.settle_spares()).await;
        }
        let offers: Offers =
            self.offers.clone().into_iter().filter(|(saved, _)| self.is_wanted(saved)).collect();
        // A fetch goes on as long as it can, also if there is something better by now.
        self.fetching.retain(|_, (saved, _)| offers.contains_key(saved));
        let best: BTreeMap<&String, &Saved> = offers.keys().map(|saved| (&saved.name, saved)).collect();
        let mut unnoted = Vec::new();
        for (name, saved) in best {
            // A fetch can take long, and those who know of the fold may be away before it ends. But notes must not make a majority
            // for a new one: it may begin behind records that are gone, and only its snapshot says so.
            if self.held(name).is_none() && self.group.status().folds.contains(name) {
                unnoted.push(name);
            }
            match (self.fetching.get(name), saved.form) {
                (Some((saved, running)), _) => {
                    let from = offers.get(saved).cloned().unwrap_or_default();
                    self.port.tell(Command::From { shelf: running.on.shelf, from });
                }
                (None, Form::Blob { id, .. }) => {
                    self.fetch(saved, id, offers.get(saved).cloned().unwrap_or_default())
                }
                (None, Form::Empty) => {}
            }
        }
        self.remove_replaced().await;
        self.remove_parts().await;
        let answered = self.answer().await;
        self.take_due_notes().await?;
        for name in unnoted {
            self.take_note(name, Note::default()).await?;
        }
        self.make_up();
        answered
    }

    /// Gives the room back of fetches that were overtaken, as by this node's own fold. No other one may ever come.
    async fn remove_parts(&mut self) {
        for (name, saved) in mem::take(&mut self.parts) {
            let is_better = |held: &Saved| held.through >= saved.through && !saved.replaces(held);
            let is_overtaken = !self.fetching.contains_key(&name)
                && (self.held(&name).is_some_and(is_better) || self.is_forgotten(&name));
            if !is_overtaken || !self.store.is_removed(self.store.part(&name, true)).await {
                self.parts.insert(name, saved);
            }
        }
    }

    fn fetch(&mut self, saved: &Saved, blob: BlobId, from: Vec<EntityId>) {
        let is_retry = self.retried.remove(&saved.name);
        // There may be room by now, and then this may need others to wait.
        self.refused(false);
        let (store, port, tells, wanted) =
            (self.store.clone(), self.port.clone(), self.tells.clone(), saved.clone());
        let (events, group) = (port.subscribe(EVENTS), self.group.clone());
        let on = On { port: port.clone(), shelf: events.number() };
        port.tell(Command::FetchUrgently { shelf: on.shelf, blob, from });
        let task = self.store.spawn(async move {
            let has_moved = AtomicBool::new(false);
            let taking = store.take(&wanted, &port, &events, &has_moved, is_retry, || group.fetched());
            let taken = rt::first(taking, watch(&wanted, &has_moved, &tells)).await;
            let taken = taken.unwrap_or_else(|never| match never {});
            let list = taken.inspect_err(|why| {
                tracing::warn!(fold = %wanted.name, %why, "a snapshot cannot be fetched now");
                _ = tells.try_send(News::Refused(wanted.name.clone()));
            });
            let list = list.ok().flatten();
            if list.is_none() {
                rt::sleep(AGAIN).await;
            }
            _ = tells.try_send(News::Fetched(wanted, list));
        });
        self.parts.insert(saved.name.clone(), saved.clone());
        self.fetching.insert(saved.name.clone(), (saved.clone(), Running { _worker: task, on }));
    }
}
