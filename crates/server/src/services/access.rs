//! The client config of a hosted service, which connects to one of the node's Kafka listeners like any other client.
//!
//! The config for its users takes the listener's trust store, and never a key store or a SASL config of the node. By
//! default it uses the most protected listener, so that it cannot become a way around a login through an internal
//! plaintext listener. A caller's login goes to a listener that offers its mechanism, and a token to one that reads its
//! groups. Only a service's own work, such as reading its topic, uses the inter-broker credentials.

use std::net::{Ipv4Addr, SocketAddr};

use ottla_login::TokenRules;
use ottla_metadata::broker_key;
use ottla_metadata::configs::{Layers, split_listener_prefix};
use ottla_tls::TrustSource;

use crate::config::security::{ListenerConfigs, is_store_config};
use crate::config::{Endpoint, SecurityProtocol, ServerConfig};

pub const OAUTHBEARER: &str = "OAUTHBEARER";
/// The configs of a listener with which a client verifies it. None is a credential.
const TRUST_CONFIGS: [&str; 6] = [
    "ssl.crl.location",
    "ssl.truststore.type",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.certificates",
    "ssl.endpoint.identification.algorithm",
];

/// The listener that a service connects to.
#[derive(Clone, Debug)]
pub enum ListenerChoice {
    MostProtected,
    /// The listener `name`, which is the value of the config `key`.
    Configured {
        key: &'static str,
        name: String,
    },
}

/// The configs with which a service connects to one Kafka listener.
#[derive(Clone)]
pub struct ClientAccess {
    /// The client configs: `bootstrap.servers`, `security.protocol` and the trust store. A login is up to the service.
    pub configs: Vec<(&'static str, String)>,
    /// The listener that `bootstrap.servers` names.
    pub endpoint: Endpoint,
    /// Whether the node has opened the listener. If not, its other configs are unknown, and connections fail.
    pub is_open: bool,
    /// The trust store that the listener has at each moment, which a dynamic config may replace.
    pub trust: Option<TrustSource>,
    /// Whether the listener requires a client certificate.
    pub requires_certificate: bool,
    /// The listener's `sasl.enabled.mechanisms`.
    pub mechanisms: Vec<String>,
    /// The issuers and audiences whose tokens must not log in here, because another listener decides on them.
    pub excluded: Vec<(Option<String>, Vec<String>)>,
}

/// The listeners at which the callers of a service log in.
#[derive(Default)]
pub struct Logins {
    /// Each SASL mechanism, with the listener at which its users log in. OAUTHBEARER may appear several times, because
    /// each identity provider may have its own listener.
    pub listeners: Vec<(String, ClientAccess)>,
    /// The reason why no listener could be chosen for the OAuth tokens of an identity provider.
    pub refusal: Option<String>,
    /// Whether a SASL listener is not open. `listeners` may then lack the mechanisms of that listener.
    pub is_incomplete: bool,
}

impl Logins {
    /// Chooses an open listener for each SASL mechanism. `tokens` has the validation rules of each listener that
    /// accepts OAuth tokens.
    pub fn new(
        config: &ServerConfig,
        bound: &[(String, SocketAddr)],
        choice: &ListenerChoice,
        tokens: &[(String, TokenRules)],
    ) -> Self {
        let ranked = ranked(config, choice).unwrap_or_default();
        let usable = ranked.iter().filter_map(|it| ClientAccess::to(config, bound, it).ok());
        let usable = Vec::from_iter(
            usable.filter(|it| it.is_open && it.endpoint.protocol.is_sasl() && !it.requires_certificate),
        );
        let is_closed =
            |it: &Endpoint| it.protocol.is_sasl() && bound.iter().all(|(name, _)| *name != it.listener);
        let closed = Vec::from_iter(ranked.iter().filter(|it| is_closed(it)));
        let mut logins = Self { is_incomplete: !closed.is_empty(), ..Self::default() };
        for access in &usable {
            for mechanism in &access.mechanisms {
                let is_first = logins.listeners.iter().all(|(known, _)| known != mechanism);
                // The brokers' own password opens no service, unless their listener is the most protected one.
                let is_internal = access.endpoint.listener == config.inter_broker_listener
                    && access.endpoint.listener != ranked[0].listener;
                if is_first
                    && !is_internal
                    && (mechanism != OAUTHBEARER || matches!(choice, ListenerChoice::Configured { .. }))
                {
                    logins.listeners.push((mechanism.clone(), access.clone()));
                }
            }
        }
        if matches!(choice, ListenerChoice::MostProtected) {
            // The rules of a closed listener are unknown, and it may be the one that reads groups.
            let may_take_tokens = |it: &Endpoint| {
                let own = ListenerConfigs::new(&config.layers(), &it.listener, it.protocol).ok();
                let mechanisms = own.and_then(|it| it.value(broker_key!("sasl.enabled.mechanisms")));
                mechanisms.is_none_or(|all| all.iter().any(|it| it == OAUTHBEARER))
            };
            match closed.iter().find(|it| may_take_tokens(it)) {
                Some(closed) => {
                    logins.refusal = Some(format!("the listener {} is not open", closed.listener))
                }
                None => logins.add_tokens(&usable, ranked.first().map(|it| &*it.listener), tokens),
            }
        }
        logins
    }

