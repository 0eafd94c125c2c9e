//! The `balancer.` configs.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use ottla_model::NodeId;
use regex::{RegexSet, RegexSetBuilder};

/// The most memory for all compiled patterns of `balancer.exclude.topics`. The controller accepts half as much, which
/// leaves room for the anchors.
const PATTERNS_BYTES_MAX: usize = 4 << 20;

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
    pub exclude_topics: RegexSet,
    /// The brokers that give up all their replicas.
    pub retiring_brokers: BTreeSet<NodeId>,
    /// The brokers in maintenance.
    pub maintenance_brokers: BTreeSet<NodeId>,
}

impl Default for BalancerConfig {
    fn default() -> Self {
        Self {
            mode: Mode::Off,
            interval_ms: 30_000,
            throttle_bytes_per_second: 50 << 20,
            max_moves_per_broker: 4,
            tolerance_percent: 10,
            disk_max_percent: 80,
            dead_broker_timeout_ms: Some(1_800_000),
            exclude_topics: RegexSet::empty(),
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
        "balancer.mode",
        "balancer.interval.ms",
        "balancer.throttle.bytes.per.second",
        "balancer.max.moves.per.broker",
        "balancer.tolerance.percent",
        "balancer.disk.max.percent",
        "balancer.dead.broker.timeout.ms",
        "balancer.exclude.topics",
        "balancer.retiring.brokers",
        "balancer.maintenance.brokers",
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
                let mut modes = [Mode::Off, Mode::Membership, Mode::Continuous].into_iter();
                let mode = modes.find(|mode| mode.name().eq_ignore_ascii_case(text));
                self.mode = mode.ok_or_else(|| invalid("off, membership or continuous".to_owned()))?;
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
                self.exclude_topics = whole_name_patterns(items()).map_err(|error| {
                    let error = error.to_string();
                    let cause = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
                    invalid(format!("regular expressions, separated by commas ({cause})"))
                })?;
            }
            "retiring.brokers" => self.retiring_brokers = brokers()?,
            "maintenance.brokers" => self.maintenance_brokers = brokers()?,
            _ => return Err(ConfigError::Unknown(name.to_owned())),
        }
        Ok(())
    }

    /// Returns whether `balancer.exclude.topics` matches a topic.
    pub fn excludes(&self, topic: &str) -> bool {
        !self.exclude_topics.is_empty() && self.exclude_topics.is_match(topic)
    }
}

fn whole_name_patterns<'a>(patterns: impl Iterator<Item = &'a str>) -> Result<RegexSet, regex::Error> {
    let compile = |patterns: &[String]| RegexSetBuilder::new(patterns).size_limit(PATTERNS_BYTES_MAX).build();
    let patterns: Vec<String> = patterns.map(str::to_owned).collect();
    // On their own first, so that an unmatched parenthesis cannot close the group.
    compile(&patterns)?;
    compile(&patterns.iter().map(|pattern| format!("^(?:{pattern})$")).collect::<Vec<_>>())
}
