//! The listing, `.ottla-checks`: what a log directory should contain.
//!
//! [`mod@format`] has the text, and [`changes`] keeps it exact across a crash. The steps that use the listing are in
//! the modules whose state they change:
//!
//! | Module | Step |
//! |---|---|
//! | `dir_shared::checks_file` | Reads and writes the file. |
//! | `dir_shared::new_logs` | Records the logs that were created since it was written. |
//! | `dir_shared::checksums` | Shows whether a checkpoint that contradicts it is intact. |
//! | `log::compare`, `log::extra_segments` | Compare it with each log at a start. |
//! | `log_dir::checks` | Compares it with the log directory at a start. |
//! | `log_dir::lost_logs` | Handles the logs of which nothing is left. |
//!
//! Only an exact listing shows these differences in full:
//!
//! - Missing first segments become a gap after an empty segment, which is served if no source has it.
//! - A missing or shorter segment in the middle is a gap, which is `lost` if no source has it. Without an exact listing
//!   it is a gap too, unless the log is compacted there.
//! - A compacted segment that is a copy from before its cleaning is kept aside, which leaves a gap.
//! - After a clean shutdown, an unlisted segment that overlaps a listed one is kept aside.
//! - A log may end before its recovery point, or before a high watermark that the crash cannot have undone. An only
//!   replica then continues after a `lost` gap, also if its directory is missing. Any other reports an unclean
//!   shutdown, and continues in the same way if it is elected with any batch left. Without an exact listing, the broker
//!   only reports an unclean shutdown.
//! - A replica that has lost an end that was already compacted fetches its whole log again, because the leader may have
//!   dropped those tombstones.
//! - Leader epochs that differ are rebuilt after a clean shutdown. Without an exact listing, they are compared with a
//!   few batches.
//! - The listed log start offset counts, unless the checkpoint's is higher and has the right checksum. After another
//!   program has run, the checkpoint's counts. If the listing cannot show that, the lower one does.
//! - High watermarks whose checkpoint has a wrong checksum begin at the log start offsets.
//!
//! With any listing:
//!
//! - If the cleaner's checkpoint has a wrong checksum, the logs are cleaned from their start.
//! - A `.txnindex` that differs is rebuilt before the log serves.
//! - The listed recovery points count if their checkpoint is missing or unreadable.
//! - A `partition.metadata` with another topic id is rewritten if the listed id is that of the cluster metadata, no
//!   listed log has the other id, and the last segment has its listed size. After a crash, an id that differs in at
//!   most six bits also suffices.

pub(crate) mod changes;
pub(crate) mod comparison;
pub(crate) mod format;
pub(crate) mod replacement_marker;
