//! The list of commands in `ottla -h` and `ottla --help`, under headings. Clap itself has only one heading.

use std::fmt::Write;

use clap::Command;
use clap::builder::StyledStr;

/// The headings with their commands. The last one also gets those that are not listed.
const HEADINGS: [(&str, &str); 6] = [
    ("Daily use", "topics produce consume groups schemas configs offsets records transactions"),
    ("Servers", "server dev console registry zookeeper"),
    ("Clusters", "cluster top clients balancer reassign elect quorum features log-dirs mirrors iceberg"),
    ("Security", "acls users quotas tokens"),
    ("Storage and repair", "format info dump scrub journal tier restore migrate-zookeeper"),
    ("Other", "perf zk"),
];
const TEMPLATE: &str = "{about-with-newline}\n{usage-heading} {usage}\n\n{before-help}";

/// Lists the commands. `-h` describes each one. `--help` has long options, so it describes only those for daily use.
pub fn add(root: Command) -> Command {
    let styles = root.get_styles();
    let (header, literal) = (*styles.get_header(), *styles.get_literal());
    let is_listed = |name: &str| HEADINGS.iter().any(|(_, names)| names.split(' ').any(|it| it == name));
    let width = root.get_subcommands().map(|it| it.get_name().len()).max().unwrap_or(0);
    let (mut short, mut long) = (String::new(), String::new());
    for (at, (heading, names)) in HEADINGS.into_iter().enumerate() {
        let mut commands = Vec::from_iter(names.split(' ').filter_map(|name| root.find_subcommand(name)));
        if at + 1 == HEADINGS.len() {
            commands.extend(root.get_subcommands().filter(|it| !is_listed(it.get_name())));
        }
        let heading = format!("{header}{heading}:{header:#}");
        let described = commands.iter().fold(format!("{heading}\n"), |mut text, command| {
            let (name, about) = (command.get_name(), command.get_about().cloned().unwrap_or_default());
            let _ = writeln!(text, "  {literal}{name:width$}{literal:#}  {about}");
            text
        });
        let names = Vec::from_iter(commands.iter().map(|it| it.get_name())).join(", ");
        long += &if at == 0 { format!("{described}\n") } else { format!("{heading}\n  {names}\n") };
        short += &format!("{described}\n");
    }
    long += "\n`ottla -h` describes every command, and `ottla help COMMAND` has its options and examples.";
    root.help_template(format!("{TEMPLATE}{header}Options:{header:#}\n{{options}}{{after-help}}"))
        .before_help(StyledStr::from(short.trim_end().to_owned()))
        .before_long_help(StyledStr::from(long))
}
