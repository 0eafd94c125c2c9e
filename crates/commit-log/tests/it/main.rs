//! The log engine from outside: golden directories, life of a log, crashes.

mod checksums;
mod compaction;
mod crash;
mod derived_files;
mod gaps;
mod deleted_logs;
mod full_disk;
mod golden;
mod invariants;
mod life;
mod model;
mod retries;
mod support;
