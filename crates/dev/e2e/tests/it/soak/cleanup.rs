//! A compacted topic and one with a short retention. Both are scanned regularly, and may lack only the records that
//! their policy allows to remove. The number of missing records is the progress, so the cleanup has to run.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ottla_client::admin::OffsetSpec;
use ottla_client::blocking::Consumer;
use ottla_client::model::TopicPartition;

use super::checkers::Sequence;
use super::feeder::{self, Feeder};
use super::groups::POLL;
use super::run::{Group, PARTITIONS, Phase, Run, Workload};

pub const COMPACTED: &str = "compacted";
pub const COMPACTED_CONFIGS: &[(&str, &str)] =
    &[("cleanup.policy", "compact"), ("segment.ms", "5000"), ("min.cleanable.dirty.ratio", "0.01")];
pub const EXPIRING: &str = "expiring";
pub const RETENTION: Duration = Duration::from_secs(20);
const SCAN_INTERVAL: Duration = Duration::from_secs(5);

pub fn start(run: &Arc<Run>) {
    let group = Workload::Compacted.alone();
    run.spawn(group, move |run| {
        let (mut feeder, mut scanner) = (Feeder::new(run, COMPACTED)?, Scanner::new(run, group, COMPACTED)?);
        while run.pace() {
            let end = feeder.write_round(|number| Some(key(number)))?.end;
            scanner.scan_if_due(end, |number| superseded_by(number) < end)?;
        }
        Ok(())
    });
    start_expiring(run, Workload::Expired.alone(), EXPIRING, RETENTION);
}

/// Writes to and scans a topic with this `retention.ms`.
pub fn start_expiring(run: &Arc<Run>, group: Group, topic: &'static str, retention: Duration) {
    run.spawn(group, move |run| {
        let (mut feeder, mut scanner) = (Feeder::new(run, topic)?, Scanner::new(run, group, topic)?);
        // The rounds that retention must not delete yet. None of their records is older than the time.
        let mut recent = VecDeque::new();
        while run.pace() {
            let (begun, numbers) = (Instant::now(), feeder.write_round(|_| None)?);
            recent.retain(|(begun, _): &(Instant, _)| begun.elapsed() < retention);
            recent.push_back((begun, numbers.start));
            scanner.scan_if_due(numbers.end, |number| {
                let oldest = recent.iter().find(|(begun, _)| begun.elapsed() < retention);
                oldest.is_none_or(|(_, first)| number < *first)
            })?;
        }
        Ok(())
    });
}

/// Returns after how many records a key repeats. Every tenth record has a rare key, and outlives many compactions.
fn key_period(number: i64) -> i64 {
    if number % 10 == 0 { 2000 } else { 50 }
}

fn key(number: i64) -> String {
    (number % key_period(number)).to_string()
}

/// Returns the next record with the same key.
pub fn superseded_by(number: i64) -> i64 {
    number + key_period(number)
}

struct Scanner<'a> {
    run: &'a Run,
    group: Group,
    topic: &'static str,
    consumer: Consumer,
    scanned: Instant,
}

impl<'a> Scanner<'a> {
    fn new(run: &'a Run, group: Group, topic: &'static str) -> Result<Scanner<'a>> {
        let consumer = Consumer::new(&run.config_with(&[("auto.offset.reset", "earliest")])?)?;
        Ok(Scanner { run, group, topic, consumer, scanned: Instant::now() })
    }

    /// Reads every partition from its start up to `end`, and reports how many records are missing.
    fn scan_if_due(&mut self, end: i64, is_removable: impl Fn(i64) -> bool) -> Result<()> {
        if self.scanned.elapsed() < SCAN_INTERVAL || self.run.phase() == Phase::Rushing {
            return Ok(());
        }
        for number in 0..PARTITIONS {
            let partition = TopicPartition::new(self.topic, number);
            let scan = self.scan(&partition, end, &is_removable);
            self.run.report(self.group, number, end - scan.with_context(|| format!("scan {partition}"))?);
        }
        self.scanned = Instant::now();
        Ok(self.consumer.assign([])?)
    }

    /// Returns how many records the partition has.
    fn scan(&mut self, of: &TopicPartition, end: i64, is_removable: &impl Fn(i64) -> bool) -> Result<i64> {
        self.consumer.assign([of.clone()])?;
        self.consumer.seek_to(of, OffsetSpec::Earliest)?;
        let (mut sequence, mut count) = (Sequence::default(), 0);
        while self.consumer.positions().get(of).is_none_or(|position| position.offset.0 < end) {
            if self.run.phase() == Phase::Stopped {
                return Ok(end);
            }
            for record in &self.run.tolerate(self.consumer.poll(POLL))?.unwrap_or_default() {
                sequence.add_after_gap(feeder::number(&record)?, is_removable)?;
                count += 1;
            }
        }
        sequence.skip_to(end, is_removable)?;
        Ok(count)
    }
}
