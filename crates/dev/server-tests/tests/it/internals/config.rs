mod authorizer;
mod dynamic;
mod fragments;
mod ignored;
mod listeners;
mod properties;
mod protections;
mod providers;
mod reference;
mod resources;
mod security;
mod support;
mod telemetry;
mod tiering;
mod variables;

use ottla_server::config::{Endpoint, Properties, ServerConfig, load};

#[test]
fn the_default_is_one_node_with_both_roles() {
    let (config, warnings) = load(None, &[]).unwrap();
    assert!(warnings.is_empty(), "{warnings:?}");
    assert_eq!(config.node_id.0, 1);
    assert!(config.roles.broker && config.roles.controller);
    assert_eq!(config.broker_listeners().map(|l| l.port).collect::<Vec<_>>(), [9092]);
    assert_eq!(config.controller_listeners().map(|l| l.port).collect::<Vec<_>>(), [9093]);
    assert!(config.quorum.voters.is_empty());
}

/// The properties of Apache Kafka's sample file produce no warning, except for a thread count that is ignored.
#[test]
fn the_file_that_comes_with_kafka_is_read_as_it_is() {
    let text = "process.roles=broker,controller\nnode.id=1\n\
         controller.quorum.bootstrap.servers=localhost:9093\n\
         listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ninter.broker.listener.name=PLAINTEXT\n\
         advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093\n\
         controller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL\n\
         num.network.threads=3\nnum.io.threads=8\nsocket.send.buffer.bytes=102400\n\
         socket.receive.buffer.bytes=102400\nsocket.request.max.bytes=104857600\n\
         log.dirs=/tmp/kraft-combined-logs\nnum.partitions=1\nnum.recovery.threads.per.data.dir=2\n\
         offsets.topic.replication.factor=1\nshare.coordinator.state.topic.replication.factor=1\n\
         share.coordinator.state.topic.min.isr=1\ntransaction.state.log.replication.factor=1\n\
         transaction.state.log.min.isr=1\nlog.retention.hours=168\nlog.segment.bytes=1073741824\n\
         log.retention.check.interval.ms=300000\n";
    let (config, warnings) = ServerConfig::from_properties(&Properties::parse("f", text).unwrap()).unwrap();
    let is_ignored = |name: &&str| ottla_metadata::configs::broker(name).unwrap().support.is_ignored();
    let threads = ["num.network.threads", "num.io.threads"].into_iter().filter(is_ignored);
    assert_eq!(warnings.len(), threads.count(), "{warnings:?}");
    let advertised: Vec<String> = config.advertised_listeners.iter().map(Endpoint::to_string).collect();
    assert_eq!(advertised, ["PLAINTEXT://localhost:9092", "CONTROLLER://localhost:9093"]);
}

#[test]
fn overrides_win_and_are_named_when_wrong() {
    let (config, _) = load(None, &["node.id=7".into(), "num.partitions = 3".into()]).unwrap();
    assert_eq!((config.node_id.0, config.topic_defaults.num_partitions), (7, 3));
    let error = load(None, &["num.partitions=0".into()]).unwrap_err();
    assert_eq!(
        error.to_string(),
        "--override: num.partitions=0: Value must be at least 1 (an INT, at least 1)"
    );
}

#[test]
fn rejected_config_stops_the_start_unless_it_has_its_default() {
    let builder = "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder";
    for (name, harmless, rejected) in [
        ("authorizer.class.name", " ", "x.Authorizer"),
        ("create.topic.policy.class.name", "", "x.Policy"),
        ("alter.config.policy.class.name", "", "x.Policy"),
        ("principal.builder.class", builder, ""),
    ] {
        assert!(load(None, &[format!("{name}={harmless}")]).is_ok(), "{name}");
        let error = load(None, &[format!("{name}={rejected}")]).unwrap_err().to_string();
        assert!(error.starts_with(&format!("--override: {name}={rejected}: ")), "{error}");
    }
}

/// Each block of testdata/config-rules.txt has properties, Apache Kafka's verdict, and Ottla's messages.
#[test]
fn rules_across_configs_match_kafka() {
    const BASE: &str = "node.id=1\nprocess.roles=broker,controller\n\
         listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093\n\
         controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=127.0.0.1:9093\n";
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/config-rules.txt");
    let text = std::fs::read_to_string(path).unwrap();
    let (head, blocks) = text.split_once("\n\n").unwrap();
    let mut rewritten = vec![head.to_owned()];
    for block in blocks.trim_end().split("\n\n") {
        let (settings, outcome) = block.split_once("---- ").unwrap();
        let kafka = outcome.lines().next().unwrap();
        let properties = Properties::parse("file", &format!("{BASE}{settings}")).unwrap();
        let outcome = ServerConfig::from_properties(&properties);
        assert_eq!(outcome.is_ok(), kafka == "Apache Kafka starts", "{settings}");
        let ours = match outcome {
            Ok((_, warnings)) => {
                warnings.into_iter().map(|warning| format!("\nwarning: {warning}")).collect()
            }
            Err(error) => format!("\n{error}"),
        };
        rewritten.push(format!("{settings}---- {kafka}{ours}"));
    }
    let rewritten = rewritten.join("\n\n") + "\n";
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(path, &rewritten).unwrap();
    }
    assert!(text == rewritten, "differs from {path}; UPDATE_EXPECT=1 rewrites it:\n{rewritten}");
}
