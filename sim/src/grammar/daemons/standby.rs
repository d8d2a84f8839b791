//! On every third seed the first three machines also keep a counter with a standby, which reads the same numbers. The reference listens to
//! it, calls it, and hands its lead to the other two, where faults meet it.

use net_proto::identity::EntityId;
use net_sdk::call::Ran;
use net_sdk::channel::{Cursor, Item};
use net_sdk::daemon::{Cx, Daemon, DaemonError, Event, Standby};
use net_sdk::{Mesh, rt};
use serde::{Deserialize, Serialize};

use super::HEALED;
use super::truth::{Book, Tallied, Truth, Verdict};
use crate::checkers::Broken;
use crate::fleet::Seat;
use crate::grammar::work::ms;
use crate::run::Failure;
use crate::world::World;

/// Of the daemon and of its channel.
pub(super) const NAME: &str = "tally";
const VOTERS: usize = 3;

/// Says after each number how many it has had, and their sum. Answers a call with how many calls it has had.
#[derive(Default, Serialize, Deserialize)]
struct Tally {
    count: u64,
    sum: u64,
    calls: u64,
}

impl Daemon for Tally {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match event {
            Event::Published(event) => {
                self.count += 1;
                self.sum += event.json::<u64>().unwrap_or(0);
                cx.emit(NAME, &(self.count, self.sum));
            }
            Event::Called { .. } => {
                self.calls += 1;
                cx.answer(&self.calls);
            }
            _ => {}
        }
    }
}

fn is_kept(seed: u64, book: &Book) -> bool {
    seed % 3 == 1 && book.ids.len() >= VOTERS
}

/// Begins the part that one life of a machine has in it, if any.
pub(super) fn begin(seed: u64, truth: &Truth, seat: &Seat, mesh: &Mesh) {
    let book = truth.book();
    if is_kept(seed, &book) && (seat.node() as usize) < VOTERS {
        let voters = book.ids[..VOTERS].to_vec();
        drop(book);
        let member = Member { truth: truth.clone(), seat: seat.clone(), mesh: mesh.clone(), voters };
        drop(rt::spawn(Box::pin(member.live())));
    }
}

/// Runs until it answers a new call, with all of its voters there.
pub(super) fn answers(world: &mut World, seed: u64, truth: &Truth) -> Result<(), Failure> {
    let before = truth.book().standby.answers;
    world.eventually(HEALED, "healed: that the standby is whole and answers", |_| {
        let book = truth.book();
        !is_kept(seed, &book) || (book.standby.answers > before + 1 && book.standby.is_healthy)
    })
}

/// The same when nothing is published any more, and until all of its totals are heard.
pub(super) fn ends(world: &mut World, seed: u64, truth: &Truth) -> Result<(), Failure> {
    answers(world, seed, truth)?;
    world.eventually(HEALED, "standby: that each total is heard", |_| {
        let book = truth.book();
        !is_kept(seed, &book) || book.standby.heard == book.published
    })
}

#[derive(Clone)]
struct Member {
    truth: Truth,
    seat: Seat,
    mesh: Mesh,
    voters: Vec<EntityId>,
}

impl Member {
    fn judge(&self, judge: impl FnOnce(&mut Tallied) -> Verdict) {
        let verdict = judge(&mut self.truth.book().standby);
        if let Err(what) = verdict {
            self.truth.book().broken.get_or_insert(Broken::at(self.seat.node(), what));
            self.seat.note("broken", 0);
        }
    }

    /// It is a member until its machine crashes, or its disk fails.
    async fn live(self) {
        let (Ok(why) | Err(why)) = self.stays().await;
        let verdict = self.truth.book().fails(self.seat.node(), format!("standby: a member has left: {why}"));
        self.judge(|_| verdict);
    }

    async fn stays(&self) -> Result<DaemonError, DaemonError> {
        let like = self.mesh.host::<Tally>(NAME).reads("plant/*").publishes(NAME).serves();
        let tally = like.standby(VOTERS).voters(self.voters.clone()).spawn().await?;
        if self.seat.node() == 0 {
            let (mut totals, member) =
                (self.mesh.subscribe(NAME).after(Cursor::default()).await?, self.clone());
            drop(rt::spawn(async move {
                while let Some(item) = totals.next().await {
                    if let Item::Event(event) = item {
                        let (count, sum) = event.json::<(u64, u64)>().unwrap_or((0, 1));
                        member.judge(|seen| seen.hears(count, sum));
                    }
                }
            }));
            drop(rt::spawn(self.clone().calls(tally.clone())));
            drop(rt::spawn(self.clone().moves(tally.clone())));
        }
        Ok(tally.ended().await)
    }

    async fn calls(self, tally: Standby) {
        loop {
            rt::sleep(ms(170)).await;
            let answer = tally.call::<u64>(&()).await;
            match answer {
                Ok(calls) => {
                    let health = tally.health();
                    self.judge(|seen| seen.is_answered(calls, health));
                }
                Err(why) => {
                    let may_have_run = matches!(&why, DaemonError::Call(call) if call.ran() != Ran::No);
                    self.truth.book().standby.unsure += u64::from(may_have_run);
                }
            }
        }
    }

    async fn moves(self, tally: Standby) {
        for turn in 0_usize.. {
            rt::sleep(ms(1_900)).await;
            if self.truth.book().is_over {
                return;
            }
            // That node may be away.
            _ = tally.move_to(self.voters[1 + turn % (VOTERS - 1)]).await;
        }
    }
}
