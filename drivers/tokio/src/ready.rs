//! Hears when a socket may be read or written, each by itself.
//!
//! Whoever asks tokio for both hears after each datagram that leaves that the next one may: a wake for nothing, which
//! costs an echo some percent of its time. Only Unix can ask for one.

use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::Interest;

#[cfg(unix)]
type Inner = tokio::io::unix::AsyncFd<UdpSocket>;
#[cfg(not(unix))]
type Inner = tokio::net::UdpSocket;

/// The readiness of a socket in one direction. It is forgotten when it is dropped.
pub(crate) struct Ready {
    inner: Arc<Inner>,
    interest: Interest,
    /// Tokio tells of errors only by a future.
    error: Option<Pin<Box<dyn Future<Output = io::Result<()>> + Send>>>,
}

impl Ready {
    /// Listens for `interest` on a copy of the socket, in the runtime that is entered.
    pub(crate) fn new(socket: &UdpSocket, interest: Interest) -> io::Result<Self> {
        let copy = socket.try_clone()?;
        // SAFETY: `copy` owns its descriptor, and nobody takes it out before `inner` is dropped.
        #[cfg(unix)]
        #[allow(unsafe_code)]
        let inner = unsafe { Inner::register_with_interest(copy, interest) }?;
        #[cfg(not(unix))]
        let inner = Inner::from_std(copy)?;
        Ok(Self { inner: Arc::new(inner), interest, error: None })
    }

    /// Ready when the socket may be; it stays so until [`Ready::asked`] finds that it is not.
    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        #[cfg(unix)]
        return if self.interest.is_readable() {
            self.inner.poll_read_ready(cx).map_ok(drop)
        } else {
            self.inner.poll_write_ready(cx).map_ok(drop)
        };
        #[cfg(not(unix))]
        return if self.interest.is_readable() {
            self.inner.poll_recv_ready(cx)
        } else {
            self.inner.poll_send_ready(cx)
        };
    }

    /// Ready once for the errors that the socket has got since the last time. For tokio they do not make it readable.
    pub(crate) fn poll_error(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let error = self.error.get_or_insert_with(|| Box::pin(next_error(self.inner.clone())));
        let result = ready!(error.as_mut().poll(cx));
        self.error = None;
        Poll::Ready(result)
    }

    /// Asks the socket if it may be ready. `WouldBlock`: it is not, and will say when.
    pub(crate) fn asked<T>(&self, ask: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        #[cfg(unix)]
        return self.inner.try_io(self.interest, |_| ask());
        #[cfg(not(unix))]
        return self.inner.try_io(self.interest, ask);
    }
}

#[cfg(unix)]
async fn next_error(socket: Arc<Inner>) -> io::Result<()> {
    socket.ready(Interest::ERROR).await?.clear_ready();
    Ok(())
}

#[cfg(not(unix))]
async fn next_error(_: Arc<Inner>) -> io::Result<()> {
    std::future::pending().await
}

#[cfg(all(test, unix))]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test]
    async fn who_waits_for_datagrams_hears_nothing_of_room() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_nonblocking(true).unwrap();
        let [filled, room] =
            [Interest::READABLE, Interest::WRITABLE].map(|interest| Ready::new(&socket, interest).unwrap());
        // Tokio hears of both copies at once.
        poll_fn(|cx| room.poll(cx)).await.unwrap();
        assert!(poll_fn(|cx| Poll::Ready(filled.inner.poll_write_ready(cx).is_pending())).await);
    }
}
