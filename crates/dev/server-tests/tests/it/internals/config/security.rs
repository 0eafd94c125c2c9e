use ottla_auth::SecurityProtocol::{SaslSsl, Ssl};
use ottla_metadata::broker_key;
use ottla_metadata::configs::{ConfigMap, Layers};
use ottla_server::config::security::ListenerConfigs;
use ottla_server::config::{Properties, Property};

fn map(text: &str) -> ConfigMap {
    let properties = Properties::parse("f", text).unwrap();
    let entry =
        |it: &Property| (std::sync::Arc::<str>::from(&*it.name), std::sync::Arc::<str>::from(&*it.value));
    properties.iter().map(entry).collect()
}

#[test]
fn listener_prefix_overrides_every_layer_and_mechanism_prefix_needs_it() {
    let layers = Layers {
        static_broker: map(
            "listener.name.a.b.ssl.protocol=TLSv1.2 \nssl.key.password=shared\nplain.sasl.jaas.config=x\n\
             listener.name.a.b.scram-sha-256.connections.max.reauth.ms=7\nlistener.name.a.b.ssl.ca.location=x\n\
             listener.name.a.b.ssl.keystore.location=old\nlistener.name.c.ssl.key.password=other",
        ),
        dynamic_broker: map("ssl.protocol=TLSv1.3\nlistener.name.a.b.ssl.keystore.location=new"),
        ..Layers::default()
    };
    let configs = ListenerConfigs::new(&layers, "A.B", Ssl).unwrap();
    let values: Vec<_> = configs.0.iter().map(|(name, value)| format!("{name}={}", value.expose())).collect();
    let expected = [
        "scram-sha-256.connections.max.reauth.ms=7",
        "ssl.key.password=shared",
        "ssl.keystore.location=new",
        "ssl.protocol=TLSv1.2",
    ];
    assert_eq!(values, expected);
    assert_eq!(configs.value(broker_key!("connections.max.reauth.ms")), Some(0));
    assert_eq!(configs.get("plain.connections.max.reauth.ms"), None);
    assert!(!format!("{configs:?}").contains("shared"));
}

#[test]
fn client_auth_applies_to_sasl_ssl_only_with_the_listener_prefix() {
    let static_broker = map("ssl.client.auth=required\nlistener.name.own.ssl.client.auth=requested");
    let layers = Layers { static_broker, ..Layers::default() };
    let of = |listener, protocol| {
        ListenerConfigs::new(&layers, listener, protocol).unwrap().get("ssl.client.auth")
    };
    assert_eq!(of("OTHER", Ssl).as_deref(), Some("required"));
    assert_eq!(of("OTHER", SaslSsl), None);
    assert_eq!(of("OWN", SaslSsl).as_deref(), Some("requested"));
}

#[test]
fn providers_resolve_only_the_passwords_among_dynamic_configs() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("word"), "from-provider").unwrap();
    let reference = format!("${{dir:{}:word}}", dir.path().display());
    let layers = Layers {
        static_broker: map("config.providers=dir\n\
             config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider"),
        dynamic_broker: map(&format!(
            "listener.name.a.ssl.key.password={reference}\nlistener.name.a.ssl.keystore.location={reference}"
        )),
        ..Layers::default()
    };
    let configs = ListenerConfigs::new(&layers, "A", Ssl).unwrap();
    assert_eq!(configs.get("ssl.key.password").as_deref(), Some("from-provider"));
    assert_eq!(configs.get("ssl.keystore.location"), Some(reference));
}
