//! What clients do, over the wire: producers, readers, groups with members and without, an operator,
//! and what arrives late of former brokers. Each is a task of the clients' host.

mod late;
mod member;
mod operator;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ottla_model::{ErrorCode, Millis, ProducerEpoch, ProducerId, Uuid};
use ottla_protocol::api::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use ottla_protocol::api::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponseTopic};
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::api::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::{PrivateRequest, Records, Request, Str};
use ottla_record::{BatchBuilder, Batches, Compression};
use ottla_rpc::{NodeAddress, NodeClient, RpcNetwork};
use tokio::time::sleep;

pub use self::operator::Change;
use super::layout::{CLIENT_PORT, Layout, Site, Workload};
use super::ledger::{Ledger, numbers};
use super::topics::{PARTITIONS, PASSING_TOPIC, TOPIC};
use crate::random::Random;

/// The key types of FindCoordinator.
pub const GROUP_KEY: i8 = 0;
pub const TRANSACTION_KEY: i8 = 1;
/// Groups without members: each client commits as it likes.
const GROUPS: i32 = 3;
/// Groups whose members share the partitions.
const TEAMS: i32 = 2;
const MEMBERS: i32 = 3;
/// Of each partition of [`TOPIC`], and of [`PASSING_TOPIC`].
const READERS: [i32; 2] = [2, 1];
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
const BACKOFF: Duration = Duration::from_millis(50);
/// How many batches a pipelining producer keeps in flight.
const IN_FLIGHT_MAX: i64 = 5;
/// Added to a record's number and topic id, so that segments fill up.
const PADDING: [u8; 184] = [7; 184];

pub type Shared = Arc<Mutex<Ledger>>;

pub fn lock(ledger: &Shared) -> MutexGuard<'_, Ledger> {
    ledger.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
}

/// An offset to be committed.
struct Commit<'a> {
    group: &'a str,
    partition: i32,
    offset: i64,
    /// -1 and an empty member in groups without members.
    generation: i32,
    member: Str,
    /// Of a member of fixed identity.
    instance: Option<Str>,
}

/// A client: a connection to each node that it speaks to.
pub struct Client {
    rpc: Arc<RpcNetwork>,
    /// By node and port.
    open: BTreeMap<(i32, u16), NodeClient>,
    pub(super) client_id: &'static str,
    pub(super) request_timeout: Duration,
    /// The site of the nodes, if it may differ from the client's own.
    pub(super) site: Option<Site>,
    pub(super) nodes: i32,
    pub(super) random: Random,
    ledger: Shared,
    acks: i16,
    topic: &'static str,
    topic_id: Uuid,
    /// Topics of the same name that were there before.
    former_topics: Vec<Uuid>,
    leaders: BTreeMap<i32, Leader>,
}

/// A client's view of a partition's leader.
#[derive(Clone, Copy)]
struct Leader {
    id: i32,
    epoch: i32,
    /// Forgets a node that did not respond as the leader, so that the leader is looked up again.
    is_stale: bool,
}

impl Default for Leader {
    fn default() -> Self {
        Self { id: 0, epoch: -1, is_stale: true }
    }
}

impl Client {
    pub fn new(rpc: Arc<RpcNetwork>, nodes: i32, seed: u64, ledger: Shared, acks: i16) -> Self {
        Self {
            rpc,
            open: BTreeMap::new(),
            client_id: "sim",
            request_timeout: REQUEST_TIMEOUT,
            site: None,
            nodes,
            random: Random::new(seed),
            ledger,
            acks,
            topic: TOPIC,
            topic_id: Uuid::ZERO,
            former_topics: Vec::new(),
            leaders: BTreeMap::new(),
        }
    }

    /// Returns a client with the same configs, and with its own connections and randomness.
    pub(super) fn fork(&mut self) -> Self {
        let (rpc, ledger) = (Arc::clone(&self.rpc), Arc::clone(&self.ledger));
        let new = Self::new(rpc, self.nodes, self.random.number(), ledger, self.acks);
        Self { client_id: self.client_id, request_timeout: self.request_timeout, site: self.site, ..new }
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        lock(&self.ledger)
    }

    fn of(self, topic: &'static str) -> Self {
        Self { topic, ..self }
    }

