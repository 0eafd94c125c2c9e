//! The `balancer.` configs.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use ottla_metadata::broker_key;
use ottla_model::NodeId;
use ottla_patterns::{Dialect, Pattern, match_budget};

/// Which goals the loop pursues. It retires brokers in every mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// None.
    #[default]
    Off,
    /// Goals 1 to 3, and filling a new broker.
    Membership,
    /// All.
    Continuous,
}

impl Mode {
    /// Returns the value of `balancer.mode`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Membership => "membership",
            Self::Continuous => "continuous",
        }
    }

    fn parse(text: &str) -> Option<Self> {
        [Self::Off, Self::Membership, Self::Continuous]
            .into_iter()
            .find(|mode| mode.name().eq_ignore_ascii_case(text))
    }
}

/// The values of the `balancer.` configs.
#[derive(Clone, Debug)]
pub struct BalancerConfig {
    /// Which goals are pursued.
    pub mode: Mode,
    /// The time between rounds.
    pub interval_ms: i64,
    /// The rate of copying, for each broker and direction.
    pub throttle_bytes_per_second: u64,
    /// The most moves in progress with one broker as their source or target.
    pub max_moves_per_broker: usize,
    /// How far a broker may be from the mean, as a share of the mean, before goals 4 to 7 start.
    pub tolerance_percent: u32,
    /// How full the file system of a log directory may be.
    pub disk_max_percent: u32,
    /// How long a broker is fenced before it counts as dead; `None` means never.
    pub dead_broker_timeout_ms: Option<i64>,
    /// Patterns that match the whole name of a topic. Only a retirement moves such a topic.
    pub exclude_topics: Vec<Pattern>,
    /// The brokers that give up all their replicas.
    pub retiring_brokers: BTreeSet<NodeId>,
    /// The brokers in maintenance.
    pub maintenance_brokers: BTreeSet<NodeId>,
}

impl Default for BalancerConfig {
    fn default() -> Self {
        let mode = Mode::parse(&broker_key!("balancer.mode").default_value());
        let dead_broker_timeout_ms = broker_key!("balancer.dead.broker.timeout.ms").default_value();
        Self {
            mode: mode.expect("invariant: the default is a mode"),
            interval_ms: broker_key!("balancer.interval.ms").default_value(),
            throttle_bytes_per_second: broker_key!("balancer.throttle.bytes.per.second").default_value()
                as u64,
            max_moves_per_broker: broker_key!("balancer.max.moves.per.broker").default_value() as usize,
            tolerance_percent: broker_key!("balancer.tolerance.percent").default_value() as u32,
            disk_max_percent: broker_key!("balancer.disk.max.percent").default_value() as u32,
            dead_broker_timeout_ms: Some(dead_broker_timeout_ms).filter(|ms| *ms >= 0),
            exclude_topics: Vec::new(),
            retiring_brokers: BTreeSet::new(),
            maintenance_brokers: BTreeSet::new(),
        }
    }
}

/// A config that [`BalancerConfig::set`] rejects.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The name is not in [`BalancerConfig::NAMES`].
    #[error("{0:?} is not a config of the balancer; its configs are {names}", names = BalancerConfig::NAMES.join(", "))]
    Unknown(String),
    /// The value is not valid.
    #[error("invalid value {value:?} for {name}: expected {expected}")]
    Invalid {
        /// The config's full name.
        name: String,
        /// The rejected value.
        value: String,
        /// The valid values, in words.
        expected: String,
    },
}

impl BalancerConfig {
    /// The names of all configs.
    pub const NAMES: [&str; 10] = [
        broker_key!("balancer.mode").name(),
        broker_key!("balancer.interval.ms").name(),
        broker_key!("balancer.throttle.bytes.per.second").name(),
        broker_key!("balancer.max.moves.per.broker").name(),
        broker_key!("balancer.tolerance.percent").name(),
        broker_key!("balancer.disk.max.percent").name(),
        broker_key!("balancer.dead.broker.timeout.ms").name(),
        broker_key!("balancer.exclude.topics").name(),
        broker_key!("balancer.retiring.brokers").name(),
        broker_key!("balancer.maintenance.brokers").name(),
    ];

    /// Sets a config, whose name may lack the prefix `balancer.`. Lists are separated by commas. An error changes
    /// nothing.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        let (key, text) = (name.strip_prefix("balancer.").unwrap_or(name), value.trim());
        let invalid = |expected: String| ConfigError::Invalid {
            name: format!("balancer.{key}"),
            value: value.to_owned(),
            expected,
        };
        let number = |range: RangeInclusive<i64>| {
            text.parse().ok().filter(|it| range.contains(it)).ok_or_else(|| match *range.end() {
                i64::MAX => invalid(format!("a whole number of at least {}", range.start())),
                end => invalid(format!("a whole number from {} to {end}", range.start())),
            })
        };
        let items = || text.split(',').map(str::trim).filter(|item| !item.is_empty());
        let brokers = || {
            let ids = items().map(|item| item.parse().ok().map(NodeId).filter(|id| id.is_some()));
            ids.collect::<Option<_>>().ok_or_else(|| invalid("broker ids, separated by commas".to_owned()))
        };
        match key {
            "mode" => {
                self.mode =
                    Mode::parse(text).ok_or_else(|| invalid("off, membership or continuous".to_owned()))?;
            }
            "interval.ms" => self.interval_ms = number(1..=i64::MAX)?,
            "throttle.bytes.per.second" => self.throttle_bytes_per_second = number(1..=i64::MAX)? as u64,
            "max.moves.per.broker" => self.max_moves_per_broker = number(1..=i32::MAX.into())? as usize,
            "tolerance.percent" => self.tolerance_percent = number(0..=100)? as u32,
            "disk.max.percent" => self.disk_max_percent = number(1..=100)? as u32,
            "dead.broker.timeout.ms" => {
                self.dead_broker_timeout_ms = Some(number(-1..=i64::MAX)?).filter(|ms| *ms >= 0);
            }
            "exclude.topics" => {
                self.exclude_topics =
                    Pattern::compile_all(items(), Dialect::Rust).map_err(|(_, cause)| {
                        invalid(format!("regular expressions, separated by commas ({cause})"))
                    })?;
            }
            "retiring.brokers" => self.retiring_brokers = brokers()?,
            "maintenance.brokers" => self.maintenance_brokers = brokers()?,
            _ => return Err(ConfigError::Unknown(name.to_owned())),
        }
        Ok(())
    }

    /// Returns whether `balancer.exclude.topics` matches a topic. A match that takes too long excludes it.
    pub fn excludes(&self, topic: &str) -> bool {
        let budget = match_budget(topic.len());
        self.exclude_topics.iter().any(|pattern| pattern.matches(topic, &budget) != Ok(false))
    }
}
