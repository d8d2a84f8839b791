//! A step: the code of a daemon at some events, on a thread where it may take its time.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use net_proto::authority::covers;
use net_proto::bus::mesh::MAX_NAME;
use net_proto::daemon::{self, Origin, Ran};
use net_proto::standby;
use net_shell::log::sized_record;
use net_shell::runtime::Runtime;
use serde::Serialize;

use super::clock::Clock;
use super::lines::Lines;
use super::{Daemon, Event};
use crate::Refused;
use crate::fold::last_words;

/// A step that said so much ends there.
const MUCH: usize = 1 << 20;
/// What an output counts beside its name and its bytes, as in the outbox of the cell.
const AROUND: usize = 64;
/// The cell looks for that, too, but cannot tell at which event it came about.
const TOO_LONG: &str = "a name has more than 64 bytes";
/// A step reads the clock after each of its first so many events, and then after every so many: it costs more than a small event.
const STRIDE: usize = 16;

/// An answer to a call, as JSON.
pub(super) type Answer = Result<Vec<u8>, Refused>;

/// What a daemon can do about an event. All of it but [`Cx::log`] happens when the step is committed, and nothing if it is not.
///
/// It leads to no node and to no other daemon. So the code of a daemon can publish and answer,
///
/// ```
/// fn handle(cx: &mut net_sdk::daemon::Cx, node: net_sdk::EntityId) {
///     cx.answer(&node);
/// }
/// ```
///
/// but cannot place, move or stop a daemon, itself included, nor find out where daemons run:
///
/// ```compile_fail,E0599
/// fn handle(cx: &mut net_sdk::daemon::Cx, node: net_sdk::EntityId) {
///     cx.move_to(node);
/// }
/// ```
///
/// ```compile_fail,E0599
/// fn handle(cx: &mut net_sdk::daemon::Cx, node: net_sdk::EntityId) {
///     cx.mesh().daemons_of(node);
/// }
/// ```
#[derive(Debug)]
pub struct Cx {
    now: Duration,
    /// The same moment by the clock of its timers.
    time: u64,
    /// Names and patterns under which it may say something.
    publishes: Arc<[String]>,
    ran: Ran,
    /// What it said takes so much of the outbox, and of the answers that a ledger keeps.
    said: usize,
    answer: Option<Answer>,
    /// The first mistake. The event counts as failed.
    mistake: Option<String>,
    progress: Arc<Progress>,
}

impl Cx {
    /// The time since 1970, by the clock of this machine. That may be set, and another one after a move: timers do not go by it.
    pub const fn now(&self) -> Duration {
        self.now
    }

    /// Publishes a value as JSON, under a name that [`Spawning::publishes`](super::Spawning::publishes) covers. Subscribers get it once.
    /// Under any other name the step fails as if it had panicked, and in the end the event is [set aside](super::Hosted::aside). A durable daemon
    /// that has moved since it was spawned, or has a standby, may be [held](super::DaemonError::Held) instead: its code may be newer than its settings.
    pub fn emit(&mut self, name: &str, value: &(impl Serialize + ?Sized)) {
        match serde_json::to_vec(value) {
            Ok(json) => self.emit_bytes(name, json),
            Err(why) => self.fails(format!("a value cannot be written as JSON: {why}")),
        }
    }

    /// The same with bytes as they are, up to 1 MiB.
    pub fn emit_bytes(&mut self, name: &str, bytes: impl Into<Bytes>) {
        // No channel would take it, and once it is committed the daemon cannot get past it.
        if name.is_empty() || name.ends_with('*') {
            return self
                .fails(format!("it emits under `{name}`: give a name that is neither empty nor a pattern"));
        }
        if !self.publishes.iter().any(|names| covers(names, name)) {
            self.progress.lacks_name.store(true, Ordering::Relaxed);
            return self.fails(format!("it does not publish under `{name}`: say so with `publishes`"));
        }
        if name.len() > MAX_NAME {
            return self.fails(TOO_LONG.into());
        }
        let bytes = bytes.into();
        self.said += AROUND + name.len() + bytes.len();
        self.ran.outputs.push((name.into(), bytes));
    }

