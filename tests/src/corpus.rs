//! Seeds of the fuzzers, and the mutations that every run of the tests tries on them.

mod db;

use std::time::Duration;

use net_proto::authority::{Grant, Guard, Right};
use net_proto::bus::mesh::{Frame, Run, frame_samples};
use net_proto::bus::outbox::Record;
use net_proto::bus::{Dedup, EventId, ProducerId, cursor_samples, producer_record};
use net_proto::codec::Wire;
use net_proto::entropy::Entropy;
use net_proto::exchange;
use net_proto::handshake::{Hello, Outcome, Welcome};
use net_proto::identity::{Identity, Incarnation, Invite, Mesh, MeshId, MeshKey, Ticket};
use net_proto::mesh::flood;
use net_proto::mesh::index::{Capabilities, caps};
use net_proto::mesh::says::{LinksSay, NodeSays, ShortId};
use net_proto::node::boot;
use net_proto::path::{Ecn, Nick};
use net_proto::recovery::{Ack, EcnCounts};
use net_proto::registry::{self, Decoder};
use net_proto::replica;
use net_proto::rpc;
use net_proto::session::aead::Cipher;
use net_proto::session::{Close, Extension, RelayHead};
use net_proto::statement::{Issuer, MAX_KEY, Statement};
use net_proto::stream::{Limits, frame_message};

/// Every decoder: those of `net_proto::registry`, and what drivers read by themselves.
pub fn decoders() -> impl Iterator<Item = Decoder> {
    let redis = Decoder { name: "resp", check: net_redis::check_answer };
    registry::decoders().iter().copied().chain([redis]).chain(db::DECODERS)
}

