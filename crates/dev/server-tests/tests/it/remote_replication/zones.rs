//! Three brokers in three racks that share a faulty store, and the topic `t`, whose partitions broker 1 leads.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_model::{ErrorCode, Offset, ProducerEpoch, ProducerId};
use ottla_poll::until_async;
use ottla_protocol::api::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use ottla_protocol::api::produce::ProduceRequest;
use ottla_record::{BatchBuilder, Batches};
use ottla_replication::DirectCause;
use ottla_runtime::clock;
use ottla_server::broker::Broker;
use ottla_server::broker::partition::PartitionHandle;
use ottla_server::environment::Environment;
use tokio::io::AsyncWriteExt;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::store::FaultyStore;
use crate::cluster::Cluster;
use crate::configs::set;
use crate::exactly_once::connect;
use crate::metrics::{scrape, value};
use crate::node::{Client, frame_of};
use crate::requests::transactions::{PRODUCE_V1, produced};
use crate::requests::{create_assigned, produce_batch, reassign};

/// Every record is uploaded, and no timeout expires because the machine is slow.
pub const CONFIGS: &str = "broker.rack=zone-{node}\nremote.storage.url=file:///replaced\n\
    remote.replication.interval.ms=10\nremote.replication.object.min.bytes=1\nremote.replication.timeout.ms=100000\n\
    replica.lag.time.max.ms=300000\nbroker.session.timeout.ms=30000\ncontroller.quorum.fetch.timeout.ms=10000\n\
    min.insync.replicas=2\nhttp.listener=127.0.0.1:0\nreplica.fetch.backoff.ms=50\n";
pub const ENABLE: &str = "remote.replication.enable";
pub const PARTITIONS: i32 = 2;
const VALUE_BYTES: usize = 1000;

/// A cluster has 100 to 300 descriptors, and all tests together may have only 1,024.
static CLUSTERS: Semaphore = Semaphore::const_new(3);

pub struct Zones {
    pub cluster: Cluster,
    pub store: Arc<FaultyStore>,
    _permit: SemaphorePermit<'static>,
}

/// Returns a batch of one record. With a sequence number, it is from an idempotent producer.
pub fn batch(key: u8, sequence: Option<i32>) -> Bytes {
    let builder = BatchBuilder::default();
    let mut builder = match sequence {
        Some(sequence) => builder.producer(ProducerId(7), ProducerEpoch(0), sequence),
        None => builder,
    };
    builder.append(clock::now(), Some(&[key]), Some(&[key; VALUE_BYTES]));
    builder.build()
}

/// Returns the bytes that `count` batches make a leader send to its two followers.
pub fn replicated_bytes(count: u64) -> u64 {
    2 * count * batch(0, None).len() as u64
}

/// Sends a request without waiting for its response.
pub async fn send(client: &mut Client, request: &ProduceRequest) {
    client.stream().write_all(&frame_of(request, PRODUCE_V1)).await.unwrap();
}

pub async fn acknowledged(client: &mut Client) -> Result<i64, ErrorCode> {
    produced(client, PRODUCE_V1).await
}

impl Zones {
    /// Starts the brokers without a topic.
    pub async fn start_empty(extra: &str) -> Self {
        let (store, _permit) = (FaultyStore::new(), CLUSTERS.acquire().await.unwrap());
        let environment = Environment { store: Some(store.clone()), ..Environment::default() };
        Self {
            cluster: Cluster::start_in(3, environment, &format!("{CONFIGS}{extra}")).await,
            store,
            _permit,
        }
    }

    /// Starts the brokers with the topic, and waits until both followers get references.
    pub async fn start(extra: &str, configs: &[(&str, &str)]) -> Self {
        let zones = Self::start_empty(extra).await;
        zones.create("t", &[configs, &[(ENABLE, "true")]].concat()).await;
        zones.await_references(1).await;
        zones
    }

    pub async fn create(&self, name: &str, configs: &[(&str, &str)]) {
        let request = create_assigned(name, &[&[1, 2, 3][..]; PARTITIONS as usize], configs);
        let response = self.client(1).await.send(&request, 7).await;
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
        let has_log = |node, index| self.broker(node).partitions.by_name(name, index).is_ok();
        until_async(async || (1..=3).all(|node| (0..PARTITIONS).all(|index| has_log(node, index)))).await;
    }

    pub async fn client(&self, node: usize) -> Client {
        connect(&self.cluster, node).await
    }

    pub fn broker(&self, node: usize) -> &Broker {
        self.cluster.node(node).node.broker()
    }

    pub fn replica(&self, node: usize, index: i32) -> Arc<PartitionHandle> {
        self.broker(node).partitions.by_name("t", index).unwrap()
    }

    pub fn by_reference(&self, node: usize) -> u64 {
        self.broker(node).replication.routes.by_reference()
    }

