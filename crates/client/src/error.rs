//! The error type of this crate.

use std::sync::Arc;
use std::time::Duration;

use ottla_model::{ErrorCode, Offset, TopicPartition};
use ottla_protocol::ApiKey;

use crate::config::ConfigError;
use crate::position::Position;

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error from a producer, consumer or admin client. It is cheap to clone.
///
/// [`Self::is_retriable`], [`Self::is_abortable`] and [`Self::is_fatal`] indicate how to recover.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The configuration is invalid. Nothing was sent.
    #[error("{0}")]
    Config(#[from] ConfigError),
    /// A Kafka error code, usually from a broker's response.
    #[error("{}{code}", .message.as_ref().map(|message| format!("{message}: ")).unwrap_or_default())]
    Broker {
        /// The error code.
        code: ErrorCode,
        /// The broker's error message, or the topic or partition concerned.
        message: Option<Arc<str>>,
    },
    /// A connection could not be established or was lost. A request that was sent may or may not have been processed.
    #[error("no connection to {node}: {reason}")]
    Disconnected {
        /// The node's `host:port`, or its id if no address is known.
        node: Arc<str>,
        /// The I/O error, or what the peer appears to be if it is not a Kafka broker.
        reason: Arc<str>,
    },
    /// A timeout expired: `default.api.timeout.ms`, `max.block.ms`, `delivery.timeout.ms` or one passed by the caller.
    /// A request that was sent may or may not have been processed.
    #[error(
        "{what} took longer than {} ms{}",
        .after.as_millis(),
        .last.as_ref().map(|last| format!("; last failure: {last}")).unwrap_or_default()
    )]
    TimedOut {
        /// The operation that timed out.
        what: Arc<str>,
        /// The timeout.
        after: Duration,
        /// The error of the last failed attempt, if any. It usually shows the cause.
        last: Option<Arc<Error>>,
    },
    /// The broker and this client have no version of an API in common.
    #[error("{node} supports no version of the {key:?} API that this client supports")]
    Unsupported {
        /// The API.
        key: ApiKey,
        /// The broker's `host:port`.
        node: Arc<str>,
    },
    /// A response or a record batch could not be decoded, or failed its checksum.
    #[error("{node}: {reason}")]
    Malformed {
        /// The broker's `host:port`, or the partition that contains the records.
        node: Arc<str>,
        /// The field or offset, and the problem with it.
        reason: Arc<str>,
    },
    /// The log was truncated below the consumer's position, and `auto.offset.reset` is `none`. Seek to continue.
    #[error(
        "{partition}: the log was truncated below offset {offset}, and auto.offset.reset is none{}",
        .diverges.map(|at| format!("; the log diverges at offset {}", at.offset)).unwrap_or_default()
    )]
    Truncated {
        /// The truncated partition.
        partition: TopicPartition,
        /// The consumer's position.
        offset: Offset,
        /// The position at which the log diverges from the consumed records, if the leader knows it.
        diverges: Option<Position>,
    },
    /// The record exceeds a limit of the producer and was not sent. A record that exceeds the broker's limit fails with
    /// [`ErrorCode::MessageTooLarge`] instead.
    #[error("a record of {bytes} bytes exceeds {setting} ({limit} bytes)")]
    RecordTooLarge {
        /// An upper bound of the record's encoded size in bytes, before compression.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
        /// The config that sets the limit: `max.request.size` or `buffer.memory`.
        setting: &'static str,
    },
    /// The producer's buffer is full. [`Producer::send`](crate::Producer::send) waits for space instead.
    #[error("buffer.memory ({bytes_max} bytes) is full of undelivered records")]
    BufferFull {
        /// The value of `buffer.memory`, in bytes.
        bytes_max: usize,
    },
    /// An argument is invalid, or the call is not allowed in the current state. Contains the reason.
    #[error("{0}")]
    Invalid(Arc<str>),
    /// The client, producer or consumer was closed, possibly through a clone. Undelivered records fail with this error.
    #[error("the client is closed")]
    Closed,
    /// The current transaction has failed and was not committed. Contains the cause. Call
    /// [`Producer::abort_transaction`](crate::Producer::abort_transaction) before the next one.
    #[error("the transaction cannot be committed: {0}")]
    Abortable(Arc<Error>),
    /// The transactional producer cannot be used any more, for example because it was fenced. Contains the cause.
    #[error("the transactional producer cannot continue: {0}")]
    Fatal(Arc<Error>),
    /// The broker and this client did not accept each other in TLS or SASL. The call is not retried, but the client
    /// stays usable: later calls connect again, and succeed once the credentials are valid.
    #[error("cannot authenticate to {node}: {reason}")]
    Authentication {
        /// The node's `host:port`.
        node: Arc<str>,
        /// The cause, and the config to check.
        reason: Arc<str>,
    },
}

impl Error {
    /// Creates an [`Error::Broker`]. An empty message is treated as none.
    pub fn broker(code: ErrorCode, message: Option<impl AsRef<str>>) -> Self {
        let message = message.map(|message| Arc::from(message.as_ref()));
        Self::Broker { code, message: message.filter(|message: &Arc<str>| !message.is_empty()) }
    }

    /// Creates an [`Error::Broker`] from a numeric error code. An unknown code becomes UNKNOWN_SERVER_ERROR.
    pub fn from_code(code: i16) -> Self {
        ErrorCode::from_wire(code).into()
    }

    /// Returns `Ok` if `code` is 0, otherwise an [`Error::Broker`]. An unknown code becomes UNKNOWN_SERVER_ERROR.
    pub fn check(code: i16, message: Option<impl AsRef<str>>) -> Result<()> {
        match ErrorCode::from_wire(code) {
            ErrorCode::None => Ok(()),
            code => Err(Self::broker(code, message)),
        }
    }

