//! The configs that only streams groups have.

use ottla_metadata::group_key;
use ottla_protocol::Str;
use ottla_protocol::records::group::LastAssignmentConfig;

use crate::group::cluster::Cluster;
use crate::group::error::truncated;

/// The effective `streams.*` configs of one group.
#[derive(Debug, PartialEq)]
pub(super) struct StreamsConfig {
    /// The cluster's config version at which the values were read.
    pub version: u64,
    pub standby_replicas: usize,
    pub initial_rebalance_delay_ms: i32,
    pub task_offset_interval_ms: i32,
    pub acceptable_recovery_lag: i64,
    /// The client tags that every member should have.
    pub required_tags: Vec<String>,
    /// The configs whose change raises the group epoch, sorted by key.
    pub assignment_configs: Vec<LastAssignmentConfig>,
}

impl StreamsConfig {
    pub fn new(cluster: &Cluster, group_id: &str) -> Self {
        let int = |key| cluster.group_config(group_id, key);
        let standby_replicas = int(group_key!("streams.num.standby.replicas"));
        let required_tags = cluster.group_config(group_id, group_key!("streams.rack.aware.assignment.tags"));
        let assignment_configs = [
            ("num.standby.replicas", standby_replicas.to_string()),
            ("rack.aware.assignment.tags", required_tags.join(",")),
        ];
        let assignment_configs =
            (assignment_configs.into_iter().filter(|(_, value)| !value.is_empty())).map(|(key, value)| {
                LastAssignmentConfig { key: Str::from_static(key), value: truncated(value.into()) }
            });
        Self {
            version: cluster.config_version(),
            standby_replicas: standby_replicas as usize,
            initial_rebalance_delay_ms: int(group_key!("streams.initial.rebalance.delay.ms")),
            task_offset_interval_ms: int(group_key!("streams.task.offset.interval.ms")),
            acceptable_recovery_lag: cluster
                .group_config(group_id, group_key!("streams.acceptable.recovery.lag")),
            required_tags,
            assignment_configs: assignment_configs.collect(),
        }
    }
}
