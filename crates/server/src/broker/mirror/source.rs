//! A mirror's source cluster: the connections to its brokers, and the requests that a consumer would send there.
//!
//! The requests suit Apache Kafka 2.1 and later. Every connection is checked to reach the cluster with the stored id.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ottla_login::SystemProperties;
use ottla_metadata::configs::mirrors::MirrorConfigs;
use ottla_metadata::{ConfigResource, broker_key};
use ottla_mirroring::configs::DELETING;
use ottla_mirroring::failure::Failure;
use ottla_mirroring::ids::IdMask;
use ottla_mirroring::snapshot::TopicConfigs;
use ottla_model::{Address, ConfigResourceType, ErrorCode, LeaderEpoch, Offset, TopicPartition, Uuid};
use ottla_protocol::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use ottla_protocol::api::fetch_references::ExtendedFetchRequest;
use ottla_protocol::api::list_offsets::{
    CONSUMER, EARLIEST, LATEST, ListOffsetsPartition, ListOffsetsRequest,
};
use ottla_protocol::api::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ottla_protocol::{ApiKey, Records, Request, Str};
use ottla_record::{Batch, BatchError, Batches};
use ottla_rpc::{NodeAddress, NodeClient, RpcError, RpcNetwork};
use ottla_runtime::loops;
use ottla_transport::BufferPool;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use super::led::Problem;
use crate::broker::context::BrokerContext;
use crate::broker::producer::checked;
use crate::security::mirrors;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// After one broker of the source has confirmed a leader, how long to wait for a contradiction from the others.
const CONTRADICTION_TIMEOUT: Duration = Duration::from_millis(500);
/// The default of `fetch.max.bytes`. A response of this size still fits a pooled buffer.
const FETCH_BYTES_DEFAULT: usize = 15 << 20;
/// The most of `fetch.max.bytes` that is used, so that the responses in flight fit their memory budget.
const FETCH_BYTES_MAX: usize = 100 << 20;

/// The first version of Fetch that names topics by id.
const FETCH_BY_ID_VERSION: i16 = 13;
/// The first version of Fetch with which a leader may refer a consumer to another replica.
const REDIRECT_VERSION: i16 = 11;
/// Earlier versions of Metadata can report a stale leader epoch during a reassignment (KAFKA-9212).
const RELIABLE_EPOCH_VERSION: i16 = 9;

/// What mirrors need from the node.
#[derive(Clone)]
pub struct MirrorAccess {
    /// It has its own memory budget, so that mirrors cannot delay replication.
    pub network: Arc<RpcNetwork>,
    pub system: SystemProperties,
    /// A planted bug, set only by the simulator.
    #[cfg(feature = "planted-bugs")]
    pub keeps_producer_ids: bool,
}

impl MirrorAccess {
    /// Returns the bootstrap servers and the login of a mirror. Blocks.
    pub(super) fn load(
        &self,
        broker: &BrokerContext,
        written: &MirrorConfigs,
    ) -> Result<(Vec<NodeAddress>, ottla_rpc::Security), String> {
        let configs = mirrors::resolve(written, &broker.config.static_broker, &self.system)?;
        let servers = configs.get("bootstrap.servers").unwrap_or_default().split(',').map(str::trim);
        let address =
            |it: Address<'_>| NodeAddress { host: it.host_or_localhost().to_owned(), port: it.port };
        let bootstrap: Vec<_> = servers.filter_map(Address::parse).map(address).collect();
        if bootstrap.is_empty() {
            return Err("bootstrap.servers has no address of the form HOST:PORT".to_owned());
        }
        // An error can quote a value, and a provider's value may be a credential.
        let provided = configs.0.values().zip(written.0.values()).filter(|(new, old)| new != old);
        let hide = |error: String| {
            let values = provided.map(|(new, _)| new.trim()).filter(|value| !value.is_empty());
            values.fold(error, |error, value| error.replace(value, "[hidden]"))
        };
        Ok((bootstrap, mirrors::load(&configs, &broker.config.static_broker, &self.system).map_err(hide)?))
    }
}

impl Default for MirrorAccess {
    fn default() -> Self {
        Self {
            network: RpcNetwork::new(),
            system: SystemProperties::default(),
            #[cfg(feature = "planted-bugs")]
            keeps_producer_ids: false,
        }
    }
}

/// The configs whose change restarts a mirror's tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    connection: MirrorConfigs,
    cluster_id: Option<String>,
    pub fetch_bytes_max: usize,
    /// `mirror.num.replica.fetchers`
    pub fetchers: usize,
}

