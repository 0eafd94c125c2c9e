//! `kafka-streams-groups`: lists, describes and deletes streams groups with their internal topics, and resets or
//! deletes their offsets.

mod describe;

use std::collections::BTreeMap;

use ottla_admin::streams;
use ottla_client::admin::GroupType::Streams;
use ottla_client::admin::StreamsGroupDescription;
use ottla_client::blocking::block_on;
use ottla_client::model::{ErrorCode, TopicPartition};
use ottla_client::{Admin, Error};

use super::super::java;
use super::super::options::{Exit, Options, Outcome};
use super::{Done, Failure, check, connect, delete, list, print_error, reset};
use crate::plan_file::Plan;

pub const OPTIONS: &str = "
    --group <id>                    The streams group; may be repeated
    --all-groups                    All streams groups
    --input-topic <name>            An input topic, or some of its partitions as name:0,1; may be repeated
    --all-input-topics              All source topics of the topology for which the group has committed offsets
    --list                          List streams group ids
    --describe                      Describe the lag, members or state of groups
    --delete                        Delete groups that have no members
    --delete-internal-topic <name>  With --reset-offsets --execute, also delete this topic; may be repeated
    --delete-all-internal-topics    With --delete or --reset-offsets --execute, also delete the internal topics
    --members                       Describe members and their tasks
    --offsets                       Describe the lag of the active tasks (the default)
    --state [states]                Describe the state; with --list, show states and filter by these
";

const STATES: &[&str] = &["Assigning", "Dead", "Empty", "NotReady", "Reconciling", "Stable"];

pub fn run(options: &Options) -> Outcome {
    let action = checked_action(options)?;
    let admin = connect(options)?;
    let done = match action {
        "list" => list::of_type(&admin, options, Streams, STATES),
        "describe" => describe::describe(&admin, options),
        "delete" => delete_groups(&admin, options),
        "reset-offsets" => reset_offsets(&admin, options),
        _ => delete_offsets(&admin, options),
    };
    // Unlike the tools for the other types, this one exits with 1 after a failure.
    done.or_else(|failure| failure.report("streams").and(Err(Exit::Status(1))))
}

fn checked_action(options: &Options) -> Outcome<&'static str> {
    check::availability(options)?;
    options.require(&["bootstrap-server"])?;
    check::describe(options)?;
    let usage = |message: &str| Err(Exit::Usage(message.to_owned()));
    let has_topics = options.has("input-topic") || options.has("all-input-topics");
    check::any_of(options, "delete", check::GROUPS)?;
    if options.has("delete") && has_topics {
        return usage("Kafka Streams does not support topic-specific offset deletion from a streams group.");
    }
    if options.has("delete-offsets") {
        let groups: Vec<_> = options.values("group").collect();
        if !has_topics || groups.is_empty() {
            return usage(
                "Option [delete-offsets] takes the [group] and one of these options: [all-input-topics], [input-topic]",
            );
        }
        if groups.len() > 1 {
            let groups = groups.join(", ");
            return usage(&format!(
                "Option [delete-offsets] supports only one [group] at a time, but found: [{groups}]"
            ));
        }
    }
    let (resets, executes) = (options.has("reset-offsets"), options.has("execute"));
    if resets {
        check::one_mode(options)?;
        check::reset(options)?;
    }
    if options.has("delete-all-internal-topics") {
        check::any_of(options, "delete-all-internal-topics", &["delete", "reset-offsets"])?;
        if resets && !executes {
            return usage(
                "Option [delete-all-internal-topics] takes [execute] when [reset-offsets] is used.",
            );
        }
    } else if options.has("delete-internal-topic") && !(resets && executes) {
        return usage("Option [delete-internal-topic] takes [reset-offsets] when [execute] is used.");
    }
    if (options.has("dry-run") || executes) && !resets {
        return usage("Only Option [reset-offsets] accepts [execute] or [dry-run]");
    }
    options.exclude("list", &["members", "offsets"])?;
    options.exclude("group", &["all-groups", "list"])?;
    options.exclude("input-topic", &["list", "describe", "delete"])?;
    check::one_action(options, "--reset-offsets, or --delete-offsets.")
}