    /// Sets a timer: the daemon gets [`Event::Rang`] with this name after so long, also if it or its machine restarts meanwhile. One of the same name
    /// is replaced. The name has up to 64 bytes, and a daemon up to 1,024 timers.
    ///
    /// It counts the time that passes, whatever clocks say: also if one is set, and across a move or a take-over. It stands still for the
    /// pause of a move. How long a machine was off, or an [image](super::Hosted::image) was kept, only the time of day can tell: if that is
    /// ahead by then the timer rings so much sooner, and if it is behind that time does not count.
    pub fn ring(&mut self, name: impl Into<String>, after: Duration) {
        let name: String = name.into();
        if name.len() > MAX_NAME {
            return self.fails(TOO_LONG.into());
        }
        let due = self.time.saturating_add(u64::try_from(after.as_micros()).unwrap_or(u64::MAX));
        self.ran.timers.push((name, Some(due)));
    }

    /// Stops a timer, if there is one of this name.
    pub fn unring(&mut self, name: impl Into<String>) {
        self.ran.timers.push((name.into(), None));
    }

    /// Answers [`Event::Called`] with a value as JSON. The caller gets it once what the call did is committed. Of several answers the last
    /// counts.
    pub fn answer(&mut self, value: &(impl Serialize + ?Sized)) {
        match serde_json::to_vec(value) {
            Ok(json) => self.answer = Some(Ok(json)),
            Err(why) => self.fails(format!("an answer cannot be written as JSON: {why}")),
        }
    }

    /// Answers [`Event::Called`] with a no. What the code changed stays changed.
    pub fn refuse(&mut self, why: impl Into<String>) {
        self.answer = Some(Err(Refused::new(why)));
    }

    /// Writes a line for people: [`Hosted::lines`](super::Hosted::lines) and `net daemon logs` show it when the step is over. It is kept also
    /// if the step fails, and is written again when the event comes again. What is beyond 1 KiB is cut off.
    pub fn log(&mut self, line: impl AsRef<str>) {
        let (at, line) = (u64::try_from(self.now.as_micros()).unwrap_or(u64::MAX), line.as_ref());
        self.progress.lines().write(at, line);
    }

    fn fails(&mut self, why: String) {
        self.mistake.get_or_insert(why);
    }
}

/// How far a step is, for who waits for it.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Which event it is at.
    at: AtomicUsize,
    /// How many it has dealt with, once it writes the state behind several that the code got. Else 0.
    behind: AtomicUsize,
    /// At that one it emitted under a name that only other settings would allow.
    lacks_name: AtomicBool,
    /// What it has written. They are here, as a step that hangs gives nothing back.
    lines: Mutex<Lines>,
}

impl Progress {
    pub(super) fn at(&self) -> usize {
        self.at.load(Ordering::Relaxed)
    }

    pub(super) fn behind(&self) -> usize {
        self.behind.load(Ordering::Relaxed)
    }

    pub(super) fn lacks_name(&self) -> bool {
        self.lacks_name.load(Ordering::Relaxed)
    }

    pub(super) fn lines(&self) -> MutexGuard<'_, Lines> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A step to be.
pub(super) struct Step<D> {
    pub(super) value: D,
    /// Bytes of its state so far. The next one has mostly as many, or a few more.
    pub(super) size: usize,
    pub(super) events: Arc<Vec<daemon::Event<Event>>>,
    pub(super) publishes: Arc<[String]>,
    /// After so long it ends with the event that it is at.
    pub(super) slice: Duration,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) clock: Clock,
    pub(super) progress: Arc<Progress>,
}

/// What came of a step.
pub(super) struct Done<D> {
    pub(super) value: D,
    pub(super) ran: Ran,
    /// How many of its events the code got.
    pub(super) heard: u64,
    /// By the number of the call in the cell, or its position in the log of a standby daemon. `None`: it had none.
    pub(super) answers: Vec<(u64, Option<Answer>)>,
}

