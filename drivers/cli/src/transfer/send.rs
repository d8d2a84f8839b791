//! `net send`: offers files, through interruptions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use net_sdk::folder::{LeftOut, SharedFolder};
use net_sdk::{ItemsCall, Mesh, Peer, Ticket};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout_at};

use super::cut::Cut;
use super::offer::{Is, Offer, Received, SERVICE, Said, tell};
use super::pipe;
use super::rules::Rules;
use crate::config::Config;
use crate::end::End;
use crate::failure::{Code, Failure, Result};
use crate::invite::Way;
use crate::output::{Bar, Output, Progress, millis, printable, rate, several, size};
use crate::{args, state, visit};

/// Pauses between attempts grow from the first to the last.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));
/// How long a receiver may take until it begins with an offer. If it is busy, it says so after half of this.
const TURN: Duration = Duration::from_secs(20);
/// A receiver that was started at the same time may take so long until it takes offers.
const START: Duration = Duration::from_secs(2);
/// Queued in the node beyond what is acknowledged.
const SEND_BUFFER: u64 = 4 << 20;
/// How often files are offered again that were changed meanwhile.
const AGAIN: u32 = 3;
/// Entries that are listed by name.
const LISTED: usize = 20;

/// The command.
pub async fn run(args: args::Send, config: &Config, output: Output) -> Result<()> {
    let Way { through, node } = Way::new(args.to.as_deref());
    let reads = args.paths.iter().any(|path| path == Path::new("-"));
    if reads && (args.paths.len() > 1 || args.dry_run || through.as_deref() == Some("-")) {
        return Err(Failure::usage("what comes from the standard input goes alone, and for real")
            .remedy("put the invite into NET_INVITE, and send files with a command of their own"));
    }
    if !reads && args.called.is_some() {
        return Err(Failure::usage("--as names what comes from the standard input; files keep their names")
            .remedy("`net send - --as NAME < FILE` sends a file under another name"));
    }
    // As with scp and rsync. The others would go to the node of last time, and an invite would be shown as a file that is missing.
    if args.to.is_none() && matches!(&args.paths[..], [_, .., last] if last.symlink_metadata().is_err()) {
        return Err(Failure::usage("the last path is not there")
            .remedy("if it is the receiver, write --to before it: `net send PATH --to INVITE`"));
    }
    // A wrong pattern is told before anybody is asked for anything.
    Rules::new(&args.exclude, args.ignore_files)?;
    let door = visit::door(through.as_deref(), &state::of(&args.state, config)?, output).await?;
    let own = Mesh::builder().discover(node.is_some()).send_buffer(SEND_BUFFER);
    let mesh = visit::enter(own, &door, &args.state, config).await?;
    let patience = Duration::from_secs(args.patience.or(config.patience).unwrap_or(60).min(u32::MAX.into()));
    let to = (&door.ticket, node.as_deref());
    let progress = output.progress();
    let sending = Sending { mesh: &mesh, to, args: &args, patience, progress: &progress, output };
    let end = End::new();
    let remedy = if reads { "start again with what writes it" } else { "the same command goes on" };
    let ended = tokio::select! {
        biased;
        () = end.asked() => Err(Failure::failed("interrupted").remedy(remedy)),
        ended = async { if reads { sending.pipe().await } else { sending.files().await } } => ended,
    };
    progress.clear();
    mesh.shutdown_within(Duration::from_secs(2)).await;
    ended
}

struct Sending<'a> {
    mesh: &'a Mesh,
    /// Who gave the invite, and the node behind it that was named.
    to: (&'a Ticket, Option<&'a str>),
    args: &'a args::Send,
    patience: Duration,
    progress: &'a Progress,
    output: Output,
}

/// What is known of the entries.
#[derive(Default)]
struct Known {
    missing: BTreeMap<String, String>,
    /// Those among them that were changed here.
    changed: BTreeSet<String>,
    /// What would change, or did.
    new: u64,
    replaced: u64,
    /// Bytes that were sent of files after they had changed.
    again: u64,
    /// The receiver has answered as one.
    met: bool,
}

/// All that is shared, to the last link.
const fn entries(shared: &SharedFolder) -> u64 {
    let contents = shared.contents();
    contents.folders + contents.files + contents.links
}

