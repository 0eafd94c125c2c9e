//! The busiest brokers, topics and partitions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join;
use ottla_client::admin::OffsetSpec;
use ottla_client::metadata::{Metadata, TopicMetadata};
use ottla_client::{Admin, Result};
use ottla_model::{NodeId, TopicPartition};
use ottla_protocol::api::diagnose::{DiagnoseRequest, DiagnoseResponse, NodeLoad, PartitionLoad};

use super::{Interval, Rates, Reports};
use crate::selection;
use crate::survey::{self, Offsets, Storage};

/// All brokers, and the topics and partitions that the caller may describe, each with the busiest first.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Top {
    /// The live brokers.
    pub brokers: Vec<BrokerRow>,
    /// The topics, including internal ones.
    pub topics: Vec<TopicRow>,
    /// Their partitions.
    pub partitions: Vec<PartitionRow>,
}

/// The load of a broker.
#[derive(Clone, Debug, PartialEq)]
pub struct BrokerRow {
    /// The broker's id.
    pub broker: NodeId,
    /// The local size of all its replicas.
    pub size_bytes: Option<i64>,
    /// The bytes are those of record batches.
    pub rates: Rates,
}

/// The sums over a topic's partitions. The byte rates are unknown if Apache Kafka leads any of them.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicRow {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The local size of one replica of each partition.
    pub size_bytes: Option<i64>,
    /// The bytes are those of record batches.
    pub rates: Rates,
}

/// The load of a partition, including the reads of consumers from its followers.
#[derive(Clone, Debug, PartialEq)]
pub struct PartitionRow {
    /// The partition.
    pub partition: TopicPartition,
    /// Its leader, if it has one.
    pub leader: Option<NodeId>,
    /// The local size of its largest replica.
    pub size_bytes: Option<i64>,
    /// The bytes are those of record batches.
    pub rates: Rates,
}

/// The counters of all partitions at one moment.
#[derive(Clone, Debug)]
pub struct TopSample {
    /// What each broker has responded.
    pub reports: Reports,
    metadata: Arc<Metadata>,
    /// The end offsets and sizes that stand in for the counters of brokers without the private API.
    ends: (Instant, Offsets),
    storage: Storage,
}

impl TopSample {
    /// Reads the counters of the brokers and topics in `metadata`. Each step waits for `timeout` at most.
    ///
    /// Errors: those of [`Reports::fetch`].
    pub async fn take(admin: &Admin, metadata: Arc<Metadata>, timeout: Duration) -> Result<Self> {
        let request = DiagnoseRequest { load: true, ..Default::default() };
        let reports = Reports::fetch(admin.client(), &metadata, &request, timeout).await?;
        let (mut ends, mut storage) = ((Instant::now(), Offsets::new()), Storage::default());
        if !reports.unsupported.is_empty() {
            let topics = metadata.topics.values().filter(|topic| is_led_by_other(topic, &reports));
            let topics: Vec<_> = topics.map(|topic| Arc::clone(&topic.name)).collect();
            let offsets = async {
                let offsets = survey::offsets(admin, &metadata, &topics, OffsetSpec::Latest, timeout).await;
                (Instant::now(), offsets)
            };
            (ends, storage) = join(offsets, Storage::fetch(admin, &metadata, None, timeout)).await;
        }
        Ok(Self { reports, metadata, ends, storage })
    }

    /// Returns the rates since `earlier`, and the sizes of this sample.
    pub fn since(&self, earlier: &Self) -> Top {
        let (mut top, partitions) = (Top::default(), self.partitions(earlier));
        for rows in partitions.chunk_by(|a, b| a.partition.topic == b.partition.topic) {
            let topic = Arc::clone(&rows[0].partition.topic);
            let mut rates = rows.iter().map(|row| row.rates).fold(Rates::default(), Rates::plus);
            if self.metadata.topic(&topic).is_some_and(|topic| is_led_by_other(topic, &self.reports)) {
                (rates.bytes_in, rates.bytes_out) = (None, None);
            }
            top.topics.push(TopicRow {
                topic,
                size_bytes: rows.iter().map(|row| row.size_bytes).sum(),
                rates,
            });
        }
        top.brokers = self.metadata.brokers.keys().map(|id| self.broker(*id, earlier, &partitions)).collect();
        top.partitions = partitions;
        top.brokers.sort_by_key(|row| Reverse((row.rates.rank(), row.size_bytes)));
        top.topics.sort_by_key(|row| Reverse((row.rates.rank(), row.size_bytes)));
        top.partitions.sort_by_key(|row| Reverse((row.rates.rank(), row.size_bytes)));
        top
    }

