//! The bytes of an image, without a copy of its state.

use core::ops::Range;

use bytes::Bytes;

/// The bytes of an [image](super::Image) as a blob. They may lie in two pieces, but no chunk does.
#[derive(Clone, Debug)]
pub struct Encoded {
    pub(super) front: Bytes,
    /// The state, unless that is in front.
    pub(super) back: Bytes,
}

impl Encoded {
    /// The chunk at this [place](crate::exchange::List::place), without a copy. `None`: there is none.
    pub fn chunk(&self, place: Range<u64>) -> Option<Bytes> {
        let (start, end) = (usize::try_from(place.start).ok()?, usize::try_from(place.end).ok()?);
        let (piece, before) =
            if start < self.front.len() { (&self.front, 0) } else { (&self.back, self.front.len()) };
        Some(piece.slice_ref(piece.get(start - before..end.checked_sub(before)?)?))
    }

    /// All of them in one piece. They are copied if they are in two.
    pub fn into_bytes(self) -> Bytes {
        if self.back.is_empty() { self.front } else { [&self.front[..], &self.back[..]].concat().into() }
    }
}

impl From<Bytes> for Encoded {
    fn from(front: Bytes) -> Self {
        Self { front, back: Bytes::new() }
    }
}
