//! Frames of calls. `docs/protocol/calls.md` has the table.

use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer, varint_len};

/// Longest name of a service, in bytes of UTF-8.
pub const MAX_SERVICE: usize = 128;
/// Most headers of a call or a reply.
pub const MAX_HEADERS: usize = 32;
/// Longest name and longest value of a header, in bytes.
pub const MAX_HEADER: (usize, usize) = (64, 4096);
/// Longest body of a request or an answer, in bytes: the same at every node.
pub const MAX_BODY: usize = 64 << 20;
/// The kind, number and service of a frame stand in its first bytes.
const MAX_SUBJECT: usize = 2 + 3 * 8 + size_of::<Trace>() + 2 + MAX_SERVICE;
/// What stands before a body is never longer.
const MAX_HEAD: usize = 256 + MAX_SERVICE + MAX_HEADERS * (MAX_HEADER.0 + MAX_HEADER.1 + 8);

/// Version of the head of a lane.
const VERSION: u8 = 1;
const SHORT: u8 = 1;
const LONG: u8 = 2;

const CALL: u8 = 1;
const REPLY: u8 = 2;
const CANCEL: u8 = 3;
const REPEATED: u8 = 1;
const TRACE: u8 = 2;
const REPEATABLE: u8 = 4;

/// Where a call comes from, as in W3C Trace Context: trace 16 bytes, parent 8, flags 1. The frame has a version of its own.
pub type Trace = [u8; 25];

/// Names and values beside a body.
pub type Headers = Vec<(String, Vec<u8>)>;

/// How a call ended at the server. Numbers from 0x8000 are the application's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Status(pub u16);

impl Status {
    /// The body is the answer.
    pub const OK: Self = Self(0);
    /// Nobody serves this name there.
    pub const NOT_FOUND: Self = Self(1);
    /// This caller may not.
    pub const UNAUTHORIZED: Self = Self(2);
    /// The budget was over.
    pub const TIMEOUT: Self = Self(3);
    /// The service has as many calls as it takes.
    pub const BUSY: Self = Self(4);
    /// The caller gave it up.
    pub const CANCELLED: Self = Self(5);
    /// The handler panicked.
    pub const INTERNAL: Self = Self(6);
    /// The server speaks another version.
    pub const UNKNOWN_VERSION: Self = Self(7);
    /// It was asked before, and what was answered is forgotten.
    pub const EXPIRED: Self = Self(9);
    /// The daemon that is called is on its way to another node, or there by now.
    pub const MOVED: Self = Self(10);
    /// The answer is longer than the caller takes.
    pub const TOO_LARGE: Self = Self(12);
    /// The service runs each call once, and this one may run elsewhere, too.
    pub const ONCE: Self = Self(13);
    /// The caller lost the right to the call while it ran.
    pub const REVOKED: Self = Self(14);
    /// The handler did not understand the request.
    pub const BAD_REQUEST: Self = Self(0x8000);
    /// The handler refused.
    pub const REFUSED: Self = Self(0x8001);

    /// Whether the handler began.
    pub const fn ran(self) -> Ran {
        match self {
            Self::NOT_FOUND | Self::UNAUTHORIZED | Self::TIMEOUT | Self::BUSY => Ran::No,
            Self::UNKNOWN_VERSION | Self::ONCE | Self::MOVED | Self::BAD_REQUEST => Ran::No,
            Self::CANCELLED | Self::INTERNAL | Self::EXPIRED | Self::REVOKED => Ran::Maybe,
            _ => Ran::Yes,
        }
    }
}

/// Whether a call had an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Ran {
    /// It did not begin, and never will: it may be asked again, of anybody.
    No,
    /// Nobody here can know.
    Maybe,
    /// It did.
    Yes,
}

/// Names and values as they travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pairs<'a> {
    count: u64,
    bytes: &'a [u8],
}

