//! Checks that every row of the config table is treated as its status says.

use ottla_metadata::configs::{ConfigDef, Support};
use ottla_metadata::{ConfigsImage, MetadataDelta, MetadataImage, configs};
use ottla_model::ConfigResourceType::{Broker, ClientMetrics, Group, Topic};
use ottla_model::{ConfigResourceType, NodeId};
use ottla_protocol::records::metadata::ConfigRecord;
use ottla_server::config::{DEFAULT_PROPERTIES, Properties, ignored_dynamic_configs, load};
use ottla_server::internals::READ_AT_START;

/// Returns a value with which the built-in properties stay valid: the current or default one if there is any.
fn harmless_value(def: &ConfigDef) -> String {
    let built_in = Properties::parse("f", DEFAULT_PROPERTIES).unwrap();
    let value = match def.name {
        "advertised.listeners" => "PLAINTEXT://localhost:9092",
        "broker.id" => "1",
        "early.start.listeners" | "inter.broker.listener.name" => "PLAINTEXT",
        "http.listener" | "rest.proxy.listener" | "schema.registry.listener" => "127.0.0.1:9404",
        "listener.security.protocol.map" => "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "remote.storage.cache.bytes" => "1048576",
        "replica.selector.class" => "org.apache.kafka.common.replica.RackAwareReplicaSelector",
        "telemetry.otlp.endpoint" => "http://127.0.0.1:4318",
        name => built_in.value(name).or(def.default).unwrap_or("1"),
    };
    value.to_owned()
}

fn warnings(overrides: &[&str]) -> Vec<String> {
    let overrides: Vec<String> = overrides.iter().map(|pair| (*pair).to_owned()).collect();
    load(None, &overrides).unwrap_or_else(|error| panic!("{overrides:?}: {error}")).1
}

#[test]
fn every_config_in_the_file_is_honoured_warned_about_or_rejected() {
    for def @ ConfigDef { name, .. } in configs::all_broker() {
        // These are valid only in combination, which the tests of `tiering` cover.
        if name.starts_with("remote.storage.") && *name != "remote.storage.cache.bytes"
            || *name == "remote.log.storage.manager.class.name"
        {
            continue;
        }
        let expected = match def.support {
            _ if name.starts_with(ottla_metadata::topic_policies::PREFIX) => {
                let error = load(None, &[format!("{name}=1")]).unwrap_err();
                assert!(error.to_string().contains("a topic policy is a dynamic config"), "{error}");
                continue;
            }
            Support::Honoured | Support::Partial(_) => vec![],
            Support::Ignored => vec![format!("--override: {name} is not supported and is ignored")],
            Support::JvmTuning => vec![format!("ignoring configs that only tune Apache Kafka's JVM: {name}")],
            Support::Rejected(reason) => {
                let error = load(None, &[format!("{name}=true")]).unwrap_err();
                assert_eq!(error.problems, [format!("--override: {name}=true: {reason}")]);
                continue;
            }
        };
        assert_eq!(warnings(&[&format!("{name}={}", harmless_value(def))]), expected);
    }
}

#[test]
fn jvm_tuning_shares_one_warning() {
    assert_eq!(
        warnings(&["background.threads=4", "group.coordinator.threads=1"]),
        ["ignoring configs that only tune Apache Kafka's JVM: background.threads, group.coordinator.threads"]
    );
}

#[test]
fn only_connection_limits_and_security_configs_are_honoured_per_listener() {
    let limits = [
        "listener.name.plaintext.max.connections=1",
        "listener.name.a.max.connection.creation.rate=1",
        "listener.name.a.ssl.client.auth=none",
        "listener.name.a.oauthbearer.sasl.oauthbearer.expected.issuer=i",
    ];
    assert_eq!(warnings(&limits), Vec::<String>::new());
    for name in ["listener.name.OTHER.max.connections", "listener.name.plaintext.max.connections.per.ip"] {
        let expected = format!("--override: {name} is not supported and is ignored");
        assert_eq!(warnings(&[&format!("{name}=1")]), [expected]);
    }
}

#[test]
fn unknown_selector_class_and_unknown_name_are_warned_about() {
    assert_eq!(
        warnings(&["\u{200b}node.id=1", "replica.selector.class=x.Nearest"]),
        [
            "--override: \\u{200b}node.id is not a known config and is ignored; did you mean node.id?",
            "replica.selector.class=x.Nearest cannot be loaded and is ignored; using the leader for all reads"
        ]
    );
}

/// Sets the config `name` on `resources`, and returns the warnings of node 1. Checks that they are not repeated.
fn dynamic_warnings(kind: ConfigResourceType, resources: &[&str], name: &str) -> Vec<String> {
    let empty = MetadataImage::default();
    let mut delta = MetadataDelta::new(&empty);
    for resource in resources {
        let record = ConfigRecord {
            resource_type: kind as i8,
            resource_name: (*resource).into(),
            name: name.into(),
            value: Some("secret".into()),
        };
        delta.replay(&record.into()).unwrap();
    }
    let after = delta.apply(empty.provenance).configs;
    let changed = delta.into_changes().configs;
    assert_eq!(ignored_dynamic_configs(NodeId(1), &changed, &after, &after), Vec::<String>::new());
    ignored_dynamic_configs(NodeId(1), &changed, &ConfigsImage::default(), &after)
}

#[test]
fn every_dynamic_config_without_effect_is_warned_about() {
    let rows = (configs::all_broker().map(|def| (Broker, "broker", def)))
        .chain(configs::all_topic().map(|def| (Topic, "topic", def)))
        .chain(configs::all_group().map(|def| (Group, "group", def)))
        .chain(configs::all_client_metrics().map(|def| (ClientMetrics, "client metrics subscription", def)));
    for (kind, word, ConfigDef { name, support, .. }) in rows {
        let is_ignored = match kind {
            Broker => !support.takes_effect() || READ_AT_START.contains(name),
            _ => support.is_ignored(),
        };
        let is_invalid = kind == Topic && configs::topic(name).unwrap().parse("secret").is_err();
        let why = is_ignored.then_some("is not supported").or(is_invalid.then_some("has an invalid value"));
        let warning = why.map(|why| format!("{word} 1: the dynamic config {name} {why} and is ignored"));
        assert_eq!(dynamic_warnings(kind, &["1"], name), Vec::from_iter(warning));
    }
}

#[test]
fn resources_share_a_warning_and_other_brokers_cause_none() {
    assert_eq!(
        dynamic_warnings(Group, &["a", "b", "c"], "streams.assignor.name"),
        ["group a and 2 more: the dynamic config streams.assignor.name is not supported and is ignored"]
    );
    assert_eq!(
        dynamic_warnings(Broker, &["", "2"], "plugin.token"),
        ["broker default: the dynamic config plugin.token is not supported and is ignored"]
    );
}

#[test]
fn share_assignor_other_than_simple_causes_a_warning() {
    let warnings_of = |assignor: &str| load(None, &[format!("group.share.assignors={assignor}")]).unwrap().1;
    assert!(warnings_of("simple").is_empty());
    assert_eq!(
        warnings_of("x.Own"),
        ["group.share.assignors: x.Own cannot be loaded and is ignored; using simple"]
    );
}
