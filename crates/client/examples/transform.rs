//! Copies a topic to another one in upper case, each record exactly once: `cargo run --example transform --
//! localhost:9092 orders shouted worker-1`.
//!
//! Instances with different transactional ids share the work. One that is restarted keeps its id, so that it aborts the
//! transaction of its predecessor at once. An optional fifth argument is the number of records after which to stop.

use std::time::Duration;

use ottla_client::blocking::{Consumer, Producer};
use ottla_client::config::OffsetReset;
use ottla_client::{ClientConfig, Record, Records, Result};

fn main() -> anyhow::Result<()> {
    run(&std::env::args().skip(1).collect::<Vec<_>>())
}

pub fn run(arguments: &[String]) -> anyhow::Result<()> {
    let [bootstrap, input, output, id, rest @ ..] = arguments else {
        anyhow::bail!("usage: transform BOOTSTRAP INPUT OUTPUT TRANSACTIONAL_ID [RECORDS]");
    };
    let limit: usize = rest.first().map_or(Ok(usize::MAX), |limit| limit.parse())?;
    let config = ClientConfig::builder(bootstrap)
        .transactional_id(id)
        .group(&format!("{input}-to-{output}"))
        .auto_commit(false)
        .read_committed(true)
        .offset_reset(OffsetReset::Earliest)
        .build()?;
    let (mut consumer, producer) = (Consumer::new(&config)?, Producer::new(&config)?);
    consumer.subscribe([input])?;
    let transformed = transform(&mut consumer, &producer, output, limit);
    // Closing aborts a transaction that an error has left open.
    let closed = producer.close(Duration::from_secs(10)).and(consumer.close());
    Ok(transformed.and(closed)?)
}

/// Runs one transaction per poll. Partitions are revoked only inside a poll, so no transaction is open then.
fn transform(consumer: &mut Consumer, producer: &Producer, output: &str, limit: usize) -> Result<()> {
    retry(|| producer.init_transactions())?;
    let mut count = 0;
    while count < limit {
        let records = consumer.poll(Duration::from_secs(1))?;
        if records.is_empty() {
            continue;
        }
        producer.begin_transaction()?;
        match write(&records, consumer, producer, output) {
            Ok(()) => count += records.len(),
            // A record has failed, or the group has rebalanced and another member may have these records.
            Err(error) if error.is_abortable() => {
                eprintln!("aborting: {error}");
                retry(|| producer.abort_transaction())?;
                consumer.seek_to_committed();
            }
            // For example, a newer instance has fenced this one. It continues at the committed offsets.
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Commits the results of `records` together with the consumer's positions.
fn write(records: &Records, consumer: &Consumer, producer: &Producer, output: &str) -> Result<()> {
    for record in records {
        let value = record.value().map(<[u8]>::to_ascii_uppercase);
        let result = Record { key: record.key(), value: value.as_deref(), ..Record::to(output) };
        retry(|| producer.send(result))?;
    }
    let (offsets, group) = (consumer.positions(), consumer.group_metadata()?);
    retry(|| producer.send_offsets_to_transaction(&offsets, &group))?;
    retry(|| producer.commit_transaction())
}

/// Repeats a call after each timeout. For a commit, that is the only way to learn its outcome.
fn retry<T>(call: impl Fn() -> Result<T>) -> Result<T> {
    loop {
        match call() {
            Err(error) if error.is_retriable() => eprintln!("retrying: {error}"),
            result => return result,
        }
    }
}