    /// Sends a request to a node and returns its response, if one arrives.
    async fn ask<R: Request>(&mut self, node: i32, request: &R) -> Option<R::Response> {
        self.ask_at(node, CLIENT_PORT, request).await
    }

    async fn ask_at<R: Request>(&mut self, node: i32, port: u16, request: &R) -> Option<R::Response> {
        self.ask_all(node, port, std::slice::from_ref(request), None).await.pop()
    }

    /// Sends all requests at once, and returns the responses that arrive before the connection fails. The
    /// default `version` is the highest that the node supports.
    pub(super) async fn ask_all<R: Request>(
        &mut self,
        node: i32,
        port: u16,
        requests: &[R],
        version: Option<i16>,
    ) -> Vec<R::Response> {
        let mut responses = Vec::new();
        let exchange = async {
            let mut client = self.take_connection(node, port).await?;
            let version = version.or(client.version_of(R::KEY))?;
            requests.iter().try_for_each(|request| client.send_version(request, version)).ok()?;
            while client.in_flight() > 0 {
                responses.push(client.receive::<R>().await.ok()?);
            }
            Some(client)
        };
        if let Some(client) = exchange.await {
            self.open.insert((node, port), client);
        }
        responses
    }

    /// Sends a request that only Ottla has to a broker, and returns its response if one arrives.
    pub(super) async fn ask_private<R: PrivateRequest>(
        &mut self,
        node: i32,
        request: &R,
    ) -> Option<R::Response> {
        let mut client = self.take_connection(node, CLIENT_PORT).await?;
        let response = client.call_private(request).await.ok()?;
        self.open.insert((node, CLIENT_PORT), client);
        response
    }

    /// Removes a connection from the open ones, or opens it.
    async fn take_connection(&mut self, node: i32, port: u16) -> Option<NodeClient> {
        if let Some(client) = self.open.remove(&(node, port)) {
            return Some(client);
        }
        let domain = self.site.map(|site| format!(".{}", site.name())).unwrap_or_default();
        let address = NodeAddress { host: format!("node{node}{domain}"), port };
        NodeClient::connect(&self.rpc, &address, self.client_id, self.request_timeout).await.ok()
    }

    pub(super) async fn ask_anybody<R: Request>(&mut self, request: &R) -> Option<R::Response> {
        let node = 1 + self.random.below(i64::from(self.nodes)) as i32;
        let answer = self.ask(node, request).await;
        if answer.is_none() {
            sleep(BACKOFF).await;
        }
        answer
    }

    pub(super) async fn pause(&mut self, ms_max: i64) {
        sleep(Duration::from_millis(1 + self.random.below(ms_max) as u64)).await;
    }

