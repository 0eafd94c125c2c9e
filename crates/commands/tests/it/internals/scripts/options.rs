use ottla_commands::scripts::options::{Options, Table};

const TABLE: &str = "
    --list            Print them
    --topic <name>    The topic
    --state [states]  Only these
    --max <n>         So many
";

fn parse(line: &str) -> Result<Options, String> {
    let table = Table::new(&[TABLE]);
    Options::parse(&table, &line.split(' ').map(str::to_owned).collect::<Vec<_>>())
}

#[test]
fn help_shows_the_table_in_order() {
    let help = Table::new(&[TABLE, "--all  Everything"]).help();
    let lines: Vec<_> = help.lines().collect();
    assert_eq!(lines[0], "Option            Description");
    assert_eq!(lines[2..4], ["--all             Everything", "--list            Print them"]);
}

#[test]
fn values_follow_or_are_attached_and_may_repeat() {
    let options = parse("--list --topic a --topic=b stray --state --max 7").unwrap();
    assert!(options.has("list") && options.has("state") && !options.has("help"));
    assert_eq!(options.values("topic").collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!(options.value("state"), Ok(None));
    assert_eq!(options.number("max"), Ok(Some(7)));
    assert_eq!(parse("--state Empty").unwrap().value("state"), Ok(Some("Empty")));
    assert_eq!(parse("--topic --list").unwrap().value("topic"), Ok(Some("--list")));
}

#[test]
fn prefix_names_an_option_only_if_it_is_unambiguous() {
    let table = Table::new(&[TABLE, "--topic-id <id>  Its id"]);
    let name = |word| table.find(word).map(|row| row.name);
    assert_eq!(
        ["--l", "--topic", "--topic-", "-max"].map(name),
        ["list", "topic", "topic-id", "max"].map(Ok)
    );
    assert!(name("--top").unwrap_err().ends_with("ambiguous between --topic, --topic-id"));
    assert_eq!(name("-l").unwrap_err(), "l is not a recognized option");
    assert_eq!(parse("--to=a").unwrap().value("topic"), Ok(Some("a")));
}

#[test]
fn invalid_command_lines_are_rejected() {
    assert_eq!(parse("--lists").unwrap_err(), "lists is not a recognized option");
    assert_eq!(parse("--topic").unwrap_err(), "Option topic requires an argument");
    let twice = parse("--topic a --topic b").unwrap();
    assert_eq!(
        twice.value("topic").unwrap_err(),
        "Found multiple arguments for option topic, but you asked for only one"
    );
    let word = parse("--max many").unwrap();
    assert_eq!(word.number::<i32>("max").unwrap_err(), "Cannot parse argument 'many' of option max");
}