impl<'a> Pairs<'a> {
    fn decode(r: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let count = r.varint("headers")?;
        if count > MAX_HEADERS as u64 {
            return Err(DecodeError::TooLarge { what: "headers", value: count, limit: MAX_HEADERS as u64 });
        }
        let all = r.rest();
        for _ in 0..count {
            let name = r.bytes(MAX_HEADER.0, "header name")?;
            core::str::from_utf8(name).map_err(|_| DecodeError::Invalid("header name"))?;
            r.bytes(MAX_HEADER.1, "header value")?;
        }
        Ok(Self { count, bytes: &all[..all.len() - r.rest().len()] })
    }

    pub fn to_owned(self) -> Headers {
        let mut r = Reader::new(self.bytes);
        let next = |_| {
            let name = core::str::from_utf8(r.bytes(MAX_HEADER.0, "").ok()?).ok()?;
            Some((name.into(), r.bytes(MAX_HEADER.1, "").ok()?.to_vec()))
        };
        (0..self.count).map_while(next).collect()
    }
}

/// Bytes that headers take.
pub(super) fn headers_len(headers: &Headers) -> usize {
    let field = |len: usize| varint_len(len as u64) + len;
    varint_len(headers.len() as u64)
        + headers.iter().map(|(name, value)| field(name.len()) + field(value.len())).sum::<usize>()
}

fn put_headers(w: &mut Writer<'_>, headers: &Headers) -> Result<(), BufferTooSmall> {
    w.varint(headers.len() as u64)?;
    headers.iter().try_for_each(|(name, value)| w.bytes(name.as_bytes()).and_then(|()| w.bytes(value)))
}

/// What a lane is for: its head.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opening {
    /// Short frames, between the caller who opened it and a server.
    Short,
    /// One long frame of whoever opened it.
    Long {
        /// Bytes before the body.
        head: usize,
        /// Bytes of the body.
        body: usize,
    },
}

impl Wire for Opening {
    const NAME: &'static str = "call-lane";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if r.u8("version")? != VERSION {
            return Err(DecodeError::Invalid("version"));
        }
        let role = r.u8("role")?;
        let mut len = |what, limit| match r.varint(what)? {
            value if value > limit as u64 => Err(DecodeError::TooLarge { what, value, limit: limit as u64 }),
            value => Ok(value as usize),
        };
        match role {
            SHORT => Ok(Self::Short),
            LONG => Ok(Self::Long { head: len("head", MAX_HEAD)?, body: len("body", MAX_BODY)? }),
            _ => Err(DecodeError::Invalid("role")),
        }
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        w.u8(VERSION)?;
        match *self {
            Self::Short => w.u8(SHORT),
            Self::Long { head, body } => {
                w.u8(LONG)?;
                w.varint(head as u64)?;
                w.varint(body as u64)
            }
        }
    }
}

/// What a caller asks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Name of the service, 1 to [`MAX_SERVICE`] bytes.
    pub service: String,
    /// At most [`MAX_HEADERS`].
    pub headers: Headers,
    /// Where it comes from, for tracing.
    pub trace: Option<Trace>,
    /// Whether it may run more than once: other servers may be asked, too. One whose service is not repeatable refuses it.
    pub repeatable: bool,
    /// What is asked.
    #[serde(with = "crate::codec::bulk")]
    pub body: Vec<u8>,
}

/// What stands before a request's own fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Numbers {
    pub seq: u64,
    pub low: u64,
    /// Milliseconds.
    pub budget: u64,
    pub repeated: bool,
}

/// A call that came.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Asked<'a> {
    pub numbers: Numbers,
    pub service: &'a str,
    pub headers: Pairs<'a>,
    pub trace: Option<Trace>,
    pub repeatable: bool,
    pub body: Cow<'a, [u8]>,
}

/// What stands before the headers of a CALL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CallHead<'a> {
    pub numbers: Numbers,
    pub trace: Option<Trace>,
    pub repeatable: bool,
    pub service: &'a str,
}

