//! Pipelined batches of an idempotent producer are recognised when they are retried with the other implementation.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use ottla_e2e::batch::Batch;
use ottla_e2e::cluster::pause;
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::wire::{Body, Connection, Cursor, Header, request};

use crate::Named;

pub const TESTS: &[Named] = &[("retries", retries)];

const TIMEOUT: Duration = Duration::from_secs(30);
/// The topics, each with its `segment.ms`. The batches are a second apart, so the second topic rolls every third.
const TOPICS: [(&str, &str); 2] = [("one-segment", "3600000"), ("rolled", "2500")];

fn retries() -> Result<()> {
    let mut node = Node::start(Implementation::under_test(), "")?;
    let started_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64;
    let mut connection = Connection::open(node.address(), TIMEOUT)?;
    for (topic, segment_ms) in TOPICS {
        connection.create_topic(topic, 1, &[("segment.ms", segment_ms)])?;
    }
    // Apache Kafka gets the retries of 6 to 10 and one new batch. Ottla then gets the retries of 7 to 11.
    for (implementation, sequences) in
        [(None, 0..11), (Some(Implementation::Apache), 6..12), (Some(Implementation::under_test()), 7..13)]
    {
        if let Some(implementation) = implementation {
            node.stop()?;
            node.launch_as(implementation)?;
            connection = Connection::open(node.address(), TIMEOUT)?;
        }
        for (topic, _) in TOPICS {
            for sequence in sequences.clone() {
                let outcome = produce(&mut connection, topic, sequence, started_ms)?;
                ensure!(
                    outcome == (0, sequence.into()),
                    "{implementation:?}, {topic}, sequence {sequence}: (error, offset) is {outcome:?}\n{}",
                    node.log_tail()
                );
            }
        }
    }
    Ok(())
}

/// Sends a batch of one record (Produce version 3) until the broker is the leader. Returns the error and the offset.
fn produce(connection: &mut Connection, topic: &str, sequence: i32, started_ms: i64) -> Result<(i16, i64)> {
    let time = started_ms + 1000 * i64::from(sequence);
    let batch = Batch {
        base_timestamp: time,
        max_timestamp: time,
        producer_id: 7,
        producer_epoch: 0,
        base_sequence: sequence,
        ..Batch::of(&[b"value"])
    };
    let body =
        Body::new().i16(-1).i16(-1).i32(10_000).i32(1).string(topic).i32(1).i32(0).bytes(&batch.encode());
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let response = connection.query(&request(0, 3, 9, Header::Plain, body.clone())).context("produce")?;
        let mut cursor = Cursor(&response);
        let (_topics, _name, _partitions, _partition) =
            (cursor.i32()?, cursor.string()?, cursor.i32()?, cursor.i32()?);
        match (cursor.i16()?, cursor.i64()?) {
            (3 | 6, _) if Instant::now() < deadline => pause(),
            outcome => return Ok(outcome),
        }
    }
}
