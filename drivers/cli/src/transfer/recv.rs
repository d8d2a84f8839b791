//! `net recv`: takes what senders offer.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use net_sdk::{BlobError, BlobId, Caller, EntityId, Items, Mesh, Refused, caps};
use net_shell::storage::sync_names;
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;

use super::offer::{Is, Offer, Received, SERVICE, Said, tell};
use super::pipe::Piped;
use crate::config::Config;
use crate::end::End;
use crate::failure::{Code, Failure, Result};
use crate::output::{Bar, Output, Progress, printable, several, size};
use crate::{args, ping, state, stats};

/// Transfers at a time; others wait for their turn. Each fetches two blobs at a time, of which a node has 16.
const MAX_TRANSFERS: u32 = 6;
/// How long answers may take that are still on their way at the end.
const GOODBYE: Duration = Duration::from_secs(2);
/// After so many bytes programs hear of progress.
const TELL: u64 = 4 << 20;
/// Old unfinished files are looked for as often.
const TIDY: Duration = Duration::from_secs(86_400);

/// The command.
pub async fn run(args: args::Recv, config: &Config, output: Output) -> Result<()> {
    let folder = (args.into != Path::new("-")).then_some(&args.into);
    if folder.is_none() && output.json() {
        return Err(Failure::usage("the standard output takes what is received: --json has no place there"));
    }
    let folder = match folder {
        Some(into) => {
            std::fs::create_dir_all(into)
                .map_err(|e| Failure::failed(format_args!("{}: {e}", into.display())))?;
            let folder = std::fs::canonicalize(into)?;
            // The folder may be new. Those above it that cannot be read are not.
            folder.ancestors().skip(1).for_each(|above| _ = sync_names(above));
            Some(folder)
        }
        None => None,
    };
    let dir = state::of(&args.state, config)?;
    let says = args.name.iter().fold(caps(), |says, name| name.say(says));
    let mesh = state::listen(args.state.builder(), says, &args.listen, config, &dir, output).await?;
    let (ended, mut transfers) = mpsc::unbounded_channel();
    let server = Server { mesh: mesh.clone(), folder, keep: args.keep, output, ended };
    let server = Arc::new(server);
    let taking = server.clone();
    let take = move |caller: Caller, offer: Offer, items: Items<Offer>| {
        let server = taking.clone();
        async move { server.take(caller.id(), offer, &items).await }
    };
    // Two would write into each other where there is one output.
    let most = if server.folder.is_some() { MAX_TRANSFERS } else { 1 };
    // A handler ends with its sender: that one resumes with another call.
    let serving = mesh.serve_items(SERVICE, take).limit(most).repeatable().await?;
    stats::serve(&mesh, &dir, output);
    #[cfg(unix)]
    crate::publisher::serve(&mesh, &dir);
    tokio::spawn(server.clone().tidy());

    // Who is told that it is ready may end it.
    let end = End::new();
    output.emit(&state::ready(&mesh));
    server.welcome();
    let result = loop {
        tokio::select! {
            ended = ping::answer(&mesh) => break ended,
            Some(ended) = transfers.recv() => match ended {
                Ended::Torn => {
                    let what = "the sender was interrupted, and the output has only a part";
                    break Err(Failure::new(Code::NotVerified, what));
                }
                Ended::Whole if args.once => break Ok(()),
                Ended::Incomplete if args.once => {
                    let what = "the transfer ended, but not everything is there";
                    break Err(Failure::new(Code::NotVerified, what));
                }
                Ended::Whole | Ended::Incomplete => {}
            },
            () = end.asked() => break match args.once {
                true => Err(Failure::new(Code::NotVerified, "ended before there was a whole transfer")),
                false => Ok(()),
            },
        }
    };
    serving.drain(GOODBYE).await;
    mesh.shutdown_within(GOODBYE).await;
    result
}

/// How a transfer ended.
enum Ended {
    /// Everything is there,
    Whole,
    /// or not.
    Incomplete,
    /// The standard output has a part of something. What came next would look like the rest of it.
    Torn,
}

