//! Decides which of the dynamic broker configs in the metadata a broker applies.
//!
//! A broker rejects invalid changes, but a controller that receives the request directly stores anything.

use std::sync::Arc;

use super::def::UpdateMode;
use super::effective::{ConfigMap, broker_or_listener, split_listener_prefix};
use super::value::ConfigError;

/// The target of a dynamic broker config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerTarget {
    /// One broker's own.
    ThisBroker,
    /// Those of all brokers.
    AllBrokers,
}

/// Why a config cannot be a dynamic one, by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotDynamic {
    /// It can only be set in the file.
    ReadOnly,
    /// Only with a listener's prefix.
    PerListener,
    /// Only for one broker at a time.
    PerBroker,
}

/// With a listener's prefix these may change, without it never.
const PER_LISTENER: &[&str] = &[
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// Of the configs with a listener's prefix, those that all brokers may share.
const SHARED_BY_LISTENERS: &[&str] =
    &["max.connections", "max.connection.creation.rate", "num.network.threads"];

/// Whether, and why, `name` cannot be set while brokers run. Unknown names can.
pub fn not_dynamic(target: BrokerTarget, name: &str) -> Option<NotDynamic> {
    let (listener, base) = split_listener_prefix(name);
    let mode = match listener {
        Some(_) => None,
        None => super::broker(name).map(|def| def.mode),
    };
    if mode == Some(UpdateMode::ReadOnly) {
        return Some(NotDynamic::ReadOnly);
    }
    if PER_LISTENER.contains(&name) {
        return Some(NotDynamic::PerListener);
    }
    let own = match listener {
        Some(_) => !SHARED_BY_LISTENERS.contains(&base),
        None => mode == Some(UpdateMode::PerBroker),
    };
    (own && target == BrokerTarget::AllBrokers).then_some(NotDynamic::PerBroker)
}

/// Validates `value` for `name`. Any value is valid for an unknown name.
pub fn check_broker_value(name: &str, value: &str) -> Result<(), ConfigError> {
    broker_or_listener(name).map_or(Ok(()), |def| def.parse(value).map(drop))
}

/// Returns a broker's dynamic configs without the [`ignored`] ones, as Kafka does.
pub fn without_ignored(target: BrokerTarget, mut settings: ConfigMap) -> ConfigMap {
    for name in ignored(target, &settings) {
        settings.remove(&name);
    }
    settings
}

/// Returns whether a value is valid for its type but rejected by brokers, because it would delete all records at once
/// or give each record its own segment.
fn is_destructive(name: &str, value: &str) -> bool {
    let least = match name {
        "log.retention.ms" => return value.trim() == "0",
        "log.roll.ms" => 1,
        "log.roll.jitter.ms" => 0,
        _ => return false,
    };
    value.trim().parse::<i64>().is_ok_and(|value| value < least)
}

/// Returns the names of the dynamic configs that a broker would have rejected.
pub fn ignored(target: BrokerTarget, settings: &ConfigMap) -> Vec<Arc<str>> {
    let is_valid = |name: &str, value: &str| {
        not_dynamic(target, name).is_none()
            && check_broker_value(name, value).is_ok()
            && !is_destructive(name, value)
    };
    settings.iter().filter(|(name, value)| !is_valid(name, value)).map(|(name, _)| name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dynamic_configs_that_a_broker_would_reject_are_ignored() {
        let settings = [
            ("background.threads", "soon"),
            ("listener.name.a.num.network.threads", "2"),
            ("listener.name.a.ssl.keystore.type", "JKS"),
            ("listeners", "PLAINTEXT://:1"),
            ("log.retention.hours", "3"),
            ("log.retention.ms", "7"),
            ("log.roll.ms", "0"),
            ("no.such", "1"),
            ("node.id", "4"),
            ("num.io.threads", "0"),
            ("ssl.keystore.location", "/x"),
        ];
        let settings: ConfigMap =
            settings.iter().map(|(name, value)| (Arc::from(*name), Arc::from(*value))).collect();
        let applied = |target| {
            without_ignored(target, settings.clone()).keys().map(|name| name.to_string()).collect::<Vec<_>>()
        };
        let shared = ["listener.name.a.num.network.threads", "log.retention.ms", "no.such"];
        assert_eq!(applied(BrokerTarget::AllBrokers), shared);
        let own = [shared[0], "listener.name.a.ssl.keystore.type", "listeners", shared[1], shared[2]];
        assert_eq!(applied(BrokerTarget::ThisBroker), own);
    }
}
