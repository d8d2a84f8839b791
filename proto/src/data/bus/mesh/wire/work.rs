//! What readers of a group say of the events that they were lent.

use serde::{Deserialize, Serialize};

use crate::codec::{BufferTooSmall, DecodeError, Reader, Writer, varint_len};

/// What became of such an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Work {
    /// It is done: the group gets it no more.
    Done,
    /// It is not done: after so many microseconds another reader gets it, or the same.
    Later(u64),
    /// It is being worked on: its time begins anew.
    GoesOn,
    /// Nobody has tried it, whatever was said before: it goes to whoever takes next.
    Untried,
}

impl Work {
    pub(super) const fn size(self) -> usize {
        1 + if let Self::Later(micros) = self { varint_len(micros) } else { 0 }
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match r.u8("work")? {
            0 => Ok(Self::Done),
            1 => Ok(Self::Later(r.varint("pause")?)),
            2 => Ok(Self::GoesOn),
            3 => Ok(Self::Untried),
            _ => Err(DecodeError::Invalid("work")),
        }
    }

    pub(super) fn encode(self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        match self {
            Self::Done => w.u8(0),
            Self::Later(micros) => w.u8(1).and_then(|()| w.varint(micros)),
            Self::GoesOn => w.u8(2),
            Self::Untried => w.u8(3),
        }
    }
}