    fn broker(&self, broker: NodeId, earlier: &Self, partitions: &[PartitionRow]) -> BrokerRow {
        let Some(response) = self.reports.responses.get(&broker) else {
            let led =
                partitions.iter().filter(|row| row.leader == Some(broker)).map(|row| row.rates.records_in);
            let records_in = led.into_iter().try_fold(0.0, |sum, rate| Some(sum + rate?));
            let records_in = records_in.filter(|_| self.reports.unsupported.contains(&broker));
            let rates = Rates { records_in, ..Rates::default() };
            return BrokerRow { broker, size_bytes: self.storage.bytes_of(broker), rates };
        };
        let rates = earlier.reports.until(broker, response).map(|interval| {
            let rate = |count: fn(&NodeLoad) -> i64| {
                interval.rate(interval.start.map_or(0, |start| count(&start.load)), count(&response.load))
            };
            Rates {
                bytes_in: rate(|it| it.bytes_in),
                bytes_out: rate(|it| it.bytes_out),
                records_in: rate(|it| it.records_in),
                requests: rate(|it| it.requests),
            }
        });
        BrokerRow { broker, size_bytes: Some(response.load.size_bytes), rates: rates.unwrap_or_default() }
    }

    /// Returns the partitions in the order of their names.
    fn partitions(&self, earlier: &Self) -> Vec<PartitionRow> {
        let (sizes, mut rows) = (self.storage.partition_bytes(), BTreeMap::new());
        let row = |of: &TopicPartition, leader| PartitionRow {
            partition: of.clone(),
            leader,
            size_bytes: sizes.get(of).copied(),
            rates: Rates::default(),
        };
        for topic in self.metadata.topics.values() {
            for (of, partition) in selection::partitions_of(topic).zip(&topic.partitions) {
                rows.insert(of.clone(), row(&of, partition.leader));
            }
        }
        for (broker, response) in &self.reports.responses {
            for (of, replica, rates) in replicas(response, earlier.reports.until(*broker, response)) {
                let known = rows.entry(of).or_insert_with_key(|of| row(of, None));
                known.leader = replica.is_leader.then_some(*broker).or(known.leader);
                known.size_bytes = known.size_bytes.max(Some(replica.size_bytes));
                known.rates = known.rates.plus(rates);
            }
        }
        let seconds = self.ends.0.saturating_duration_since(earlier.ends.0).as_secs_f64();
        for (of, row) in &mut rows {
            // The counters of followers do not show what the leader has received.
            if row.leader.is_some_and(|leader| !self.reports.responses.contains_key(&leader)) {
                let ends = earlier.ends.1.get(of).zip(self.ends.1.get(of)).filter(|_| seconds > 0.0);
                let records_in = ends.map(|(before, after)| (after - before).max(0) as f64 / seconds);
                row.rates = Rates { records_in, ..Rates::default() };
            }
        }
        rows.into_values().collect()
    }
}

fn is_led_by_other(topic: &TopicMetadata, reports: &Reports) -> bool {
    topic.partitions.iter().filter_map(|it| it.leader).any(|leader| reports.unsupported.contains(&leader))
}

/// Returns the replicas of one broker with their rates.
fn replicas<'a>(
    response: &'a DiagnoseResponse,
    interval: Option<Interval<'_>>,
) -> Vec<(TopicPartition, &'a PartitionLoad, Rates)> {
    let (mut earlier, mut replicas) = (HashMap::new(), Vec::new());
    for topic in interval.and_then(|it| it.start).iter().flat_map(|start| &start.load.topics) {
        earlier.extend(topic.partitions.iter().map(|it| ((topic.topic_id, it.partition_index), it)));
    }
    for topic in &response.load.topics {
        let name: Arc<str> = topic.name.as_str().into();
        for replica in &topic.partitions {
            let before = earlier.get(&(topic.topic_id, replica.partition_index));
            let rate = |count: fn(&PartitionLoad) -> i64| {
                interval?.rate(before.map_or(0, |it| count(it)), count(replica))
            };
            let rates = Rates {
                bytes_in: rate(|it| it.bytes_in),
                bytes_out: rate(|it| it.bytes_out),
                records_in: rate(|it| it.records_in),
                requests: None,
            };
            replicas.push((TopicPartition::new(Arc::clone(&name), replica.partition_index), replica, rates));
        }
    }
    replicas
}
