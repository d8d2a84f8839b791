//! How the SDK speaks to one of Net's own planes.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use net_proto::lane::{Member, Plane};
use net_proto::node::{Builtin, BuiltinEvent};
use net_shell::hub::{Control, Planes};
use net_shell::ports::{Feed, Stopped};

/// The port of plane `P`: commands in, events out, as [`Planes`] has them.
pub(crate) struct Port<P> {
    all: Arc<Planes<Builtin>>,
    plane: PhantomData<fn() -> P>,
}

impl<P> Clone for Port<P> {
    fn clone(&self) -> Self {
        Self { all: self.all.clone(), plane: PhantomData }
    }
}

impl<P> fmt::Debug for Port<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Port").finish_non_exhaustive()
    }
}

impl<P: Plane> Port<P>
where
    Builtin: Member<P>,
{
    pub(crate) fn new(all: &Arc<Planes<Builtin>>) -> Self {
        Self { all: all.clone(), plane: PhantomData }
    }

    /// See [`Planes::command`].
    pub(crate) async fn command(&self, command: P::Cmd) -> Result<(), Stopped> {
        self.all.command(Builtin::command_to(command)).await
    }

    /// See [`Planes::tell`].
    pub(crate) fn tell(&self, command: P::Cmd) {
        self.all.tell(Builtin::command_to(command));
    }

    /// See [`Planes::call`].
    pub(crate) async fn call(&self, make: impl FnOnce(u64) -> P::Cmd) -> Result<P::Event, Stopped> {
        let event = self.all.call(|number| Builtin::command_to(make(number))).await?;
        // Events have the number of their call, so it is this plane's.
        Builtin::event_of(event).ok_or(Stopped)
    }

    /// See [`Planes::subscribe`].
    pub(crate) fn subscribe(&self, capacity: usize) -> Events<P> {
        Events { feed: Planes::subscribe(&self.all, capacity), plane: PhantomData }
    }
}

/// The events of one subscription. Dropping it gives the number up; the plane is not told.
pub(crate) struct Events<P> {
    feed: Feed<Builtin, Control>,
    plane: PhantomData<fn() -> P>,
}

impl<P> fmt::Debug for Events<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").field("number", &self.feed.number()).finish_non_exhaustive()
    }
}

impl<P: Plane> Events<P>
where
    Builtin: Member<P>,
{
    /// The number that its events carry.
    pub(crate) const fn number(&self) -> u64 {
        self.feed.number()
    }

    /// See [`Feed::intercept`].
    pub(crate) fn intercept(&self, deals: impl Fn(&BuiltinEvent) -> bool + Send + Sync + 'static) {
        self.feed.intercept(deals);
    }

    /// How many events did not fit since the last call.
    pub(crate) fn missed(&self) -> u64 {
        self.feed.missed()
    }

    /// The next event; `None` once the driver is gone. Dropping the future takes nothing.
    pub(crate) async fn next(&self) -> Option<P::Event> {
        Builtin::event_of(self.feed.next().await?)
    }

    /// The next event, if there is one now.
    pub(crate) fn try_next(&self) -> Option<P::Event> {
        Builtin::event_of(self.feed.try_next()?)
    }

    /// Whether the event that came last is still here, and like that.
    pub(crate) fn ends_with(&self, like: impl FnOnce(&BuiltinEvent) -> bool) -> bool {
        self.feed.ends_with(like)
    }
}