impl Settings {
    pub fn of(broker: &BrokerContext, mirror: &str) -> Self {
        let mut all = MirrorConfigs::all_in(&broker.image().configs.of(&ConfigResource::default_broker()));
        let mut configs = all.remove(mirror).unwrap_or_default();
        let cluster_id = configs.get("source.cluster.id").map(|id| id.trim().to_owned());
        let bytes = configs.get("fetch.max.bytes").and_then(|bytes| bytes.trim().parse().ok());
        let fetchers = broker.layers().get(broker_key!("mirror.num.replica.fetchers"));
        configs.0.retain(|key, _| mirrors::is_connection_key(key));
        Self {
            connection: configs,
            cluster_id,
            fetch_bytes_max: bytes.unwrap_or(FETCH_BYTES_DEFAULT).clamp(1, FETCH_BYTES_MAX),
            fetchers: fetchers as usize,
        }
    }
}

/// The source of one mirror, with one version of its settings.
pub struct Source {
    pub broker: Arc<BrokerContext>,
    pub settings: Settings,
    /// Runs the tasks that do little work.
    pub runtime: Handle,
    name: String,
    access: MirrorAccess,
    /// `None` until the first connection, and after a failed login: a provider's secret may have been replaced.
    login: Mutex<Option<Arc<Login>>>,
    /// The brokers of the last metadata, and the number of the address to try next.
    known: Mutex<(Vec<NodeAddress>, usize)>,
    /// Whether a leader has responded with a preferred read replica instead of records.
    redirects: Arc<AtomicBool>,
}

struct Login {
    network: Arc<RpcNetwork>,
    bootstrap: Vec<NodeAddress>,
}

/// A partition in the source, as its metadata has it.
#[derive(Clone, Debug)]
pub struct Route {
    pub name: TopicPartition,
    /// Zero if the source has no topic ids.
    pub topic_id: Uuid,
    pub partition_count: i32,
    pub leader: NodeAddress,
    /// The source rejects the requests of another epoch. -1 if it is unknown.
    pub leader_epoch: LeaderEpoch,
}

impl Source {
    pub fn new(
        broker: Arc<BrokerContext>,
        access: MirrorAccess,
        runtime: Handle,
        name: &str,
        settings: Settings,
    ) -> Self {
        Self {
            broker,
            settings,
            runtime,
            name: name.to_owned(),
            access,
            login: Mutex::default(),
            known: Mutex::default(),
            redirects: Arc::default(),
        }
    }

    fn login(&self) -> Result<Arc<Login>, Problem> {
        if let Some(login) = self.login.lock().clone() {
            return Ok(login);
        }
        let load = || {
            let (bootstrap, security) = self.access.load(&self.broker, &self.settings.connection)?;
            Ok::<_, String>(Login { network: self.access.network.secured(security), bootstrap })
        };
        let invalid =
            |why| Problem::of(format_args!("the configs of mirror {} cannot be used: {why}", self.name));
        Ok(self.login.lock().insert(Arc::new(loops::run_long_here(load).map_err(invalid)?)).clone())
    }

    /// Connects to a broker, and checks its cluster id.
    pub async fn connect(&self, address: &NodeAddress) -> Result<Link, Problem> {
        let Some(expected) = self.settings.cluster_id.clone() else {
            return Err(Problem::of(format_args!("mirror {} has no source.cluster.id", self.name)));
        };
        let mask = IdMask::between(&expected, &self.broker.cluster_id).ok_or(Failure::SimilarClusterIds)?;
        #[cfg(feature = "planted-bugs")]
        let mask = if self.access.keeps_producer_ids { IdMask::NONE } else { mask };
        let (login, client_id) =
            (self.login()?, format!("mirror-{}-broker-{}", self.name, self.broker.node_id));
        let connecting = NodeClient::connect(&login.network, address, &client_id, REQUEST_TIMEOUT);
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await;
        let client = connected.unwrap_or(Err(RpcError::TimedOut(CONNECT_TIMEOUT))).map_err(|error| {
            self.login.lock().take_if(|_| error.is_authentication());
            Problem::of(format_args!("cannot connect to the source at {address}: {error}"))
        })?;
        let mut link = Link { client, address: address.clone(), mask, redirects: self.redirects.clone() };
        let found = link.metadata(Vec::new()).await?.cluster_id.unwrap_or_default();
        if *found != *expected {
            let (address, found) = (address.to_string(), found.to_string());
            return Err(Failure::OtherCluster { address, found, expected }.into());
        }
        Ok(link)
    }

