//! Named clusters, and the shell completion of their names, topics and groups.

use std::fs;
use std::process::Output;

use ottla_client::blocking::block_on;
use ottla_testing::TestBroker;

use crate::commands::{command, prints};
use crate::node::Home;
use crate::remarks::with_topic;
use crate::{stderr, stdout};

/// Creates a config directory with the cluster `prod`.
fn with_prod(configs: &[u8]) -> Home {
    let home = Home::new();
    fs::create_dir_all(home.path().join("ottla/clusters")).unwrap();
    fs::write(home.path().join("ottla/clusters/prod.properties"), configs).unwrap();
    home
}

fn run(home: &Home, variable: &str, words: &str) -> Output {
    command(variable, words).env("XDG_CONFIG_HOME", home.path()).output().unwrap()
}

#[test]
fn name_selects_the_address_and_the_credentials_of_a_cluster() {
    let broker = block_on(TestBroker::builder().user("alice", "wonder").start());
    let home = with_prod(&fs::read(broker.client_file("alice")).unwrap());
    assert_eq!(stdout(&run(&home, "", "topics create t -b prod")), "created t\n");
    assert!(stdout(&run(&home, "prod", "topics list")).contains("\nt "));
    let listed = run(&home, "", "cluster list");
    let row: Vec<_> = stdout(&listed).lines().last().unwrap().split_whitespace().collect();
    assert_eq!(row[..3], ["prod", &broker.bootstrap_servers(), "-"]);
    for (words, code, cause) in [
        (
            "topics list -X sasl.jaas.config= -X sasl.username=alice -X sasl.password=no",
            4,
            "cannot authenticate",
        ),
        (
            "quorum describe --bootstrap-controller prod",
            2,
            "prod.properties does not set bootstrap.controllers",
        ),
    ] {
        let output = run(&home, "prod", words);
        assert!(output.status.code() == Some(code) && stderr(&output).contains(cause), "{output:?}");
    }
}

#[test]
fn completion_offers_the_names_in_the_cluster_that_the_line_selects() {
    let (mut broker, bootstrap) = with_topic();
    prints(&bootstrap, "topics create orders");
    prints(&bootstrap, "groups reset billing t --to-latest --yes");
    prints(&bootstrap, "groups reset b;rm t --to-latest --yes");
    let home = with_prod(format!("bootstrap.servers={bootstrap}\ndefault.api.timeout.ms=20000").as_bytes());
    // Bash splits a word at a colon.
    let address = format!("-b {} -X default.api.timeout.ms = 20000", bootstrap.replace(':', " : "));
    let complete = |line: &str| {
        let mut command = command("", &format!("-- ottla {line}"));
        command
            .env("OTTLA_COMPLETE", "bash")
            .env("_CLAP_COMPLETE_INDEX", line.split(' ').count().to_string());
        let output = command.env("XDG_CONFIG_HOME", home.path()).output().unwrap();
        assert_eq!((output.status.code(), stderr(&output)), (Some(0), ""), "{line}");
        stdout(&output).to_owned()
    };
    for (line, expected) in [
        ("topics describe -b prod o", "orders"),
        (&format!("consume {address} or"), "orders"),
        ("consume t -b prod --group b", "billing"),
        ("groups reset -b prod billing o", "orders"),
        ("configs describe -b prod group b", "billing"),
        ("topics list -b p", "prod"),
        ("topics cr", "create"),
    ] {
        assert_eq!(complete(line), expected, "{line}");
    }
    block_on(broker.stop());
    assert_eq!(complete("topics describe -b prod -X default.api.timeout.ms=100 o"), "");
}
