//! What a member does by the terms of the daemon: it serves that, and runs it while it leads the log.

use std::collections::VecDeque;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use net_proto::bus::MAX_EVENT;
use net_proto::daemon::{Cell, Image};
use net_proto::mesh::index::{Capabilities, caps};
use net_proto::standby::{self, Ledger};

use super::cede::{Ceding, Denials, PASSES, YIELDS};
use super::front::Front;
use super::terms::{Edition, change_patron, is_refusal};
use super::voters::{fit_to_lead, has_say, seek_newer, with_spare};
use crate::daemon::book::{Pen, of_log};
use crate::daemon::clock::{self, Clock};
use crate::daemon::life::Claim;
use crate::daemon::member::{AROUND, Member};
use crate::daemon::shared::Shared;
use crate::daemon::tags::announce;
use crate::daemon::task::{Task, read_state, revive};
use crate::daemon::{Daemon, DaemonError, Event, Result, recruit};
use crate::log::LogError;
use crate::rt;

/// A leader whose record did not count takes over again after so long, if it still leads.
const PAUSE: Duration = Duration::from_millis(100);
/// A leader that has not taken the daemon over after so long is asked for the lead.
const IDLE: Duration = Duration::from_secs(10);
/// A member that cannot adopt the terms tries again after so long.
const ASIDE: Duration = Duration::from_secs(2);
/// A spare takes a vote when nobody has run the daemon for so long: voters that stand aside have passed the lead round by then.
const VACANT: Duration = Duration::from_secs(20);

/// Serves the daemon by its newest terms, and runs it whenever this node leads. It ends only with an error.
pub(super) async fn run<D: Daemon>(
    member: &Arc<Member>,
    front: Front,
    first: &Image,
    claim: &Claim,
) -> Result<()> {
    let last = member.book.read().await?.head().map_or(first.time, |head| head.time);
    let heard = Heard { time: last.into(), clock: Clock::default() };
    // How old that image is, only the time of day can tell.
    heard.clock.set(rt::now(), clock::wall(&*member.mesh.inner.runtime).max(last));
    let (Ok(ended) | Err(ended)) =
        rt::first(heard.follow(member), serve::<D>(member, front, first, claim, &heard)).await;
    ended
}

async fn serve<D: Daemon>(
    member: &Arc<Member>,
    mut front: Front,
    first: &Image,
    claim: &Claim,
    heard: &Heard,
) -> Result<()> {
    let mut refused = None;
    loop {
        let edition = Edition::of(member).await?;
        let (number, adopted) = (edition.number, Box::pin(edition.adopt(member, &mut front)).await);
        let renewed = || member.book.until(move |ledger| (ledger.edition() != number).then_some(()));
        let why = match adopted {
            Ok(()) => {
                refused = None;
                let serves = rt::first(recruit::keep_right(member), front.run(member));
                let mut task = None;
                let leads = Box::pin(lead::<D>(member, number, first, claim, heard, &mut task));
                let ended = rt::first(renewed(), rt::first(Box::pin(serves), leads)).await;
                resign(&mut task);
                let (Ok(ended) | Err(Ok(Ok(ended) | Err(ended)) | Err(ended))) = ended;
                match ended {
                    Ok(()) => continue,
                    Err(why @ DaemonError::Halted(_)) if !member.is_recruit => why,
                    Err(why @ DaemonError::Halted(_)) => {
                        if Box::pin(change_patron(member)).await? {
                            continue;
                        }
                        // A recruit that only stood still would go on serving what the other members write into the log.
                        return Err(why);
                    }
                    Err(why) => return Err(why),
                }
            }
            Err(why) if is_refusal(&why) => why,
            Err(why) => return Err(why),
        };
        front = Front::default();
        if refused.replace(number) != Some(number) {
            tracing::error!(daemon = %member.name, %why, "this node cannot go by the settings of a daemon, and only keeps its vote");
        }
        match rt::timeout(ASIDE, renewed()).await {
            Ok(renewed) => renewed?,
            Err(rt::Elapsed) => hand_over(member, "it cannot go by its settings").await,
        }
    }
}

