//! What a node with daemons answers others: hosts, who pass daemons on; and whoever looks at daemons or operates them.

use std::sync::{Arc, Weak};

use net_proto::authority::Right;
use net_proto::codec::Wire;
use net_proto::handover::{
    Answer, Chain, DaemonId, Offer, Refusal, Request, SERVICE, Standing, Title, reign,
};
use net_proto::identity::EntityId;
use net_proto::mesh::index::caps;

use super::courier::QUICKLY;
use super::loan::Loan;
use super::member::Member;
use super::orders::{MAX_COMPARED, ORDERS, Order, Outcome};
use super::plan::{Past, Plan};
use super::recruit;
use super::shared::Mail;
use super::tags::announce;
use super::titles::{supersede, title};
use super::{DaemonError, Hosted, Result, herald};
use crate::mesh::Inner;
use crate::{Caller, Mesh, Refused, rt};

/// The tag of a node that answers both services.
const TAG: &str = "daemons";
/// Longer requests are read and checked where that holds nobody up.
const LONG: usize = 4 << 10;
/// The same for images, which are only copied here.
const LONG_IMAGE: usize = 256 << 10;

/// From now on this node answers.
pub(super) async fn begin(mesh: &Mesh) -> Result<()> {
    let mut served = mesh.inner.daemons.served.lock().await;
    if served.is_none() {
        // They do not keep the node running.
        let (node, same) = (Arc::downgrade(&mesh.inner), Arc::downgrade(&mesh.inner));
        let hosts =
            mesh.serve_bytes(SERVICE, move |caller: Caller, body| host(node.clone(), caller.id(), body));
        let orders = mesh.serve(ORDERS, move |caller: Caller, order| obey(same.clone(), caller.id(), order));
        let ended = |_| DaemonError::Ended;
        *served = Some([hosts.own().await.map_err(ended)?, orders.own().await.map_err(ended)?]);
        announce(mesh, TAG, &caps().tag(TAG));
    }
    drop(served);
    herald::resume(mesh).await;
    Ok(())
}

fn mesh_of(node: &Weak<Inner>) -> Result<Mesh, Refused> {
    node.upgrade().map(|inner| Mesh { inner }).ok_or_else(Refused::busy)
}

async fn host(node: Weak<Inner>, from: EntityId, body: Vec<u8>) -> Result<Vec<u8>, Refused> {
    let mesh = mesh_of(&node)?;
    let (id, me, offered) = (mesh.mesh_id(), mesh.id(), mesh.inner.daemons.offered());
    let is_long = body.len() > if Request::is_image(&body) { LONG_IMAGE } else { LONG };
    let read = move || {
        Request::decode_exact(&body)
            .map(|it| it.is_proven_after(offered.as_deref(), &id, from, me).then_some(it))
    };
    let request = if is_long { rt::blocking(read).await? } else { read() }?;
    if let Some(Request::Offer(offer)) = &request {
        mesh.inner.daemons.note_offered(&offer.chain);
    }
    let answer = match request {
        Some(request) => answer(&mesh, from, request).await,
        None => Err(Refusal::NotOwner),
    };
    Ok(answer.unwrap_or_else(Answer::Refused).to_vec())
}

