//! Accepts the words that people know from kcat, rpk and Apache Kafka's scripts, or says what to write instead.
//!
//! A command line is rewritten only after it has failed to parse, so no valid one changes its meaning.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command};

use crate::{connect, help};

/// A tip lists no more commands than this.
const OWNERS_MAX: usize = 8;
const PARTITIONS_TIP: &str = "write partitions after the topic, as in `ottla consume orders:0,3-5`";

const PURGE: &str = "`ottla records delete TOPIC --before end`";

/// Commands of rpk and other tools, in the singular, and what to write instead. The first match counts.
const EQUIVALENTS: &[(&str, &str)] = &[
    ("broker", "`ottla cluster brokers`"),
    ("metadata", "`ottla cluster brokers` or `ottla topics describe`"),
    ("cluster info", "`ottla cluster brokers`, `ottla cluster health` or `ottla topics list`"),
    ("cluster metadata", "`ottla cluster brokers` or `ottla topics describe`"),
    ("cluster config", "`ottla configs`"),
    ("cluster logdir", "`ottla log-dirs`"),
    ("cluster partition", "`ottla topics describe` or `ottla reassign`"),
    ("cluster quota", "`ottla quotas`"),
    ("cluster txn", "`ottla transactions`"),
    ("topic add-partition", "`ottla topics grow TOPIC --partitions TOTAL`"),
    ("topic alter", "`ottla topics set TOPIC NAME=VALUE` or `ottla topics grow TOPIC --partitions TOTAL`"),
    ("topic alter-config", "`ottla topics set TOPIC NAME=VALUE` or `ottla topics unset TOPIC NAME`"),
    ("topic describe-storage", "`ottla topics describe`"),
    ("topic clear", PURGE),
    ("topic empty", PURGE),
    ("topic purge", PURGE),
    ("topic truncate", PURGE),
    ("record purge", PURGE),
    ("purge", PURGE),
    ("topic trim", "`ottla records delete TOPIC --before OFFSET`"),
    ("topic trim-prefix", "`ottla records delete TOPIC --before OFFSET`"),
    ("group offset-delete", "`ottla groups delete-offsets`"),
    ("registry schema", "`ottla schemas`"),
    ("registry subject", "`ottla schemas`"),
    ("security acl", "`ottla acls`"),
    ("security user", "`ottla users`"),
    ("acl user", "`ottla users`"),
];

/// Adds hidden aliases to all commands: the singular of a plural, and the usual short forms.
pub fn with_aliases(root: Command) -> Command {
    help::map_commands(root, &|path, command| match path {
        [name] if name.ends_with('s') => command.alias(&*name[..name.len() - 1].to_owned().leak()),
        [_, "list"] => command.alias("ls"),
        ["zk", "ls"] => command.alias("list"),
        [_, "delete" | "remove"] => command.alias("rm"),
        [_, "describe"] => command.alias("desc"),
        ["groups", "reset"] => command.aliases(["seek", "reset-offsets"]),
        _ => command,
    })
}

/// Parses a command line, which starts with the program's name.
pub fn parse(command: &mut Command, words: &[OsString]) -> Result<ArgMatches, clap::Error> {
    match command.try_get_matches_from_mut(words) {
        Err(error) if error.use_stderr() => {
            let words = rewritten(words);
            command.try_get_matches_from_mut(&words).map_err(|error| match equivalent(&words[1..]) {
                Some(own) if error.use_stderr() => with_only_tip(error, format!("use {own}")),
                _ => with_tip(error, command, &words[1..]),
            })
        }
        parsed => parsed,
    }
}

