//! Where a pause has no effect: in Kafka Streams, and on a coordinator of Apache Kafka.

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster::TIMEOUT;
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::process;
use serde_json::Value;

use super::group::{ALL, CONFIG, Group, OTHERS, SOME, entries, groups_command};
use super::{CLASSIC, CONSUMER, start_node};
use crate::consumer_groups::streams::Instance;
use crate::transactions::feeder::{self, Feeder};
use crate::transactions::frameworks::{self, word};
use crate::transactions::observer::{Isolation, Observer, eventually};

const APPLICATION: &str = "count";
const PARTITIONS: usize = 2;

/// The commands reject an application with these configs. If the config is set directly, a second instance gets its
/// tasks, and the output stays exact.
pub fn streams(configs: &[&str]) -> Result<()> {
    let node = start_node()?;
    let observer = Observer::new(&node.bootstrap())?;
    // An instance cannot create its internal topics.
    let topics = ["input", "output", "count-words-repartition", "count-counts-changelog"];
    observer.create_topics(&topics, &[&[1][..]; PARTITIONS])?;
    let start = || Instance::start(observer.bootstrap(), APPLICATION, "input", "output", configs);
    let feeder = Feeder::start(feeder::to_topic(&observer, "input", PARTITIONS, word)?);
    let first = start()?;
    node.explained(first.program.explained(is_rejected(&observer)))?;

    observer.configure_group(APPLICATION, CONFIG, "*")?;
    let second = start()?;
    let outcome = keeps_running(&observer, feeder);
    node.explained(first.program.explained(second.program.explained(outcome)))
}

fn is_rejected(observer: &Observer) -> Result<()> {
    observer.await_records("output", 10)?;
    for words in ["pause count", "pause count input:0", "reset count input --to-earliest --live --yes"] {
        let output = process::output(groups_command(observer.bootstrap(), words)?, TIMEOUT)?;
        let is_explained = String::from_utf8_lossy(&output.stderr).contains("count cannot be paused");
        ensure!(output.status.code() == Some(1) && is_explained, "`{words}` gives {output:?}");
        let added = entries(observer, APPLICATION)?;
        ensure!(added.is_empty(), "`{words}` has added {added}");
    }
    Ok(())
}

fn keeps_running(observer: &Observer, feeder: Feeder) -> Result<()> {
    let admin = &observer.admin;
    eventually(|| {
        let classic = admin.describe_group(APPLICATION).map(|it| (it.state, it.members.len()));
        let streams = || admin.describe_streams_group(APPLICATION).map(|it| (it.state, it.members.len()));
        let found = classic.or_else(|_| streams())?;
        ensure!(found == ("Stable".into(), 2), "the state and the number of members are {found:?}");
        Ok(())
    })?;
    observer.await_records("output", observer.count("input", Isolation::Uncommitted)? + 30)?;

    let describe = groups_command(observer.bootstrap(), "describe count --output json")?;
    let described: Value = serde_json::from_slice(&process::output(describe, TIMEOUT)?.stdout)?;
    let rows = described[0]["partitions"].as_array().context("find the partitions of the description")?;
    ensure!(!rows.is_empty() && rows.iter().all(|row| row["paused"] == false), "the group is {described}");

    let fed = feeder.finish()?;
    observer.await_records("output", fed)?;
    frameworks::audit_counts(observer.bootstrap(), "output", fed)
}

/// A consumer group resumes at once, and a classic group at its next rebalance. Both keep the offsets of a reset.
pub fn takeover_by_apache() -> Result<()> {
    let mut node = start_node()?;
    let start = |id, member| Group::start(&node.bootstrap(), id, &[node.id()], &[member]);
    let (mut classic, consumer) = (start("classic", CLASSIC)?, start("consumer", CONSUMER)?);
    let outcome = hand_over(&mut node, &mut classic, &consumer);
    node.explained(classic.explained(consumer.explained(outcome)))
}

fn hand_over(node: &mut Node, classic: &mut Group, consumer: &Group) -> Result<()> {
    let pause = |group: &Group| {
        group.catch_up(ALL)?;
        group.run("pause", SOME, "")?;
        group.run("reset", SOME, "--to-offset 2 --yes")?;
        anyhow::Ok((group.mark()?, group.await_stable(OTHERS)?))
    };
    let ((classic_mark, _), (consumer_mark, ids)) = (pause(classic)?, pause(consumer)?);
    node.stop()?;
    node.launch_as(Implementation::Apache)?;

    consumer.check_resumed(consumer_mark, SOME, Some(2)).context("resume the consumer group")?;
    ensure!(consumer.await_stable(ALL)? == ids, "the member of the consumer group was replaced");
    classic.catch_up(OTHERS)?;
    classic.check_paused(classic_mark, SOME, OTHERS).context("keep the classic group reduced")?;
    classic.join(CLASSIC)?;
    classic.check_resumed(classic_mark, SOME, Some(2)).context("rebalance the classic group")
}
