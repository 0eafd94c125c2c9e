//! The client config of a hosted service, which connects to one of the node's Kafka listeners like any other client.
//!
//! The config for its users takes the listener's trust store, and never a key store or a SASL config of the node. By
//! default it uses the most protected listener, so that it cannot become a way around a login through an internal
//! plaintext listener. A caller's login goes to a listener that offers its mechanism, and a token to one that reads its
//! groups. Only a service's own work, such as reading its topic, uses the inter-broker credentials.

use std::net::{Ipv4Addr, SocketAddr};

use ottla_login::TokenRules;
use ottla_metadata::broker_key;

use crate::config::security::ListenerConfigs;
use crate::config::{Endpoint, SecurityProtocol, ServerConfig};

const OAUTHBEARER: &str = "OAUTHBEARER";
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

/// A service's way to the cluster.
#[derive(Clone)]
pub struct ClientAccess {
    /// The client configs: `bootstrap.servers`, `security.protocol` and the trust store. A login is up to the service.
    pub configs: Vec<(&'static str, String)>,
    /// The listener that `bootstrap.servers` names.
    pub endpoint: Endpoint,
    /// Whether the listener requires a client certificate.
    pub requires_certificate: bool,
    /// The listener's `sasl.enabled.mechanisms`.
    pub mechanisms: Vec<String>,
    /// A token for one of these must not log in here, because another listener reads its groups.
    pub excluded_audiences: Vec<String>,
}

/// The listeners at which the callers of a service log in.
#[derive(Default)]
pub struct Logins {
    /// Each mechanism with its listener. Tokens have one for each identity provider.
    pub listeners: Vec<(String, ClientAccess)>,
    /// Why the tokens of a provider have none.
    pub refusal: Option<String>,
}

impl Logins {
    /// Chooses among the open listeners. `tokens` has the rules of all that take tokens.
    pub fn new(
        config: &ServerConfig,
        bound: &[(String, SocketAddr)],
        choice: &ListenerChoice,
        tokens: &[(String, TokenRules)],
    ) -> Self {
        let ranked = ranked(config, choice).unwrap_or_default();
        let usable = ranked.iter().filter_map(|it| ClientAccess::to(config, bound, it).ok());
        let usable =
            Vec::from_iter(usable.filter(|it| it.endpoint.protocol.is_sasl() && !it.requires_certificate));
        let mut logins = Self::default();
        for access in &usable {
            for mechanism in &access.mechanisms {
                let is_first = logins.listeners.iter().all(|(known, _)| known != mechanism);
                if is_first
                    && (mechanism != OAUTHBEARER || matches!(choice, ListenerChoice::Configured { .. }))
                {
                    logins.listeners.push((mechanism.clone(), access.clone()));
                }
            }
        }
        if matches!(choice, ListenerChoice::MostProtected) {
            logins.add_tokens(&usable, ranked.first().map(|it| &*it.listener), tokens);
        }
        logins
    }

    fn add_tokens(&mut self, usable: &[ClientAccess], first: Option<&str>, tokens: &[(String, TokenRules)]) {
        let rules_of =
            |it: &ClientAccess| Some(&tokens.iter().find(|(name, _)| *name == it.endpoint.listener)?.1);
        // Unsigned tokens would open a service that has asked for passwords to everyone.
        let offering = usable.iter().filter_map(|it| Some((it, rules_of(it)?)));
        let mut offering = Vec::from_iter(
            offering.filter(|(it, rules)| rules.keys.is_some() || Some(&*it.endpoint.listener) == first),
        );
        offering.sort_by_key(|(_, rules)| rules.groups.is_none());
        for (at, (access, rules)) in offering.iter().enumerate() {
            let is_alike = |it: &TokenRules| it.share_provider(rules) && !it.have_other_audiences(rules);
            if offering[..at].iter().any(|(_, earlier)| is_alike(earlier)) {
                continue;
            }
            let differs = |it: &TokenRules| {
                it.share_provider(rules) && it.groups.is_some() && it.groups != rules.groups
            };
            match tokens.iter().find(|(_, it)| differs(it) && is_alike(it)) {
                None => {
                    let others = tokens.iter().filter(|(_, it)| differs(it));
                    let excluded_audiences = others.flat_map(|(_, it)| it.audiences.clone()).collect();
                    self.listeners.push((
                        OAUTHBEARER.to_owned(),
                        ClientAccess { excluded_audiences, ..(*access).clone() },
                    ));
                }
                Some((other, _)) => {
                    self.refusal = Some(format!(
                        "the listeners {} and {other} read different groups from them; give both the same \
                         sasl.oauthbearer.groups.* configs",
                        access.endpoint.listener
                    ));
                }
            }
        }
    }
}

impl ClientAccess {
    /// Returns the access to a listener, or why there is none. `bound` has the addresses of the Kafka listeners.
    pub fn new(
        config: &ServerConfig,
        bound: &[(String, SocketAddr)],
        choice: &ListenerChoice,
    ) -> Result<Self, String> {
        Self::to(config, bound, ranked(config, choice)?.first().ok_or("this node has no broker listener")?)
    }

    fn to(
        config: &ServerConfig,
        bound: &[(String, SocketAddr)],
        endpoint: &Endpoint,
    ) -> Result<Self, String> {
        let Endpoint { listener, protocol, .. } = endpoint;
        let own = ListenerConfigs::new(&config.layers(), listener, *protocol)?;
        let address = bound.iter().find(|(name, _)| name == listener);
        let (_, address) = address.ok_or_else(|| format!("the listener {listener} is not open"))?;
        let mut configs = vec![
            ("bootstrap.servers", bootstrap(config, endpoint, *address)),
            ("security.protocol", protocol.name().to_owned()),
        ];
        let tls = |name| own.get(name).filter(|_| protocol.is_tls());
        configs.extend(TRUST_CONFIGS.into_iter().filter_map(|name| Some((name, tls(name)?))));
        let requires_certificate =
            tls(broker_key!("ssl.client.auth").name()).is_some_and(|it| it.eq_ignore_ascii_case("required"));
        let mechanisms = own.value(broker_key!("sasl.enabled.mechanisms")).unwrap_or_default();
        Ok(Self {
            configs,
            endpoint: endpoint.clone(),
            requires_certificate,
            mechanisms,
            excluded_audiences: Vec::new(),
        })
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
