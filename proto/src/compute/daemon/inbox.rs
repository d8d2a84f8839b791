//! Events that wait. They lie together as they will be in steps, so a step begins without moving any.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// Most events in a step.
pub const MAX_STEP: usize = 4096;

#[derive(Debug)]
pub(super) struct Inbox<T> {
    /// The oldest first. None is empty, or has more than [`MAX_STEP`].
    batches: VecDeque<Vec<T>>,
    /// The room of a step that is over, for the next batch.
    spare: Vec<T>,
}

impl<T> Default for Inbox<T> {
    fn default() -> Self {
        Self { batches: VecDeque::new(), spare: Vec::new() }
    }
}

impl<T> Inbox<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// The oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.batches.iter().flatten()
    }

    pub(super) fn push(&mut self, event: T) {
        if let Some(last) = self.batches.back_mut().filter(|last| last.len() < MAX_STEP) {
            last.push(event);
            return;
        }
        let mut batch = core::mem::take(&mut self.spare);
        // One that follows a full one is likely to be filled, too, and would be copied each time that it grows.
        if !self.batches.is_empty() {
            batch.reserve_exact(MAX_STEP);
        }
        batch.push(event);
        self.batches.push_back(batch);
    }

    /// The oldest ones: all, if they are no more than [`MAX_STEP`].
    pub(super) fn take(&mut self) -> Vec<T> {
        let mut step = self.batches.pop_front().unwrap_or_default();
        while self.batches.front().is_some_and(|next| step.len() + next.len() <= MAX_STEP) {
            step.append(&mut self.batches.pop_front().unwrap_or_default());
        }
        step
    }

    /// The oldest ones of which something is so, [`MAX_STEP`] at most. The others keep their order.
    pub(super) fn take_those(&mut self, is: impl Fn(&T) -> bool) -> Vec<T> {
        let mut step = Vec::new();
        for event in core::mem::take(&mut self.batches).into_iter().flatten() {
            if step.len() < MAX_STEP && is(&event) {
                step.push(event);
            } else {
                self.push(event);
            }
        }
        step
    }

    /// Some that were taken together are the oldest again.
    pub(super) fn put_back(&mut self, events: Vec<T>) {
        if !events.is_empty() {
            self.batches.push_front(events);
        }
    }

    /// These were dealt with, and others can have their room.
    pub(super) fn reuse(&mut self, mut step: Vec<T>) {
        step.clear();
        if step.capacity() > self.spare.capacity() {
            self.spare = step;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_batch_behind_a_full_one_begins_with_all_its_room() {
        let mut inbox = Inbox::default();
        inbox.push(0);
        assert!(inbox.take().capacity() < MAX_STEP);
        (0..=MAX_STEP).for_each(|n| inbox.push(n));
        assert_eq!(inbox.take().len(), MAX_STEP);
        assert!(inbox.take().capacity() >= MAX_STEP);
    }

    #[test]
    fn those_that_go_first_keep_their_order_and_so_do_the_others() {
        let mut inbox = Inbox::default();
        (0..2 * MAX_STEP + 2).for_each(|n| inbox.push(n));
        assert!(inbox.take_those(|n| n & 1 == 0).into_iter().eq((0..2 * MAX_STEP).step_by(2)));
        assert_eq!(inbox.take_those(|n| n & 1 == 0), [2 * MAX_STEP]);
        assert!(inbox.iter().copied().eq((1..2 * MAX_STEP + 2).step_by(2)));
    }

    #[test]
    fn events_keep_their_order_and_their_place_and_room_is_used_again() {
        let mut inbox = Inbox::default();
        (0..MAX_STEP + 2).for_each(|n| inbox.push(n));
        let oldest = inbox.iter().next().map(core::ptr::from_ref);
        let mut step = inbox.take();
        assert_eq!((step.len(), Some(step.as_ptr())), (MAX_STEP, oldest));
        inbox.put_back(step.split_off(MAX_STEP - 1));
        assert_eq!(inbox.take(), [MAX_STEP - 1, MAX_STEP, MAX_STEP + 1]);
        inbox.reuse(step);
        assert!(inbox.is_empty());
        inbox.push(7);
        assert!(inbox.take().capacity() >= MAX_STEP);
    }
}
