//! Numbered records, and the idempotent producer that writes those which all groups read.
//!
//! A record's number is its position in the producer's sequence for the partition. Without loss or duplication, that is
//! also its offset. Every value has the id of [`SCHEMA`] and fits it, whether its topic validates that or not.

use std::ops::Range;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use ottla_client::blocking::Producer;
use ottla_client::model::Offset;
use ottla_client::{Record, RecordRef};

use super::run::{PARTITIONS, Phase, Run, Workload};

pub const EVENTS: &str = "events";
/// The Avro schema of a value's digits.
pub const SCHEMA: &str = r#"{"type":"fixed","name":"Number","size":200}"#;
/// The start of a value: the magic byte, and the id of the first schema in a registry.
pub const SCHEMA_ID: &str = "\0\0\0\0\x01";
/// The records that a producer writes to each partition in one round.
const ROUND_RECORDS: i64 = 10;
/// After how many records a key repeats in [`EVENTS`].
pub const KEYS: i64 = 50;

pub fn start(run: &Arc<Run>) {
    let group = Workload::Produced.alone();
    run.spawn(group, move |run| {
        let mut feeder = Feeder::new(run, EVENTS)?;
        while run.pace() && run.phase() != Phase::Draining {
            run.report_all(group, feeder.write_round(|number| Some((number % KEYS).to_string()))?.end);
        }
        run.progress().is_fed = true;
        Ok(())
    });
}

/// The only producer of a topic.
pub struct Feeder {
    producer: Producer,
    topic: String,
    next: i64,
}

impl Feeder {
    pub fn new(run: &Run, topic: &str) -> Result<Feeder> {
        // A record fails only after the soak has failed for the stall.
        let producer = Producer::new(&run.config_with(&[("delivery.timeout.ms", "180000")])?)?;
        Ok(Feeder { producer, topic: topic.into(), next: 0 })
    }

    /// Writes the next numbers to every partition, and returns them when all are acknowledged.
    pub fn write_round(&mut self, key: impl Fn(i64) -> Option<String>) -> Result<Range<i64>> {
        let numbers = self.next..self.next + ROUND_RECORDS;
        let mut receipts = Vec::new();
        for number in numbers.clone() {
            let (key, value) = (key(number), value(number));
            for partition in 0..PARTITIONS {
                let record = Record::to(&self.topic).partition(partition).value(&value);
                let record = Record { key: key.as_deref().map(str::as_bytes), ..record };
                receipts.push((number, self.producer.send(record)?));
            }
        }
        for (number, receipt) in receipts {
            let written = receipt.wait()?;
            ensure!(
                [Offset(number), Offset::NONE].contains(&written.offset),
                "loss or duplicate: record {number} is acknowledged as {written:?}"
            );
        }
        self.next = numbers.end;
        Ok(numbers)
    }
}

fn value(number: i64) -> String {
    format!("{SCHEMA_ID}{number:0200}")
}

/// Returns the number in a record's value.
pub fn parse(record: &RecordRef<'_>) -> Result<i64> {
    let value = String::from_utf8_lossy(record.value().unwrap_or_default());
    let number = value.strip_prefix(SCHEMA_ID).and_then(|digits| digits.parse().ok());
    number.with_context(|| format!("{} has the value {value:?}", position(record)))
}

/// Returns the number of a record that a [`Feeder`] has written, and checks that it equals the offset.
pub fn number(record: &RecordRef<'_>) -> Result<i64> {
    let number = parse(record)?;
    ensure!(number == record.offset().0, "loss or duplicate: record {number} is at {}", position(record));
    Ok(number)
}

pub fn position(record: &RecordRef<'_>) -> String {
    format!("offset {} of {}", record.offset(), record.topic_partition())
}