/// Tells it if what is written to the standard output breaks off, also if the sender is gone and nobody waits for the rest.
struct Written<'a> {
    ended: &'a mpsc::UnboundedSender<Ended>,
    is_torn: bool,
}

impl Drop for Written<'_> {
    fn drop(&mut self) {
        if self.is_torn {
            _ = self.ended.send(Ended::Torn);
        }
    }
}

struct Server {
    mesh: Mesh,
    /// Without one, what comes from a standard input goes to the standard output.
    folder: Option<PathBuf>,
    keep: bool,
    output: Output,
    ended: mpsc::UnboundedSender<Ended>,
}

impl Server {
    /// Says how to send something here.
    fn welcome(&self) {
        let invite = self.mesh.invite();
        let (into, path) = match &self.folder {
            Some(folder) => (folder.display().to_string(), "PATH"),
            None => ("the standard output".into(), "-"),
        };
        for line in [
            format!("Receiving into {into}, reachable at {}.", state::places(&invite.ticket)),
            "The invite below is SECRET: whoever has it can send files here and read what others in this mesh".into(),
            "would let them read. It stays valid when this program is started again. Send with:\n".into(),
            format!("net send {path} --to {invite}\n"),
        ] {
            if self.folder.is_some() { self.output.say(line) } else { self.output.note(line) }
        }
    }

    /// Removes what senders began a week ago and never ended.
    async fn tidy(self: Arc<Self>) {
        while let Some(folder) = &self.folder {
            if let Err(error) = self.mesh.tidy_folder(folder).await {
                self.output.note(format!("old unfinished files were not looked for: {error}"));
            }
            tokio::time::sleep(TIDY).await;
        }
    }

    /// Takes what somebody offers, to its end.
    async fn take(&self, from: EntityId, offer: Offer, items: &Items<Offer>) -> Result<Received, Refused> {
        let looks = matches!(offer, Offer::Folder { dry_run: true, .. });
        let progress = self.output.progress();
        let mut watch = Watch { output: self.output, from, looks, progress, bar: None, over: looks };
        let received = match offer {
            Offer::Folder { .. } => self.folders(offer, items, &mut watch).await,
            Offer::Pipe { name } => self.pipe(&name, items, &mut watch).await,
        };
        watch.end(&received);
        if !looks && let Ok(received) = &received {
            _ = self.ended.send(if received.missing == 0 { Ended::Whole } else { Ended::Incomplete });
        }
        received.map_err(Refused::new)
    }

    /// Fetches a folder; and others, if the sender has something to add.
    async fn folders(
        &self,
        first: Offer,
        items: &Items<Offer>,
        watch: &mut Watch,
    ) -> Result<Received, String> {
        let folder = self.folder.as_ref().ok_or("only what comes from a standard input is taken here")?;
        let (peers, mut total) = ([items.peer()], Received::default());
        // Files that are missing as they were changed.
        let (mut next, mut is_first, mut changed) = (Some(first), true, 0u64);
        while let Some(offer) = next {
            let Offer::Folder { catalogue, dry_run } = offer else { return Err("this was a folder".into()) };
            let id: BlobId = catalogue.parse().map_err(text)?;
            let fetch = self.mesh.fetch_folder(id, &peers, folder);
            let fetch = if self.keep { fetch.keep() } else { fetch };
            let mut fetch = if dry_run { fetch.dry_run() } else { fetch }.begin();
            let mut missing = 0;
            while let Some(event) = fetch.next().await {
                let Some(said) = Said::of(event) else { continue };
                match &said {
                    Said::Bytes(bytes) => total.bytes += bytes,
                    // They come again, but for those that are gone by now.
                    Said::Begins { files, .. } => {
                        total.missing =
                            total.missing.saturating_sub(std::mem::take(&mut changed).min(*files));
                    }
                    Said::Entry { is, .. } => {
                        total.entries += u64::from(is_first);
                        missing += u64::from(matches!(is, Is::Missing | Is::Changed));
                        changed += u64::from(*is == Is::Changed);
                    }
                    _ => {}
                }
                watch.see(&said);
                items.send(&said).await.map_err(text)?;
            }
            match fetch.done().await {
                Ok(_) | Err(BlobError::Incomplete { .. }) => {}
                Err(error) => return Err(error.to_string()),
            }
            items.send(&Said::Settled { missing }).await.map_err(text)?;
            total.missing += missing;
            next = items.next().await.map_err(text)?;
            is_first = false;
        }
        Ok(total)
    }

