//! Runs the commands of the pages about migrating with a mirror and about the failover drill.

use std::fs;

use anyhow::{Result, ensure};
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::{artifacts, process};

use super::site::{Nodes, TIMEOUT};
use crate::operations::follow_in;

/// What the page about migrating assumes: `billing` has read two of three orders.
const OLD_CLUSTER: &str = r#"set -e
echo "bootstrap.servers=$OTTLA_BOOTSTRAP" > source.properties
"$0" topics create orders -p 1
printf 'order 1\norder 2\norder 3\n' | "$0" produce orders
"$0" consume orders --group billing --offset beginning -n 2"#;

pub fn migration(implementation: Implementation) -> Result<()> {
    let (old, new) =
        (Node::start(implementation, "offsets.topic.num.partitions=1")?, Nodes::destination(1, "")?);
    let (home, mut shell) = (tempfile::tempdir()?, process::bound("sh"));
    shell.args(["-c", OLD_CLUSTER]).arg(artifacts::ottla_binary()?.canonicalize()?);
    shell.env("OTTLA_BOOTSTRAP", old.bootstrap()).current_dir(home.path());
    let output = process::output(shell, TIMEOUT)?;
    ensure!(output.status.success(), "fill the old cluster: {output:?}");
    let variables = [("OLD", old.bootstrap()), ("NEW", new.0[0].bootstrap())];
    let printed = new.explained(follow_in(
        home.path(),
        &variables,
        Implementation::Ottla,
        &["operations/migrate-with-mirror"],
    ))?;
    let read: Vec<&str> =
        printed.lines().filter(|line| line.split(' ').any(|word| word == "order")).collect();
    ensure!(read == ["order 3", "first order in the new cluster"], "the group has read {read:?}:\n{printed}");
    Ok(())
}

pub fn drill() -> Result<()> {
    let (primary, standby) = (Node::start(Implementation::Ottla, "")?, Nodes::destination(1, "")?);
    let home = tempfile::tempdir()?;
    let variables = [("PRIMARY", primary.bootstrap()), ("STANDBY", standby.0[0].bootstrap())];
    let printed = follow_in(home.path(), &variables, Implementation::Ottla, &["operations/failover-drill"]);
    let printed = standby.explained(primary.explained(printed))?;
    let expected = ["one", "two", "three", "four", "five"];
    let read: Vec<&str> = printed.lines().filter(|line| expected.contains(line) || *line == "lost").collect();
    ensure!(read == expected, "the group has read {read:?}:\n{printed}");
    let saved = fs::read_to_string(home.path().join("lost-records.txt"))?;
    ensure!(saved == "lost\n", "the saved records are {saved:?}");
    Ok(())
}
