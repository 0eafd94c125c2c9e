//! The TLS and SASL state of a node: what its listeners require of peers, and how it logs in to other nodes.
//!
//! The file's configs are loaded before the node touches a port or a disk. Key stores and trust stores then follow the
//! dynamic configs, their files and their config providers, and passwords follow their config providers. As in Apache
//! Kafka, every other security config is read when its listener is opened. A change that cannot be loaded leaves the
//! previous state in service. Must not know sockets or requests.

mod listener;
pub mod mirrors;
mod outbound;
mod passwords;
mod plugins;
mod sources;
mod users;

pub use listener::ListenerSecurity;
pub use outbound::connect;
pub use plugins::check_plugins;
pub use users::{StoredUsers, Users};

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ottla_login::{SystemProperties, TokenRules};
use ottla_metadata::MetadataImage;
use ottla_metadata::configs::{BrokerTarget, ConfigMap, Layers};
use ottla_rpc::RpcNetwork;
use ottla_runtime::loops;
use ottla_tls::{Expiry, ListenerUse, ServerTls, TrustSource};
use ottla_transport::Network;
use parking_lot::Mutex;
use tracing::{error, warn};

use self::listener::text;
use self::outbound::{Outbound, Peer};
use self::sources::Sources;
use crate::config::dynamic::{check_broker_change, invalid_dynamic, with_dynamic_listeners};
use crate::config::security::{is_store_config, listener_prefix};
use crate::config::{Endpoint, SecurityProtocol, ServerConfig, ServerConfigError};

/// The name of the HTTP listeners in the prefix of their `ssl.*` configs.
const HTTP: &str = "HTTP";
/// The interval for checking the stores of a listener that the node only connects to.
const OUTBOUND_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The security state of one node.
pub struct Security {
    config: Arc<ServerConfig>,
    sources: Arc<Sources>,
    machine: Arc<dyn Network>,
    /// The listeners that use TLS or SASL, by name.
    listeners: Mutex<BTreeMap<String, Arc<ListenerSecurity>>>,
    /// Set if an HTTP listener uses HTTPS. They share it.
    https: OnceLock<Arc<ServerTls>>,
    to_brokers: Outbound,
    to_controllers: Outbound,
    stored_users: OnceLock<StoredUsers>,
}

impl Security {
    /// Returns the state of a node that has loaded nothing yet. Its outbound connections go over `machine`.
    pub fn new(
        config: &Arc<ServerConfig>,
        system: SystemProperties,
        machine: &Arc<dyn Network>,
    ) -> Arc<Self> {
        let controller_listener = config.controller_listener_names.first().map_or("", String::as_str);
        Arc::new(Self {
            config: Arc::clone(config),
            sources: Sources::new(config, system),
            machine: Arc::clone(machine),
            listeners: Mutex::default(),
            https: OnceLock::new(),
            to_brokers: Outbound::new(Peer::Broker, &config.inter_broker_listener, machine),
            to_controllers: Outbound::new(Peer::Controller, controller_listener, machine),
            stored_users: OnceLock::new(),
        })
    }

    /// Reads the key stores, JAAS entries and signing keys that the node's file names. Blocks.
    ///
    /// # Errors
    /// Returns one message for each cause, with the listeners that it affects.
    pub fn load(&self) -> Result<(), ServerConfigError> {
        let (config, layers) = (&self.config, self.config.layers());
        let mut causes = BTreeMap::<String, Vec<&str>>::new();
        for endpoint in &config.listeners {
            if let Err(cause) = self.open(endpoint, &layers) {
                causes.entry(cause).or_default().push(&endpoint.listener);
            }
        }
        if config.http_listeners().any(|http| http.address.is_https)
            && let Err(cause) = self.load_https(&layers)
        {
            causes.entry(cause).or_default().push(HTTP);
        }
        let listener = self.to_controllers.listener();
        if let Some(protocol) = config.security_protocol(listener)
            && !causes.values().flatten().any(|failed| *failed == listener)
            && let Err(cause) = self.to_controllers.load(protocol, &layers, &self.sources)
        {
            causes.entry(cause).or_default().push(listener);
        }
        let problem = |(cause, listeners): (String, Vec<&str>)| match &listeners[..] {
            [only] => format!("listener {only}: {cause}"),
            several => format!("listeners {}: {cause}", several.join(", ")),
        };
        let problems: Vec<String> = causes.into_iter().map(problem).collect();
        if problems.is_empty() { Ok(()) } else { Err(ServerConfigError { problems }) }
    }