/// Seeds of the decoder `name`, small and valid ones first. Empty for a decoder without any: a test
/// fails then.
pub fn seeds(name: &str) -> Vec<Vec<u8>> {
    match name {
        "ticket" => tickets().iter().map(Wire::to_vec).collect(),
        "invite" => invites().iter().map(Wire::to_vec).collect(),
        "entity-text" => tickets().iter().map(|t| t.entity.to_string().into_bytes()).collect(),
        "ticket-text" => tickets().iter().map(|t| t.to_string().into_bytes()).collect(),
        "invite-text" => invites().iter().map(|i| i.to_string().into_bytes()).collect(),
        "boot-record" => [0, 1, u64::MAX].map(boot::record).into(),
        "hello" => hellos().iter().map(Wire::to_vec).collect(),
        "welcome" => welcomes().iter().map(Wire::to_vec).collect(),
        "packet-header" => packet_headers(),
        "ack" => acks().iter().map(Wire::to_vec).collect(),
        "close" => {
            [(0, 0), (7, 0), (0, 3)].map(|(code, violation)| Close { code, violation }.to_vec()).into()
        }
        "relay-head" => relay_heads().iter().map(Wire::to_vec).collect(),
        "extension" => extensions().iter().map(Wire::to_vec).collect(),
        "stream-limits" => limits().iter().map(Wire::to_vec).collect(),
        "stream-frames" => stream_frames(),
        "chunk" => chunks(),
        "event-id" => event_ids().iter().map(Wire::to_vec).collect(),
        "event-id-text" => event_ids().iter().map(|id| id.to_string().into_bytes()).collect(),
        "cursor" => cursor_samples().iter().map(Wire::to_vec).collect(),
        "cursor-text" => cursor_samples().iter().map(|c| c.to_string().into_bytes()).collect(),
        "filter" => FILTERS.map(|text| text.as_bytes().to_vec()).into(),
        "dedup" => dedups().iter().map(Wire::to_vec).collect(),
        "producer-file" => [0, 1, u64::MAX].map(|n| producer_record(ProducerId(n ^ 5), n)).into(),
        "bus-frame" => frame_samples().iter().map(Wire::to_vec).collect(),
        "bus-entry" => net_proto::bus::mesh::Entry::samples().iter().map(Wire::to_vec).collect(),
        "bus-run" => frame_samples().iter().flat_map(bus_runs).collect(),
        "log-commit" => net_proto::log::samples().iter().map(Wire::to_vec).collect(),
        "fold-snapshot" => net_proto::fold::samples().iter().map(Wire::to_vec).collect(),
        "db-change" => db::changes().iter().map(db::record).collect(),
        "db-state" => [0, 1, 2].map(|rows| db::state(&db::models(rows))).into(),
        "replica-members" => replica::members_samples().iter().map(Wire::to_vec).collect(),
        "replica-kept" => replica::kept_samples().iter().map(Wire::to_vec).collect(),
        "replica-message" => {
            let all = replica::message_samples().into_iter().chain(replica::steering_samples());
            all.map(|(_, it)| it.to_vec()).collect()
        }
        "replica-frame" => replica::frame_samples().iter().map(|(_, frame)| frame.to_vec()).collect(),
        "log-file" => net_proto::log::file_samples().into(),
        "log-name" => LOG_NAMES.map(|name| name.as_bytes().to_vec()).into(),
        "daemon-image" => net_proto::daemon::samples().iter().map(Wire::to_vec).collect(),
        "daemon-title" => net_proto::handover::samples().0.iter().map(Wire::to_vec).collect(),
        "host-request" => net_proto::handover::samples().1.iter().map(Wire::to_vec).collect(),
        "host-answer" => net_proto::handover::samples().2.iter().map(Wire::to_vec).collect(),
        "blob-list" => [0, 1, 3].map(|count| blob(count).to_vec()).into(),
        "catalogue-record" => exchange::record_samples().map(|(_, record)| record.to_vec()).into(),
        "exchange-frame" => exchange::frame_samples().into_iter().map(|(_, frame)| frame).collect(),
        "call-frame" => rpc::frame_samples(),
        "statement" => statements().iter().map(Wire::to_vec).collect(),
        "grant-says" => grants().iter().flat_map(|grant| grant.says().map(Wire::to_vec)).collect(),
        "grant" => grants().iter().map(Wire::to_vec).collect(),
        "guard" => guards().iter().map(Wire::to_vec).collect(),
        "grant-text" => grants().iter().map(|grant| grant.to_string().into_bytes()).collect(),
        "node-says" => nodes().iter().map(Wire::to_vec).collect(),
        "links-say" => [0, 1, 8].map(|n| links(n).to_vec()).into(),
        "flood-frame" => {
            statements().into_iter().flat_map(flood::frame_samples).map(|f| f.to_vec()).collect()
        }
        "proof-frame" => proof_frames(),
        "tags" => tags().iter().map(Wire::to_vec).collect(),
        "predicate" => PREDICATES.map(|text| text.as_bytes().to_vec()).into(),
        "call-lane" => call_lanes().iter().map(Wire::to_vec).collect(),
        "outbox-record" => outbox_records().iter().map(Wire::to_vec).collect(),
        "resp" => ANSWERS.map(|text| text.as_bytes().to_vec()).into(),
        _ => Vec::new(),
    }
}

/// Files of a log: the first, one after many, and the last that there may be.
const LOG_NAMES: [&str; 3] = [
    "00000001-0000000000000001-00000000000000a7",
    "0000002a-00000000000f4241-0123456789abcdef",
    "ffffffff-ffffffffffffffff-ffffffffffffffff",
];

/// One of each size, and one that withdraws.
fn statements() -> Vec<Statement> {
    let mut issuer = Issuer::new(MeshId([1; 32]), Identity::from_seed(&[1; 32]));
    let said: [(&[u8], &[u8]); 3] = [(b"", b""), (b"app", b"gpu"), (&[0; MAX_KEY], &[7; 300])];
    let mut issue =
        |(key, body)| issuer.issue(1_800_000_000_000_000, 3, key, 60, body).expect("within the limits");
    said.map(&mut issue).into()
}

/// To join, one that was passed on with a name, and one for all names.
fn grants() -> [Grant; 3] {
    let [root, node, other] = [1, 2, 3].map(|n| Identity::from_seed(&[n; 32]));
    let at = Duration::from_secs(1_800_000_000);
    let first = root.grant(node.id()).join().bear("plant/*").hops(1).issue(at).expect("a grant");
    let second = node.grant(other.id()).join().bear("plant/7").under(&first).issue(at).expect("a grant");
    let all = root.grant(other.id()).join().bear("*").issue(at).expect("a grant");
    [root.grant(node.id()).join().issue(at).expect("a grant"), second, all]
}

