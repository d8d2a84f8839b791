//! Fetches a folder: its catalogue, then the blobs of which something is needed, some at a time.

use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use async_channel::Sender;
use futures_util::future::try_join;
use net_proto::codec::Wire;
use net_proto::exchange::{
    BlobId, CATALOGUE, Command, Event, Exchange, Failure, MAX_CATALOGUE, Readers, Record, State, Why,
};
use net_proto::identity::EntityId;
use net_proto::time::Duration;

use super::block::{Block, Done, Target};
use super::compare::{Compare, Needed};
use super::place::Places;
use super::records::Records;
use super::write::{How, date_folder, lock};
use super::{Fetched, FolderEvent, Missing, Outcome};
use crate::blob::{EVENTS, On, Refusals, arrive, with};
use crate::port::Port;
use crate::rt::{self, Task};
use crate::{BlobError, Mesh};

/// After this time it is asked again whether there is a place for one more fetch.
const AGAIN: Duration = Duration::from_millis(200);

/// A folder that is to be fetched.
pub(super) struct Job {
    pub mesh: Mesh,
    pub id: BlobId,
    pub from: BTreeSet<EntityId>,
    pub how: How,
}

/// Tells what happens, and sums it up.
struct Voice {
    events: Sender<FolderEvent>,
    /// With the first entry that is missing.
    sum: Mutex<(Fetched, Option<(String, Missing)>)>,
}

impl Voice {
    async fn tell(&self, events: Vec<FolderEvent>) {
        for event in events {
            self.count(&event);
            // Who does not listen need not.
            _ = self.events.send(event).await;
        }
    }

    fn count(&self, event: &FolderEvent) {
        let (sum, first) = &mut *lock(&self.sum);
        match event {
            FolderEvent::Begins { .. } => {}
            FolderEvent::Bytes(bytes) => sum.bytes += bytes,
            FolderEvent::Entry { path, outcome } => {
                sum.entries += 1;
                if let Outcome::Missing(why) = outcome {
                    sum.missing += 1;
                    first.get_or_insert_with(|| (path.clone(), why.clone()));
                }
            }
        }
    }
}

/// An error of the files that hold the catalogue.
fn failed(error: io::Error) -> BlobError {
    match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => Failure::NoBlob.into(),
        _ => BlobError::file(&std::env::temp_dir())(error),
    }
}

pub(super) async fn run(job: Job, events: Sender<FolderEvent>) -> Result<Fetched, BlobError> {
    let voice = Voice { events, sum: Mutex::default() };
    let (catalogue, how) = (Arc::new(catalogue(&job).await?), job.how.clone());
    let compared = with(catalogue.clone(), move |catalogue| Compare::of(catalogue.clone(), how)).await?;
    let mut compare = compared.1.map_err(failed)?;
    loop {
        let step = |compare: &mut Compare| {
            let mut events = Vec::new();
            compare.step(&mut events).map(|goes_on| (goes_on, events))
        };
        let (back, stepped) = with(compare, step).await?;
        compare = back;
        let (goes_on, events) = stepped.map_err(failed)?;
        voice.tell(events).await;
        if !goes_on {
            break;
        }
    }
    let plan = compare.finish();
    let (files, bytes, here) = (plan.stands.len() as u64, plan.bytes, plan.here);
    voice.tell(vec![FolderEvent::Begins { files, bytes, here }]).await;
    if !job.how.looks {
        let (target, blobs) = Target::of(catalogue.clone(), job.how.clone(), plan);
        let (target, blobs) = (Arc::new(target), Mutex::new(VecDeque::from(blobs)));
        // While one begins or ends, the other one uses the line.
        try_join(some(&job, &target, &blobs, &voice), some(&job, &target, &blobs, &voice)).await?;
        let root = job.how.root.clone();
        with(catalogue, move |catalogue| date_folders(catalogue, root)).await?.1.map_err(failed)?;
    }
    let (sum, first) = lock(&voice.sum).clone();
    match first {
        Some((path, why)) => Err(BlobError::Incomplete { missing: sum.missing, path, why }),
        None => Ok(sum),
    }
}

