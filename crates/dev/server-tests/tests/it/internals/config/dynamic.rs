use ottla_metadata::configs::{AlterOperation, BrokerTarget, ConfigMap, Layers};
use ottla_model::NodeId;
use ottla_server::config::dynamic::{apply_change, check_broker_change, overridden};

#[test]
fn config_in_the_file_is_reported_if_a_dynamic_one_has_another_value() {
    let mut layers = Layers::default();
    for (own, dynamic) in [
        (("min.insync.replicas", "1"), ("min.insync.replicas", "2")),
        (("log.retention.hours", "48"), ("log.retention.ms", "1000")),
        (("log.cleaner.min.cleanable.ratio", "0.50"), ("log.cleaner.min.cleanable.ratio", "0.5")),
    ] {
        layers.static_broker.insert(own.0.into(), own.1.into());
        layers.dynamic_default.insert(dynamic.0.into(), dynamic.1.into());
    }
    let [retention, min_isr] = &overridden(&layers, BrokerTarget::AllBrokers, NodeId(1))[..] else {
        panic!()
    };
    assert!(retention.ends_with("`ottla configs delete broker default log.retention.ms`"), "{retention}");
    assert!(min_isr.ends_with("`ottla configs set broker default min.insync.replicas=1`"), "{min_isr}");
}

/// The expected messages are Apache Kafka 4.4.0's, except for the rules across configs.
#[test]
fn invalid_changes_are_rejected_as_in_kafka() {
    let (config, _) = ottla_server::config::load(None, &[]).unwrap();
    let mut now = config.layers();
    apply_change(&mut now.dynamic_broker, "log.cleaner.threads", AlterOperation::Set, "2").unwrap();
    let change = |target, name: &str, value: &str| {
        let mut after = match target {
            BrokerTarget::ThisBroker => now.dynamic_broker.clone(),
            BrokerTarget::AllBrokers => now.dynamic_default.clone(),
        };
        apply_change(&mut after, name, AlterOperation::Set, value)?;
        check_broker_change(&config, &now, target, &after, &|_| true).map(drop)
    };
    let (one, all) = (BrokerTarget::ThisBroker, BrokerTarget::AllBrokers);
    for (target, name, value) in [
        (one, "num.io.threads", "12"),
        (one, "num.network.threads", "4"),
        (all, "listener.name.plaintext.num.network.threads", "4"),
        (one, "foo.bar", "1"),
        (all, "foo.bar", "1"),
        (all, "log.retention.ms", "-7"),
        (one, "listener.name.plaintext.max.connections", "55"),
        (one, "unclean.leader.election.enable", "true"),
        (one, "log.cleaner.threads", "4"),
        (all, "min.insync.replicas", "2"),
        (all, "leader.replication.throttled.rate", "6000"),
        (one, "acks.durability", "fsync"),
        (all, "max.connection.creation.rate", "10"),
    ] {
        assert_eq!(change(target, name, value), Ok(()), "{name}={value}");
    }
    for (target, name, value, text) in [
        (
            one,
            "listener.name.PLAINTEXT.max.connections",
            "5",
            "listener.name.PLAINTEXT.max.connections: this name has no effect; write \
             listener.name.plaintext.max.connections, or remove the setting",
        ),
        (one, "node.id", "3", "Cannot update these configs dynamically: [node.id]"),
        (one, "log.retention.hours", "3", "Cannot update these configs dynamically: [log.retention.hours]"),
        (
            all,
            "listeners",
            "PLAINTEXT://:1",
            "Cannot update these configs at default cluster level, broker id must be specified: [listeners]",
        ),
        (
            all,
            "ssl.keystore.location",
            "/x",
            "These security configs can be dynamically updated only per-listener using the listener prefix: \
             [ssl.keystore.location]",
        ),
        (
            one,
            "log.cleaner.threads",
            "9",
            "Invalid value org.apache.kafka.common.config.ConfigException: Log cleaner threads cannot be increased to \
             more than double the current value 2 for configuration Invalid dynamic configuration",
        ),
        (
            one,
            "num.io.threads",
            "1",
            "Invalid value org.apache.kafka.common.config.ConfigException: Dynamic thread count update validation \
             failed for num.io.threads=1, value should be at least half the current value 8 for configuration \
             Invalid dynamic configuration",
        ),
        (
            one,
            "num.network.threads",
            "x",
            "Invalid value x for configuration num.network.threads: Not a number of type INT",
        ),
        (
            all,
            "min.insync.replicas",
            "0",
            "Invalid value 0 for configuration min.insync.replicas: Value must be at least 1",
        ),
        (
            one,
            "listener.name.plaintext.max.connections",
            "0",
            "Invalid value org.apache.kafka.common.config.ConfigException: Invalid max.connections 0 for \
             configuration Invalid dynamic configuration",
        ),
        (all, "log.retention.ms", "0", "log.retention.ms=0: must be unlimited (-1) or at least 1"),
    ] {
        assert_eq!(change(target, name, value), Err(text.to_owned()));
    }
}

#[test]
fn lists_grow_and_shrink() {
    let mut settings = ConfigMap::new();
    let mut change = |operation, value| {
        let result = apply_change(&mut settings, "log.cleanup.policy", operation, value);
        result.map(|()| settings.get("log.cleanup.policy").map(|text| text.to_string()).unwrap_or_default())
    };
    assert_eq!(change(AlterOperation::Append, "compact").unwrap(), "delete,compact");
    assert_eq!(change(AlterOperation::Append, "delete").unwrap(), "delete,compact");
    assert_eq!(change(AlterOperation::Subtract, "delete,x").unwrap(), "compact");
    assert_eq!(change(AlterOperation::Delete, "").unwrap(), "");
}
