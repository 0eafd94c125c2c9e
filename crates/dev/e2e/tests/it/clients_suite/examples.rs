//! The client's examples, and calls that neither they nor the other suites make.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use ottla_client::blocking::{Admin, Producer, block_on};
use ottla_client::consumer::Position;
use ottla_client::model::{Millis, Offset, TopicPartition};
use ottla_client::{ClientConfig, Consumer, Record};
use ottla_e2e::node::Node;

use super::topic;

#[path = "../../../../../client/examples/admin.rs"]
#[allow(dead_code)]
mod admin;
#[path = "../../../../../client/examples/blocking.rs"]
#[allow(dead_code)]
mod blocking;
#[path = "../../../../../client/examples/consume.rs"]
#[allow(dead_code)]
mod consume;
#[path = "../../../../../client/examples/partitioner.rs"]
#[allow(dead_code)]
mod partitioner;
#[path = "../../../../../client/examples/produce.rs"]
#[allow(dead_code)]
mod produce;

type Example = fn(&[String]) -> Result<()>;

/// Each does what it says: one reads what another has sent.
pub fn examples(node: &Node) -> Result<()> {
    let bootstrap = node.bootstrap();
    for (example, arguments) in [
        (admin::run as Example, "suite-orders"),
        (produce::run, "suite-orders 20"),
        (consume::run, "suite-orders suite-reports 20"),
        (partitioner::run, "suite-orders"),
        (blocking::run, "suite-greetings"),
    ] {
        let words = std::iter::once(bootstrap.as_str()).chain(arguments.split(' '));
        example(&words.map(str::to_owned).collect::<Vec<_>>()).with_context(|| arguments.to_owned())?;
    }
    Ok(())
}

/// Finds a record by timestamp, reads it from a stream that starts at its epoch, and queries its producer.
pub fn calls(node: &Node) -> Result<()> {
    const NAME: &str = "suite-calls";
    topic(node, NAME, 1)?;
    let partition = TopicPartition::new(NAME, 0);
    let config = ClientConfig::new(&node.bootstrap());
    let producer = Producer::new(&config)?;
    let begun = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64;
    for number in 0..3 {
        producer.send(Record::to(NAME).value("v").timestamp(Millis(begun + 10 * number)))?.wait()?;
    }

    let mut consumer = Consumer::new(&config)?;
    consumer.assign([partition.clone()])?;
    let found = block_on(consumer.offsets_for_times(&[(partition.clone(), Millis(begun + 1))]))?;
    let found = found.get(&partition).context("no record was found for the timestamp")?;
    ensure!((found.offset, found.timestamp) == (Offset(1), Millis(begun + 10)), "found {found:?}");
    consumer.seek(&partition, Position { offset: found.offset, epoch: found.leader_epoch })?;
    let mut stream = consumer.into_stream();
    let record = block_on(stream.next()).context("the stream ended early")??;
    ensure!(record.offset == Offset(1), "the stream begins with {record:?}");
    let mut consumer = block_on(stream.into_consumer());
    ensure!(consumer.lag(&partition) == Some(1), "the lag is {:?}", consumer.lag(&partition));
    block_on(consumer.unsubscribe())?;
    ensure!(consumer.assignment().is_empty(), "{:?} is still assigned", consumer.assignment());

    let known = Admin::new(&config)?.describe_producers(std::slice::from_ref(&partition))?;
    let [producer] = &known[&partition][..] else {
        anyhow::bail!("expected one producer, but got {known:?}")
    };
    ensure!((producer.epoch, producer.last_sequence) == (0, 2), "{producer:?}");
    ensure!(producer.transaction_start.is_none(), "{producer:?}");
    Ok(())
}
