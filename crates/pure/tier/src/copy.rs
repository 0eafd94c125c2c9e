//! When a closed segment is copied (KIP-1241).

use ottla_model::Millis;

/// `remote.copy.lag.ms` and `remote.copy.lag.bytes`, with -1 resolved to the local retention. `None` sets no limit of
/// that kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyLag {
    pub ms: Option<i64>,
    pub bytes: Option<u64>,
}

impl CopyLag {
    /// Returns whether a segment has reached either limit. `later_bytes` is the size of the segments after it.
    pub fn is_due(&self, max_timestamp: Millis, later_bytes: u64, now: Millis) -> bool {
        // A timestamp in the future must not delay the copy for ever.
        let is_old = |ms| !(0..ms).contains(&now.0.saturating_sub(max_timestamp.0));
        *self == Self::default()
            || self.ms.is_some_and(is_old)
            || self.bytes.is_some_and(|bytes| later_bytes >= bytes)
    }
}
