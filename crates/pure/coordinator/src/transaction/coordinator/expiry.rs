//! Aborts transactions that have timed out, and removes idle transactional ids.
//!
//! Both count from times in the log, so a failover does not extend them, unless such a time is in the future.
//! As in Apache Kafka they take effect at the next periodic check. The coordinator skips the checks at which nothing
//! can be due.

use ottla_model::{Monotonic, Now};
use tracing::info;

use super::TransactionCoordinator;
use crate::transaction::metadata::{Protocol, TransactionMetadata, TransactionState};
use crate::transaction::records;
use crate::transaction::rules::Rules;

/// The most ids that one scan changes. It bounds the time for which a scan delays requests.
const CHANGES_PER_SCAN_MAX: usize = 10_000;
/// The delay before a scan continues with the remaining ids.
const SCAN_PAUSE_MS: i64 = 100;
/// The size of a batch of tombstones, if the topic allows that much.
const TOMBSTONE_BATCH_BYTES: usize = 16 * 1024;
/// The timeout of a transaction that Apache Kafka began for a two-phase commit (KIP-939).
const NO_TIMEOUT: i32 = i32::MAX;

impl TransactionCoordinator {
    /// Returns when the transaction times out or the id expires, and the interval of the check for that.
    fn deadline(&self, now: Now, id: &str, metadata: &TransactionMetadata) -> Option<(Monotonic, i64)> {
        let config = &self.config;
        match metadata.state {
            TransactionState::Ongoing if metadata.timeout_ms == NO_TIMEOUT => None,
            TransactionState::Ongoing => {
                let began = self.began.get(id).copied().unwrap_or_else(|| now.timer_start(metadata.started));
                Some((began + (i64::from(metadata.timeout_ms) + 1), config.timeout_check_interval_ms))
            }
            TransactionState::PrepareCommit | TransactionState::PrepareAbort => None,
            TransactionState::Empty | TransactionState::CompleteCommit | TransactionState::CompleteAbort => {
                let deadline = now.steady_of(metadata.updated + config.id_expiration_ms);
                Some((deadline, config.expiration_check_interval_ms))
            }
        }
    }

    /// Returns the first check after `now` that finds an id in this state due, or [`Monotonic::MAX`] if none does.
    pub(super) fn scan_time(&self, now: Now, id: &str, metadata: &TransactionMetadata) -> Monotonic {
        let Some((deadline, interval)) = self.deadline(now, id, metadata) else { return Monotonic::MAX };
        let earliest = deadline.max(now + 1).0;
        Monotonic(earliest.saturating_add((-earliest).rem_euclid(interval.max(1))))
    }

    /// Appends an abort for each transaction that has timed out, and a tombstone for each id that has expired.
    pub(super) fn scan(&mut self, now: Now) {
        let (mut aborts, mut expired, mut lacks_producer_id) = (Vec::new(), Vec::new(), false);
        let mut next_scan = Monotonic::MAX;
        // A pending id is scheduled again when the outcome of its append is known.
        for (id, metadata) in self.ids.iter().filter(|(id, _)| !self.pending.contains(*id)) {
            if self.deadline(now, id, metadata).is_none_or(|(deadline, _)| deadline > now.steady) {
                next_scan = next_scan.min(self.scan_time(now, id, metadata));
            } else if aborts.len() + expired.len() == CHANGES_PER_SCAN_MAX {
                next_scan = next_scan.min(now + SCAN_PAUSE_MS);
                break;
            } else if metadata.state != TransactionState::Ongoing {
                info!(
                    transactional_id = id.as_str(),
                    "deleting the id, because of transactional.id.expiration.ms"
                );
                expired.push(id.clone());
            } else {
                let mut rules = Rules {
                    now: now.wall,
                    current: Some(metadata),
                    is_pending: false,
                    cluster_protocol: Protocol::of_version(self.feature_level),
                    spare_producer_id: &mut self.spare_producer_id,
                };
                if let Ok(aborted) = rules.fence(metadata) {
                    aborts.push((id.clone(), aborted));
                } else {
                    lacks_producer_id = true;
                    next_scan = next_scan.min(self.scan_time(now, id, metadata));
                }
            }
        }
        self.next_scan = next_scan;
        if lacks_producer_id {
            self.allocate_producer_id(None);
        }
        for (id, aborted) in aborts {
            info!(
                transactional_id = id.as_str(),
                timeout_ms = aborted.timeout_ms,
                "aborting a transaction that has timed out"
            );
            self.append(vec![(id, Some(aborted))]);
        }
        let level = self.feature_level;
        let batches = self
            .batch_limit
            .split(TOMBSTONE_BATCH_BYTES, expired, |id| records::encode(id, None, level).batch_bytes());
        for ids in batches {
            self.append(ids.into_iter().map(|id| (id, None)).collect());
        }
    }
}
