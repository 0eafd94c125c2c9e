//! How a node authenticates to other nodes, and the warning when it is rejected.

use std::sync::Arc;
use std::time::Duration;

use ottla_login::{ClientLogin, ConfigError};
use ottla_metadata::configs::Layers;
use ottla_rpc::{ConfigNames, NodeAddress, NodeClient, RpcError, RpcNetwork};
use ottla_runtime::log_limit::LogLimit;
use ottla_tls::{ClientTls, ListenerUse};
use ottla_transport::Network;
use parking_lot::Mutex;
use tracing::error;

use super::listener::text;
use super::sources::Sources;
use crate::config::SecurityProtocol;
use crate::config::security::{CONTROLLER_MECHANISM, INTER_BROKER_MECHANISM, ListenerConfigs};

/// The pause after a failed authentication. Callers retry within milliseconds, and a handshake costs both sides CPU.
const REJECTED_PAUSE: Duration = Duration::from_millis(250);
/// The minimum interval between the errors that are logged for one address.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The kind of node that a connection goes to.
#[derive(Clone, Copy)]
pub(super) enum Peer {
    Broker,
    Controller,
}

/// The client side of the inter-broker listener or of the first controller listener.
pub(super) struct Outbound {
    peer: Peer,
    listener: String,
    network: Arc<RpcNetwork>,
    /// `None` while the connections are plaintext.
    loaded: Mutex<Option<Loaded>>,
}

#[derive(Clone)]
struct Loaded {
    protocol: SecurityProtocol,
    mechanism: String,
    configs: ListenerConfigs,
    tls: Option<Arc<ClientTls>>,
}

impl Outbound {
    pub fn new(peer: Peer, listener: &str, machine: &Arc<dyn Network>) -> Self {
        let network = RpcNetwork::over(Arc::clone(machine));
        Self { peer, listener: listener.to_owned(), network, loaded: Mutex::default() }
    }

    pub fn listener(&self) -> &str {
        &self.listener
    }

    pub fn network(&self) -> Arc<RpcNetwork> {
        Arc::clone(&self.network)
    }

    pub fn tls(&self) -> Option<Arc<ClientTls>> {
        self.loaded.lock().as_ref()?.tls.clone()
    }

    /// Loads the stores and the login for later connections, unless they are loaded with the same configs. Blocks.
    pub fn load(
        &self,
        protocol: SecurityProtocol,
        layers: &Layers,
        sources: &Arc<Sources>,
    ) -> Result<(), String> {
        let (mechanism, names, usage) = match self.peer {
            Peer::Broker => (INTER_BROKER_MECHANISM, ConfigNames::INTER_BROKER, ListenerUse::InterBroker),
            Peer::Controller => (CONTROLLER_MECHANISM, ConfigNames::CONTROLLER, ListenerUse::Clients),
        };
        if protocol == SecurityProtocol::Plaintext {
            self.network.set_security(ottla_rpc::Security { tls: None, sasl: None, names });
            *self.loaded.lock() = None;
            return Ok(());
        }
        let mechanism = layers.get(mechanism);
        let (scope, system) = (sources.scope(layers, &self.listener, protocol).outbound(), &sources.system);
        let configs = scope.configs()?;
        let is_same =
            |it: &Loaded| it.protocol == protocol && it.mechanism == mechanism && it.configs == configs;
        if self.loaded.lock().as_ref().is_some_and(is_same) {
            return Ok(());
        }
        let tls = protocol
            .is_tls()
            .then(|| ClientTls::load_for_node(scope.tls_settings(&configs)?, usage).map_err(text));
        let tls = tls.transpose()?.map(Arc::new);
        let lookup = |name: &str| sources.login_config(&self.listener, &configs, name);
        let login =
            || ClientLogin::for_node(&self.listener, &mechanism, &lookup, system, scope.jaas_origin());
        let sasl = protocol.is_sasl().then(login).transpose().map_err(|error| scope.login_error(error));
        let sasl = sasl.map_err(|error| format!("{}={mechanism}: {error}", names.mechanism))?;
        self.network.set_security(ottla_rpc::Security { tls: tls.clone(), sasl, names });
        *self.loaded.lock() = Some(Loaded { protocol, mechanism, configs, tls });
        Ok(())
    }

    /// Uses the last password of `sources` for later logins, also for those of hosted services.
    pub fn reload_password(&self, sources: &Sources) -> Result<(), ConfigError> {
        let loaded = self.loaded.lock().clone();
        let Some((loaded, login)) = loaded.zip(self.network.security().sasl) else { return Ok(()) };
        let lookup = |name: &str| sources.login_config(&self.listener, &loaded.configs, name);
        login.reload_password(&self.listener, &lookup, &sources.system)
    }

    /// Uses the stores that `layers` name for later connections. Blocks.
    pub fn update_stores(&self, layers: &Layers, sources: &Arc<Sources>) -> Result<(), String> {
        let loaded = self.loaded.lock().clone();
        let Some(Loaded { protocol, configs, tls: Some(tls), .. }) = loaded else { return Ok(()) };
        tls.update(sources.scope(layers, &self.listener, protocol).outbound().tls_settings(&configs)?)
            .map_err(text)
    }
}

/// Connects to another node like [`NodeClient::connect`]. A failed authentication is logged here, with its cause, and
/// returned after a pause.
pub async fn connect(
    network: &RpcNetwork,
    address: &NodeAddress,
    client_id: &str,
    request_timeout: Duration,
) -> Result<NodeClient, RpcError> {
    let connected = NodeClient::connect(network, address, client_id, request_timeout).await;
    if let Err(error) = &connected
        && error.is_authentication()
    {
        static ERRORS: LogLimit<String> = LogLimit::new(LOG_INTERVAL);
        if ERRORS.is_due(address.to_string()) {
            error!(%address, "cannot authenticate to another node: {error}");
        }
        tokio::time::sleep(REJECTED_PAUSE).await;
    }
    connected
}
