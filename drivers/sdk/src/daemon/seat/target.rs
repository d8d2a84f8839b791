//! What a seat does to get its daemon.

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join;
use net_proto::daemon::Image;
use net_proto::exchange::List;
use net_proto::handover::{Answer, Chain, Offer, Parts, Refusal, Request, Standing, Terms, Title};
use net_proto::identity::EntityId;

use super::Seat;
use crate::channel::{ChannelError, Why};
use crate::daemon::loan::Loan;
use crate::daemon::task::{read_state, revive};
use crate::daemon::{Daemon, DaemonError, Result, herald, tags};
use crate::hosts::Blob;

/// A daemon that is on its way here.
pub(super) struct Stage<D> {
    /// What was said of it last.
    offer: Offer,
    parts: Parts,
    /// The last image that came, and the value that was made of it. Nothing runs it.
    ready: Option<(Blob, Image, D)>,
    /// It was given to this node before that had its image, so the node has restarted since: perhaps from a backup.
    is_resent: bool,
    /// Counts those that are on their way.
    _place: Arc<()>,
}

fn cannot(why: impl ToString) -> Refusal {
    Refusal::Cannot(why.to_string())
}

/// Runs the daemon's code, and takes its time.
fn make_ready<D: Daemon>(name: &str, blob: Blob) -> Result<(Blob, Image, D), Refusal> {
    let image = Image::decode_shared(&blob.bytes.clone().into_bytes()).map_err(cannot)?;
    if !image.outbox.is_empty() || image.sequence > u64::MAX / 2 {
        return Err(cannot("that is no image of a daemon that moves"));
    }
    let value = revive::<D>(name, &image.state).map_err(cannot)?;
    Ok((blob, image, value))
}

impl<D: Daemon> Seat<D> {
    /// Answers another host. `Err`: the seat is over.
    pub(super) async fn asked(
        &mut self,
        from: EntityId,
        request: Request,
        is_allowed: bool,
    ) -> Result<Answer> {
        let now = self.task.shared.runtime.now();
        let is_wanted = {
            let mut state = self.task.shared.state();
            state.is_away = false;
            !self.task.wanted.is_closed()
        };
        let is_given = matches!(request, Request::Own(_));
        let (offer, answer) = match request {
            _ if !is_wanted => return Ok(Answer::Refused(Refusal::Busy)),
            // The node is shutting down, and only waits for its durable daemons: this one would end with it.
            Request::Offer(_) if self.task.mesh.inner.daemons.is_closed() => {
                return Ok(Answer::Refused(Refusal::Busy));
            }
            Request::Offer(offer) => {
                let shown = (offer.chain.deed().epoch, offer.chain.trail());
                let answer = self.handover.handle_offer(now, from, offer.attempt, shown);
                // The daemon has read on since an earlier attempt, and may have forgotten lives of which events wait here. It would
                // take those again, so the next image subscribes anew.
                if matches!(answer, Answer::Take { .. })
                    && let Some(stage) = &mut self.stage
                {
                    stage.ready = None;
                    self.task.sources.clear();
                }
                (offer, answer)
            }
            Request::Own(offer) if Box::pin(self.returns(&offer.chain)).await? => {
                return Ok(Answer::Refused(Refusal::Busy));
            }
            Request::Own(offer) => loop {
                let (shown, own) = ((offer.chain.deed(), offer.chain.trail()), self.task.shared.title());
                let answer = self.handover.handle_own(now, from, offer.attempt, shown, own.chain.trail());
                if let Some(answer) = answer {
                    break (offer, answer);
                }
                self.stage.iter_mut().for_each(|stage| stage.offer.chain = offer.chain.clone());
                self.drive().await?;
            },
            Request::Image { attempt, list, chunks, .. } => {
                let answer = match self.handover.handle_image(now, from, attempt) {
                    Ok(()) => self.image(list, chunks).await,
                    Err(why) => Err(why),
                };
                if answer.is_err() {
                    self.handover.handle_withdrawn(from, attempt);
                    self.drive().await?;
                }
                return Ok(answer.unwrap_or_else(Answer::Refused));
            }
            Request::Cancel { attempt, .. } => {
                self.handover.handle_withdrawn(from, attempt);
                self.drive().await?;
                return Ok(Answer::Refused(Refusal::Unknown));
            }
            Request::Force(chain) => return self.forced(chain).await,
            Request::Where(_) => return Ok(Answer::Refused(Refusal::Unknown)),
        };
        self.drive().await?;
        let attempt = offer.attempt;
        if matches!(answer, Answer::Take { .. })
            && let Err(why) = self.admit(from, offer, is_allowed).await
        {
            self.handover.handle_withdrawn(from, attempt);
            self.drive().await?;
            return Ok(Answer::Refused(why));
        }
        if let (Answer::Take { .. }, Some(stage)) = (&answer, &mut self.stage) {
            stage.is_resent = is_given;
        }
        Ok(answer)
    }