    /// Connects to the first broker that responds. Each call begins with another one, whose metadata may be newer.
    pub async fn connect_any(&self) -> Result<Link, Problem> {
        let mut addresses = self.login()?.bootstrap.clone();
        {
            let (known, next) = &mut *self.known.lock();
            let further: Vec<_> = known.iter().filter(|it| !addresses.contains(it)).cloned().collect();
            addresses.extend(further);
            let first = *next % addresses.len();
            addresses.rotate_left(first);
            *next += 1;
        }
        let mut problem = None;
        for address in &addresses {
            match self.connect(address).await {
                Ok(link) => return Ok(link),
                Err(failed @ Problem::Failed(_)) => problem = Some(failed),
                Err(transient) => problem = problem.or(Some(transient)),
            }
        }
        Err(problem.expect("invariant: a login has a bootstrap address"))
    }

    /// Returns the route of each partition.
    pub async fn locate(
        &self,
        link: &mut Link,
        names: &[&TopicPartition],
    ) -> Result<Vec<Result<Route, Problem>>, Problem> {
        let topics: BTreeSet<&str> = names.iter().map(|name| &*name.topic).collect();
        let topic = |name: &str| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
        let response = link.metadata(topics.into_iter().map(topic).collect()).await?;
        let has_epochs = link.client.version_of(ApiKey::Metadata) >= Some(RELIABLE_EPOCH_VERSION);
        let brokers = response.brokers.iter().filter_map(|it| {
            Some((it.node_id, NodeAddress { host: it.host.to_string(), port: it.port.try_into().ok()? }))
        });
        let brokers: BTreeMap<_, _> = brokers.collect();
        self.known.lock().0 = brokers.values().cloned().collect();
        let topics = response.topics.iter().filter_map(|topic| {
            let partitions: BTreeMap<_, _> =
                topic.partitions.iter().map(|it| (it.partition_index, it)).collect();
            Some((topic.name.as_deref()?, (topic, partitions)))
        });
        let topics: BTreeMap<_, _> = topics.collect();
        let route = |name: &&TopicPartition| {
            let (topic, partitions) = topics.get(&*name.topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
            checked(topic.error_code)?;
            let partition = partitions.get(&name.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
            let leader = brokers.get(&partition.leader_id).ok_or(ErrorCode::LeaderNotAvailable)?.clone();
            let leader_epoch =
                if has_epochs { LeaderEpoch(partition.leader_epoch) } else { LeaderEpoch::NONE };
            let partition_count = partitions.len() as i32;
            Ok(Route {
                name: (*name).clone(),
                topic_id: topic.topic_id,
                partition_count,
                leader,
                leader_epoch,
            })
        };
        Ok(names.iter().map(|name| route(name).map_err(rejected)).collect())
    }

    /// Returns the offsets that each partition has at its leader. The end is at least that of any earlier leader.
    ///
    /// The caller may delete records because of them. ListOffsets knows only names, so this checks afterwards that no
    /// topic has been re-created.
    ///
    /// `local_ends` has the end of each mirrored log. A range that ends before it needs the confirmation of its leader,
    /// because a deposed leader is shorter without any loss.
    pub async fn ranges(
        &self,
        link: &mut Link,
        routes: &[&Route],
        local_ends: &[Offset],
    ) -> Result<Vec<Result<Range<Offset>, Problem>>, Problem> {
        let (starts, ends) =
            (link.list_offsets(routes, EARLIEST).await?, link.list_offsets(routes, LATEST).await?);
        let unchanged = self.check_unchanged(link, routes).await?;
        let all = starts.into_iter().zip(ends).zip(unchanged);
        let mut ranges: Vec<_> =
            all.map(|((start, end), unchanged)| unchanged.and_then(|()| Ok(start?..end?))).collect();
        let is_shorter = |at: &usize| ranges[*at].as_ref().is_ok_and(|range| range.end < local_ends[*at]);
        let shorter: Vec<usize> = (0..routes.len()).filter(is_shorter).collect();
        if !shorter.is_empty() {
            let doubted: Vec<_> = shorter.iter().map(|at| routes[*at]).collect();
            for (at, confirmed) in shorter.into_iter().zip(self.confirm_leaders(link, &doubted).await) {
                ranges[at] = confirmed.and(ranges[at].clone());
            }
        }
        Ok(ranges)
    }

    /// Checks the leader epochs with the source's other brokers. One of them must know the epoch, if there are any.
    ///
    /// A deposed leader may list no other broker, so the bootstrap servers are queried too. A bootstrap server can
    /// contradict the epoch but not confirm it, because it may be the leader itself under another name.
    async fn confirm_leaders(&self, leader: &Link, routes: &[&Route]) -> Vec<Result<(), Problem>> {
        let mut others = self.known.lock().0.clone();
        others.retain(|it| *it != leader.address);
        let mut bootstrap = self.login().map(|login| login.bootstrap.clone()).unwrap_or_default();
        bootstrap.retain(|it| *it != leader.address && !others.contains(it));
        let mut queries = FuturesUnordered::new();
        for address in others.iter().chain(&bootstrap) {
            queries.push(async move { (address, self.leader_epochs(address, routes).await) });
        }
        let unconfirmed = || {
            Problem::of(format_args!(
                "the source's log at {} is shorter than this one, but no other broker of the source confirms that it has \
                 the leader",
                leader.address
            ))
        };
        let mut verdicts = Vec::from_iter(routes.iter().map(|_| others.is_empty().then_some(Ok(()))));
        let mut deadline = None;
        loop {
            if verdicts.iter().all(Option::is_some) {
                deadline.get_or_insert_with(|| Instant::now() + CONTRADICTION_TIMEOUT);
            }
            let next = match deadline {
                Some(deadline) => timeout_at(deadline, queries.next()).await.ok().flatten(),
                None => queries.next().await,
            };
            let Some((address, epochs)) = next else { break };
            for ((verdict, route), epoch) in verdicts.iter_mut().zip(routes).zip(epochs.unwrap_or_default()) {
                let Some(epoch) = epoch else { continue };
                let is_reliable = route.leader_epoch.is_some();
                if is_reliable && epoch > route.leader_epoch {
                    let replaced =
                        format_args!("the source's leader at {} has been replaced", leader.address);
                    *verdict = Some(Err(Problem::of(replaced)));
                } else if (epoch == route.leader_epoch || !is_reliable) && others.contains(address) {
                    verdict.get_or_insert(Ok(()));
                }
            }
        }
        verdicts.into_iter().map(|verdict| verdict.unwrap_or_else(|| Err(unconfirmed()))).collect()
    }

    /// Returns the leader epoch that a broker knows for each route.
    async fn leader_epochs(
        &self,
        address: &NodeAddress,
        routes: &[&Route],
    ) -> Result<Vec<Option<LeaderEpoch>>, Problem> {
        let names: BTreeSet<&str> = routes.iter().map(|route| &*route.name.topic).collect();
        let topic = |name: &str| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
        let topics = names.into_iter().map(topic).collect();
        let response = self.connect(address).await?.metadata(topics).await?;
        let mut epochs = BTreeMap::new();
        for topic in &response.topics {
            let of_partitions = topic
                .partitions
                .iter()
                .map(|it| ((topic.name.as_deref(), it.partition_index), LeaderEpoch(it.leader_epoch)));
            epochs.extend(of_partitions);
        }
        Ok(routes
            .iter()
            .map(|route| epochs.get(&(Some(&*route.name.topic), route.name.partition)).copied())
            .collect())
    }

    /// Checks for each route that it is still the current one.
    pub async fn check_unchanged(
        &self,
        link: &mut Link,
        routes: &[&Route],
    ) -> Result<Vec<Result<(), Problem>>, Problem> {
        let names: Vec<_> = routes.iter().map(|route| &route.name).collect();
        let check = |(old, new): (&&Route, Result<Route, Problem>)| {
            let new = new?;
            match (old.topic_id, &old.leader, old.leader_epoch)
                == (new.topic_id, &new.leader, new.leader_epoch)
            {
                true => Ok(()),
                false => Err(Problem::of("the partition's leader or topic has changed in the source")),
            }
        };
        Ok(routes.iter().zip(self.locate(link, &names).await?).map(check).collect())
    }
}

/// A connection to a broker of the source. It must be dropped after a request has failed as a whole.
pub struct Link {
    client: NodeClient,
    address: NodeAddress,
    pub mask: IdMask,
    redirects: Arc<AtomicBool>,
}

/// One partition of a fetch.
pub struct Wanted<'a> {
    pub route: &'a Route,
    pub offset: Offset,
    pub max_bytes: usize,
}

/// The response to a fetch.
pub struct Fetched {
    /// In the order of the request. A throttled response lacks partitions.
    pub partitions: Vec<Option<PartitionData>>,
    /// How long the source delays the next request.
    pub throttle: Duration,
}

/// The result of [`Link::deleting_configs`], by topic.
pub type SourceConfigs = BTreeMap<String, Option<TopicConfigs>>;

/// A fetch that has been sent. It finds the position of each partition of its response in the request.
pub struct SentFetch(BTreeMap<(Uuid, Str, i32), usize>);

impl Link {
    pub fn move_here(&mut self, pool: &Arc<BufferPool>) {
        self.client.move_here(pool);
    }

