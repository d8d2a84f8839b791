//! A room in which players guess a number. In the middle of the game its server is taken away, and they play on.
//!
//! ```sh
//! cargo run -p net-sdk --example game_room
//! ```
//!
//! All nodes are in this process here. On machines of their own the code is the same.

use std::cmp::Ordering;
use std::time::Duration;

use net_sdk::daemon::{Cx, Daemon, Event};
use net_sdk::{EntityId, Mesh, Result, pred};
use serde::{Deserialize, Serialize};

/// Where the room tells who watches it what happens.
const NEWS: &str = "room/7/news";
/// Who does not guess for so long gives up the turn.
const TURN: Duration = Duration::from_secs(30);

#[derive(Default, Serialize, Deserialize)]
struct Room {
    /// Chosen with the first guess of a game.
    secret: Option<u32>,
    guesses: u32,
    /// Who guessed last: another one is next.
    last: Option<EntityId>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Hint {
    Higher,
    Lower,
    /// After so many guesses.
    Right(u32),
}

impl Room {
    fn guess(&mut self, cx: &mut Cx, player: EntityId, number: u32) {
        if self.last == Some(player) {
            return cx.refuse("it is the turn of another player");
        }
        // A step need not do the same each time: only the one that is committed counts.
        let secret = *self.secret.get_or_insert(cx.now().subsec_micros() % 1_000);
        (self.guesses, self.last) = (self.guesses + 1, Some(player));
        cx.ring("turn", TURN);
        let hint = match number.cmp(&secret) {
            Ordering::Less => Hint::Higher,
            Ordering::Greater => Hint::Lower,
            Ordering::Equal => Hint::Right(std::mem::take(self).guesses),
        };
        cx.emit(NEWS, &(player.to_string(), number, &hint));
        cx.answer(&hint);
    }
}

impl Daemon for Room {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match (&event, event.json()) {
            // Who calls is proven: nobody guesses for another one.
            (Event::Called { from, .. }, Ok(number)) => self.guess(cx, *from, number),
            (Event::Rang(_), _) => self.last = None,
            _ => cx.refuse("a guess is a number below 1,000"),
        }
    }
}

/// Waits until a node knows that a server hosts rooms.
async fn hears_of(node: &Mesh, server: EntityId) {
    let servers = pred!(host("Room"));
    let mut news = node.watch_nodes(&servers);
    while !node.find_nodes(&servers).iter().any(|found| found.id == server) {
        news.next().await;
    }
}

/// Plays a game. Answers how many guesses the players made, and how many the room counted.
pub async fn run() -> Result<(u32, u32)> {
    let lobby = Mesh::builder().bind("127.0.0.1:0").start().await?;
    let node = || Mesh::builder().bind("127.0.0.1:0").join(&lobby.invite()).start();
    let (old, new, players) = (node().await?, node().await?, [node().await?, node().await?]);

    let mut first = Some(old.hosts::<Room>().offers("players", 500).await?);
    hears_of(&lobby, old.id()).await;
    let room = lobby.host::<Room>("room/7").serves().publishes(NEWS).needs("players", 2);
    let room = room.spawn_on(old.id()).await?;
    let _second = new.hosts::<Room>().offers("players", 500).await?;
    hears_of(&old, new.id()).await;

    let (mut range, mut made) = (0..1_000_u32, 0);
    loop {
        let (player, number) = (&players[made as usize % 2], range.start.midpoint(range.end));
        let hint: Hint = player.daemon(room.id()).call(&number).await?;
        made += 1;
        println!("{number}: {hint:?}");
        match hint {
            Hint::Higher => range.start = number + 1,
            Hint::Lower => range.end = number,
            Hint::Right(counted) => return Ok((made, counted)),
        }
        if let Some(server) = first.take() {
            server.leave().await?;
            println!("the room has moved to {}", room.host().await?);
            old.shutdown().await;
        }
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    run().await.map(drop)
}
