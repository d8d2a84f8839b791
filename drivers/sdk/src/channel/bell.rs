//! Who is woken when a subscription has something to do: its program at once, and the task that stands in for that only if it rests.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Wake, Waker};

use futures_util::task::AtomicWaker;

pub(super) struct Bell {
    reader: AtomicWaker,
    stand_in: AtomicWaker,
    /// There may be something to do.
    is_due: AtomicBool,
    /// The program has done all that there was, at some time since the stand-in last heard that something is due.
    is_answered: AtomicBool,
}

impl Bell {
    /// One that has rung.
    pub fn new() -> Arc<Self> {
        let (reader, stand_in) = (AtomicWaker::new(), AtomicWaker::new());
        Arc::new(Self { reader, stand_in, is_due: true.into(), is_answered: false.into() })
    }

    /// The program is to be woken by the next ring.
    pub fn listen(&self, reader: &Waker) {
        self.reader.register(reader);
    }

    pub fn wake_reader(&self) {
        self.reader.wake();
    }

    /// Somebody is about to look what there is to do.
    pub fn hush(&self) {
        // It reads, too: what happened before the ring is seen from here on.
        self.is_due.swap(false, Ordering::AcqRel);
    }

    pub fn make_due(&self) {
        self.is_due.store(true, Ordering::Release);
        self.stand_in.wake();
    }

    pub fn is_due(&self) -> bool {
        self.is_due.load(Ordering::Acquire)
    }

    /// The program has done all that there was.
    pub fn answer(&self) {
        self.is_answered.store(true, Ordering::Relaxed);
    }

    /// Whether it has since [`Self::due`] ended. What came later is due again.
    pub fn was_answered(&self) -> bool {
        self.is_answered.load(Ordering::Relaxed)
    }

    /// For the stand-in: waits until there may be something to do.
    pub async fn due(&self) {
        poll_fn(|cx| {
            if self.is_due() {
                return Poll::Ready(());
            }
            self.stand_in.register(cx.waker());
            if self.is_due() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        self.is_answered.store(false, Ordering::Relaxed);
    }
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.make_due();
        self.wake_reader();
    }
}

/// Rings that bell when the index may have changed. A look at the index takes a lock of the whole node, so there is none before.
pub(super) struct IndexBell {
    bell: Arc<Bell>,
    has_rung: AtomicBool,
}

impl IndexBell {
    /// One that has rung.
    pub fn new(bell: Arc<Bell>) -> Arc<Self> {
        Arc::new(Self { bell, has_rung: true.into() })
    }

    /// Whether it has since the last call.
    pub fn has_rung(&self) -> bool {
        self.has_rung.swap(false, Ordering::AcqRel)
    }
}

impl Wake for IndexBell {
    fn wake(self: Arc<Self>) {
        self.has_rung.store(true, Ordering::Release);
        self.bell.wake_by_ref();
    }
}
