//! Exactly-once copies of the feeder's topic. Each group has its own transactional id and its own output topic.

use std::sync::Arc;

use anyhow::{Context, Result};
use ottla_client::Record;
use ottla_client::blocking::{Consumer, Producer};
use ottla_client::consumer::Records;

use super::feeder::EVENTS;
use super::groups::{self, Ledgers, Offsets};
use super::reader::{self, Delay};
use super::run::{Group, PARTITIONS, Phase, Run, Workload};

/// One in so many transactions is aborted on purpose, after its records and offsets are written.
const ABORT_INTERVAL: u32 = 4;
/// The value of the records in those transactions. It has a schema id but no number, so it fails the consumer that
/// reads it.
const ABORTED: &[u8] = b"\0\0\0\0\x01aborted";

pub fn start(run: &Arc<Run>) {
    for (group, aborts) in Workload::Transactions.groups().zip(Workload::Aborted.groups()) {
        run.spawn(aborts, move |run| copy(run, group, aborts).with_context(|| format!("copy for {group}")));
        reader::start(run, group, run.config(), &group.to_string(), Delay::None);
    }
}

/// Copies each record to the same partition of the group's topic, in one transaction per poll.
fn copy(run: &Run, group: Group, aborts: Group) -> Result<()> {
    let (name, ledgers) = (group.to_string(), Ledgers::default());
    let producer = Producer::new(&run.config_with(&[("transactional.id", &name)])?)?;
    let mut consumer = Consumer::new(&groups::config(run, group)?.with("group.protocol", "consumer")?)?;
    consumer.subscribe([EVENTS])?;
    repeat(run, || producer.init_transactions())?;
    let (mut transactions, mut aborted) = (0, [0; PARTITIONS as usize]);
    while run.pace() {
        let records = ledgers.poll(run, &mut consumer)?;
        if records.is_empty() {
            continue;
        }
        transactions += 1;
        let replacement = (transactions % ABORT_INTERVAL == 0).then_some(ABORTED);
        producer.begin_transaction()?;
        let written = run.tolerate(write(run, &producer, &consumer, &name, &records, replacement))?;
        if let (Some(offsets), None) = (&written, replacement) {
            match repeat(run, || producer.commit_transaction()) {
                Err(error) if error.is_abortable() => run.progress().count_error(&error),
                committed => {
                    committed?;
                    ledgers.commit(offsets)?;
                    continue;
                }
            }
        }
        repeat(run, || producer.abort_transaction())?;
        consumer.seek_to_committed();
        if written.is_some() && replacement.is_some() {
            records.iter().for_each(|record| aborted[record.partition() as usize] += 1);
            (0..).zip(aborted).for_each(|(partition, records)| run.report(aborts, partition, records));
        }
    }
    run.tolerate(consumer.close()).map(drop)
}

/// Writes the records and the consumer's positions in the open transaction, and returns the positions.
fn write(
    run: &Run,
    producer: &Producer,
    consumer: &Consumer,
    topic: &str,
    records: &Records,
    replacement: Option<&[u8]>,
) -> ottla_client::Result<Offsets> {
    for record in records {
        let value = replacement.or(record.value());
        producer.send(Record { value, ..Record::to(topic).partition(record.partition()) })?;
    }
    producer.flush()?;
    let (offsets, member) = (consumer.positions(), consumer.group_metadata()?);
    repeat(run, || producer.send_offsets_to_transaction(&offsets, &member))?;
    Ok(offsets)
}

/// Repeats a call of a transactional producer after a timeout, which does not stop its operation.
fn repeat(run: &Run, call: impl Fn() -> ottla_client::Result<()>) -> ottla_client::Result<()> {
    loop {
        match call() {
            Err(error) if error.is_retriable() && run.phase() != Phase::Stopped => {
                run.progress().count_error(&error);
            }
            result => return result,
        }
    }
}
