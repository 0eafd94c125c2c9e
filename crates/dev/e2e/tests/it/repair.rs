//! Files of real nodes are damaged. The nodes must find that, repair it from another copy, and serve no wrong record.
//!
//! A test runs several cases on one cluster, each on its own topic. The consumer is librdkafka, which verifies
//! checksums. A repaired replica must have the original batches, byte for byte.

mod access;
mod compacted;
pub mod damage;
mod devices;
mod foreign;
mod losses;
mod restarts;
mod running;
mod site;
mod topic;
mod upgrades;

use crate::Named;

pub const TESTS: &[Named] = &[
    ("running_brokers", running::brokers),
    ("compacted_topics", compacted::topics),
    ("clean_restart", restarts::clean),
    ("waiting_and_lost", losses::waiting_and_lost),
    ("acls", access::acls),
    ("slow_schedule", running::schedule),
    ("slow_move_and_tier", running::move_and_tier),
    ("slow_coordinator", restarts::coordinator),
    ("slow_last_segment", restarts::last_segment),
    ("slow_crash", restarts::crash),
    ("slow_election", restarts::election),
    ("slow_clients", foreign::clients),
    ("with_apache", foreign::apache),
    ("upgrade_from_0_4", upgrades::from_0_4),
    ("upgrade_from_apache", upgrades::from_apache),
    ("device_errors", devices::read_errors),
    ("device_and_page_cache", devices::page_cache),
];
