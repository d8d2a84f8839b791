//! Records that soon fill a replicated log, and a state that counts them.

use std::ops::Range;
use std::time::Duration;

use net_sdk::fold::Fold;
use net_sdk::log::Gone;

/// Four files of the smallest size.
pub const KEEP: u64 = 256 << 10;
pub const RECORD: [u8; 8 << 10] = [7; 8 << 10];

/// Counts records. With `CAN_MISS` it goes on without those that nobody has.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
pub struct Tally<const CAN_MISS: bool>(pub u64);

impl<const CAN_MISS: bool> Fold for Tally<CAN_MISS> {
    type Record = u64;
    const NAME: &'static str = "count";
    const VERSION: u8 = 1;

    fn apply(&mut self, _: u64, _: Duration, more: u64) -> Result<(), String> {
        self.0 += more;
        Ok(())
    }

    fn decode(_: &[u8]) -> Result<u64, String> {
        Ok(1)
    }

    fn can_miss(&self, _: &Range<u64>, _: Gone) -> bool {
        CAN_MISS
    }
}
