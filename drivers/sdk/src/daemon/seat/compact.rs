//! The hand-over of a daemon that runs here and stays, in a fifth of its room.

use std::cell::OnceCell;
use std::ops::{Deref, DerefMut};

use net_proto::handover::{Handover, Resting};

/// A hand-over that is whole again whenever it is used.
pub(super) struct Compact {
    whole: OnceCell<Box<Handover>>,
    /// Counts while that is not there.
    resting: Resting,
}

impl Compact {
    pub(super) fn new(whole: Handover) -> Self {
        Self { whole: OnceCell::from(Box::new(whole)), resting: Resting::default() }
    }

    /// Gives its room back, if it rests.
    pub(super) fn shrink(&mut self) {
        if let Some(resting) = self.whole.get().and_then(|whole| whole.resting()) {
            *self = Self { whole: OnceCell::new(), resting };
        }
    }
}

impl Deref for Compact {
    type Target = Handover;

    fn deref(&self) -> &Handover {
        self.whole.get_or_init(|| Box::new(Handover::from(self.resting)))
    }
}

impl DerefMut for Compact {
    fn deref_mut(&mut self) -> &mut Handover {
        _ = Deref::deref(&*self);
        self.whole.get_mut().expect("it was made just now")
    }
}
