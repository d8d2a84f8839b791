//! The choices of a run.

use net_sim::keyed::{Domain, Rng};

pub struct Dice(Rng);

impl Dice {
    /// Dice of one seed with different keys have nothing to do with each other.
    pub fn new(seed: u64, key: u64) -> Self {
        Self(Rng::new(seed, Domain::Application, key))
    }

    pub fn bits(&mut self) -> u64 {
        self.0.u64()
    }

    pub fn below(&mut self, bound: usize) -> usize {
        self.0.below(bound as u64) as usize
    }

    /// Both ends are included.
    pub fn between(&mut self, low: usize, high: usize) -> usize {
        low + self.below(high - low + 1)
    }

    /// A position from 1 to `last`.
    pub fn position(&mut self, last: u64) -> u64 {
        1 + self.0.below(last)
    }

    pub fn one_in(&mut self, times: usize) -> bool {
        self.below(times) == 0
    }

    pub fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.below(among.len())]
    }

    /// A row of a table, each as often as its weight says.
    pub fn weighted<T: Copy>(&mut self, table: &[(usize, T)]) -> T {
        let mut left = self.below(table.iter().map(|(weight, _)| weight).sum());
        for &(weight, row) in table {
            if left < weight {
                return row;
            }
            left -= weight;
        }
        unreachable!("it is below the sum of the weights")
    }

    /// So many different numbers below `bound`, in any order.
    pub fn several(&mut self, count: usize, bound: usize) -> Vec<usize> {
        let mut left = Vec::from_iter(0..bound);
        (0..count).map(|_| left.swap_remove(self.below(left.len()))).collect()
    }
}
