//! A node may have very many daemons, and most of them do nothing: what only a busy one needs takes no room meanwhile.

use alloc::boxed::Box;
use core::cell::OnceCell;
use core::ops::{Deref, DerefMut};

/// What a [`Lazy`] makes its value of. Of `()` it makes the default.
pub trait Seed<T> {
    /// The whole value.
    fn grow(&self) -> T;
}

impl<T: Default> Seed<T> for () {
    fn grow(&self) -> T {
        T::default()
    }
}

/// A value that is made of its [`Seed`] when it is first used, also if it is only read. Until then it takes the room of that and of a pointer.
#[derive(Debug)]
pub struct Lazy<T, S = ()> {
    made: OnceCell<Box<T>>,
    /// Counts while that is not there.
    seed: S,
}

impl<T, S> Lazy<T, S> {
    /// The value, if it is made.
    pub fn made(&self) -> Option<&T> {
        self.made.get().map(Box::as_ref)
    }

    /// Gives its room back, if there is a seed that grows to the same again.
    pub fn shrink_to_seed(&mut self, seed: impl FnOnce(&T) -> Option<S>) {
        if let Some(seed) = self.made().and_then(seed) {
            *self = Self { made: OnceCell::new(), seed };
        }
    }
}

impl<T> Lazy<T> {
    /// Gives its room back, if it is as good as new.
    pub fn forget_if(&mut self, is_as_new: impl FnOnce(&T) -> bool) {
        self.shrink_to_seed(|value| is_as_new(value).then_some(()));
    }
}

impl<T> Default for Lazy<T> {
    fn default() -> Self {
        Self { made: OnceCell::new(), seed: () }
    }
}

impl<T, S: Default> From<T> for Lazy<T, S> {
    fn from(value: T) -> Self {
        Self { made: OnceCell::from(Box::new(value)), seed: S::default() }
    }
}

impl<T, S: Seed<T>> Deref for Lazy<T, S> {
    type Target = T;

    fn deref(&self) -> &T {
        self.made.get_or_init(|| Box::new(self.seed.grow()))
    }
}

impl<T, S: Seed<T>> DerefMut for Lazy<T, S> {
    fn deref_mut(&mut self) -> &mut T {
        let Self { made, seed } = self;
        let grow = || Box::new(seed.grow());
        _ = made.get_or_init(grow);
        // It was made just now. `OnceCell::get_mut_or_init` would know that, but is not stable.
        made.get_mut().map_or_else(|| Box::leak(grow()), Box::as_mut)
    }
}
