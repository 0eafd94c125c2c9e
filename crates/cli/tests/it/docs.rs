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
fn readme_shows_the_real_output_of_its_example() {
    let readme = fs::read_to_string(root().join("README.md")).unwrap();
    let (_, example) = readme.split_once("\n```console\n$ ").unwrap();
    let (example, _) = example.split_once("\n```").unwrap();
    let (broker, home) = (broker(), Home::new());
    for step in example.split("\n$ ") {
        let (command, shown) = step.split_once('\n').unwrap();
        let output = home.shell(command).env("OTTLA_BOOTSTRAP", broker.bootstrap_servers()).output().unwrap();
        // Only a terminal gets the producer's note.
        let lines = Vec::from_iter(shown.lines().filter(|line| !line.starts_with("note: ")));
        assert_eq!(Vec::from_iter(stdout(&output).lines()), lines, "{command}: {output:?}");
        assert!(output.status.success(), "{command}: {output:?}");
    }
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
