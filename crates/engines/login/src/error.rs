//! The errors of settings and of a client's login. Neither contains a secret.

use std::fmt::Display;

use ottla_auth::sasl::ExchangeError;

/// A SASL config that is invalid or cannot be honoured.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{config}: {problem}")]
pub struct ConfigError {
    config: String,
    problem: String,
    /// Replaces a `problem` that may quote the JAAS entry.
    summary: Option<&'static str>,
}

impl ConfigError {
    /// Returns an error about a config, a system property or a file.
    pub(crate) fn new(config: impl Into<String>, problem: impl Display) -> Self {
        Self { config: config.into(), problem: problem.to_string(), summary: None }
    }

    /// Marks an error that may quote a class or an option of the JAAS entry. `summary` quotes nothing.
    pub(crate) fn quoting_jaas(self, summary: &'static str) -> Self {
        Self { summary: Some(summary), ..self }
    }

    /// Removes all text of the JAAS entry, for an entry that contains values from a config provider.
    pub fn without_jaas_text(self) -> Self {
        let Some(summary) = self.summary else { return self };
        Self::new(
            self.config,
            format!("{summary}; the details are hidden, because the entry uses a config provider"),
        )
    }
}

/// A login that the client could not complete.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct LoginError {
    message: String,
    is_retriable: bool,
}

impl LoginError {
    pub(crate) fn fatal(message: impl Display) -> Self {
        Self { message: message.to_string(), is_retriable: false }
    }

    pub(crate) fn retriable(message: impl Display) -> Self {
        Self { message: message.to_string(), is_retriable: true }
    }

    /// Returns whether the cause may pass, as with a token endpoint or KDC that is down.
    pub fn is_retriable(&self) -> bool {
        self.is_retriable
    }
}

impl From<ExchangeError> for LoginError {
    fn from(error: ExchangeError) -> Self {
        Self::fatal(error)
    }
}
