//! The errors of this crate, one enum per operation. Each variant maps to the error code that a client receives.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_model::{ErrorCode, Offset, ProducerEpoch, ProducerId};
use rustix::io::Errno;
use thiserror::Error;

/// A failure of the disk, invalid data on it, or a lack of space. Only the last, and recorded damage, may be retried.
#[derive(Debug, Error)]
pub enum StorageError {
    #[error("cannot {action} {}: {source}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    #[error("{} is corrupt: {reason}", path.display())]
    Corrupt { path: PathBuf, reason: String },
    /// Damage that the log has recorded. Unless it `is_lost`, the call may succeed after the repair. Reads can continue
    /// at the offset `end`.
    #[error("{} is corrupt: {reason}", path.display())]
    Damaged { path: PathBuf, reason: String, end: Offset, is_lost: bool },
    /// The disk works, but holds something that no broker would have written. An operator must inspect it before
    /// anything is served.
    #[error("{}: {reason}", path.display())]
    Foreign { path: PathBuf, reason: String },
    /// A write was not attempted, because an earlier one found no space.
    #[error("the disk of the log directory {} is full", .0.display())]
    Full(PathBuf),
    /// An earlier fault, which the text describes, made the log read-only until the process restarts.
    #[error("the log is offline: {0}")]
    Offline(String),
}

impl StorageError {
    /// Damage has a code of its own, as in Apache Kafka: after a fault of the disk clients wait for another leader.
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::Corrupt { .. } | Self::Damaged { .. } => ErrorCode::CorruptMessage,
            _ => ErrorCode::KafkaStorageError,
        }
    }

    /// Returns whether the disk has failed, as opposed to a lack of space or of file descriptors.
    pub fn is_disk_fault(&self) -> bool {
        let Self::Io { source, .. } = self else { return false };
        !self.is_full() && !matches!(Errno::from_io_error(source), Some(Errno::MFILE | Errno::NFILE))
    }

    /// Returns whether a write found no space. A sync that found none is a fault, because it may have lost data.
    pub fn is_full(&self) -> bool {
        match self {
            Self::Io { action, source, .. } => *action != "sync" && is_out_of_space(source),
            other => matches!(other, Self::Full(_)),
        }
    }

    /// Returns whether the device itself has failed. This is the stricter test for readers, whose files may be deleted
    /// or truncated while they read.
    pub fn is_failed_disk(&self) -> bool {
        let Self::Io { source, .. } = self else { return false };
        matches!(Errno::from_io_error(source), Some(Errno::IO | Errno::NXIO | Errno::NODEV))
    }

    /// Returns whether a file could not be found.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }

    pub(crate) fn corrupt(path: impl Into<PathBuf>, reason: impl Into<String>) -> Self {
        Self::Corrupt { path: path.into(), reason: reason.into() }
    }
}

/// Returns whether the disk is full or the user's disk quota is exhausted.
pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns whether a read has failed because of the bytes that it wanted. File systems with checksums use `EIO` too.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::IO)
}

/// As [`is_unreadable`], or because the file was removed or shortened.
pub(crate) fn is_missing_or_unreadable(error: &io::Error) -> bool {
    is_unreadable(error) || matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof)
}

/// Adds what was being done, and to what, to an I/O error.
pub trait IoContext<T> {
    fn during(self, action: &'static str, path: impl FnOnce() -> PathBuf) -> Result<T, StorageError>;
}

impl<T> IoContext<T> for io::Result<T> {
    fn during(self, action: &'static str, path: impl FnOnce() -> PathBuf) -> Result<T, StorageError> {
        self.map_err(|source| StorageError::Io { action, path: path(), source })
    }
}

/// A rejected append. No part of the batch is in the log.
#[derive(Debug, Error)]
pub enum AppendError {
    #[error(
        "Message batch size is {size} bytes in append to partition which exceeds the maximum configured segment size of {limit}."
    )]
    BatchTooLarge { size: usize, limit: usize },
    #[error("cannot append at offset {first}: the log end offset is {log_end}")]
    UnexpectedOffset { first: Offset, log_end: Offset },
    #[error("Invalid producer epoch {epoch} of producer id {producer_id}: the current epoch is {current}")]
    InvalidProducerEpoch { producer_id: ProducerId, epoch: ProducerEpoch, current: ProducerEpoch },
    #[error(
        "Out of order sequence number for producer {producer_id}: {sequence} (incoming seq. number), {last} (current end sequence number)"
    )]
    OutOfOrderSequence { producer_id: ProducerId, sequence: i32, last: i32 },
    #[error("cannot check the sequence of producer {producer_id} until a damaged segment has been repaired")]
    UncheckedSequence { producer_id: ProducerId },
    #[error("Expected transactional write from producer {producer_id}")]
    NotTransactional { producer_id: ProducerId },
    #[error("Record was not part of an ongoing transaction")]
    NotVerified { producer_id: ProducerId },
    #[error("Invalid coordinator epoch {epoch} for producer id {producer_id}, {current} is known")]
    CoordinatorFenced { producer_id: ProducerId, epoch: i32, current: i32 },
    #[error("the batch cannot be read: {0}")]
    Corrupt(String),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl AppendError {
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::BatchTooLarge { .. } => ErrorCode::RecordListTooLarge,
            Self::UnexpectedOffset { .. } => ErrorCode::UnknownServerError,
            Self::InvalidProducerEpoch { .. } => ErrorCode::InvalidProducerEpoch,
            Self::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
            Self::UncheckedSequence { .. } => ErrorCode::KafkaStorageError,
            Self::NotTransactional { .. } | Self::NotVerified { .. } => ErrorCode::InvalidTxnState,
            Self::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
            Self::Corrupt(_) => ErrorCode::CorruptMessage,
            Self::Storage(error) => error.error_code(),
        }
    }
}

/// A failed read.
#[derive(Debug, Error)]
pub enum ReadError {
    #[error("offset {offset} is out of range: valid offsets are {log_start} to {log_end}")]
    OffsetOutOfRange { offset: Offset, log_start: Offset, log_end: Offset },
    /// The offset is in the log, but below its first segment.
    #[error("offset {offset} is only in the tier")]
    NotLocal { offset: Offset },
    /// The tier should have the offset, but its object is missing or damaged. The text names it.
    #[error("{0}")]
    Remote(Arc<str>),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl ReadError {
    /// Returns whether the read needs damaged data that may yet be repaired.
    pub fn awaits_repair(&self) -> bool {
        matches!(self, Self::Storage(StorageError::Damaged { is_lost: false, .. }))
    }

    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            Self::NotLocal { .. } => ErrorCode::OffsetMovedToTieredStorage,
            Self::Remote(_) => ErrorCode::UnknownServerError,
            Self::Storage(error) => error.error_code(),
        }
    }
}

/// Ignores a failure to write derived data to a full disk. The data stays in memory, or is derived again.
pub(crate) fn unless_disk_full(written: Result<(), StorageError>) -> Result<(), StorageError> {
    match &written {
        Err(error) if error.is_full() => {
            tracing::warn!(%error, "the disk is full; continuing without the file");
            Ok(())
        }
        _ => written,
    }
}
