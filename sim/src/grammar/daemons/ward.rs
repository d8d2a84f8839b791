//! A second durable daemon goes from host to host, and the reference, its creator, forces it: back to a host that has just given it away, or to
//! itself with an image that it has kept, whether the owner is gone or not. A force loses steps, so the counter is spared that.
//!
//! Whoever has it tells it something, and reads from the image that this is committed, and in which epoch. It has a timer, and is forked.

use net_proto::codec::Wire;
use net_proto::daemon::Image;
use net_proto::time::Duration;
use net_sdk::daemon::{Cx, Daemon, DaemonError, Event, Host, Hosted};
use net_sdk::{Mesh, rt};
use net_shell::log::record_value;
use serde::{Deserialize, Serialize};

use super::HEALED;
use super::reigns::{Last, Reigns, Step};
use super::truth::{FORCED, Truth, Verdict};
use crate::checkers::Broken;
use crate::fleet::Seat;
use crate::grammar::work::ms;
use crate::keyed::Rng;
use crate::run::Failure;
use crate::sometimes;
use crate::world::World;

pub(super) const NAME: &str = "ward";
/// Between two rings of its timer.
const TICK: Duration = ms(700);
/// In this time a timer has rung, and that was seen. Clocks differ by up to hours.
const RINGS: Duration = Duration::from_secs(30);
/// In this time a host that answers has heard of a force, and it was seen that its copy has ended.
const HEARS: Duration = Duration::from_secs(10);

#[derive(Default, Serialize, Deserialize)]
struct Ward {
    /// How often it was told a number, and the last one.
    told: u64,
    number: u64,
    rings: u64,
}

impl Daemon for Ward {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        if matches!(event, Event::Rang(_)) {
            self.rings += 1;
        } else {
            (self.told, self.number) = (self.told + 1, event.json().unwrap_or(0));
        }
        if matches!(event, Event::Rang(_)) || self.told == 1 {
            cx.ring("tick", TICK);
        }
    }
}

/// The last step that an image has.
fn last_step(image: &[u8]) -> Step {
    let image = Image::decode_exact(image).unwrap_or_default();
    let Ward { told, number, rings } = record_value(Ward::VERSION, 0, &image.state).unwrap_or_default();
    Step { epoch: image.epoch, told, number, rings }
}

/// Begins the part that one life of a machine has in it.
pub(super) async fn begin(truth: &Truth, seat: &Seat, mesh: &Mesh, rng: Rng) -> Result<(), DaemonError> {
    let keeper = Keeper { truth: truth.clone(), seat: seat.clone(), rng };
    if seat.node() == 0 {
        let born = mesh.host::<Ward>(NAME).durable().spawn().await?;
        drop(rt::spawn(Box::pin(keeper.operates(mesh.clone(), born))));
    } else {
        let host = mesh.hosts::<Ward>().await?;
        drop(rt::spawn(Box::pin(keeper.hosts(host))));
    }
    Ok(())
}

/// When all is healed and no host moves it any more, one copy is left, whose timer rings. Then that is overruled, too.
pub(super) fn ends(world: &mut World, truth: &Truth) -> Result<(), Failure> {
    let before = truth.book().reigns.numbers;
    world.eventually(HEALED, "force: that one copy is left, of the highest reign", |_| {
        let book = truth.book();
        matches!(book.reigns.copies()[..], [node] if node > 0) && book.reigns.goes_on_behind(before)
    })?;
    let before = truth.book().reigns.rung;
    world.eventually(RINGS, "timer: that it rings", |_| truth.book().reigns.rung > before)?;
    truth.book().reigns.last = Last::Wanted;
    world.eventually(HEALED, "force: that it can be forced", |_| truth.book().reigns.last == Last::Done)?;
    world.eventually(HEARS, "force: that the overruled copy ends", |_| truth.book().reigns.copies() == [0])
}

struct Keeper {
    truth: Truth,
    seat: Seat,
    rng: Rng,
}

impl Keeper {
    fn with<T>(&self, does: impl FnOnce(&mut Reigns) -> T) -> T {
        does(&mut self.truth.book().reigns)
    }

    fn judge(&self, verdict: Verdict) {
        if let Err(what) = verdict {
            self.truth.book().broken.get_or_insert(Broken::at(self.seat.node(), what));
            self.seat.note("broken", 0);
        }
    }

    fn is_over(&self) -> bool {
        self.truth.book().is_over
    }

    async fn hosts(mut self, host: Host) {
        loop {
            rt::sleep(ms(self.rng.range(50, 900))).await;
            let here = host.daemons().pop();
            self.with(|reigns| reigns.has(self.seat.node(), here.is_some()));
            let Some(ward) = here else { continue };
            let Some(image) = self.tends(&ward).await else { continue };
            if !self.is_over() {
                if self.rng.chance(200_000) {
                    self.forks(&ward, last_step(&image)).await;
                }
                self.passes_on(&ward).await;
            }
        }
    }

    async fn operates(mut self, mesh: Mesh, born: Hosted) {
        let (daemon, mut kept) = (mesh.daemon(born.id()), Vec::new());
        let mut own = Some(born);
        loop {
            // Its name has to be free for the next force.
            own = own.filter(Hosted::is_here);
            self.with(|reigns| reigns.has(0, own.is_some()));
            rt::sleep(ms(self.rng.range(50, 900))).await;
            let last = self.with(|reigns| reigns.last);
            if let Some(ward) = &own {
                let Some(image) = self.tends(ward).await else { continue };
                kept = image;
                if last != Last::Done {
                    self.passes_on(ward).await;
                }
            } else if last == Last::Wanted || !self.is_over() {
                // This forces it back if it is on its way.
                let runs = daemon.force().await.is_ok();
                let overrules = if last == Last::Wanted { runs } else { !runs || self.rng.chance(250_000) };
                if overrules {
                    let like = mesh.host::<Ward>(NAME).durable().starting_from(kept.clone());
                    own = like.force(&daemon).await.ok();
                    sometimes!(FORCED, own.is_some());
                    if last == Last::Wanted && own.is_some() {
                        self.with(|reigns| reigns.last = Last::Done);
                    }
                }
            }
        }
    }

    /// Has it make a step. Answers the image with that, unless it ends here before, or the disk takes its time.
    async fn tends(&self, ward: &Hosted) -> Option<Vec<u8>> {
        let number = self.with(Reigns::next_number);
        ward.tell(&number).await.ok()?;
        for _ in 0..100 {
            rt::sleep(ms(20)).await;
            let image: Vec<u8> = ward.image().ok().filter(|_| ward.is_here())?.into();
            let step = last_step(&image);
            if step.number == number {
                self.judge(self.with(|reigns| reigns.commits(self.seat.node(), step)));
                return Some(image);
            }
        }
        None
    }

    /// That may fail, as the daemon may be overruled at any time.
    async fn passes_on(&mut self, ward: &Hosted) {
        let ids = self.truth.book().ids.clone();
        let to = self.rng.range(1, ids.len() as u64 - 1) as usize;
        _ = ward.move_to(ids[to]).await;
    }

    /// The same holds here.
    async fn forks(&self, ward: &Hosted, parent: Step) {
        let Ok(like) = ward.fork::<Ward>(format!("fork/{}", parent.number)).await else { return };
        let Ok(fork) = like.spawn().await else { return };
        let Ok(image) = fork.image() else { return };
        let step = last_step(&image);
        if (step.told, step.number) != (parent.told, parent.number) {
            self.judge(Err(format!("fork: it begins behind {step:?}, and its parent is behind {parent:?}")));
        }
    }
}
