//! The log engine from outside: golden directories, life of a log, crashes.

mod batch_runs;
mod checksums;
mod claim;
mod compaction;
mod crash;
mod damage;
mod deleted_logs;
mod derived_files;
mod full_disk;
mod gaps;
mod golden;
mod invariants;
mod journal;
mod life;
mod model;
mod overtaken_reads;
mod overtaken_syncs;
mod replaced_files;
mod retries;
mod second_crash;
mod support;
mod tiering;
mod time_limits;
mod topic_ids;
mod transaction_model;
mod transactions;
