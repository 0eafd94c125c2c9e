//! Accepts the words that people know from kcat, rpk and Apache Kafka's scripts, or says what to write instead.
//!
//! A command line is rewritten only after it has failed to parse, so no valid one changes its meaning.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command};

use crate::{connect, help};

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
            command.try_get_matches_from_mut(rewritten(words)).map_err(with_tip)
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

/// Replaces clap's tip for an option that other tools have.
fn with_tip(mut error: clap::Error) -> clap::Error {
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidArg) else { return error };
    let tip = match word.as_str() {
        _ if error.kind() != ErrorKind::UnknownArgument => return error,
        "--topic" | "-t" => "name the topic without an option, as in `ottla consume orders`",
        "--group" => "name the group without an option, as in `ottla groups describe billing`",
        "--partition" => "write partitions after the topic, as in `ottla consume orders:0,3-5`",
        "--list" | "--describe" | "--create" | "--delete" | "--alter" => {
            "actions are commands, as in `ottla topics list`; `ottla kafka-topics` and the other script names take \
             Apache Kafka's options"
        }
        "-P" | "-C" | "-L" => "use `ottla produce`, `ottla consume` or `ottla topics describe`",
        "--zookeeper" => "connect to a broker instead, with -b HOST:PORT",
        _ => return error,
    };
    error.remove(ContextKind::SuggestedArg);
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    error
}
