//! The schema registry of a console. Its client blocks, so every call runs on another thread.

use axum::http::StatusCode;
use ottla_admin::decode::RecordDecoder;
use ottla_http::{FairQueue, Party};
use ottla_registry_client::{RegistryClient, RegistryError};

use crate::failure::Failure;

/// The most pages that call the registry at a time. Others wait.
const CALLS_MAX: usize = 4;

pub struct Registry {
    client: Option<RegistryClient>,
    /// Without a registry, it still decodes the internal topics.
    pub decoder: RecordDecoder,
    calls: FairQueue,
}

impl Registry {
    pub fn new(client: Option<RegistryClient>) -> Self {
        Self { decoder: RecordDecoder::new(client.clone()), client, calls: FairQueue::new(CALLS_MAX) }
    }

    pub fn is_configured(&self) -> bool {
        self.client.is_some()
    }

    /// Runs calls to the registry. They count against the limit until they end, even if the request is cancelled.
    pub async fn call<T: Send + 'static>(
        &self,
        party: Party,
        calls: impl FnOnce(&RegistryClient) -> Result<T, RegistryError> + Send + 'static,
    ) -> Result<T, Failure> {
        let client = self.client.clone().ok_or_else(missing)?;
        let running = self.calls.run_blocking(&party, move || calls(&client));
        Ok(running.await.map_err(|_| ottla_client::Error::Closed)??)
    }
}

/// Returns the failure of a page that needs a registry, if there is none.
pub fn missing() -> Failure {
    let advice = "Set schema.registry.listener on the node, or pass --registry URL to ottla console.";
    Failure::new(StatusCode::NOT_FOUND, "No schema registry", advice)
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Self {
        let (status, title) = match error {
            _ if error.is_absent() => (StatusCode::NOT_FOUND, "Not found"),
            RegistryError::Rejected { status: 409, .. } => {
                (StatusCode::CONFLICT, "The schema is not compatible")
            }
            RegistryError::Rejected { status: 403, .. } => (StatusCode::FORBIDDEN, "Not allowed"),
            RegistryError::Rejected { status: 422, .. } => (StatusCode::BAD_REQUEST, "Invalid input"),
            RegistryError::Unreachable(_) => {
                (StatusCode::GATEWAY_TIMEOUT, "The schema registry does not respond")
            }
            _ => (StatusCode::BAD_GATEWAY, "Request to the schema registry failed"),
        };
        Self::new(status, title, error.to_string())
    }
}
