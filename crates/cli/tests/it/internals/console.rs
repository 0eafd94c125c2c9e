//! The config of a node's console.

use ottla::internals::{LISTENER, configure, listener, mode};
use ottla_client::config::SETTINGS;
use ottla_console::{ConsoleConfig, Identity};
use ottla_server::services::{ClientAccess, Logins};

/// Configures the console of a node with the listeners INNER, which is the inter-broker one, and OUTER.
fn console(inner: &str, outer: &str, http: &str, extra: &[&str]) -> Result<Option<ConsoleConfig>, String> {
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
    let access = ClientAccess::new(&config, &bound, &listener(&config))?;
    let logins = Logins::new(&config, &bound, &listener(&config), &[]);
    mode(&config).map(|mode| configure(&config, mode, (access, &logins), http.parse().unwrap())).transpose()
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