    /// Discovers the leader.
    async fn look(&mut self) {
        let topic = MetadataRequestTopic { name: Some(self.topic.into()), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        if let Some(answer) = self.ask_anybody(&request).await {
            let is_there = |topic: &&MetadataResponseTopic| {
                topic.error_code == 0 && !self.former_topics.contains(&topic.topic_id)
            };
            if let Some(topic) = answer.topics.iter().find(is_there) {
                if topic.topic_id != self.topic_id {
                    if self.topic_id != Uuid::ZERO && self.topic != PASSING_TOPIC {
                        lock(&self.ledger).breaks(format!("{} was replaced by another topic", self.topic));
                    }
                    self.former_topics.push(std::mem::replace(&mut self.topic_id, topic.topic_id));
                    self.leaders.clear();
                }
                for partition in &topic.partitions {
                    let known = self.leaders.entry(partition.partition_index).or_default();
                    // A node that is cut off returns stale metadata.
                    known.is_stale &= partition.leader_epoch < known.epoch || partition.leader_id <= 0;
                    if partition.leader_epoch >= known.epoch {
                        (known.id, known.epoch) = (partition.leader_id, partition.leader_epoch);
                    }
                }
            }
        }
    }

    async fn leader(&mut self, partition: i32) -> Leader {
        loop {
            if let Some(leader) = self.leaders.get(&partition).filter(|leader| !leader.is_stale) {
                return *leader;
            }
            self.look().await;
            sleep(BACKOFF).await;
        }
    }

    fn forget(&mut self, partition: i32) {
        self.leaders.entry(partition).or_default().is_stale = true;
    }

    /// Creates a topic, or finds it if another client was first.
    pub async fn create(&mut self, name: &str) {
        self.create_with(name, PARTITIONS, &[]).await;
    }

    /// As [`Self::create`], with a partition count and topic configs.
    pub(super) async fn create_with(&mut self, name: &str, num_partitions: i32, configs: &[(&str, &str)]) {
        let config = |&(name, value): &(&str, &str)| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into()),
        };
        loop {
            let topic = CreatableTopic {
                name: name.into(),
                num_partitions,
                replication_factor: -1,
                configs: configs.iter().map(config).collect(),
                ..Default::default()
            };
            let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 3000, ..Default::default() };
            if let Some(answer) = self.ask_anybody(&request).await {
                let code = answer.topics.first().map_or(0, |topic| topic.error_code);
                if code == 0 || code == ErrorCode::TopicAlreadyExists.code() {
                    return;
                }
            }
            sleep(BACKOFF).await;
        }
    }

    pub(super) async fn producer_id(&mut self) -> (ProducerId, ProducerEpoch) {
        loop {
            if let Some(answer) = self.ask_anybody(&InitProducerIdRequest::default()).await
                && answer.error_code == 0
            {
                return (ProducerId(answer.producer_id), ProducerEpoch(answer.producer_epoch));
            }
            sleep(BACKOFF).await;
        }
    }

    /// Sends one number after the other, each until it is acknowledged, and starts again at 0 when the topic is
    /// recreated. Up to `in_flight` numbers are unacknowledged at a time, and their timestamps are `step_ms` apart.
    pub async fn produce(mut self, partition: i32, in_flight: i64, step_ms: i64) {
        let (id, epoch) = self.producer_id().await;
        let (mut topic_id, mut number) = (Uuid::ZERO, 0i64);
        'send: loop {
            let leader = self.leader(partition).await;
            if self.topic_id != topic_id {
                (topic_id, number) = (self.topic_id, 0);
            }
            let request = |number: i64| {
                let mut batch = BatchBuilder::new(Compression::NONE).producer(id, epoch, number as i32);
                let value = [&number.to_be_bytes()[..], &topic_id.0, &PADDING].concat();
                batch.append(Millis(1_700_000_000_000 + number * step_ms), None, Some(&value));
                let records = Some(Records::from(batch.build()));
                let partition_data = vec![PartitionProduceData { index: partition, records }];
                let topic_data = vec![TopicProduceData { topic_id, partition_data, ..Default::default() }];
                ProduceRequest { acks: self.acks, timeout_ms: 3000, topic_data, ..Default::default() }
            };
            // A log accepts any sequence from a new producer, so the first batch must not be overtaken.
            let count = if number == 0 { 1 } else { in_flight };
            let requests: Vec<ProduceRequest> = (number..number + count).map(request).collect();
            let mut responses = self.ask_all(leader.id, CLIENT_PORT, &requests, None).await.into_iter();
            for _ in 0..count {
                let outcome = responses.next().and_then(|response| {
                    let partition = response.responses.first()?.partition_responses.first()?;
                    Some((ErrorCode::from_code(partition.error_code)?, partition.base_offset))
                });
                let offset = match outcome {
                    Some((ErrorCode::None, offset)) => offset,
                    Some((ErrorCode::DuplicateSequenceNumber, _)) => -1,
                    Some((code, _)) if !code.is_retriable() => {
                        let what = format!(
                            "partition {partition} of {}: number {number} was rejected with {}",
                            self.topic,
                            code.name()
                        );
                        return lock(&self.ledger).breaks(what);
                    }
                    // The later batches are sent again too, whatever their responses say.
                    _ => {
                        sleep(BACKOFF).await;
                        self.forget(partition);
                        continue 'send;
                    }
                };
                lock(&self.ledger).acknowledged((topic_id, partition), number, offset);
                number += 1;
            }
            self.pause(60).await;
        }
    }

    /// Reads a partition from its beginning on, and again when the topic is another.
    pub async fn read(mut self, reader: i32, partition: i32) {
        let (mut topic_id, mut at) = (Uuid::ZERO, 0);
        loop {
            let leader = self.leader(partition).await;
            if self.topic_id != topic_id {
                (topic_id, at) = (self.topic_id, 0);
            }
            let place = (topic_id, partition);
            // Sometimes its metadata is not the leader's.
            let epoch = match self.random.below(30) {
                0 if leader.epoch > 0 => leader.epoch - 1,
                1 => leader.epoch + 1,
                _ => leader.epoch,
            };
            let epoch_before = lock(&self.ledger).epoch_of(leader.id, place);
            let fetch = FetchPartition {
                partition,
                current_leader_epoch: epoch,
                fetch_offset: at,
                partition_max_bytes: 4000,
                ..Default::default()
            };
            let topic = FetchTopic { topic_id, partitions: vec![fetch], ..Default::default() };
            let request =
                FetchRequest { max_wait_ms: 300, min_bytes: 1, topics: vec![topic], ..Default::default() };
            let answer = self.ask(leader.id, &request).await;
            let found = answer.and_then(|mut answer| answer.responses.pop()?.partitions.pop());
            let is_answer = |found: &PartitionData| {
                // A client that guesses the epoch may reach a follower whose log is shorter.
                let is_guess = epoch != leader.epoch && found.error_code != 0;
                !is_guess && found.error_code != ErrorCode::NotLeaderOrFollower.code()
            };
            let Some(found) = found.filter(is_answer) else {
                sleep(BACKOFF).await;
                self.forget(partition);
                continue;
            };
            if found.error_code == ErrorCode::OffsetOutOfRange.code() {
                lock(&self.ledger).breaks(format!(
                    "partition {partition}: {at}, read so far, is out of range on {}",
                    leader.id
                ));
                return;
            }
            if found.error_code != 0 {
                sleep(BACKOFF).await;
                self.forget(partition);
                continue;
            }
            lock(&self.ledger).served(leader.id, place, epoch, epoch_before);
            let bytes = found.records.and_then(|records| records.to_bytes()).unwrap_or_default();
            for batch in Batches::new(bytes) {
                // The last may be cut off.
                let Ok(batch) = batch else { break };
                let from = at;
                match numbers(&batch, topic_id) {
                    Ok(numbers) => {
                        for (offset, number) in numbers.into_iter().skip_while(|(offset, _)| *offset < from) {
                            lock(&self.ledger).read(reader, place, offset, number);
                            at = offset + 1;
                        }
                    }
                    Err(error) => {
                        lock(&self.ledger).breaks(format!("partition {partition}, offset {at}: {error}"))
                    }
                }
            }
            self.pause(100).await;
        }
    }

    async fn coordinator(&mut self, group: &str) -> i32 {
        self.find_coordinator(GROUP_KEY, group).await
    }

    pub(super) async fn find_coordinator(&mut self, key_type: i8, key: &str) -> i32 {
        loop {
            let request = FindCoordinatorRequest {
                key_type,
                coordinator_keys: vec![Str::from(key)],
                ..Default::default()
            };
            if let Some(answer) = self.ask_anybody(&request).await
                && let Some(found) = answer.coordinators.first().filter(|found| found.error_code == 0)
            {
                return found.node_id;
            }
            sleep(BACKOFF).await;
        }
    }

    /// Commits increasing offsets, and fetches the committed offset in between.
    pub async fn commit(mut self, group: String) {
        let mut offset = 0;
        let mut coordinator = self.coordinator(&group).await;
        while self.topic_id == Uuid::ZERO {
            self.look().await;
        }
        loop {
            let asks = self.random.chance(400);
            let answered = match asks {
                true => self.ask_committed(coordinator, &group, 0).await,
                false => {
                    let (generation, member, instance) = (-1, Str::EMPTY, None);
                    let commit = Commit { group: &group, partition: 0, offset, generation, member, instance };
                    self.try_commit(coordinator, commit).await == Some(0)
                }
            };
            match answered {
                true if asks => {}
                true => offset += 1,
                false => {
                    sleep(BACKOFF).await;
                    coordinator = self.coordinator(&group).await;
                }
            }
            self.pause(80).await;
        }
    }

    /// Returns the error code of the response, if one arrives.
    async fn try_commit(&mut self, coordinator: i32, commit: Commit<'_>) -> Option<i16> {
        let Commit { group, partition, offset, generation, member, instance } = commit;
        let asked = OffsetCommitRequestPartition {
            partition_index: partition,
            committed_offset: offset,
            ..Default::default()
        };
        let topic = OffsetCommitRequestTopic {
            topic_id: self.topic_id,
            partitions: vec![asked],
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: group.into(),
            generation_id_or_member_epoch: generation,
            member_id: member,
            group_instance_id: instance,
            topics: vec![topic],
            ..Default::default()
        };
        lock(&self.ledger).commits(group, partition, offset);
        let answer = self.ask(coordinator, &request).await?;
        let code = answer.topics.first()?.partitions.first()?.error_code;
        if code == 0 {
            lock(&self.ledger).commit_acknowledged(coordinator, group, partition, offset);
        }
        Some(code)
    }

    /// Returns whether a response arrived.
    async fn ask_committed(&mut self, coordinator: i32, group: &str, partition: i32) -> bool {
        let topic = OffsetFetchRequestTopics {
            topic_id: self.topic_id,
            partition_indexes: vec![partition],
            ..Default::default()
        };
        let group_asked = OffsetFetchRequestGroup {
            group_id: group.into(),
            topics: Some(vec![topic]),
            ..Default::default()
        };
        let request =
            OffsetFetchRequest { groups: vec![group_asked], require_stable: true, ..Default::default() };
        let at_least = lock(&self.ledger).must_know(coordinator, group, partition);
        let answer = self.ask(coordinator, &request).await;
        let found = answer.as_ref().and_then(|answer| answer.groups.first());
        let offset = found.filter(|found| found.error_code == 0).and_then(|found| {
            let partition = found.topics.first()?.partitions.first()?;
            (partition.error_code == 0).then_some(partition.committed_offset)
        });
        if let Some(offset) = offset {
            lock(&self.ledger).fetched(coordinator, group, partition, offset, at_least);
        }
        offset.is_some()
    }
}

