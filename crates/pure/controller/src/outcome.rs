//! The result of a request: records and a response, or an error.

use std::collections::BTreeMap;

use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::records::metadata::MetadataRecord;

/// The most records that one request may write, because they are one atomic batch.
pub(crate) const RECORDS_PER_REQUEST_MAX: usize = 10_000;

/// The records to append, and the response to release once they are committed.
#[derive(Clone, Debug, PartialEq)]
pub struct Outcome<R> {
    pub records: Vec<MetadataRecord>,
    pub response: R,
}

impl<R> Outcome<R> {
    pub fn new(records: Vec<MetadataRecord>, response: R) -> Self {
        Self { records, response }
    }

    /// Creates an outcome that has a response and no records.
    pub fn answer(response: R) -> Self {
        Self { records: Vec::new(), response }
    }
}

/// The error code and message with which a request, or one item of it, is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {}", message.as_deref().unwrap_or(""))]
pub struct Rejection {
    pub code: ErrorCode,
    pub message: Option<String>,
}

impl Rejection {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let message = message.into();
        if code == ErrorCode::UnknownServerError {
            tracing::warn!("a request fails with UNKNOWN_SERVER_ERROR: {message}");
        }
        Self { code, message: Some(message) }
    }

    /// Creates an error with a code and no message.
    pub fn bare(code: ErrorCode) -> Self {
        Self { code, message: None }
    }

    /// Creates an error with Apache Kafka's default message for the code, for the codes that the controller uses.
    pub fn of(code: ErrorCode) -> Self {
        let message = match code {
            ErrorCode::UnknownTopicOrPartition => "This server does not host this topic-partition.",
            ErrorCode::UnknownTopicId => "This server does not host this topic ID.",
            ErrorCode::ElectionNotNeeded => "Leader election not needed for topic partition.",
            ErrorCode::PreferredLeaderNotAvailable => "The preferred leader was not available.",
            ErrorCode::EligibleLeadersNotAvailable => "Eligible topic partition leaders are not available.",
            ErrorCode::NotController => "This is not the correct controller for this cluster.",
            ErrorCode::ThrottlingQuotaExceeded => "The throttling quota has been exceeded.",
            _ => return Self::bare(code),
        };
        Self::new(code, message)
    }
}

/// The code and message fields of a response for a result.
pub(crate) fn code_and_message<T>(result: &Result<T, Rejection>) -> (i16, Option<Str>) {
    match result {
        Ok(_) => (ErrorCode::None.code(), None),
        Err(rejection) => (rejection.code.code(), rejection.message.as_deref().map(Str::from)),
    }
}

/// Yields each distinct item of a request once. Items that share a key are yielded as one, with an error.
pub(crate) fn each_once<'a, T, K: Ord>(
    items: &'a [T],
    key: impl Fn(&'a T) -> K,
    rejection: &'static str,
) -> impl Iterator<Item = (&'a T, Result<(), Rejection>)> {
    let mut counts = BTreeMap::new();
    for item in items {
        *counts.entry(key(item)).or_insert(0) += 1;
    }
    items.iter().filter_map(move |item| match std::mem::take(counts.get_mut(&key(item))?) {
        0 => None,
        1 => Some((item, Ok(()))),
        _ => Some((item, Err(Rejection::new(ErrorCode::InvalidRequest, rejection)))),
    })
}
