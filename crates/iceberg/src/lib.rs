//! Copies topics into Apache Iceberg tables, exactly once, through the client. `ottla-tables` has the decisions.
//!
//! | module | job |
//! |---|---|
//! | `config`, `error`, `system` | the file that users write; outages and permanent errors; the clock and randomness |
//! | `files`, `catalog` | the stores behind a table's URLs; a directory or a REST catalog |
//! | `data_file`, `rows`, `snapshots` | writing and reading Parquet; manifests, their merging, and expiry |
//! | `memory`, `table` | `iceberg.buffer.bytes`; one table's uncommitted rows and files, and their commit |
//! | `cluster`, `reader`, `decoder` | topics and offsets; a table's turn at a consumer; its records' schemas |
//! | `position`, `last_rows` | where a table's rows end after another tool's rollback; whether a topic has those rows |
//! | `group` | the lag and the stops, for other tools and for `status` |
//! | `monitor`, `context` | the metrics; what all tables share |
//! | `open`, `convert`, `worker`, `run` | the start of a table; records to rows; the loop of a table; all tables |
//! | `inspect` | `status`, `adopt` and `repair` |
//!
//! Every step keeps its state when it fails, so the loop of a table handles all outages by repeating it.

#![warn(missing_docs)]

mod catalog;
mod cluster;
mod config;
mod context;
mod convert;
mod data_file;
mod decoder;
mod error;
mod files;
mod group;
mod inspect;
mod last_records;
mod last_rows;
mod memory;
mod monitor;
mod open;
mod position;
mod reader;
mod rows;
mod run;
mod snapshots;
mod system;
mod table;
mod worker;

pub use config::Config;
pub use context::Until;
pub use error::{Error, Result};
pub use group::Stop;
pub use inspect::{AdoptPlan, Inspector, PartitionStatus, Restart, TableStatus};
pub use monitor::Monitor;
pub use run::run;