async fn answer(mesh: &Mesh, from: EntityId, request: Request) -> Result<Answer, Refusal> {
    let (daemon, roster) = (request.daemon(), &mesh.inner.daemons);
    let (seat, is_allowed) = match (&request, roster.find(daemon)) {
        (Request::Where(_), seat) => return owner(mesh, from, daemon, seat).await,
        (_, Some(seat)) => (seat, false),
        (Request::Offer(offer) | Request::Own(offer), None) => {
            let store = if offer.terms.is_durable { mesh.inner.hosts.store().await } else { Ok(None) };
            let store = store.map_err(|why| Refusal::Cannot(why.to_string()))?;
            // That is owed whether the daemon can run here now or not.
            if matches!(request, Request::Own(_))
                && let Some(Title { chain, .. }) = title(mesh, daemon).await.as_deref()
                && let Some(answer) = Answer::if_past(chain.deed().epoch, chain.trail(), &offer.chain.deed())
            {
                return Ok(answer);
            }
            // So is this: after any other refusal the source would wait for good.
            let memory = store.map_or_else(|| roster.memory(), |store| store.memory);
            if matches!(request, Request::Own(_)) && offer.chain.deed().memory != memory {
                return Err(Refusal::Forgotten);
            }
            (seat_for(mesh, from, offer).await?, true)
        }
        (Request::Force(force), None) => match overrule(mesh, force).await? {
            Some(seat) => (seat, false),
            None => return Ok(Answer::Live),
        },
        (Request::Image { .. } | Request::Cancel { .. }, None) => return Err(Refusal::Unknown),
    };
    let (back, answer) = async_channel::bounded(1);
    seat.handle.shared.post(Mail::Asked { from, request: Box::new(request), is_allowed, back });
    // The seat has ended. This handle kept it until now, if nothing else did.
    answer.recv().await.map_err(|_| Refusal::Busy)
}

/// Notes a force in the title of a daemon that has no seat. `Some`: it has this one by now.
async fn overrule(mesh: &Mesh, force: &Chain) -> Result<Option<Hosted>, Refusal> {
    fn is_overruled(title: &Title, force: &Chain) -> bool {
        reign(title.chain.deed().epoch) < reign(force.deed().epoch)
    }
    let seat = supersede(mesh, force, is_overruled).await?;
    if title(mesh, force.id()).await.is_some() {
        herald::rouse(mesh);
    }
    Ok(seat)
}

/// Those of these daemons of which this node has stored a higher epoch, as far as `from` may see them.
async fn later(mesh: &Mesh, from: EntityId, epochs: &[(DaemonId, u64)]) -> Result<Outcome> {
    mesh.inner.hosts.store().await?;
    let mut all = Vec::new();
    for &(daemon, epoch) in epochs.iter().take(MAX_COMPARED) {
        if let Some(title) = title(mesh, daemon).await
            && title.chain.deed().epoch > epoch
            && may_see(mesh, from, &title).await
        {
            all.push(daemon);
        }
    }
    Ok(Outcome::Later(all))
}

/// On which node the log with this number was recovered. Any member of the old log has to be told, and only those who have met it know its number.
async fn recovered(mesh: &Mesh, daemon: DaemonId, number: u64) -> Result<Outcome> {
    let member = mesh.inner.daemons.members().into_iter().find(|member| member.id == daemon);
    let by = if let Some(member) = member {
        member.book.read().await?.recovered_on(number)
    } else {
        let applicant = mesh.inner.daemons.applicants().into_iter().find(|it| it.id == daemon);
        let Some(applicant) = applicant else { return Ok(Outcome::Elsewhere) };
        applicant.look(move |ledger| ledger.recovered_on(number)).await.flatten()
    };
    Ok(by.map_or(Outcome::Elsewhere, |(node, grants)| Outcome::Recovered(node, grants)))
}

async fn owner(
    mesh: &Mesh,
    from: EntityId,
    daemon: DaemonId,
    seat: Option<Hosted>,
) -> Result<Answer, Refusal> {
    // In the order of a move: one that is given away between the two is found by the second.
    let running = seat.as_ref().filter(|seat| seat.is_here()).map(|seat| seat.handle.shared.title());
    let kept = seat.as_ref().and_then(|seat| seat.handle.shared.kept());
    if let Some((title, memory)) = kept
        && may_see(mesh, from, &title).await
    {
        return Ok(Answer::Kept { chain: title.chain.clone(), memory });
    }
    drop(seat);
    let runs = running.is_some();
    let title = if runs { running } else { title(mesh, daemon).await };
    match title {
        Some(title) if may_see(mesh, from, &title).await => {
            Ok(Answer::Owned { chain: title.chain.clone(), runs })
        }
        _ => Err(Refusal::Unknown),
    }
}

