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
    let mut sentences = describe_unmet_conditions(topic, values, &is_changed);
    sentences.extend(describe_large_segments(topic, values, &is_changed));
    sentences
}

/// Describes each limit that has no effect, because a config that it depends on has the wrong value.
fn describe_unmet_conditions(topic: &str, values: &Values, is_changed: impl Fn(&str) -> bool) -> Vec<String> {
    let is_default = |name: &str| {
        table::all_topic().any(|it| it.name == name && it.default == values.get(name).map(String::as_str))
    };
    let mut sentences = Vec::new();
    for (name, condition, _) in CONDITIONAL {
        // A change of the condition matters only if the limit differs from its default.
        let is_affected = is_changed(name) || is_changed(condition) && !is_default(name);
        if is_affected
            && finite_limit(values, name).is_some()
            && let Some((other, value)) = unmet_condition(values, name)
        {
            let current = values[other].escape_debug();
            let verb = if other == POLICY { "include" } else { "be" };
            sentences.push(format!(
                "in {topic}, {name} has no effect, because {other} is {current}; it must {verb} {value}"
            ));
        }
    }
    sentences
}

/// Describes each retention limit that is smaller than a segment, so that a partition keeps more than the limit says.
fn describe_large_segments(topic: &str, values: &Values, is_changed: impl Fn(&str) -> bool) -> Vec<String> {
    let mut sentences = Vec::new();
    for (name, of_segment) in
        BY_SEGMENT.into_iter().filter(|(name, _)| unmet_condition(values, name).is_none())
    {
        let Some(retained) = finite_limit(values, name) else { continue };
        let Some(segment) = limit(values, of_segment) else { continue };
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

/// Returns a config that `name` depends on and the value that it needs, if it is known to have another value.
fn unmet_condition(values: &Values, name: &str) -> Option<(&'static str, &'static str)> {
    let mut conditions = CONDITIONAL.into_iter().filter(|(config, ..)| *config == name);
    let (_, other, value) = conditions.find(|(_, other, value)| has(values, other, value) == Some(false))?;
    Some((other, value))
}

fn finite_limit(values: &Values, name: &str) -> Option<i64> {
    limit(values, name).filter(|limit| *limit < i64::MAX)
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
