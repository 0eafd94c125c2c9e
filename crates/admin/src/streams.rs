//! The topics of a streams group.

use std::collections::BTreeSet;

use ottla_client::admin::StreamsGroupDescription;

/// Returns the application's own topics that the group reads.
pub fn input_topics(group: &StreamsGroupDescription) -> BTreeSet<&str> {
    group.subtopologies.iter().flat_map(|part| &part.source_topics).map(String::as_str).collect()
}

/// Returns the repartition and changelog topics, except for inputs that also serve as changelogs.
pub fn internal_topics(group: &StreamsGroupDescription) -> BTreeSet<&str> {
    let inputs = input_topics(group);
    let parts = group.subtopologies.iter();
    let topics = parts.flat_map(|part| part.repartition_source_topics.iter().chain(&part.changelog_topics));
    topics.map(String::as_str).filter(|topic| !inputs.contains(topic)).collect()
}

/// Returns whether Kafka Streams gives this name to an internal topic of the group. A member can declare any topic as
/// internal, so only these are safe to delete with the group.
pub fn has_internal_name(group: &str, topic: &str) -> bool {
    const SUFFIXES: &[&str] =
        &["-changelog", "-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
    const JOINS: &[&str] =
        &["-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION", "-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE"];
    let numbered = topic.strip_suffix("-topic").and_then(|rest| rest.rsplit_once('-'));
    let is_of_join = numbered.is_some_and(|(name, number)| {
        number.parse::<u64>().is_ok() && JOINS.iter().any(|join| name.ends_with(join))
    });
    topic.strip_prefix(group).is_some_and(|rest| rest.starts_with('-'))
        && (is_of_join || SUFFIXES.iter().any(|suffix| topic.ends_with(suffix)))
}
