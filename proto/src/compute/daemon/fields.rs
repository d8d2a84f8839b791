//! Fields that several parts of an image have.

use alloc::string::String;

use crate::bus::Position;
use crate::codec::{BufferTooSmall, DecodeError, Reader, Writer};

pub(crate) fn text(r: &mut Reader<'_>, limit: usize, what: &'static str) -> Result<String, DecodeError> {
    let text = core::str::from_utf8(r.bytes(limit, what)?);
    text.map(Into::into).map_err(|_| DecodeError::Invalid(what))
}

pub(super) fn read_position(r: &mut Reader<'_>) -> Result<Position, DecodeError> {
    Ok(Position::new(r.u64("position")?, r.u64("position")?))
}

pub(super) fn write_position(position: Position, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
    w.u64(position.major)?;
    w.u64(position.minor)
}

/// A count of at most `limit`.
pub(crate) fn count(r: &mut Reader<'_>, limit: usize, what: &'static str) -> Result<u64, DecodeError> {
    let (value, limit) = (r.varint(what)?, limit as u64);
    if value > limit { Err(DecodeError::TooLarge { what, value, limit }) } else { Ok(value) }
}
