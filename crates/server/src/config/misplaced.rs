//! Hints for the names in a node's file that are configs of topics, groups or clients.

use ottla_metadata::configs::{self, ConfigDef};

/// The configs of Apache Kafka's producer that people commonly put into a node's file.
const OF_PRODUCERS: [&str; 12] = [
    "acks",
    "batch.size",
    "buffer.memory",
    "delivery.timeout.ms",
    "enable.idempotence",
    "key.serializer",
    "linger.ms",
    "max.block.ms",
    "max.in.flight.requests.per.connection",
    "max.request.size",
    "retries",
    "value.serializer",
];

/// The same for the consumer.
const OF_CONSUMERS: [&str; 16] = [
    "auto.commit.interval.ms",
    "auto.offset.reset",
    "enable.auto.commit",
    "fetch.max.wait.ms",
    "fetch.message.max.bytes",
    "fetch.min.bytes",
    "group.id",
    "heartbeat.interval.ms",
    "isolation.level",
    "key.deserializer",
    "max.partition.fetch.bytes",
    "max.poll.interval.ms",
    "max.poll.records",
    "partition.assignment.strategy",
    "session.timeout.ms",
    "value.deserializer",
];

/// The same for all clients.
const OF_CLIENTS: [&str; 4] = ["bootstrap.servers", "client.id", "sasl.mechanism", "security.protocol"];

/// Returns a hint for a name that is no config of a node, if it is a known config of topics, groups or clients.
pub(super) fn hint(name: &str) -> Option<String> {
    let of_resource = |def: &ConfigDef, kind: &str| match def.synonyms.first() {
        Some(synonym) => format!("it is a config of {kind}s; write {} to set their default", synonym.name),
        None => format!("it is a config of {kind}s; set it with `ottla configs set {kind}`"),
    };
    let of_topic = configs::all_topic().find(|def| def.name == name).map(|def| of_resource(def, "topic"));
    let of_group = configs::all_group().find(|def| def.name == name).map(|def| of_resource(def, "group"));
    let clients = [(&OF_PRODUCERS[..], "producers"), (&OF_CONSUMERS, "consumers"), (&OF_CLIENTS, "clients")];
    let of_client = clients.iter().find(|(names, _)| names.contains(&name));
    of_topic.or(of_group).or(of_client.map(|(_, kind)| format!("it is a config of {kind}")))
}
