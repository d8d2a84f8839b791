//! A hash of a state, by which members compare theirs. That of its bytes would not do: each program has its own order in a `HashMap`.
//! It finds accidents, and is no defence against a member that lies. `docs/protocol/fold.md` defines it.

use std::fmt::Error;

use serde::ser::{self, Serializer};
use serde::{Deserialize, Serialize};

/// Of a value. The order in a map never counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    /// The order in a sequence counts,
    pub ordered: u64,
    /// or does not: serde cannot tell a `HashSet` from a `Vec`.
    pub unordered: u64,
}

/// A step of SplitMix64 (Steele, Lea and Flood, 2014).
const fn mix(word: u64) -> u64 {
    let word = word.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}

impl Digest {
    pub fn of<T: Serialize + ?Sized>(value: &T) -> Result<Self, Error> {
        value.serialize(Hasher)
    }

    const fn word(word: u64) -> Self {
        Self { ordered: word, unordered: word }
    }

    /// With one more part, whose place counts,
    const fn then(self, part: Self) -> Self {
        Self {
            ordered: mix(mix(self.ordered) ^ part.ordered),
            unordered: mix(mix(self.unordered) ^ part.unordered),
        }
    }

    /// or does not.
    const fn with(self, part: Self) -> Self {
        Self {
            ordered: self.ordered.wrapping_add(mix(part.ordered)),
            unordered: self.unordered.wrapping_add(mix(part.unordered)),
        }
    }
}

struct Hasher;

/// Of a value that has several, so far.
#[derive(Default)]
struct Parts {
    all: Digest,
    key: Digest,
}

impl Parts {
    fn of_variant(index: u32) -> Self {
        Self { all: Digest::word(index.into()), ..Self::default() }
    }

    /// Without that a sum of one part would look like a key, and `{a: [b]}` like `{b: [a]}`.
    const fn sealed(self) -> Digest {
        Digest::word(0).then(self.all)
    }
}

macro_rules! words {
    ($($method:ident: $type:ty),*) => {$(
        fn $method(self, value: $type) -> Result<Digest, Error> {
            self.serialize_u64(value as u64)
        }
    )*};
}

impl Serializer for Hasher {
    type Ok = Digest;
    type Error = Error;
    type SerializeSeq = Parts;
    type SerializeTuple = Parts;
    type SerializeTupleStruct = Parts;
    type SerializeTupleVariant = Parts;
    type SerializeMap = Parts;
    type SerializeStruct = Parts;
    type SerializeStructVariant = Parts;

    words!(serialize_bool: bool, serialize_char: char, serialize_u8: u8, serialize_u16: u16, serialize_u32: u32);
    words!(serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64);

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_u64(self, value: u64) -> Result<Digest, Error> {
        Ok(Digest::word(value))
    }

    fn serialize_u128(self, value: u128) -> Result<Digest, Error> {
        self.serialize_bytes(&value.to_le_bytes())
    }

    fn serialize_i128(self, value: i128) -> Result<Digest, Error> {
        self.serialize_bytes(&value.to_le_bytes())
    }

    fn serialize_f32(self, value: f32) -> Result<Digest, Error> {
        self.serialize_f64(value.into())
    }

    fn serialize_f64(self, value: f64) -> Result<Digest, Error> {
        // Processors differ in the bits of those.
        self.serialize_u64(if value.is_nan() { u64::MAX } else { value.to_bits() })
    }

