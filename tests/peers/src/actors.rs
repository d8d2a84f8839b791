//! ractor and kameo at the work of `net bench daemon tell`: one task tells an actor numbers, until that has counted them all.

use std::time::{Duration, Instant};

use clap::Args;
use kameo::actor::Spawn;
use kameo::message::{Context, Message};
use ractor::{ActorProcessingErr, RpcReplyPort};
use serde_json::json;

use crate::far::CLOCK_EVERY;
use crate::{Result, Stack};

/// Messages that may wait: about as many as for a daemon. The mailbox of ractor has no bound, so there the sender asks for the sum after so many.
const WAITING: u64 = 48 << 10;

#[derive(Clone, Debug, Args)]
pub struct Tell {
    #[arg(long, value_enum)]
    pub stack: Stack,
    #[arg(long, default_value_t = 3)]
    pub seconds: u64,
}

/// Runs both, one after the other. The figure is that of the better one.
pub fn run(args: &Tell) -> Result<()> {
    let (runtime, limit) = (tokio::runtime::Runtime::new()?, Duration::from_secs(args.seconds));
    let ractor = runtime.block_on(runtime.spawn(with_ractor(limit)))??;
    let kameo = runtime.block_on(runtime.spawn(with_kameo(limit)))??;
    println!(
        "{}",
        json!({
            "work": "tell", "stack": args.stack.name(), "msgs_per_s": ractor.max(kameo), "ractor_per_s": ractor, "kameo_per_s": kameo,
            "cores": std::thread::available_parallelism().map_or(1, usize::from),
        })
    );
    Ok(())
}

fn rate(sent: u64, counted: u64, begun: Instant) -> Result<f64> {
    if counted != sent {
        return Err(format!("{sent} were told, and {counted} counted").into());
    }
    Ok((counted as f64 / begun.elapsed().as_secs_f64()).round())
}

struct Adder;

enum Order {
    Add(u64),
    Total(RpcReplyPort<u64>),
}

impl ractor::Actor for Adder {
    type Msg = Order;
    type State = u64;
    type Arguments = ();

    async fn pre_start(
        &self,
        _: ractor::ActorRef<Order>,
        (): (),
    ) -> std::result::Result<u64, ActorProcessingErr> {
        Ok(0)
    }

    async fn handle(
        &self,
        _: ractor::ActorRef<Order>,
        order: Order,
        sum: &mut u64,
    ) -> std::result::Result<(), ActorProcessingErr> {
        match order {
            Order::Add(number) => *sum += number,
            Order::Total(back) => _ = back.send(*sum),
        }
        Ok(())
    }
}

async fn with_ractor(limit: Duration) -> Result<f64> {
    let (actor, _task) = <Adder as ractor::Actor>::spawn(None, Adder, ()).await?;
    let (begun, mut sent, mut counted) = (Instant::now(), 0, 0);
    while begun.elapsed() < limit {
        for _ in 0..WAITING {
            actor.cast(Order::Add(1)).map_err(|_| "the actor is gone")?;
        }
        sent += WAITING;
        let answer = actor.call(Order::Total, None).await.map_err(|_| "the actor is gone")?;
        counted = answer.success_or("the actor does not answer")?;
    }
    rate(sent, counted, begun)
}

struct Sum(u64);

impl kameo::Actor for Sum {
    type Args = Self;
    type Error = kameo::error::Infallible;

    async fn on_start(sum: Self, _: kameo::actor::ActorRef<Self>) -> std::result::Result<Self, Self::Error> {
        Ok(sum)
    }
}

impl Message<u64> for Sum {
    type Reply = u64;

    async fn handle(&mut self, number: u64, _: &mut Context<Self, u64>) -> u64 {
        self.0 += number;
        self.0
    }
}

async fn with_kameo(limit: Duration) -> Result<f64> {
    let actor = <Sum as Spawn>::spawn_with_mailbox(Sum(0), kameo::mailbox::bounded(WAITING as usize));
    let (begun, mut sent) = (Instant::now(), 0);
    while begun.elapsed() < limit {
        for _ in 0..CLOCK_EVERY {
            // Awaiting it without `send` would box a future, too.
            actor.tell(1_u64).send().await.map_err(|_| "the actor is gone")?;
        }
        sent += CLOCK_EVERY;
    }
    let counted = actor.ask(0_u64).await.map_err(|_| "the actor does not answer")?;
    rate(sent, counted, begun)
}