fn delete_groups(admin: &Admin, options: &Options) -> Done {
    let (empty, mut failed) = delete::empty_groups(admin, options, Streams)?;
    // The topology is deleted with the group.
    let mut topics = BTreeMap::new();
    for group in empty.iter().filter(|_| options.has("delete-all-internal-topics")) {
        topics.insert(group.clone(), internal_topics(&block_on(admin.describe_streams_group(group))?));
    }
    let deleted = delete::each(admin, empty, &mut failed);
    topics.retain(|group, topics| deleted.contains(group) && !topics.is_empty());
    let mut failures = BTreeMap::new();
    for (group, topics) in &topics {
        for (topic, error) in delete_topics(admin, topics) {
            println!("Failed to delete internal topic: {topic}");
            failures.entry(group).or_insert(error);
        }
    }
    delete::print_groups("streams", &deleted, &failed);
    if !failures.is_empty() {
        println!("Deletion of some associated internal topics failed:");
    } else if !topics.is_empty() {
        let groups = delete::quoted(topics.keys());
        println!("Deletion of associated internal topics of the streams groups ({groups}) was successful.");
    }
    for (group, error) in failures {
        let error = java::exception(&error);
        println!("* Internal topics of the streams group '{group}' could not be deleted due to: {error}");
    }
    Ok(())
}

/// Returns the internal topics that are safe to delete, and prints the others.
fn internal_topics(group: &StreamsGroupDescription) -> Vec<String> {
    let (own, others): (Vec<_>, Vec<_>) = streams::internal_topics(group)
        .into_iter()
        .partition(|topic| streams::has_internal_name(&group.id, topic));
    for topic in others {
        print_error(&format!(
            "The internal topic '{topic}' is not inferred as internal and thus will not be deleted with the group '{}'.",
            group.id
        ));
    }
    own.into_iter().map(str::to_owned).collect()
}

/// Deletes topics, and returns those that failed.
fn delete_topics<'a>(admin: &Admin, topics: &'a [String]) -> Vec<(&'a String, Error)> {
    topics.iter().filter_map(|topic| Some((topic, block_on(admin.delete_topic(topic)).err()?))).collect()
}

fn reset_offsets(admin: &Admin, options: &Options) -> Done {
    let mut plans = Vec::new();
    for group in list::chosen(admin, options, Streams)? {
        let offsets = reset_group(admin, options, &group)?;
        plans.push((group, offsets));
    }
    reset::print_or_export(options, &plans, Some([30, 30, 10, 15]));
    Ok(())
}

fn reset_group(admin: &Admin, options: &Options, id: &str) -> Done<Plan> {
    let group = match block_on(admin.describe_streams_group(id)) {
        Ok(group) if !matches!(group.state.as_str(), "Empty" | "Dead") => {
            reset::print_active(id, &group.state);
            return Ok(Plan::new());
        }
        Ok(group) => Some(group),
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => None,
        Err(error) => return Err(Failure::Nested(error)),
    };
    let mut is_rejected = false;
    let plan = reset::plan(admin, options, Streams, id, || {
        if options.has("all-input-topics") {
            return committed_inputs(admin, id);
        }
        let mut partitions = reset::named_partitions(admin, options, "input-topic")?;
        let committed = block_on(admin.committed_offsets(id))?;
        is_rejected = !partitions.iter().all(|partition| committed.contains_key(partition));
        if is_rejected {
            print_error(&format!("One or more topics are not part of the group '{id}'."));
            partitions.clear();
        }
        Ok(partitions)
    })?;
    if options.has("execute") && !plan.partitions.is_empty() {
        block_on(plan.commit(admin))?;
    }
    is_rejected |= options.has("from-file") && plan.partitions.is_empty();
    // The state must stay if the offsets were not reset as requested.
    if let Some(group) = group.filter(|_| options.has("execute") && !is_rejected) {
        let topics = match options.has("delete-all-internal-topics") {
            true => internal_topics(&group),
            false => options.values("delete-internal-topic").map(str::to_owned).collect(),
        };
        if let Some((_, error)) = delete_topics(admin, &topics).first() {
            let reason = match error.code() {
                Some(ErrorCode::UnknownTopicOrPartition) => "because the topics do not exist.".to_owned(),
                _ => format!("due to {}", java::exception(error)),
            };
            print_error(&format!("Deleting internal topics for group '{id}' failed {reason}"));
        }
    }
    Ok(reset::new_offsets(plan))
}

/// Returns the partitions of the topology's source topics for which the group has committed offsets.
fn committed_inputs(admin: &Admin, id: &str) -> Done<Vec<TopicPartition>> {
    let group = block_on(admin.describe_streams_group(id)).map_err(Failure::Nested)?;
    let inputs = streams::input_topics(&group);
    let committed = block_on(admin.committed_offsets(id)).map_err(Failure::Nested)?;
    Ok(committed.into_keys().filter(|partition| inputs.contains(&*partition.topic)).collect())
}

fn delete_offsets(admin: &Admin, options: &Options) -> Done {
    let group = options.value("group")?.unwrap_or_default();
    match options.has("all-input-topics") {
        true => delete::offsets(admin, group, committed_inputs(admin, group)?, BTreeMap::new()),
        false => delete::named_offsets(admin, options, "input-topic")?,
    }
    Ok(())
}
