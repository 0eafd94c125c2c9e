//! The media types and errors that the proxy's routes share.

use ottla_client::Error;
use ottla_model::ErrorCode;

use crate::error::{ApiError, FORBIDDEN, UNAUTHENTICATED};

pub const BINARY: &str = "application/vnd.kafka.binary.v2+json";
pub const JSON: &str = "application/vnd.kafka.json.v2+json";

const PARTITION_NOT_FOUND: u32 = 40402;

/// How the keys and values of records are written in JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Embedding {
    Base64,
    Json,
}

impl Embedding {
    pub fn of(media_type: &str) -> Option<Self> {
        match media_type {
            BINARY => Some(Self::Base64),
            JSON => Some(Self::Json),
            _ => None,
        }
    }
}

/// Parses the index of a partition of a topic that has `count`.
pub fn check_partition(partition: &str, count: usize) -> Result<i32, ApiError> {
    let index = partition.parse().ok().filter(|index| (0..count as i32).contains(index));
    let message = || format!("Partition {partition:.20} not found. The topic has {count} partitions.");
    index.ok_or_else(|| ApiError::new(PARTITION_NOT_FOUND, message()))
}

pub fn is_denied(error: &Error) -> bool {
    matches!(error.code(), Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed))
}

/// Returns the error for a failed request to the cluster. `action` completes "Cannot".
pub fn failed(action: &str, error: &Error) -> ApiError {
    let general = ApiError::of_client(action, error);
    match error {
        _ if is_denied(error) => ApiError { code: FORBIDDEN, ..general },
        _ if error.is_authentication() && !error.is_tls_rejection() => {
            ApiError { code: UNAUTHENTICATED, ..general }
        }
        _ => general,
    }
}
