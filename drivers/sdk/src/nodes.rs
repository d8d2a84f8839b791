//! Nodes find each other by what they can do.

use std::borrow::Borrow;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;
use net_proto::identity::EntityId;
use net_proto::mesh::index::{Capabilities, Change, Found, Number, Predicate, Trace, Value, Want};
use net_proto::mesh::{Command, Event, MeshPlane};
use net_proto::time::Instant;
use net_shell::known::Watching;

use crate::mesh::Interest;
use crate::offers::Offers;
use crate::port::Port;
use crate::{Error, Mesh, Result};

/// The part of a node that an application speaks for.
const APP: &[u8] = b"app";

/// Two nodes with an association between them, over which the mesh speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// The nodes.
    pub ends: [EntityId; 2],
    /// From one to the other and back.
    pub rtt: Duration,
}

impl Mesh {
    /// Says what this node can do; it takes the place of what was announced before, and [`caps()`](crate::caps) alone
    /// withdraws it. The mesh hears of it within moments, and as long as this node lives: it is renewed, and gone when the
    /// node is.
    ///
    /// `Ok`: this node finds itself by it, and its neighbours are being told. Fails with [`Error::Announce`], which says
    /// what does not fit. Dropping the future has no effect.
    pub async fn announce(&self, what: Capabilities) -> Result<()> {
        let body = self.inner.known.read(|known| known.index.check(APP, &what))?;
        let port = Port::<MeshPlane>::new(&self.inner.builtin);
        let said = port.call(|call| Command::Say { call, part: APP.into(), body }).await;
        match said? {
            Event::Said { result, .. } => Ok(result?),
            // No other event has the number of this call.
            _ => Err(Error::Shutdown),
        }
    }

    /// Nodes that fit and can be reached, the best first: near, and not busy. This node is among them if it fits.
    ///
    /// It asks nobody: the answer is what this node knows now, and comes at once. A node that is gone is shown for some
    /// seconds more, so try the next one if a call fails. Of other [subnets](crate::MeshBuilder::subnet) it knows those
    /// that a watch, a subscription or a call looks for at present; [`Mesh::find_everywhere`] asks.
    pub fn find_nodes(&self, query: impl Borrow<Predicate>) -> Vec<Found> {
        self.inner.known.read(|known| known.index.find(query.borrow()))
    }

    /// Tells who fits, and from then on who begins, who ceases, and who fits still but says something else of itself; also that
    /// this node does. It begins with all who fit now, so nobody is missed between [`Mesh::find_nodes`] and this.
    ///
    /// It waits for who reads slowly: of several changes of a node the last one is told. Nobody else waits for it.
    ///
    /// Nodes of other [subnets](crate::MeshBuilder::subnet) come as soon as a gateway has answered, and go when none does any more:
    /// [`NodeWatch::missing`] tells where.
    pub fn watch_nodes(&self, query: impl Borrow<Predicate>) -> NodeWatch {
        let query: &Predicate = query.borrow();
        self.watch_with(query.clone(), || Want::from(query))
    }

    /// The same, but of other subnets only these are looked for.
    pub(crate) fn watch_with(&self, query: Predicate, abroad: impl FnOnce() -> Want) -> NodeWatch {
        NodeWatch { changes: self.inner.known.watch(query), abroad: self.inner.look_abroad(abroad) }
    }

    /// Who offers a replicated log or another name with a tag of its own. A thousand such watches are not all woken for each of those tags.
    pub(crate) fn watch_offer(&self, offers: &Offers, name: &str) -> NodeWatch {
        let query = offers.query(name);
        let abroad = self.inner.look_abroad(|| Want::from(&query));
        NodeWatch { changes: self.inner.known.watch_key(query, offers.key(name)), abroad }
    }

    /// All members of the mesh that this node knows, by id; also those that cannot be reached now.
    pub fn nodes(&self) -> Vec<EntityId> {
        self.inner.known.read(|known| known.nodes().map(|(id, _)| *id).collect())
    }

    /// What a node says of itself, as far as it says it to this one; `None` if it is not known.
    pub fn caps_of(&self, node: EntityId) -> Option<Capabilities> {
        self.inner.known.read(|known| known.index.caps(&node))
    }

    /// How a node says that it offers a name. Each of a thousand logs asks this of nodes that have a thousand tags.
    pub(crate) fn offer_of(&self, node: EntityId, offers: &Offers, name: &str) -> Option<Value> {
        self.inner.known.read(|known| known.index.value(&node, &offers.key(name)))
    }

    /// Whether the mesh, which has dealt with an offer of this node, had room for it: that is shared with all else that the node says.
    pub(crate) fn has_said(&self, offers: &Offers, name: &str) -> bool {
        offers.is_for_nobody(name) || self.offer_of(self.id(), offers, name).is_some()
    }

    /// Whether it says the name with a mark other than 0; `None`: it does not say it.
    pub(crate) fn is_marked(&self, node: EntityId, offers: &Offers, name: &str) -> Option<bool> {
        self.offer_of(node, offers, name)
            .map(|value| value != Value::Set && value.number() != Some(Number::default()))
    }

    /// The shortest way to a node by what all say of their links: relays in order, then the node. Empty: there is none.
    pub fn path_to(&self, node: EntityId) -> Vec<EntityId> {
        self.inner.known.read(|known| known.routes.path(&node)).unwrap_or_default()
    }

    /// Whether a node passes on what others send each other; `false`, too, if it is not known.
    pub fn relays(&self, node: EntityId) -> bool {
        self.inner.known.read(|known| known.node(&node).is_some_and(|node| node.relays))
    }

    /// Who is linked to whom in the mesh, each link once. The round trip is what the slower end says of it, to a tenth.
    pub fn links(&self) -> Vec<Link> {
        let link = |(one, other, rtt)| Link { ends: [one, other], rtt };
        self.inner.known.read(|known| known.routes.all().map(link).collect())
    }

    /// Why a node is found by a query, or why not: clause by clause.
    pub fn trace_node(&self, node: EntityId, query: impl Borrow<Predicate>) -> Trace {
        self.inner.known.read(|known| known.index.trace(&node, query.borrow()))
    }
}

/// Who begins and who ceases to fit, from [`Mesh::watch_nodes`]. It does not keep the mesh alive.
#[derive(Debug)]
#[must_use]
pub struct NodeWatch {
    changes: Watching,
    pub(crate) abroad: Option<Arc<Interest>>,
}

impl NodeWatch {
    /// Waits for the next change; `None` after the end of the mesh. Dropping the future takes nothing.
    pub async fn next(&mut self) -> Option<Change> {
        poll_fn(|cx| self.changes.poll_next(cx)).await
    }

    /// Waits until the gateways to other [subnets](crate::MeshBuilder::subnet) have answered, for 6 s at most; not at all in a mesh that is not
    /// divided. From then on [`Mesh::find_nodes`] has who fits there, but for [those that are missing](Self::missing). Dropping the future
    /// has no effect.
    pub async fn answered(&self) {
        if let Some(abroad) = &self.abroad {
            abroad.answered(Instant::FAR).await;
        }
    }

    /// Other [subnets](crate::MeshBuilder::subnet) of which it may lack nodes now: no gateway to them can be reached, none has answered
    /// yet, or more than 1,000 fit there. It knows the subnets that the gateways of this node's own are in.
    pub fn missing(&self) -> Vec<String> {
        self.abroad.as_ref().map(|abroad| abroad.missing()).unwrap_or_default()
    }
}

impl Stream for NodeWatch {
    type Item = Change;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Change>> {
        self.changes.poll_next(cx)
    }
}