/// The daemon's clock, as a member follows it: so one that takes over knows how long its timers have to go, whatever its own clock says.
struct Heard {
    /// That of the last image with timers,
    time: AtomicU64,
    /// from which this has run since the ledger got it.
    clock: Clock,
}

impl Heard {
    /// It ends only with an error.
    async fn follow(&self, member: &Member) -> Result<()> {
        loop {
            let last = self.time.load(Ordering::Relaxed);
            let next = move |ledger: &Ledger| Some(ledger.time()).filter(|time| ![0, last].contains(time));
            let time = member.book.until(next).await?;
            self.time.store(time, Ordering::Relaxed);
            self.clock.set(rt::now(), time);
        }
    }

    /// What the clock of an image says by now. One that was not heard of has only just come.
    fn time_of(&self, image: &Image) -> u64 {
        if self.time.load(Ordering::Relaxed) == image.time { self.clock.read(rt::now()) } else { image.time }
    }
}

/// Ends the task of a reign that is over, if there is one.
fn resign<D: Daemon>(task: &mut Option<Task<D>>) {
    if let Some(task) = task.take() {
        task.resign();
    }
}

/// Runs the daemon whenever this node leads, by the terms of this edition. It ends only with an error. Who drops the future has to
/// [`resign`] with the `task`.
async fn lead<D: Daemon>(
    member: &Member,
    edition: u64,
    first: &Image,
    claim: &Claim,
    heard: &Heard,
    task: &mut Option<Task<D>>,
) -> Result<()> {
    let (me, mut passes, mut ceding) = (Some(member.mesh.id()), Passes::default(), Ceding::default());
    let mut promises = recruit::Promises::new();
    loop {
        member.book.until(|ledger| (!ledger.is_stopped()).then_some(())).await?;
        let elected = member.until(move |status| status.leader == me);
        let follows = rt::first(step_in::<D>(member), relieve::<D>(member));
        let term = match rt::first(elected, Box::pin(follows)).await {
            Ok(status) => status?.term,
            Err(Ok(ended) | Err(ended)) => return ended,
        };
        if member.mesh.inner.hosts.hangs(D::kind()) {
            let epoch = member.book.read().await?.leader().map(|(epoch, _)| epoch);
            pass_the_lead(member, passes.pause(epoch)).await;
            continue;
        }
        // Before its LEAD: who hands over believes that.
        if Box::pin(is_outgrown::<D>(member)).await? {
            let ledger = member.book.read().await?;
            let (pause, version) = (passes.pause(ledger.leader().map(|(epoch, _)| epoch)), ledger.version());
            drop(ledger);
            // The lead has gone round in vain.
            let seeks = async {
                if let Some(version) = version.filter(|_| pause > PASSES.0) {
                    seek_newer(member, version, &mut promises).await;
                }
                member.until(move |status| status.leader != me).await
            };
            match rt::timeout(pause, Box::pin(seeks)).await {
                Ok(deposed) => _ = deposed?,
                Err(rt::Elapsed) => hand_over(member, "its code is too old for the state").await,
            }
            continue;
        }
        let stopped = member.book.until(|ledger| ledger.is_stopped().then_some(()));
        let deposed = member.until(move |status| (status.leader, status.term) != (me, term));
        // A step that is given up half-way counts, or does not, as the log decides.
        let ended = rt::first(
            rt::first(deposed, stopped),
            Box::pin(reign::<D>(member, (term, edition), first, claim, heard, task, &mut ceding)),
        )
        .await;
        resign(task);
        match ended {
            Ok(Ok(deposed)) => _ = deposed?,
            Ok(Err(stopped)) => stopped?,
            Err(Err(DaemonError::Moved { .. } | DaemonError::Hangs | DaemonError::Log(LogError::Unsure))) => {
                rt::sleep(PAUSE).await
            }
            Err(Err(why @ DaemonError::State { .. })) => {
                // The ledger may have got that state only with the LEAD of this node.
                if !Box::pin(is_outgrown::<D>(member)).await? {
                    return Err(why);
                }
            }
            Err(ended) => return ended,
        }
    }
}

