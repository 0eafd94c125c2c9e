//! The console on a node's HTTP listener. It connects to one of the node's Kafka listeners like any other client.
//!
//! It takes the listener's trust store, and never a key store or a SASL config of the node. By default it uses the
//! most protected listener, so that it cannot become a way around a login through an internal plaintext listener.

use std::net::{Ipv4Addr, SocketAddr};

use ottla_auth::SecurityProtocol;
use ottla_client::ClientConfig;
use ottla_console::{ConsoleConfig, Identity, MECHANISMS, Mode};
use ottla_http::Handler;
use ottla_server::config::security::ListenerConfigs;
use ottla_server::config::{Endpoint, ServerConfig};
use ottla_server::node::RunningNode;
use tracing::{info, warn};

use super::{host_name, warn_of_exposure};

const LISTENER: &str = "http.console.listener";

/// The configs of a listener with which a client verifies it. None is a credential.
const TRUST_CONFIGS: [&str; 6] = [
    "ssl.crl.location",
    "ssl.truststore.type",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.certificates",
    "ssl.endpoint.identification.algorithm",
];

/// Serves the console at `/`, if the node is a broker with an HTTP listener.
pub fn mount(node: &RunningNode) {
    let config = &node.node.broker().context.config;
    let Some(http) = node.http.as_ref().filter(|_| config.roles.broker) else { return };
    match configure(config, &node.addresses, http.address()) {
        Ok(None) => {}
        Ok(Some(console)) => {
            let console = ConsoleConfig { is_https: http.is_https(), ..console };
            info!("the console is at {}", http.url());
            warn_of_exposure(&console);
            http.mount(Handler::of_service(ottla_console::router(console)));
        }
        Err(reason) => warn!("the console is off: {reason}"),
    }
}

/// Returns the console's configuration, or `None` if it is off. `bound` has the addresses of the Kafka listeners.
fn configure(
    config: &ServerConfig,
    bound: &[(String, SocketAddr)],
    http: SocketAddr,
) -> Result<Option<ConsoleConfig>, String> {
    let mode = match config.console.mode.as_str() {
        "auto" => Mode::Auto,
        "read-write" => Mode::ReadWrite,
        "read-only" => Mode::ReadOnly,
        _ => return Ok(None),
    };
    let endpoint = choose(config, config.console.listener.as_deref().unwrap_or_default())?;
    let own = ListenerConfigs::new(&config.layers(), &endpoint.listener, endpoint.protocol)?;
    let identity = identity(endpoint, &own)?;
    let address = bound.iter().find(|(name, _)| *name == endpoint.listener);
    let (_, address) = address.ok_or_else(|| format!("the listener {} is not open", endpoint.listener))?;
    let mut client =
        ClientConfig::builder(&bootstrap(config, endpoint, *address)).security_protocol(endpoint.protocol);
    for name in TRUST_CONFIGS.into_iter().filter(|_| endpoint.protocol.is_tls()) {
        client = own.get(name).into_iter().fold(client, |client, value| client.set(name, value));
    }
    let mut hosts = config.console.hosts.clone();
    hosts.extend(config.http.as_ref().and_then(|http| host_name(&http.address.host)));
    if !http.ip().is_loopback() {
        hosts.extend(
            config
                .advertised_listeners
                .iter()
                .filter_map(|endpoint| host_name(advertised_host(endpoint).as_str())),
        );
    }
    let client = client.build().map_err(|error| error.to_string())?;
    Ok(Some(ConsoleConfig { identity, mode, hosts, ..ConsoleConfig::new(client, http.ip()) }))
}

/// Returns the named listener, or else the one with the strongest protection.
fn choose<'a>(config: &'a ServerConfig, name: &str) -> Result<&'a Endpoint, String> {
    let rank = |endpoint: &&Endpoint| {
        let (protocol, is_internal) = (endpoint.protocol, endpoint.listener == config.inter_broker_listener);
        // A secured inter-broker listener may know only the nodes. Among plaintext listeners it is the one whose
        // advertised addresses a node is certain to reach.
        let is_preferred = is_internal == (protocol == SecurityProtocol::Plaintext);
        std::cmp::Reverse((protocol.is_sasl(), protocol.is_tls(), is_preferred))
    };
    let named =
        config.broker_listeners().filter(|it| name.is_empty() || it.listener.eq_ignore_ascii_case(name));
    named.min_by_key(rank).ok_or_else(|| format!("{LISTENER}={name} is not a broker listener of this node"))
}

