//! `kafka-consumer-groups`: lists, describes and deletes groups, and resets or deletes their offsets.

mod delete;
mod describe;
mod plan_file;
mod reset;

use ottla_admin::groups::{CONSUMER_TYPES as TYPES, is_consumer_group};
use ottla_admin::selection::Selection;
use ottla_client::admin::GroupListing;
use ottla_client::blocking::block_on;
use ottla_client::model::ErrorCode;
use ottla_client::{Admin, Error};

use super::options::{Exit, Options, Outcome};
use super::{java, session, table};

pub const OPTIONS: &str = "
    --group <id>                The group; may be repeated
    --all-groups                All groups
    --topic <name>              A topic, or some of its partitions as name:0,1; may be repeated
    --all-topics                All topics for which the group has committed offsets
    --list                      List group ids
    --describe                  Describe the offsets, members or state of groups
    --delete                    Delete groups
    --reset-offsets             Reset the offsets of groups that have no members
    --delete-offsets            Delete committed offsets
    --dry-run                   Print the new offsets without committing them
    --execute                   Commit the new offsets
    --export                    Print the new offsets as CSV
    --to-offset <offset>        Reset to this offset
    --from-file <file>          Reset to the offsets in a CSV file
    --to-datetime <time>        Reset to the first record at or after this time: 2026-01-31T12:00:00.000
    --by-duration <duration>    Reset to the first record not older than this: P1DT2H
    --to-earliest               Reset to the log start offset
    --to-latest                 Reset to the end offset
    --to-current                Reset to the committed offset
    --shift-by <number>         Move the offsets forward by this number, or back if it is negative
    --members                   Describe members
    --offsets                   Describe committed offsets (the default)
    --state [states]            Describe the state; with --list, show states and filter by these
    --type [types]              With --list, show types and filter by these
    --verbose                   Show more columns
    --timeout <ms>              The timeout for each request (default: 30000)
    --validate-regex <pattern>  Check whether a regular expression is valid
";

const RESETS: &[&str] = &[
    "to-offset",
    "shift-by",
    "to-datetime",
    "by-duration",
    "to-earliest",
    "to-latest",
    "to-current",
    "from-file",
];

/// An error after the options were checked.
pub enum Failure {
    /// A usage error.
    Usage(String),
    /// A message for stdout; the status stays 0.
    Message(String),
    /// A failed request, printed like a message.
    Request(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Request(error)
    }
}

impl From<ottla_admin::Error> for Failure {
    fn from(error: ottla_admin::Error) -> Self {
        use ottla_admin::Error::*;
        let partitions =
            |which: &[_], what| Self::Message(format!("The partitions \"{}\" {what}", table::joined(which)));
        match &java::cause(error) {
            Ok(error) => Self::Request(error.clone()),
            Err(UnknownTopic(_)) => Self::Message(java::message(&ErrorCode::UnknownTopicOrPartition.into())),
            Err(UnknownPartitions(which)) => partitions(which, "do not exist"),
            Err(NoLeader(which)) => partitions(which, "have no leader"),
            Err(NothingToShift(partition)) => Self::Usage(format!(
                "Cannot shift offset for partition {partition} since there is no current committed offset"
            )),
            Err(other) => Self::Message(other.to_string()),
        }
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self::Message(message)
    }
}

pub type Done<T = ()> = Result<T, Failure>;

pub fn run(options: &Options) -> Outcome {
    if let Some(pattern) = options.value("validate-regex")? {
        return validate(pattern);
    }
    check(options)?;
    let timeout_ms = options.number::<u32>("timeout")?.unwrap_or(30_000);
    let mut settings = session::file(options)?;
    settings.push(("default.api.timeout.ms".into(), timeout_ms.to_string()));
    let admin = session::at_brokers(options.value("bootstrap-server")?, settings)?;
    let action = ["list", "describe", "delete", "reset-offsets", "delete-offsets"];
    let outcome = match action.into_iter().find(|action| options.has(action)) {
        Some("list") => list(&admin, options),
        Some("describe") => describe::describe(&admin, options),
        Some("delete") => delete::groups(&admin, options),
        Some("reset-offsets") => reset::reset(&admin, options),
        _ => delete::offsets(&admin, options),
    };
    match outcome {
        Ok(()) => Ok(()),
        Err(Failure::Usage(message)) => Err(Exit::Usage(message)),
        Err(Failure::Message(message)) => failed(&message),
        Err(Failure::Request(error)) => failed(&java::exception(&error)),
    }
}

fn failed(message: &str) -> Outcome {
    print_error(&format!("Executing consumer group command failed due to {message}"));
    Ok(())
}

pub fn print_error(message: &str) {
    println!("\nError: {message}");
}

fn validate(pattern: &str) -> Outcome {
    match regex::Regex::new(pattern) {
        Ok(_) => println!("The regular expression `{pattern}` is valid."),
        Err(error) => {
            let error = error.to_string();
            let reason = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
            println!("The regular expression `{pattern}` is invalid: {reason}.");
        }
    }
    Ok(())
}

