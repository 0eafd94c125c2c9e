//! The state that all requests share, and the budgets that keep the console from harming the node that serves it.

use bytes::Bytes;
use ottla_admin::login::FailureLog;
use ottla_http::{FairQueue, LoginQueue, Party, Unsent};
use tokio::sync::Semaphore;

use crate::config::ConsoleConfig;
use crate::failure::Failure;
use crate::registry::Registry;
use crate::session::Sessions;

/// The state that all requests share. Each queue enforces one of the [`Limits`](crate::Limits).
pub struct Console {
    pub config: ConsoleConfig,
    pub sessions: Sessions,
    pub registry: Registry,
    pub logins: LoginQueue,
    pub failed_logins: FailureLog,
    pub pages: FairQueue,
    pub scans: FairQueue,
    pub transfers: FairQueue,
    pub streams: FairQueue,
    pub tails: FairQueue,
    /// Sessions take their samples one after the other.
    pub sampling: Semaphore,
    offloading: FairQueue,
    unsent: Unsent,
}

impl Console {
    pub fn new(config: ConsoleConfig) -> Self {
        let limits = &config.limits;
        Self {
            sessions: Sessions::new(limits.clone()),
            registry: Registry::new(config.registry.clone()),
            logins: LoginQueue::new(limits.logins_max),
            failed_logins: FailureLog::new("console"),
            pages: FairQueue::new(limits.pages_max),
            scans: FairQueue::new(limits.scans_max),
            transfers: FairQueue::new(limits.transfers_max),
            streams: FairQueue::new(limits.streams_max),
            tails: FairQueue::new(limits.tails_max),
            sampling: Semaphore::new(1),
            offloading: FairQueue::new(1),
            unsent: Unsent::new(limits.unsent_bytes_max),
            config,
        }
    }

    /// Runs work on records on another thread, because the console shares its own with the health checks. Only one
    /// piece of work runs at a time, even if its request is cancelled.
    pub async fn offload<T: Send + 'static>(
        &self,
        party: &Party,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> ottla_client::Result<T> {
        // The runtime is shutting down.
        self.offloading.run_blocking(party, work).await.map_err(|_| ottla_client::Error::Closed)
    }

    /// Counts the body of a response until it has been sent. One that exceeds the limit by itself is sent alone.
    pub fn count_unsent(&self, party: &Party, body: Bytes) -> Result<Bytes, Failure> {
        let limit = self.config.limits.unsent_bytes_max as usize;
        self.unsent
            .count(party, body)
            .ok_or_else(|| Failure::busy(limit >> 20, "MiB of pages and files that are being sent"))
    }
}
