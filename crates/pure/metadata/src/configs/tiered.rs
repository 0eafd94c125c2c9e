//! Validates the tiered storage configs of a topic (KIP-405, KIP-950, KIP-1241). The messages are Kafka's.
//!
//! Without these checks, a config change could make a topic's remote data unreadable.

use super::effective::{ConfigMap, Layers};
use super::key::TopicKey;
use super::value::ConfigError;
use crate::{broker_key, topic_key};

const ENABLE: TopicKey<bool> = topic_key!("remote.storage.enable");
/// The local retention that means "the same as the total retention".
const AS_TOTAL: i64 = -2;
const UNLIMITED: i64 = -1;

/// Checks a change of a topic's configs from `before` to `after`. Returns the message of the first violation.
pub(super) fn check(before: &ConfigMap, after: &ConfigMap, layers: &Layers) -> Result<(), String> {
    let (before, after) = (layers.of_topic(before), layers.of_topic(after));
    if !after.get(ENABLE) {
        return require(
            !before.get(ENABLE) || after.get(topic_key!("remote.log.delete.on.disable")),
            "It is invalid to disable remote storage without deleting remote data. If you want to keep the remote data \
             and turn to read only, please set `remote.storage.enable=true,remote.log.copy.disable=true`. If you want \
             to disable remote storage and delete all remote data, please set \
             `remote.storage.enable=false,remote.log.delete.on.disable=true`.",
        );
    }
    require(
        layers.get(broker_key!("remote.log.storage.system.enable")),
        "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log storage.",
    )?;
    require(
        after.get(topic_key!("cleanup.policy")).iter().all(|policy| policy == "delete"),
        "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being an empty list.",
    )?;
    let retentions = [
        Retention {
            unit: "bytes",
            total: after.get(topic_key!("retention.bytes")),
            local: after.get(topic_key!("local.retention.bytes")),
            copy_lag: after.get(topic_key!("remote.copy.lag.bytes")),
        },
        Retention {
            unit: "ms",
            total: after.get(topic_key!("retention.ms")),
            local: after.get(topic_key!("local.retention.ms")),
            copy_lag: after.get(topic_key!("remote.copy.lag.ms")),
        },
    ];
    retentions.iter().try_for_each(Retention::check_local)?;
    retentions.iter().try_for_each(Retention::check_copy_lag)?;
    if after.get(topic_key!("remote.log.copy.disable")) {
        retentions.iter().try_for_each(Retention::check_without_copying)?;
    }
    Ok(())
}

fn require(condition: bool, message: &str) -> Result<(), String> {
    if condition { Ok(()) } else { Err(message.to_owned()) }
}

/// A topic's retention limits by size or by time.
struct Retention {
    /// The suffix of the config names: `bytes` or `ms`.
    unit: &'static str,
    total: i64,
    local: i64,
    copy_lag: i64,
}

impl Retention {
    /// Checks that the local retention does not exceed the total retention.
    fn check_local(&self) -> Result<(), String> {
        let Self { unit, total, local, .. } = *self;
        let reason = match local {
            _ if total <= UNLIMITED => return Ok(()),
            UNLIMITED => format!("Value must not be -1 as retention.{unit} value is set as {total}."),
            _ if local > total => {
                format!("Value must not be more than retention.{unit} property value: {total}")
            }
            _ => return Ok(()),
        };
        Err(ConfigError::invalid(&format!("local.retention.{unit}"), local, reason).0)
    }

    /// Checks that a segment is copied before the local retention would delete it.
    fn check_copy_lag(&self) -> Result<(), String> {
        let Self { unit, total, local, copy_lag } = *self;
        let effective = if local == AS_TOTAL { total } else { local };
        if effective <= UNLIMITED || copy_lag <= effective {
            return Ok(());
        }
        let reason = format!("Value must not exceed local.retention.{unit} (effective value: {effective})");
        Err(ConfigError::invalid(&format!("remote.copy.lag.{unit}"), copy_lag, reason).0)
    }

    /// Checks that all records are retained locally, because none are copied any more.
    fn check_without_copying(&self) -> Result<(), String> {
        let Self { unit, total, local, .. } = *self;
        if local == AS_TOTAL || local == total {
            return Ok(());
        }
        Err(format!(
            "When `remote.log.copy.disable` is set to true, the `local.retention.{unit}` and `retention.{unit}` must \
             be set to the identical value because there will be no more logs copied to the remote storage."
        ))
    }
}
