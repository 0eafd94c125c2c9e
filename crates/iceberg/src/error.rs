//! Errors, sorted by what the loop of a table does about them.

use ottla_model::ErrorCode;
use ottla_registry_client::RegistryError;
use ottla_store::{StoreError, StoreErrorKind};

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a step has failed. Its text contains no secret.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The state has changed meanwhile, for example through another writer. The step is repeated soon.
    #[error("{0}")]
    Changed(String),
    /// The registry, the store or the catalog does not work now. The step is repeated without end.
    #[error("{0}")]
    Outage(String),
    /// A repetition would fail too, until an operator acts. The table stops.
    #[error("{0}")]
    Permanent(String),
    /// The log has been truncated below the table's next offset. The table stays stopped until `ottla iceberg adopt`
    /// runs, even if the log grows past that offset again.
    #[error("{0}")]
    Diverged(String),
    /// A record is invalid, and the config demands a stop.
    #[error("{place} is invalid: {cause}; to continue past it, set invalid.record.action to keep or drop")]
    InvalidRecord {
        /// The record's partition and offset.
        place: String,
        /// Why it is invalid.
        cause: String,
        /// Whether the cause may quote the record.
        is_confidential: bool,
    },
    /// The catalog states that a table which has existed is gone.
    #[error("the table {0} no longer exists; a restart copies the topic to a new one")]
    Dropped(String),
    /// The catalog has not found a table, but its response lacks the error type of Iceberg's Java catalog, which would
    /// prove that the table does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The catalog has another table under the name.
    #[error("the table has been replaced by another of the same name")]
    Replaced,
    /// A server has rejected a request. The table stops, but a later attempt may succeed without an operator.
    #[error("{0}")]
    Refused(String),
    /// A config cannot be used.
    #[error("{0}")]
    Config(String),
    /// A request to the brokers has failed.
    #[error("{0}")]
    Client(#[source] ottla_client::Error),
}

impl Error {
    pub(crate) fn is_permanent(&self) -> bool {
        use ottla_client::Error::{Authentication, Invalid};
        match self {
            Self::Changed(_) | Self::Outage(_) => false,
            Self::Permanent(_) | Self::InvalidRecord { .. } | Self::Replaced | Self::Config(_) => true,
            Self::Refused(_) | Self::Dropped(_) | Self::NotFound(_) | Self::Diverged(_) => true,
            // Both errors can pass. Authentication fails while an identity provider is down. `Invalid` comes from a
            // consumer that has no position because its topic was recreated, and the next step detects that.
            Self::Client(Authentication { .. } | Invalid(_)) => false,
            Self::Client(error) => {
                !error.is_retriable() && error.code() != Some(ErrorCode::UnknownServerError)
            }
        }
    }

    /// Returns whether the error is a server's response that may differ on the next attempt, without any action of an
    /// operator.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::Dropped(_) | Self::NotFound(_))
    }

    /// Returns the message without any content of records, for users who may not read the topic.
    pub(crate) fn without_records(&self) -> String {
        match self.clone() {
            Self::InvalidRecord { place, is_confidential: true, .. } => {
                let cause = "the writer's log has the cause".to_owned();
                Self::InvalidRecord { place, cause, is_confidential: false }.to_string()
            }
            error => error.to_string(),
        }
    }

    /// Returns the error for a topic that the ACLs do not allow.
    pub(crate) fn denied() -> Self {
        Self::Refused(format!("{}; grant this user READ on the topic", ErrorCode::TopicAuthorizationFailed))
    }

    /// Returns the error for a file of a table that has an invalid content.
    pub(crate) fn damaged(url: &str, cause: impl std::fmt::Display) -> Self {
        Self::Permanent(format!("cannot use {url}: {cause}"))
    }
}

impl From<ottla_client::Error> for Error {
    fn from(error: ottla_client::Error) -> Self {
        if error.code() == Some(ErrorCode::TopicAuthorizationFailed) {
            Self::denied()
        } else {
            Self::Client(error)
        }
    }
}

impl From<ottla_tables::Error> for Error {
    fn from(error: ottla_tables::Error) -> Self {
        Self::Permanent(error.0)
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        let text = format!("the store {error}");
        match error.kind {
            StoreErrorKind::Unavailable | StoreErrorKind::Source => Self::Outage(text),
            StoreErrorKind::Exists => Self::Changed(text),
            StoreErrorKind::Denied => Self::Refused(text),
            StoreErrorKind::Missing => Self::Permanent(text),
        }
    }
}

impl From<RegistryError> for Error {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Config(text) => Self::Config(text),
            RegistryError::Authentication(_) => Self::Refused(error.to_string()),
            RegistryError::Schema(_) => Self::Permanent(error.to_string()),
            RegistryError::Rejected { status: 403, .. } => {
                Self::Refused(format!("the schema registry denies access: {error}"))
            }
            RegistryError::Rejected { .. } => {
                Self::Outage(format!("the server at schema.registry.url fails: {error}"))
            }
            RegistryError::Unreachable(_) | RegistryError::Malformed(_) => Self::Outage(error.to_string()),
        }
    }
}
