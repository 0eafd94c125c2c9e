//! The changes that an active controller accepts from clients while its disk is full.
//!
//! A failed append to the metadata log stops the node. Clients' changes are therefore rejected in time, and the end of
//! the reserve is left to the cluster's own records and to the changes that free space.

use bytes::Bytes;
use ottla_commit_log::Priority;
use ottla_protocol::records::metadata::MetadataRecord;

use crate::quorum::Driver;

/// An upper bound for the framing of a record in a batch.
const RECORD_OVERHEAD_BYTES: u64 = 16;
/// An upper bound for the batch header and the rest of the last block.
const APPEND_OVERHEAD_BYTES: u64 = 8 << 10;

/// Returns whether the metadata log has room for a client's records, which are encoded as `values`.
pub(super) fn has_room(driver: &Driver, records: &[MetadataRecord], values: &[Bytes]) -> bool {
    // A controller registers as part of its start.
    if records.iter().all(|record| matches!(record, MetadataRecord::RegisterController(_))) {
        return true;
    }
    let priority = if records.iter().all(may_free_space) { Priority::Essential } else { Priority::Change };
    let bytes: u64 = values.iter().map(|value| value.len() as u64 + RECORD_OVERHEAD_BYTES).sum();
    driver.has_room(priority, bytes + APPEND_OVERHEAD_BYTES)
}

/// Returns whether a record deletes a topic, moves a partition or changes retention.
fn may_free_space(record: &MetadataRecord) -> bool {
    match record {
        MetadataRecord::RemoveTopic(_) | MetadataRecord::PartitionChange(_) => true,
        MetadataRecord::Config(config) => {
            matches!(config.name.trim_start_matches("log."), "retention.ms" | "retention.bytes")
        }
        _ => false,
    }
}
