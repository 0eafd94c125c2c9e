use ottla_admin::configs::redact_node;
use ottla_client::admin::ConfigEntry;

/// Returns the names that keep their values, of static configs that a broker has not marked as sensitive.
fn shown(configs: &[(&str, &str)], metrics: Option<&str>) -> Vec<String> {
    let entry = |(name, value): &(&str, &str)| ConfigEntry {
        name: (*name).into(),
        value: Some((*value).into()),
        source: "STATIC_BROKER_CONFIG",
        read_only: true,
        sensitive: false,
        synonyms: Vec::new(),
    };
    let mut entries: Vec<_> = configs.iter().map(entry).collect();
    redact_node(&mut entries, metrics);
    entries.into_iter().filter(|it| it.value.is_some()).map(|it| it.name).collect()
}

#[test]
fn secrets_are_hidden_although_the_broker_shows_them() {
    let configs = [
        ("controller.quorum.voters", "1@a:9093"),
        ("sasl.oauthbearer.jwks.endpoint.url", "https://a/keys"),
        ("listener.name.a.sasl.oauthbearer.token.endpoint.url", "https://a/token?key=b"),
        ("telemetry.otlp.endpoint", "a:b@c:4318"),
        ("listener.name.a.plain.sasl.jaas.config", "a"),
        ("mirrors.a.bootstrap.servers", "a:9092"),
    ];
    assert_eq!(shown(&configs, None), ["controller.quorum.voters", "sasl.oauthbearer.jwks.endpoint.url"]);
}

#[test]
fn all_static_text_is_hidden_unless_the_node_names_the_provided_configs() {
    let configs = [("config.providers", "env"), ("broker.rack", "a"), ("num.partitions", "3")];
    assert_eq!(shown(&configs, None), ["num.partitions"]);
    let page = "ottla_config_provided{config=\"broker.rack\"} 1\n";
    assert_eq!(shown(&configs, Some(page)), ["config.providers", "num.partitions"]);
}