    /// Takes the bytes that a sender reads from its standard input.
    async fn pipe(&self, name: &str, items: &Items<Offer>, watch: &mut Watch) -> Result<Received, String> {
        let mut bytes = 0;
        if let Some(folder) = &self.folder {
            let mut file = Piped::new(folder, name, self.keep).map_err(text)?;
            while let Some(block) = items.next_bytes().await.map_err(text)? {
                file.write(&block).map_err(text)?;
                bytes += block.len() as u64;
                watch.see(&Said::Bytes(block.len() as u64));
            }
            file.finish().map_err(text)?;
            watch.see(&Said::Entry { path: name.into(), is: Is::New, why: None });
        } else {
            let (mut out, mut written) =
                (tokio::io::stdout(), Written { ended: &self.ended, is_torn: false });
            while let Some(block) = items.next_bytes().await.map_err(text)? {
                written.is_torn = true;
                out.write_all(&block).await.map_err(text)?;
                bytes += block.len() as u64;
            }
            out.flush().await.map_err(text)?;
            written.is_torn = false;
        }
        Ok(Received { entries: 1, missing: 0, bytes })
    }
}

fn text(error: impl std::error::Error) -> String {
    error.to_string()
}

/// Shows what happens in a transfer, and that it was cut off if nobody says how it ended.
struct Watch {
    output: Output,
    from: EntityId,
    /// Nothing is changed here: there is nothing to be shown.
    looks: bool,
    progress: Progress,
    bar: Option<Bar>,
    over: bool,
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.progress.clear();
        if !self.over {
            let from = self.from;
            self.output.note(format!("{from:?} is gone; what arrived is kept for the next attempt"));
            self.output.emit(&json!({"event": "interrupted", "from": from.to_string()}));
        }
    }
}

impl Watch {
    fn see(&mut self, said: &Said) {
        match said {
            _ if self.looks => {}
            Said::Begins { files, bytes, here } => {
                self.output.emit(&json!({"event": "begins", "files": files, "bytes": bytes, "here": here}));
                let there =
                    if *here > 0 { format!(", {} of it here already", size(*here)) } else { String::new() };
                self.progress.note(format!("{}, {}{there}", several(*files, "file"), size(*bytes)));
                let bar = self.progress.bytes("receiving", *bytes);
                bar.begin_at(*here);
                self.bar = Some(bar);
            }
            Said::Bytes(n) => {
                let bar = self.bar.get_or_insert_with(|| self.progress.reading("receiving"));
                let before = bar.position();
                bar.add(*n);
                if before / TELL != (before + n) / TELL {
                    self.output.emit(&json!({"event": "progress", "bytes": before + n}));
                }
            }
            Said::Entry { path, is, why } => {
                if let Some(why) = why {
                    self.progress.note(printable(&format!("{path}: {why}")));
                }
                tell(self.output, path, *is, why.as_deref());
            }
            Said::Settled { .. } => {}
        }
    }

    fn end(&mut self, received: &Result<Received, String>) {
        self.over = true;
        self.progress.clear();
        match received {
            Ok(_) if self.looks => {}
            Ok(Received { entries, missing, bytes }) => {
                let (verified, bytes) = (entries.saturating_sub(*missing), *bytes);
                self.output.note(format!("{verified} of {entries} files and folders verified."));
                self.output.emit(
                    &json!({"event": "received", "verified": verified, "entries": entries, "bytes": bytes}),
                );
            }
            Err(why) => {
                self.output.note(printable(&format!("from {:?}: {why}", self.from)));
                let from = self.from.to_string();
                self.output.emit(&json!({"event": "refused", "from": from, "error": why}));
            }
        }
    }
}