impl<D: Daemon> Step<D> {
    /// Runs the daemon's code. `Err`: it failed at the event where [`Progress::at`] is, or [behind](Progress::behind) several, and the value is not to be trusted.
    /// Once the step `is_long`, it reads the clock after each event, so that none is blamed for the time of those before it.
    pub(super) fn run(self, is_long: impl Fn() -> bool) -> Result<Done<D>, String> {
        let Self { mut value, size, events, publishes, slice, runtime, clock, progress } = self;
        let begin = runtime.now();
        let (ran, now, time) = (Ran::default(), runtime.wall().unix, clock.read(begin));
        let mut cx = Cx {
            now,
            time,
            publishes,
            ran,
            said: 0,
            answer: None,
            mistake: None,
            progress: progress.clone(),
        };
        let (mut answers, mut heard) = (Vec::new(), 0);
        for (at, event) in events.iter().enumerate() {
            let call = match (&event.from, &event.what) {
                (Origin::Told(number), Some(Event::Called { .. })) => Some(*number),
                (from, Some(Event::Called { .. })) => standby::position(from),
                _ => None,
            };
            let what = match (&event.what, &event.from) {
                (Some(what), _) => what.clone(),
                (None, Origin::Timer(name, _)) => Event::Rang(name.clone()),
                (None, _) => {
                    cx.ran.events = at + 1;
                    continue;
                }
            };
            progress.at.store(at, Ordering::Relaxed);
            heard += 1;
            let handled = catch_unwind(AssertUnwindSafe(|| value.handle(&mut cx, what)));
            handled.map_err(|panic| format!("it panicked: {}", last_words(&*panic)))?;
            if let Some(mistake) = cx.mistake.take() {
                return Err(mistake);
            }
            let answer = cx.answer.take();
            // Its ledger keeps only so many, and callers get theirs from that.
            if call.is_some() && standby::position(&event.from).is_some() {
                cx.said += answer.iter().flatten().map(Vec::len).sum::<usize>();
            }
            answers.extend(call.map(|number| (number, answer)));
            cx.ran.events = at + 1;
            let looks = at < STRIDE || at.is_multiple_of(STRIDE) || is_long();
            if cx.said >= MUCH || looks && runtime.now().since(begin) >= slice {
                break;
            }
        }
        if heard > 1 {
            progress.behind.store(cx.ran.events, Ordering::Relaxed);
        }
        let state =
            catch_unwind(AssertUnwindSafe(|| sized_record(D::VERSION, &value, size + size / 1024 + 8)));
        let state = state.map_err(|panic| format!("its state panicked: {}", last_words(&*panic)))?;
        cx.ran.state = state.map_err(|why| why.to_string())?.into_boxed_slice().into();
        Ok(Done { value, ran: cx.ran, heard, answers })
    }
}

#[cfg(test)]
mod tests {
    use net_proto::daemon::{Cell, Effect, Image};
    use serde::Deserialize;

    use super::*;

    const SLICE: Duration = Duration::from_millis(50);

    /// Its 19th event takes a whole slice.
    #[derive(Default, Serialize, Deserialize)]
    struct Tires(usize);

    impl Daemon for Tires {
        fn handle(&mut self, _: &mut Cx, _: Event) {
            self.0 += 1;
            if self.0 == 19 {
                smol::block_on(smol::Timer::after(SLICE));
            }
        }
    }

    #[test]
    fn a_step_ends_soon_after_its_slice_and_at_once_if_it_is_long() {
        for (is_long, most) in [(false, 2 * STRIDE + 1), (true, 19)] {
            let mut cell = Cell::new(1, Image::default());
            let Some(Effect::Restore(ticket, _)) = cell.poll_effect() else { panic!("it begins so") };
            for _ in 0..100 {
                cell.handle_told(0, Event::Told(Bytes::new()), 0).unwrap();
            }
            cell.handle_restored(0, ticket);
            let Some(Effect::Run(_, events)) = cell.poll_effect() else { panic!("events wait") };
            let runtime: Arc<dyn Runtime> = Arc::new(net_smol::Smol::new());
            let (publishes, clock, progress) = (Arc::default(), Clock::default(), Arc::default());
            let step = Step {
                value: Tires(0),
                size: 0,
                events,
                publishes,
                slice: SLICE / 2,
                runtime,
                clock,
                progress,
            };
            let events = step.run(|| is_long).unwrap().ran.events;
            assert!(events <= most, "{events}");
        }
    }
}