    /// Makes sure of all that the daemon needs here: whatever may fail should do so while it can stay where it is.
    async fn admit(&mut self, from: EntityId, mut offer: Offer, is_allowed: bool) -> Result<(), Refusal> {
        let is_same = |terms: &Terms| *terms == Terms { grants: terms.grants.clone(), ..offer.terms.clone() };
        if self.stage.as_ref().is_some_and(|stage| is_same(&stage.offer.terms)) {
            return Ok(());
        }
        self.stage = None;
        self.task.sources.clear();
        let (mesh, terms) = (self.task.mesh.clone(), &offer.terms);
        let kind =
            mesh.inner.daemons.kind(D::kind()).filter(|_| terms.kind == D::kind()).ok_or(Refusal::NoKind)?;
        if terms.is_durable != self.task.store.is_some() {
            return Err(Refusal::NoDirectory);
        }
        if !is_allowed {
            kind.allows(from, &offer).await?;
        }
        let grants = Loan::grants(&mesh, offer.chain.name(), terms).await.map_err(cannot)?;
        self.task.patron(terms);
        let place =
            kind.reserve(mesh.inner.daemons.find(self.task.shared.id).ok_or(Refusal::Busy)?, terms)?;
        // One that only serves is called by its id also if the node has no tag for it.
        let needs_tags = self.task.is_guest && !(terms.tags.is_empty() && terms.publishes.is_empty());
        if needs_tags && !mesh.inner.daemons.take_tags(self.task.shared.id, tags::count(terms)) {
            return Err(Refusal::NoRoom("tags".into()));
        }
        mesh.inner
            .known
            .read(|known| known.index.check(self.part().as_bytes(), &terms.tags))
            .map_err(cannot)?;
        self.task.open(terms).await.map_err(cannot)?;
        // Callers find this node by the time that the daemon is here.
        self.task.serve(terms).await.map_err(cannot)?;
        self.task.is_paused = true;
        offer.terms.grants = grants;
        let stage = Stage { offer, parts: Parts::default(), ready: None, is_resent: false, _place: place };
        self.stage = Some(Box::new(stage));
        Ok(())
    }

    /// Takes chunks of an image. Once that is whole, the daemon could go on with it.
    async fn image(&mut self, list: List, chunks: Vec<(u32, Bytes)>) -> Result<Answer, Refusal> {
        let stage = self.stage.as_mut().ok_or(Refusal::Unknown)?;
        // A daemon that did nothing since the last image costs nothing in its pause.
        if stage.ready.as_ref().is_some_and(|(blob, ..)| blob.list == list) {
            self.handover.handle_ready(list.id());
            return Ok(Answer::Ready(list.id()));
        }
        let (mut parts, name) = (mem::take(&mut stage.parts), self.task.shared.name.clone());
        let earlier = stage.ready.take();
        // Only behind an image that was taken: who brings none but bad ones must not fill the disk.
        let store = self.task.store.clone().filter(|_| earlier.is_some());
        let read = read_state(self.task.crews(), name, move |name| {
            let came: Vec<u32> = chunks.iter().map(|(item, _)| *item).collect();
            let lacks = parts.take(&list, chunks)?;
            if !lacks.is_empty() {
                return Ok((parts, Err(lacks)));
            }
            // The disk works while the image is put together, and the daemon's code reads it.
            if let Some(store) = store {
                store.write_ahead(&list, came, |item| parts.chunk(&list, item));
            }
            // The earlier state is dropped first, so its bytes have no other owner, and can be changed where they are.
            let earlier = earlier.map(|(blob, _image, _value)| (blob.list, blob.bytes.into_bytes()));
            let (before, room) = earlier.unwrap_or_default();
            let bytes = Bytes::from(parts.whole(&before, Vec::from(room)));
            let blob = Blob { list, bytes: bytes.into() };
            make_ready::<D>(name, blob).map(|ready| (parts, Ok(ready)))
        });
        let (parts, ready) = read.await.map_err(cannot)??;
        stage.parts = parts;
        let (blob, image, value) = match ready {
            Ok(ready) => ready,
            Err(lacks) => return Ok(Answer::Lacks(lacks)),
        };
        let root = blob.list.id();
        if let Some(store) = self.task.store.clone() {
            store.stage(self.task.shared.id, &blob).await.map_err(cannot)?;
        }
        // From now on a publisher that flushes waits for this node, too.
        self.task.subscribe_as(true, &stage.offer.terms, &image).await.map_err(cannot)?;
        for (_, source) in &self.task.sources {
            // That the daemon is ahead, a publisher says to each host, and then lets it read.
            if let Err(refusal @ ChannelError::Refused { why, .. }) = source.admitted()
                && why != Why::Ahead
            {
                return Err(cannot(refusal));
            }
        }
        stage.ready = Some((blob, image, value));
        self.handover.handle_ready(root);
        Ok(Answer::Ready(root))
    }

