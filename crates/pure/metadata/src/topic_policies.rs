//! Topic policies: the cluster-wide broker configs `topic.policies.NAME.KEY`, and the topics that violate them.
//!
//! The controller and `ottla topics check` both evaluate them through this module. Apache Kafka stores such configs
//! without checking them, so a policy can be invalid. It is then kept with its defects, and never skipped.

mod allowed;
mod rule;

use std::collections::BTreeMap;
use std::fmt;

pub use ottla_patterns::{Budget, OverBudget};

use self::rule::Rule;
use crate::configs::{ConfigDef, ConfigValue};

/// The start of the names of all policies' configs.
pub const PREFIX: &str = crate::configs::TOPIC_POLICIES_PREFIX;
/// The most policies of a cluster.
pub const POLICIES_MAX: usize = 100;

/// The policies of a cluster, by name.
#[derive(Debug, Default)]
pub struct TopicPolicies(BTreeMap<String, BTreeMap<String, Entry>>);

/// One key of a policy.
#[derive(Debug)]
struct Entry {
    text: String,
    rule: Result<Rule, String>,
}

/// Returns the value of a topic's config to check, or `None` to skip the config.
pub type ConfigLookup<'a> = &'a dyn Fn(&'static ConfigDef) -> Option<ConfigValue>;

/// The properties of a topic to check. The default checks none.
#[derive(Clone, Copy, Default)]
pub struct Subject<'a> {
    /// Whether `name.pattern` applies.
    pub checks_name: bool,
    pub partitions: Option<usize>,
    /// The different numbers of replicas of its partitions.
    pub replication_factors: &'a [usize],
    /// Returns [resolved](resolve) values.
    pub configs: Option<ConfigLookup<'a>>,
    pub is_deleted: bool,
}

/// A key of a policy that a topic does not satisfy. It is displayed as the message for a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub topic: String,
    pub policy: String,
    pub key: String,
    /// The topic's value, or `None` if the key or its value is invalid.
    pub value: Option<String>,
    /// The key's value in the policy.
    pub allowed: String,
    /// The end of the message.
    detail: String,
}

impl TopicPolicies {
    /// Replaces the policies with those among the cluster-wide broker configs. Compiles only what has changed.
    pub fn update<'a>(&mut self, configs: impl IntoIterator<Item = (&'a str, &'a str)>) {
        let mut old = std::mem::take(&mut self.0);
        for (name, text) in configs {
            let Some((policy, key)) = split_config_name(name) else { continue };
            let known =
                old.get_mut(policy).and_then(|entries| entries.remove(key)).filter(|it| it.text == text);
            let entry =
                known.unwrap_or_else(|| Entry { text: text.to_owned(), rule: Rule::parse(key, text) });
            self.0.entry(policy.to_owned()).or_default().insert(key.to_owned(), entry);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a message for each invalid config.
    pub fn defects(&self) -> impl Iterator<Item = String> {
        self.0.iter().flat_map(|(policy, entries)| {
            entries
                .iter()
                .filter_map(move |(key, entry)| Some(defect(policy, key, entry.rule.as_ref().err()?)))
        })
    }

    /// Returns the policies whose `topics` matches none of these names.
    pub fn unused(&self, topics: &[&str]) -> Vec<&str> {
        let is_unused = |entry: &Entry| match &entry.rule {
            Ok(Rule::Topics(pattern)) => {
                topics.iter().all(|topic| matches!(pattern.matches(topic, &Budget::default()), Ok(false)))
            }
            _ => false,
        };
        let unused = self.0.iter().filter(|(_, entries)| entries.get(rule::TOPICS).is_some_and(is_unused));
        unused.map(|(policy, _)| policy.as_str()).collect()
    }

    /// Returns the violations of all policies that match `topic`. Each defect of such a policy counts as one, and a
    /// policy whose `topics` is invalid matches every topic.
    pub fn violations(
        &self,
        topic: &str,
        subject: Subject<'_>,
        budget: &Budget,
    ) -> Result<Vec<Violation>, OverBudget> {
        let mut violations = Vec::new();
        for (policy, entries) in &self.0 {
            if let Some(Entry { rule: Ok(Rule::Topics(pattern)), .. }) = entries.get(rule::TOPICS)
                && !pattern.matches(topic, budget)?
            {
                continue;
            }
            for (key, Entry { text, rule }) in entries {
                budget.scan(text.len())?;
                let (value, detail) = match rule {
                    Err(cause) => (None, defect(policy, key, cause)),
                    Ok(rule) => match rule.breach(key, topic, subject, budget)? {
                        Some((value, detail)) => (Some(value), detail),
                        None => continue,
                    },
                };
                let [topic, policy, key, allowed] = [topic, policy, key, text.trim()].map(str::to_owned);
                violations.push(Violation { topic, policy, key, value, allowed, detail });
            }
        }
        Ok(violations)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.value.is_some() { "violates" } else { "cannot be checked against" };
        write!(f, "Topic {} {verb} policy {}: {}.", self.topic, self.policy, self.detail)
    }
}

fn defect(policy: &str, key: &str, cause: &str) -> String {
    let dot = if key.is_empty() { "" } else { "." };
    format!("{PREFIX}{policy}{dot}{key} is invalid: {cause}")
}

/// Splits `topic.policies.NAME.KEY` into the policy's name and the key, which may be empty.
pub fn split_config_name(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(PREFIX).map(|rest| rest.split_once('.').unwrap_or((rest, "")))
}

/// Returns whether a name is that of a policy's config, or would be with the right prefix, as `topic.policy.a.delete`.
pub fn is_meant(name: &str) -> bool {
    let is_misspelt = || match Vec::from_iter(name.to_ascii_lowercase().splitn(4, '.'))[..] {
        [first, second, _, key] => {
            first.starts_with("topic") && second.starts_with("pol") && rule::is_key(key)
        }
        _ => false,
    };
    name.starts_with(PREFIX) || is_misspelt()
}

/// Checks a config for which [`is_meant`] holds, of a `broker` that is empty for all brokers. The error is the
/// message for INVALID_CONFIG.
pub fn check_config(broker: &str, name: &str, value: &str) -> Result<(), String> {
    if !broker.is_empty() {
        return Err(format!(
            "{name} applies to the whole cluster: set it as the default of all brokers, not for broker {broker}."
        ));
    }
    match split_config_name(name).filter(|(policy, _)| crate::configs::mirrors::is_valid_name(policy)) {
        Some((policy, key)) => {
            Rule::parse(key, value).map(drop).map_err(|cause| defect(policy, key, &cause) + ".")
        }
        None => Err(format!(
            "{name} is not of the form {PREFIX}NAME.KEY, with a name of 1 to {} letters, digits, '-' and '_'.",
            crate::configs::mirrors::NAME_BYTES_MAX
        )),
    }
}

/// Returns whether no policy can govern a topic config, because it is the state of a mirror or of a reassignment.
pub fn is_exempt_config(name: &str) -> bool {
    crate::configs::mirrors::is_topic_config(name) || name.ends_with(".replication.throttled.replicas")
}

/// Returns the value that takes effect for a topic's config, which can be that of another config. `get` returns the
/// topic's own or inherited values.
pub fn resolve(name: &str, get: impl Fn(&str) -> Option<ConfigValue>) -> Option<ConfigValue> {
    match (get(name), name.strip_prefix("local.")) {
        (Some(ConfigValue::Long(-2)), Some(total)) => get(total),
        (value, _) if name == "segment.bytes" => get("internal.segment.bytes").or(value),
        (Some(ConfigValue::List(entries)), _) => Some(allowed::as_set(entries)),
        (value, _) => value,
    }
}
