//! Whether what counts against the limits is what is there. Room that is not given back shows in no other way until it has run out.

use alloc::collections::BTreeSet;

use super::Flood;
use crate::codec::Wire;

impl Flood {
    /// For tests: it costs a look at all that is kept.
    ///
    /// # Panics
    ///
    /// If something is miscounted, or kept for nobody.
    #[doc(hidden)]
    pub fn invariants(&self) {
        self.book.invariants();
        self.wanted.invariants();
        assert_eq!(self.seats.len(), self.links.len(), "a neighbour that is gone has a seat");
        for link in self.links.values() {
            let waiting: usize = link.waiting.iter().map(|(said, _)| said.to_vec().len()).sum();
            assert_eq!(link.waiting_bytes, waiting, "what waits is miscounted");
        }
        let is_open = |number: &u64| self.book.check(*number).is_some();
        assert!(self.checks.keys().all(is_open), "a check that is done has a place");
        assert_eq!(self.held.len(), self.release.len(), "what is held has no time to go");
        let speak = self.book.iter().map(|(_, said)| said.issuer.short());
        let known: BTreeSet<_> = speak.chain(self.spent.iter().map(|(_, who)| who.short())).collect();
        assert!(self.issuers.keys().all(|who| known.contains(who)), "an issuer is kept for ever");
    }
}