    fn broken(&self, error: impl ToString) -> Problem {
        Problem::of(format_args!("a request to the source at {} failed: {}", self.address, error.to_string()))
    }

    pub fn has_share_groups(&self) -> bool {
        self.client.version_of(ApiKey::DescribeShareGroupOffsets).is_some()
    }

    pub async fn call<R: Request>(&mut self, request: &R) -> Result<R::Response, Problem> {
        self.client.call(request).await.map_err(|error| self.broken(error))
    }

    async fn metadata(&mut self, topics: Vec<MetadataRequestTopic>) -> Result<MetadataResponse, Problem> {
        let request =
            MetadataRequest { topics: Some(topics), allow_auto_topic_creation: false, ..Default::default() };
        let response = self.call(&request).await?;
        checked(response.error_code).map_err(|error| self.broken(error))?;
        Ok(response)
    }

    async fn list_offsets(
        &mut self,
        routes: &[&Route],
        timestamp: i64,
    ) -> Result<Vec<Result<Offset, Problem>>, Problem> {
        let partitions = routes.iter().map(|Route { name, leader_epoch, .. }| {
            let (partition_index, current_leader_epoch) = (name.partition, leader_epoch.0);
            (&*name.topic, ListOffsetsPartition { partition_index, current_leader_epoch, timestamp })
        });
        let timeout_ms = REQUEST_TIMEOUT.as_millis() as i32 / 2;
        let request = ListOffsetsRequest { timeout_ms, ..ListOffsetsRequest::of(CONSUMER, partitions) };
        let response = self.call(&request).await?;
        let found = response
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|it| ((&*topic.name, it.partition_index), it)));
        let found: BTreeMap<_, _> = found.collect();
        let offset = |Route { name, .. }: &Route| {
            let found =
                found.get(&(&*name.topic, name.partition)).ok_or(ErrorCode::UnknownTopicOrPartition)?;
            checked(found.error_code)?;
            (found.offset >= 0).then_some(Offset(found.offset)).ok_or(ErrorCode::OffsetNotAvailable)
        };
        Ok(routes.iter().map(|route| offset(route).map_err(rejected)).collect())
    }

    /// Sends a fetch as a `read_uncommitted` consumer without a session. The source serves the partitions in order.
    pub async fn send_fetch(
        &mut self,
        wanted: &[Wanted<'_>],
        max_bytes: usize,
        max_wait: Duration,
    ) -> Result<SentFetch, Problem> {
        let mut version =
            self.client.version_of(ApiKey::Fetch).ok_or_else(|| self.broken("it supports no Fetch"))?;
        if wanted.iter().any(|it| it.route.topic_id.is_zero()) {
            version = version.min(FETCH_BY_ID_VERSION - 1);
        }
        // Only the leader knows the end of the log, which a planned switch depends on.
        if self.redirects.load(Ordering::Relaxed) {
            version = version.min(REDIRECT_VERSION - 1);
        }
        let (mut topics, mut positions) = (Vec::<FetchTopic>::new(), BTreeMap::new());
        for (position, Wanted { route, offset, max_bytes }) in wanted.iter().enumerate() {
            let (topic_id, topic) = match version {
                FETCH_BY_ID_VERSION.. => (route.topic_id, Str::default()),
                _ => (Uuid::ZERO, Str::from(&*route.name.topic)),
            };
            let partition = FetchPartition {
                partition: route.name.partition,
                current_leader_epoch: route.leader_epoch.0,
                fetch_offset: offset.0,
                partition_max_bytes: *max_bytes as i32,
                ..Default::default()
            };
            positions.insert((topic_id, topic.clone(), partition.partition), position);
            match topics.last_mut().filter(|last| last.topic_id == topic_id && last.topic == topic) {
                Some(last) => last.partitions.push(partition),
                None => topics.push(FetchTopic { topic, topic_id, partitions: vec![partition] }),
            }
        }
        let (max_wait_ms, max_bytes) = (max_wait.as_millis() as i32, max_bytes as i32);
        let request = FetchRequest { max_wait_ms, min_bytes: 1, max_bytes, topics, ..Default::default() };
        // Otherwise a failover would lose the records that are not due.
        let request = ExtendedFetchRequest::with_delayed(request);
        self.client.send_version(&request, version).map_err(|error| self.broken(error))?;
        self.client.flush().await.map_err(|error| self.broken(error))?;
        Ok(SentFetch(positions))
    }

    /// Receives the response to the oldest fetch.
    pub async fn receive_fetch(&mut self, sent: &SentFetch) -> Result<Fetched, Problem> {
        let response = self.client.receive::<FetchRequest>().await.map_err(|error| self.broken(error))?;
        checked(response.error_code).map_err(|error| self.broken(error))?;
        let mut ordered = vec![None; sent.0.len()];
        for topic in response.responses {
            for data in topic.partitions {
                let position = sent.0.get(&(topic.topic_id, topic.topic.clone(), data.partition_index));
                if data.preferred_read_replica >= 0 && data.records.as_ref().is_none_or(Records::is_empty) {
                    self.redirects.store(true, Ordering::Relaxed);
                } else if let Some(slot) = position.and_then(|position| ordered.get_mut(*position)) {
                    *slot = Some(data);
                }
            }
        }
        let throttle = Duration::from_millis(response.throttle_time_ms.max(0) as u64);
        Ok(Fetched { partitions: ordered, throttle })
    }

    /// Describes the configs of topics that decide about deletions. A topic is missing if a later request may succeed,
    /// and has `None` if the source rejects the request.
    pub async fn deleting_configs(&mut self, topics: BTreeSet<&str>) -> Result<SourceConfigs, Problem> {
        let resource = |name: &str| DescribeConfigsResource {
            resource_type: ConfigResourceType::Topic as i8,
            resource_name: name.into(),
            configuration_keys: Some(DELETING.map(Str::from).into()),
        };
        let request = DescribeConfigsRequest {
            resources: topics.into_iter().map(resource).collect(),
            ..Default::default()
        };
        let results = self.call(&request).await?.results.into_iter().filter_map(|result| {
            let configs = result.configs.iter().filter(|it| DELETING.contains(&&*it.name));
            let configs = configs
                .filter_map(|it| Some((it.name.to_string(), (it.value.as_deref()?.to_owned(), false))));
            match checked(result.error_code) {
                Err(error) if error.is_retriable() => None,
                checked => Some((result.resource_name.to_string(), checked.ok().map(|()| configs.collect()))),
            }
        });
        Ok(results.collect())
    }
}