impl<'a> CallHead<'a> {
    fn decode(r: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let (seq, low, budget) = (r.varint("seq")?, r.varint("low")?, r.varint("budget")?);
        if low > seq || budget == 0 {
            return Err(DecodeError::Invalid("low or budget"));
        }
        let flags = r.u8("flags")?;
        if flags & !(REPEATED | TRACE | REPEATABLE) != 0 {
            return Err(DecodeError::Invalid("flags"));
        }
        let trace = if flags & TRACE != 0 { Some(r.array("trace")?) } else { None };
        let service = r.bytes(MAX_SERVICE, "service")?;
        let service = core::str::from_utf8(service).ok().filter(|name| !name.is_empty());
        let service = service.ok_or(DecodeError::Invalid("service"))?;
        let numbers = Numbers { seq, low, budget, repeated: flags & REPEATED != 0 };
        Ok(Self { numbers, trace, repeatable: flags & REPEATABLE != 0, service })
    }
}

/// What a long frame is about: known before its body comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject<'a> {
    Call(CallHead<'a>),
    Reply(u64),
}

impl<'a> Subject<'a> {
    /// Whether so much of a head of this length says it.
    pub fn is_there(came: usize, head: usize) -> bool {
        came >= head.min(MAX_SUBJECT)
    }

    pub fn decode(head: &'a [u8]) -> Result<Self, DecodeError> {
        let r = &mut Reader::new(head);
        match r.u8("kind")? {
            CALL => CallHead::decode(r).map(Self::Call),
            REPLY => r.varint("seq").map(Self::Reply),
            _ => Err(DecodeError::Invalid("kind")),
        }
    }
}

/// A frame that came.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Frame<'a> {
    Call(Asked<'a>),
    Reply { seq: u64, status: Status, wait: u64, headers: Pairs<'a>, body: Cow<'a, [u8]> },
    Cancel { seq: u64 },
}

impl<'a> Frame<'a> {
    /// A message is one frame.
    pub fn decode(message: &'a [u8]) -> Result<Self, DecodeError> {
        let r = &mut Reader::new(message);
        match r.u8("kind")? {
            CALL => {
                let CallHead { numbers, trace, repeatable, service } = CallHead::decode(r)?;
                let headers = Pairs::decode(r)?;
                Ok(Self::Call(Asked { numbers, service, headers, trace, repeatable, body: r.rest().into() }))
            }
            REPLY => {
                let seq = r.varint("seq")?;
                let (status, wait) = (Status(r.u16("status")?), r.varint("wait")?);
                let headers = Pairs::decode(r)?;
                Ok(Self::Reply { seq, status, wait, headers, body: r.rest().into() })
            }
            CANCEL => {
                let seq = r.varint("seq")?;
                r.end()?;
                Ok(Self::Cancel { seq })
            }
            _ => Err(DecodeError::Invalid("kind")),
        }
    }

    /// A frame whose body came apart from what stands before it.
    pub fn joined(head: &'a [u8], whole: Vec<u8>) -> Result<Self, DecodeError> {
        let mut frame = Self::decode(head)?;
        match &mut frame {
            Self::Call(Asked { body, .. }) | Self::Reply { body, .. } if body.is_empty() => {
                *body = whole.into();
            }
            Self::Cancel { .. } if whole.is_empty() => {}
            _ => return Err(DecodeError::Invalid("body")),
        }
        Ok(frame)
    }
}

/// Bytes of a CALL before its body.
pub(super) fn call_len(n: &Numbers, request: &Request) -> usize {
    let trace = if request.trace.is_some() { size_of::<Trace>() } else { 0 };
    let service = varint_len(request.service.len() as u64) + request.service.len();
    2 + varint_len(n.seq)
        + varint_len(n.low)
        + varint_len(n.budget)
        + trace
        + service
        + headers_len(&request.headers)
}

/// Writes a CALL up to its body.
pub(super) fn put_call(w: &mut Writer<'_>, n: &Numbers, request: &Request) -> Result<(), BufferTooSmall> {
    w.u8(CALL)?;
    w.varint(n.seq)?;
    w.varint(n.low)?;
    w.varint(n.budget)?;
    let flag = |set, flag| if set { flag } else { 0 };
    let flags = flag(n.repeated, REPEATED) | flag(request.trace.is_some(), TRACE);
    w.u8(flags | flag(request.repeatable, REPEATABLE))?;
    if let Some(trace) = &request.trace {
        w.put(trace)?;
    }
    w.bytes(request.service.as_bytes())?;
    put_headers(w, &request.headers)
}

