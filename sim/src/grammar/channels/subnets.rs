//! Every third run of channels has two subnets: a gateway joins them, and somebody publishes in one of them for all, or for some.

use net_sdk::{Guard, Right};

use crate::keyed::{Domain, Rng};

/// It is in both subnets. All join there.
pub(super) const GATEWAY: u32 = 0;
/// It publishes in one of them,
pub(super) const INSIDE: u32 = 1;
/// and this one reads in the other.
pub(super) const OUTSIDE: u32 = 2;
/// The subnet of [`INSIDE`], and its place there.
pub(super) const SUBNET: &str = "@us";
const HOME: &str = "@us/west";
/// The place of [`OUTSIDE`].
const AWAY: &str = "@eu/plant";
/// Where readers are.
pub(super) const PLACES: [&str; 5] = [AWAY, "@eu/dock", SUBNET, HOME, "@us/east"];
/// Keeps these draws apart from those of others.
const KEY: u64 = 0x7375_626e;

/// Who finds the channels of [`INSIDE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Visible {
    Global,
    Subnet,
    /// Up and down, and not sideways.
    Parent,
    /// Also in one place of the other subnet.
    Exported,
}

/// Who is where.
#[derive(Clone, Debug)]
pub(super) struct Division {
    visible: Visible,
    /// By node. That of the gateway does not count.
    places: Vec<&'static str>,
}

impl Division {
    /// `None`: the mesh of this run is not divided.
    pub fn draw(seed: u64, nodes: u32) -> Option<Self> {
        use Visible::{Exported, Global, Parent, Subnet};

        let mut rng = Rng::new(seed, Domain::Plan, KEY);
        let places = (0..nodes).map(|node| match node {
            GATEWAY | INSIDE => HOME,
            OUTSIDE => AWAY,
            _ => PLACES[rng.below(PLACES.len() as u64) as usize],
        });
        // In turn, so that a few seeds have all of them. In most something crosses the gateway.
        let visible = [Exported, Global, Parent, Exported, Global, Subnet][(seed / 3 % 6) as usize];
        (seed % 3 == 2 && nodes > OUTSIDE).then(|| Self { visible, places: places.collect() })
    }

    /// The names that a node bears.
    pub fn names(&self, node: u32) -> Vec<&'static str> {
        if node == GATEWAY { vec!["@eu", SUBNET] } else { vec![self.places[node as usize]] }
    }

    /// What a publisher guards all its names by, if they are not for everybody.
    pub fn guard(&self, publisher: u32) -> Option<Guard> {
        let some = Guard::new([Right::See]);
        match self.visible {
            _ if publisher != INSIDE => None,
            Visible::Global => None,
            Visible::Subnet => Some(some.open_to(HOME)),
            Visible::Parent => Some(some.open_along(HOME)),
            Visible::Exported => Some(some.open_to(HOME).open_to(AWAY)),
        }
    }

    /// Whether a reader is to find the channels of a publisher: the table of `docs/protocol/subnets.md`, and not what guards make of it.
    pub fn shows(&self, publisher: u32, reader: u32) -> bool {
        let place = self.places[reader as usize];
        match self.visible {
            _ if publisher != INSIDE => true,
            Visible::Global => true,
            Visible::Subnet => place == HOME,
            Visible::Parent => [HOME, SUBNET].contains(&place),
            Visible::Exported => [HOME, AWAY].contains(&place),
        }
    }

    /// Whether a publisher and a reader hear of each other only through the gateway.
    pub fn parts(&self, publisher: u32, reader: u32) -> bool {
        publisher == INSIDE && !self.places[reader as usize].starts_with(SUBNET)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_visibility_meets_a_reader_in_each_place() {
        let all: Vec<_> = (0..1_000).filter_map(|seed| Division::draw(seed, 5)).collect();
        for visible in [Visible::Global, Visible::Subnet, Visible::Parent, Visible::Exported] {
            let meets = |place| all.iter().any(|of| of.visible == visible && of.places[3..].contains(&place));
            assert!(PLACES.into_iter().all(meets), "{visible:?}");
        }
        assert!(all.iter().all(|of| of.parts(INSIDE, OUTSIDE) && !of.parts(GATEWAY, OUTSIDE)));
    }
}
