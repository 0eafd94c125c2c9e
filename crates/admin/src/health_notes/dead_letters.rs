//! The notes about share groups whose dead letters would wait or be lost, because their topic cannot take any.
//!
//! A broker accepts a missing topic, as Apache Kafka does: it may be created later. A group or a topic whose
//! configs this principal may not read is not reported.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_client::admin::ConfigResourceType::{Broker, Topic};
use ottla_client::{Client, Result};
use ottla_model::{ErrorCode, NodeId};
use ottla_protocol::api::describe_configs::DescribeConfigsResult;

use super::group_configs::{describe, of_groups, value};
use crate::units::plural;

const TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";
const TOPIC_ENABLE: &str = "errors.deadletterqueue.group.enable";
const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";

/// Returns a note for each such topic, according to the first broker of `up`.
pub(super) async fn notes(client: &Client, up: &[NodeId], timeout: Duration) -> Vec<String> {
    let Some(broker) = up.first() else { return Vec::new() };
    client.within(timeout, "checking dead-letter topics", check(client, *broker)).await.unwrap_or_default()
}

async fn check(client: &Client, broker: NodeId) -> Result<Vec<String>> {
    let groups = of_groups(client, broker, &[TOPIC_NAME]).await?;
    let mut users = BTreeMap::<&str, BTreeSet<&str>>::new();
    for group in &groups {
        if let Some(topic) = value(group, TOPIC_NAME).filter(|name| !name.is_empty()) {
            users.entry(topic).or_default().insert(&group.resource_name);
        }
    }
    if users.is_empty() {
        return Ok(Vec::new());
    }
    let rules = describe(client, broker, Broker, &[&broker.to_string()], &[PREFIX, AUTO_CREATE]).await?;
    let (rules, names) =
        (rules.into_iter().next().unwrap_or_default(), Vec::from_iter(users.keys().copied()));
    let topics = describe(client, broker, Topic, &names, &[TOPIC_ENABLE]).await?;
    let notes = topics.iter().filter_map(|topic| {
        let ((fate, problem), groups) = (problem(topic, &rules)?, users.get(topic.resource_name.as_str())?);
        let (name, first) = (topic.resource_name.escape_debug(), groups.first()?.escape_debug());
        let groups = match groups.len() - 1 {
            0 => first.to_string(),
            others => format!("{first} and {}", plural(others, "other group")),
        };
        Some(format!("the dead letters of group {groups} would {fate}, because topic {name} {problem}"))
    });
    Ok(notes.collect())
}

/// Checks whether `topic` can take dead letters from a broker with the configs `rules`. If not, returns whether they
/// would wait or be lost, and the cause with its remedy.
fn problem(topic: &DescribeConfigsResult, rules: &DescribeConfigsResult) -> Option<(&'static str, String)> {
    let (name, error) = (topic.resource_name.as_str(), ErrorCode::from_wire(topic.error_code));
    if error == ErrorCode::InvalidTopicException {
        Some(("be lost", format!("has an invalid name; correct {TOPIC_NAME}")))
    } else if let Some(prefix) = value(rules, PREFIX).filter(|prefix| !name.starts_with(prefix)) {
        Some(("be lost", format!("lacks the prefix {prefix:?}; correct {TOPIC_NAME}")))
    } else if error == ErrorCode::UnknownTopicOrPartition {
        (value(rules, AUTO_CREATE)? == "false").then(|| {
            ("wait", format!("does not exist; run `ottla topics create {name} --config {TOPIC_ENABLE}=true`"))
        })
    } else {
        (value(topic, TOPIC_ENABLE)? == "false").then(|| {
            ("wait", format!("does not accept them; run `ottla topics set {name} {TOPIC_ENABLE}=true`"))
        })
    }
}