/// Makes a seat for a daemon that is offered, if its owner may bring it.
async fn seat_for(mesh: &Mesh, from: EntityId, offer: &Offer) -> Result<Hosted, Refusal> {
    let (Offer { chain, terms, .. }, roster) = (offer, &mesh.inner.daemons);
    let kind = roster.kind(&terms.kind).ok_or(Refusal::NoKind)?;
    kind.allows(from, offer).await?;
    if terms.is_durable
        && let Some(store) = mesh.inner.hosts.open_store().await
        && title(mesh, chain.id()).await.is_none()
    {
        let of_kind = |it: &Title| it.terms.kind == terms.kind && it.chain.creator() != mesh.id();
        let own = store.burden(|it| of_kind(it) && it.chain.creator() == chain.creator());
        if own >= kind.remembers || store.burden(of_kind) / 4 >= kind.remembers {
            return Err(Refusal::NoRoom("titles".into()));
        }
    }
    // The seat asks both again, but by then the channels of the one that has left are closed.
    if roster.lingers(chain.name()) {
        Loan::grants(mesh, chain.name(), terms).await.map_err(|why| Refusal::Cannot(why.to_string()))?;
        kind.check_room(chain.id(), terms)?;
    }
    let claim = match roster.claim(chain.name(), Some(chain.id())).await {
        Ok(claim) => claim,
        Err(Some(same)) if same.id() == chain.id() => return Ok(same),
        Err(Some(_)) => return Err(Refusal::NameTaken),
        Err(None) => return Err(Refusal::Busy),
    };
    // Only now nobody changes what is stored under this name.
    let store = mesh.inner.hosts.open_store().await;
    let is_in_the_way = |it: &Title| it.chain.name() == chain.name() && it.standing.owns();
    if store.as_ref().is_some_and(|store| !store.titles(is_in_the_way).is_empty()) {
        return Err(Refusal::NameTaken);
    }
    let (title, past) = match title(mesh, chain.id()).await {
        Some(title) if title.terms.is_durable != terms.is_durable => return Err(Refusal::NotOwner),
        Some(title) => (title, Past::Known),
        None => (
            Arc::new(Title { chain: chain.clone(), terms: terms.clone(), standing: Standing::Gone }),
            Past::Offered,
        ),
    };
    let store = store.filter(|_| terms.is_durable);
    Ok((kind.start)(mesh, claim, Plan { title, past, store, is_passing: false, is_said: false }))
}

fn operates(mesh: &Mesh, who: EntityId, Title { chain, terms, .. }: &Title) -> bool {
    // An operator that has spawned it again does not name itself.
    who == mesh.id()
        || who == chain.creator()
        || terms.patron() == Some(who)
        || terms.operators.contains(&who)
}

async fn may_see(mesh: &Mesh, who: EntityId, title: &Title) -> bool {
    operates(mesh, who, title)
        || title.chain.may_force(&who)
        || matches!(mesh.may(who, Right::See, title.chain.name()).await, Ok(Ok(_)))
}

