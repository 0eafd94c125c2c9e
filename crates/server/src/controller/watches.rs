//! A broker's watch connections: one to each controller, which [detects](ottla_controller::ExitDetector) the exit of
//! this process when it closes.
//!
//! A running broker never closes one, because the controller would keep that as evidence of an exit.
//!
//! A broker that knows no voters, as with only bootstrap servers on a static quorum, connects to those servers and to
//! every leader that it has seen.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ottla_model::{Backoff, ErrorCode};
use ottla_protocol::api::watch_broker::WatchBrokerRequest;
use ottla_rpc::{NodeAddress, RpcError, RpcNetwork};
use ottla_runtime::watch;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::handle::QuorumLeader;
use crate::security;

/// The interval at which the request is repeated. That finds a connection that broke in silence, keeps it from being
/// closed as idle, and makes the controller verify that it still reaches this broker.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The time from the start of one connection to the start of the next, so the loss of an older one causes no pause.
const RECONNECT: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(250));
/// The pauses while a controller rejects the request, as it does until it has read the broker's registration.
const REPEAT: Backoff = Backoff::new(Duration::from_millis(20), RENEWAL_INTERVAL);

/// What each of the connections needs.
#[derive(Clone)]
pub(super) struct Watches {
    pub network: Arc<RpcNetwork>,
    pub quorum: watch::Receiver<QuorumLeader>,
    pub request: WatchBrokerRequest,
    /// The controllers that have accepted the last request on an open connection.
    pub accepting: Arc<Mutex<Vec<NodeAddress>>>,
}

impl Watches {
    /// Keeps a connection to each controller, until the future is dropped or the quorum thread stops.
    pub async fn keep(mut self) {
        // Dropping a set stops its task.
        let mut tasks: Vec<(NodeAddress, JoinSet<()>)> = Vec::new();
        loop {
            let wanted = self.quorum.borrow().other_controllers.clone();
            for address in &wanted {
                if tasks.iter().all(|(known, _)| known != address) {
                    tasks.push((
                        address.clone(),
                        JoinSet::from_iter([self.clone().keep_one(address.clone())]),
                    ));
                }
            }
            if self.quorum.wait_for(|known| known.other_controllers != wanted).await.is_err() {
                return;
            }
        }
    }

    async fn keep_one(mut self, address: NodeAddress) {
        let (mut pauses, mut logged) = (RECONNECT.pauses(), ErrorCode::None);
        while self.quorum.wait_for(|known| known.other_controllers.contains(&address)).await.is_ok() {
            let (began, leader) = (Instant::now(), self.quorum.borrow().leader);
            let on_response = |error| {
                pauses.reset();
                self.set_accepting(&address, error == ErrorCode::None);
                if error != ErrorCode::StaleBrokerEpoch && error != std::mem::replace(&mut logged, error) {
                    self.log(&address, error);
                }
            };
            let Err(error) = self.hold(&address, on_response).await;
            self.set_accepting(&address, false);
            tracing::debug!(%address, %error, "the watch connection to a controller has ended");
            // A newly elected controller waits only briefly for the connection.
            let elected = self.quorum.wait_for(|known| known.leader != leader);
            if let Ok(Err(_)) = timeout(pauses.after_failure().saturating_sub(began.elapsed()), elected).await
            {
                return;
            }
        }
    }

    /// Opens a connection, and repeats the request on it until it fails.
    async fn hold(
        &self,
        address: &NodeAddress,
        mut on_response: impl FnMut(ErrorCode),
    ) -> Result<Infallible, RpcError> {
        let client_id = self.request.broker_id.to_string();
        let mut client = security::connect(&self.network, address, &client_id, REQUEST_TIMEOUT).await?;
        let mut pauses = REPEAT.pauses();
        loop {
            // A controller without the API keeps the connection too, because an upgrade closes it.
            let response = client.call_private(&self.request).await?;
            let error =
                response.map_or(ErrorCode::UnsupportedVersion, |it| ErrorCode::from_wire(it.error_code));
            on_response(error);
            let pause = match error {
                ErrorCode::None | ErrorCode::BrokerNotAvailable | ErrorCode::UnsupportedVersion => {
                    RENEWAL_INTERVAL
                }
                _ => pauses.after_failure(),
            };
            if let Ok(error) = timeout(pause, client.closed()).await {
                return Err(error);
            }
        }
    }

    fn set_accepting(&self, controller: &NodeAddress, accepts: bool) {
        let mut accepting = self.accepting.lock();
        accepting.retain(|known| known != controller);
        accepting.extend(accepts.then(|| controller.clone()));
    }

    fn log(&self, controller: &NodeAddress, error: ErrorCode) {
        match error {
            ErrorCode::None => tracing::info!(%controller, "fast failover is available again"),
            ErrorCode::BrokerNotAvailable => tracing::info!(
                %controller,
                "fast failover is unavailable: the controller cannot reach port {} at this broker's source address",
                self.request.port
            ),
            _ => tracing::info!(%controller, %error, "fast failover is unavailable with this controller"),
        }
    }
}
