//! Record batches on the wire and on disk (format version 2), and their validation by a leader.
//!
//! This crate owns the byte layout of batches and records, CRC-32C, the four compression codecs, control records, the
//! validation of produced batches, and reading the two legacy formats. It knows nothing of logs, partition state or
//! sockets, and has no I/O and no clock.
//!
//! A segment is a sequence of batches in ascending offset order, with nothing between them. The active segment may end
//! in an incomplete batch (after a crash) or in zeros (with `preallocate`).
//!
//! Invariants:
//! - External bytes never cause a panic or an allocation above a stated limit.
//! - The checksum of a received batch is computed once; later header changes adjust it.
//! - A produced batch is never copied: only its 61-byte header is rewritten, into a small array.

mod batch;
mod builder;
mod codec;
pub mod compression;
pub mod control;
mod control_type;
pub mod crc;
mod encode;
mod error;
mod header;
pub mod legacy;
mod record;
mod timestamps;
pub mod validate;
pub mod varint;

pub use batch::{Batch, Batches, StampedBatch};
pub use builder::BatchBuilder;
pub use compression::{Codec, Compression};
pub use encode::encode_record;
pub use error::BatchError;
pub use header::{Attributes, BatchHeader, HEADER_BYTES, LOG_OVERHEAD_BYTES, TimestampType, last_sequence};
pub use record::{Headers, Record, RecordIter, RecordView};
pub use timestamps::Timestamps;
pub use validate::{InvalidBatch, ProduceRules, RecordError, ValidBatch};
