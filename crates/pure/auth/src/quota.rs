//! Client quotas: which one applies to a client, and how long a client that exceeds it must wait.

mod rate;
mod rules;
mod token_bucket;

pub use rate::Rate;
pub use rules::{EntityName, Quota, QuotaRules};
pub use token_bucket::TokenBucket;

/// The period over which a quota is measured, such as `quota.window.num` times `quota.window.size.seconds`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// At least 1.
    pub samples: i64,
    /// At least 1.
    pub sample_ms: i64,
}

impl Window {
    /// Returns the length of all samples together.
    pub fn length_ms(self) -> i64 {
        self.samples.saturating_mul(self.sample_ms)
    }

    /// Returns the amount that an idle client may use at once without exceeding `per_second`.
    pub fn burst(self, per_second: f64) -> f64 {
        per_second * (self.length_ms() - self.sample_ms) as f64 / 1000.0
    }
}