    pub fn direct(&self, node: usize, cause: DirectCause) -> u64 {
        self.broker(node).replication.routes.direct()[cause as usize].1
    }

    /// Writes `count` batches to a partition of `t` at once, and waits for their acknowledgements.
    pub async fn write(&self, leader: usize, index: i32, count: u8) {
        let mut client = self.client(leader).await;
        for key in 0..count {
            send(&mut client, &produce_batch(("t", index), -1, batch(key, None))).await;
        }
        for _ in 0..count {
            acknowledged(&mut client).await.unwrap();
        }
    }

    /// Writes to each partition until one of its batches reaches both followers by reference.
    pub async fn await_references(&self, leader: usize) {
        for index in 0..PARTITIONS {
            until_async(async || {
                let before = self.by_reference(leader);
                self.write(leader, index, 1).await;
                self.by_reference(leader) - before == replicated_bytes(1)
            })
            .await;
        }
    }

    /// Sets `remote.replication.timeout.ms` on all brokers.
    pub async fn set_timeout(&self, ms: u64) {
        let name = "remote.replication.timeout.ms";
        assert_eq!(set(&mut self.client(1).await, 4, "", name, &ms.to_string()).await.0, 0);
        let timeout = |node| self.broker(node).remote_replication.as_ref().unwrap().shared.settings().timeout;
        until_async(async || (1..=3).all(|node| timeout(node) == Duration::from_millis(ms))).await;
    }

    /// Sets the topic's config, and waits until all running brokers have applied it.
    pub async fn switch(&self, is_enabled: bool) {
        assert_eq!(set(&mut self.client(1).await, 2, "t", ENABLE, &is_enabled.to_string()).await.0, 0);
        let is_applied =
            |node| (0..PARTITIONS).all(|it| self.replica(node, it).is_replicated_remotely() == is_enabled);
        until_async(async || self.cluster.running().all(|(node, _)| is_applied(node))).await;
    }

    /// Makes `leader` the leader of all partitions of `t`.
    pub async fn move_leaders(&self, leader: usize) {
        let replicas: Vec<_> = (0..3).map(|next| 1 + (leader as i32 - 1 + next) % 3).collect();
        let request = reassign(0..PARTITIONS, Some(&replicas));
        let mut client = self.client(leader).await;
        assert_eq!(client.send(&request, 0).await.error_code, 0);
        let topics = vec![TopicPartitions { topic: "t".into(), partitions: (0..PARTITIONS).collect() }];
        let request =
            ElectLeadersRequest { topic_partitions: Some(topics), timeout_ms: 30_000, ..Default::default() };
        until_async(async || {
            client.send(&request, 2).await;
            (0..PARTITIONS).all(|index| self.replica(leader, index).leadership().leads)
        })
        .await;
    }

    /// Returns the batches of a replica's local log.
    pub fn log(&self, node: usize, index: i32) -> Vec<Bytes> {
        let (replica, mut log) = (self.replica(node, index), Vec::new());
        let mut offset = replica.view().local_start_offset();
        while offset < replica.view().log_end_offset() {
            for batch in Batches::new(replica.read_bytes(offset, 1 << 20).unwrap()).flatten() {
                offset = batch.header.next_offset();
                log.push(batch.bytes);
            }
        }
        log
    }

    pub fn end(&self, node: usize, index: i32) -> Offset {
        self.replica(node, index).view().log_end_offset()
    }

    /// Waits until all replicas are in the ISR and have committed their whole logs.
    pub async fn await_in_sync(&self) {
        let is_settled = |node, index| {
            let (replica, end) = (self.replica(node, index), self.end(1, index));
            replica.replicas.load().in_sync.len() == 3
                && (replica.view().high_watermark(), replica.view().log_end_offset()) == (end, end)
        };
        until_async(async || (1..=3).all(|node| (0..PARTITIONS).all(|index| is_settled(node, index)))).await;
    }

    pub async fn check_identical(&self) {
        self.await_in_sync().await;
        for (node, index) in [2, 3].into_iter().flat_map(|node| (0..PARTITIONS).map(move |it| (node, it))) {
            assert!(self.log(node, index) == self.log(1, index), "t-{index} differs on broker {node}");
        }
    }

    /// Checks that the replicas are identical, and that neither the ISR nor the leader has ever changed.
    pub async fn check_undisturbed(&self) {
        self.check_identical().await;
        let image = self.broker(1).image().clone();
        let partitions = &image.topics.by_name("t").unwrap().partitions;
        assert!(partitions.values().all(|it| it.leader_epoch.0 == 0 && it.isr.len() == 3), "{partitions:?}");
        let page = scrape(self.cluster.node(1)).await;
        assert_eq!(value(&page, "kafka_server_replicamanager_isrshrinks_total"), 0.0);
    }
}
