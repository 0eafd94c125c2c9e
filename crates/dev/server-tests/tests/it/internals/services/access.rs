use std::net::Ipv4Addr;

use ottla_auth::sasl::oauthbearer::{ClaimPath, GroupsClaim};
use ottla_login::TokenRules;
use ottla_server::config::{Properties, ServerConfig};
use ottla_server::internals::{OAUTHBEARER, as_opened};
use ottla_server::services::{ClientAccess, ListenerChoice, Logins};

/// Returns the logins of a broker with the listeners APPS and STAFF for tokens, and INTERNAL for passwords.
fn logins(dynamic: &[(&str, &str)], tokens: &[(String, TokenRules)]) -> Vec<(String, String, Vec<String>)> {
    let mut properties = Properties::default();
    for (name, value) in [
        ("node.id", "1"),
        ("process.roles", "broker"),
        ("controller.quorum.voters", "2@127.0.0.1:4"),
        ("controller.listener.names", "CONTROLLER"),
        ("listeners", "INTERNAL://127.0.0.1:1,APPS://127.0.0.1:2,STAFF://127.0.0.1:3"),
        (
            "listener.security.protocol.map",
            "INTERNAL:SASL_PLAINTEXT,APPS:SASL_PLAINTEXT,STAFF:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        ),
        ("inter.broker.listener.name", "INTERNAL"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("sasl.enabled.mechanisms", OAUTHBEARER),
        ("listener.name.internal.sasl.enabled.mechanisms", "PLAIN"),
    ] {
        properties.set("test", name, value);
    }
    let config = ServerConfig::from_properties(&properties).unwrap().0;
    let mut layers = config.layers();
    for (name, value) in dynamic {
        layers.dynamic_broker.insert((*name).into(), (*value).into());
    }
    let bound =
        config.listeners.iter().map(|it| (it.listener.clone(), (Ipv4Addr::LOCALHOST, it.port).into()));
    let found = Logins::new(
        &as_opened(&config, &layers, &config.listeners),
        &Vec::from_iter(bound),
        &ListenerChoice::MostProtected,
        tokens,
    );
    let excluded = |it: ClientAccess| it.excluded.into_iter().filter_map(|it| it.0).collect();
    found.listeners.into_iter().map(|(it, at)| (it, at.endpoint.listener.clone(), excluded(at))).collect()
}

#[test]
fn passwords_go_to_a_dynamic_mechanism_and_not_to_the_brokers_listener() {
    assert_eq!(logins(&[], &[]), []);
    let dynamic = [("listener.name.staff.sasl.enabled.mechanisms", "SCRAM-SHA-256")];
    assert_eq!(logins(&dynamic, &[]), [("SCRAM-SHA-256".into(), "STAFF".into(), vec![])]);
}

#[test]
fn token_never_reaches_a_listener_without_groups_if_one_of_the_two_checks_no_issuer() {
    let apps = TokenRules { keys: Some("a".into()), ..TokenRules::default() };
    let groups = Some(GroupsClaim { path: ClaimPath::parse("groups").unwrap(), prefix: String::new() });
    let staff =
        TokenRules { issuer: Some("idp".into()), keys: Some("b".into()), groups, ..TokenRules::default() };
    let found = logins(&[], &[("APPS".into(), apps.clone()), ("STAFF".into(), staff.clone())]);
    assert_eq!(found[0], (OAUTHBEARER.into(), "APPS".into(), vec!["idp".to_owned()]));

    // The listener that reads groups takes the tokens of any issuer.
    let (apps, staff) =
        (TokenRules { issuer: Some("idp".into()), ..apps }, TokenRules { issuer: None, ..staff });
    let found = logins(&[], &[("APPS".into(), apps), ("STAFF".into(), staff)]);
    assert_eq!(found, [(OAUTHBEARER.into(), "STAFF".into(), vec![])]);
}
