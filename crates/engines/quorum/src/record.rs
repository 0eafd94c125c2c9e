//! The records that a quorum replicates for its user.

use std::fmt::Debug;

use bytes::Bytes;
use ottla_protocol::DecodeError;
use ottla_protocol::records::metadata::MetadataRecord;

/// A record in the log or in a snapshot.
pub trait LogRecord: Sized {
    /// The state that the records of a snapshot build. It receives them one by one, so a snapshot need not fit in
    /// memory next to it.
    type Snapshot: Default + Debug;

    /// Decodes the value of a record.
    fn read(value: Bytes) -> Result<Self, DecodeError>;

    /// Adds this record to a snapshot that is being read. An error marks the file as corrupt.
    fn restore(self, snapshot: &mut Self::Snapshot) -> Result<(), String>;
}

impl LogRecord for MetadataRecord {
    type Snapshot = Vec<Self>;

    fn read(value: Bytes) -> Result<Self, DecodeError> {
        Ok(Self::decode(value)?.1)
    }

    fn restore(self, snapshot: &mut Vec<Self>) -> Result<(), String> {
        snapshot.push(self);
        Ok(())
    }
}
