//! Which records of a log are for a fold. `docs/protocol/fold.md` has their form.

use net_proto::bus::mesh::Entry as Events;
use net_shell::log::value_record;

use super::{Fold, RECORD};
use crate::log::LogError;

/// Stands before the name of a [family](Fold::FAMILY), which ends with a zero.
const PREFIX: &[u8] = b"\0fold";

/// The bytes that [`Folded::append`](super::Folded::append) appends: for `append_once`, `append_all`, or a node without a copy of the log.
pub fn encode<F: Fold>(record: &F::Record) -> Result<Vec<u8>, LogError> {
    let bytes = value_record(RECORD, record)?;
    Ok(if F::FAMILY.is_empty() { bytes } else { [PREFIX, F::FAMILY.as_bytes(), b"\0", &bytes].concat() })
}

/// Reads a record of a log as this fold does. `None`: it is of another family, or has events, so the state does not lack it.
pub fn decode<F: Fold>(record: &[u8]) -> Option<Result<F::Record, String>> {
    let named = record.strip_prefix(PREFIX);
    if !F::FAMILY.is_empty() {
        return named?.strip_prefix(F::FAMILY.as_bytes())?.strip_prefix(b"\0").map(F::decode);
    }
    match F::decode(record) {
        Err(_) if named.is_some() || record.starts_with(Events::PREFIX) => None,
        read => Some(read),
    }
}