async fn obey(node: Weak<Inner>, from: EntityId, order: Order) -> Result<Outcome, Refused> {
    let mesh = mesh_of(&node)?;
    if let Order::Enlist(posting) = &order {
        let enlisted = Box::pin(recruit::enlist(&mesh, from, posting)).await;
        return Ok(enlisted.map_or_else(|why| Outcome::Failed(mesh.id(), why.into()), |()| Outcome::Enlisted));
    }
    if let Order::Later(epochs) = &order {
        return outcome(later(&mesh, from, epochs).await);
    }
    if let Order::Recovered(daemon, number) = order {
        return outcome(recovered(&mesh, daemon, number).await);
    }
    if matches!(order, Order::Kept) {
        let mut all = Vec::new();
        for seat in mesh.inner.daemons.all() {
            let Some((title, _)) = seat.handle.shared.kept() else { continue };
            if may_see(&mesh, from, &title).await {
                all.push((seat.id(), seat.name().to_owned()));
            }
        }
        return Ok(Outcome::Kept(all));
    }
    let (Order::Why(daemon)
    | Order::Move(daemon, _)
    | Order::Stop(daemon)
    | Order::Lines(daemon)
    | Order::Find(daemon)
    | Order::Confirm(daemon)) = order
    else {
        let mut all = Vec::new();
        for seat in mesh.inner.daemons.all() {
            if may_see(&mesh, from, &seat.handle.shared.title()).await {
                all.extend(seat.handle.shared.about());
            }
        }
        for member in mesh.inner.daemons.members() {
            if shows(&member, from).await {
                all.extend(member.about());
            }
        }
        return Ok(Outcome::Daemons(all));
    };
    let member = mesh.inner.daemons.members().into_iter().find(|member| member.id == daemon);
    if let Some(member) = member {
        return obey_as(&member, from, order).await;
    }
    let Some(seat) = mesh.inner.daemons.find(daemon).filter(Hosted::is_here) else {
        return Ok(Outcome::Elsewhere);
    };
    let (title, only_looks) = (seat.handle.shared.title(), matches!(order, Order::Why(_)));
    if !(operates(&mesh, from, &title) || only_looks && may_see(&mesh, from, &title).await) {
        return Ok(Outcome::NotOperator);
    }
    let done = match order {
        Order::Move(_, Some(to)) => seat.move_to(to).await.map(|()| Outcome::Moved(to)),
        Order::Move(_, None) => seat.move_away().await.map(Outcome::Moved),
        Order::Stop(_) => seat.stop().await.map(|()| Outcome::Stopped),
        Order::Lines(_) => Ok(Outcome::Lines(seat.lines())),
        Order::Why(_) | Order::List | Order::Kept => seat.why().await.map(Outcome::Verdicts),
        Order::Find(_) | Order::Confirm(_) | Order::Enlist(_) | Order::Recovered(..) | Order::Later(_) => {
            Ok(Outcome::Elsewhere)
        }
    };
    outcome(done)
}

async fn shows(member: &Member, to: EntityId) -> bool {
    member.is_operator(to).await || matches!(member.mesh.may(to, Right::See, &member.name).await, Ok(Ok(_)))
}

/// The same for a daemon with a standby.
async fn obey_as(member: &Member, from: EntityId, order: Order) -> Result<Outcome, Refused> {
    if member.about().is_none() {
        return Ok(Outcome::Elsewhere);
    }
    let only_looks = matches!(order, Order::Why(_) | Order::Find(_) | Order::Confirm(_));
    if !(member.is_operator(from).await || only_looks && shows(member, from).await) {
        return Ok(Outcome::NotOperator);
    }
    outcome(match order {
        Order::Find(_) => Ok(Outcome::Leads(member.name.clone(), member.log.last())),
        // Who asks may give up a vote on this word, so it takes voters that can write.
        Order::Confirm(_) => match rt::timeout(QUICKLY, member.log.barrier()).await {
            Ok(Ok(position)) => Ok(Outcome::Leads(member.name.clone(), position)),
            _ => Ok(Outcome::Elsewhere),
        },
        Order::Why(_) => Ok(Outcome::Verdicts(member.why().await)),
        Order::Lines(_) => Ok(Outcome::Lines(member.lines())),
        Order::Move(_, Some(to)) => member.move_to(to).await.map(|()| Outcome::Moved(to)),
        Order::Move(_, None) => member.move_away().await.map(Outcome::Moved),
        Order::Stop(_) => member.stop().await.map(|()| Outcome::Stopped),
        _ => Ok(Outcome::Elsewhere),
    })
}

fn outcome(done: Result<Outcome>) -> Result<Outcome, Refused> {
    match done {
        Err(DaemonError::Moved { .. }) => Ok(Outcome::Elsewhere),
        Err(DaemonError::Move { to, why }) => Ok(Outcome::Failed(to, why)),
        Err(DaemonError::Unplaced(nodes)) => Ok(Outcome::Unplaced(nodes)),
        done => Ok(done?),
    }
}
