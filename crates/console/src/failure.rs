//! Errors as a person sees them: a status, a title and a sentence.

use std::time::Duration;

use axum::http::StatusCode;
use ottla_admin::Error as AdminError;
use ottla_client::Error;
use ottla_model::ErrorCode;

use crate::ui::blocks::Empty;
use crate::ui::page::Page;

pub type Result<T, E = Failure> = std::result::Result<T, E>;

#[derive(Clone, Debug)]
pub struct Failure {
    pub status: StatusCode,
    pub title: &'static str,
    pub message: String,
    /// Whether the brokers no longer accept the session's credentials.
    pub is_authentication: bool,
}

impl Failure {
    pub fn new(status: StatusCode, title: &'static str, message: impl Into<String>) -> Self {
        Self { status, title, message: message.into(), is_authentication: false }
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "Invalid input", message)
    }

    pub fn missing(label: &str) -> Self {
        Self::invalid(format!("{label} is required."))
    }

    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "Not found", message)
    }

    pub fn too_large(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "Too large", message)
    }

    /// Reports that the console has reached its limit of `things`.
    pub fn busy(limit: usize, things: &str) -> Self {
        let message =
            format!("The console has reached its limit of {limit} {things}, or your share. Try again later.");
        Self::new(StatusCode::TOO_MANY_REQUESTS, "Too busy", message)
    }

    pub fn timed_out(after: Duration, is_change: bool) -> Self {
        let outcome = if is_change { " The change may or may not have been made." } else { "" };
        let message = format!("The request took longer than {} s.{outcome}", after.as_secs());
        Self::new(StatusCode::GATEWAY_TIMEOUT, "Timed out", message)
    }

    /// Shows this failure in the place of a page's content.
    pub fn on(&self, page: Page) -> Page {
        page.with(self.block()).status(self.status)
    }

    /// Returns the block that describes this failure.
    pub fn block(&self) -> Empty {
        let icon = if self.status == StatusCode::FORBIDDEN { "lock" } else { "alert" };
        Empty::new(icon, self.title, &self.message)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        use ErrorCode::*;
        let (status, title) = match (error.code(), &error) {
            (
                Some(
                    code @ (TopicAuthorizationFailed
                    | GroupAuthorizationFailed
                    | ClusterAuthorizationFailed
                    | TransactionalIdAuthorizationFailed),
                ),
                _,
            ) => {
                let message = format!("The cluster's ACLs do not allow this for your principal: {code}.");
                return Self::new(StatusCode::FORBIDDEN, "Not permitted", message);
            }
            (Some(UnknownTopicOrPartition | GroupIdNotFound | TransactionalIdNotFound), _) => {
                (StatusCode::NOT_FOUND, "Not found")
            }
            _ if error.is_unsupported() => (StatusCode::NOT_IMPLEMENTED, "Not supported by this cluster"),
            (Some(_), _) | (_, Error::RecordTooLarge { .. }) => (StatusCode::BAD_REQUEST, "Rejected"),
            (_, Error::Invalid(_)) => (StatusCode::BAD_REQUEST, "Invalid input"),
            (_, Error::TimedOut { .. } | Error::Disconnected { .. }) => {
                (StatusCode::GATEWAY_TIMEOUT, "The cluster does not respond")
            }
            _ => (StatusCode::BAD_GATEWAY, "Request failed"),
        };
        Self { is_authentication: error.is_authentication(), ..Self::new(status, title, error.to_string()) }
    }
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        let message = error.to_string();
        match error {
            AdminError::Client(error) => error.into(),
            AdminError::Partition(_, error) => Self { message, ..error.into() },
            AdminError::UnknownTopic(_) | AdminError::UnknownGroup(_) | AdminError::UnknownBroker(_) => {
                Self::not_found(message)
            }
            _ => Self::new(StatusCode::BAD_REQUEST, "Rejected", message),
        }
    }
}

impl From<ottla_client::ConfigError> for Failure {
    fn from(error: ottla_client::ConfigError) -> Self {
        Error::from(error).into()
    }
}
