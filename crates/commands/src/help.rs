//! Completes the help of all commands: adds examples, and hides options that do not apply.

mod overview;

use clap::{Arg, Command};

/// One shell command per line. A line is an example of the command that it runs.
const EXAMPLES: &str = include_str!("help/examples.txt");
/// The most examples of a command that has subcommands.
const OVERVIEW_MAX: usize = 5;
/// The commands that controllers can serve.
const OF_CONTROLLERS: [&str; 5] = ["quorum", "features", "configs", "acls", "cluster"];
const CONTROLLER_OPTION: &str = "bootstrap_controller";

/// Applies `change` to every command, children first. It receives the names that lead there, without the program's.
pub fn map_commands(root: Command, change: &impl Fn(&[&str], Command) -> Command) -> Command {
    fn map(command: Command, path: &[&str], change: &impl Fn(&[&str], Command) -> Command) -> Command {
        let command = command.mut_subcommands(|child| {
            let name = child.get_name().to_owned();
            map(child, &[path, &[name.as_str()]].concat(), change)
        });
        change(path, command)
    }
    map(root, &[], change)
}

/// Adds the examples to each command that has none of its own.
pub fn complete(root: Command) -> Command {
    let lines = Vec::from_iter(EXAMPLES.lines().map(|line| (line.rsplit("| ").next().unwrap_or(line), line)));
    map_commands(overview::add(root), &|path, command| {
        let command = hide_controller_option(path, command);
        let examples = examples(path, &command, &lines);
        if command.get_after_help().is_some() || examples.is_empty() {
            return command;
        }
        let title = if examples.len() == 1 { "Example:" } else { "Examples:" };
        command.after_help(format!("{title}\n  {}", examples.join("\n  ")))
    })
}

/// `lines` has the last command of each example, and the whole example.
fn examples(path: &[&str], command: &Command, lines: &[(&str, &str)]) -> Vec<String> {
    if path.is_empty() {
        let first_steps =
            ["ottla", "echo hello | ottla produce greetings --create", "ottla consume greetings"];
        return first_steps.map(str::to_owned).into();
    }
    if command.has_subcommands() {
        let first =
            |child: &Command| Some(child.get_after_help()?.to_string().lines().nth(1)?.trim().to_owned());
        return command.get_subcommands().filter_map(first).take(OVERVIEW_MAX).collect();
    }
    let call = format!("ottla {}", path.join(" "));
    let runs_it = |(command, _): &&(&str, &str)| {
        command.strip_prefix(&call).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    lines.iter().filter(runs_it).map(|(_, line)| (*line).to_owned()).collect()
}

/// Hides `--bootstrap-controller` where it only yields an error that says to use brokers.
fn hide_controller_option(path: &[&str], command: Command) -> Command {
    let is_option = |arg: &Arg| arg.get_id() == CONTROLLER_OPTION;
    let Some(option) = command.get_arguments().find(|arg| is_option(arg)).cloned() else { return command };
    match path {
        // A subcommand's own option replaces the global one.
        ["cluster" | "scrub"] => command.mut_subcommands(|child| match child.get_name() {
            "brokers" | "history" | "list" | "can-stop" | "maintenance" | "preflight" | "retire"
            | "accept-loss" => child.arg(option.clone().hide(true)),
            _ => child,
        }),
        [name] if OF_CONTROLLERS.contains(name) => command,
        _ => command.mut_args(|arg| if is_option(&arg) { arg.hide(true) } else { arg }),
    }
}
