//! The operations on an object store, and their errors.

use std::fmt::Debug;
use std::ops::Range;
use std::pin::Pin;

use bytes::Bytes;
use thiserror::Error;

/// The size of each part of [`Store::put_parts`] except the last.
pub const PART_BYTES: usize = 8 << 20;

pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Reads a range of the bytes of an upload. The error is the cause as text.
pub type Parts<'a> = dyn Fn(Range<u64>) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync + 'a;

/// A bucket, a container or a directory. Keys are complete: they include the configured prefix.
///
/// Every call is safe to repeat, and times out if it makes no progress. An object becomes visible completely or not at
/// all, and is durable when its call returns.
pub trait Store: Debug + Send + Sync {
    /// Creates the root of a directory store, and its parents. Does nothing if the root exists, or for another store.
    ///
    /// No other call creates the root, because a missing root may be a missing mount. Call this only for a store that
    /// is known to be new. A store that wraps another one must forward it.
    fn create(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns an object, or exactly the bytes of `range`, which must not be empty.
    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>)
    -> BoxFuture<'a, Result<Bytes, StoreError>>;

    /// Creates or replaces an object.
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), StoreError>>;

    /// Creates an object, or fails with [`StoreErrorKind::Exists`]. Of concurrent calls, at most one succeeds.
    ///
    /// The object that exists may be this call's own, if a response was lost. Some servers with S3's API ignore the
    /// condition, so a caller that depends on it must probe for it. The default rejects the call.
    fn put_new<'a>(&'a self, key: &'a str, _bytes: Bytes) -> BoxFuture<'a, Result<(), StoreError>> {
        let (key, cause) = (key.to_owned(), "the store has no conditional writes".to_owned());
        Box::pin(std::future::ready(Err(StoreError {
            kind: StoreErrorKind::Denied,
            action: "write",
            key,
            cause,
        })))
    }

    /// Creates or replaces an object of `size` bytes, and holds at most two parts of it in memory.
    ///
    /// Requests each part exactly once and in order, and the next one only after the previous read has returned, so
    /// `parts` can verify the bytes in the same pass. A part that must be sent again is kept in memory. The object
    /// becomes visible only after all reads have succeeded.
    ///
    /// This is for long uploads that are not urgent. A bucket limits their parts in flight, and repeats a failed part
    /// for two minutes. No other call waits for them.
    fn put_parts<'a>(
        &'a self,
        key: &'a str,
        size: u64,
        parts: &'a Parts<'a>,
    ) -> BoxFuture<'a, Result<(), StoreError>>;

    /// Deletes an object. One that does not exist is no error.
    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>>;

    /// Returns the keys that start with `prefix` and their sizes, in the order of the keys.
    ///
    /// Skips the objects of other programs whose keys no call accepts, such as `a//b`.
    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>, StoreError>>;
}

/// A failed call. Its text names the object and the cause, and contains no secret.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("cannot {action} {key}: {cause}")]
pub struct StoreError {
    pub kind: StoreErrorKind,
    /// `read`, `write`, `delete` or `list`.
    pub action: &'static str,
    pub key: String,
    pub cause: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreErrorKind {
    /// The store works, but the object does not exist, or ends before the requested range does.
    Missing,
    /// The store is down, overloaded or too slow, or the bucket or the directory does not exist.
    Unavailable,
    /// The store has rejected this request for a reason that a repetition will not cure, such as wrong credentials, a
    /// policy or an archived object. Requests for other keys may still succeed.
    Denied,
    /// The [`Parts`] of an upload could not be read.
    Source,
    /// The store works, but the object of [`Store::put_new`] exists.
    Exists,
}
