//! The one module that knows `quinn-udp` and `socket2`.

mod vacancy;

use std::io::{self, ErrorKind, IoSliceMut};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use net_proto::path::Ecn;
use quinn_udp::{EcnCodepoint, RecvMeta, UdpSockRef, UdpSocketState};
use socket2::{Domain, Protocol, Socket, Type};

use super::{MAX_SLOTS, SLOT, Slots};
use crate::bell::lock;
use crate::runtime::{Batch, Slot, Transmit, UdpCaps, UdpOptions};
use vacancy::{REPORTS, Vacancies};

/// Datagrams that leave one by one after a batch was refused, before the next is tried: so many at first, twice
/// as many each time, and never more than the second number. Some network cards refuse every batch, others
/// one that came at a bad moment.
const SINGLY: (u32, u32) = (1 << 10, 1 << 20);
/// So often a send is repeated that may have failed because of an earlier datagram.
const REPEATS: u32 = 2;

/// A bound, non-blocking UDP socket with GSO, GRO and ECN where the system has them.
#[derive(Debug)]
pub struct UdpSocket {
    io: std::net::UdpSocket,
    state: UdpSocketState,
    /// The same for sending. One error makes it leave out batches and marks for good; then a fresh one takes
    /// its place.
    sender: Mutex<UdpSocketState>,
    options: UdpOptions,
    local: SocketAddr,
    /// Datagrams still to leave one by one, since a batch was refused.
    singly: AtomicU32,
    /// How many the next refusal costs.
    next_singly: AtomicU32,
    send_buffer: usize,
    recv_buffer: usize,
    vacancies: Vacancies,
}

impl UdpSocket {
    /// Binds. An IPv6 socket takes IPv6 only, so that both families can share a port.
    pub fn bind(at: SocketAddr, options: &UdpOptions) -> io::Result<Self> {
        let io = bind_std(at, options)?;
        let state = UdpSocketState::new(UdpSockRef::from(&io))?;
        let sender = Mutex::new(UdpSocketState::new(UdpSockRef::from(&io))?);
        let send_buffer = state.send_buffer_size(UdpSockRef::from(&io))?;
        let recv_buffer = state.recv_buffer_size(UdpSockRef::from(&io))?;
        let local = io.local_addr()?;
        tracing::debug!(%local, send_buffer, recv_buffer, gso = state.max_gso_segments(), "socket bound");
        let (singly, next_singly) = (AtomicU32::new(0), AtomicU32::new(SINGLY.0));
        Ok(Self {
            io,
            state,
            sender,
            options: *options,
            local,
            singly,
            next_singly,
            send_buffer,
            recv_buffer,
            vacancies: Vacancies::default(),
        })
    }

    /// The socket, to register for readiness. Reading or writing it directly loses batches.
    pub const fn std(&self) -> &std::net::UdpSocket {
        &self.io
    }

    /// Where it is bound.
    pub const fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// What it can do now.
    pub fn caps(&self) -> UdpCaps {
        let gso = self.options.gso && self.singly.load(Relaxed) == 0;
        UdpCaps {
            segments: if gso { self.state.max_gso_segments() } else { 1 },
            gro_segments: if self.options.gro { self.state.gro_segments() } else { 1 },
            ecn: self.options.ecn,
            may_fragment: self.state.may_fragment(),
            send_buffer: self.send_buffer,
            recv_buffer: self.recv_buffer,
        }
    }