    fn load_https(&self, layers: &Layers) -> Result<(), String> {
        // As with SASL_SSL, only a prefixed `ssl.client.auth` applies: browsers and probes have no certificate.
        let scope = self.sources.scope(layers, HTTP, SecurityProtocol::SaslSsl);
        let tls =
            ServerTls::load(scope.tls_settings(&scope.configs()?)?, ListenerUse::Clients).map_err(text)?;
        self.https.get_or_init(|| Arc::new(tls));
        Ok(())
    }

    /// Loads the TLS config of a listener between the nodes that requires client certificates, if there is one. Blocks.
    pub fn mutual_tls(&self) -> Result<Option<ServerTls>, String> {
        for listener in [self.to_controllers.listener(), self.to_brokers.listener()] {
            let Some(protocol) = self.config.security_protocol(listener).filter(|it| it.is_tls()) else {
                continue;
            };
            let scope = self.sources.scope(&self.config.layers(), listener, protocol);
            let configs = scope.configs()?;
            if configs.get("ssl.client.auth").is_some_and(|it| it.eq_ignore_ascii_case("required")) {
                return ServerTls::load(scope.tls_settings(&configs)?, ListenerUse::Clients)
                    .map(Some)
                    .map_err(text);
            }
        }
        Ok(None)
    }

    /// Returns whether a node with the same configs would reject a listener's certificate for `host`. Stores that
    /// cannot be loaded are left to [`Self::load`]. Blocks.
    pub fn lacks_host(&self, listener: &str, host: &str) -> bool {
        let load = || {
            let protocol = self.config.security_protocol(listener).filter(|it| it.is_tls())?;
            let scope = self.sources.scope(&self.config.layers(), listener, protocol);
            ServerTls::load(scope.tls_settings(&scope.configs().ok()?).ok()?, ListenerUse::Clients).ok()
        };
        load().is_some_and(|tls| tls.lacks_host(host))
    }

    /// Returns the TLS config of the HTTP listeners that use HTTPS.
    pub fn https(&self) -> Option<Arc<ServerTls>> {
        self.https.get().cloned()
    }

    /// Returns the earliest expiry in each store, for each TLS listener that the node serves or connects to.
    pub fn expiries(&self) -> BTreeMap<String, Vec<Expiry>> {
        let listeners = self.listeners.lock().clone();
        let served = listeners.into_iter().filter_map(|(name, it)| Some((name, it.tls.as_ref()?.expiries())));
        let reached =
            self.to_controllers.tls().map(|tls| (self.to_controllers.listener().to_owned(), tls.expiries()));
        let https = self.https.get().map(|tls| (HTTP.to_owned(), tls.expiries()));
        reached.into_iter().chain(https).chain(served).collect()
    }

    /// Returns the listeners that take signed tokens, each with whether it can verify them now.
    pub fn usable_keys(&self) -> Vec<(String, bool)> {
        let listeners = self.listeners.lock().clone();
        listeners
            .into_iter()
            .filter_map(|(name, it)| Some((name, it.sasl.as_ref()?.has_usable_keys()?)))
            .collect()
    }

    /// Returns the listeners of the broker that take tokens, each with its rules.
    pub fn token_rules(&self) -> Vec<(String, TokenRules)> {
        let listeners = self.listeners.lock().clone().into_iter();
        let listeners = listeners.filter(|(name, _)| !self.config.is_controller_listener(name));
        listeners.filter_map(|(name, it)| Some((name, it.sasl.as_ref()?.token_rules()?))).collect()
    }

    /// Keeps the stores for a broker's connections to the controllers current, and with them their expiry, while those
    /// connections stay open. Listeners watch their own stores.
    pub fn watch_outbound_stores(&self) {
        let Some(tls) = self.to_controllers.tls().filter(|_| !self.config.roles.controller) else { return };
        let tls = Arc::downgrade(&tls);
        tokio::spawn(async move {
            while let Some(tls) = tls.upgrade() {
                let _ = loops::run_long(move || tls.reload_if_changed()).await;
                tokio::time::sleep(OUTBOUND_CHECK_INTERVAL).await;
            }
        });
    }