fn rewritten(words: &[OsString]) -> Vec<OsString> {
    let mut words = words.to_vec();
    let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
    for at in 1..end {
        if words[at - 1] == "-o" && words[at] == "json" {
            words[at - 1] = "--output".into();
        }
    }
    let mut first = 1;
    while let Some(count) = words.get(first).and_then(|word| connect::option_words(word.to_str()?)) {
        first += count;
    }
    let is =
        |at: usize, names: &[&str]| words.get(at).is_some_and(|word| names.iter().any(|name| word == name));
    if is(first, &["version"]) {
        return vec![words[0].clone(), "--version".into()];
    }
    if is(first, &["topic", "topics"]) && is(first + 1, &["produce", "consume"]) {
        words.remove(first);
    }
    // Connection options belong after the command.
    if first < words.len() {
        words[1..=first].rotate_right(1);
    }
    words
}

/// Returns what to write instead of a command of another tool.
fn equivalent(words: &[OsString]) -> Option<&'static str> {
    let singular = |at: usize| Some(words.get(at)?.to_str()?.trim_end_matches('s'));
    let is_written =
        |foreign: &str| foreign.split(' ').enumerate().all(|(at, word)| singular(at) == Some(word));
    EQUIVALENTS.iter().find(|(foreign, _)| is_written(foreign)).map(|(_, own)| *own)
}

fn with_only_tip(mut error: clap::Error, tip: String) -> clap::Error {
    error.remove(ContextKind::SuggestedArg);
    error.remove(ContextKind::SuggestedSubcommand);
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    error
}

/// Replaces clap's tip for an option that other tools or other commands have.
fn with_tip(error: clap::Error, root: &Command, words: &[OsString]) -> clap::Error {
    let consumes = words.first().is_some_and(|word| word == "consume");
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidArg) else { return error };
    let tip = match word.as_str() {
        _ if error.kind() != ErrorKind::UnknownArgument => return error,
        "--topic" | "-t" => "name the topic without an option, as in `ottla consume orders`",
        "--group" => "name the group without an option, as in `ottla groups describe billing`",
        "--partition" => PARTITIONS_TIP,
        "-p" | "--partitions" if consumes => PARTITIONS_TIP,
        "-G" => "use `ottla consume TOPIC --group GROUP`",
        "--to" if words.get(1).is_some_and(|word| word == "seek" || word == "reset") => {
            "use --to-earliest, --to-latest, --to-time or --to-offset"
        }
        "-J" => "use --output json",
        "-Q" => "use `ottla offsets`",
        "--pretty-print" => "use `ottla consume --pretty`",
        "--list" | "--describe" | "--create" | "--delete" | "--alter" => {
            "actions are commands, as in `ottla topics list`; `ottla kafka-topics` and the other script names take \
             Apache Kafka's options"
        }
        "-P" | "-C" | "-L" => "use `ottla produce`, `ottla consume` or `ottla topics describe`",
        "--zookeeper" => "connect to a broker instead, with -b HOST:PORT",
        _ => return with_other_commands(error, root),
    };
    with_only_tip(error, tip.into())
}

/// Names the commands that have an unknown long option. Clap would advise passing it as a value, after `--`.
fn with_other_commands(mut error: clap::Error, root: &Command) -> clap::Error {
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidArg) else { return error };
    let Some(long) = word.strip_prefix("--") else { return error };
    let owners = commands_with(long, root, "ottla");
    let mut tips = Vec::new();
    match long {
        "all" => tips.push(
            "without a name, `list` and `describe` show everything; the pattern '*' selects all".into(),
        ),
        "dry-run" => tips.push("this command has no dry run, and nothing was done".into()),
        _ => {}
    }
    if (1..=OWNERS_MAX).contains(&owners.len()) {
        tips.push(format!("{word} is an option of {}", owners.join(", ")).into());
    }
    if !tips.is_empty() {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    }
    error
}

/// Returns the commands below `parent` that have this long option, each quoted with its whole path.
fn commands_with(long: &str, parent: &Command, path: &str) -> Vec<String> {
    let of_command = |command: &Command| {
        let path = format!("{path} {}", command.get_name());
        match command.get_arguments().any(|option| option.get_long() == Some(long) && !option.is_hide_set()) {
            true => vec![format!("`{path}`")],
            false => commands_with(long, command, &path),
        }
    };
    parent.get_subcommands().flat_map(of_command).collect()
}
