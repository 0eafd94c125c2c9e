//! Tiered storage (KIP-405) without I/O: the records of `__remote_log_metadata`, the objects of Aiven's plug-in, and
//! the decisions of what to copy and delete. `docs/formats/tier.md` describes the formats.
//!
//! A [`Catalog`] replays the records. A replica combines it with its own log into a [`Tier`], which lists the segments
//! that it may read. A leader derives an [`ExpiryPlan`] from both.
//!
//! Invariant: every offset from the log start on is in a local segment or in a segment of the [`Tier`].

mod catalog;
mod chunks;
mod copy;
mod expiry;
mod keys;
mod manifest;
mod record;
mod segment;
mod tier;

pub use catalog::{Catalog, CatalogEntry};
pub use chunks::{ChunkIndex, StoredRange};
pub use copy::CopyLag;
pub use expiry::{ExpiryPlan, Retention};
pub use keys::{ObjectKeys, SegmentObject};
pub use manifest::{IndexRanges, Manifest, ManifestError};
pub use record::{METADATA_TOPIC, SegmentUpdate, TierRecord, TierRecordError, metadata_partition};
pub use segment::{EpochStart, PartitionId, RemoteSegment, SegmentState};
pub use tier::{LocalLog, Tier, complete_epochs};