/// Whether newer code has written a state that this cannot read. The member that has that code needs the vote of this one.
async fn is_outgrown<D: Daemon>(member: &Member) -> Result<bool> {
    let ledger = member.book.read().await?;
    let image = ledger.version().filter(|version| *version > D::VERSION).and_then(|_| ledger.image());
    drop(ledger);
    let Some(Image { state, .. }) = image else { return Ok(false) };
    let crews = member.mesh.inner.hosts.crews(D::kind(), D::THREADS);
    let reads = move |name: &str| revive::<D>(name, &state).is_ok();
    Ok(read_state(crews, member.name.as_str().into(), reads).await != Ok(true))
}

/// Whether the code of this node could run the daemon now.
async fn could_run<D: Daemon>(member: &Member) -> Result<bool> {
    Ok(!member.mesh.inner.hosts.hangs(D::kind()) && !Box::pin(is_outgrown::<D>(member)).await?)
}

/// A spare that could run the daemon takes the place of a voter if none of those does. It ends only with an error.
async fn step_in<D: Daemon>(member: &Member) -> Result<()> {
    let me = member.mesh.id();
    loop {
        let status = member.until(move |status| status.leader.is_some() && !has_say(status, me)).await?;
        let term = status.term;
        let ledger = member.book.read().await?;
        let (last, is_vacant) = (ledger.leader(), ledger.is_vacant(term));
        drop(ledger);
        if !is_vacant {
            let vacated = member.book.until(move |ledger| ledger.is_vacant(term).then_some(()));
            match rt::first(member.until(move |status| status.term != term), vacated).await {
                Ok(changed) => _ = changed?,
                Err(vacated) => vacated?,
            }
            continue;
        }
        let taken = member.book.until(move |ledger| (ledger.leader() != last).then_some(()));
        if let Ok(taken) = rt::timeout(VACANT, taken).await {
            taken?;
            continue;
        }
        if !could_run::<D>(member).await? {
            continue;
        }
        // This copy may only be behind.
        let Ok(latest) = member.log.barrier().await else { continue };
        let (ledger, status) = (member.book.through(latest).await?, member.log.status());
        let next = with_spare(&ledger, &status, &[me]);
        let is_needed = ledger.leader() == last && ledger.is_vacant(status.term) && !has_say(&status, me);
        drop(ledger);
        if let Some(next) = next.filter(|_| is_needed) {
            tracing::warn!(daemon = %member.name, "no voter runs a daemon: this spare takes the place of one");
            // The next look shows what came of it.
            _ = rt::timeout(YIELDS, member.log.members(next)).await;
        }
    }
}

/// How long a node whose kind hangs has kept the lead last, and in which epoch the daemon had last been taken over by then.
#[derive(Default)]
struct Passes(Option<(Duration, Option<u64>)>);

impl Passes {
    /// How long it keeps the lead now: twice as long if nobody has run the daemon since.
    fn pause(&mut self, epoch: Option<u64>) -> Duration {
        let in_vain = self.0.filter(|(_, last)| *last == epoch);
        let pause = in_vain.map_or(PASSES.0, |(pause, _)| PASSES.1.min(pause * 2));
        self.0 = Some((pause, epoch));
        pause
    }
}

/// Hands the lead to the next voter by id, so it comes to each in turn, unless a thread is back within the pause. This node keeps its vote.
async fn pass_the_lead(member: &Member, pause: Duration) {
    let (me, until) = (member.mesh.id(), rt::now() + pause);
    while rt::now() < until {
        rt::sleep(PASSES.0).await;
        if !member.mesh.inner.hosts.hangs(&member.kind) || member.log.status().leader != Some(me) {
            return;
        }
    }
    hand_over(member, "four threads of its kind hang").await;
}

/// The same at once, if this node leads.
async fn hand_over(member: &Member, why: &str) {
    let (me, status) = (member.mesh.id(), member.log.status());
    let others = fit_to_lead(&status).into_iter().filter(|node| *node != me);
    let next = others.min_by_key(|node| (*node < me, *node));
    if let Some(next) = next.filter(|_| status.leader == Some(me)) {
        tracing::warn!(daemon = %member.name, %next, "{why}: this node hands a daemon over");
        // The next look shows what came of it.
        _ = rt::timeout(YIELDS, member.log.elect(next)).await;
    }
}

