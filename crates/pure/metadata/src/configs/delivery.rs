//! When the records of a topic are due, and the configs that conflict with a delay or a schedule.

use ottla_model::Millis;

use super::effective::{ConfigMap, Layers};
use super::key::TopicKey;
use crate::topic_key;

/// `delivery.delay.ms`
pub const DELAY_MS: TopicKey<i64> = topic_key!("delivery.delay.ms");
/// `delivery.mode`
pub const MODE: TopicKey<String> = topic_key!("delivery.mode");
const TIMESTAMP_TYPE: TopicKey<String> = topic_key!("message.timestamp.type");
const INTERNAL_TOPICS: [&str; 4] =
    ["__consumer_offsets", "__remote_log_metadata", "__share_group_state", "__transaction_state"];

/// When consumers get the records of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Timing {
    #[default]
    Immediate,
    /// A record is due this positive number of milliseconds after its append.
    Delayed(i64),
    /// A record is due at its timestamp.
    Scheduled,
}

impl Timing {
    /// Returns the timing of a topic with these configs of its own. Brokers have no defaults for it.
    pub fn of(own: &ConfigMap) -> Self {
        let by = |name: &str| Self::set_by(name, own.get(name)?);
        by(DELAY_MS.name()).or_else(|| by(MODE.name())).unwrap_or_default()
    }

    /// Returns the delay or the schedule that one topic config turns on.
    pub fn set_by(name: &str, value: &str) -> Option<Self> {
        match name == DELAY_MS.name() {
            true => value.trim().parse().ok().filter(|ms| *ms > 0).map(Self::Delayed),
            false => (name == MODE.name() && value.trim() == "scheduled").then_some(Self::Scheduled),
        }
    }

    /// Returns `delivery.delay.ms`.
    pub fn delay_ms(self) -> i64 {
        if let Self::Delayed(ms) = self { ms } else { 0 }
    }

    /// Returns when a record is due, or `None` if it never waits.
    pub fn due(self, timestamp: Millis) -> Option<Millis> {
        (self != Self::Immediate && timestamp.0 >= 0).then(|| timestamp + self.delay_ms())
    }
}

/// Checks that no config of a topic, its own or inherited, would deliver a record early or delete it before it is due.
/// Returns the message of the first violation.
pub fn check(topic: &str, own: &ConfigMap, layers: &Layers) -> Result<(), String> {
    let (timing, configs) = (Timing::of(own), layers.of_topic(own));
    let cause = match timing {
        Timing::Immediate => return Ok(()),
        Timing::Delayed(ms) => format!("{DELAY_MS}={ms}"),
        Timing::Scheduled => format!("{MODE}=scheduled"),
    };
    let has_append_time = configs.get(TIMESTAMP_TYPE) == "LogAppendTime";
    let retention_ms = configs.get(topic_key!("retention.ms"));
    let conflict = match timing {
        _ if INTERNAL_TOPICS.contains(&topic) => format!("cannot be set on the internal topic {topic}"),
        Timing::Delayed(_) if configs.get(MODE) == "scheduled" => {
            format!("cannot be combined with {MODE}=scheduled. Add the delay to the timestamps instead")
        }
        _ if configs.get(topic_key!("cleanup.policy")).iter().any(|policy| policy == "compact") => {
            "cannot be combined with cleanup.policy=compact, which could delete a record before it is due"
                .into()
        }
        _ if configs.get(topic_key!("remote.storage.enable")) => {
            "cannot be combined with remote.storage.enable=true, because due times are found in the local log"
                .into()
        }
        Timing::Delayed(_) if !has_append_time || !own.contains_key(TIMESTAMP_TYPE.name()) => format!(
            "needs {TIMESTAMP_TYPE}=LogAppendTime among the topic's own configs, because the delay counts from the \
             append"
        ),
        Timing::Delayed(ms) if (0..=ms).contains(&retention_ms) => format!(
            "needs a retention.ms of -1 or above the delay. With {retention_ms}, records would be deleted before they \
             are due"
        ),
        Timing::Scheduled if has_append_time => {
            format!("needs {TIMESTAMP_TYPE}=CreateTime, because LogAppendTime replaces the delivery times")
        }
        _ => return Ok(()),
    };
    Err(format!("{cause} {conflict}."))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn map(entries: &str) -> ConfigMap {
        let pairs = entries.split(' ').filter_map(|entry| entry.split_once('='));
        pairs.map(|(name, value)| (Arc::from(name), Arc::from(value))).collect()
    }

    #[test]
    fn conflict_is_named_whether_the_topic_sets_or_inherits_it() {
        let (delayed, scheduled) =
            ("delivery.delay.ms=60000 message.timestamp.type=LogAppendTime", "delivery.mode=scheduled");
        for (kind, own, broker, conflict) in [
            (delayed, "retention.ms=60001", "", None),
            (delayed, "retention.ms=-1", "log.retention.ms=5", None),
            (scheduled, "retention.ms=1", "", None),
            ("delivery.delay.ms=0 delivery.mode=immediate", "cleanup.policy=compact", "", None),
            (
                "delivery.delay.ms=1",
                "",
                "log.message.timestamp.type=LogAppendTime",
                Some("message.timestamp.type"),
            ),
            (delayed, "retention.ms=60000", "", Some("retention.ms")),
            (delayed, "", "log.retention.minutes=1", Some("retention.ms")),
            (delayed, scheduled, "", Some("delivery.mode")),
            (delayed, "cleanup.policy=delete,compact", "", Some("cleanup.policy")),
            (scheduled, "", "log.cleanup.policy=compact", Some("cleanup.policy")),
            (scheduled, "remote.storage.enable=true", "", Some("remote.storage.enable")),
            (scheduled, "", "log.message.timestamp.type=LogAppendTime", Some("message.timestamp.type")),
        ] {
            let layers = Layers { static_broker: map(broker), ..Layers::default() };
            let message = check("jobs", &map(&format!("{kind} {own}")), &layers).err();
            assert_eq!(message.is_some(), conflict.is_some(), "{kind} {own} {broker}: {message:?}");
            assert!(
                message.zip(conflict).is_none_or(|(message, name)| message.contains(name)),
                "{own} {broker}"
            );
        }
        assert!(
            check("__share_group_state", &map(scheduled), &Layers::default())
                .unwrap_err()
                .contains("internal")
        );
    }

    #[test]
    fn due_time_saturates_and_a_record_without_a_timestamp_has_none() {
        assert_eq!(Timing::Delayed(5).due(Millis::MAX), Some(Millis::MAX));
        assert_eq!([Timing::Delayed(5).due(Millis::NONE), Timing::Immediate.due(Millis::MAX)], [None, None]);
    }
}
