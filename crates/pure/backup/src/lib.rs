//! The backup of a tiered cluster, without I/O: what its objects contain, and their keys. `docs/formats/backup.md`
//! describes the bytes.
//!
//! The manifests of segments give topics, offsets and epochs. A backup adds what `ottla restore` needs besides: an
//! [`ImageBackup`], the [`LogStarts`], the [`GroupOffsets`] and the [`SchemaLog`]. A [`Heartbeat`] shows that a broker
//! is running, an [`Origin`] which incarnation of a cluster has written an image, and a [`Marker`] whose store it is.
//! A [`Lease`] shows which copy of the cluster uses the store, also without a backup.
//!
//! Invariant: an object's key contains its [`Version`], so a stale writer cannot replace newer data.

mod authorship;
mod batches;
mod group_offsets;
mod heartbeat;
mod image;
mod keys;
mod lease;
mod log_starts;
mod marker;
mod object;
mod origin;
mod schema_log;

pub use authorship::{Authorship, authorship};
pub use batches::LogError;
pub use group_offsets::{GroupOffset, GroupOffsets, OffsetsReplay};
pub use heartbeat::{BEAT_MAX, Heartbeat};
pub use image::{ImageBackup, WithheldConfig, has_administrative_change};
pub use keys::{BackupKeys, Listing, Series, Version};
pub use lease::Lease;
pub use log_starts::{LogStart, LogStarts};
pub use marker::Marker;
pub use object::{Content, Object, ObjectError};
pub use origin::Origin;
pub use schema_log::SchemaLog;

/// The file that a node's directories contain while `ottla restore` writes to them.
pub const RESTORE_MARKER: &str = ".ottla-restore";