/// Asks for the lead when a node has it that does not run the daemon, as one that has only opened the log. Only who could run it asks: others
/// might take the lead from each other for ever. It ends only with an error.
async fn relieve<D: Daemon>(member: &Member) -> Result<()> {
    let me = member.mesh.id();
    loop {
        let status = member.log.status();
        let follows = status.leader.is_some_and(|leader| leader != me) && status.voters().any(|it| it == me);
        let term = status.term;
        let step = async move { if follows { relieve_in::<D>(member, term).await } else { pending().await } };
        let woken = rt::first(member.log.changed(&status), step).await;
        match woken {
            Ok(changed) => _ = changed.map_err(of_log)?,
            Err(stepped) => stepped?,
        }
    }
}

async fn relieve_in<D: Daemon>(member: &Member, term: u64) -> Result<()> {
    let Member { mesh, log, book, .. } = member;
    book.until(move |ledger| ledger.is_vacant(term).then_some(())).await?;
    let taken = rt::timeout(IDLE, book.until(move |ledger| (!ledger.is_vacant(term)).then_some(()))).await;
    if let Ok(taken) = taken {
        return taken;
    }
    // This copy may only be behind.
    let Ok(last) = log.barrier().await else { return Ok(()) };
    let is_vacant = book.through(last).await?.is_vacant(term);
    if is_vacant && could_run::<D>(member).await? {
        tracing::warn!(daemon = %member.name, "the leader of its log does not run a daemon: this node asks for the lead");
        _ = rt::timeout(YIELDS, log.elect(mesh.id())).await;
    }
    Ok(())
}

/// For as long as this is there, the node shows that it runs the daemon.
struct Shown<'a> {
    member: &'a Member,
    has_tags: bool,
}

impl<'a> Shown<'a> {
    fn new(member: &'a Member, shared: Arc<Shared>, moves: u64, tags: &Capabilities) -> Self {
        member.runs(Some((shared, moves)));
        let shown = Self { member, has_tags: !tags.is_empty() };
        shown.say(tags);
        shown
    }

    fn say(&self, tags: &Capabilities) {
        if self.has_tags {
            announce(&self.member.mesh, &format!("tenant {}", self.member.id), tags);
        }
    }
}

impl Drop for Shown<'_> {
    fn drop(&mut self) {
        self.member.runs(None);
        self.say(&caps());
    }
}

/// Takes the daemon over in this term, and runs it until something fails. Its `task` outlasts the future, with all that waits in it.
async fn reign<D: Daemon>(
    member: &Member,
    (term, edition): (u64, u64),
    first: &Image,
    claim: &Claim,
    heard: &Heard,
    task: &mut Option<Task<D>>,
    ceding: &mut Ceding,
) -> Result<()> {
    let (Member { mesh, book, .. }, adopted) = (member, member.terms());
    let terms = &*adopted;
    let (pen, image) = Pen::take_over(book, mesh.id(), term, first).await?;
    let ledger = book.read().await?;
    let (moves, is_outdated) = (ledger.moves(), ledger.edition() != edition);
    drop(ledger);
    // Terms that come behind the take-over end it. Those that came before it do not.
    if is_outdated {
        return Err(DaemonError::Moved { to: mesh.id() });
    }
    let shared = Shared::new(mesh.rt(), Arc::new(recruit::title(mesh, &member.name, terms)), claim);
    let task = task.insert(Task::new(mesh.clone(), shared.clone(), claim.life.clone(), None));
    task.write_with(pen, terms);
    // Also with terms that this node has signed: who brought them back has chosen the other members, and they get all that it reads.
    task.is_said = member.said(terms.digest()).is_some();
    task.is_guest = member.is_recruit || !task.is_said;
    task.subscribe(terms, &image).await?;
    shared.set_clock(&image, Some(heard.time_of(&image)));
    shared.state().cell = Cell::new(term, image);
    task.begin().await?;
    let _shown = Shown::new(member, shared.clone(), moves, &terms.tags);
    tracing::info!(daemon = %member.name, epoch = term, "this node has taken a daemon over");
    let (denials, denied) = Denials::new(terms);
    match rt::first(work(member, task, denials), Box::pin(ceding.when_deaf(member, denied))).await {
        Ok(held) => held?,
        Err(ended) => return ended,
    }
    ceding.when_held(member).await
}

