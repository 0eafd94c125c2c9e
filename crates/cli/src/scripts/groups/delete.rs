//! `--delete` and `--delete-offsets`.

use std::collections::BTreeMap;

use ottla_client::blocking::block_on;
use ottla_client::model::{ErrorCode, TopicPartition};
use ottla_client::{Admin, Error};

use super::super::options::Options;
use super::super::{java, table};
use super::{Done, group_ids, print_error, selection};

pub fn groups(admin: &Admin, options: &Options) -> Done {
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    for group in group_ids(admin, options)? {
        match block_on(admin.delete_group(&group)) {
            Ok(()) => deleted.push(format!("'{group}'")),
            Err(error) => failed.push((group, error)),
        }
    }
    if failed.is_empty() {
        println!("Deletion of requested consumer groups ({}) was successful.", deleted.join(", "));
        return Ok(());
    }
    print_error("Deletion of some consumer groups failed:");
    for (group, error) in failed {
        println!("* Group '{group}' could not be deleted due to: {}", java::exception(&error));
    }
    if !deleted.is_empty() {
        println!("\nThese consumer groups were deleted successfully: {}", deleted.join(", "));
    }
    Ok(())
}

pub fn offsets(admin: &Admin, options: &Options) -> Done {
    let group = options.value("group")?.unwrap_or_default();
    let metadata = block_on(admin.metadata())?;
    let mut outcomes = BTreeMap::<TopicPartition, Option<Error>>::new();
    let mut partitions = Vec::new();
    for argument in options.values("topic") {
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
    Ok(())
}
