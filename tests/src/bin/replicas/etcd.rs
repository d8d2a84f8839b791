//! Three members of etcd as Debian has it, with its defaults, and the lightest client that there can be for it: gRPC on one connection
//! without TLS, written out here so that no library's cost counts as etcd's.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use net_tests::lab::until;
use net_tests::servers::packages::Program;
use net_tests::servers::ports::Claim;
use net_tests::servers::{Place, Recipe, Server};

use crate::{APPENDERS, LIMIT, PAUSE, RECORD, TIME, Three, Work};

/// A put that went to a leader that is dead would wait for seconds. So after this time the next one is sent.
const PATIENCE: Duration = Duration::from_millis(25);

#[derive(Clone)]
struct Member {
    number: usize,
    /// Where all members listen to each other.
    peers: Vec<String>,
}

impl Recipe for Member {
    fn program(&self) -> Program {
        Program { name: "etcd", package: "etcd-server" }
    }

    fn arguments(&self, place: &Place) -> Vec<String> {
        let all: Vec<_> =
            self.peers.iter().enumerate().map(|(number, url)| format!("m{number}={url}")).collect();
        let (peers, clients) = (&self.peers[self.number], place.addr(0));
        vec![
            format!("--name=m{}", self.number),
            format!("--data-dir={}", place.path("data")),
            format!("--listen-client-urls=http://{clients}"),
            format!("--advertise-client-urls=http://{clients}"),
            format!("--listen-peer-urls={peers}"),
            format!("--initial-advertise-peer-urls={peers}"),
            format!("--initial-cluster={}", all.join(",")),
        ]
    }

    /// It answers only when the others are there.
    fn ready(&self, place: &Place) -> bool {
        TcpStream::connect(place.addr(0)).is_ok()
    }
}

pub struct Cluster {
    servers: Vec<Server<Member>>,
    _ports: Vec<Claim>,
}

impl Cluster {
    pub fn new() -> Self {
        let ports: Vec<_> = (0..3).map(|_| Claim::any()).collect();
        let peers: Vec<_> = ports.iter().map(|claim| format!("http://127.0.0.1:{}", claim.port())).collect();
        let servers = (0..3).map(|number| Server::start(Member { number, peers: peers.clone() })).collect();
        Self { servers, _ports: ports }
    }

    fn leader(&self) -> Option<usize> {
        let leads = |server: &Server<Member>| -> io::Result<bool> {
            let (mut stream, mut answer) = (TcpStream::connect(server.addr())?, String::new());
            stream.set_read_timeout(Some(LIMIT))?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
            stream.read_to_string(&mut answer)?;
            Ok(answer.contains("\netcd_server_is_leader 1"))
        };
        self.servers.iter().position(|server| leads(server).unwrap_or(false))
    }

    /// Requests a second that the leader answers, with one under way for each appender.
    pub fn rate(self, work: Work) -> f64 {
        let leader = until("a member of etcd leads", || self.leader());
        let run = |time: Duration| -> io::Result<f64> {
            let mut client = Client::connect(self.servers[leader].addr(), LIMIT)?;
            let (began, mut count, mut free) = (Instant::now(), 0, APPENDERS);
            while began.elapsed() < time {
                (0..free).for_each(|_| client.ask(work));
                free = client.exchange()?;
                count += free;
            }
            assert!(client.failed <= 0, "etcd has refused requests");
            Ok(count as f64 / began.elapsed().as_secs_f64())
        };
        // It warms up first.
        run(TIME / 3).and_then(|_| run(TIME)).expect("etcd answers")
    }

    /// From now on somebody writes through each member, whenever that runs.
    pub fn writing(self) -> Writing {
        let ((say, said), life) = (channel(), Arc::new(()));
        for (member, server) in self.servers.iter().enumerate() {
            let (addr, say, life): (_, _, Weak<()>) = (server.addr(), say.clone(), Arc::downgrade(&life));
            let write = move || -> io::Result<()> {
                let mut client = Client::connect(addr, PATIENCE)?;
                loop {
                    client.ask(Work::Writes);
                    let (sent, mut confirmed) = (Instant::now(), 0);
                    while confirmed == 0 && sent.elapsed() < PATIENCE {
                        confirmed = client.exchange()?;
                    }
                    if confirmed > 0 {
                        say.send((member, Instant::now())).map_err(io::Error::other)?;
                    }
                    std::thread::sleep(PAUSE);
                }
            };
            std::thread::spawn(move || {
                while life.strong_count() > 0 && write().is_err() {
                    std::thread::sleep(PATIENCE);
                }
            });
        }
        Writing { cluster: self, said, _life: life }
    }
}

