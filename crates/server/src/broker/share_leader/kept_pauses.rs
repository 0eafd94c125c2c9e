//! The pauses of share-partitions that are not loaded, for as long as a load would derive other ones.
//!
//! A share-partition must not stay loaded for its waiting records, because an offset reset takes effect only at a load.

use std::collections::BTreeMap;

use ottla_delivery::{DeliveryConfig, Pauses, SharePartition};
use ottla_model::Monotonic;
use ottla_protocol::Str;

use super::group::PartitionKey;
use super::span_budget::SpanCharge;

/// The least time between two searches for entries that have passed.
const EXPIRY_INTERVAL_MS: i64 = 1_000;

/// The bound of `share.redelivery.backoff.max.ms`.
const PAUSE_MS_MAX: i64 = 43_200_000;

/// A group's id, and a partition.
pub type ShareKey = (Str, PartitionKey);

/// The kept pauses of one broker.
#[derive(Default)]
pub struct KeptPauses {
    entries: BTreeMap<ShareKey, Kept>,
    expired_at: Option<Monotonic>,
}

struct Kept {
    pauses: Pauses,
    /// Identifies the leadership. Under another leader, the records may have failed again.
    leader_since: Monotonic,
    _charge: SpanCharge,
}

impl KeptPauses {
    pub fn keep(&mut self, key: ShareKey, pauses: Pauses, leader_since: Monotonic, charge: SpanCharge) {
        self.entries.insert(key, Kept { pauses, leader_since, _charge: charge });
    }

    /// Makes the failed records of a state that has just been loaded wait.
    pub fn resume(
        &self,
        key: &ShareKey,
        state: &mut SharePartition,
        leader_since: Monotonic,
        config: &DeliveryConfig,
    ) {
        let kept = self.entries.get(key).filter(|kept| kept.leader_since == leader_since);
        state.resume_pauses(leader_since, kept.map(|kept| &kept.pauses), config);
    }

    pub fn remove(&mut self, key: &ShareKey) {
        self.entries.remove(key);
    }

    pub fn contains(&self, key: &ShareKey) -> bool {
        self.entries.contains_key(key)
    }

    /// Returns the share-partitions with a pause that has not ended.
    pub fn pausing(&self, now: Monotonic) -> impl Iterator<Item = &ShareKey> {
        self.entries.iter().filter(move |(_, kept)| kept.pauses.last_end() > now).map(|(key, _)| key)
    }

    /// Frees the entries whose pauses have all ended, also if a longer one were counted from the election.
    pub fn expire(&mut self, now: Monotonic) {
        if self.expired_at.is_none_or(|at| now - at >= EXPIRY_INTERVAL_MS) {
            self.expired_at = Some(now);
            self.entries.retain(|_, kept| kept.pauses.last_end().max(kept.leader_since + PAUSE_MS_MAX) > now);
        }
    }
}
