//! Tiered storage (KIP-405) without I/O: the records of `__remote_log_metadata`, the objects of Aiven's plug-in, and
//! the decisions of what to copy and delete. `docs/formats/tier.md` describes the formats.
//!
//! A [`Catalog`] replays the records. A replica combines it with its own log into a [`Tier`], which lists the segments
//! that it may read. From these [`Facts`], a leader derives how far its log start offset rises and which segments it
//! deletes, each for a named reason. A [`RebuildPlan`] lists the store's segments again after their records were lost.
//!
//! [`Claims::owner`] says whose store it is, and [`Evidence::decide`] whether a leader may serve its log.
//!
//! Invariant: what the catalog lacks is unknown. It never raises a log start offset, and never makes a segment garbage.

mod catalog;
mod chunks;
mod copy;
mod expiry;
mod keys;
mod manifest;
mod missing;
mod owner;
mod rebuild;
mod record;
mod recovery;
mod relation;
mod segment;
mod tier;

pub use catalog::{Catalog, CatalogEntry, DeletedEnd};
pub use chunks::{ChunkIndex, StoredRange};
pub use copy::CopyLag;
pub use expiry::{Facts, Garbage, Retention, StartReason};
pub use keys::{ObjectKeys, SegmentObject};
pub use manifest::{IndexRanges, Manifest, ManifestError};
pub use missing::{missing_object, offset_ranges, without_replaceable};
pub use owner::{Check, Claims, Owner, Rival, Tenure};
pub use rebuild::RebuildPlan;
pub use record::{METADATA_TOPIC, SegmentUpdate, TierRecord, TierRecordError, metadata_partition};
pub use recovery::{Evidence, LogState, Recovery, Source};
pub use relation::{LastBatch, LeaderLog, Relation, newest_unlisted};
pub use segment::{EpochStart, PartitionId, RemoteSegment, SegmentState};
pub use tier::{LocalLog, Tier, complete_epochs};