/// Starts the tasks of all clients. Producers use `acks`, and treat every acknowledgement as one by the whole ISR.
pub fn tasks(
    rpc: &Arc<RpcNetwork>,
    layout: &Layout,
    random: &mut Random,
    ledger: &Shared,
    acks: i16,
) -> Vec<std::pin::Pin<Box<dyn Future<Output = ()> + Send>>> {
    let (nodes, controllers) = (*layout.brokers.end(), layout.controllers.clone());
    let mut client = || Client::new(Arc::clone(rpc), nodes, random.number(), Arc::clone(ledger), acks);
    let mut tasks: Vec<std::pin::Pin<Box<dyn Future<Output = ()> + Send>>> = Vec::new();
    if layout.workload.has_sessions() {
        // These workloads start their own clients.
        return tasks;
    }
    if let Workload::Scenario(_) = layout.workload {
        for partition in 0..PARTITIONS {
            // With `log.roll.ms`, this step puts about 80 records in a segment.
            tasks.push(Box::pin(client().produce(partition, IN_FLIGHT_MAX, 100)));
            tasks.push(Box::pin(client().read(0, partition)));
        }
        let mut creator = client();
        tasks.push(Box::pin(async move {
            creator.create(TOPIC).await;
            creator.commit("group-0".to_owned()).await;
        }));
        return tasks;
    }
    for (topic, readers) in [TOPIC, PASSING_TOPIC].into_iter().zip(READERS) {
        for partition in 0..PARTITIONS {
            tasks.push(Box::pin(client().of(topic).produce(partition, 1, 1)));
            for reader in 0..readers {
                tasks.push(Box::pin(client().of(topic).read(reader, partition)));
            }
        }
    }
    for group in 0..GROUPS {
        tasks.push(Box::pin(client().commit(format!("group-{group}"))));
    }
    for team in 0..TEAMS {
        for member in 0..MEMBERS {
            let instance = (member == 0).then(|| format!("fixed-{team}").into());
            tasks.push(Box::pin(client().take_part(format!("team-{team}"), instance)));
        }
    }
    tasks.push(Box::pin(client().send_late(controllers.clone())));
    tasks.push(Box::pin(client().operate(controllers, layout.replaces_controllers())));
    let mut creator = client();
    tasks.push(Box::pin(async move { creator.create(TOPIC).await }));
    tasks
}