/// Runs the daemon. `Ok`: it is held, and all waits for other terms or another leader.
async fn work<D: Daemon>(member: &Member, task: &mut Task<D>, mut denials: Denials) -> Result<()> {
    let (book, shared, mut fed) = (&member.book, task.shared.clone(), Fed::default());
    loop {
        if shared.state().is_stalled {
            return Err(DaemonError::Hangs);
        }
        if shared.state().cell.is_held() {
            return Ok(());
        }
        denials.note(&task.sources);
        let ledger = book.read().await?;
        let is_full = fed.feed(&ledger, &mut shared.state().cell, shared.now())?;
        drop(ledger);
        // A cell that is full has work.
        if !task.work().await? && !is_full {
            let through = fed.through;
            let more = book.until(move |ledger| ledger.inputs(through).next().map(drop));
            let (Ok(woken) | Err(woken)) = rt::first(task.wait(None), more).await;
            woken?;
        }
    }
}

/// The inputs that a cell was given. They have one share of it and the channels the rest, so neither keeps the other out.
#[derive(Default)]
struct Fed {
    /// The position of the last one.
    through: u64,
    /// Position and weight of those that are not committed,
    open: VecDeque<(u64, usize)>,
    /// and the sum of that.
    weight: usize,
}

impl Fed {
    /// Gives the cell the next ones. Whether it had no room for some.
    fn feed(&mut self, ledger: &Ledger, cell: &mut Cell<Event>, now: u64) -> Result<bool> {
        let oldest = ledger.inputs(0).next().map_or(u64::MAX, |(position, _)| position);
        while let Some((position, weight)) = self.open.front().copied()
            && position < oldest
        {
            self.open.pop_front();
            self.weight -= weight;
        }
        for (position, input) in ledger.inputs(self.through) {
            let (bytes, len) = (input.bytes.clone(), input.bytes.len());
            let weight = AROUND + len;
            if (self.weight > 0 && self.weight + weight > MAX_EVENT as usize) || !cell.has_room(len) {
                return Ok(true);
            }
            let event = match input.call {
                Some(call) => Event::Called { from: call.from, bytes },
                None => Event::Told(bytes),
            };
            cell.handle_event(now, standby::origin(position), event, len)
                .map_err(|_| DaemonError::Sources)?;
            self.open.push_back((position, weight));
            (self.through, self.weight) = (position, self.weight + weight);
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use net_proto::standby::{Input, MAX_INPUT, Record};

    use super::*;

    #[test]
    fn the_lead_goes_round_ever_more_slowly_until_somebody_runs_the_daemon() {
        let mut passes = Passes::default();
        let pauses = [3, 3, 3, 3, 3, 3, 3, 3, 9, 9].map(|epoch| passes.pause(Some(epoch)).as_secs());
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 64, 1, 2]);
    }

    #[test]
    fn inputs_and_channels_do_not_keep_each_other_out_of_the_cell() {
        let (mut ledger, most) = (Ledger::default(), MAX_EVENT as usize);
        for position in 1..=4 {
            let input = Input { call: None, bytes: vec![7; MAX_INPUT].into() };
            assert_eq!(ledger.handle_record(position, 0, Record::Input(input)), Ok(()));
        }
        for from_channels in [0, 3] {
            let (mut cell, mut fed) = (Cell::new(1, Image::default()), Fed::default());
            for _ in 0..from_channels {
                assert!(cell.handle_told(0, Event::Told(Bytes::new()), most - AROUND).is_ok());
            }
            assert_eq!((fed.feed(&ledger, &mut cell, 0), fed.through), (Ok(true), 1));
            assert_eq!(cell.has_room(2 * most), from_channels == 0);
        }
    }
}
