//! What a member hears when partitions are given to it and taken from it, and what becomes of its commits.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_client::blocking::{Admin, Consumer, Producer, block_on};
use ottla_client::consumer::{Rebalance, RebalanceListener};
use ottla_client::model::{Offset, TopicPartition};
use ottla_client::{ClientConfig, Record};
use ottla_e2e::cluster::pause;
use ottla_e2e::node::Node;

use super::mixed_group::config;
use super::{LIMIT, of, topic};

/// Reports each rebalance callback with its number of partitions, and commits the offsets of revoked partitions.
pub struct CallbackLog(pub Sender<(&'static str, usize)>);

impl RebalanceListener for CallbackLog {
    async fn assigned(&mut self, _: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        // The receiver is already dropped when the consumer closes.
        let _ = self.0.send(("assigned", partitions.len()));
    }

    async fn revoked(&mut self, rebalance: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        rebalance.commit_positions(partitions);
        let _ = self.0.send(("revoked", partitions.len()));
    }

    async fn lost(&mut self, _: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        let _ = self.0.send(("lost", partitions.len()));
    }
}

/// A member that takes over a partition resumes at the offset that the previous owner committed on revocation.
pub fn handover(node: &Node) -> Result<()> {
    let name = "suite-handover";
    fill(node, name, 2)?;
    let config = config(&node.bootstrap(), name, "range")?;
    let (mut first, receiver) = member(&config, name)?;
    let read = read(&mut first, 2 * RECORDS)?;
    ensure!(read.len() == 2 * RECORDS, "{read:?} was read");
    let (mut second, _) = member(&config, name)?;
    let deadline = Instant::now() + LIMIT;
    while first.assignment().len() != 1 || second.assignment().len() != 1 {
        ensure!(Instant::now() < deadline, "the assignment is not balanced");
        for member in [&mut first, &mut second] {
            let again = member.poll(Duration::from_millis(50))?;
            ensure!(again.is_empty(), "{} records are read again", again.len());
        }
    }
    for member in [&mut first, &mut second] {
        let partition = member.assignment().pop_first().context("the member has no partition")?;
        let position = member.position(&partition)?;
        ensure!(position == Offset(RECORDS as i64), "{partition} resumes at {position}");
    }
    expect_callbacks(&receiver, &[("assigned", 2), ("revoked", 2), ("assigned", 1)])
}

/// A member whose application does not poll for `max.poll.interval.ms` leaves the group long before its session ends.
/// It hears that its partitions are lost and is given them again at its next poll; what it had not committed it reads
/// again.
pub fn absence(node: &Node) -> Result<()> {
    let name = "suite-absence";
    fill(node, name, 1)?;
    let config = config(&node.bootstrap(), name, "range")?
        .with("max.poll.interval.ms", 1000)?
        .with("max.poll.records", RECORDS / 2)?;
    let (mut consumer, receiver) = member(&config, name)?;
    let half = RECORDS as i64 / 2;
    let first = read(&mut consumer, 1)?;
    ensure!(first.iter().copied().eq(0..half), "{first:?} was read first");
    block_on(consumer.commit_async())?;
    let uncommitted = read(&mut consumer, 1)?;
    ensure!(uncommitted.iter().copied().eq(half..2 * half), "{uncommitted:?} was read then");

    let left = Instant::now();
    let admin = Admin::new(&ClientConfig::new(&node.bootstrap()))?;
    while admin.describe_group(name)?.state != "Empty" {
        ensure!(left.elapsed() < Duration::from_secs(5), "the member stayed in the group without polling");
        pause();
    }
    let late = block_on(consumer.commit_async());
    ensure!(late.is_err(), "a commit succeeded after the member had left");
    let again = read(&mut consumer, 1)?;
    ensure!(again == uncommitted, "{again:?} was read after the absence, {uncommitted:?} before");
    expect_callbacks(&receiver, &[("assigned", 1), ("lost", 1), ("assigned", 1)])?;
    consumer.close()?;
    expect_callbacks(&receiver, &[("revoked", 1)])
}

const RECORDS: usize = 20;

fn fill(node: &Node, name: &str, partitions: i32) -> Result<()> {
    topic(node, name, partitions)?;
    let producer = Producer::new(&ClientConfig::new(&node.bootstrap()))?;
    for partition in of(name, partitions) {
        for _ in 0..RECORDS {
            producer.send(Record::to(name).value("v").partition(partition.partition))?;
        }
    }
    Ok(producer.flush()?)
}

fn member(config: &ClientConfig, topic: &str) -> Result<(Consumer, Receiver<(&'static str, usize)>)> {
    let (sender, receiver) = channel();
    let mut consumer = Consumer::new(config)?;
    consumer.set_listener(CallbackLog(sender));
    consumer.subscribe([topic])?;
    Ok((consumer, receiver))
}

/// Polls until so many records have come at least; returns their offsets.
fn read(consumer: &mut Consumer, count: usize) -> Result<Vec<i64>> {
    let (mut offsets, deadline) = (Vec::new(), Instant::now() + LIMIT);
    while offsets.len() < count {
        ensure!(Instant::now() < deadline, "only the offsets {offsets:?} were received");
        offsets.extend(consumer.poll(Duration::from_millis(100))?.iter().map(|record| record.offset().0));
    }
    Ok(offsets)
}

fn expect_callbacks(receiver: &Receiver<(&'static str, usize)>, expected: &[(&str, usize)]) -> Result<()> {
    let callbacks: Vec<_> = receiver.try_iter().collect();
    ensure!(
        callbacks == expected,
        "the member's rebalance callbacks were {callbacks:?} instead of {expected:?}"
    );
    Ok(())
}
