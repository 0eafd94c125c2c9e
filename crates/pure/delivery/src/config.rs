//! The configs of a share group that govern delivery.

use crate::backoff::RedeliveryBackoff;

/// The number of spans at which a window with waiting records admits no further offsets.
pub const SPANS_MAX: usize = 10_000;

/// The current values of the configs of a group and a topic. They may differ from one call to the next.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DeliveryConfig {
    /// `share.record.lock.duration.ms`
    pub lock_duration_ms: i32,
    /// `share.delivery.count.limit`
    pub delivery_count_max: i16,
    /// `share.partition.max.record.locks`: the size of the window at which no further records enter it.
    pub in_flight_max: i64,
    /// `share.renew.acknowledge.enable`
    pub allows_renewal: bool,
    /// Whether rejected records and those that reach the delivery limit go to a dead-letter topic.
    pub has_dead_letter_topic: bool,
    pub backoff: RedeliveryBackoff,
    /// Whether the topic's `delivery.mode` is `scheduled`.
    pub is_scheduled: bool,
    /// Whether `share.delivery.order` is `key`.
    pub is_ordered: bool,
    /// Whether `paused.partitions` covers the partition now.
    pub is_paused: bool,
    /// The group's sessions on this broker, which share the records in key order.
    pub session_count: usize,
    /// [`SPANS_MAX`], or fewer if the broker lacks the memory. At least 2.
    pub spans_max: usize,
}

impl Default for DeliveryConfig {
    /// Returns Apache Kafka's defaults.
    fn default() -> Self {
        Self {
            lock_duration_ms: 30_000,
            delivery_count_max: 5,
            in_flight_max: 2_000,
            allows_renewal: true,
            has_dead_letter_topic: false,
            backoff: RedeliveryBackoff::OFF,
            is_scheduled: false,
            is_ordered: false,
            is_paused: false,
            session_count: 1,
            spans_max: SPANS_MAX,
        }
    }
}

impl DeliveryConfig {
    /// Returns how many records may be delivered together after `deliveries` failed attempts, if that is limited.
    ///
    /// From half of the delivery limit on, each attempt halves the size of the first delivery, and the last attempt has
    /// one record. A record that crashes its consumers then takes no other record with it to the limit.
    pub(crate) fn throttled_len(&self, deliveries: i16, first_len: i64) -> Option<i64> {
        let threshold = (self.delivery_count_max - self.delivery_count_max / 2).max(2);
        if deliveries < threshold {
            None
        } else if deliveries >= self.delivery_count_max - 1 {
            Some(1)
        } else {
            Some((first_len >> (deliveries - threshold + 1).min(62)).max(1))
        }
    }
}
