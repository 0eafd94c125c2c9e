//! `--reset-offsets`: plans and prints the new offsets of groups that have no members.

use std::collections::BTreeMap;

use ottla_admin::offsets::Leaderless;
use ottla_admin::reset::{Reset, ResetPlan, ResetTo};
use ottla_admin::selection::require_leaders;
use ottla_client::Admin;
use ottla_client::admin::GroupType;
use ottla_client::blocking::block_on;
use ottla_client::consumer::ResetPolicy;
use ottla_client::model::{Millis, TopicPartition};

use super::super::options::Options;
use super::super::table;
use super::{Done, Failure, print_error, selection};
use crate::plan_file::{self, InvalidRow, Plan};
use crate::utc::Timestamp;

/// The options that say to which offsets a group is reset.
pub const RESETS: &[&str] = &[
    "to-offset",
    "shift-by",
    "to-datetime",
    "by-duration",
    "to-earliest",
    "to-latest",
    "to-current",
    "from-file",
];

/// Computes the new offsets of a group in the partitions that `scope` returns, and prints the warnings about them.
pub fn plan(
    admin: &Admin,
    options: &Options,
    kind: GroupType,
    group: &str,
    scope: impl FnOnce() -> Done<Vec<TopicPartition>>,
) -> Done<ResetPlan> {
    let (to, partitions) = request(options, group, scope)?;
    let plan = block_on(ResetPlan::of_type(admin, kind, group, &partitions, &to, Leaderless::Wait))?;
    warn(&to, &partitions, &plan);
    Ok(plan)
}

/// Reduces a plan to its new offsets.
pub fn new_offsets(plan: ResetPlan) -> Plan {
    plan.partitions.into_iter().map(|(of, reset)| (of, reset.new)).collect()
}

/// Prints the error for a group that has members.
pub fn print_active(group: &str, state: &str) {
    print_error(&format!(
        "Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
    ));
}

/// Reads from the options to which offsets, and in which partitions, a group is reset.
fn request(
    options: &Options,
    group: &str,
    scope: impl FnOnce() -> Done<Vec<TopicPartition>>,
) -> Done<(ResetTo, Vec<TopicPartition>)> {
    let Some(reset) = RESETS.iter().find(|reset| options.has(reset)) else {
        scope()?;
        return Err(Failure::Usage(
            "Option '[reset-offsets]' requires one of the following scenarios: [[shift-by], [from-file], \
             [to-datetime], [by-duration], [to-latest], [to-current], [to-earliest], [to-offset]]"
                .into(),
        ));
    };
    let number = match *reset {
        "to-offset" | "shift-by" => options.number::<i64>(reset)?.unwrap_or_default(),
        _ => 0,
    };
    let mut partitions = scope()?;
    let to = match *reset {
        "to-offset" => ResetTo::Offset(number),
        "shift-by" => ResetTo::Shift(number),
        "to-earliest" => ResetTo::Earliest,
        "to-latest" => ResetTo::Latest,
        "to-current" => ResetTo::Current,
        "to-datetime" | "by-duration" => ResetTo::Time(time(options, reset)?),
        _ => {
            let offsets = from_file(options)?.remove(group).unwrap_or_else(|| {
                print_error(&format!("No reset plan for group {group} found"));
                Plan::new()
            });
            partitions = offsets.keys().cloned().collect();
            ResetTo::Offsets(offsets)
        }
    };
    Ok((to, partitions))
}

/// Returns the time that the option `to-datetime` or `by-duration` names.
pub fn time(options: &Options, option: &str) -> Done<Millis> {
    let text = options.value(option)?.unwrap_or_default();
    if option == "by-duration" {
        return match ResetPolicy::parse(&format!("by_duration:{text}")) {
            Some(ResetPolicy::ByDuration { ms }) => Ok(Millis(Timestamp::now().0 - ms)),
            _ => Err(Failure::Message("Text cannot be parsed to a Duration".into())),
        };
    }
    let wrong = |reason: &str| Failure::Message(format!("java.text.ParseException: {reason}"));
    let Some((_, clock)) = text.split_once('T') else {
        return Err(wrong("Error parsing timestamp. It does not contain a 'T' according to ISO8601 format"));
    };
    // A time without a zone is UTC, and Apache Kafka's error message shows the added `Z`.
    let zone = if clock.contains(['Z', '+', '-']) { "" } else { "Z" };
    time_of_java(text).map(Millis).ok_or_else(|| wrong(&format!("Unparseable date: \"{text}{zone}\"")))
}

