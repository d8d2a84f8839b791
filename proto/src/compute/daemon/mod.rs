//! Daemons: state that reacts to events, and goes on after a crash as if there had been none.
//! `docs/protocol/daemon.md` has the states, the bytes and the reasons.
//!
//! ```text
//! events ─▶ inbox ─▶ step ─▶ commit ─▶ outputs
//!              ▲       │ panics
//!              └───────┴─ the last image
//! ```
//!
//! A [`Cell`] decides when the code of a daemon runs, on what, and what of its work counts. Whoever drives it runs that code, and keeps
//! images.

mod cell;
mod cursors;
mod cuts;
mod encoded;
mod fields;
mod image;
mod inbox;
mod lazy;
#[cfg(test)]
mod tests;

pub use cell::{Cell, Effect, Event, MAX_INBOX, Phase, Ran, Refused, TRIES};
pub use cursors::{Change, Cursors, MAX_LIVES, MAX_SOURCES, Source};
pub(crate) use cuts::CHUNK;
pub use cuts::Cuts;
pub use encoded::Encoded;
pub(crate) use fields::{count, text};
pub use image::{Aside, Image, MAX_ASIDE, MAX_OUTPUTS, MAX_STATE, MAX_TIMERS, Origin, Output};
pub use inbox::MAX_STEP;
pub use lazy::{Lazy, Seed};

/// Images for tests and fuzzers: a new daemon, one that has counted, and one with everything that there can be.
#[doc(hidden)]
pub fn samples() -> [Image; 3] {
    use bytes::Bytes;

    use crate::bus::Position;
    use crate::identity::EntityId;

    let source = Source { by: EntityId([7; 32]), name: "plant/*".into(), part: "plant/7".into() };
    let counted = Image {
        epoch: 1,
        cursors: [(source.clone(), Position::new(5, 3))].into_iter().collect(),
        state: Bytes::from_static(b"\x01three"),
        ..Image::default()
    };
    let output = |sequence, body: &'static [u8]| Output {
        sequence,
        to: "total".into(),
        body: Bytes::from_static(body),
    };
    let mut cursors = counted.cursors.clone();
    cursors.note(&source, Position::new(4, 1), Change::Reached(6));
    cursors.note(&source, Position::START, Change::Left);
    let whole = Image {
        epoch: 2,
        sequence: 9,
        cursors,
        timers: [("report".into(), 1_800_000_000_000_000)].into(),
        time: 1_799_999_940_000_000,
        outbox: [output(7, b"3"), output(9, b"")].into(),
        aside: [
            (Origin::Source(source, Position::new(5, 2)), "not a number"),
            (Origin::Timer("tidy".into(), 5), ""),
            (Origin::Told(4), "took more than 5 s"),
        ]
        .map(|(from, why)| Aside { from, why: why.into() })
        .into(),
        ..counted.clone()
    };
    [Image::default(), counted, whole]
}