fn identity(endpoint: &Endpoint, own: &ListenerConfigs) -> Result<Identity, String> {
    let (listener, advice) =
        (&endpoint.listener, format!("set {LISTENER}, or run `ottla console` with credentials"));
    if endpoint.protocol.is_tls()
        && own.get("ssl.client.auth").is_some_and(|it| it.eq_ignore_ascii_case("required"))
    {
        return Err(format!("the listener {listener} requires a client certificate; {advice}"));
    }
    if !endpoint.protocol.is_sasl() {
        return Ok(Identity::Shared);
    }
    let enabled = own.get("sasl.enabled.mechanisms").unwrap_or_default();
    let offered: Vec<_> =
        MECHANISMS.into_iter().filter(|name| enabled.split(',').any(|it| it.trim() == *name)).collect();
    match offered.is_empty() {
        true => Err(format!("the listener {listener} enables none of {}; {advice}", MECHANISMS.join(", "))),
        false => Ok(Identity::Login(offered)),
    }
}

fn advertised_host(endpoint: &Endpoint) -> String {
    if endpoint.is_wildcard() { ottla_server::quorum::host_name() } else { endpoint.host.clone() }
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

#[cfg(test)]
mod tests {
    use ottla_client::config::SETTINGS;

    use super::*;

    /// Configures the console of a node with the listeners INNER, which is the inter-broker one, and OUTER.
    fn console(
        inner: &str,
        outer: &str,
        http: &str,
        extra: &[&str],
    ) -> Result<Option<ConsoleConfig>, String> {
        let mut overrides = vec![
            "listeners=INNER://127.0.0.1:1,OUTER://127.0.0.1:2,CONTROLLER://127.0.0.1:9093".to_owned(),
            "advertised.listeners=INNER://inner.test:1,OUTER://outer.test:12".to_owned(),
            format!("listener.security.protocol.map=INNER:{inner},OUTER:{outer},CONTROLLER:PLAINTEXT"),
        ];
        let secrets = [
            "inter.broker.listener.name=INNER",
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512",
            "sasl.mechanism.inter.broker.protocol=PLAIN",
            "ssl.keystore.location=/node.jks",
            "ssl.keystore.password=secret",
            "ssl.truststore.location=/trust.jks",
        ];
        overrides.extend(secrets.iter().chain(extra).map(|line| (*line).to_owned()));
        let (config, _) = ottla_server::config::load(None, &overrides).unwrap();
        let bound = [("INNER", 1), ("OUTER", 2)].map(|(name, port)| (name.to_owned(), ([0; 4], port).into()));
        configure(&config, &bound, http.parse().unwrap())
    }

    #[test]
    fn console_logs_in_at_the_sasl_listener_and_has_no_credential_of_the_node() {
        let console = console("PLAINTEXT", "SASL_SSL", "0.0.0.0:9404", &[]).unwrap().unwrap();
        assert_eq!(console.identity, Identity::Login(vec!["SCRAM-SHA-512", "PLAIN"]));
        let names = SETTINGS.into_iter().flatten().map(|row| row.name);
        let set: Vec<_> = names.filter(|name| console.client.is_set(name)).collect();
        assert_eq!(set, ["bootstrap.servers", "security.protocol", "ssl.truststore.location"]);
        assert_eq!(console.client.text("bootstrap.servers"), "OUTER://outer.test:12");
        assert!(!console.is_read_only() && console.hosts.contains(&"outer.test".to_owned()));
    }

    #[test]
    fn console_is_off_rather_than_bypassing_client_certificates_or_kerberos() {
        let error = console("PLAINTEXT", "SSL", "127.0.0.1:1", &["ssl.client.auth=required"]).unwrap_err();
        assert!(error.contains("OUTER requires a client certificate"), "{error}");
        let kerberos = ["listener.name.outer.sasl.enabled.mechanisms=GSSAPI"];
        assert!(
            console("PLAINTEXT", "SASL_PLAINTEXT", "127.0.0.1:1", &kerberos)
                .unwrap_err()
                .contains("enables none")
        );
        let named = |name: &str| console("PLAINTEXT", "SSL", "127.0.0.1:1", &[&format!("{LISTENER}={name}")]);
        assert!(named("CONTROLLER").unwrap_err().contains("not a broker listener"));
        assert_eq!(named("inner").unwrap().unwrap().client.text("bootstrap.servers"), "127.0.0.1:1");
    }

    #[test]
    fn console_without_login_is_read_only_beyond_loopback_unless_configured() {
        let is_read_only = |http, extra: &[&str]| {
            console("PLAINTEXT", "PLAINTEXT", http, extra).unwrap().map(|console| console.is_read_only())
        };
        assert_eq!(is_read_only("127.0.0.1:1", &[]), Some(false));
        assert_eq!(is_read_only("0.0.0.0:1", &[]), Some(true));
        assert_eq!(is_read_only("127.0.0.1:1", &["http.console.hosts=proxy.test"]), Some(true));
        assert_eq!(is_read_only("0.0.0.0:1", &["http.console.mode=read-write"]), Some(false));
        assert_eq!(is_read_only("127.0.0.1:1", &["http.console.mode=off"]), None);
    }
}
