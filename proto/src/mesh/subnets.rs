//! Parts of a mesh whose nodes hear of each other, and not of the others. `docs/protocol/gateways.md` has the rules.

use alloc::vec::Vec;

use super::says::{MAX_SUBNETS, NodeSays};
use crate::codec::Wire;

/// Bytes of the hash of a subnet's name, by which neighbours tell it.
const HASH: usize = 8;

fn hash(name: &str) -> [u8; HASH] {
    *blake3::hash(name.as_bytes()).as_bytes().first_chunk().unwrap_or(&[0; HASH])
}

/// In which subnets somebody is. None: in all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subnets(Vec<[u8; HASH]>);

impl Subnets {
    /// Those in which a node takes part that says this of itself.
    pub fn of(node: &NodeSays) -> Self {
        let mut all: Vec<_> = node.subnets().map(hash).collect();
        all.sort_unstable();
        Self(all)
    }

    /// The same by the body of its statement. Who says nothing that can be read is in all.
    pub fn said(body: &[u8]) -> Self {
        if !NodeSays::is_apart(body) {
            return Self::default();
        }
        NodeSays::decode_exact(body).map(|node| Self::of(&node)).unwrap_or_default()
    }

    /// Whether it is in all.
    pub const fn is_all(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether it is in one only.
    pub const fn is_one(&self) -> bool {
        self.0.len() == 1
    }

    /// Whether it is in the subnet with this name.
    pub fn has(&self, subnet: &str) -> bool {
        self.is_all() || self.0.contains(&hash(subnet))
    }

    /// Whether both are in one of them.
    pub fn meets(&self, other: &Self) -> bool {
        self.is_all() || other.is_all() || self.0.iter().any(|subnet| other.0.contains(subnet))
    }

    /// As they stand in the head of a lane.
    pub fn bytes(&self) -> Vec<u8> {
        self.0.concat()
    }

    /// Reads what [`Self::bytes`] wrote.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let (all, rest) = bytes.as_chunks::<HASH>();
        let is_right = rest.is_empty() && all.len() <= MAX_SUBNETS && all.is_sorted_by(|a, b| a < b);
        is_right.then(|| Self(all.to_vec()))
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec;

    use super::*;

    fn of(names: &[&str]) -> Subnets {
        let names = names.iter().map(ToString::to_string).collect();
        Subnets::of(&NodeSays { apart: true, names, ..NodeSays::default() })
    }

    #[test]
    fn the_first_level_of_a_name_is_the_subnet() {
        assert_eq!(of(&["@eu/plant", "@eu/dock", "acme"]), of(&["@eu"]));
        assert_eq!(of(&["acme", "@", "@/eu"]), Subnets::default());
        let [eu, us, both] = [of(&["@eu"]), of(&["@us/east"]), of(&["@us", "@eu"])];
        assert!(!eu.meets(&us) && eu.meets(&both) && both.meets(&us) && eu.meets(&eu));
        let says = NodeSays { names: vec!["@eu".into()], ..NodeSays::default() };
        assert!(Subnets::of(&says).is_all(), "it only bears the name");
        assert!([&eu, &us, &both].iter().all(|some| some.meets(&Subnets::of(&says))));
    }

    #[test]
    fn heads_have_one_form() {
        let (none, both) = (Subnets::default(), of(&["@us", "@eu"]));
        assert_eq!((none.bytes().len(), both.bytes().len()), (0, 16));
        assert_eq!([&none, &both].map(|all| Subnets::read(&all.bytes())), [Some(none), Some(both.clone())]);
        let mut wrong = both.bytes();
        wrong.rotate_left(8);
        assert_eq!([Subnets::read(&wrong), Subnets::read(&wrong[1..])], [None, None]);
        let many: Vec<_> = (0..9u64).flat_map(u64::to_be_bytes).collect();
        assert!(Subnets::read(&many).is_none() && Subnets::read(&many[8..]).is_some());
    }
}