    /// Adds the OAUTHBEARER listeners, so that each token can log in at no more than one of them.
    fn add_tokens(&mut self, usable: &[ClientAccess], first: Option<&str>, tokens: &[(String, TokenRules)]) {
        let rules_of = |it: &ClientAccess| tokens.iter().find(|(name, _)| *name == it.endpoint.listener);
        // Unsigned tokens would open a service that has asked for passwords to everyone.
        let offering = usable.iter().filter_map(|it| Some((it, rules_of(it)?)));
        let offering = Vec::from_iter(
            offering.filter(|(_, (name, rules))| rules.keys.is_some() || Some(&**name) == first),
        );
        let rank = |name: &str| offering.iter().position(|(_, it)| it.0 == name);
        // Whether a token that both listeners take must not log in at the second.
        let displaces = |(name, rules): &(String, TokenRules), (other, others): &(String, TokenRules)| {
            if rules.groups.is_some() && rules.groups != others.groups {
                // Two URLs may have the same keys.
                return rules
                    .issuer
                    .as_ref()
                    .zip(others.issuer.as_ref())
                    .is_none_or(|(own, other)| own == other);
            }
            let yields = rules.groups != others.groups
                && (rules.keys.is_none() || rules.user_rules == others.user_rules);
            rank(name).is_some() && rank(name) < rank(other) && rules.share_provider(others) && !yields
        };
        for (access, own @ (name, rules)) in &offering {
            let rivals = Vec::from_iter(tokens.iter().filter(|it| displaces(it, own)));
            let is_blocked = |it: &&&(String, TokenRules)| rank(&it.0).is_none() || displaces(own, it);
            if let Some((other, _)) =
                rivals.iter().filter(is_blocked).find(|it| !it.1.have_other_audiences(rules))
            {
                self.refusal.get_or_insert(format!(
                    "the listeners {name} and {other} read different groups or users from them; give both the same \
                     sasl.oauthbearer.groups.* configs"
                ));
            }
            let takes_all = |it: &TokenRules| {
                (it.issuer.is_none() || it.issuer == rules.issuer)
                    && (it.audiences.is_empty()
                        || !rules.audiences.is_empty()
                            && rules.audiences.iter().all(|own| it.audiences.contains(own)))
            };
            if !rivals.iter().any(|(_, it)| takes_all(it)) {
                let excluded =
                    rivals.iter().map(|(_, it)| (it.issuer.clone(), it.audiences.clone())).collect();
                self.listeners.push((OAUTHBEARER.to_owned(), ClientAccess { excluded, ..(*access).clone() }));
            }
        }
    }
}

/// Returns the node's configs with the `listeners` that its broker has opened or failed to open, and with their dynamic
/// configs except for the stores. It lacks an added listener that is not advertised, which no client can use.
pub fn as_opened(config: &ServerConfig, layers: &Layers, listeners: &[Endpoint]) -> ServerConfig {
    let mut opened = config.clone();
    for (name, value) in &layers.dynamic_broker {
        if !is_store_config(split_listener_prefix(name).1) {
            opened.static_broker.insert(name.clone(), value.clone());
        }
    }
    let advertises_all = !config.static_broker.contains_key(broker_key!("advertised.listeners").name());
    let is_usable =
        |it: &&Endpoint| advertises_all || config.listeners.iter().any(|own| own.listener == it.listener);
    opened.listeners =
        config.controller_listeners().chain(listeners.iter().filter(is_usable)).cloned().collect();
    opened
}

impl ClientAccess {
    /// Returns the access to the chosen listener, or why the node has none. `bound` has the addresses of the Kafka
    /// listeners.
    pub fn new(
        config: &ServerConfig,
        bound: &[(String, SocketAddr)],
        choice: &ListenerChoice,
    ) -> Result<Self, String> {
        Self::to(config, bound, ranked(config, choice)?.first().ok_or("this node has no broker listener")?)
    }