    /// Returns the network for connections to the inter-broker listeners of other brokers.
    pub fn to_brokers(&self) -> Arc<RpcNetwork> {
        self.to_brokers.network()
    }

    /// Returns the network for connections to controllers.
    pub fn to_controllers(&self) -> Arc<RpcNetwork> {
        self.to_controllers.network()
    }

    /// Returns what a listener requires of its peers, or `None` for PLAINTEXT.
    ///
    /// # Panics
    /// Panics if a secured listener has not been loaded, so that it can never be served as plaintext.
    pub fn of(&self, endpoint: &Endpoint) -> Option<Arc<ListenerSecurity>> {
        let is_secured = endpoint.protocol != SecurityProtocol::Plaintext;
        is_secured
            .then(|| self.loaded(endpoint).expect("invariant: a listener is loaded before it is served"))
    }

    /// Returns the trust store of an open listener with TLS, for the clients of hosted services.
    pub fn trust_of(&self, endpoint: &Endpoint) -> Option<TrustSource> {
        self.loaded(endpoint)?.tls.as_ref().map(ServerTls::trust_source)
    }

    fn loaded(&self, endpoint: &Endpoint) -> Option<Arc<ListenerSecurity>> {
        self.listeners.lock().get(&endpoint.listener).filter(|it| it.protocol == endpoint.protocol).cloned()
    }

    /// Sets the SCRAM users that may log in until the node has metadata.
    pub fn set_stored_users(&self, users: StoredUsers) {
        self.stored_users.get_or_init(|| users);
    }

    /// Returns whether this node logs in to other nodes with the password of `user`.
    pub fn is_own_user(&self, user: &str) -> bool {
        let logins = [&self.to_brokers, &self.to_controllers].map(|it| it.network().security().sasl);
        logins.into_iter().flatten().any(|it| it.is_password_of(user))
    }

