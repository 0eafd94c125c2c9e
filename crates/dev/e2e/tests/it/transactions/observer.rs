//! What a cluster reports about its transactions, and the records that consumers see.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_client::admin::{ConfigChange, ConfigResourceType, NewTopic, Resource, TransactionFilter};
use ottla_client::blocking::{Admin, Consumer, block_on};
use ottla_client::model::{ErrorCode, TopicPartition};
use ottla_client::{CallOptions, Client, ClientConfig, CoordinatorKey, Error, RecordRef, Target};
use ottla_e2e::cluster::{TIMEOUT, eventually_within};
use ottla_e2e::wire::{self, Connection};
use ottla_protocol::api::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};

pub const TRANSACTION_VERSION: &str = "transaction.version";
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// A consumer's `isolation.level`.
#[derive(Clone, Copy)]
pub enum Isolation {
    Committed,
    Uncommitted,
}

/// Ottla's client, connected to the cluster under test.
pub struct Observer {
    bootstrap: String,
    config: ClientConfig,
    pub admin: Admin,
}

impl Observer {
    pub fn new(bootstrap: &str) -> Result<Observer> {
        let config = ClientConfig::new(bootstrap);
        Ok(Observer { bootstrap: bootstrap.into(), admin: Admin::new(&config)?, config })
    }

    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    pub fn config(&self) -> &ClientConfig {
        &self.config
    }

    /// Creates topics with these replicas for each partition, and waits until every broker knows them.
    pub fn create_topics(&self, names: &[&str], replicas: &[&[i32]]) -> Result<()> {
        for name in names {
            let assignments = replicas.iter().map(|ids| ids.to_vec()).collect();
            self.admin.create_topic(&NewTopic {
                name: (*name).into(),
                assignments,
                ..NewTopic::default()
            })?;
        }
        wire::await_applied(&self.bootstrap)
    }

    /// Sets a config of a group, and waits until every broker has applied it.
    pub fn configure_group(&self, group: &str, config: &str, value: &str) -> Result<()> {
        let group = Resource { kind: ConfigResourceType::Group, name: group.into() };
        self.admin.alter_configs(&group, &[(config.into(), ConfigChange::Set(value.into()))])?;
        wire::await_applied(&self.bootstrap)
    }

    /// Returns the partitions of all topics, including the internal ones. All brokers must be running.
    pub fn all_partitions(&self) -> Result<Vec<TopicPartition>> {
        let first = self.bootstrap.split(',').next().unwrap_or_default();
        let metadata = Connection::open(first.parse()?, TIMEOUT)?.metadata()?;
        Ok(metadata
            .partitions
            .into_keys()
            .map(|(topic, number)| TopicPartition::new(topic, number))
            .collect())
    }

    pub fn partitions(&self, topic: &str) -> Result<Vec<TopicPartition>> {
        let mut partitions = self.all_partitions()?;
        partitions.retain(|partition| &*partition.topic == topic);
        ensure!(!partitions.is_empty(), "topic {topic} does not exist");
        Ok(partitions)
    }

    /// Returns the broker that FindCoordinator names now. The admin client would return a cached one.
    pub fn coordinator(&self, key: &CoordinatorKey) -> Result<i32> {
        eventually(|| Ok(block_on(Client::new(&self.config)?.coordinator(key))?.0))
    }

    /// Returns a group's offset of partition 0, or the error that OffsetFetch has for that partition.
    pub fn offset(&self, group: &str, topic: &str, isolation: Isolation) -> Result<Result<i64, ErrorCode>> {
        let request = OffsetFetchRequest {
            group_id: group.into(),
            topics: Some(vec![OffsetFetchRequestTopic { name: topic.into(), partition_indexes: vec![0] }]),
            require_stable: matches!(isolation, Isolation::Committed),
            ..Default::default()
        };
        let response = eventually(|| {
            let target = Target::Coordinator(CoordinatorKey::Group(group.into()));
            let options = CallOptions { version_max: Some(7), ..CallOptions::default() };
            let response = block_on(Client::new(&self.config)?.call_with(target, request.clone(), options))?;
            Error::check(response.error_code, None::<&str>)?;
            Ok(response)
        })?;
        let partition = response.topics.first().and_then(|topic| topic.partitions.first());
        let partition = partition.context("the OffsetFetch response has no partition")?;
        Ok(match Error::check(partition.error_code, None::<&str>) {
            Ok(()) => Ok(partition.committed_offset),
            Err(error) => Err(error.code().context("the error has no code")?),
        })
    }

