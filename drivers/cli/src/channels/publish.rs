//! `net pub`: hands events to the [node](crate::publisher) that runs here.

use net_sdk::net::MAX_EVENT;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

use crate::bus::lines::{self, Line};
use crate::config::Config;
use crate::end::End;
use crate::failure::{Code, Failure, Result};
use crate::output::{Output, several};
use crate::publisher::{AS_DURABLE, Done, SOCKET, too_long};
use crate::{args, state, stats};

/// The command.
pub async fn run(args: args::Pub, config: &Config, output: Output) -> Result<()> {
    let dir = state::dir(args.dir.or_else(|| config.dir.clone()))?;
    let mut events: Vec<Vec<u8>> = args.text.into_iter().map(String::into_bytes).collect();
    if let Some(path) = &args.file {
        let read = std::fs::read(path);
        events.push(read.map_err(|e| Failure::failed(format_args!("{}: {e}", path.display())))?);
    }
    if let Some(event) = events.iter().find(|event| event.len() > MAX_EVENT as usize) {
        return Err(too_long(event.len()).into());
    }
    let nobody = |failure: Failure| {
        failure.remedy("start one with `net node`, or with `net node --join INVITE` in an existing mesh: it publishes the events, and keeps them")
    };
    let head = format!("{}{}\n", args.name, if args.durable { AS_DURABLE } else { "" });
    let (from, to) = stats::dial(&dir, SOCKET).await.map_err(nobody)?.into_split();
    let answer = hear(from);
    tokio::pin!(answer);
    let mut input = Ok(0);
    let told = tokio::select! {
        // It refuses, or ends.
        told = &mut answer => told,
        sent = send(to, head, &events) => {
            input = sent;
            answer.await
        }
    };
    let done: Done = serde_json::from_str(&told)
        .map_err(|_| Failure::new(Code::Unreachable, "the node here ended before it answered"))?;
    if let Some(what) = done.refused {
        return Err(Failure { code: Code::Refused, what, remedy: done.remedy });
    }
    for refusal in &done.refusals {
        refusal.emit(output);
        output.note(format!("{} is not read by all: {}", refusal.channel, refusal.why));
    }
    output.emit(&json!({
        "event": "published", "name": args.name, "events": done.events, "arrived": done.arrived,
    }));
    output.say(format!("{} published.", several(done.events, "event")));
    if !done.arrived {
        output.note("Not all who follow have it yet. The node here sends it on.");
    }
    // What came before the input broke off is published all the same.
    let skipped = input?;
    if skipped > 0 {
        let what = format!("{} were too long", several(skipped, "line"));
        return Err(Failure::new(Code::NotVerified, what));
    }
    Ok(())
}

/// What the node answers; nothing if it ended before.
async fn hear(from: OwnedReadHalf) -> String {
    let mut told = String::new();
    _ = BufReader::new(from).read_line(&mut told).await;
    told
}

/// Says these events behind the first line, or without any the lines of the standard input, until the program is asked to end. How many lines
/// were too long.
async fn send(mut to: OwnedWriteHalf, head: String, events: &[Vec<u8>]) -> Result<u64> {
    let mut said = head.into_bytes();
    events.iter().for_each(|event| say(&mut said, event));
    let mut input = events.is_empty().then(|| (lines::read(std::io::stdin()), End::new()));
    let mut skipped = 0;
    loop {
        // The node takes no more: its answer says why.
        if to.write_all(&said).await.is_err() {
            break;
        }
        said.clear();
        let Some((lines, end)) = &mut input else { break };
        let Some(some) = lines.next_until(end).await else { break };
        for line in some? {
            match line {
                Line::Event(event) => say(&mut said, &event),
                Line::TooLong => skipped += 1,
            }
        }
    }
    Ok(skipped)
}

fn say(into: &mut Vec<u8>, event: &[u8]) {
    into.extend((event.len() as u32).to_le_bytes());
    into.extend(event);
}
