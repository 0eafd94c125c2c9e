//! The pauses between the deliveries of a record.

/// The `share.redelivery.backoff.*` configs of a group.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RedeliveryBackoff {
    /// The pause after the first failed delivery.
    pub first_ms: i64,
    /// At least 1.
    pub multiplier: f64,
    pub pause_ms_max: i64,
}

impl RedeliveryBackoff {
    /// Redelivers at once, as Apache Kafka does.
    pub const OFF: Self = Self { first_ms: 0, multiplier: 2.0, pause_ms_max: 900_000 };

    pub fn is_on(&self) -> bool {
        self.first_ms.min(self.pause_ms_max) > 0
    }

    /// Returns the pause after the `failures`th failed delivery. It has no jitter, which would split the window's
    /// spans.
    pub fn pause_ms(&self, failures: i16) -> i64 {
        let factor = self.multiplier.max(1.0).powi(i32::from(failures) - 1);
        ((self.first_ms as f64 * factor).round() as i64).min(self.pause_ms_max)
    }
}