    /// Returns the values that a consumer sees now, for each partition of the topic.
    pub fn read(&self, topic: &str, isolation: Isolation) -> Result<Vec<Vec<String>>> {
        let mut values = vec![Vec::new(); self.partitions(topic)?.len()];
        self.scan(topic, isolation, |record| {
            let value = String::from_utf8_lossy(record.value().unwrap_or_default());
            values[record.partition() as usize].push(value.into_owned());
            Ok(())
        })?;
        Ok(values)
    }

    /// Visits the records that a consumer sees now, in the order of each partition.
    pub fn scan(
        &self,
        topic: &str,
        isolation: Isolation,
        mut visit: impl FnMut(RecordRef<'_>) -> Result<()>,
    ) -> Result<()> {
        let partitions = self.partitions(topic)?;
        let mut consumer = self.consumer(isolation)?;
        let deadline = Instant::now() + TIMEOUT;
        consumer.assign(partitions.clone())?;
        for (partition, end) in consumer.end_offsets(&partitions)? {
            while consumer.position(&partition)? < end {
                ensure!(Instant::now() < deadline, "a consumer does not reach offset {end} of {partition}");
                consumer.poll(Duration::from_millis(20))?.iter().try_for_each(&mut visit)?;
            }
        }
        Ok(())
    }

    /// Returns the number of records that a consumer sees now.
    pub fn count(&self, topic: &str, isolation: Isolation) -> Result<usize> {
        Ok(self.read(topic, isolation)?.iter().map(Vec::len).sum())
    }

    /// Waits until the topic has at least this many committed records.
    pub fn await_records(&self, topic: &str, count: usize) -> Result<()> {
        let mut consumer = self.consumer(Isolation::Committed)?;
        consumer.assign(self.partitions(topic)?)?;
        // An application may first have to start, and to wait for the timeouts of its predecessor.
        let (mut seen, deadline) = (0, Instant::now() + 2 * TIMEOUT);
        while seen < count {
            ensure!(Instant::now() < deadline, "{topic} has only {seen} of {count} committed records");
            seen += consumer.poll(Duration::from_millis(200))?.len();
        }
        Ok(())
    }

    /// Returns the ids of the transactions that are ongoing or prepared.
    pub fn open_transactions(&self) -> Result<Vec<String>> {
        let mut listed = self.admin.list_transactions(&TransactionFilter::default())?;
        ensure!(!listed.is_empty(), "ListTransactions returns no transactional id");
        listed.retain(|listing| !["Empty", "CompleteCommit", "CompleteAbort"].contains(&&*listing.state));
        Ok(listed.into_iter().map(|listing| listing.transactional_id).collect())
    }

    /// Returns those partitions whose last stable offset is below the high watermark.
    pub fn unstable(&self, partitions: &[TopicPartition]) -> Result<Vec<TopicPartition>> {
        let high_watermarks = self.consumer(Isolation::Uncommitted)?.end_offsets(partitions)?;
        let stable = self.consumer(Isolation::Committed)?.end_offsets(partitions)?;
        Ok(partitions.iter().filter(|p| stable[*p] < high_watermarks[*p]).cloned().collect())
    }

    /// Waits until no coordinator and no partition has an open transaction, and all records are stable.
    pub fn await_no_open_transaction(&self) -> Result<()> {
        let partitions = self.all_partitions()?;
        eventually(|| {
            let open = self.open_transactions()?;
            ensure!(open.is_empty(), "these transactions are open: {open:?}");
            for (partition, producers) in self.admin.describe_producers(&partitions)? {
                let open = producers.iter().find(|producer| producer.transaction_start.is_some());
                ensure!(open.is_none(), "{partition} has an open transaction: {open:?}");
            }
            let unstable = self.unstable(&partitions)?;
            ensure!(
                unstable.is_empty(),
                "the last stable offset is below the high watermark in {unstable:?}"
            );
            Ok(())
        })
    }

    fn consumer(&self, isolation: Isolation) -> Result<Consumer> {
        let level = match isolation {
            Isolation::Committed => "read_committed",
            Isolation::Uncommitted => "read_uncommitted",
        };
        let config = self.config.clone().with("isolation.level", level)?;
        Ok(Consumer::new(&config.with("auto.offset.reset", "earliest")?)?)
    }
}

/// Polls until `check` succeeds, and returns its last error after [`TIMEOUT`].
pub fn eventually<T>(check: impl FnMut() -> Result<T>) -> Result<T> {
    eventually_within(TIMEOUT, check)
}
