//! DescribeBackup, API key 20005. It is [private to Ottla](crate::PrivateKey).

use crate::{Message, Str};

/// Describes a broker's part of the backup in the object store.
#[derive(Message, Clone, Debug, PartialEq)]
#[message(request, key = 20005, versions = "0", flexible = "0+")]
pub struct DescribeBackupRequest {}

/// The response to [`DescribeBackupRequest`].
#[derive(Message, Clone, Debug, PartialEq)]
#[message(response, key = 20005, versions = "0", flexible = "0+")]
pub struct DescribeBackupResponse {
    pub throttle_time_ms: i32,
    /// UNSUPPORTED_VERSION from a broker without tiered storage.
    pub error_code: i16,
    /// `remote.backup.interval.ms`. It is 0 if the broker writes no backup.
    pub interval_ms: i64,
    /// The time since all of the broker's parts were last up to date.
    pub age_ms: i64,
    /// Why the backup is not being written, or null.
    pub problem: Option<Str>,
}
