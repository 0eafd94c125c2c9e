//! The rate at which each partition grows: offset growth times mean record size, averaged over 15 minutes.

use std::collections::{BTreeMap, VecDeque};

use ottla_model::Monotonic;

use crate::snapshot::{PartitionId, Snapshot};

/// The time over which a rate is averaged. No rate is known before the loop has run for this long.
const WINDOW_MS: i64 = 15 * 60_000;
/// The time between two samples that are kept.
const SAMPLE_MS: i64 = 2 * 60_000;

/// The end offsets of the last 15 minutes.
#[derive(Debug, Default)]
pub struct Meter {
    since: Option<Monotonic>,
    samples: BTreeMap<PartitionId, VecDeque<(Monotonic, i64)>>,
    /// The last known bytes per second. A partition whose offsets are missing for a round keeps its rate.
    rates: BTreeMap<PartitionId, u64>,
}

impl Meter {
    /// Takes a sample, and returns the bytes per second of the partitions that grow.
    pub fn observe(&mut self, now: Monotonic, snapshot: &Snapshot) -> BTreeMap<PartitionId, u64> {
        self.samples.retain(|id, _| snapshot.partition(*id).is_some());
        self.rates.retain(|id, _| self.samples.contains_key(id));
        for (id, _, partition) in snapshot.partitions() {
            let Some(offsets) = partition.offsets else { continue };
            self.since.get_or_insert(now);
            let samples = self.samples.entry(id).or_default();
            if samples.back().is_none_or(|(at, _)| now - *at >= SAMPLE_MS) {
                samples.push_back((now, offsets.end));
            }
            while samples.get(1).is_some_and(|(at, _)| now - *at >= WINDOW_MS) {
                samples.pop_front();
            }
            let (then, end_then) = samples[0];
            // Both the bytes and the offsets are local, so segments in the tier do not dilute the mean.
            let records = offsets.end.saturating_sub(offsets.start);
            let record_bytes = if records > 0 { partition.bytes() as f64 / records as f64 } else { 0.0 };
            let growth = offsets.end.saturating_sub(end_then) as f64;
            match (growth * record_bytes * 1000.0 / (now - then).max(WINDOW_MS) as f64) as u64 {
                0 => self.rates.remove(&id),
                rate => self.rates.insert(id, rate),
            };
        }
        if self.since.is_some_and(|since| now - since >= WINDOW_MS) {
            self.rates.clone()
        } else {
            BTreeMap::new()
        }
    }
}