impl Known {
    fn note(&mut self, path: String, is: Is, why: Option<String>) {
        self.new += u64::from(is == Is::New);
        self.replaced += u64::from(is == Is::Replaced);
        if matches!(is, Is::Missing | Is::Changed) {
            if is == Is::Changed {
                self.changed.insert(path.clone());
            }
            self.missing.insert(path, why.unwrap_or_default());
        } else {
            self.missing.remove(&path);
        }
    }
}

impl Sending<'_> {
    /// Reads what is to be sent: all, or `only` these.
    async fn share(&self, only: Option<BTreeSet<String>>) -> Result<SharedFolder> {
        let bar = Arc::new(self.progress.reading("reading"));
        let read = bar.clone();
        let mut rules = Rules::new(&self.args.exclude, self.args.ignore_files)?;
        let Some((first, others)) = self.args.paths.split_first() else {
            return Err(Failure::usage("name what is to be sent"));
        };
        let again = only.is_some();
        if let Some(only) = only {
            rules = rules.only(only);
        }
        let share = others.iter().fold(self.mesh.share_folder(first), |share, path| share.and(path));
        let share = share.leave_out(move |found| rules.leave_out(found)).watch(move |bytes| read.add(bytes));
        let share = if let Some(limit) = self.args.limit { share.limit(limit) } else { share };
        // One that changes all the time must not keep back others.
        let shared = if again { share.apart() } else { share }.await;
        bar.finish();
        Ok(shared.map_err(net_sdk::Error::from)?)
    }

    async fn files(&self) -> Result<()> {
        // Reading may take hours: if nobody is there, that is told before.
        let (shared, (near, _)) = tokio::try_join!(self.share(None), self.begin(|| self.reach()))?;
        let mut near = Some(near);
        let mut odd = 0;
        for (path, why) in shared.left_out() {
            odd += u64::from(!matches!(why, LeftOut::Link | LeftOut::Special));
            let path = path.to_string_lossy();
            self.progress.note(printable(&format!("not sent: {path}: {why}")));
            self.output.emit(&json!({"event": "left_out", "path": path, "why": why.to_string()}));
        }
        let (begun, mut known) = (Instant::now(), Known::default());
        let bar = self.progress.bytes("sending", shared.contents().bytes);
        let (mut attempts, mut pause, mut given) = (0u32, BACKOFF.0, 0);
        let mut deadline = Instant::now() + self.patience;
        let peer = loop {
            attempts += 1;
            let reach = async {
                match near.take() {
                    Some(peer) => Ok(peer),
                    None => self.reach().await,
                }
            };
            let cut = match timeout_at(deadline, reach).await {
                Err(_) => return Err(self.silence()),
                Ok(Err(cut)) => cut,
                Ok(Ok(peer)) => {
                    let since = Instant::now();
                    let ended = self.attempt(&peer, &shared, &mut known, &bar).await;
                    // Patience is for silence: time with the receiver does not count, and progress renews it.
                    deadline += since.elapsed().saturating_sub(peer.last_heard());
                    if shared.given() > given {
                        (deadline, pause, given) =
                            (Instant::now() + self.patience, BACKOFF.0, shared.given());
                    }
                    match ended {
                        Ok(()) => break peer,
                        // It takes no offers while it ends, or begins again.
                        Err(Cut::Nobody(why)) if known.met => Cut::Interrupted(why),
                        Err(cut) => cut,
                    }
                }
            };
            self.go_on(cut, begun, attempts, &mut deadline, pause)?;
            sleep(pause).await;
            pause = (pause * 2).min(BACKOFF.1);
        };
        self.report(&shared, &known, &peer, begun.elapsed(), attempts, odd).await
    }

    /// Whether there will be another attempt.
    fn go_on(
        &self,
        cut: Cut,
        begun: Instant,
        attempts: u32,
        deadline: &mut Instant,
        pause: Duration,
    ) -> Result<()> {
        let why = match cut {
            Cut::For(failure) => return Err(failure),
            Cut::Nobody(failure) if begun.elapsed() > START => return Err(failure),
            Cut::Nobody(failure) | Cut::Interrupted(failure) => failure,
            Cut::Busy => {
                // This one waits for its turn.
                *deadline = Instant::now() + pause + self.patience;
                Failure::new(Code::Refused, "the receiver is busy with others")
            }
        };
        if Instant::now() + pause >= *deadline {
            return Err(why.remedy("the same command goes on where it was interrupted"));
        }
        self.progress.note(format!("{}; trying again", why.what));
        self.output.emit(&json!({"event": "interrupted", "error": why.what, "attempt": attempts}));
        Ok(())
    }

    /// Connects to whoever gave the invite, or to the node behind it that was named.
    async fn reach(&self) -> Result<Peer, Cut> {
        let to = visit::behind(self.mesh, self.to.0.clone(), self.to.1).await?;
        Ok(self.mesh.connect(to).await?)
    }

    /// Does what takes a receiver, again and again for as long as that may take. Answers the number of attempts, too.
    async fn begin<T, W>(&self, work: impl Fn() -> W) -> Result<(T, u32)>
    where
        W: Future<Output = Result<T, Cut>>,
    {
        let begun = Instant::now();
        let (mut pause, mut deadline, mut attempts) = (BACKOFF.0, begun + self.patience, 0);
        loop {
            attempts += 1;
            let cut = match timeout_at(deadline, work()).await {
                Err(_) => return Err(self.silence()),
                Ok(Ok(done)) => return Ok((done, attempts)),
                Ok(Err(cut)) => cut,
            };
            self.go_on(cut, begun, attempts, &mut deadline, pause)?;
            sleep(pause).await;
            pause = (pause * 2).min(BACKOFF.1);
        }
    }

    fn silence(&self) -> Failure {
        let seconds = self.patience.as_secs();
        Failure::new(Code::Unreachable, format_args!("no authenticated answer in {seconds} s")).remedy(
            "is `net recv` running there, is the address in its invite right, its UDP port open, and is this its \
             newest invite?",
        )
    }

    async fn offer(&self, peer: &Peer, offer: &Offer) -> Result<ItemsCall<Said, Received>, Cut> {
        let call = peer.call::<Received>(SERVICE, offer).within(TURN.min(self.patience));
        Ok(call.items::<Said>().await?)
    }

    async fn attempt(
        &self,
        peer: &Peer,
        shared: &SharedFolder,
        known: &mut Known,
        bar: &Bar,
    ) -> Result<(), Cut> {
        let dry_run = self.args.dry_run;
        let offer = |shared: &SharedFolder| Offer::Folder { catalogue: shared.id().to_string(), dry_run };
        let call = self.offer(peer, &offer(shared)).await;
        known.met |= matches!(call, Ok(_) | Err(Cut::Busy));
        let call = call?;
        // The receiver reads all that it has of it first.
        bar.rename("comparing");
        // What is shared again is shared until the receiver has it.
        let (mut rest, mut rounds) = (None::<SharedFolder>, 0);
        while let Some(said) = call.next().await? {
            if matches!(said, Said::Settled { .. }) {
                known.again += rest.as_ref().map_or(0, SharedFolder::given);
            }
            match said {
                Said::Begins { here, .. } if rest.is_none() => {
                    bar.rename("sending");
                    bar.begin_at(here);
                }
                Said::Begins { .. } => {}
                Said::Bytes(bytes) => bar.add(bytes),
                Said::Entry { path, is, why } => {
                    match is {
                        Is::New if dry_run => self.output.say(printable(&format!("new      {path}"))),
                        Is::Replaced if dry_run => self.output.say(printable(&format!("changed  {path}"))),
                        _ => {}
                    }
                    tell(self.output, &path, is, why.as_deref());
                    known.note(path, is, why);
                    // They are held here, so a receiver must not make them up.
                    if known.missing.len() as u64 > entries(shared) {
                        let what = "the receiver names files that were not sent";
                        return Err(Cut::For(Failure::new(Code::Refused, what)));
                    }
                }
                Said::Settled { .. } if known.changed.is_empty() || rounds == AGAIN => call.end(),
                Said::Settled { .. } => {
                    rounds += 1;
                    let changed = std::mem::take(&mut known.changed);
                    let n = changed.len() as u64;
                    self.progress.note(format!("{} changed meanwhile: once more", several(n, "file")));
                    // What is gone by now stays missing.
                    let Ok(again) = self.share(Some(changed)).await else {
                        call.end();
                        continue;
                    };
                    call.send(&offer(&again)).await?;
                    rest = Some(again);
                }
            }
        }
        call.answer().await?;
        Ok(())
    }

    async fn report(
        &self,
        shared: &SharedFolder,
        known: &Known,
        peer: &Peer,
        took: Duration,
        attempts: u32,
        odd: u64,
    ) -> Result<()> {
        let (stats, contents, sent) =
            (peer.stats().await.ok(), shared.contents(), shared.given() + known.again);
        let entries = entries(shared);
        let missing = known.missing.len() as u64;
        let verified = entries.saturating_sub(missing);
        self.output.emit(&json!({
            "event": "done",
            "dry_run": self.args.dry_run,
            "entries": entries,
            "verified": verified,
            "new": known.new,
            "replaced": known.replaced,
            "bytes": contents.bytes,
            "bytes_sent": sent,
            "seconds": took.as_secs_f64(),
            "attempts": attempts,
            "left_out": shared.left_out().len(),
            "rtt_us": stats.map(|s| s.rtt.as_micros() as u64),
            "packets_sent": stats.map(|s| s.packets_sent),
            "packets_lost": stats.map(|s| s.packets_lost),
            "failed": known.missing.iter().map(|(path, why)| json!({"path": path, "why": why})).collect::<Vec<_>>(),
        }));
        if self.args.dry_run {
            let (new, replaced) = (known.new, known.replaced);
            self.output
                .say(format!("{new} would be new there and {replaced} replaced. Nothing was changed."));
        } else {
            let mut rows = vec![
                ("verified", format!("{verified} of {entries} files and folders, {}", size(contents.bytes))),
                (
                    "sent",
                    match sent {
                        0 if missing > 0 => "nothing".to_string(),
                        0 if contents.bytes == 0 => "names only: there is no content".to_string(),
                        0 => "nothing: it was all there".to_string(),
                        _ => format!("{} in {:.1} s, {}", size(sent), took.as_secs_f64(), rate(sent, took)),
                    },
                ),
            ];
            if attempts > 1 {
                rows.push(("attempts", attempts.to_string()));
            }
            if let Some(stats) = stats {
                rows.push(("round trip", millis(stats.rtt)));
                rows.push(("packets", format!("{} sent, {} lost", stats.packets_sent, stats.packets_lost)));
            }
            self.output.table("Sent", &rows);
        }
        for (path, why) in known.missing.iter().take(LISTED) {
            self.output.note(printable(&format!("not there: {path}: {why}")));
        }
        match (missing, odd) {
            (0, 0) => Ok(()),
            (0, _) => Err(Failure::new(
                Code::NotVerified,
                format_args!("{odd} could not be sent; all others are there"),
            )),
            _ => Err(Failure::new(
                Code::NotVerified,
                format_args!("{} of {entries} files and folders are not there", missing + odd),
            )),
        }
    }

    /// Sends the standard input. It cannot be read twice: once begun, there is one attempt.
    async fn pipe(&self) -> Result<()> {
        let name = self.args.called.clone().unwrap_or_else(|| "stdin".into());
        let begun = Instant::now();
        let offer = Offer::Pipe { name: name.clone() };
        let call = || async { self.offer(&self.reach().await?, &offer).await };
        let (call, attempts) = self.begin(call).await?;
        let bar = self.progress.reading("sending");
        let sent = pipe::send(&call, self.args.limit, &bar).await.map_err(|cut| match cut {
            Cut::For(why) | Cut::Nobody(why) => why,
            Cut::Interrupted(why) => why.remedy("nothing of it is there: start again with what writes it"),
            Cut::Busy => Failure::new(Code::Refused, "the receiver is busy with others"),
        })?;
        bar.finish();
        let took = begun.elapsed();
        self.output.emit(&json!({
            "event": "done", "entries": 1, "verified": 1, "bytes": sent, "bytes_sent": sent,
            "seconds": took.as_secs_f64(), "attempts": attempts,
        }));
        self.output.say(format!("{} sent as {name}, {}", size(sent), rate(sent, took)));
        Ok(())
    }
}
