//! What the trials of a run have its applications do, beside their usual work.

use net_proto::identity::EntityId;

/// What the applications do while a member is [away](super::absence).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    /// What they like.
    #[default]
    Free,
    /// No job is finished, and they publish until there are so many.
    Piling(u64),
    /// This member is cut off, and its own worker does not finish what it begins now.
    Away(u32),
    /// They append large records.
    Filling,
    /// Its worker joins anew all the time, and so asks this member first.
    Back(u32),
    /// The others close the channel and the name of the bus.
    Alone(u32),
}

/// What a member does with the [annex](super::annex).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Chore {
    /// It opens the state and the channel, or closes them.
    Use,
    Leave,
    /// It has the log write a record that no reader sees.
    Nudge,
    /// It waits for the latest record, and then forgets both.
    Forget,
    /// It lets nobody else write the channel.
    Guard,
    /// It publishes an event, and waits until that is stored or refused.
    Publish,
}

/// What a node is to do with that log, and what has come of it.
#[derive(Debug, Default)]
pub(super) struct Annex {
    /// It is to have it open, and these vote.
    pub voters: Option<Vec<EntityId>>,
    /// While it has: the folds that its status shows.
    pub folds: Option<Vec<String>>,
    /// It finds a member that serves the channel.
    pub is_served: bool,
    /// It is to do this, and is not through yet.
    pub chore: Option<Chore>,
    /// Its last event was refused.
    pub is_refused: bool,
}

/// What a node is to do with names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Crowd {
    /// It appends under more of them than a leader remembers.
    Names,
    /// It repeats the oldest appends of others.
    Repeats,
}

/// How far a node is with publishing into a cut.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stream {
    #[default]
    Off,
    /// It is to publish nothing more,
    Asked,
    /// and all that it has is stored.
    Ready,
    /// It publishes all the time, and does not wait until that is stored.
    Flows,
}
