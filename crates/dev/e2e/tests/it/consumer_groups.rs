//! Consumer groups (KIP-848) and streams groups (KIP-1071) with real clients.
//!
//! Members run as separate processes, which report their rebalance callbacks, records and commits through one pipe to
//! the `ledger`. At the end, `__consumer_offsets` must have every acknowledged commit, and none that goes back.
//! ConsumerGroupDescribe must show each member with the protocol that the test chose.
//!
//! - `four_clients`: kafka-clients, librdkafka, franz-go and Ottla's client share a group on one node, and three of
//!   them leave.
//! - `four_clients_under_kills`: the same group on three nodes. A member on each client is killed, and the coordinator
//!   six times: in the stable group, right after each replacement has joined, and together with a member.
//! - `migration_*`: a classic group with an eager or a cooperative assignor is upgraded and downgraded, and no member
//!   is fenced.
//! - `java_regex`, `java_static_member`: a regex subscription gets a topic that is created later, and a static member
//!   restarts without a rebalance.
//! - `kafka_streams`: exact output of a stateful application after one of its two instances is killed in a transaction.
//!   The broker creates the internal topics, and interactive queries name the active and the standby instance.
//! - `ottla_client_on_apache`: the scenarios for consumer groups and share groups from the crate tests of
//!   `ottla-client`, against Apache Kafka.

// The client's own tests run the same scenarios against Ottla.
#[path = "../../../../client/tests/it/modern_groups/scenario.rs"]
mod client_scenarios;
mod four_clients;
pub mod group;
mod ledger;
mod migration;
pub mod ottla_member;
pub mod streams;
mod subscriptions;

use std::time::Duration;

use anyhow::Result;
use ottla_client::ClientConfig;
use ottla_e2e::node::{Implementation, Node};

use crate::Named;
use crate::transactions::observer::Observer;

pub const TESTS: &[Named] = &[
    ("ledger_reports_each_violation", ledger::reports_each_violation),
    ("four_clients", || on_one_node("", four_clients::join_and_leave)),
    ("four_clients_under_kills", four_clients::under_kills),
    ("migration_with_eager_members", || on_one_node("", migration::eager)),
    ("migration_with_cooperative_members", || on_one_node("", migration::cooperative)),
    ("java_regex", || on_one_node("", subscriptions::regex)),
    ("java_static_member", || on_one_node(subscriptions::LONG_SESSION, subscriptions::static_member)),
    ("kafka_streams", || on_one_node("", streams::instance_is_killed)),
    ("ottla_client_on_apache", ottla_client_on_apache),
];

/// Prompt rebalances, small internal topics, and topics and leaders that change only when a test changes them.
pub const PROPERTIES: &str = "group.consumer.heartbeat.interval.ms=300
group.consumer.min.heartbeat.interval.ms=300
group.consumer.session.timeout.ms=10000
group.consumer.min.session.timeout.ms=10000
group.streams.heartbeat.interval.ms=300
group.streams.min.heartbeat.interval.ms=300
group.streams.session.timeout.ms=10000
group.streams.min.session.timeout.ms=10000
group.streams.num.standby.replicas=1
offsets.topic.num.partitions=3
transaction.state.log.num.partitions=3
transaction.abort.timed.out.transaction.cleanup.interval.ms=500
auto.create.topics.enable=false
auto.leader.rebalance.enable=false
";

/// How long a group may take to reach a state, which includes the start of a JVM on a busy machine.
const LIMIT: Duration = Duration::from_secs(300);

/// Runs a test on a new node with [`PROPERTIES`] and further lines of server.properties.
fn on_one_node(extra: &str, test: fn(&Observer) -> Result<()>) -> Result<()> {
    let node = Node::start(Implementation::under_test(), &format!("{PROPERTIES}{extra}"))?;
    node.explained(test(&Observer::new(&node.bootstrap())?))
}

/// Runs the client's scenarios for consumer groups and share groups. A failed one panics.
fn ottla_client_on_apache() -> Result<()> {
    let properties = format!("offsets.topic.num.partitions=3\n{}", client_scenarios::BROKER_CONFIGS);
    let node = Node::start(Implementation::Apache, &properties)?;
    for scenario in [
        client_scenarios::members_hand_over_partitions_after_committing,
        client_scenarios::coordinator_evaluates_a_regex_and_rejects_bad_requests,
        client_scenarios::static_member_keeps_its_instance_id_until_it_closes,
        client_scenarios::member_that_stops_polling_loses_its_partitions,
        client_scenarios::transaction_commits_offsets_with_the_member_epoch,
        client_scenarios::poll_accepts_implicitly_and_close_releases,
        client_scenarios::explicit_acknowledgements_decide_what_is_delivered_again,
        client_scenarios::only_record_limit_splits_a_batch_between_members,
        client_scenarios::transaction_markers_are_acknowledged_as_gaps,
        client_scenarios::admin_removes_a_static_member_of_a_consumer_group,
        client_scenarios::admin_describes_a_share_group_and_changes_its_offsets,
    ] {
        scenario(&ClientConfig::new(&node.bootstrap()));
    }
    Ok(())
}
