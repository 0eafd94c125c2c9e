//! The segments of tiered logs in an object store: uploads, deletions, and reads through a cache.
//!
//! A node has one [`RemoteStorage`], and each tiered replica a [`RemoteLog`]. A read never waits. It returns what is in
//! the cache, or starts a load on the storage's runtime and wakes the replica's readers when that has ended.
//!
//! Segments are read in *blocks*: runs of complete batches between two entries of the offset index. Every batch is
//! verified before it enters the cache. This crate knows nothing of `__remote_log_metadata` or of leadership.

mod block;
mod buffers;
mod cache;
mod damages;
mod inventory;
mod layout;
mod loads;
mod log;
mod monitor;
mod storage;
mod upload;

pub use cache::CacheUsage;
pub use inventory::Inventory;
pub use log::{RemoteLog, RemoteRead};
pub use monitor::{Monitor, StoreCounters};
pub use storage::{RemoteConfig, RemoteError, RemoteStorage};
pub use upload::{UploadError, describe};