/// An answer, as the handler gave it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// How it ended.
    pub status: Status,
    /// Milliseconds before another try is worth it; 0: whenever.
    pub wait: u64,
    /// At most [`MAX_HEADERS`].
    pub headers: Headers,
    /// The answer.
    #[serde(with = "crate::codec::bulk")]
    pub body: Vec<u8>,
}

impl Answer {
    /// An answer without a body.
    pub const fn status(status: Status) -> Self {
        Self { status, wait: 0, headers: Vec::new(), body: Vec::new() }
    }
}

/// Bytes of a REPLY before its body.
pub(super) fn reply_len(seq: u64, answer: &Answer) -> usize {
    1 + varint_len(seq) + 2 + varint_len(answer.wait) + headers_len(&answer.headers)
}

/// Writes a REPLY up to its body.
pub(super) fn put_reply(w: &mut Writer<'_>, seq: u64, answer: &Answer) -> Result<(), BufferTooSmall> {
    w.u8(REPLY)?;
    w.varint(seq)?;
    w.u16(answer.status.0)?;
    w.varint(answer.wait)?;
    put_headers(w, &answer.headers)
}

/// Bytes of a CANCEL.
pub(super) const fn cancel_len(seq: u64) -> usize {
    1 + varint_len(seq)
}

pub(super) fn put_cancel(w: &mut Writer<'_>, seq: u64) -> Result<(), BufferTooSmall> {
    w.u8(CANCEL)?;
    w.varint(seq)
}

/// `len` bytes as `put` writes them.
pub(super) fn written(
    len: usize,
    put: impl FnOnce(&mut Writer<'_>) -> Result<(), BufferTooSmall>,
) -> Vec<u8> {
    let mut bytes = alloc::vec![0; len];
    let mut w = Writer::new(&mut bytes);
    let fits = put(&mut w).is_ok() && w.room() == 0;
    debug_assert!(fits, "a frame knows its length");
    bytes
}

/// What a fuzzer calls: a frame that decodes is written as it was.
#[doc(hidden)]
pub fn check_frame(bytes: &[u8]) {
    let Ok(frame) = Frame::decode(bytes) else { return };
    let (head, body) = match frame {
        Frame::Call(Asked { numbers, service, headers, trace, repeatable, body }) => {
            let (service, headers) = (service.into(), headers.to_owned());
            let request = Request { service, headers, trace, repeatable, body: Vec::new() };
            (written(call_len(&numbers, &request), |w| put_call(w, &numbers, &request)), body)
        }
        Frame::Reply { seq, status, wait, headers, body } => {
            let answer = Answer { status, wait, headers: headers.to_owned(), body: Vec::new() };
            (written(reply_len(seq, &answer), |w| put_reply(w, seq, &answer)), body)
        }
        Frame::Cancel { seq } => (written(cancel_len(seq), |w| put_cancel(w, seq)), Cow::default()),
    };
    assert!(bytes.strip_prefix(&head[..]) == Some(&body), "a frame of calls is not canonical");
    assert_eq!(Frame::joined(&head, body.into_owned()), Frame::decode(bytes), "a body may come apart");
}

/// One of each kind, for fuzzing.
#[doc(hidden)]
pub fn samples() -> Vec<Vec<u8>> {
    let headers = alloc::vec![("tag".into(), alloc::vec![7])];
    let numbers = Numbers { seq: 70, low: 2, budget: 30_000, repeated: true };
    let (service, trace) = ("sum".into(), Some([1; 25]));
    let request = Request { service, headers: headers.clone(), trace, repeatable: true, body: Vec::new() };
    let answer = Answer { status: Status::BUSY, wait: 20, headers, body: Vec::new() };
    let mut call = written(call_len(&numbers, &request), |w| put_call(w, &numbers, &request));
    let mut reply = written(reply_len(70, &answer), |w| put_reply(w, 70, &answer));
    call.extend(b"[1,2]");
    reply.extend(b"3");
    alloc::vec![call, reply, written(cancel_len(70), |w| put_cancel(w, 70))]
}
