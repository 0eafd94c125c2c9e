//! The state that all requests share, and the budgets that keep the console from harming the node that serves it.

use std::sync::Arc;

use bytes::Bytes;
use ottla_http::{Blocking, Unsent};
use tokio::sync::Semaphore;

use crate::config::ConsoleConfig;
use crate::failure::Failure;
use crate::registry::Registry;
use crate::session::Sessions;

/// The state that all requests share. Each semaphore enforces one of the [`Limits`](crate::Limits).
pub struct Console {
    pub config: ConsoleConfig,
    pub sessions: Sessions,
    pub registry: Registry,
    pub logins: Semaphore,
    pub pages: Semaphore,
    pub scans: Semaphore,
    pub transfers: Semaphore,
    pub streams: Arc<Semaphore>,
    pub tails: Arc<Semaphore>,
    /// Sessions take their samples one after the other.
    pub sampling: Semaphore,
    offloading: Blocking,
    unsent: Unsent,
}

impl Console {
    pub fn new(config: ConsoleConfig) -> Self {
        let limits = &config.limits;
        Self {
            sessions: Sessions::new(limits.clone()),
            registry: Registry::new(config.registry.clone()),
            logins: Semaphore::new(limits.logins_max),
            pages: Semaphore::new(limits.pages_max),
            scans: Semaphore::new(limits.scans_max),
            transfers: Semaphore::new(limits.transfers_max),
            streams: Arc::new(Semaphore::new(limits.streams_max)),
            tails: Arc::new(Semaphore::new(limits.tails_max)),
            sampling: Semaphore::new(1),
            offloading: Blocking::new(1),
            unsent: Unsent::new(limits.unsent_bytes_max),
            config,
        }
    }

    /// Runs work on records on another thread, because the console shares its own with the health checks. Only one
    /// piece of work runs at a time, even if its request is cancelled.
    pub async fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> ottla_client::Result<T> {
        // The runtime is shutting down.
        self.offloading.run(work).await.map_err(|_| ottla_client::Error::Closed)
    }

    /// Counts the body of a response until it has been sent. One that exceeds the limit by itself is sent alone.
    pub fn count_unsent(&self, body: Bytes) -> Result<Bytes, Failure> {
        let limit = self.config.limits.unsent_bytes_max as usize;
        self.unsent
            .count(body)
            .ok_or_else(|| Failure::busy(limit >> 20, "MiB of pages and files that are being sent"))
    }
}
