//! A topic and the share group of the same name, as an operator sees them.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ottla_client::Record;
use ottla_client::admin::{GroupDescription, NewTopic};
use ottla_client::blocking::{Consumer, Producer};
use ottla_e2e::cluster::TIMEOUT;

use crate::transactions::observer::{Observer, eventually};

/// A record of a dead-letter topic.
#[derive(Debug, Eq, PartialEq)]
pub struct DeadLetter {
    pub key: Option<String>,
    pub value: Option<String>,
    pub headers: Vec<(String, String)>,
}

/// A share group that reads the topic of its own name from the earliest offset.
pub struct Queue<'a> {
    observer: &'a Observer,
    pub name: &'static str,
}

impl<'a> Queue<'a> {
    /// Creates the topic with these replicas for each partition.
    pub fn create(observer: &'a Observer, name: &'static str, replicas: &[&[i32]]) -> Result<Queue<'a>> {
        observer.create_topics(&[name], replicas)?;
        let queue = Queue { observer, name };
        queue.configure("share.auto.offset.reset", "earliest")?;
        Ok(queue)
    }

    pub fn configure(&self, config: &str, value: &str) -> Result<()> {
        self.observer.configure_group(self.name, config, value)
    }

    /// Returns a producer that sends only when it is flushed.
    pub fn producer(&self, configs: &[(&str, &str)]) -> Result<Producer> {
        let config = self.observer.config().clone().with("linger.ms", "60000")?;
        Ok(Producer::new(
            &configs.iter().try_fold(config, |config, (name, value)| config.with(name, value))?,
        )?)
    }

    /// Writes one batch to partition 0. Each number is a record's value, and follows `key` in its key.
    pub fn produce(&self, numbers: Range<i64>) -> Result<()> {
        self.produce_with(&self.producer(&[])?, numbers)
    }

    /// Like [`Self::produce`], with a [`Self::producer`].
    pub fn produce_with(&self, producer: &Producer, numbers: Range<i64>) -> Result<()> {
        let send = |number: i64| {
            producer.send(
                Record::to(self.name).partition(0).key(&format!("key{number}")).value(&number.to_string()),
            )
        };
        let receipts = numbers.map(send).collect::<Result<Vec<_>, _>>()?;
        producer.flush()?;
        Ok(receipts.into_iter().try_for_each(|receipt| receipt.wait().map(drop))?)
    }

    /// Returns the lag of each partition that has state, or -1 if it has no start offset.
    pub fn lag(&self) -> Result<Vec<i64>> {
        let offsets = self.observer.admin.share_offsets(self.name)?;
        offsets.into_values().map(|offset| Ok(offset?.lag.unwrap_or(-1))).collect()
    }

    /// Waits until the partitions have these lags.
    pub fn await_lag(&self, expected: &[i64]) -> Result<()> {
        eventually(|| {
            let lag = self.lag()?;
            ensure!(lag == expected, "the lag of {} is {lag:?}, not {expected:?}", self.name);
            Ok(())
        })
    }

    /// Waits until the group has this many members, each with the current assignment, and describes it.
    pub fn await_stable(&self, members: usize) -> Result<GroupDescription> {
        eventually(|| {
            let group = self.observer.admin.describe_share_group(self.name)?;
            let assigned =
                group.members.iter().filter(|it| it.epoch == group.epoch && !it.partitions.is_empty());
            ensure!(
                group.members.len() == members && assigned.count() == members,
                "the group does not have {members} members with the current assignment: {group:?}"
            );
            Ok(group)
        })
    }

    fn dead_letter_topic(&self) -> String {
        format!("dlq.{}", self.name)
    }

    /// Gives the group a dead-letter topic with one partition.
    pub fn enable_dead_letters(&self, replicas: &[i32]) -> Result<()> {
        self.observer.admin.create_topic(&NewTopic {
            name: self.dead_letter_topic(),
            assignments: vec![replicas.to_vec()],
            configs: vec![("errors.deadletterqueue.group.enable".into(), "true".into())],
            ..NewTopic::default()
        })?;
        self.configure("errors.deadletterqueue.topic.name", &self.dead_letter_topic())
    }

    /// Returns the dead letters that have been written so far.
    pub fn dead_letters(&self) -> Result<Vec<DeadLetter>> {
        let partitions = self.observer.partitions(&self.dead_letter_topic())?;
        let mut consumer =
            Consumer::new(&self.observer.config().clone().with("auto.offset.reset", "earliest")?)?;
        consumer.assign(partitions.clone())?;
        let count = consumer.end_offsets(&partitions)?[&partitions[0]].0 as usize;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (mut letters, deadline) = (Vec::new(), Instant::now() + TIMEOUT);
        while letters.len() < count {
            ensure!(Instant::now() < deadline, "only {} of {count} dead letters can be read", letters.len());
            letters.extend(consumer.poll(Duration::from_millis(200))?.iter().map(|record| {
                DeadLetter {
                    key: record.key().map(text),
                    value: record.value().map(text),
                    headers: record
                        .headers()
                        .map(|(key, value)| (text(key), text(value.unwrap_or_default())))
                        .collect(),
                }
            }));
        }
        Ok(letters)
    }
}
