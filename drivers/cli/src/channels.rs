//! `net pub`, `net sub` and `net channels`: what is published under names, from a terminal.

#[cfg(unix)]
mod publish;

use std::io::{BufWriter, ErrorKind, Stdout, Write};
use std::time::Duration;

use net_sdk::channel::{Event, Item, Subscription};
use net_sdk::{ChannelError, EntityId, Mesh, Right, pred};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use crate::config::Config;
use crate::end::End;
use crate::failure::{Code, Failure, Result};
use crate::output::{self, Output, printable, several};
use crate::{args, rights, visit};

#[cfg(unix)]
pub use publish::run as publish;

/// Events that are written at once.
const SOME: usize = 512;
/// How often it is looked which subnets are out of sight.
const LOOK: Duration = Duration::from_secs(1);

/// It needs sockets of the Unix kind.
#[cfg(not(unix))]
pub async fn publish(_: args::Pub, _: &Config, _: Output) -> Result<()> {
    Err(Failure::usage("`net pub` needs a Unix system"))
}

/// `net sub`.
pub async fn follow(args: args::Sub, config: &Config, output: Output) -> Result<()> {
    let follow = async |mesh: &Mesh| read(mesh, &args, config, output).await;
    visit::ask(&args.at, config, output, follow).await
}

async fn read(mesh: &Mesh, args: &args::Sub, config: &Config, output: Output) -> Result<()> {
    let mut items = mesh.subscribe(args.names.as_str()).last(args.last).await?;
    // Whoever sits here wants to know.
    items.admitted()?;
    // Who is told that it follows may end it.
    let end = End::new();
    output.emit(&json!({"event": "following", "names": args.names}));
    output.note(format!("following {}", args.names));
    let out = BufWriter::with_capacity(256 << 10, std::io::stdout());
    let mut printer = Printer { mesh, output, names: &args.names, out, events: 0, gaps: 0 };
    let ended = tokio::select! {
        ended = printer.copy(&mut items, args.count.unwrap_or(u64::MAX)) => ended.map(|()| None),
        why = visit::shut_out(mesh, &args.at.state, config) => Ok(Some(why)),
        () = end.asked() => Ok(None),
    };
    let refused = match ended {
        // Nobody reads any more.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => None,
        ended => ended?,
    };
    output.emit(&json!({"event": "end", "events": printer.events, "gaps": printer.gaps}));
    if let Some(why) = refused {
        return Err(why);
    }
    if printer.gaps == 0 {
        return Ok(());
    }
    let what = format!("events were gone before they were read, {}", several(printer.gaps, "time"));
    Err(Failure::new(Code::NotVerified, what))
}

/// Writes events: their bytes and an end of line, or objects.
struct Printer<'a> {
    mesh: &'a Mesh,
    output: Output,
    /// What is followed.
    names: &'a str,
    out: BufWriter<Stdout>,
    /// Events that were written.
    events: u64,
    /// Times that something was gone.
    gaps: u64,
}

impl Printer<'_> {
    /// Writes what comes, until so many events were.
    async fn copy(&mut self, items: &mut Subscription, mut left: u64) -> std::io::Result<()> {
        let (mut some, mut missing) = (Vec::new(), Vec::new());
        let mut looks = tokio::time::interval(LOOK);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while left > 0 || !some.is_empty() {
            tokio::select! {
                biased;
                _ = looks.tick() => {
                    let now = items.missing();
                    if now != missing {
                        visit::tell_missing(&now, self.output);
                        missing = now;
                    }
                }
                item = items.next(), if left > 0 && some.len() < SOME => {
                    let Some(item) = item else {
                        left = 0;
                        continue;
                    };
                    left -= u64::from(matches!(item, Item::Event(_)));
                    some.push(item);
                }
                // Nothing more is here now.
                () = std::future::ready(()), if !some.is_empty() => self.print(some.drain(..))?,
            }
        }
        Ok(())
    }

    fn print(&mut self, items: impl Iterator<Item = Item>) -> std::io::Result<()> {
        // The reader of a pipe may take its time; the runtime's other tasks go on.
        tokio::task::block_in_place(|| {
            for item in items {
                self.item(&item)?;
            }
            self.out.flush()
        })
    }

    fn item(&mut self, item: &Item) -> std::io::Result<()> {
        let (publisher, channel, mut told, says) = match item {
            Item::Event(event) => return self.event(event),
            Item::Joined { publisher, channel } => {
                (publisher, channel, json!({"event": "joined"}), "is being followed".to_string())
            }
            Item::Left { publisher, channel, complete } => {
                let says = if *complete { "was closed" } else { "is gone; its last events may be missing" };
                (publisher, channel, json!({"event": "left", "complete": complete}), says.to_string())
            }
            Item::Unreachable { publisher, channel } => {
                let says = "cannot be reached; still trying".to_string();
                (publisher, channel, json!({"event": "unreachable"}), says)
            }
            Item::Refused { publisher, channel, why } => {
                let told = json!({"event": "refused", "why": why.to_string()});
                let says =
                    format!("cannot be read here: {why}. `net why '{}'` tells who decides", self.names);
                (publisher, channel, told, says)
            }
            Item::Lost { publisher, channel, from, to } => {
                self.gaps += 1;
                let told = json!({"event": "lost", "from": from.to_string(), "to": to.to_string()});
                (publisher, channel, told, format!("lost the events after {from}, up to {to}"))
            }
            // No other item exists in this version.
            _ => return Ok(()),
        };
        // Where it belongs between the events, and where people look.
        self.output.note(format!("{} of {} {says}", printable(channel), visit::shown(self.mesh, *publisher)));
        if !self.output.json() {
            return Ok(());
        }
        (told["publisher"], told["channel"]) = (publisher.to_string().into(), json!(&**channel));
        writeln!(self.out, "{told}")
    }

    fn event(&mut self, event: &Event) -> std::io::Result<()> {
        self.events += 1;
        if self.output.json() {
            return writeln!(self.out, "{}", object(event));
        }
        // Who asked for one name knows it.
        if self.names.ends_with('*') {
            write!(self.out, "{}\t", printable(&event.name))?;
        }
        self.out.write_all(&event.bytes)?;
        self.out.write_all(b"\n")
    }
}

