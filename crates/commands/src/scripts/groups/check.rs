//! The rules for combining options that the tools for consumer, share and streams groups have in common.

use super::super::options::{Exit, Options, Outcome};
use super::reset::RESETS;

/// The options that select groups.
pub const GROUPS: &[&str] = &["group", "all-groups"];

/// Fails if `action` is given without any of `names`.
pub fn any_of(options: &Options, action: &str, names: &[&str]) -> Outcome {
    if !options.has(action) || names.iter().any(|name| options.has(name)) {
        return Ok(());
    }
    Err(Exit::Usage(format!("Option [{action}] takes one of these options: [{}]", names.join("], ["))))
}

/// Fails if an option is given without the action that it modifies.
pub fn availability(options: &Options) -> Outcome {
    let rules: [(&str, &[&str]); 5] = [
        ("members", &["describe"]),
        ("offsets", &["describe"]),
        ("verbose", &["describe"]),
        ("type", &["list"]),
        ("state", &["describe", "list"]),
    ];
    match rules.iter().find(|(name, actions)| options.has(name) && !actions.iter().any(|it| options.has(it)))
    {
        Some((name, _)) => Err(Exit::Failed(format!(
            "Option(s) [{name}] are unavailable given other options on the command line"
        ))),
        None => Ok(()),
    }
}

/// Checks the options of `--describe`, if it is given.
pub fn describe(options: &Options) -> Outcome {
    if !options.has("describe") {
        return Ok(());
    }
    any_of(options, "describe", GROUPS)?;
    let message = if ["members", "offsets", "state"].iter().filter(|name| options.has(name)).count() > 1 {
        "takes at most one of these options: [members], [offsets], [state]"
    } else if options.value("state")?.is_some() {
        "does not take a value for [state]"
    } else {
        return Ok(());
    };
    Err(Exit::Usage(format!("Option [describe] {message}")))
}

/// Fails if `--delete-offsets` lacks `--group` or `--topic`.
pub fn delete_offsets(options: &Options) -> Outcome {
    match options.has("delete-offsets") && !(options.has("group") && options.has("topic")) {
        true => {
            Err(Exit::Usage("Option [delete-offsets] takes the following options: [group], [topic]".into()))
        }
        false => Ok(()),
    }
}

/// Fails unless exactly one of `--dry-run` and `--execute` is given.
pub fn one_mode(options: &Options) -> Outcome {
    let message = match (options.has("dry-run"), options.has("execute")) {
        (true, true) => "only accepts one of [execute] and [dry-run]",
        (false, false) => "takes the option: [execute] or [dry-run]",
        _ => return Ok(()),
    };
    Err(Exit::Usage(format!("Option [reset-offsets] {message}")))
}

/// Fails unless `--reset-offsets` has groups and at most one target.
pub fn reset(options: &Options) -> Outcome {
    any_of(options, "reset-offsets", GROUPS)?;
    RESETS.iter().try_for_each(|reset| options.exclude(reset, RESETS))
}

/// Returns the only action. `others` ends the list of actions in the error.
pub fn one_action(options: &Options, others: &str) -> Outcome<&'static str> {
    let actions = ["list", "describe", "delete", "reset-offsets", "delete-offsets"];
    match actions.into_iter().filter(|action| options.has(action)).collect::<Vec<_>>()[..] {
        [action] => Ok(action),
        _ => Err(Exit::Usage(format!(
            "Command must include exactly one action: --list, --describe, --delete, {others}"
        ))),
    }
}
