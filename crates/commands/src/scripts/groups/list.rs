//! `kafka-groups`, which lists groups of all types, and `--list` of the tools for one type.

use ottla_client::Admin;
use ottla_client::admin::{GroupFilter, GroupListing, GroupType};
use ottla_client::blocking::block_on;

use super::super::options::{Exit, Options, Outcome};
use super::super::{java, session, table};
use super::{Done, Failure};
use crate::escape;

pub const OPTIONS: &str = "
    --list                 List groups with their types and protocols
    --group-type <type>    Only groups of this type: classic, consumer, share or streams
    --protocol <protocol>  Only groups with this protocol type
    --consumer             Only consumer groups, of either protocol
    --share                Only share groups
    --streams              Only streams groups
";

/// The error for a call without a broker.
pub const NO_BOOTSTRAP: &str = "Missing required option(s) [bootstrap-server]";

/// Runs `kafka-groups`.
pub fn run(options: &Options) -> Outcome {
    if !options.has("bootstrap-server") {
        return Err(Exit::Usage(NO_BOOTSTRAP.into()));
    }
    if !options.has("list") {
        return Err(Exit::Usage("Command must include exactly one action: --list.".into()));
    }
    let kind = options.value("group-type")?.map(str::parse::<GroupType>).transpose();
    let kind = kind.map_err(|_| Exit::Failed("--group-type must be a valid group type.".into()))?;
    for name in ["consumer", "share", "streams"] {
        options.exclude(name, &["consumer", "group-type", "protocol", "share", "streams"])?;
    }
    let kind = kind.or(options.has("share").then_some(GroupType::Share));
    let kind = kind.or(options.has("streams").then_some(GroupType::Streams));
    let protocol = options.value("protocol")?;
    let filter = GroupFilter { types: Vec::from_iter(kind), ..Default::default() };
    let mut groups = block_on(session::open(options)?.list_groups_matching(&filter)).map_err(|error| {
        println!("Error while executing groups command : {}", java::message(&error));
        Exit::Status(1)
    })?;
    groups.retain(|group| match protocol {
        Some(protocol) => group.protocol == protocol,
        None => !options.has("consumer") || matches!(group.protocol.as_str(), "consumer" | ""),
    });
    let rows: Vec<_> = groups
        .iter()
        .map(|group| [group.id.clone(), capitalised(&group.kind), group.protocol.clone()])
        .collect();
    let widths = [table::width(20, rows.iter().flatten().map(String::as_str)); 3];
    println!("{}", table::line(&["GROUP", "TYPE", "PROTOCOL"], &widths));
    rows.iter().for_each(|row| println!("{} ", table::line(row, &widths)));
    Ok(())
}

/// Returns a group type as Java prints it.
pub fn capitalised(kind: &str) -> String {
    let mut letters = kind.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}

/// Parses the value of `--state` or `--type`, a list of words from `valid`. `what` is its name in the error.
pub fn filter(options: &Options, name: &str, what: &str, valid: &[&'static str]) -> Done<Vec<&'static str>> {
    let Some(text) = options.value(name)?.filter(|text| !text.is_empty()) else { return Ok(Vec::new()) };
    let find = |word: &str| valid.iter().find(|valid| valid.eq_ignore_ascii_case(word.trim())).copied();
    let words: Option<Vec<_>> = text.split(',').map(find).collect();
    words.ok_or_else(|| {
        let text = if name == "type" { text.to_lowercase() } else { text.to_owned() };
        Failure::Usage(format!("Invalid {what} list '{text}'. Valid {name}s are: {}", valid.join(", ")))
    })
}

/// Runs `--list` for share or streams groups, whose states are `valid`.
pub fn of_type(admin: &Admin, options: &Options, kind: GroupType, valid: &[&'static str]) -> Done {
    let groups = listed(admin, kind, &filter(options, "state", "state", valid)?)?;
    if !options.has("state") {
        groups.iter().for_each(|group| println!("{}", escape::name(&group.id)));
        return Ok(());
    }
    let widths = [table::width(15, groups.iter().map(|group| group.id.as_str()))];
    println!("{}", table::line(&["GROUP", "STATE"], &widths));
    groups.iter().for_each(|group| println!("{}", table::line(&[&group.id, &group.state], &widths)));
    Ok(())
}

/// Returns the groups of one type that are in these states, or in any if there are none.
pub fn listed(admin: &Admin, kind: GroupType, states: &[&str]) -> Done<Vec<GroupListing>> {
    let filter = GroupFilter { states: states.iter().map(ToString::to_string).collect(), types: vec![kind] };
    block_on(admin.list_groups_matching(&filter)).map_err(Failure::Nested)
}

/// Returns the ids from `--group`, or those of all groups of one type for `--all-groups`.
pub fn chosen(admin: &Admin, options: &Options, kind: GroupType) -> Done<Vec<String>> {
    match options.has("all-groups") {
        true => Ok(listed(admin, kind, &[])?.into_iter().map(|group| group.id).collect()),
        false => Ok(options.values("group").map(str::to_owned).collect()),
    }
}