/// The catalogue, in a file that is gone with this program.
async fn catalogue(job: &Job) -> Result<File, BlobError> {
    loop {
        let (from, folder) = (job.from.clone(), std::env::temp_dir());
        match arrive(&job.mesh, job.id, from, Readers::Nobody, folder, MAX_CATALOGUE).await {
            Ok(came) => {
                came.part.remove();
                return Ok(came.part.file);
            }
            Err(BlobError::Failed(Failure::Full)) => rt::sleep(AGAIN).await,
            Err(error) => return Err(error),
        }
    }
}

/// Fetches blobs until there are no more.
async fn some(
    job: &Job,
    target: &Arc<Target>,
    blobs: &Mutex<VecDeque<Needed>>,
    voice: &Voice,
) -> Result<(), BlobError> {
    loop {
        let next = lock(blobs).pop_front();
        let Some(blob) = next else { return Ok(()) };
        while let Err(error) = fetch(job, target.clone(), blob.clone(), voice).await {
            if error != BlobError::Failed(Failure::Full) {
                return Err(error);
            }
            rt::sleep(AGAIN).await;
        }
    }
}

/// Fetches what is needed of a blob.
async fn fetch(job: &Job, target: Arc<Target>, blob: Needed, voice: &Voice) -> Result<(), BlobError> {
    let (port, id) = (Port::<Exchange>::new(&job.mesh.inner.builtin), blob.id);
    let events = port.subscribe(EVENTS);
    let on = On { port: port.clone(), shelf: events.number() };
    let (shelf, from) = (on.shelf, job.from.iter().copied().collect());
    port.tell(Command::Fetch { shelf, blob: id, readers: Readers::Nobody, from });
    let mut refusals = Refusals::of(job.from.len(), job.mesh.inner.runtime.now());
    let (mut block, mut came) = (Some(Block::of(target, blob)), Vec::new());
    let mut work: Option<Task<(Block, io::Result<Done>)>> = None;
    loop {
        // All that came while the last ones were written is written together.
        if !came.is_empty()
            && let Some(mut block) = block.take()
        {
            let items = std::mem::take(&mut came);
            work = Some(rt::blocking(move || {
                let done = block.take(items);
                (block, done)
            }));
        }
        let next = match &mut work {
            Some(task) => rt::first(task, events.next()).await,
            None => Err(events.next().await),
        };
        let event = match next {
            Ok(ended) => {
                let (back, done) = ended.map_err(|_| BlobError::Shutdown)?;
                (work, block) = (None, Some(back));
                let done = done.map_err(failed)?;
                if let Some(items) = done.skip {
                    port.tell(Command::Skip { shelf, items });
                }
                for item in done.stored {
                    port.tell(Command::Stored { shelf, item, ok: true });
                }
                for large in done.unsynced {
                    drop(rt::blocking(move || large.sync()));
                }
                voice.tell(done.events).await;
                continue;
            }
            Err(event) => event.ok_or(BlobError::Shutdown)?,
        };
        // Nothing is under way then.
        if let Some((_, why)) = refusals.see(&event)
            && !refusals.overtook(&job.mesh).await
            && let Some(block) = block.take()
        {
            let missing = if why == Why::Unreadable { Missing::Changed } else { Missing::Refused(why) };
            let (_, lost) = with(block, move |block| block.give_up(&missing)).await?;
            voice.tell(lost.map_err(failed)?).await;
            return Ok(());
        }
        match event {
            Event::Came { item, bytes, .. } => came.push((item, bytes)),
            Event::Now { state: State::Whole, .. } => return Ok(()),
            Event::Now { state: State::Failed(why), .. } => return Err(why.into()),
            Event::Now { .. } | Event::Refused { .. } | Event::Wanted { .. } => {}
        }
    }
}

/// When all is in its place, folders get the times that they have at the sender.
fn date_folders(catalogue: &Arc<File>, root: PathBuf) -> io::Result<()> {
    let mut records = Records::of(catalogue.clone(), CATALOGUE.len() as u64);
    let mut places = Places::below(root, false);
    while let Some(record) = records.read(Record::decode)? {
        if let Record::Entry(entry) = record
            && entry.file.is_none()
            && let Ok(at) = places.of(&entry.path)
        {
            date_folder(&at, &entry);
        }
    }
    Ok(())
}