/// All grants, shown; and what became of one: nothing, and for a while.
fn proof_frames() -> Vec<Vec<u8>> {
    let shown = grants().map(|grant| [vec![1], grant.to_vec()].concat());
    let seen = |until: u64, why| [&[2][..], &[7; 16], &until.to_le_bytes(), &[why]].concat();
    shown.into_iter().chain([seen(0, 5), seen(1_800_000_000_000_000, 0)]).collect()
}

/// For nobody, for bearers of two names, and for whom others let in.
fn guards() -> [Guard; 3] {
    let guard = Guard::new([Right::Read]);
    let id = |n| Identity::from_seed(&[n; 32]).id();
    [guard.clone(), guard.clone().open_to("acme").open_to("plant/*"), guard.by(id(1)).by(id(2)).open()]
}

/// One that left, one in a mesh without a root, and one that says all there is.
fn nodes() -> [NodeSays; 3] {
    let addresses: Vec<_> = tickets().into_iter().flat_map(|ticket| ticket.addrs).collect();
    let left = NodeSays { left: true, ..NodeSays::default() };
    let some = NodeSays { relays: true, addresses: addresses[..1].into(), ..NodeSays::default() };
    let names = vec!["@eu".into(), "plant/7".into()];
    [left, some.clone(), NodeSays { dialable: true, proof: vec![7; 70], addresses, names, ..some }]
}

/// Chunks of 1, 2 and more bytes.
fn blob(count: u8) -> exchange::List {
    let mut list = exchange::List::new();
    assert!((1..=count).all(|n| list.push([n; 32], n.into())));
    list
}

fn links(count: u8) -> LinksSay {
    LinksSay((0..count).map(|n| (ShortId([n; 16]), n)).collect())
}

/// What all see, and what some do.
fn tags() -> [Capabilities; 3] {
    let some = caps().tag("gpu").number("memory_gb", 80.5).text("region", "eu");
    [caps(), some.clone(), some.only_for("acme", caps().number("price", -3))]
}

const PREDICATES: [&str; 4] = [
    "gpu && memory_gb >= 64",
    r#"!(region != "eu") || bears("acme")"#,
    r#"model("llama-3").context > 8_000 && load < 0.5"#,
    r#"("gpu-a100" || a.b == -1) && c <= "12.4""#,
];

fn call_lanes() -> [rpc::Opening; 3] {
    [
        rpc::Opening::Short,
        rpc::Opening::Long { head: 20, body: 1 << 20 },
        rpc::Opening::Long { head: 70_000, body: 0 },
    ]
}

/// Answers of Redis: a status, an error, what `XREAD` answers, and the results of a transaction.
const ANSWERS: [&str; 4] = [
    "+OK\r\n",
    "-ERR no such key\r\n",
    "*1\r\n*2\r\n$5\r\nnet:0\r\n*1\r\n*2\r\n$3\r\n7-0\r\n*4\r\n$1\r\nd\r\n$0\r\n\r\n$1\r\nt\r\n$2\r\n\r\n\r\n",
    "*4\r\n:-12\r\n$-1\r\n*-1\r\n*0\r\n",
];

const FILTERS: [&str; 4] = [
    r#"{"path":"a.0","value":1}"#,
    r#"{"$ge":{"path":"/a~1b","value":-1.5e3}}"#,
    r#"{"$or":[{"$exists":{"path":""}},{"$ne":{"path":"x","value":null}}]}"#,
    r#"{"$and":[{"$not":{"$lt":{"path":"x","value":"\u00e9\n"}}},{"$eq":{"path":"t","value":true}}]}"#,
];

fn event_ids() -> [EventId; 3] {
    [(0, 0, 0), (7, 3, 9), (u64::MAX, u16::MAX, u64::MAX)].map(|(n, shard, seq)| EventId {
        producer: ProducerId(n),
        incarnation: n,
        shard,
        seq,
    })
}

fn relay_heads() -> [RelayHead; 3] {
    [(0, 1, Ecn::NotEct), (1, 2, Ecn::Ect0), (6, 6, Ecn::Ce)].map(|(done, total, ecn)| RelayHead {
        done,
        ecn,
        nicks: (1..=total).filter_map(|n| Nick::new(n << 24 | 7)).collect(),
    })
}

