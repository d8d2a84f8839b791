//! Typed values as records, in postcard.

use postcard::{DecodeError, DeserializerError, SerializerError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::LogError;

/// A value as a record: the version of its type, then postcard.
pub fn value_record<T: Serialize>(version: u8, value: &T) -> Result<Vec<u8>, LogError> {
    sized_record(version, value, 1)
}

/// The same for a record that is likely to fit into so many bytes: a large one is not copied while it grows.
pub fn sized_record<T: Serialize>(version: u8, value: &T, bytes: usize) -> Result<Vec<u8>, LogError> {
    let mut record = Vec::with_capacity(bytes);
    record.push(version);
    postcard::to_extend(value, &mut record)
        .map_err(|why| LogError::Value { position: 0, why: unwritable(&why).into() })?;
    Ok(record)
}

/// The value of a record that [`value_record`] made with the same version.
pub fn record_value<T: DeserializeOwned>(version: u8, position: u64, record: &[u8]) -> Result<T, LogError> {
    let bad = |why: String| LogError::Value { position, why };
    match record.split_first() {
        Some((its, value)) if *its == version => match postcard::take_from_bytes(value) {
            Ok((value, [])) => Ok(value),
            Ok(_) => Err(bad("the type had more fields: raise the version when a type changes".into())),
            Err(why) => Err(bad(unreadable(&why).into())),
        },
        Some((its, _)) => Err(bad(format!("it has version {its}, not {version}"))),
        None => Err(bad("it is empty".into())),
    }
}

/// Why postcard cannot write a value, in words. Its own errors print the names of their variants (2.0.0).
pub const fn unwritable<P, F>(why: &SerializerError<P, F>) -> &'static str {
    match why {
        SerializerError::SeqLengthUnknown => "it has a list or a map of unknown length, as with `flatten`",
        _ => "its type refuses to write it",
    }
}

/// The same for one that it cannot read: for bytes that end too soon, postcard says `Pop`.
pub const fn unreadable<P, F>(why: &DeserializerError<P, F>) -> &'static str {
    use DeserializerError::{Decode, UnsupportedDeserAny, UnsupportedDeserIdent, UnsupportedDeserIgnoredAny};
    match why {
        Decode(DecodeError::Pop(_)) => "it ends too soon for this type",
        Decode(_) => "its bytes are no value of this type",
        UnsupportedDeserAny | UnsupportedDeserIdent | UnsupportedDeserIgnoredAny => {
            "its type needs the names of fields, which postcard does not have"
        }
        _ => "its type refuses it, or has no such variant",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn why<T: DeserializeOwned + std::fmt::Debug>(record: &[u8]) -> String {
        record_value::<T>(1, 7, record).unwrap_err().to_string()
    }

    #[test]
    fn a_record_that_is_no_value_says_why_in_words() {
        assert!(why::<(u8, u8)>(&[1, 5]).contains("ends too soon"));
        assert!(why::<bool>(&[1, 5]).contains("no value of this type"));
        assert!(why::<Result<(), ()>>(&[1, 5]).contains("no such variant"));
        assert!(why::<serde::de::IgnoredAny>(&[1, 5]).contains("names of fields"));
    }
}
