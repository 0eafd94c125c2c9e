//! The log engine: segments, indexes, leader epochs, producer state, recovery, retention and compaction. The files are
//! byte for byte in Apache Kafka's format.
//!
//! This crate owns everything in a log directory except the quorum's own files (`quorum-state`, snapshots of the
//! metadata log). It knows nothing of replication, the network or which node may write. Files are accessed only through
//! [`disk::Disk`]. There is no clock (the caller passes `now`), no `async`, and no thread that outlives the call that
//! starts it ([`LogDir::load_all`], [`SyncJob::run_together`]).
//!
//! A module imports only those before it in this table, which is also the reading order. `cargo xtask tidy` checks it.
//!
//! | Modules | Job |
//! |---|---|
//! | `error`, [`names`], `config`, `damage` | The types that the others share |
//! | [`disk`] | System calls, real or simulated |
//! | [`checkpoint`], `load_progress`, `text_file`, [`claim`], [`leftovers`] | A directory's small files and its start |
//! | `reserve`, `file_cache` | Disk space and descriptors |
//! | [`index`], [`epoch_cache`], [`producer_state`] | The files beside a segment |
//! | `scan`, `segment`, `segment_writer`, `tail` | The batches of a segment, and the newest ones in memory |
//! | `listing` | The files that a directory should contain |
//! | `view`, `batch_run` | Reading: [`LogView`] |
//! | `integrity`, `time_limit` | Reads that verify batches, or that look for the first one after a time |
//! | `backlog`, `journal`, `dir_shared` | What the logs of a directory share: [`Backlog`] and [`Journal`] |
//! | `log`, `cleaner` | Writing and compaction: [`Log`] |
//! | `log_dir` | Loading, checkpoints and the replay of the journal: [`LogDir`] |
//! | `repair` | The replacement of damaged ranges: [`Repair`] |

mod backlog;
mod batch_run;
pub mod checkpoint;
pub mod claim;
mod cleaner;
mod config;
mod damage;
mod dir_shared;
pub mod disk;
pub mod epoch_cache;
mod error;
mod file_cache;
pub mod index;
mod integrity;
mod journal;
pub mod leftovers;
mod listing;
mod load_progress;
mod log;
mod log_dir;
pub mod names;
pub mod producer_state;
mod repair;
mod reserve;
mod scan;
mod segment;
mod segment_writer;
mod tail;
mod text_file;
mod time_limit;
mod view;

pub use backlog::{Backlog, BacklogEntry, Pace, PacedSync, SyncSample};
pub use batch_run::{AbortedBatches, BatchRun};
pub use checkpoint::{EpochEntry, MetaProperties, OffsetCheckpoint};
pub use cleaner::{CleanJob, CleanStats, Cleanable, CleanedGroup, CleanerLimits, Cleaning};
pub use config::{LogConfig, Tiering};
pub use damage::known_gaps::KnownGaps;
pub use damage::{Damage, DamageKind, DamageWatcher, Findings, Flaw, Proof, RepairState, RepairStatus};
pub use dir_shared::{LogContext, Run};
pub use disk::{Disk, DiskFile, OpenMode, RealDisk, SimDisk};
pub use epoch_cache::EpochCache;
pub use error::{AppendError, IoContext, ReadError, StorageError};
pub use file_cache::{FileCache, FileCacheConfig, FileHandle};
pub use index::AbortedTxn;
pub use integrity::batch_reader::CheckedReader;
pub use integrity::scrub::ScrubJob;
pub use journal::{Journal, JournalConfig, JournalStats, Outbox};
pub use listing::format::{ScrubPass, ScrubState};
pub use load_progress::LoadProgress;
pub use log::{
    AppendInfo, DeleteJob, ExportJob, ExportedIndexes, ExportedSegment, LoadOptions, LoadReport, LocalStart,
    Log, ReindexJob, ReindexOutcome, Staged, SyncJob, SyncKind, SyncOutcome, UnlinkedFiles,
};
pub use log_dir::checks::unlist_metadata_log;
pub use log_dir::journal_replay::{OnDamage, ReplayOutcome};
pub use log_dir::lost_logs::{ListedTrace, Traces};
pub use log_dir::{Disposition, LoadedDir, LogDir, OpenDirError, read_meta_properties};
pub use names::METADATA_TOPIC;
pub use producer_state::{AppendOrigin, ProducerState, TransactionProtocol, VerificationGuard};

pub use repair::kept::KeptFile;
pub use repair::{Doubt, Holes, Loss, Outcomes, Repair, RewriteJob, Rewritten, SourceBatch};
pub use reserve::Priority;
pub use segment::{Segment, first_record_at};
pub use tail::TailBudget;
pub use time_limit::TimeLimit;
pub use view::{DamagedSegment, FirstBatch, LogStatus, LogView, Outdated, ReadLimit, ReadPart, ReadPlan};