/// Describes an error that the source has returned for one partition.
pub fn rejected(error: ErrorCode) -> Problem {
    let hint = match error {
        ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId => ": it does not have the partition",
        ErrorCode::TopicAuthorizationFailed => ": the mirror's user needs READ on the topic",
        _ => "",
    };
    Problem::of(format_args!("the source returned {}{hint}", error.name()))
}

/// Returns the complete batches of a response to a fetch from `offset`, with their checksums and their order verified.
/// They end before an invalid one, which is an error only if it comes first.
pub fn batches_of(records: Option<Records>, offset: Offset) -> Result<Vec<Batch>, Problem> {
    let bytes = if let Some(Records::Bytes(bytes)) = records { bytes } else { Bytes::new() };
    let mut batches = Vec::<Batch>::new();
    for batch in Batches::new(bytes) {
        let floor = batches.last().map_or(Offset::ZERO, |last| last.header.next_offset());
        let problem = match batch.and_then(|it| it.verify_crc().map(|()| it)) {
            Ok(Batch { header, .. })
                if header.base_offset < floor
                    || header.last_offset_delta < 0
                    || header.next_offset() == Offset::MAX =>
            {
                Problem::of(format_args!("the source sent a batch with invalid offsets at offset {offset}"))
            }
            Ok(batch) => {
                batches.extend((batch.header.last_offset() >= offset).then_some(batch));
                continue;
            }
            Err(BatchError::Magic(magic @ 0..=1)) => Failure::OldFormat { magic, offset }.into(),
            Err(error) => {
                Problem::of(format_args!("the source sent a corrupt batch at offset {offset}: {error}"))
            }
        };
        return if batches.is_empty() { Err(problem) } else { Ok(batches) };
    }
    Ok(batches)
}
