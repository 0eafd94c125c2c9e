//! The preflight's verdicts on the configs of a broker.

use ottla::internals::{FUTURE_LIMIT, Releases, Report, judge_configs};
use ottla_client::admin::ConfigEntry;
use ottla_metadata::features::MetadataVersion;
use ottla_model::NodeId;

const BASE: &str = "node.id=1 process.roles=broker,controller controller.listener.names=C \
    controller.quorum.voters=1@a:2 listeners=B://a:1,C://a:2 inter.broker.listener.name=B \
    listener.security.protocol.map=B:SASL_SSL,C:SSL sasl.enabled.mechanisms=PLAIN ssl.keystore.location=/absent \
    sasl.mechanism.inter.broker.protocol=PLAIN ssl.keystore.password listener.name.b.plain.sasl.jaas.config";

/// Judges configs that are separated by spaces. One without a value is hidden, and one with `+` is dynamic.
fn report(release: &str, extra: &str) -> String {
    let entry = |word: &str| {
        let source = if word.starts_with('+') { "DYNAMIC_BROKER_CONFIG" } else { "STATIC_BROKER_CONFIG" };
        let mut parts = word.trim_start_matches('+').splitn(2, '=').map(String::from);
        let (name, value) = (parts.next().unwrap(), parts.next());
        let synonyms = vec![(source, name.clone(), value.clone())];
        ConfigEntry { name, sensitive: value.is_none(), value, source, read_only: true, synonyms }
    };
    let entries: Vec<_> = BASE.split_whitespace().chain(extra.split_whitespace()).map(entry).collect();
    let brokers = [(NodeId(1), MetadataVersion::from_name(release).unwrap())].into();
    let mut report = Report::default();
    judge_configs(NodeId(1), &entries, &Releases { brokers, ..Releases::default() }, &mut report);
    report.to_string()
}

#[test]
fn plugins_and_removed_features_are_blockers_that_name_their_config() {
    for (release, config) in [
        ("4.2", "authorizer.class.name=com.example.A"),
        ("4.2", "create.topic.policy.class.name=com.example.A"),
        ("4.2", "listener.name.b.plain.sasl.server.callback.handler.class=com.example.A"),
        ("4.2", "ssl.engine.factory.class=com.example.A"),
        ("4.2", "+principal.builder.class=com.example.A"),
        ("4.2", "sasl.enabled.mechanisms=PLAIN,OTHER"),
        ("4.2", "remote.log.storage.manager.class.name=com.example.A remote.log.storage.system.enable=true"),
        ("4.1", "group.share.enable=true"),
        ("4.0", "group.coordinator.rebalance.protocols=classic,share"),
        ("3.9", "group.coordinator.rebalance.protocols=classic,consumer"),
        ("3.9", "zookeeper.metadata.migration.enable=true"),
        ("3.9", "delegation.token.master.key"),
        ("3.9", "log.segment.bytes=1000"),
    ] {
        let (text, name) =
            (report(release, config), config.trim_start_matches('+').split('=').next().unwrap());
        assert!(
            text.lines().any(|it| it.starts_with("blocker: broker 1: ") && it.contains(name)),
            "{config}: {text}"
        );
    }
}

#[test]
fn token_config_that_a_start_rejects_is_a_blocker() {
    let oauth = "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER listener.name.b.oauthbearer.sasl.jaas.config \
        sasl.oauthbearer.jwks.endpoint.url=file:/absent sasl.oauthbearer.expected.audience=a \
        listener.name.b.oauthbearer.sasl.server.callback.handler.class=\
        org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler";
    let text = report("4.3", oauth);
    assert!(text.lines().any(|it| it.starts_with("blocker") && it.contains("expected.issuer")), "{text}");
    let text = report("4.3", &format!("{oauth} sasl.oauthbearer.expected.issuer=i"));
    assert!(text.contains("(blockers: 0"), "{text}");
}

#[test]
fn hidden_values_are_unchecked_and_ignored_configs_are_warnings() {
    let tier = "remote.log.storage.system.enable=true rsm.config.storage.backend.class \
        remote.log.storage.manager.class.name=io.aiven.kafka.tieredstorage.RemoteStorageManager";
    for (release, configs, expected) in [
        (
            "4.0",
            "group.coordinator.rebalance.protocols=classic,consumer",
            "(blockers: 0, warnings: 0, unchecked: 0)",
        ),
        ("4.0", tier, "unchecked: broker 1: the rules that depend on rsm.config.storage.backend.class"),
        ("4.0", "+listener.name.b.ssl.key.password", "unchecked: broker 1: the value of the dynamic config"),
        ("4.0", "+metric.reporters=a.CruiseControlMetricsReporter", "self-healing"),
        ("3.9", "+log.segment.bytes=1000", "warning: broker 1: a dynamic config is ignored"),
        ("3.9", "", FUTURE_LIMIT),
        ("4.0", "+topic.policies.prod.delete", "ottla topics check"),
        (
            "4.0",
            "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER listener.name.b.oauthbearer.sasl.jaas.config \
             principal.builder.class=io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder \
             listener.name.b.oauthbearer.sasl.server.callback.handler.class=\
             io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler",
            "(blockers: 0",
        ),
    ] {
        let text = report(release, configs);
        assert!(text.contains(expected) && text.contains("\nready"), "{configs}: {text}");
    }
}
