//! `kafka-share-groups`: lists, describes and deletes share groups, and resets or deletes their start offsets.

mod describe;

use std::collections::BTreeSet;

use ottla_admin::groups;
use ottla_client::Admin;
use ottla_client::admin::GroupType::Share;
use ottla_client::blocking::block_on;
use ottla_client::model::ErrorCode;

use super::super::options::{Exit, Options, Outcome};
use super::super::{java, table};
use super::{Done, Failure, check, connect, delete, list, print_error, reset};

pub const OPTIONS: &str = "
    --group <id>          The share group; may be repeated with --describe and --delete
    --all-groups          All share groups
    --topic <name>        A topic; with --reset-offsets also some of its partitions as name:0,1; may be repeated
    --all-topics          All topics for which the group has state
    --list                List share group ids
    --describe            Describe the offsets, members or state of groups
    --delete              Delete groups that have no members
    --reset-offsets       Reset the start offsets of a group that has no members
    --delete-offsets      Delete the state of a group for whole topics
    --dry-run             Print the new offsets without setting them
    --execute             Set the new offsets
    --to-datetime <time>  Reset to the first record at or after this time: 2026-01-31T12:00:00.000
    --to-earliest         Reset to the log start offset
    --to-latest           Reset to the end offset
    --members             Describe members
    --offsets             Describe start offsets and lag (the default)
    --state [states]      Describe the state; with --list, show states and filter by these
    --verbose             Show more columns
    --timeout <ms>        The timeout for each request (default: 30000)
";

const STATES: &[&str] = &["Dead", "Empty", "Stable"];
const RESETS: &[&str] = &["to-datetime", "to-earliest", "to-latest"];

pub fn run(options: &Options) -> Outcome {
    let action = checked_action(options)?;
    let admin = connect(options)?;
    let done = match action {
        "list" => list::of_type(&admin, options, Share, STATES),
        "describe" => describe::describe(&admin, options),
        "delete" => delete_groups(&admin, options),
        "reset-offsets" => reset_offsets(&admin, options),
        _ => delete_offsets(&admin, options),
    };
    done.or_else(|failure| failure.report("share"))
}

fn checked_action(options: &Options) -> Outcome<&'static str> {
    check::availability(options)?;
    options.require(&["bootstrap-server"])?;
    check::describe(options)?;
    let usage = |message: &str| Err(Exit::Usage(message.to_owned()));
    if options.has("delete") {
        match (options.has("group"), options.has("all-groups")) {
            (false, false) => return usage("Option [delete] takes the options [group] or [all-groups]"),
            (true, true) => return usage("Option [delete] takes either [group] or [all-groups], not both."),
            _ if options.has("topic") => return usage("Option [delete] does not take the option: [topic]"),
            _ => {}
        }
    }
    check::delete_offsets(options)?;
    if options.has("reset-offsets") {
        check::one_mode(options)?;
        if !options.has("group") {
            return usage("Option [reset-offsets] takes the option: [group]");
        }
        check::any_of(options, "reset-offsets", &["all-topics", "topic"])?;
        check::any_of(options, "reset-offsets", RESETS)?;
        RESETS.iter().try_for_each(|reset| options.exclude(reset, RESETS))?;
    }
    options.exclude("group", &["all-groups", "list"])?;
    options.exclude("topic", &["list", "describe"])?;
    check::one_action(options, "--reset-offsets, --delete-offsets.")
}

fn delete_groups(admin: &Admin, options: &Options) -> Done {
    let (empty, mut failed) = delete::empty_groups(admin, options, Share)?;
    let deleted = delete::each(admin, empty, &mut failed);
    delete::print_groups("share", &deleted, &failed);
    Ok(())
}

fn only_group(options: &Options) -> Done<&str> {
    Ok(options.value("group").map_err(Failure::Message)?.unwrap_or_default())
}

fn reset_offsets(admin: &Admin, options: &Options) -> Done {
    let group = only_group(options)?;
    match block_on(admin.describe_share_group(group)) {
        Ok(described) if !matches!(described.state.as_str(), "Empty" | "Dead") => {
            return Err(Failure::Fatal(format!("Share group '{group}' is not empty.")));
        }
        Err(error) if error.code() != Some(ErrorCode::GroupIdNotFound) => {
            return Err(Failure::Fatal(java::message(&error)));
        }
        _ => {}
    }
    let plan = reset::plan(admin, options, Share, group, || match options.has("topic") {
        true => reset::named_partitions(admin, options, "topic"),
        false => {
            reset::with_leaders(admin, block_on(groups::offsets(admin, group, Share))?.into_keys().collect())
        }
    })?;
    if options.has("execute") {
        block_on(plan.commit(admin)).map_err(|error| {
            let failed = match &error {
                ottla_admin::Error::Partition(partition, _) => vec![partition.to_string()],
                _ => plan.partitions.keys().map(ToString::to_string).collect(),
            };
            // Apache Kafka's tool shows the cause only in its stack trace.
            eprintln!("Caused by: {error}");
            format!("Failed altering group offsets for the following partitions: [{}]", failed.join(", "))
        })?;
    }
    reset::print(&[(group.to_owned(), reset::new_offsets(plan))], None);
    Ok(())
}

fn delete_offsets(admin: &Admin, options: &Options) -> Done {
    let topics = Vec::from_iter(options.values("topic").collect::<BTreeSet<_>>());
    let results = block_on(admin.delete_share_offsets(only_group(options)?, &topics))
        .unwrap_or_else(|error| topics.iter().map(|topic| (topic.to_string(), Err(error.clone()))).collect());
    if let Some(error) = results.values().find_map(|result| result.as_ref().err()) {
        use ErrorCode::*;
        match error.code() {
            Some(InvalidGroupId | GroupIdNotFound | GroupAuthorizationFailed | NonEmptyGroup) => {
                print_error(&java::message(error));
            }
            Some(TopicAuthorizationFailed | UnknownTopicOrPartition) => {}
            _ => print_error(&format!("Encounter some unknown error: {}", java::exception(error))),
        }
    }
    let widths = [table::width(15, topics.into_iter())];
    print!("\n{}", table::line(&["TOPIC", "STATUS"], &widths));
    for (topic, result) in results {
        let status =
            result.map_or_else(|error| format!("Error: {}", java::message(&error)), |()| "Successful".into());
        print!("\n{}", table::line(&[topic, status], &widths));
    }
    println!();
    Ok(())
}
