//! Addresses of which their machine has said that no socket is there (ICMP "port unreachable").
//!
//! Linux tells an unconnected socket of that only if it asks (`IP_RECVERR`), and then in two ways: a report waits in the socket's queue of
//! errors, and the next call on the socket fails, whatever it was for. So the queue is read whenever a call has failed, and costs nothing
//! otherwise. Anybody can forge reports, and those that wait take the room of datagrams: who receives has to wake for them.
//!
//! A second, connected socket would be simpler, but it would ask too late: a machine sends only a few such answers to one
//! address in a second, and the datagrams of the first socket have used them up.

use std::mem;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Mutex, OnceLock};

use crate::bell::lock;

/// Addresses that are kept until somebody takes them. Others come again.
const KEPT: usize = 16;
/// Reports that are read at once. If more wait, the next call fails, too.
pub(super) const REPORTS: usize = 256;

/// What a socket has heard of them.
#[derive(Debug, Default)]
pub(super) struct Vacancies {
    /// Whether the system reports them, once it was asked to.
    is_on: OnceLock<bool>,
    found: Mutex<Vec<SocketAddr>>,
}

impl Vacancies {
    /// Whether a call on the socket may fail because of an earlier datagram.
    pub(super) fn is_on(&self) -> bool {
        self.is_on.get() == Some(&true)
    }

    /// Those that were found since the last call. The first call asks the system for them.
    pub(super) fn take(&self, socket: &UdpSocket, local: SocketAddr) -> Vec<SocketAddr> {
        self.is_on.get_or_init(|| system::ask(socket, local));
        mem::take(&mut *lock(&self.found))
    }

    /// A call has failed: reads the reports. How many.
    pub(super) fn collect(&self, socket: &UdpSocket, local: SocketAddr) -> usize {
        let mut count = 0;
        for vacant in (0..REPORTS).map_while(|_| system::report(socket, local).ok()) {
            count += 1;
            let mut found = lock(&self.found);
            let new = vacant.filter(|addr| found.len() < KEPT && !found.contains(addr));
            found.extend(new);
        }
        count
    }
}

#[cfg(target_os = "linux")]
mod system {
    use std::ffi::{c_int, c_void};
    use std::io;
    use std::mem::MaybeUninit;
    use std::net::{SocketAddr, UdpSocket};
    use std::os::fd::AsRawFd;

    use socket2::{MsgHdrMut, SockAddr, SockRef};

    /// Level and number of `IP_RECVERR` and of `IPV6_RECVERR`, which also name the control message of a report.
    const V4: (c_int, c_int) = (0, 11);
    const V6: (c_int, c_int) = (41, 25);
    const MSG_ERRQUEUE: c_int = 0x2000;
    /// A control message begins with its length, in so many bytes, and at a multiple of them.
    const WORD: usize = size_of::<usize>();

    /// Asks for reports; whether they will come.
    #[allow(unsafe_code)]
    pub(super) fn ask(socket: &UdpSocket, local: SocketAddr) -> bool {
        unsafe extern "C" {
            fn setsockopt(socket: c_int, level: c_int, name: c_int, value: *const c_void, len: u32) -> c_int;
        }
        let (level, name) = if local.is_ipv4() { V4 } else { V6 };
        let on: c_int = 1;
        let (value, len) = (std::ptr::from_ref(&on).cast::<c_void>(), size_of::<c_int>() as u32);
        // SAFETY: the descriptor is open while `socket` is borrowed, and the call reads only the `len` bytes of `on`.
        unsafe { setsockopt(socket.as_raw_fd(), level, name, value, len) == 0 }
    }

    /// Takes the next report, and fails if there is none. Where its datagram went, if it says that no socket is there.
    #[allow(unsafe_code)]
    pub(super) fn report(socket: &UdpSocket, local: SocketAddr) -> io::Result<Option<SocketAddr>> {
        // The system writes an address of the same family, and so of the same length, over it.
        let mut to = SockAddr::from(local);
        let mut control = [MaybeUninit::new(0u8); 256];
        let len = {
            let mut message = MsgHdrMut::new().with_addr(&mut to).with_control(&mut control);
            SockRef::from(socket).recvmsg(&mut message, MSG_ERRQUEUE)?;
            message.control_len()
        };
        // SAFETY: each byte was zero at first, and the system writes only bytes.
        let control = control.map(|byte| unsafe { byte.assume_init() });
        let kind = control.get(..len).and_then(error_in).map(|error| error.kind());
        Ok(to.as_socket().filter(|_| kind == Some(io::ErrorKind::ConnectionRefused)))
    }

    /// The error among the control messages of a report. Each has its length, level and number; that of the error goes on with its code.
    fn error_in(mut control: &[u8]) -> Option<io::Error> {
        loop {
            let (len, rest) = control.split_first_chunk::<WORD>()?;
            let (level, rest) = rest.split_first_chunk::<4>()?;
            let (name, rest) = rest.split_first_chunk::<4>()?;
            if [V4, V6].contains(&(c_int::from_ne_bytes(*level), c_int::from_ne_bytes(*name))) {
                return Some(io::Error::from_raw_os_error(i32::from_ne_bytes(*rest.first_chunk::<4>()?)));
            }
            control = control.get(usize::from_ne_bytes(*len).max(1).checked_next_multiple_of(WORD)?..)?;
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use std::io;
    use std::net::{SocketAddr, UdpSocket};

    pub(super) const fn ask(_: &UdpSocket, _: SocketAddr) -> bool {
        false
    }

    pub(super) fn report(_: &UdpSocket, _: SocketAddr) -> io::Result<Option<SocketAddr>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