fn check(options: &Options) -> Outcome {
    let usage = |message: String| Err(Exit::Usage(message));
    options.require(&["bootstrap-server"])?;
    let grouped = options.has("group") || options.has("all-groups");
    if options.has("describe") {
        if !grouped {
            return usage("Option [describe] takes one of these options: [group], [all-groups]".into());
        }
        if ["members", "offsets", "state"].iter().filter(|name| options.has(name)).count() > 1 {
            return usage(
                "Option [describe] takes at most one of these options: [members], [offsets], [state]".into(),
            );
        }
        if options.value("state")?.is_some() {
            return usage("Option [describe] does not take a value for [state]".into());
        }
    }
    if options.has("delete") {
        if !grouped {
            return usage("Option [delete] takes one of these options: [group], [all-groups]".into());
        }
        if options.has("topic") {
            let message =
                "The consumer does not support topic-specific offset deletion from a consumer group.";
            return usage(message.into());
        }
    }
    if options.has("delete-offsets") && !(options.has("group") && options.has("topic")) {
        return usage("Option [delete-offsets] takes the following options: [group], [topic]".into());
    }
    if options.has("reset-offsets") {
        if options.has("dry-run") && options.has("execute") {
            return usage("Option [reset-offsets] only accepts one of [execute] and [dry-run]".into());
        }
        if !options.has("dry-run") && !options.has("execute") {
            eprintln!(
                "WARN: No action will be performed as the --execute option is missing. In version 5.0, this command \
                 will require either --dry-run or --execute to be specified. You should add the --dry-run option \
                 explicitly if you are scripting this command and want to keep the current default behavior without \
                 prompting."
            );
        }
        if !grouped {
            return usage("Option [reset-offsets] takes one of these options: [group], [all-groups]".into());
        }
        for reset in RESETS {
            options.exclude(reset, RESETS)?;
        }
    }
    options.exclude("group", &["all-groups"])?;
    options.exclude("group", &["list"])?;
    options.exclude("topic", &["list", "describe"])?;
    let actions = ["list", "describe", "delete", "reset-offsets", "delete-offsets"];
    if actions.iter().filter(|action| options.has(action)).count() != 1 {
        let actions = "--list, --describe, --delete, --reset-offsets, --delete-offsets, --validate-regex";
        return usage(format!("Command must include exactly one action: {actions}"));
    }
    for (name, with) in
        [("members", "describe"), ("offsets", "describe"), ("verbose", "describe"), ("type", "list")]
    {
        if options.has(name) && !options.has(with) {
            return Err(Exit::Failed(format!(
                "Option(s) [{name}] are unavailable given other options on the command line"
            )));
        }
    }
    Ok(())
}

/// Returns the ids from `--group`, or all for `--all-groups`.
fn group_ids(admin: &Admin, options: &Options) -> Done<Vec<String>> {
    match options.has("all-groups") {
        true => Ok(listed(admin, &[], &[])?.into_iter().map(|group| group.id).collect()),
        false => Ok(options.values("group").map(str::to_owned).collect()),
    }
}

const STATES: &[&str] =
    &["Assigning", "CompletingRebalance", "Dead", "Empty", "PreparingRebalance", "Reconciling", "Stable"];

fn list(admin: &Admin, options: &Options) -> Done {
    let (with_type, with_state) = (options.has("type"), options.has("state"));
    let filter = |name: &str, what: &str, valid: &[&'static str]| -> Done<Vec<&'static str>> {
        let Some(text) = options.value(name)?.filter(|text| !text.is_empty()) else { return Ok(Vec::new()) };
        let find = |word: &str| valid.iter().find(|valid| valid.eq_ignore_ascii_case(word.trim())).copied();
        let words: Option<Vec<_>> = text.split(',').map(find).collect();
        words.ok_or_else(|| {
            let text = if name == "type" { text.to_lowercase() } else { text.to_owned() };
            Failure::Usage(format!("Invalid {what} list '{text}'. Valid {name}s are: {}", valid.join(", ")))
        })
    };
    let types = filter("type", "types", TYPES)?;
    let states = filter("state", "state", STATES)?;
    let groups = listed(admin, &states, &types)?;
    if !with_type && !with_state {
        for group in groups {
            println!("{}", group.id);
        }
        return Ok(());
    }
    let width = table::width(15, groups.iter().map(|group| group.id.as_str())) + 10;
    let widths = [width, 20, 20];
    let row = |id, kind, state| {
        let cells = [Some(id), with_type.then_some(kind), with_state.then_some(state)];
        println!("{}", table::line(&cells.into_iter().flatten().collect::<Vec<_>>(), &widths));
    };
    row("GROUP", "TYPE", "STATE");
    for group in &groups {
        let kind = TYPES.iter().find(|known| known.eq_ignore_ascii_case(&group.kind));
        row(&group.id, kind.copied().unwrap_or("Unknown"), &group.state);
    }
    Ok(())
}

/// The consumer groups of all brokers, by id.
fn listed(admin: &Admin, states: &[&str], types: &[&str]) -> Done<Vec<GroupListing>> {
    let mut groups = block_on(admin.list_groups())?;
    groups.retain(|group| is_consumer_group(group, states, types));
    Ok(groups)
}

/// Parses a value of `--topic`: `name` or `name:0,1`.
fn selection(argument: &str) -> Done<Selection> {
    let number = |text: &str| {
        let message = || format!("Invalid partition '{text}' specified in topic arg '{argument}''");
        text.parse().map_err(|_| Failure::Usage(message()))
    };
    match argument.split(':').collect::<Vec<_>>()[..] {
        [topic] => Ok(Selection { topic: topic.into(), partitions: None }),
        [topic, numbers] => {
            let partitions = Some(numbers.split(',').map(number).collect::<Done<_>>()?);
            Ok(Selection { topic: topic.into(), partitions })
        }
        _ => {
            Err(Failure::Usage(format!("Invalid topic arg '{argument}', expected topic name and partitions")))
        }
    }
}
