//! Apache Iceberg tables of format version 2 that hold the records of a topic.
//!
//! | module | job |
//! |---|---|
//! | `schema`, `evolution` | the columns of a table; those that a value's schema adds or widens |
//! | `row`, `partition`, `settings` | the form of buffered rows; partition specs; the properties for writers |
//! | `layout` | those three, bound to one version of a table |
//! | `encoder`, `buffer`, `shred` | a record to a row; the rows of each partition; rows to Parquet's columns |
//! | `bounds`, `manifest_list`, `manifest` | the files that list a snapshot's data files |
//! | `offsets`, `metadata` | the position in the topic; a table's JSON, whose unknown fields are kept |
//! | `history` | whether the rows end at the position |
//! | `commit`, `expiry` | the changes of a table, and the decision after one; the files that may be deleted |
//!
//! Invariants: offsets and data files change in one commit; a row is complete or absent; nothing here proposes the
//! deletion of a data file. `docs/formats/iceberg.md` describes what is stored.

#![warn(missing_docs)]

mod bounds;
mod buffer;
mod commit;
mod encoder;
mod error;
mod evolution;
mod expiry;
mod history;
mod layout;
mod manifest;
mod manifest_list;
mod metadata;
mod offsets;
mod partition;
mod past;
mod row;
mod schema;
mod settings;
mod shred;

pub use bounds::{Bounds, decimal_bytes};
pub use buffer::{Buffers, Rows};
pub use commit::{Append, Commit, Outcome};
pub use encoder::{Envelope, Plan, RowEncoder};
pub use error::{Error, Result};
pub use expiry::{Expiry, excess_snapshots, expired_snapshots, unused_schemas};
pub use history::History;
pub use layout::{Column, Layout};
pub use manifest::{ColumnMetrics, DataFile, ManifestWriter};
pub use manifest_list::{Manifest, OWN_MANIFEST_PREFIX};
pub use metadata::{NewTable, Snapshot, TableMetadata, table_name};
pub use offsets::{LastRecord, Offsets, Position, Source};
pub use partition::{PartitionKey, Partitioning};
pub use past::Past;
pub use schema::TableSchema;
pub use settings::{BOUND_BYTES_MAX, Metrics};
pub use shred::{Cells, RowGroup};