fn dedups() -> [Dedup; 3] {
    let mut some = Dedup::new(3);
    let mut more = Dedup::default();
    for id in event_ids() {
        some.is_duplicate(&id);
        more.is_duplicate(&EventId { shard: 1, ..id });
        more.is_duplicate(&EventId { seq: 5, ..id });
    }
    [Dedup::default(), some, more]
}

/// Each run, and its last event.
fn bus_runs(frame: &Frame) -> Vec<Vec<u8>> {
    let runs = match frame {
        Frame::Append { run, .. } => vec![run],
        Frame::Part { runs, .. } => runs.iter().map(|(_, run)| run).collect(),
        _ => Vec::new(),
    };
    let both = |run: &Run| [run.to_vec(), run.part(run.len() - 1, 1, usize::MAX).to_vec()];
    runs.into_iter().flat_map(both).collect()
}

fn outbox_records() -> [Record; 3] {
    let of = |event, body: &[u8]| Record {
        event,
        shard: 3,
        incarnation: 2,
        seq: 70,
        stamp: if event { 99 } else { 0 },
        body: body.to_vec(),
    };
    [of(true, b""), of(true, b"{\"c\":21}"), of(false, b"")]
}

fn tickets() -> Vec<Ticket> {
    let addrs = ["127.0.0.1:9000", "[2001:db8::1]:1", "192.0.2.1:65535"];
    let name = || "node.example.org:7411".parse().expect("a name");
    (0..4u8)
        .map(|n| Ticket {
            entity: Identity::from_seed(&[n; 32]).id(),
            addrs: addrs.iter().take(n.into()).map(|a| a.parse().expect("an address")).collect(),
            names: (n > 2).then(name).into_iter().collect(),
        })
        .collect()
}

fn invites() -> Vec<Invite> {
    let mesh = |n| Mesh { id: MeshId([n; 32]), key: MeshKey([n ^ 0xff; 32]) };
    tickets().into_iter().zip(0..).map(|(ticket, n)| Invite { ticket, mesh: mesh(n) }).collect()
}

fn chunks() -> Vec<Vec<u8>> {
    let sizes: [&[usize]; 3] = [&[0], &[1, 0, 63], &[64, 5, 300]];
    sizes
        .iter()
        .map(|sizes| {
            let mut chunk = Vec::new();
            sizes.iter().for_each(|size| frame_message(&mut chunk, &vec![*size as u8; *size]));
            chunk
        })
        .collect()
}

fn limits() -> [Limits; 3] {
    let small = Limits { window: 1 << 12, max_message: 64, ..Limits::NONE };
    [Limits::default(), Limits { max_message: 16 << 20, ..small }, small]
}

fn hellos() -> Vec<Hello> {
    let of = |n: u8, resume, tlvs: &[u8]| Hello {
        entity: Identity::from_seed(&[n; 32]).id(),
        versions: (1, n.max(1)),
        features: u64::from(n),
        ciphers: Cipher::ChaCha20Poly1305.bit(),
        incarnation: Incarnation { epoch: 3, random: 4 },
        number: 5,
        resume,
        limits: Limits::default().to_vec(),
        grant: vec![n; n.into()],
        tlvs: tlvs.to_vec(),
    };
    // No extension; padding of two zeros; an unknown one that may be ignored.
    vec![of(0, None, &[]), of(1, Some(9), &[0, 2, 0, 0]), of(2, Some(u64::MAX), &[2, 1, 7])]
}

fn welcomes() -> Vec<Welcome> {
    let of = |cipher, outcome, observed: Option<&str>| Welcome {
        version: 1,
        versions: (1, 1),
        features: 0,
        cipher,
        incarnation: Incarnation { epoch: 3, random: 4 },
        index: 0x0102_0304,
        outcome,
        observed: observed.map(|addr| addr.parse().expect("an address")),
        tlvs: Vec::new(),
    };
    let accepted =
        |resumed| Outcome::Accepted { association: 6, resumed, limits: Limits::default().to_vec() };
    vec![
        of(Cipher::ChaCha20Poly1305, Outcome::Refused(2), None),
        of(Cipher::ChaCha20Poly1305, accepted(false), Some("192.0.2.1:9")),
        of(Cipher::Aes256Gcm, accepted(true), Some("[2001:db8::1]:9")),
    ]
}

