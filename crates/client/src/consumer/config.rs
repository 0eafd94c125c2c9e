//! The consumer's configs, validated against each other.

use std::time::Duration;

use ottla_protocol::Str;
use ottla_timers::Timer;

use crate::config::{ClientConfig, ConfigError, NOT_FOR_SHARE_GROUPS};
use crate::error::Result;
use crate::state::assignors::Assignor;
use crate::state::membership::MembershipConfig;
use crate::state::reset_policy::ResetPolicy;

/// How long closing waits for the last commit, and then for leaving the group. It outlasts the move of a coordinator.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The protocol by which a consumer is a member of its group.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Protocol {
    Classic,
    /// KIP-848, with the value of `group.remote.assignor`.
    Consumer {
        assignor: Option<Str>,
    },
    Share,
}

/// The parsed configuration of one consumer.
#[derive(Clone, Debug)]
pub(super) struct ConsumerConfig {
    pub group: Option<MembershipConfig>,
    pub protocol: Protocol,
    pub reset: ResetPolicy,
    /// `None` if automatic commits are disabled.
    pub auto_commit_interval: Option<Duration>,
    pub read_committed: bool,
    pub include_delayed: bool,
    pub check_crcs: bool,
    pub max_poll_records: usize,
    pub fetch_max_bytes: i32,
    pub fetch_max_wait_ms: i32,
    pub fetch_min_bytes: i32,
    pub max_partition_fetch_bytes: i32,
    pub rack: Str,
    pub auto_create: bool,
    pub exclude_internal: bool,
    pub request_timeout: Duration,
    pub close_timeout: Duration,
    pub metadata_max_age_ms: i64,
    pub retry_backoff_ms: i64,
}

impl ConsumerConfig {
    /// Returns the configuration of a share consumer, and that of its group.
    pub fn for_share_group(config: &ClientConfig) -> Result<(Self, MembershipConfig)> {
        if let Some(&(name, reason)) = NOT_FOR_SHARE_GROUPS.iter().find(|(name, _)| config.is_set(name)) {
            return Err(ConfigError::Refused { name: name.into(), reason }.into());
        }
        let consumer = Self { protocol: Protocol::Share, auto_commit_interval: None, ..Self::new(config)? };
        let group = consumer.group.clone().ok_or_else(|| ConfigError::Invalid {
            name: "group.id".into(),
            value: String::new(),
            allowed: "set for a share consumer".into(),
        })?;
        Ok((consumer, group))
    }

    pub fn new(config: &ClientConfig) -> Result<Self> {
        if let Some(&(name, reason)) = config.of_other_protocol().first() {
            return Err(ConfigError::Refused { name: name.into(), reason }.into());
        }
        let group_id = config.text("group.id");
        let text = |name| Some(config.text(name)).filter(|text| !text.is_empty()).map(Str::from);
        let rack = config.text("client.rack");
        let group = if group_id.is_empty() {
            None
        } else {
            Some(MembershipConfig {
                group_id: group_id.into(),
                group_instance_id: text("group.instance.id"),
                session_timeout_ms: config.int("session.timeout.ms") as i32,
                heartbeat_interval_ms: config.int("heartbeat.interval.ms") as i32,
                max_poll_interval_ms: config.int("max.poll.interval.ms") as i32,
                retry_backoff_ms: config.int("retry.backoff.ms"),
                assignors: assignors(config)?,
                rack: text("client.rack"),
            })
        };
        let session = config.int("session.timeout.ms");
        if group.is_some() && config.int("heartbeat.interval.ms") >= session {
            return Err(ConfigError::Invalid {
                name: "heartbeat.interval.ms".into(),
                value: config.text("heartbeat.interval.ms").into(),
                allowed: format!("less than session.timeout.ms, which is {session}"),
            }
            .into());
        }
        let reset = config.text("auto.offset.reset");
        let reset = ResetPolicy::parse(reset).ok_or_else(|| ConfigError::Invalid {
            name: "auto.offset.reset".into(),
            value: reset.into(),
            allowed: "earliest, latest, none, or by_duration: with a duration such as PT1H".into(),
        })?;
        // Automatic commits need a group. The default is silently disabled without one; an explicit `true` is an error.
        if group.is_none() && config.is_set("enable.auto.commit") && config.bool("enable.auto.commit") {
            return Err(ConfigError::Invalid {
                name: "enable.auto.commit".into(),
                value: "true".into(),
                allowed: "false when group.id is not set".into(),
            }
            .into());
        }
        let commits = group.is_some() && config.bool("enable.auto.commit");
        Ok(Self {
            group,
            protocol: match config.text("group.protocol") {
                "consumer" => Protocol::Consumer { assignor: text("group.remote.assignor") },
                _ => Protocol::Classic,
            },
            reset,
            auto_commit_interval: commits.then(|| config.millis("auto.commit.interval.ms")),
            read_committed: config.text("isolation.level") == "read_committed",
            include_delayed: config.bool("fetch.include.delayed"),
            check_crcs: config.bool("check.crcs"),
            max_poll_records: config.int("max.poll.records") as usize,
            // The broker returns the first batch regardless of the limit.
            fetch_max_bytes: config.int("fetch.max.bytes").max(1) as i32,
            fetch_max_wait_ms: config.int("fetch.max.wait.ms") as i32,
            fetch_min_bytes: config.int("fetch.min.bytes") as i32,
            max_partition_fetch_bytes: config.int("max.partition.fetch.bytes").max(1) as i32,
            rack: rack.into(),
            auto_create: config.bool("allow.auto.create.topics"),
            exclude_internal: config.bool("exclude.internal.topics"),
            request_timeout: config.millis("request.timeout.ms"),
            close_timeout: Timer::ConsumerClose.or(CLOSE_TIMEOUT),
            metadata_max_age_ms: config.int("metadata.max.age.ms"),
            retry_backoff_ms: config.int("retry.backoff.ms").max(1),
        })
    }
}

fn assignors(config: &ClientConfig) -> Result<Vec<Assignor>> {
    let names = config.list("partition.assignment.strategy");
    let assignors: Option<Vec<_>> = names.iter().map(|name| Assignor::from_name(name)).collect();
    assignors.filter(|assignors| !assignors.is_empty()).ok_or_else(|| {
        ConfigError::Invalid {
            name: "partition.assignment.strategy".into(),
            value: config.text("partition.assignment.strategy").into(),
            allowed: "one or more of range, roundrobin, sticky, cooperative-sticky".into(),
        }
        .into()
    })
}
