//! A counter that moves ten times between three machines, while a thousand events come each second. It uses nothing but what
//! `docs/DAEMONS.md` shows.

use std::time::Duration;

use net_sdk::call::serde::{Deserialize, Serialize};
use net_sdk::daemon::{Cx, Daemon, Event};
use net_sdk::{EntityId, Mesh, Result, pred, rt};

/// Where it goes, from the first machine: each of the six ways at least once.
const WAY: [usize; 10] = [1, 2, 0, 2, 1, 0, 1, 2, 0, 1];
/// Events that come from the start of one move to that of the next, at least.
const BETWEEN: u64 = 100;
/// One comes in each.
const TICK: Duration = Duration::from_millis(1);

/// Gets the numbers from 1 on.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(crate = "net_sdk::call::serde")]
pub struct Counter {
    count: u64,
    /// Events that were not the next number.
    wrong: u64,
}

impl Daemon for Counter {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        if matches!(event, Event::Called { .. }) {
            return cx.answer(&(self.count, self.wrong));
        }
        self.count += 1;
        self.wrong += u64::from(event.json::<u64>().ok() != Some(self.count));
    }
}

/// Spawns it on the first machine, which is this one, and moves it around. All three have a directory, and are to host it. Answers how many
/// events there were.
///
/// # Panics
/// If it does not go where it should, or does not count each event once and in order.
pub async fn tour(mesh: &Mesh, machines: [EntityId; 3]) -> Result<u64> {
    while mesh.find_nodes(pred!(host("Counter"))).len() < machines.len() {
        rt::sleep(10 * TICK).await;
    }
    let plant = mesh.channel("plant/*").open().await?;
    let counter = mesh.host::<Counter>("counter").reads("plant/*").serves().durable().spawn().await?;
    let (anywhere, begun, mut published) = (mesh.daemon(counter.id()), rt::now(), 0_u64);
    for to in WAY.map(|machine| machines[machine]) {
        let (daemon, least) = (anywhere.clone(), published + BETWEEN);
        let moving = rt::spawn(async move {
            daemon.move_to(to).await?;
            daemon.host().await
        });
        while !moving.is_finished() || published < least {
            // By the clock: a sleep may take longer.
            while u128::from(published) < rt::now().since(begun).as_millis() {
                published += 1;
                plant.publish("plant/7", &published)?;
            }
            rt::sleep(TICK).await;
        }
        assert_eq!(moving.await.expect("the move does not panic")?, to);
    }
    let counted = loop {
        match anywhere.call::<(u64, u64)>(&()).await? {
            (count, 0) if count < published => rt::sleep(10 * TICK).await,
            counted => break counted,
        }
    };
    assert_eq!(counted, (published, 0), "events, and those out of turn");
    for (at, machine) in machines.into_iter().enumerate() {
        let moves: Vec<_> = mesh.daemons_of(machine).await?.iter().map(|about| about.moves).collect();
        assert_eq!(moves, if at == WAY[9] { vec![10] } else { Vec::new() }, "copies on machine {at}");
    }
    Ok(published)
}