    /// Sends one batch; errors as [`UdpTx::try_send`](crate::runtime::UdpTx::try_send) says.
    pub fn try_send(&self, t: &Transmit<'_>) -> io::Result<()> {
        let segment_size = t.segment.filter(|size| *size < t.data.len());
        if segment_size.is_some() && self.caps().segments < 2 {
            return Err(ErrorKind::Unsupported.into());
        }
        let ecn = if self.options.ecn { to_codepoint(t.ecn) } else { None };
        let batch =
            quinn_udp::Transmit { destination: t.to, ecn, contents: t.data, segment_size, src_ip: t.from };
        let mut repeats = 0;
        let answer = loop {
            match self.send(&batch) {
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) if e.kind() != ErrorKind::WouldBlock && self.vacancies.is_on() => {
                    let reports = self.vacancies.collect(&self.io, self.local);
                    // The interface's queue has dropped it, which only such a socket is told: a loss like any other.
                    if e.raw_os_error() == Some(errno::ENOBUFS) {
                        break Ok(());
                    }
                    if repeats == REPEATS {
                        // The error of a report is about another datagram, or forged: it says nothing of this one, or of its address.
                        break Err(match reports {
                            0 => e,
                            REPORTS => ErrorKind::ResourceBusy.into(),
                            _ => ErrorKind::ConnectionRefused.into(),
                        });
                    }
                    repeats += 1;
                }
                other => break other,
            }
        };
        self.outcome(answer, segment_size.is_some(), t.from.is_some())
    }

    /// As [`UdpTx::take_vacant`](crate::runtime::UdpTx::take_vacant) says. Only Linux tells of any.
    pub fn take_vacant(&self) -> Vec<SocketAddr> {
        self.vacancies.take(&self.io, self.local)
    }

    /// Whether the system queues errors for it, since [`Self::take_vacant`] was called. They fill the receive buffer without making the
    /// socket readable, so a runtime has to receive when it has an error, too.
    pub fn queues_errors(&self) -> bool {
        self.vacancies.is_on()
    }

    fn send(&self, batch: &quinn_udp::Transmit<'_>) -> io::Result<()> {
        let mut sender = lock(&self.sender);
        let answer = sender.try_send(UdpSockRef::from(&self.io), batch);
        if sender.max_gso_segments() < self.state.max_gso_segments()
            && let Ok(fresh) = UdpSocketState::new(UdpSockRef::from(&self.io))
        {
            *sender = fresh;
        }
        answer
    }

    /// What the system's answer to a send means for the caller; `batched`: it was a batch, `from`: it named the
    /// local address to leave from.
    pub(super) fn outcome(&self, answer: io::Result<()>, batched: bool, from: bool) -> io::Result<()> {
        use ErrorKind::{AddrNotAvailable, InvalidInput, NetworkUnreachable};
        match answer {
            Ok(()) => {
                if !batched && self.singly.load(Relaxed) > 0 {
                    self.singly.fetch_sub(1, Relaxed);
                }
                Ok(())
            }
            // Systems differ in what they say of an address that is gone. The same without the address tells
            // whether it was that.
            Err(e) if from && matches!(e.kind(), AddrNotAvailable | InvalidInput | NetworkUnreachable) => {
                Err(AddrNotAvailable.into())
            }
            // Some network cards refuse batches only when they meet one. A batch that is refused
            // for another reason costs no more than the batching.
            Err(e) if batched && matches!(e.raw_os_error(), Some(errno::EIO | errno::EINVAL)) => {
                let singly = self.next_singly.load(Relaxed);
                self.singly.store(singly, Relaxed);
                self.next_singly.store((singly * 2).min(SINGLY.1), Relaxed);
                tracing::info!(error = %e, local = %self.local, singly, "GSO was refused; sending one by one");
                Err(ErrorKind::Unsupported.into())
            }
            Err(e) if e.raw_os_error() == Some(errno::ENOBUFS) => Err(ErrorKind::ResourceBusy.into()),
            Err(e) => Err(e),
        }
    }

    /// Receives what is there; `WouldBlock` if nothing is.
    pub fn recv<'a>(&self, memory: &'a mut Slots) -> io::Result<Batch<'a>> {
        self.fill(memory)?;
        Ok(memory.batch())
    }

    /// [`UdpSocket::recv`] in two steps: [`Slots::batch`] lends what came.
    pub fn fill(&self, memory: &mut Slots) -> io::Result<()> {
        memory.filled = 0;
        memory.drained = false;
        let slots = memory.ready();
        let mut meta = [RecvMeta::default(); MAX_SLOTS];
        let count = slots.len().min(MAX_SLOTS);
        let got = {
            let mut buffers: [IoSliceMut<'_>; MAX_SLOTS] = std::array::from_fn(|_| IoSliceMut::new(&mut []));
            for (buffer, slot) in buffers.iter_mut().zip(slots.iter_mut()) {
                *buffer = IoSliceMut::new(&mut slot.buf);
            }
            loop {
                let io = UdpSockRef::from(&self.io);
                match self.state.recv(io, &mut buffers[..count], &mut meta[..count]) {
                    Err(e) if e.kind() == ErrorKind::Interrupted => {}
                    Err(e) if e.kind() != ErrorKind::WouldBlock && self.vacancies.is_on() => {
                        let came_back = self.vacancies.collect(&self.io, self.local) > 0;
                        return Err(if came_back { ErrorKind::ConnectionRefused.into() } else { e });
                    }
                    other => break other?,
                }
            }
        };
        if got == slots.len() && got < MAX_SLOTS {
            slots.push(Slot::new(SLOT));
        }
        for (slot, meta) in slots.iter_mut().zip(&meta[..got]) {
            slot.len = meta.len;
            slot.stride = meta.stride;
            slot.from = meta.addr;
            slot.to = meta.dst_ip;
            slot.ecn = if self.options.ecn { from_codepoint(meta.ecn) } else { Ecn::NotEct };
        }
        memory.filled = got;
        // `recvmmsg` stops early only where the socket is empty. Elsewhere one datagram comes at a time.
        memory.drained = cfg!(any(target_os = "linux", target_os = "android")) && got < count;
        Ok(())
    }
}

