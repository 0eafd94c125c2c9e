//! The configs of a topic that cannot take effect as written, because of another config.

use ottla_client::Admin;
use ottla_client::admin::NewTopic;
use ottla_metadata::configs::{self as table, ConfigMap};

use super::brokers;
use super::risks::{POLICY, Values, amount, has, limit};
use crate::tiering;

/// Each limit on what a partition keeps, with the config that ends a segment in the same unit.
const BY_SEGMENT: [(&str, &str); 4] = [
    ("retention.ms", "segment.ms"),
    ("retention.bytes", "segment.bytes"),
    ("local.retention.ms", "segment.ms"),
    ("local.retention.bytes", "segment.bytes"),
];

/// The lowest `segment.bytes` that brokers accept.
const SEGMENT_BYTES_MIN: i64 = 1 << 20;

/// Each config that applies only if another one has a value or list entry, with that config and that value.
const CONDITIONAL: [(&str, &str, &str); 7] = [
    ("retention.ms", POLICY, "delete"),
    ("retention.bytes", POLICY, "delete"),
    ("delete.retention.ms", POLICY, "compact"),
    ("min.compaction.lag.ms", POLICY, "compact"),
    ("max.compaction.lag.ms", POLICY, "compact"),
    ("local.retention.ms", tiering::ENABLE, "true"),
    ("local.retention.bytes", tiering::ENABLE, "true"),
];

/// Describes the configs that others cancel, given a topic's `values` in effect. A pair of configs is reported only
/// if one of them `is_changed`, and if both values are known.
pub fn cancelled(topic: &str, values: &Values, is_changed: impl Fn(&str) -> bool) -> Vec<String> {
    let finite = |name| limit(values, name).filter(|limit| *limit < i64::MAX);
    let unmet_condition = |name: &str| {
        CONDITIONAL
            .iter()
            .find(|(config, other, value)| *config == name && has(values, other, value) == Some(false))
    };
    let mut sentences = Vec::new();
    let is_default = |name: &str| {
        table::all_topic().any(|it| it.name == name && it.default == values.get(name).map(String::as_str))
    };
    let is_affected = |&(name, other, _): &(&'static str, &str, &str)| {
        finite(name).is_some() && (is_changed(name) || is_changed(other) && !is_default(name))
    };
    for (name, ..) in CONDITIONAL.into_iter().filter(is_affected) {
        if let Some((_, other, value)) = unmet_condition(name) {
            let current = values[*other].escape_debug();
            let verb = if *other == POLICY { "include" } else { "be" };
            sentences.push(format!(
                "in {topic}, {name} has no effect, because {other} is {current}; it must {verb} {value}"
            ));
        }
    }
    for (name, of_segment) in BY_SEGMENT.into_iter().filter(|(name, _)| unmet_condition(name).is_none()) {
        let Some((retained, segment)) = finite(name).zip(limit(values, of_segment)) else { continue };
        let is_smallest = of_segment == "segment.bytes" && segment <= SEGMENT_BYTES_MIN;
        if retained < segment && (is_changed(name) || is_changed(of_segment)) && !is_smallest {
            sentences.push(format!(
                "in {topic}, {name} deletes only whole segments, and {of_segment} is {}: a partition that is written to \
                 can keep up to that much more than {}; lower {of_segment} too",
                amount(of_segment, segment),
                amount(name, retained)
            ));
        }
    }
    sentences
}

/// Describes the configs of a new topic that others cancel, including those that it inherits from the brokers.
pub async fn cancelled_in_new_topic(admin: &Admin, topic: &NewTopic) -> Vec<String> {
    // The cleanup policy and the tiering switch do not count as changes here. On a new topic, they cannot disable a
    // config that was in effect before.
    let is_set = |name: &str| {
        ![POLICY, tiering::ENABLE].contains(&name) && topic.configs.iter().any(|(other, _)| other == name)
    };
    if !CONDITIONAL.iter().any(|(name, ..)| is_set(name)) && !BY_SEGMENT.iter().any(|(_, name)| is_set(name))
    {
        return Vec::new();
    }
    let mut values = Values::new();
    if let Some(broker) = brokers::all(admin).await.first() {
        let inherited =
            |name: &str| Some((name.to_owned(), broker.topic(&ConfigMap::new(), name)?.to_string()));
        values.extend(table::all_topic().filter_map(|config| inherited(config.name)));
    }
    values.extend(topic.configs.iter().map(|(name, value)| (name.clone(), value.trim().to_owned())));
    cancelled(&topic.name, &values, is_set)
}