    /// Returns whether a client without credentials can connect.
    pub fn admits_anonymous(&self) -> bool {
        self.is_open && !self.requires_certificate && !self.endpoint.protocol.is_sasl()
    }

    fn to(
        config: &ServerConfig,
        bound: &[(String, SocketAddr)],
        endpoint: &Endpoint,
    ) -> Result<Self, String> {
        let Endpoint { listener, protocol, port, .. } = endpoint;
        let address = bound.iter().find(|(name, _)| name == listener).map(|(_, address)| *address);
        let bootstrap = bootstrap(config, endpoint, address.unwrap_or((Ipv4Addr::UNSPECIFIED, *port).into()));
        let mut access = Self {
            configs: vec![
                ("bootstrap.servers", bootstrap),
                ("security.protocol", protocol.name().to_owned()),
            ],
            endpoint: endpoint.clone(),
            is_open: address.is_some(),
            trust: None,
            requires_certificate: false,
            mechanisms: Vec::new(),
            excluded: Vec::new(),
        };
        if access.is_open {
            let own = ListenerConfigs::new(&config.layers(), listener, *protocol)?;
            let tls = |name| own.get(name).filter(|_| protocol.is_tls());
            access.configs.extend(TRUST_CONFIGS.into_iter().filter_map(|name| Some((name, tls(name)?))));
            access.requires_certificate = tls(broker_key!("ssl.client.auth").name())
                .is_some_and(|it| it.eq_ignore_ascii_case("required"));
            access.mechanisms = own.value(broker_key!("sasl.enabled.mechanisms")).unwrap_or_default();
        }
        Ok(access)
    }
}

/// A service's way to the cluster, or to a mirror's source, as the broker itself.
#[derive(Clone, Debug)]
pub struct NodeAccess {
    /// This broker's inter-broker listener, or the source's brokers.
    pub bootstrap_servers: String,
    /// The TLS settings and the login of the connections to other brokers, for `ClientConfig::with_loaded_security`.
    pub security: ottla_rpc::Security,
}

impl NodeAccess {
    pub(super) fn new(
        config: &ServerConfig,
        bound: &[(String, SocketAddr)],
        security: ottla_rpc::Security,
    ) -> Result<Self, String> {
        let name = &config.inter_broker_listener;
        let endpoint = config.broker_listeners().find(|it| it.listener == *name);
        let found = endpoint.zip(bound.iter().find(|(listener, _)| listener == name));
        let (endpoint, (_, address)) = found.ok_or_else(|| format!("the listener {name} is not open"))?;
        Ok(Self { bootstrap_servers: bootstrap(config, endpoint, *address), security })
    }
}

/// Returns the listeners that a service may use, the most protected first.
fn ranked<'a>(config: &'a ServerConfig, choice: &ListenerChoice) -> Result<Vec<&'a Endpoint>, String> {
    if let ListenerChoice::Configured { key, name } = choice {
        let named = config.broker_listeners().find(|it| it.listener.eq_ignore_ascii_case(name));
        return named
            .map(|it| vec![it])
            .ok_or_else(|| format!("{key}={name} is not a broker listener of this node"));
    }
    let rank = |endpoint: &&Endpoint| {
        let (protocol, is_internal) = (endpoint.protocol, endpoint.listener == config.inter_broker_listener);
        // A secured inter-broker listener may know only the nodes. Among plaintext listeners it is the one whose
        // advertised addresses a node is certain to reach.
        let is_preferred = is_internal == (protocol == SecurityProtocol::Plaintext);
        std::cmp::Reverse((protocol.is_sasl(), protocol.is_tls(), is_preferred))
    };
    let mut all = Vec::from_iter(config.broker_listeners());
    all.sort_by_key(rank);
    Ok(all)
}

/// Returns the host under which clients reach an advertised endpoint.
pub fn advertised_host(endpoint: &Endpoint) -> String {
    if endpoint.is_wildcard() { crate::quorum::host_name() } else { endpoint.host.clone() }
}

/// Returns the bound address, or with TLS the advertised one, for which the certificate is valid.
fn bootstrap(config: &ServerConfig, endpoint: &Endpoint, mut bound: SocketAddr) -> String {
    if !endpoint.protocol.is_tls() {
        if bound.ip().is_unspecified() {
            bound.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        return bound.to_string();
    }
    let advertised =
        config.advertised_listeners.iter().find(|it| it.listener == endpoint.listener).unwrap_or(endpoint);
    let port = if advertised.port == 0 { bound.port() } else { advertised.port };
    Endpoint { host: advertised_host(advertised), port, ..advertised.clone() }.to_string()
}