    /// Returns the SCRAM users and delegation tokens that may log in while `image` is the node's metadata.
    pub fn users(&self, image: Arc<MetadataImage>) -> Users<'_> {
        Users::new(image, self.stored_users.get())
    }

    /// Loads a broker listener with its dynamic configs, before it is opened. Blocks. If only its dynamic key store or
    /// trust store is unusable, this logs an error and uses the stores of the file.
    pub fn open_dynamic(&self, endpoint: &Endpoint, layers: &Layers) -> Result<(), String> {
        let Err(cause) = self.open(endpoint, layers) else { return Ok(()) };
        let prefix = listener_prefix(&endpoint.listener);
        let mut fallback = layers.clone();
        for name in layers.dynamic_broker.keys() {
            if name.strip_prefix(&prefix).is_some_and(is_store_config) {
                fallback.dynamic_broker.remove(name);
            }
        }
        if fallback.dynamic_broker == layers.dynamic_broker || self.open(endpoint, &fallback).is_err() {
            self.close(&endpoint.listener);
            return Err(cause);
        }
        error!(listener = %endpoint.listener, "using the stores of the properties file, not the dynamic ones: {cause}");
        Ok(())
    }

    /// Loads a listener unless it is loaded with the same configs, and the outbound side of the inter-broker listener.
    fn open(&self, endpoint: &Endpoint, layers: &Layers) -> Result<(), String> {
        if endpoint.protocol == SecurityProtocol::Plaintext {
            self.close(&endpoint.listener);
        } else {
            let scope = self.sources.scope(layers, &endpoint.listener, endpoint.protocol);
            let configs = scope.configs()?;
            if self.loaded(endpoint).is_none_or(|loaded| loaded.configs != configs) {
                let loaded = Arc::new(ListenerSecurity::load(&scope, configs, self.usage(endpoint))?);
                self.listeners.lock().insert(endpoint.listener.clone(), loaded);
            }
        }
        match self.usage(endpoint) {
            ListenerUse::InterBroker => self.to_brokers.load(endpoint.protocol, layers, &self.sources),
            ListenerUse::Clients => Ok(()),
        }
    }

    fn usage(&self, endpoint: &Endpoint) -> ListenerUse {
        match self.config.roles.broker && endpoint.listener == self.config.inter_broker_listener {
            true => ListenerUse::InterBroker,
            false => ListenerUse::Clients,
        }
    }

    /// Forgets a listener that has been closed.
    pub fn close(&self, listener: &str) {
        self.listeners.lock().remove(listener);
    }

    /// Reads all key stores and trust stores again, as `layers` name them, for later connections. Blocks.
    pub fn reload_stores(&self, layers: &Layers) {
        let listeners = self.listeners.lock().clone();
        let mut failed = Vec::new();
        for (name, listener) in &listeners {
            let scope = self.sources.scope(layers, name, listener.protocol);
            let reloaded = scope.configs().and_then(|configs| {
                if listener.configs.with_stores_of(&configs) != configs {
                    warn!(
                        listener = %name,
                        "of the changed security configs only the stores apply now; a broker listener reads the others \
                         when it is next opened"
                    );
                }
                listener.update_stores(&scope)
            });
            if let Err(cause) = reloaded {
                error!(listener = %name, "keeping the previous key store and trust store: {cause}");
                failed.push(name.as_str());
            }
        }
        for outbound in [&self.to_brokers, &self.to_controllers] {
            let listener = outbound.listener();
            if !failed.contains(&listener)
                && let Err(cause) = outbound.update_stores(layers, &self.sources)
            {
                error!(%listener, "keeping the previous stores for outbound connections: {cause}");
            }
        }
    }

    /// Validates `after`, the dynamic configs of `target` after a request that names the configs `named`. Loads the
    /// stores and the listeners that would change, without using them. Blocks.
    ///
    /// # Errors
    /// Returns the text for an INVALID_REQUEST error.
    pub fn check_change(
        &self,
        now: &Layers,
        target: BrokerTarget,
        after: &ConfigMap,
        named: &[&str],
    ) -> Result<(), String> {
        let is_open = |it: &Endpoint| it.protocol == SecurityProtocol::Plaintext || self.loaded(it).is_some();
        let next = check_broker_change(&self.config, now, target, after, &is_open)?;
        let old = with_dynamic_listeners(&self.config, now).0;
        for endpoint in with_dynamic_listeners(&self.config, &next).0.listeners {
            if endpoint.protocol == SecurityProtocol::Plaintext {
                continue;
            }
            let name = &endpoint.listener;
            let scope = self.sources.scope(&next, name, endpoint.protocol);
            let (before, configs) =
                (self.sources.scope(now, name, endpoint.protocol).configs(), scope.configs());
            let prefix = listener_prefix(name);
            let names_store = named.iter().any(|it| it.strip_prefix(&prefix).is_some_and(is_store_config));
            let is_added =
                !old.listeners.iter().any(|it| it.listener == *name && it.protocol == endpoint.protocol);
            match self.loaded(&endpoint) {
                // Setting the same path again reloads the store, so it is validated too.
                Some(open) if names_store || before != configs => {
                    open.validate_login(&scope).map_err(|cause| format!("listener {name}: {cause}"))?;
                    configs.clone().and_then(|_| open.validate_stores(&scope)).map_err(|cause| {
                        invalid_dynamic(&format!(
                            "Validation of dynamic config update of SSLFactory failed: {cause}"
                        ))
                    })?;
                    // The other configs take effect at the next start, where a failure would close the listener.
                    if before.ok().zip(configs.ok()).is_none_or(|(old, new)| old.with_stores_of(&new) != new)
                    {
                        self.try_opening(&endpoint, &next)?;
                    }
                }
                None if is_added || before != configs => self.try_opening(&endpoint, &next)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Does what [`Self::open`] does, and keeps nothing.
    fn try_opening(&self, endpoint: &Endpoint, layers: &Layers) -> Result<(), String> {
        let (name, usage) = (&endpoint.listener, self.usage(endpoint));
        let scope = self.sources.scope(layers, name, endpoint.protocol);
        let served = scope.configs().and_then(|configs| ListenerSecurity::load(&scope, configs, usage));
        let reached = || match usage {
            ListenerUse::InterBroker => Outbound::new(Peer::Broker, name, &self.machine).load(
                endpoint.protocol,
                layers,
                &self.sources,
            ),
            ListenerUse::Clients => Ok(()),
        };
        served.and_then(|_| reached()).map_err(|cause| format!("listener {name}: {cause}"))
    }
}
