//! AdoptStore, API key 20009. It is [private to Ottla](crate::PrivateKey).

use crate::{Message, Str};

/// Makes a broker's object store that of its cluster, by writing the cluster's marker into it.
#[derive(Message, Clone, Debug, PartialEq)]
#[message(request, key = 20009, versions = "0", flexible = "0+")]
pub struct AdoptStoreRequest {
    /// Whether to only look for the cluster's segments.
    pub validate_only: bool,
    /// Whether to adopt a store that lacks some of them.
    pub accept_missing: bool,
}

/// The response to [`AdoptStoreRequest`].
#[derive(Message, Clone, Debug, PartialEq)]
#[message(response, key = 20009, versions = "0", flexible = "0+")]
pub struct AdoptStoreResponse {
    pub throttle_time_ms: i32,
    /// UNSUPPORTED_VERSION from a broker without tiered storage, and POLICY_VIOLATION if segments are missing.
    pub error_code: i16,
    pub error_message: Option<Str>,
    /// The size of the sample of segments, and how many of them the store has.
    pub checked_segments: i32,
    pub found_segments: i32,
}
