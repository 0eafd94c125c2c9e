//! The note that `ottla consume` is waiting for records that are not due.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ottla_admin::delivery::Deliveries;
use ottla_admin::units;
use ottla_admin::utc::Timestamp;
use ottla_client::{Admin, Consumer};
use ottla_model::{Offset, TopicPartition};

use crate::print::{self, Remarks};

const TIMEOUT: Duration = Duration::from_secs(2);
/// The time between lookups that have found nothing.
const INTERVAL: Duration = Duration::from_secs(5);

/// The note, which is printed at most once.
pub struct DelayNote {
    next_lookup: Option<Instant>,
}

impl DelayNote {
    pub fn new(consumer_waits: bool) -> Self {
        Self { next_lookup: (consumer_waits && print::shows(Remarks::All)).then(Instant::now) }
    }

    /// Prints the note if it explains why a poll has returned nothing. `ends` has the offsets at which reading stops.
    pub async fn after_empty_poll(
        &mut self,
        admin: &Admin,
        consumer: &Consumer,
        ends: &BTreeMap<TopicPartition, Offset>,
    ) {
        if self.next_lookup.is_none_or(|time| Instant::now() < time) {
            return;
        }
        let is_behind = |of: &TopicPartition| consumer.lag(of).map_or(ends.contains_key(of), |lag| lag > 0);
        let behind = Vec::from_iter(consumer.assignment().into_iter().filter(is_behind));
        if behind.is_empty() {
            return;
        }
        let mut pending = Deliveries::of_partitions(admin.client(), &behind, TIMEOUT).await.pending;
        pending.retain(|of, pending| ends.get(of).is_none_or(|end| pending.limit < *end));
        self.next_lookup = pending.is_empty().then(|| Instant::now() + INTERVAL);
        if let Some(until) = pending.values().filter_map(|pending| pending.until_ms).max() {
            let left = units::period(until.saturating_sub(Timestamp::now().0).max(0));
            note!(
                "waiting until {} (in {left}) for records that are not due; --include-delayed reads them now",
                Timestamp(until).to_seconds()
            );
        }
    }
}
