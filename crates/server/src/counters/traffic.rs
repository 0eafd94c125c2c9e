//! The records and requests of each partition on this broker.
//!
//! Invariant: the sums for a topic and for the broker never fall. The table therefore keeps the counters of a partition
//! that has moved away, and adds those of a deleted topic to the unattributed ones.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::sync::Arc;

use ottla_model::Uuid;
use parking_lot::Mutex;

use super::counter::Counter;

/// The counters of one partition, on a cache line of their own. Only its shard writes the first three.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct Traffic {
    pub bytes_in: Counter,
    pub messages_in: Counter,
    pub produce_requests: Counter,
    pub failed_produce_requests: Counter,
    pub bytes_out: Counter,
    pub fetch_requests: Counter,
    pub failed_fetch_requests: Counter,
    /// The produce requests that failed validation, and so did not reach the shard.
    pub invalid_produce_requests: Counter,
}

/// The values of a [`Traffic`] in the order of its first seven fields, or the sums of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrafficTotals(pub [u64; 7]);

impl Traffic {
    /// Counts a share consumer's read of the partition.
    pub fn fetched(&self, bytes: usize) {
        self.fetch_requests.add(1);
        if bytes > 0 {
            self.bytes_out.add(bytes as u64);
        }
    }

    fn counters(&self) -> [&Counter; 7] {
        [
            &self.bytes_in,
            &self.messages_in,
            &self.produce_requests,
            &self.failed_produce_requests,
            &self.bytes_out,
            &self.fetch_requests,
            &self.failed_fetch_requests,
        ]
    }

    fn totals(&self) -> TrafficTotals {
        let mut values = self.counters().map(Counter::get);
        values[2] += self.invalid_produce_requests.get();
        TrafficTotals(values)
    }
}

impl TrafficTotals {
    pub fn bytes_in(self) -> u64 {
        self.0[0]
    }

    pub fn records_in(self) -> u64 {
        self.0[1]
    }

    pub fn bytes_out(self) -> u64 {
        self.0[4]
    }
}

impl AddAssign for TrafficTotals {
    fn add_assign(&mut self, other: Self) {
        self.0.iter_mut().zip(other.0).for_each(|(sum, part)| *sum += part);
    }
}

/// The counters of all partitions that this broker has had, until their topics are deleted.
#[derive(Default)]
pub struct TrafficTable {
    topics: Mutex<BTreeMap<Uuid, BTreeMap<i32, Arc<Traffic>>>>,
    /// The traffic of deleted topics, and the failures for partitions that are not here.
    pub(super) unattributed: Traffic,
}

impl TrafficTable {
    /// Returns the counters of a partition, which its replica keeps.
    pub fn of(&self, topic_id: Uuid, partition: i32) -> Arc<Traffic> {
        Arc::clone(self.topics.lock().entry(topic_id).or_default().entry(partition).or_default())
    }

    /// Forgets a deleted topic.
    pub fn remove(&self, topic_id: Uuid) {
        let mut topics = self.topics.lock();
        for traffic in topics.remove(&topic_id).unwrap_or_default().values() {
            for (sum, part) in self.unattributed.counters().into_iter().zip(traffic.totals().0) {
                sum.add(part);
            }
        }
    }

    /// Returns the broker's totals, and those of each topic that has been used.
    pub fn totals(&self) -> (TrafficTotals, Vec<(Uuid, TrafficTotals)>) {
        let topics = self.topics.lock();
        let (mut all, mut used) = (self.unattributed.totals(), Vec::new());
        for (topic_id, partitions) in topics.iter() {
            let mut totals = TrafficTotals::default();
            partitions.values().for_each(|traffic| totals += traffic.totals());
            if totals != TrafficTotals::default() {
                all += totals;
                used.push((*topic_id, totals));
            }
        }
        (all, used)
    }
}
