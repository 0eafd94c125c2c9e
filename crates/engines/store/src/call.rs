//! The checks and errors that all stores share, so that they fail alike.

use std::fmt::Display;
use std::ops::Range;

use bytes::Bytes;

use crate::store::{BoxFuture, PART_BYTES, Parts, StoreError, StoreErrorKind};

/// The action and the key of one call, which each of its errors names.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call<'a> {
    pub action: &'static str,
    pub key: &'a str,
}

impl<'a> Call<'a> {
    pub fn read(key: &'a str) -> Self {
        Self { action: "read", key }
    }

    pub fn write(key: &'a str) -> Self {
        Self { action: "write", key }
    }

    pub fn delete(key: &'a str) -> Self {
        Self { action: "delete", key }
    }

    pub fn list(prefix: &'a str) -> Self {
        Self { action: "list", key: prefix }
    }

    pub fn error(self, kind: StoreErrorKind, cause: impl Display) -> StoreError {
        StoreError { kind, action: self.action, key: self.key.to_owned(), cause: cause.to_string() }
    }

    pub fn unavailable(self, cause: impl Display) -> StoreError {
        self.error(StoreErrorKind::Unavailable, cause)
    }

    pub fn no_object(self) -> StoreError {
        self.error(StoreErrorKind::Missing, "the object does not exist")
    }

    pub fn exists(self) -> StoreError {
        self.error(StoreErrorKind::Exists, "the object exists")
    }

    /// Checks that an object of `size` bytes contains `range`, and that the range is not empty.
    pub fn check_range(self, range: &Range<u64>, size: u64) -> Result<(), StoreError> {
        if range.is_empty() {
            return Err(self.unavailable(format_args!("the range {range:?} is empty")));
        }
        if range.end > size {
            let cause = format_args!("the object has {size} bytes, too few for the range {range:?}");
            return Err(self.error(StoreErrorKind::Missing, cause));
        }
        Ok(())
    }

    /// Reads one part of an upload, and checks its length.
    pub async fn read_part(self, parts: &Parts<'_>, range: Range<u64>) -> Result<Bytes, StoreError> {
        let part = parts(range.clone()).await.map_err(|cause| self.error(StoreErrorKind::Source, cause))?;
        if part.len() as u64 != range.end - range.start {
            let cause = format_args!("the source returned {} bytes for the range {range:?}", part.len());
            return Err(self.error(StoreErrorKind::Source, cause));
        }
        Ok(part)
    }
}

/// Returns the ranges of the parts of an object of `size` bytes. An empty object has none.
pub(crate) fn part_ranges(size: u64) -> impl Iterator<Item = Range<u64>> {
    (0..size).step_by(PART_BYTES).map(move |start| start..size.min(start + PART_BYTES as u64))
}

/// Returns the [`Parts`] of bytes that are already in memory.
pub(crate) fn parts_of(
    bytes: Bytes,
) -> impl Fn(Range<u64>) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync {
    move |range| Box::pin(std::future::ready(Ok(bytes.slice(range.start as usize..range.end as usize))))
}
