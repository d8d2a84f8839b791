//! A node may have very many daemons, and most of them do nothing: what only a busy one needs takes no room meanwhile.

use alloc::boxed::Box;
use core::cell::OnceCell;
use core::ops::{Deref, DerefMut};

/// A value that is made by `Default` when it is first used, also if it is only read. Until then it takes the room of a pointer.
#[derive(Debug)]
pub struct Lazy<T>(OnceCell<Box<T>>);

impl<T> Lazy<T> {
    /// The value, if it is made.
    pub fn made(&self) -> Option<&T> {
        self.0.get().map(Box::as_ref)
    }

    /// Gives its room back, if it is as good as new.
    pub fn forget_if(&mut self, is_as_new: impl FnOnce(&T) -> bool) {
        if self.made().is_some_and(is_as_new) {
            self.0 = OnceCell::new();
        }
    }
}

impl<T> Default for Lazy<T> {
    fn default() -> Self {
        Self(OnceCell::new())
    }
}

impl<T> From<T> for Lazy<T> {
    fn from(value: T) -> Self {
        Self(OnceCell::from(Box::new(value)))
    }
}

impl<T: Default> Deref for Lazy<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.get_or_init(Box::default)
    }
}

impl<T: Default> DerefMut for Lazy<T> {
    fn deref_mut(&mut self) -> &mut T {
        _ = self.0.get_or_init(Box::default);
        // It was made just now. `OnceCell::get_mut_or_init` would know that, but is not stable.
        self.0.get_mut().map_or_else(|| Box::leak(Box::default()), Box::as_mut)
    }
}
