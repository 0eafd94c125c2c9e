//! The broker configs of consumer groups that no group can override.

use ottla_metadata::broker_key;
use ottla_metadata::configs::Layers;

/// The values of the read-only `group.consumer.*` configs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerConfig {
    /// `group.consumer.assignors`. The first one is the default.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`
    pub migration_policy: MigrationPolicy,
    /// `group.consumer.regex.refresh.interval.ms`
    pub regex_refresh_interval_ms: i64,
}

/// A server-side assignor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Assignor {
    Uniform,
    Range,
}

impl Assignor {
    /// Parses an entry of `group.consumer.assignors`: a name, or the Java class of a built-in assignor.
    pub fn from_config(entry: &str) -> Option<Self> {
        match entry.strip_prefix("org.apache.kafka.coordinator.group.assignor.").unwrap_or(entry) {
            "uniform" | "UniformAssignor" => Some(Self::Uniform),
            "range" | "RangeAssignor" => Some(Self::Range),
            _ => None,
        }
    }

    /// Returns the name in requests and responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }
}

/// The directions in which a group with members may change between the classic and the consumer protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MigrationPolicy {
    Bidirectional,
    Upgrade,
    Downgrade,
    /// Classic members cannot join a consumer group either.
    Disabled,
}

impl ConsumerConfig {
    /// Reads the configs, which the node has validated.
    pub fn new(layers: &Layers) -> Self {
        let assignors = layers.get(broker_key!("group.consumer.assignors"));
        let policy = layers.get(broker_key!("group.consumer.migration.policy")).to_lowercase();
        Self {
            assignors: assignors.iter().filter_map(|entry| Assignor::from_config(entry)).collect(),
            migration_policy: match policy.as_str() {
                "upgrade" => MigrationPolicy::Upgrade,
                "downgrade" => MigrationPolicy::Downgrade,
                "disabled" => MigrationPolicy::Disabled,
                _ => MigrationPolicy::Bidirectional,
            },
            regex_refresh_interval_ms: layers
                .get(broker_key!("group.consumer.regex.refresh.interval.ms"))
                .into(),
        }
    }
}
