//! The tests that only the full tier runs, and why. Every other test runs in both tiers.

use ottla_e2e::tier::Need::{
    self, ApacheKafka, Chromium, Frameworks, Kerberos, LibrdkafkaBuild, ObjectStores, Packages, Prometheus,
    ReleaseBuild, Root, Time,
};

/// Test names, in which one `*` matches any text, with a need. A test has the needs of all rows that match it.
pub const NEEDS: &[(&str, Need)] = &[
    ("tools::three_*", ApacheKafka),
    ("tools::three_*", Root),
    ("tools::share_groups", Time),
    ("tools::streams_groups", Time),
    ("scripts::reassign", ApacheKafka),
    ("scripts::reassign", Root),
    ("commands::partitions_move", Root),
    ("commands::moves_and_voters", Root),
    ("commands::levels_rise", Root),
    ("commands::unclean_leaders", Root),
    ("commands::lag_in_a_mixed_cluster", ApacheKafka),
    ("commands::lag_in_a_mixed_cluster", Root),
    ("clients::node_rdkafka", LibrdkafkaBuild),
    ("clients::librdkafka_rust", LibrdkafkaBuild),
    ("clients_suite::*_apache", ApacheKafka),
    ("clients_suite::same_rack_*", Root),
    ("clients_suite::kills_*", Root),
    ("clients_suite::cuts_*", Root),
    ("security::logins_*", Time),
    ("security::reauthentication", Time),
    ("security::rotation", Time),
    ("security::kerberos*", Kerberos),
    ("security::*_apache", ApacheKafka),
    ("security::migration", ApacheKafka),
    ("security::migration", Root),
    ("console::*", Chromium),
    ("console::*_apache", ApacheKafka),
    ("object_stores::*", ObjectStores),
    ("tiering::*", ObjectStores),
    ("registry_clients::*_apache", ApacheKafka),
    ("old_brokers::*", ApacheKafka),
    ("packages::*", Packages),
    ("packages::*", Root),
    ("zookeeper::*_apache", ApacheKafka),
    ("zookeeper::kafka_*", ApacheKafka),
    ("zookeeper_differential::live_*", ApacheKafka),
    ("takeover::*", ApacheKafka),
    ("rollback::*", ApacheKafka),
    ("zookeeper_migration::kafka_*", ApacheKafka),
    ("zookeeper_migration::*_apache", ApacheKafka),
    ("faults::*", Root),
    ("faults::mixed_implementations", ApacheKafka),
    ("disks::full_*", Root),
    ("disks::*_apache", ApacheKafka),
    ("failures::*", Root),
    ("failures::unclean_election", ApacheKafka),
    ("lost_quorum::survivor_*", Root),
    ("lost_quorum::*_apache", ApacheKafka),
    ("balancer::*", Root),
    ("balancer::*_apache", ApacheKafka),
    ("mixed::*", ApacheKafka),
    ("mixed::*", Root),
    ("transactions::*_apache", ApacheKafka),
    ("transactions::chain_under_kills", Root),
    ("transactions::takeover_*", ApacheKafka),
    ("transactions::mixed_cluster", ApacheKafka),
    ("transactions::mixed_cluster", Root),
    ("transactions::kafka_*", Frameworks),
    ("share_groups::restarts_*", Root),
    ("consumer_groups::four_clients_under_kills", Root),
    ("consumer_groups::migration_*", Time),
    ("consumer_groups::java_*", Time),
    ("consumer_groups::kafka_streams", Frameworks),
    ("consumer_groups::*_apache", ApacheKafka),
    ("group_migration::*", ApacheKafka),
    ("group_migration::*", Frameworks),
    ("group_migration::mixed_cluster", Root),
    ("soak::three_nodes", Root),
    ("disk_changes::*", ApacheKafka),
    ("disk_changes::*", Root),
    ("intruders::*", Root),
    ("monitoring::prometheus", Prometheus),
    ("hostile::limits_*", ReleaseBuild),
    ("operations::migration", ApacheKafka),
    ("operations::lost_quorum", Time),
];

/// Returns the needs of the test with this name.
pub fn of(test: &str) -> Vec<Need> {
    NEEDS.iter().filter(|(pattern, _)| matches(pattern, test)).map(|(_, need)| *need).collect()
}

/// Returns whether a pattern of [`NEEDS`] matches the name of a test.
pub fn matches(pattern: &str, test: &str) -> bool {
    match pattern.split_once('*') {
        Some((prefix, suffix)) => test.strip_prefix(prefix).is_some_and(|rest| rest.ends_with(suffix)),
        None => pattern == test,
    }
}
