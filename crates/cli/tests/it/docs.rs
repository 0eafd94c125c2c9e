//! The first steps in the README work, and the operations pages need no other tools.

use std::fs;
use std::path::{Path, PathBuf};

use crate::commands::broker;
use crate::node::Home;
use crate::stdout;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

#[test]
fn readme_installs_the_command_and_passes_a_record_through_a_node() {
    let readme = fs::read_to_string(root().join("README.md")).unwrap();
    let (first_screen, _) = readme.split_once("\n## Not supported\n").unwrap();
    let commands = first_screen.lines().filter_map(|line| line.strip_prefix("    "));
    let mut commands = commands.skip_while(|line| !line.starts_with("cargo install ")).peekable();
    assert!(commands.peek().is_some_and(|install| install.contains("--path crates/cli")));
    let steps: Vec<_> =
        commands.filter(|line| line.contains("ottla produce ") || line.contains("ottla consume ")).collect();
    let (broker, home) = (broker(), Home::new());
    let output =
        home.shell(&steps.join(" && ")).env("OTTLA_BOOTSTRAP", broker.bootstrap_servers()).output().unwrap();
    assert_eq!(stdout(&output), "hello\n", "{output:?}");
    assert!(first_screen.contains("ottla dev"));
}

#[test]
fn operations_pages_call_none_of_kafkas_tools() {
    let directory = root().join("docs/operations");
    for entry in directory.read_dir().unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        if !name.ends_with(".md") {
            continue;
        }
        let page = fs::read_to_string(directory.join(&name)).unwrap();
        let blocks = page.split("\n```sh\n").skip(1).filter_map(|block| Some(block.split_once("\n```")?.0));
        let commands = blocks.flat_map(|block| block.split(['\n', '|', '(', ';']));
        for command in commands.map(|command| command.trim().trim_start_matches("until ")) {
            // A rollback starts Apache Kafka itself.
            let is_allowed = name.starts_with("scripts.") || command.starts_with("kafka-server-start ");
            assert!(is_allowed || !command.starts_with("kafka-"), "{name}: {command}");
        }
    }
}
