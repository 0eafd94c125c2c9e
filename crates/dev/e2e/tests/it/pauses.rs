//! Pausing and resetting a running group, with the `ottla groups` commands and real clients.
//!
//! Members run as separate processes and report each record through one pipe, while all partitions keep growing.
//!
//! - `ottla_classic`, `client_*`: two members go through [`clients::pause_and_reset`].
//! - `late_commit_*`: kafka-go commits a record after its partition was paused and reset.
//! - `live_*`: the coordinator or the command is killed in each step of `reset --live`.
//! - `streams_*`: Kafka Streams cannot be paused, with either protocol.
//! - `takeover_by_apache`: Apache Kafka starts on the directory of paused groups.
//! - `marks_*`, `pause_of_0_5`: the records of a pause pass to other releases, and back.

mod clients;
mod gate;
mod group;
mod live;
mod marks;
mod unsupported;

use anyhow::Result;
use ottla_e2e::node::{Implementation, Node};

use self::clients::pause_and_reset;
use self::group::Member::{self, Go, Java, KafkaJs, Ottla, Python};
use crate::{Named, consumer_groups};

const STICKY: &str = "partition.assignment.strategy=org.apache.kafka.clients.consumer.StickyAssignor";
const COOPERATIVE: &str =
    "partition.assignment.strategy=org.apache.kafka.clients.consumer.CooperativeStickyAssignor";
const RANGE: &str = "partition.assignment.strategy=org.apache.kafka.clients.consumer.RangeAssignor";
const AUTOMATIC: &str = "enable.auto.commit=true";
const STATIC: &str = "group.instance.id={name}";
const TRANSACTIONAL: &str = "transactional.id={name}";

/// The members for the tests that need one client of each protocol.
const CLASSIC: Member = Python("confluent-cooperative");
const CONSUMER: Member = Python("confluent-consumer");

pub const TESTS: &[Named] = &[
    ("ottla_classic", || pause_and_reset(&[Ottla("classic"); 2])),
    ("client_ottla_consumer", || pause_and_reset(&[Ottla("consumer"); 2])),
    ("client_java_range", || pause_and_reset(&[Java("classic", &[RANGE, AUTOMATIC]); 2])),
    ("client_java_sticky", || pause_and_reset(&[Java("classic", &[STICKY, AUTOMATIC]); 2])),
    ("client_java_cooperative", || pause_and_reset(&[Java("classic", &[COOPERATIVE, AUTOMATIC]); 2])),
    ("client_java_static", || pause_and_reset(&[Java("classic", &[COOPERATIVE, AUTOMATIC, STATIC]); 2])),
    ("client_java_consumer", || pause_and_reset(&[Java("consumer", &[AUTOMATIC]); 2])),
    ("client_transactional_classic", || pause_and_reset(&[Java("classic", &[TRANSACTIONAL]); 2])),
    ("client_transactional_consumer", || pause_and_reset(&[Java("consumer", &[TRANSACTIONAL]); 2])),
    ("client_confluent_eager", || pause_and_reset(&[Python("confluent-eager"); 2])),
    ("client_confluent_cooperative", || pause_and_reset(&[CLASSIC; 2])),
    ("client_confluent_consumer", || pause_and_reset(&[CONSUMER; 2])),
    ("client_franz_go_eager", || pause_and_reset(&[Go("franz-go-eager"); 2])),
    ("client_franz_go_cooperative", || pause_and_reset(&[Go("franz-go-cooperative"); 2])),
    ("client_kafka_go", || pause_and_reset(&[Go("kafka-go"); 2])),
    ("client_sarama", || pause_and_reset(&[Go("sarama"); 2])),
    ("client_kafka_python", || pause_and_reset(&[Python("kafka-python"); 2])),
    ("client_aiokafka", || pause_and_reset(&[Python("aiokafka"); 2])),
    ("client_kafkajs", || pause_and_reset(&[KafkaJs; 2])),
    ("client_mixed_eager", || pause_and_reset(&[Java("classic", &[RANGE, AUTOMATIC]), CONSUMER])),
    ("client_mixed_cooperative", || pause_and_reset(&[CLASSIC, CONSUMER])),
    ("late_commit_is_not_stored", clients::late_commit_is_not_stored),
    ("live_coordinator_killed_classic", || live::survives_its_coordinator(CLASSIC)),
    ("live_coordinator_killed_consumer", || live::survives_its_coordinator(CONSUMER)),
    ("live_command_terminated_classic", || live::resumes_on_sigterm(CLASSIC)),
    ("live_command_terminated_consumer", || live::resumes_on_sigterm(CONSUMER)),
    ("live_command_killed_classic", || live::pause_ends_after_sigkill(CLASSIC)),
    ("live_command_killed_consumer", || live::pause_ends_after_sigkill(CONSUMER)),
    ("streams_classic", || unsupported::streams(&["group.protocol=classic", "heartbeat.interval.ms=300"])),
    ("streams_group", || unsupported::streams(&[])),
    ("takeover_by_apache", unsupported::takeover_by_apache),
    ("marks_with_apache", || marks::with_apache(Implementation::Apache, "4.4")),
    ("marks_with_oldest_apache", || marks::with_apache(Implementation::Older("4.0"), "4.0")),
    ("marks_with_0_5", marks::with_0_5),
    ("pause_of_0_5", marks::pause_of_0_5_holds),
];

/// Returns the lines of server.properties. No member's session ends while a broker restarts.
fn properties() -> String {
    format!("{}group.consumer.session.timeout.ms=60000\n", consumer_groups::PROPERTIES)
}

fn start_node() -> Result<Node> {
    Node::start(Implementation::Ottla, &properties())
}