    fn serialize_str(self, value: &str) -> Result<Digest, Error> {
        self.serialize_bytes(value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<Digest, Error> {
        let word = |bytes: &[u8]| bytes.iter().rfold(0, |word, byte| (word << 8) | u64::from(*byte));
        Ok(value.chunks(8).map(word).map(Digest::word).fold(Digest::word(value.len() as u64), Digest::then))
    }

    fn serialize_none(self) -> Result<Digest, Error> {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Digest, Error> {
        self.serialize_newtype_variant("", 1, "", value)
    }

    fn serialize_unit(self) -> Result<Digest, Error> {
        self.serialize_u64(0)
    }

    fn serialize_unit_struct(self, _: &str) -> Result<Digest, Error> {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &str, index: u32, _: &str) -> Result<Digest, Error> {
        self.serialize_u32(index)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Result<Digest, Error> {
        Digest::of(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        index: u32,
        _: &str,
        value: &T,
    ) -> Result<Digest, Error> {
        Ok(Digest::word(index.into()).then(Digest::of(value)?))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts, Error> {
        Ok(Parts::default())
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts, Error> {
        Ok(Parts::default())
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Parts, Error> {
        Ok(Parts::default())
    }

    fn serialize_tuple_variant(self, _: &str, index: u32, _: &str, _: usize) -> Result<Parts, Error> {
        Ok(Parts::of_variant(index))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Parts, Error> {
        Ok(Parts::default())
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Parts, Error> {
        Ok(Parts::default())
    }

    fn serialize_struct_variant(self, _: &str, index: u32, _: &str, _: usize) -> Result<Parts, Error> {
        Ok(Parts::of_variant(index))
    }
}

impl ser::SerializeSeq for Parts {
    type Ok = Digest;
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let part = Digest::of(value)?;
        self.all = Digest { ordered: self.all.then(part).ordered, unordered: self.all.with(part).unordered };
        Ok(())
    }

    fn end(self) -> Result<Digest, Error> {
        Ok(self.sealed())
    }
}

impl ser::SerializeMap for Parts {
    type Ok = Digest;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.key = Digest::of(key)?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.all = self.all.with(self.key.then(Digest::of(value)?));
        Ok(())
    }

    fn end(self) -> Result<Digest, Error> {
        Ok(self.sealed())
    }
}

macro_rules! fields {
    ($($kind:ident::$method:ident($($name:ty)?)),*) => {$(
        impl ser::$kind for Parts {
            type Ok = Digest;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Result<(), Error> {
                self.all = self.all.then(Digest::of(value)?);
                Ok(())
            }

            fn end(self) -> Result<Digest, Error> {
                Ok(self.all)
            }
        }
    )*};
}

fields!(
    SerializeTuple::serialize_element(),
    SerializeTupleStruct::serialize_field(),
    SerializeTupleVariant::serialize_field(),
    SerializeStruct::serialize_field(&str),
    SerializeStructVariant::serialize_field(&str)
);

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet, HashMap};

    use super::*;

    fn of(value: impl Serialize) -> Digest {
        Digest::of(&value).expect("it can be encoded")
    }

    fn all_differ<T: Serialize>(values: &[T]) {
        assert_eq!(BTreeSet::from_iter(values.iter().map(|it| of(it).ordered)).len(), values.len());
        assert_eq!(BTreeSet::from_iter(values.iter().map(|it| of(it).unordered)).len(), values.len());
    }

    #[test]
    fn the_order_in_a_map_does_not_count_and_that_in_a_sequence_only_once() {
        let pairs = || (0..100).map(|key| (key, 2 * key));
        assert_eq!(of(pairs().collect::<HashMap<_, _>>()), of(BTreeMap::from_iter(pairs())));
        let (one, other) = (of(Some(vec![1, 2])), of(Some(vec![2, 1])));
        assert_eq!((one.ordered == other.ordered, one.unordered == other.unordered), (false, true));
    }

    #[test]
    fn values_that_are_much_alike_differ() {
        all_differ(&[[(1, 1), (2, 2)], [(1, 2), (2, 1)], [(1, 0), (2, 3)]].map(BTreeMap::from));
        all_differ(&[
            vec![],
            vec![vec![]],
            vec![vec![], vec![]],
            vec![vec![0]],
            vec![vec![0, 0]],
            vec![vec![0], vec![0]],
        ]);
        all_differ(&[("", ""), ("\0", ""), ("", "\0"), ("ab", "c"), ("a", "bc"), ("ba", "c")]);
        all_differ(&[None, Some(None), Some(Some(Ok(0))), Some(Some(Err(0)))]);
        all_differ(&[[(3, vec![9])], [(9, vec![3])]].map(BTreeMap::from));
        all_differ(&[0, 1, 1_i128 << 64, -1]);
    }

    /// Members may run different releases.
    #[test]
    fn it_is_as_the_page_says() {
        let digest = of((-1_i8, "two pumps", vec![Some(0.5), None], BTreeMap::from([(7_u32, true)])));
        assert_eq!(digest, Digest { ordered: 0x78ad_ca45_eba5_76e0, unordered: 0x0407_bcb6_2cb6_0eba });
    }
}