    /// Has the image ready with which this node gave the daemon away, to go on by this chain.
    pub(super) async fn restage(&mut self, chain: Chain) -> Result<(), Refusal> {
        let (terms, name) = (self.task.shared.title().terms.clone(), self.task.shared.name.clone());
        let frozen = self.task.shared.state().frozen.clone().ok_or(Refusal::Unknown)?;
        let read =
            read_state(self.task.crews(), name, move |name| make_ready::<D>(name, Blob::clone(&frozen)));
        let (blob, image, value) = read.await.map_err(cannot)??;
        self.task.is_paused = true;
        self.task.patron(&terms);
        self.task.open(&terms).await.map_err(cannot)?;
        self.task.serve(&terms).await.map_err(cannot)?;
        let is_admitted = self.task.is_admitted(&chain, &terms);
        self.task.subscribe_as(is_admitted, &terms, &image).await.map_err(cannot)?;
        let (offer, ready) = (Offer { attempt: 0, chain, terms }, Some((blob, image, value)));
        let stage = Stage { offer, parts: Parts::default(), ready, is_resent: false, _place: Arc::new(()) };
        self.stage = Some(Box::new(stage));
        Ok(())
    }

    /// Stores that the daemon belongs to this node.
    pub(super) async fn take(&mut self) -> Result<()> {
        let mut stage = self.stage.take().ok_or(DaemonError::Ended)?;
        let parts = mem::take(&mut stage.parts);
        let (Offer { chain, terms, .. }, ready) = (&stage.offer, &stage.ready);
        let terms = Terms { version: D::VERSION, ..terms.clone() };
        let title = Title { chain: chain.clone(), terms, standing: Standing::Here };
        let blob = ready.as_ref().map(|(blob, ..)| blob).ok_or(DaemonError::Ended)?;
        self.is_taking = true;
        // The chunks are freed while the disk works, and not when the daemon could run.
        let (stored, ()) = join(self.entitle(title, Some(blob)), async move { drop(parts) }).await;
        stored?;
        (self.stage, self.is_taking) = (Some(stage), false);
        self.handover.handle_stored();
        Ok(())
    }

    /// Runs it.
    pub(super) async fn arrive(&mut self) -> Result<()> {
        if self.task.store.is_some() && self.stage.as_ref().is_some_and(|stage| stage.is_resent) {
            herald::doubt(&self.task.mesh, self.task.shared.id, self.task.shared.title().chain.deed().epoch);
        }
        let (_, image, value) = self.stage.take().and_then(|stage| stage.ready).ok_or(DaemonError::Ended)?;
        let id = self.task.shared.id;
        self.task.store.iter().for_each(|store| store.unstage(&id));
        self.task.value = Some(value);
        // Its clock has stood still since it was frozen.
        let time = Some(image.time);
        self.settle(image, time).await?;
        self.task.shared.state().frozen = None;
        self.vouch().await?;
        self.open_up();
        self.proclaim();
        // Its room was taken when it was offered, and who looked then found nothing.
        self.task.stir();
        if let Some(kind) = self.task.mesh.inner.daemons.kind(D::kind()) {
            kind.has_arrived(id);
        }
        Ok(())
    }

    /// It does not come, or from another node than was expected.
    pub(super) fn discard(&mut self) {
        self.stage = None;
        self.task.sources.clear();
        self.task.served = None;
        self.vacate();
        if self.left.is_none() {
            self.dismiss();
        }
    }
}