fn object(event: &Event) -> Value {
    let mut told = json!({
        "event": "event", "name": &*event.name, "publisher": event.publisher.to_string(),
        "position": event.position.to_string(), "stamp": event.stamp,
    });
    output::add_data(&mut told, &event.bytes);
    told
}

/// `net channels`.
pub async fn list(args: args::Channels, config: &Config, output: Output) -> Result<()> {
    visit::ask(&args.at, config, output, async |mesh: &Mesh| show(mesh, output).await).await
}

async fn show(mesh: &Mesh, output: Output) -> Result<()> {
    let _abroad = visit::abroad(mesh, &[pred!(chan)], output).await;
    let (mut asked, mut all) = (JoinSet::new(), Vec::<Row>::new());
    for (n, found) in mesh.find_nodes(pred!(chan)).into_iter().enumerate() {
        for channel in mesh.channels_of(found.id) {
            if n < rights::ASKED {
                asked.spawn(may_read(mesh.clone(), found.id, channel));
            } else {
                all.push((channel, found.id, None));
            }
        }
    }
    while let Some(answer) = asked.join_next().await {
        all.extend(answer.ok());
    }
    all.sort_by(|one, other| (&one.0, &one.1).cmp(&(&other.0, &other.1)));
    let mut rows = Vec::new();
    for (channel, publisher, answer) in all {
        let (may, says) = answer.unzip();
        output.emit(&json!({
            "event": "channel", "name": channel, "publisher": publisher.to_string(),
            "node": visit::name(mesh, publisher), "may_read": may, "why": says,
        }));
        let says = says.unwrap_or_else(|| "was not asked".into());
        rows.push((printable(&channel), format!("{}  may read: {says}", visit::shown(mesh, publisher))));
    }
    let rows: Vec<_> = rows.iter().map(|(channel, says)| (channel.as_str(), says.clone())).collect();
    output.table(&several(rows.len() as u64, "channel"), &rows);
    Ok(())
}

/// A channel, who publishes there, and whether this machine may read it, in words, too.
type Row = (String, EntityId, Option<(bool, String)>);

/// Asks a publisher whether this machine may read a channel.
async fn may_read(mesh: Mesh, publisher: EntityId, channel: String) -> Row {
    let answer = rights::at(&mesh, publisher, Right::Read, &channel).await;
    (channel, publisher, Some(answer))
}

impl From<ChannelError> for Failure {
    fn from(error: ChannelError) -> Self {
        let (code, remedy) = match &error {
            ChannelError::Names(_) | ChannelError::Name { .. } | ChannelError::TooLarge { .. } => {
                (Code::Usage, None)
            }
            // It names the command itself.
            ChannelError::NoGrant { .. } => (Code::Refused, None),
            ChannelError::Refused { .. } => (
                Code::Refused,
                Some("`net why NAME` tells who decides; `net grant ID --read NAME` gives the right"),
            ),
            ChannelError::Unreachable { .. } | ChannelError::Shutdown => (Code::Unreachable, None),
            _ => (Code::Failed, None),
        };
        Self { code, what: printable(&error.to_string()), remedy: remedy.map(String::from) }
    }
}
