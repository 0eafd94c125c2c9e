//! The help of every command.

use ottla::command;
use ottla_commands::help;

#[test]
fn every_command_has_examples_that_parse_and_help_for_each_argument() {
    command().debug_assert();
    help::map_commands(command(), &|path, own| {
        let examples = own.get_after_help().map(ToString::to_string).unwrap_or_default();
        assert!(examples.starts_with("Example") && examples.lines().count() > 1, "{path:?} has no example");
        for line in examples.lines().skip(1) {
            let words = shlex::split(line).unwrap_or_else(|| panic!("{line} has an open quote"));
            let words = words.iter().skip_while(|word| *word != "ottla").take_while(|word| *word != ">");
            let mut matches =
                &command().try_get_matches_from(words).unwrap_or_else(|e| panic!("{line}: {e}"));
            for name in path {
                matches = matches.subcommand_matches(name).unwrap_or_else(|| panic!("{line} is not {name}"));
            }
        }
        for argument in own.get_arguments() {
            assert!(argument.get_help().is_some(), "{path:?}: {} has no help", argument.get_id());
        }
        own
    });
}

#[test]
fn overview_begins_with_the_daily_commands_and_names_all() {
    let (short, long) = (command().render_help().to_string(), command().render_long_help().to_string());
    assert!(long.lines().count() <= 70, "{long}");
    for help in [&short, &long] {
        let listed = help.lines().skip_while(|line| *line != "Daily use:").skip(1).take(4);
        let first = Vec::from_iter(listed.filter_map(|line| line.split_whitespace().next()));
        assert_eq!(first, ["topics", "produce", "consume", "groups"], "{help}");
    }
    for name in command().get_subcommands().map(clap::Command::get_name) {
        assert_eq!(
            short.lines().filter(|line| line.starts_with(&format!("  {name}  "))).count(),
            1,
            "{name}"
        );
        assert!(long.split([' ', ',', '\n']).any(|word| word == name), "{name}");
    }
}
