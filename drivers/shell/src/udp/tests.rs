use std::time::{Duration, Instant};

use net_proto::path::Ecn;

use super::*;
use crate::runtime::{Transmit, UdpOptions};

/// Receives until `count` datagrams came; the socket blocks in the kernel with a time limit.
fn collect(socket: &UdpSocket, count: usize) -> Vec<(Ecn, Vec<u8>)> {
    let mut memory = Slots::new();
    let mut got = Vec::new();
    let start = Instant::now();
    while got.len() < count {
        match socket.recv(&mut memory) {
            Ok(batch) => batch.for_each(|_, _, ecn, data| got.push((ecn, data.to_vec()))),
            Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => std::thread::yield_now(),
            Err(e) => panic!("{e}"),
        }
        assert!(start.elapsed() < Duration::from_secs(20), "{} of {count} datagrams came", got.len());
    }
    got
}

fn pair(at: &str, options: UdpOptions) -> (UdpSocket, UdpSocket) {
    let at = at.parse().unwrap();
    (UdpSocket::bind(at, &options).unwrap(), UdpSocket::bind(at, &options).unwrap())
}

#[test]
fn a_batch_keeps_boundaries_and_ecn_in_both_families() {
    for at in ["127.0.0.1:0", "[::1]:0"] {
        let (a, b) = pair(at, UdpOptions::default());
        let data: Vec<u8> = (0..10 * 1200 - 100).map(|i| (i / 1200) as u8).collect();
        let segments = if a.caps().segments > 1 { vec![&data[..]] } else { data.chunks(1200).collect() };
        for data in segments {
            let t = Transmit { to: b.local_addr(), from: None, ecn: Ecn::Ect0, data, segment: Some(1200) };
            a.try_send(&t).unwrap();
        }
        let got = collect(&b, 10);
        for (i, (ecn, datagram)) in got.iter().enumerate() {
            assert_eq!(*ecn, Ecn::Ect0, "coalesced datagrams keep their ECN bits");
            assert_eq!(datagram.len(), if i == 9 { 1100 } else { 1200 });
            assert!(datagram.iter().all(|byte| *byte == i as u8));
        }
    }
}

#[test]
fn a_receive_with_a_buffer_to_spare_knows_that_the_socket_is_empty() {
    let (a, b) = pair("127.0.0.1:0", UdpOptions::default());
    let mut memory = Slots { slots: vec![Slot::new(SLOT)], ..Slots::new() };
    let mut one = |byte| {
        send_one(&a, &b, byte);
        while b.fill(&mut memory).is_err() {
            assert!(!memory.drained(), "nothing was received");
            std::thread::yield_now();
        }
        memory.drained()
    };
    // It has one buffer, and takes another when that was full.
    assert!(!one(1));
    assert_eq!(one(2), cfg!(any(target_os = "linux", target_os = "android")));
}

fn send_one(a: &UdpSocket, b: &UdpSocket, byte: u8) {
    let t = Transmit { to: b.local_addr(), from: None, ecn: Ecn::NotEct, data: &[byte], segment: None };
    a.try_send(&t).unwrap();
}

#[test]
fn sockets_that_receive_in_turn_share_memory() {
    let (a, b) = pair("127.0.0.1:0", UdpOptions::default());
    let mut used = std::collections::HashSet::new();
    let mut sockets: Vec<_> = (0..100).map(|_| Slots::new()).collect();
    for memory in &mut sockets {
        send_one(&a, &b, 7);
        while b.fill(memory).is_err() {
            std::thread::yield_now();
        }
        let batch = memory.batch();
        assert_eq!(batch.0[0].buf[0], 7);
        used.insert(batch.0[0].buf.as_ptr());
        memory.rest();
        assert_eq!(memory.batch().0.len(), 0, "what rests belongs to others");
    }
    // Tests beside this one take from the same memory.
    assert!(used.len() < 50, "{} buffers for sockets that never receive at once", used.len());
}

#[test]
fn without_gso_a_batch_is_refused_and_nothing_is_sent() {
    let (a, b) = pair("127.0.0.1:0", UdpOptions { gso: false, ecn: false, ..UdpOptions::default() });
    let t = Transmit { to: b.local_addr(), from: None, ecn: Ecn::Ect0, data: &[1; 300], segment: Some(100) };
    assert_eq!(a.try_send(&t).unwrap_err().kind(), std::io::ErrorKind::Unsupported);
    a.try_send(&Transmit { segment: None, data: &[2; 50], ..t }).unwrap();
    assert_eq!(collect(&b, 1), [(Ecn::NotEct, vec![2; 50])]);
    assert!(a.caps().send_buffer > 0 && a.caps().recv_buffer > 0);
}

