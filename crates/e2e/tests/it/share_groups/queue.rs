//! A topic and the share group of the same name, as an operator sees them.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_client::admin::{ConfigChange, ConfigResourceType, NewTopic, Resource};
use ottla_client::blocking::{Consumer, Producer, block_on};
use ottla_client::{Client, CoordinatorKey, Error, Record, Target};
use ottla_e2e::cluster::TIMEOUT;
use ottla_e2e::wire;
use ottla_protocol::Request;
use ottla_protocol::api::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use ottla_protocol::api::share_group_describe::{DescribedGroup, ShareGroupDescribeRequest};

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

    /// Sets a config of the group, and waits until all brokers have applied it.
    pub fn configure(&self, config: &str, value: &str) -> Result<()> {
        let group = Resource { kind: ConfigResourceType::Group, name: self.name.into() };
        self.observer.admin.alter_configs(&group, &[(config.into(), ConfigChange::Set(value.into()))])?;
        wire::await_applied(self.observer.bootstrap())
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

    /// Returns the lag of each partition that has state.
    pub fn lag(&self) -> Result<Vec<i64>> {
        let group = DescribeShareGroupOffsetsRequestGroup { group_id: self.name.into(), topics: None };
        let mut response = self.call(DescribeShareGroupOffsetsRequest { groups: vec![group] })?;
        let group = response.groups.pop().context("DescribeShareGroupOffsets returns no group")?;
        Error::check(group.error_code, group.error_message.as_deref())?;
        let mut partitions: Vec<_> = group.topics.into_iter().flat_map(|topic| topic.partitions).collect();
        partitions.sort_by_key(|partition| partition.partition_index);
        let lags = partitions.iter().map(|partition| {
            Error::check(partition.error_code, partition.error_message.as_deref())?;
            Ok(partition.lag)
        });
        lags.collect()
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
    pub fn await_stable(&self, members: usize) -> Result<DescribedGroup> {
        eventually(|| {
            let request =
                ShareGroupDescribeRequest { group_ids: vec![self.name.into()], ..Default::default() };
            let group = self.call(request)?.groups.pop().context("ShareGroupDescribe returns no group")?;
            Error::check(group.error_code, group.error_message.as_deref())?;
            let assigned = group.members.iter().filter(|member| {
                member.member_epoch == group.group_epoch && !member.assignment.topic_partitions.is_empty()
            });
            ensure!(
                group.members.len() == members && assigned.count() == members,
                "the group does not have {members} members with the current assignment: {group:?}"
            );
            Ok(group)
        })
    }

    /// Sends a request to the group coordinator. A new client has no stale coordinator.
    fn call<R: Request>(&self, request: R) -> Result<R::Response> {
        let target = Target::Coordinator(CoordinatorKey::Group(self.name.into()));
        Ok(block_on(Client::new(self.observer.config())?.call(target, request))?)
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
