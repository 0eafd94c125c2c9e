//! `--delete` and `--delete-offsets`.

use std::collections::BTreeMap;

use ottla_client::admin::GroupType;
use ottla_client::blocking::block_on;
use ottla_client::model::{ErrorCode, TopicPartition};
use ottla_client::{Admin, Error};

use super::super::options::Options;
use super::super::{java, table};
use super::{Done, list, print_error, selection};
use crate::escape;

/// The groups that were not deleted, each with the text of a Java exception.
pub type Failed = Vec<(String, String)>;

/// Divides the chosen share or streams groups into those that can be deleted and the others.
pub fn empty_groups(admin: &Admin, options: &Options, kind: GroupType) -> Done<(Vec<String>, Failed)> {
    let listed = list::listed(admin, kind, &[])?;
    let (mut empty, mut failed) = (Vec::new(), Failed::new());
    let mut chosen = list::chosen(admin, options, kind)?;
    chosen.sort();
    chosen.dedup();
    for id in chosen {
        let reason = match listed.iter().find(|group| group.id == id) {
            Some(group) if group.state == "Empty" => {
                empty.push(id);
                continue;
            }
            Some(group) => {
                let message = format!("{} group '{id}' is not EMPTY.", list::capitalised(&group.kind));
                java::exception(&Error::broker(ErrorCode::NonEmptyGroup, Some(message)))
            }
            None => {
                let missing = if kind == GroupType::Streams { "does not exist or " } else { "" };
                format!("java.lang.IllegalArgumentException: Group '{id}' {missing}is not a {kind} group.")
            }
        };
        failed.push((id, reason));
    }
    Ok((empty, failed))
}

/// Deletes groups. Returns those that were deleted, and adds the others to `failed`.
pub fn each(admin: &Admin, mut groups: Vec<String>, failed: &mut Failed) -> Vec<String> {
    groups.retain(|group| {
        let deleted = block_on(admin.delete_group(group));
        deleted.map_err(|error| failed.push((group.clone(), java::exception(&error)))).is_ok()
    });
    groups
}

/// Returns group ids as `'a', 'b'`.
pub fn quoted<'a>(groups: impl IntoIterator<Item = &'a String>) -> String {
    groups.into_iter().map(|group| format!("'{}'", escape::name(group))).collect::<Vec<_>>().join(", ")
}

/// Prints the outcome of `--delete` for groups of this type.
pub fn print_groups(kind: &str, deleted: &[String], failed: &Failed) {
    if failed.is_empty() {
        return println!("Deletion of requested {kind} groups ({}) was successful.", quoted(deleted));
    }
    print_error(&format!("Deletion of some {kind} groups failed:"));
    for (group, error) in failed {
        println!("* Group '{}' could not be deleted due to: {error}", escape::name(group));
    }
    if !deleted.is_empty() {
        let end = if kind == "streams" { "." } else { "" };
        println!("\nThese {kind} groups were deleted successfully: {}{end}", quoted(deleted));
    }
}

/// Deletes the committed offsets of the partitions that the values of `option` select.
pub fn named_offsets(admin: &Admin, options: &Options, option: &str) -> Done {
    let group = options.value("group")?.unwrap_or_default();
    let metadata = block_on(admin.metadata())?;
    let mut outcomes = BTreeMap::<TopicPartition, Option<Error>>::new();
    let mut partitions = Vec::new();
    for argument in options.values(option) {
        match selection(argument)?.expand(&metadata) {
            Ok(selected) => partitions.extend(selected),
            Err(_) => {
                outcomes.insert(
                    TopicPartition::new(argument, -1),
                    Some(ErrorCode::UnknownTopicOrPartition.into()),
                );
            }
        }
    }
    offsets(admin, group, partitions, outcomes);
    Ok(())
}

/// Deletes committed offsets, and prints their outcomes together with earlier ones.
pub fn offsets(
    admin: &Admin,
    group: &str,
    partitions: Vec<TopicPartition>,
    mut outcomes: BTreeMap<TopicPartition, Option<Error>>,
) {
    match block_on(admin.delete_offsets(group, &partitions)) {
        Ok(results) => {
            match results.values().find_map(|result| result.as_ref().err()?.code()) {
                None => println!("Request succeeded for deleting offsets from group {group}."),
                Some(
                    ErrorCode::GroupSubscribedToTopic
                    | ErrorCode::TopicAuthorizationFailed
                    | ErrorCode::UnknownTopicOrPartition,
                ) => print_error("Encountered some partition-level error, see the follow-up details."),
                Some(other) => print_error(&format!("Encountered some unknown error: {}", other.name())),
            }
            outcomes.extend(results.into_iter().map(|(partition, result)| (partition, result.err())));
        }
        Err(error) => {
            print_error(&java::message(&error));
            outcomes.extend(partitions.into_iter().map(|partition| (partition, Some(error.clone()))));
        }
    }
    let widths = [table::width(15, outcomes.keys().map(|place| &*place.topic)), 10, 15];
    print!("\n{}", table::line(&["TOPIC", "PARTITION", "STATUS"], &widths));
    for (TopicPartition { topic, partition }, error) in &outcomes {
        let partition = if *partition < 0 { "-".to_owned() } else { partition.to_string() };
        let status = error.as_ref().map(|error| format!("Error: {}", java::exception(error)));
        let status = status.unwrap_or_else(|| "Successful".to_owned());
        print!("\n{}", table::line(&[&**topic, &partition, &status], &widths));
    }
    println!();
}