/// A plain socket of `std` that blocks, bound as [`Runtime::bind`](crate::runtime::Runtime::bind)
/// promises (an IPv6 socket takes IPv6 only; `options` give its buffers): for runtimes that receive
/// in threads of their own.
pub fn bind_std(at: SocketAddr, options: &UdpOptions) -> io::Result<std::net::UdpSocket> {
    let socket = Socket::new(Domain::for_address(at), Type::DGRAM, Some(Protocol::UDP))?;
    if at.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    // The system caps both silently; what it granted is reported.
    let _ = socket.set_send_buffer_size(options.send_buffer);
    let _ = socket.set_recv_buffer_size(options.recv_buffer);
    socket.bind(&at.into())?;
    Ok(socket.into())
}

/// Error numbers that differ between systems and that `std` does not name.
mod errno {
    pub const EIO: i32 = 5;
    pub const EINVAL: i32 = 22;
    #[cfg(any(target_os = "linux", target_os = "android"))]
    pub const ENOBUFS: i32 = 105;
    #[cfg(windows)]
    pub const ENOBUFS: i32 = 10055;
    #[cfg(not(any(target_os = "linux", target_os = "android", windows)))]
    pub const ENOBUFS: i32 = 55;
}

const fn to_codepoint(ecn: Ecn) -> Option<EcnCodepoint> {
    match ecn {
        Ecn::NotEct => None,
        Ecn::Ect0 => Some(EcnCodepoint::Ect0),
        Ecn::Ect1 => Some(EcnCodepoint::Ect1),
        Ecn::Ce => Some(EcnCodepoint::Ce),
    }
}

const fn from_codepoint(ecn: Option<EcnCodepoint>) -> Ecn {
    match ecn {
        None => Ecn::NotEct,
        Some(EcnCodepoint::Ect0) => Ecn::Ect0,
        Some(EcnCodepoint::Ect1) => Ecn::Ect1,
        Some(EcnCodepoint::Ce) => Ecn::Ce,
    }
}