/// Header and tag: the shortest packets there are.
fn packet_headers() -> Vec<Vec<u8>> {
    [(0u32, 0u64), (0x0102_0304, 5), (u32::MAX, u64::MAX)]
        .map(|(index, counter)| [&[5][..], &index.to_le_bytes(), &counter.to_le_bytes(), &[0; 16]].concat())
        .into()
}

fn acks() -> Vec<Ack> {
    let ecn = EcnCounts { ect0: 70, ect1: 0, ce: 3 };
    vec![
        Ack { delay_us: 0, ranges: Vec::from_iter(Some(0..=0)), ecn: None },
        Ack { delay_us: 900, ranges: vec![100..=120, 70..=80, 3..=3], ecn: None },
        Ack { delay_us: 25_000, ranges: vec![1_000_000..=1_000_001, 0..=999_997], ecn: Some(ecn) },
    ]
}

fn extensions() -> Vec<Extension> {
    [(0x40, 0), (0x41, 3), (0x1_0000, 70)].map(|(kind, len)| Extension { kind, body: vec![9; len] }).into()
}

/// Streams that the peer opens (ids 0, 8, 16), data in each mode, and every frame without data.
fn stream_frames() -> Vec<Vec<u8>> {
    let open = |id: u8, mode: u8| vec![0x10, id, mode, 16, 0x40, 64, 1, b'a'];
    vec![
        // Reliable: OPEN, DATA with one message of two bytes, FIN after three bytes charged as 64.
        [open(0, 1), vec![0x11, 0, 0, 3, 2, b'h', b'i'], vec![0x17, 0, 3, 0x40, 64]].concat(),
        // Unordered: a run, and the middle of a message of nine bytes.
        [open(8, 2), vec![0x12, 8, 0, 2, 1, b'x'], vec![0x13, 8, 1, 9, 3, 2, b'y', b'z']].concat(),
        // Fire-and-forget: a run, the middle of a message, SYNC.
        [open(16, 0), vec![0x14, 16, 0, 0, 2, 1, b'x'], vec![0x15, 16, 1, 0x40, 64, 9, 3, 1, b'y']].concat(),
        [open(16, 0), vec![0x16, 16, 2, 0x40, 128]].concat(),
        // A lane and a control lane.
        [open(2, 1), open(4, 1), vec![0x11, 4, 0, 2, 1, b'v']].concat(),
        // Credit and ends, on streams of the receiver (odd ids).
        vec![0x09, 0, 0x44, 8, 6, 0x1a, 1, 0x80, 1, 0, 0, 0x1d, 1, 0x60, 0, 0x19, 1, 0, 7],
        // A message that waits, credit that comes back, RESET.
        [open(0, 1), vec![0x1b, 0, 0x60, 64, 0x40, 64, 0x1c, 0, 0x50, 0, 0x18, 0, 0, 7, 0]].concat(),
    ]
}

/// Tries `check` on `seed`, on everything it begins with, and with every byte replaced by every
/// other. Returns how many inputs that were.
pub fn neighbourhood(seed: &[u8], check: fn(&[u8])) -> usize {
    (0..=seed.len()).for_each(|len| check(&seed[..len]));
    let mut changed = seed.to_vec();
    for at in 0..seed.len() {
        for value in 0..=255 {
            changed[at] = value;
            check(&changed);
        }
        changed[at] = seed[at];
    }
    seed.len() + 1 + seed.len() * 256
}

/// One random change of `bytes`, as a fuzzer without feedback would make it.
pub fn mutate(bytes: &mut Vec<u8>, entropy: &mut Entropy) {
    let at = entropy.below(bytes.len() as u64 + 1) as usize;
    match entropy.below(6) {
        0 => bytes.truncate(at),
        1 => bytes.insert(at, entropy.u32() as u8),
        2 if at < bytes.len() => drop(bytes.remove(at)),
        3 if at < bytes.len() => bytes[at] ^= 1 << entropy.below(8),
        4 if at < bytes.len() => {
            bytes[at] = [0, 1, 0x3f, 0x40, 0x7f, 0x80, 0xbf, 0xff][entropy.below(8) as usize]
        }
        5 => {
            let copy = bytes[..at].to_vec();
            if bytes.len() < 4096 {
                bytes.extend_from_slice(&copy);
            }
        }
        _ => bytes.push(entropy.u32() as u8),
    }
}
