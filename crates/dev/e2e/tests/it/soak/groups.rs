//! Classic, consumer and streams groups, whose members read the feeder's records and commit after each poll.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use ottla_client::ClientConfig;
use ottla_client::blocking::Consumer;
use ottla_client::consumer::{Committed, Records};
use ottla_client::model::TopicPartition;

use super::checkers::GroupLedger;
use super::feeder::{self, EVENTS};
use super::run::{Group, PARTITIONS, Run, Workload, lock};
use super::streams;

/// How long a poll waits. The pause between two polls is much longer.
pub const POLL: Duration = Duration::from_millis(100);

pub type Offsets = BTreeMap<TopicPartition, Committed>;

pub fn start(run: &Arc<Run>) {
    for (workload, protocol) in [(Workload::Classic, "classic"), (Workload::Consumer, "consumer")] {
        for group in workload.groups() {
            let ledgers = Ledgers::default();
            run.spawn_members(group, move |run, stays| member(run, group, protocol, &ledgers, stays));
        }
    }
    for group in Workload::Streams.groups() {
        let ledgers = Ledgers::default();
        run.spawn_members(group, move |run, stays| streams::member(run, group, &ledgers, stays));
    }
}

/// Returns the configs of a `read_committed` consumer that does not commit by itself.
pub fn config(run: &Run, group: Group) -> Result<ClientConfig> {
    run.config_with(&[
        ("group.id", &group.to_string()),
        ("enable.auto.commit", "false"),
        ("auto.offset.reset", "earliest"),
        ("isolation.level", "read_committed"),
        ("fetch.max.wait.ms", "2000"),
        ("max.poll.records", "10000"),
    ])
}

/// Runs a member for as long as `stays` returns true.
pub fn member(
    run: &Run,
    group: Group,
    protocol: &str,
    ledgers: &Ledgers,
    stays: &dyn Fn() -> bool,
) -> Result<()> {
    let mut consumer = Consumer::new(&config(run, group)?.with("group.protocol", protocol)?)?;
    consumer.subscribe([EVENTS])?;
    while stays() {
        ledgers.poll(run, &mut consumer)?;
        let offsets = ledgers.uncommitted(&consumer);
        if !offsets.is_empty() && run.tolerate(consumer.commit_offsets(offsets.clone()))?.is_some() {
            ledgers.commit(&offsets)?;
            ledgers.report(run, group);
        }
    }
    run.tolerate(consumer.close()).map(drop)
}

/// The ledger of each partition, which the members of a group share.
#[derive(Default)]
pub struct Ledgers(Mutex<[GroupLedger; PARTITIONS as usize]>);

impl Ledgers {
    /// Polls, and checks the records.
    pub fn poll(&self, run: &Run, consumer: &mut Consumer) -> Result<Records> {
        let records = run.tolerate(consumer.poll(POLL))?.unwrap_or_default();
        let mut ledgers = lock(&self.0);
        for record in &records {
            let ledger = &mut ledgers[record.partition() as usize];
            ledger.read(feeder::number(&record)?).with_context(|| feeder::position(&record))?;
        }
        Ok(records)
    }

    /// Returns the consumer's positions that are past the confirmed commits.
    pub fn uncommitted(&self, consumer: &Consumer) -> Offsets {
        let (mut offsets, ledgers) = (consumer.positions(), lock(&self.0));
        offsets.retain(|of, position| position.offset.0 > ledgers[of.partition as usize].committed);
        offsets
    }

    /// Records a commit that the coordinator has confirmed.
    pub fn commit(&self, offsets: &Offsets) -> Result<()> {
        let mut ledgers = lock(&self.0);
        offsets.iter().try_for_each(|(of, committed)| {
            ledgers[of.partition as usize].commit(committed.offset.0).with_context(|| of.to_string())
        })
    }

    /// Calls a function with the ledger of one partition.
    pub fn with<T>(&self, partition: i32, call: impl FnOnce(&mut GroupLedger) -> T) -> T {
        call(&mut lock(&self.0)[partition as usize])
    }

    pub fn report(&self, run: &Run, group: Group) {
        for (partition, ledger) in (0..).zip(&*lock(&self.0)) {
            run.report(group, partition, ledger.committed);
        }
    }
}