    /// Creates an [`Error::Invalid`].
    pub fn invalid(reason: impl AsRef<str>) -> Self {
        Self::Invalid(Arc::from(reason.as_ref()))
    }

    /// Returns the error code of an [`Error::Broker`], also if that is the cause of an [`Error::Abortable`] or an
    /// [`Error::Fatal`], and `None` for all other errors.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Broker { code, .. } => Some(*code),
            Self::Abortable(cause) | Self::Fatal(cause) => cause.code(),
            _ => None,
        }
    }

    /// Returns whether the broker lacks the API ([`Error::Unsupported`]) or the feature (UNSUPPORTED_VERSION) that the
    /// call needs, usually because it is too old.
    pub fn is_unsupported(&self) -> bool {
        match self {
            Self::Unsupported { .. } => true,
            Self::Abortable(cause) | Self::Fatal(cause) => cause.is_unsupported(),
            _ => self.code() == Some(ErrorCode::UnsupportedVersion),
        }
    }

    /// Returns whether this is an [`Error::Authentication`], or has one as its cause.
    pub fn is_authentication(&self) -> bool {
        match self {
            Self::Authentication { .. } => true,
            Self::Abortable(cause) | Self::Fatal(cause) | Self::TimedOut { last: Some(cause), .. } => {
                cause.is_authentication()
            }
            _ => false,
        }
    }

    /// Returns whether this is a failed authentication in which TLS has rejected one side, before any SASL exchange.
    #[doc(hidden)]
    pub fn is_tls_rejection(&self) -> bool {
        match self {
            Self::Authentication { reason, .. } => reason.starts_with(ottla_rpc::TLS_FAILURE),
            Self::Abortable(cause) | Self::Fatal(cause) | Self::TimedOut { last: Some(cause), .. } => {
                cause.is_tls_rejection()
            }
            _ => false,
        }
    }

    /// Returns whether the same call may succeed later: a lost connection, a timeout, a full buffer, or an error code
    /// that Kafka defines as retriable.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Broker { code, .. } => code.is_retriable(),
            Self::Disconnected { .. } | Self::TimedOut { .. } | Self::BufferFull { .. } => true,
            _ => false,
        }
    }

    /// Returns whether the current unit of work has failed although the client is still usable. Repeating the call
    /// would fail again; restart the work from the last commit instead.
    ///
    /// Examples are a commit after the group has rebalanced without this member, records whose sequence numbers the
    /// broker no longer accepts, and a failed transaction ([`Error::Abortable`]). An error is at most one of
    /// retriable, abortable and fatal.
    pub fn is_abortable(&self) -> bool {
        use ErrorCode::*;
        let Self::Broker { code, .. } = self else { return matches!(self, Self::Abortable(_)) };
        matches!(
            code,
            UnknownMemberId
                | IllegalGeneration
                | RebalanceInProgress
                | StaleMemberEpoch
                | OutOfOrderSequenceNumber
                | UnknownProducerId
                | InvalidProducerEpoch
                | TransactionAbortable
        )
    }

    /// Returns whether the producer, consumer or admin client is no longer usable: it was closed, it was fenced by
    /// another consumer with the same `group.instance.id`, or its transactions cannot continue ([`Error::Fatal`]).
    pub fn is_fatal(&self) -> bool {
        matches!(self, Self::Closed | Self::Fatal(_) | Self::Broker { code: ErrorCode::FencedInstanceId, .. })
    }
}

impl From<ErrorCode> for Error {
    fn from(code: ErrorCode) -> Self {
        Self::Broker { code, message: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_classified_as_retriable_fatal_or_neither() {
        let late = Error::TimedOut { what: "it".into(), after: Duration::ZERO, last: None };
        let old = Error::Unsupported { key: ApiKey::DescribeQuorum, node: "a:1".into() };
        for (error, retriable, fatal) in [
            (late, true, false),
            (Error::BufferFull { bytes_max: 1 }, true, false),
            (ErrorCode::LeaderNotAvailable.into(), true, false),
            (ErrorCode::FencedInstanceId.into(), false, true),
            (Error::Closed, false, true),
            (old, false, false),
            (ErrorCode::ClusterAuthorizationFailed.into(), false, false),
            (Error::invalid("no"), false, false),
            (Error::Authentication { node: "a:1".into(), reason: "no".into() }, false, false),
        ] {
            assert_eq!((error.is_retriable(), error.is_fatal()), (retriable, fatal), "{error}");
            assert!(!error.is_abortable(), "{error}");
        }
    }

    #[test]
    fn transaction_error_keeps_the_code_of_its_cause_but_not_its_kind() {
        for cause in (-1..200).map(Error::from_code).map(Arc::new) {
            let kinds = |error: Error| {
                assert_eq!((error.code(), error.is_unsupported()), (cause.code(), cause.is_unsupported()));
                [error.is_retriable(), error.is_abortable(), error.is_fatal()]
            };
            assert_eq!(kinds(Error::Abortable(Arc::clone(&cause))), [false, true, false], "{cause}");
            assert_eq!(kinds(Error::Fatal(Arc::clone(&cause))), [false, false, true], "{cause}");
        }
    }

    #[test]
    fn an_error_is_of_one_kind_at_most() {
        for error in (-1..200).map(Error::from_code) {
            let kinds = [error.is_retriable(), error.is_abortable(), error.is_fatal()];
            assert!(kinds.iter().filter(|is| **is).count() <= 1, "{error}");
        }
        assert!(Error::from(ErrorCode::TransactionAbortable).is_abortable());
    }
}