#[test]
fn what_the_system_refuses_becomes_what_the_driver_knows() {
    use std::io::{Error, ErrorKind};
    let raw = |number| Err(Error::from_raw_os_error(number));
    // Both numbers that network cards without working offload answer with.
    for number in [5, 22] {
        let (a, b) = pair("127.0.0.1:0", UdpOptions::default());
        if a.caps().segments < 2 {
            return; // nothing to lose on this system
        }
        assert_eq!(
            a.outcome(raw(number), false, false).unwrap_err().raw_os_error(),
            Some(number),
            "one datagram's own fault"
        );
        assert!(a.caps().segments > 1);
        assert_eq!(a.outcome(raw(number), true, false).unwrap_err().kind(), ErrorKind::Unsupported);
        assert_eq!(a.caps().segments, 1, "remembered");
        let t =
            Transmit { to: b.local_addr(), from: None, ecn: Ecn::Ce, data: &[1; 300], segment: Some(100) };
        assert_eq!(a.try_send(&t).unwrap_err().kind(), ErrorKind::Unsupported);
        a.try_send(&Transmit { segment: None, data: &[2; 50], ..t }).unwrap();
        assert_eq!(collect(&b, 1), [(Ecn::Ce, vec![2; 50])], "nothing of the refused batch came");
        let mut singly = 1;
        while a.caps().segments < 2 {
            a.outcome(Ok(()), false, false).unwrap();
            singly += 1;
        }
        assert_eq!(singly, 1 << 10, "then batches are tried again");
    }
    #[cfg(target_os = "linux")]
    {
        let (a, _b) = pair("127.0.0.1:0", UdpOptions::default());
        assert_eq!(a.outcome(raw(105), true, true).unwrap_err().kind(), ErrorKind::ResourceBusy, "ENOBUFS");
        assert_eq!(a.outcome(raw(11), true, true).unwrap_err().kind(), ErrorKind::WouldBlock, "EAGAIN");
        assert!(a.caps().segments > 1);
    }
}

/// One address of the machine is gone: that says nothing about batches, and the others go on.
#[test]
fn a_local_address_that_is_gone_is_told_from_other_faults() {
    // Of ranges for documentation: nobody has them.
    for (here, any, gone) in [("127.0.0.1:0", "0.0.0.0:0", "192.0.2.1"), ("[::1]:0", "[::]:0", "2001:db8::1")]
    {
        let (a, b) = pair(here, UdpOptions::default());
        let any = UdpSocket::bind(any.parse().unwrap(), &UdpOptions::default()).unwrap();
        drop(a);
        let from = Some(gone.parse().unwrap());
        let before = any.caps();
        let segment = (before.segments > 1).then_some(100);
        let t = Transmit { to: b.local_addr(), from, ecn: Ecn::NotEct, data: &[1; 300], segment };
        assert_eq!(any.try_send(&t).unwrap_err().kind(), std::io::ErrorKind::AddrNotAvailable, "{gone}");
        assert_eq!(any.caps(), before);
        any.try_send(&Transmit { from: None, ..t }).unwrap();
        assert!(!collect(&b, 1).is_empty());
    }
}

#[cfg(target_os = "linux")]
#[test]
fn an_address_without_a_socket_is_told_and_costs_others_no_datagram() {
    for at in ["127.0.0.1:0", "[::1]:0"] {
        let (a, b) = pair(at, UdpOptions::default());
        // A socket that is connected takes nothing from others, and keeps the port from tests beside this one.
        let deaf = std::net::UdpSocket::bind(at).unwrap();
        deaf.connect(b.local_addr()).unwrap();
        let to = deaf.local_addr().unwrap();
        let astray = Transmit { to, from: None, ecn: Ecn::NotEct, data: &[0], segment: None };
        assert!(a.take_vacant().is_empty());
        // Whichever call comes next meets the error.
        for is_sending in [true, false] {
            let (start, mut vacant) = (Instant::now(), Vec::new());
            a.try_send(&astray).unwrap();
            while vacant.is_empty() {
                assert!(start.elapsed() < Duration::from_secs(20), "nothing is told of {to}");
                if is_sending {
                    send_one(&a, &b, 7);
                    assert_eq!(collect(&b, 1), [(Ecn::NotEct, vec![7])]);
                } else {
                    assert!(a.fill(&mut Slots::new()).is_err(), "nothing was sent to it");
                }
                vacant = a.take_vacant();
            }
            assert_eq!(vacant, [to]);
        }
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_heap_of_reports_delays_a_datagram_to_somebody_else_and_does_not_lose_it() {
    let (a, b) = pair("127.0.0.1:0", UdpOptions::default());
    let deaf = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    deaf.connect(b.local_addr()).unwrap();
    assert!(a.take_vacant().is_empty());
    // Past the code that would read them. Every other send fails for the one before.
    let astray = || a.std().send_to(&[0], deaf.local_addr().unwrap()).is_ok();
    assert_eq!((0..100_000).filter(|_| astray()).take(2_000).count(), 2_000);
    let honest = Transmit { to: b.local_addr(), from: None, ecn: Ecn::NotEct, data: &[7], segment: None };
    let mut answers = (0..10).map(|_| a.try_send(&honest).map_err(|error| error.kind()));
    assert_eq!(answers.find(|answer| *answer != Err(std::io::ErrorKind::ResourceBusy)), Some(Ok(())));
    assert_eq!(collect(&b, 1), [(Ecn::NotEct, vec![7])]);
}