/// Parses a time as Java's `SimpleDateFormat` does: the digits after the dot count milliseconds, so `.5` is 5 ms.
pub fn time_of_java(text: &str) -> Option<i64> {
    let (seconds, rest) = text.split_once('.')?;
    let (ms, zone) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len()));
    let ms = ms.parse::<i64>().ok().filter(|ms| *ms < 1000)?;
    let Timestamp(time) = format!("{seconds}{zone}").parse().ok()?;
    Some(time + ms)
}

/// Returns the partitions that the values of `option` select. Only `--from-file` can do without any.
pub fn named_partitions(admin: &Admin, options: &Options, option: &str) -> Done<Vec<TopicPartition>> {
    if !options.has(option) && !options.has("from-file") {
        return Err(Failure::Usage(
            "One of the reset scopes should be defined: --all-topics, --topic.".into(),
        ));
    }
    let metadata = block_on(admin.metadata())?;
    let mut partitions = Vec::new();
    for argument in options.values(option) {
        partitions.extend(selection(argument)?.expand(&metadata)?);
    }
    require_leaders(&metadata, &partitions)?;
    Ok(partitions)
}

/// Returns the partitions if each has a leader.
pub fn with_leaders(admin: &Admin, partitions: Vec<TopicPartition>) -> Done<Vec<TopicPartition>> {
    require_leaders(&*block_on(admin.metadata())?, &partitions)?;
    Ok(partitions)
}

/// Prints Apache Kafka's warnings about offsets that differ from the requested ones.
fn warn(to: &ResetTo, partitions: &[TopicPartition], plan: &ResetPlan) {
    if let ResetTo::Time(_) = to {
        let empty = partitions.iter().filter(|of| plan.partitions[*of].requested.is_none());
        for TopicPartition { topic, partition } in empty {
            println!(
                "\nWarn: Partition {partition} from topic {topic} is empty. Falling back to latest known offset."
            );
        }
        return;
    }
    for (partition, &Reset { new, requested, .. }) in &plan.partitions {
        let Some(offset) = requested.filter(|offset| *offset != new) else { continue };
        let (word, which) = if offset > new { ("higher", "latest") } else { ("lower", "earliest") };
        eprintln!(
            "WARN New offset ({offset}) is {word} than {which} offset for topic partition {partition}. Value will be \
             set to {new}"
        );
    }
}

/// Returns the group if the options name exactly one. Rows of the CSV file then omit it.
fn only_group(options: &Options) -> Option<&str> {
    options.values("group").next().filter(|_| options.values("group").count() == 1)
}

/// Reads the plans of `--from-file`.
fn from_file(options: &Options) -> Done<BTreeMap<String, Plan>> {
    let path = options.value("from-file")?.unwrap_or_default();
    let text =
        crate::text::read(path).map_err(|error| Failure::Message(format!("cannot read {path}: {error}")))?;
    let group = only_group(options);
    plan_file::parse(&text, group).map_err(|InvalidRow { line, text }| {
        let expected =
            if group.is_some() { "topic,partition,offset" } else { "group,topic,partition,offset" };
        Failure::Message(format!("{path}:{line}: `{text}` is not {expected}"))
    })
}

/// Prints the plans like [`print()`], or as CSV for `--export`.
pub fn print_or_export(options: &Options, plans: &[(String, Plan)], widths: Option<[usize; 4]>) {
    match options.has("export") {
        true => println!("{}", plan_file::format(plans, only_group(options))),
        false => print(plans, widths),
    }
}

/// Prints the plans as a table. Without `widths`, its columns fit their cells.
pub fn print(plans: &[(String, Plan)], widths: Option<[usize; 4]>) {
    let groups = plans.iter().map(|(group, _)| group.as_str());
    let topics = plans.iter().flat_map(|(_, plan)| plan.keys().map(|place| &*place.topic));
    let widths = widths.unwrap_or([table::width(15, groups), table::width(15, topics), 10, 0]);
    if !plans.is_empty() {
        print!("\n{}", table::line(&["GROUP", "TOPIC", "PARTITION", "NEW-OFFSET"], &widths));
    }
    for (group, plan) in plans {
        for (TopicPartition { topic, partition }, offset) in plan {
            let cells = [group.as_str(), topic, &partition.to_string(), &offset.to_string()];
            print!("\n{}", table::line(&cells, &widths));
        }
    }
    println!();
}