pub struct Writing {
    cluster: Cluster,
    said: Receiver<(usize, Instant)>,
    /// The writers end with this.
    _life: Arc<()>,
}

impl Three for Writing {
    fn receipt(&mut self) -> (usize, Instant) {
        self.said.recv_timeout(LIMIT).expect("writes go on")
    }

    fn leader(&self) -> Option<usize> {
        self.cluster.leader()
    }

    fn kill(&mut self, member: usize) {
        self.cluster.servers[member].kill();
    }

    fn start(&mut self, member: usize) {
        self.cluster.servers[member].restart();
    }
}

// Types and flags of the frames of HTTP/2 (RFC 9113).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// The first request enters them into the table of the connection, and later ones name them there.
const fn headers(work: Work) -> [(&'static str, &'static str); 6] {
    let path = match work {
        Work::Writes => "/etcdserverpb.KV/Put",
        Work::Reads => "/etcdserverpb.KV/Range",
    };
    [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "etcd"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ]
}

/// It reads no headers: a request that failed has no message. What it has under way is far less than any window.
struct Client {
    stream: TcpStream,
    leaving: Vec<u8>,
    coming: Vec<u8>,
    requests: u32,
    /// Answers that have ended, less their messages.
    failed: i64,
}

impl Client {
    /// It waits so long for something to come.
    fn connect(addr: SocketAddr, patience: Duration) -> io::Result<Self> {
        let stream = TcpStream::connect(addr)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(patience))?;
        let leaving = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        let mut client = Self { stream, leaving, coming: Vec::new(), requests: 0, failed: 0 };
        client.frame(SETTINGS, 0, 0, &[]);
        client.frame(WINDOW_UPDATE, 0, 0, &(1u32 << 30).to_be_bytes());
        Ok(client)
    }

    fn frame(&mut self, kind: u8, flags: u8, stream: u32, body: &[u8]) {
        let len = (body.len() as u32).to_be_bytes();
        self.leaving.extend([&len[1..], &[kind, flags], &stream.to_be_bytes(), body].concat());
    }

    /// Puts a record under one of as many keys as there are appenders, or reads that key, linearizably. It leaves with the next exchange. All
    /// requests of a client are of one kind.
    fn ask(&mut self, work: Work) {
        let (fields, mut headers) = (headers(work), Vec::new());
        for (at, (name, value)) in fields.into_iter().enumerate() {
            if self.requests == 0 {
                let text = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
                headers.extend([vec![0x40], text(name), text(value)].concat());
            } else {
                // The newest entry has the number 62.
                headers.push(0x80 | (61 + fields.len() - at) as u8);
            }
        }
        let (stream, key) = (2 * self.requests + 1, b'0' + (self.requests as usize % APPENDERS) as u8);
        let request = match work {
            Work::Writes => [&[0x0a, 1, key, 0x12, RECORD.len() as u8][..], &RECORD].concat(),
            Work::Reads => vec![0x0a, 1, key],
        };
        self.frame(HEADERS, END_HEADERS, stream, &headers);
        self.frame(DATA, END_STREAM, stream, &[&[0, 0, 0, 0, request.len() as u8], &request[..]].concat());
        self.requests += 1;
    }

    /// Sends what waits, and takes what comes next. Answers how many requests that answers.
    fn exchange(&mut self) -> io::Result<usize> {
        self.stream.write_all(&std::mem::take(&mut self.leaving))?;
        let mut buffer = [0; 16 << 10];
        match self.stream.read(&mut buffer) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(len) => self.coming.extend(&buffer[..len]),
            Err(why) if why.kind() == ErrorKind::WouldBlock => {}
            Err(why) => return Err(why),
        }
        let (coming, mut confirmed) = (std::mem::take(&mut self.coming), 0);
        let mut rest = &coming[..];
        while let Some((&[a, b, c, kind, flags, ..], after)) = rest.split_first_chunk::<9>()
            && let Some((body, after)) = after.split_at_checked(u32::from_be_bytes([0, a, b, c]) as usize)
        {
            match kind {
                DATA => confirmed += 1,
                HEADERS if flags & END_STREAM != 0 => self.failed += 1,
                SETTINGS if flags & ACK == 0 => self.frame(SETTINGS, ACK, 0, &[]),
                PING if flags & ACK == 0 => self.frame(PING, ACK, 0, body),
                _ => {}
            }
            rest = after;
        }
        (self.coming, self.failed) = (rest.to_vec(), self.failed - confirmed as i64);
        Ok(confirmed)
    }
}
