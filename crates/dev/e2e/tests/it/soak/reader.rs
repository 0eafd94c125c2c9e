//! A `read_committed` consumer without a group, which must see each of the feeder's numbers once and in order.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result};
use ottla_client::ClientConfig;
use ottla_client::blocking::Consumer;
use ottla_client::model::TopicPartition;

use super::checkers::{self, Sequence};
use super::feeder::{self, EVENTS};
use super::groups::POLL;
use super::run::{Group, PARTITIONS, Phase, Run};

/// A delayed reader pauses for most of each period. The period drifts against the faults, which repeat each minute.
const PERIOD_SECONDS: u64 = 37;
const PAUSE_SECONDS: u64 = 25;

/// How far a reader falls behind.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Delay {
    None,
    /// Far enough that a tiered topic has its next records only in the store.
    PastLocalRetention,
    /// By the topic's `delivery.delay.ms`, which the reader checks.
    OfTopic(Duration),
}

/// Starts to read a topic from its start, in the cluster that `config` names.
pub fn start(run: &Arc<Run>, group: Group, config: &ClientConfig, topic: &str, delay: Delay) {
    let (config, topic) = (config.clone(), topic.to_owned());
    run.spawn(group, move |run| read(run, group, config, &topic, delay));
}

fn read(run: &Run, group: Group, config: ClientConfig, topic: &str, delay: Delay) -> Result<()> {
    let config = config.with("isolation.level", "read_committed")?.with("auto.offset.reset", "earliest")?;
    let mut consumer = Consumer::new(&config.with("max.poll.records", "10000")?)?;
    let partitions: Vec<_> = (0..PARTITIONS).map(|partition| TopicPartition::new(topic, partition)).collect();
    consumer.assign(partitions.clone())?;
    // Only the feeder's topic has no markers, so that its numbers are offsets.
    let number = if topic == EVENTS { feeder::number } else { feeder::parse };
    let (mut sequences, begun) = (<[Sequence; PARTITIONS as usize]>::default(), Instant::now());
    while run.pace() {
        let is_paused =
            delay == Delay::PastLocalRetention && begun.elapsed().as_secs() % PERIOD_SECONDS < PAUSE_SECONDS;
        if is_paused && run.phase() == Phase::Paced {
            // Otherwise the consumer would keep fetching in the background, from the local segments.
            partitions.iter().try_for_each(|partition| consumer.pause(partition))?;
            continue;
        }
        partitions.iter().try_for_each(|partition| consumer.resume(partition))?;
        while let Some(records) = run.tolerate(consumer.poll(POLL))?.filter(|records| !records.is_empty()) {
            for record in &records {
                let sequence = &mut sequences[record.partition() as usize];
                sequence.add(number(&record)?).with_context(|| feeder::position(&record))?;
                if let Delay::OfTopic(delay) = delay {
                    checkers::check_delay(record.timestamp().0, delay, SystemTime::now())
                        .with_context(|| feeder::position(&record))?;
                }
                run.report(group, record.partition(), sequence.next);
            }
        }
    }
    Ok(())
}
