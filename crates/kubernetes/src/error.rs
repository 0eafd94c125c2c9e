//! The errors that end a Job.

use ottla_kubernetes_api::ApiError;

/// The result of a step.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a step has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Kubernetes has failed a request.
    #[error("cannot {action}: {source}")]
    Api {
        /// The purpose of the request.
        action: String,
        /// The cause.
        source: ApiError,
    },
    /// The cluster has failed a request.
    #[error(transparent)]
    Cluster(#[from] ottla_admin::Error),
    /// The upgrade is not safe, or cannot succeed.
    #[error("{cause}")]
    Rejected {
        /// The obstacle.
        cause: String,
        /// What the operator can do.
        remedy: String,
    },
}

impl Error {
    pub(crate) fn api(action: impl Into<String>) -> impl FnOnce(ApiError) -> Self {
        |source| Self::Api { action: action.into(), source }
    }

    pub(crate) fn rejected(cause: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::Rejected { cause: cause.into(), remedy: remedy.into() }
    }

    /// Returns whether Kubernetes has rejected the Job's token or denied its request.
    pub fn is_denied(&self) -> bool {
        matches!(self, Self::Api { source: ApiError::Rejected { status: 401 | 403, .. }, .. })
    }

    /// Returns whether the step may succeed if it reads the objects again later.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Api { source, .. } => source.is_transient() || source.is_conflict(),
            Self::Cluster(ottla_admin::Error::NoQuorumLeader) => true,
            Self::Cluster(error) => ottla_admin::balancer::is_transient(error),
            Self::Rejected { .. } => false,
        }
    }
}

impl From<ottla_client::Error> for Error {
    fn from(error: ottla_client::Error) -> Self {
        Self::Cluster(error.into())
    }
}
