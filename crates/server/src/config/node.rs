//! The typed configs of a node, grouped by the component that uses them. Names carry the unit; -1 has Kafka's meaning.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_commit_log::JournalConfig;
use ottla_controller::TokenConfig;
use ottla_metadata::broker_key;
use ottla_metadata::configs::{ConfigMap, Layers, split_host_port};
use ottla_model::NodeId;
pub use ottla_raft::FirstElection;
use ottla_store::StoreConfig;
use ottla_transport::CongestionControl;

use super::authorizer::AuthorizerConfig;
use super::http::{HTTP_LISTENER, HttpConfig, NodeConsoleConfig, RegistryConfig};
use super::listeners::{self, Endpoint, SecurityProtocol};
use super::properties::Properties;
use super::resources::ResourceConfig;
use super::telemetry::TelemetryConfig;
use super::tiering::{self, TieringConfig};
use super::values::Values;

/// The static configuration of a node. Read dynamic configs (all `log.*` defaults of topics, connection limits, thread
/// counts) from [`ServerConfig::layers`] combined with the metadata image.
#[derive(Clone)]
pub struct ServerConfig {
    pub node_id: NodeId,
    pub roles: Roles,
    /// The endpoints that this node binds.
    pub listeners: Vec<Endpoint>,
    /// The endpoints that this node advertises. Hosts may be empty and ports 0 until the listeners are bound.
    pub advertised_listeners: Vec<Endpoint>,
    /// In upper case; brokers connect to controllers with the first.
    pub controller_listener_names: Vec<String>,
    /// In upper case.
    pub inter_broker_listener: String,
    /// Listener name (upper case) and protocol, including listeners that only other nodes bind.
    pub security_protocols: Vec<(String, SecurityProtocol)>,
    /// `None` allows every request.
    pub authorizer: Option<AuthorizerConfig>,
    /// `None` opens no HTTP listener, and counts nothing for metrics.
    pub http: Option<HttpConfig>,
    /// `diagnosis.lag.threshold.ms`
    pub lag_threshold_ms: i64,
    /// `diagnosis.sample.interval.ms`
    pub sample_interval_ms: u64,
    pub console: NodeConsoleConfig,
    pub registry: RegistryConfig,
    pub rack: Option<String>,
    pub log_dirs: Vec<PathBuf>,
    pub metadata_log_dir: PathBuf,
    pub network: NetworkConfig,
    /// Whether this is the node that a container runs unless its variables describe another.
    pub is_container_default: bool,
    pub resources: ResourceConfig,
    pub quorum: QuorumConfig,
    pub metadata_log: MetadataLogConfig,
    pub lifecycle: BrokerLifecycleConfig,
    pub topic_defaults: TopicDefaults,
    pub log_manager: LogManagerConfig,
    pub replication: ReplicationConfig,
    pub fetch: FetchConfig,
    pub groups: GroupCoordinatorConfig,
    pub offsets: OffsetsConfig,
    pub transactions: TransactionConfig,
    pub shares: ShareCoordinatorConfig,
    pub tokens: TokenConfig,
    pub telemetry: TelemetryConfig,
    /// The object store of a broker that has one, even if it does not tier.
    pub store: Option<StoreConfig>,
    /// Set on a broker with `remote.log.storage.system.enable=true`, which then has a `store`.
    pub tiering: Option<TieringConfig>,
    /// All properties as written: the layer above the defaults.
    pub static_broker: ConfigMap,
    /// The text of the properties whose values come from config providers.
    pub references: ConfigMap,
}

impl fmt::Debug for ServerConfig {
    /// Omits the properties, which include passwords.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("ServerConfig");
        fields
            .field("node_id", &self.node_id)
            .field("roles", &self.roles)
            .field("listeners", &self.listeners);
        fields.finish_non_exhaustive()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    pub broker: bool,
    pub controller: bool,
}

impl Roles {
    fn read(values: &Values<'_>) -> Self {
        let roles = values.get(broker_key!("process.roles")).unwrap_or_default();
        Self {
            broker: roles.iter().any(|role| role == "broker"),
            controller: roles.iter().any(|role| role == "controller"),
        }
    }
}

#[derive(Clone, Debug)]
pub struct NetworkConfig {
    /// Whether a listener on 127.0.0.1 also binds `::1`. No config sets this; the binary does for its built-in
    /// listeners.
    pub binds_both_loopbacks: bool,
    pub request_bytes_max: i32,
    /// Most bytes of requests waiting to be processed; `None` is unlimited.
    pub queued_request_bytes_max: Option<i64>,
    /// -1: left to the system.
    pub send_buffer_bytes: i32,
    /// -1: left to the system.
    pub receive_buffer_bytes: i32,
    pub listen_backlog: i32,
    pub congestion_control: CongestionControl,
    pub connections_idle_ms_max: i64,
    pub controller_socket_timeout_ms: i32,
}

impl NetworkConfig {
    fn read(values: &Values<'_>) -> Self {
        Self {
            binds_both_loopbacks: false,
            request_bytes_max: values.get(broker_key!("socket.request.max.bytes")),
            queued_request_bytes_max: Some(values.get(broker_key!("queued.max.request.bytes")))
                .filter(|&n| n > 0),
            send_buffer_bytes: values.get(broker_key!("socket.send.buffer.bytes")),
            receive_buffer_bytes: values.get(broker_key!("socket.receive.buffer.bytes")),
            congestion_control: values.get(broker_key!("socket.congestion.control")).as_str().into(),
            listen_backlog: values.get(broker_key!("socket.listen.backlog.size")),
            connections_idle_ms_max: values.get(broker_key!("connections.max.idle.ms")),
            controller_socket_timeout_ms: values.get(broker_key!("controller.socket.timeout.ms")),
        }
    }
}

#[derive(Clone, Debug)]
pub struct QuorumConfig {
    /// Static voters (kraft.version 0); empty when the quorum keeps its voters itself.
    pub voters: Vec<QuorumVoter>,
    /// host and port, for finding the leader.
    pub bootstrap_servers: Vec<(String, u16)>,
    pub auto_join: bool,
    pub first_election: FirstElection,
    pub election_timeout_ms: i32,
    pub election_backoff_ms_max: i32,
    pub fetch_timeout_ms: i32,
    pub request_timeout_ms: i32,
    pub retry_backoff_ms: i32,
    pub fetch_bytes_max: i32,
    pub fetch_snapshot_bytes_max: i32,
}

impl QuorumConfig {
    fn read(values: &Values<'_>) -> Self {
        Self {
            voters: values
                .get(broker_key!("controller.quorum.voters"))
                .iter()
                .filter_map(|e| voter(e))
                .collect(),
            bootstrap_servers: values
                .get(broker_key!("controller.quorum.bootstrap.servers"))
                .iter()
                .filter_map(|entry| split_host_port(entry).map(|(host, port)| (host.to_owned(), port)))
                .collect(),
            auto_join: values.get(broker_key!("controller.quorum.auto.join.enable")),
            first_election: match values.get(broker_key!("controller.quorum.first.election")).as_str() {
                "all" => FirstElection::All,
                "never" => FirstElection::Never,
                _ => FirstElection::Majority,
            },
            election_timeout_ms: values.get(broker_key!("controller.quorum.election.timeout.ms")),
            election_backoff_ms_max: values.get(broker_key!("controller.quorum.election.backoff.max.ms")),
            fetch_timeout_ms: values.get(broker_key!("controller.quorum.fetch.timeout.ms")),
            request_timeout_ms: values.get(broker_key!("controller.quorum.request.timeout.ms")),
            retry_backoff_ms: values.get(broker_key!("controller.quorum.retry.backoff.ms")),
            fetch_bytes_max: values.get(broker_key!("controller.quorum.fetch.max.bytes")),
            fetch_snapshot_bytes_max: values.get(broker_key!("controller.quorum.fetch.snapshot.max.bytes")),
        }
    }
}

/// An entry of `controller.quorum.voters`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumVoter {
    pub id: NodeId,
    pub host: String,
    pub port: u16,
}

#[derive(Clone, Debug)]
pub struct MetadataLogConfig {
    pub segment_bytes: i32,
    pub segment_ms: i64,
    pub retention_bytes: i64,
    pub retention_ms: i64,
    pub snapshot_after_bytes: i64,
    /// 0: never by age.
    pub snapshot_after_ms: i64,
    /// 0: no no-op records.
    pub idle_interval_ms_max: i32,
}

impl MetadataLogConfig {
    fn read(values: &Values<'_>) -> Self {
        Self {
            segment_bytes: values
                .get(broker_key!("internal.metadata.log.segment.bytes"))
                .unwrap_or_else(|| values.get(broker_key!("metadata.log.segment.bytes"))),
            segment_ms: values.get(broker_key!("metadata.log.segment.ms")),
            retention_bytes: values.get(broker_key!("metadata.max.retention.bytes")),
            retention_ms: values.get(broker_key!("metadata.max.retention.ms")),
            snapshot_after_bytes: values.get(broker_key!("metadata.log.max.record.bytes.between.snapshots")),
            snapshot_after_ms: values.get(broker_key!("metadata.log.max.snapshot.interval.ms")),
            idle_interval_ms_max: values.get(broker_key!("metadata.max.idle.interval.ms")),
        }
    }
}

#[derive(Clone, Debug)]
pub struct BrokerLifecycleConfig {
    pub heartbeat_interval_ms: i32,
    pub session_timeout_ms: i32,
    /// `broker.fast.failover.enable`
    pub fast_failover: bool,
    pub initial_registration_timeout_ms: i32,
    pub auto_leader_rebalance: bool,
    pub leader_imbalance_check_interval_seconds: i64,
    pub unclean_leader_election_interval_ms: i64,
}

impl BrokerLifecycleConfig {
    fn read(values: &Values<'_>) -> Self {
        Self {
            heartbeat_interval_ms: values.get(broker_key!("broker.heartbeat.interval.ms")),
            session_timeout_ms: values.get(broker_key!("broker.session.timeout.ms")),
            fast_failover: values.get(broker_key!("broker.fast.failover.enable")),
            initial_registration_timeout_ms: values
                .get(broker_key!("initial.broker.registration.timeout.ms")),
            auto_leader_rebalance: values.get(broker_key!("auto.leader.rebalance.enable")),
            leader_imbalance_check_interval_seconds: values
                .get(broker_key!("leader.imbalance.check.interval.seconds")),
            unclean_leader_election_interval_ms: values
                .get(broker_key!("unclean.leader.election.interval.ms")),
        }
    }
}

#[derive(Clone, Debug)]
pub struct TopicDefaults {
    pub num_partitions: i32,
    pub replication_factor: i32,
    pub auto_create: bool,
    pub delete_enabled: bool,
    /// The maximum number of partitions in one DescribeTopicPartitions response.
    pub request_partition_size_limit: i32,
}

impl TopicDefaults {
    fn read(values: &Values<'_>) -> Self {
        Self {
            num_partitions: values.get(broker_key!("num.partitions")),
            replication_factor: values.get(broker_key!("default.replication.factor")),
            auto_create: values.get(broker_key!("auto.create.topics.enable")),
            delete_enabled: values.get(broker_key!("delete.topic.enable")),
            request_partition_size_limit: values.get(broker_key!("max.request.partition.size.limit")),
        }
    }
}

#[derive(Clone, Debug)]
pub struct LogManagerConfig {
    /// The limits of each log directory's journal. `None` with `log.journal=off`.
    pub journal: Option<JournalConfig>,
    /// The unsynced data of a log directory beyond which it has paced syncs. `None` if they are off.
    pub backlog_bytes: Option<u64>,
    pub retention_check_interval_ms: i64,
    pub recovery_point_checkpoint_interval_ms: i32,
    pub start_offset_checkpoint_interval_ms: i32,
}

impl LogManagerConfig {
    fn read(values: &Values<'_>) -> Self {
        Self {
            journal: (values.get(broker_key!("log.journal")) == "fsync").then(JournalConfig::default),
            backlog_bytes: u64::try_from(values.get(broker_key!("log.flush.backlog.bytes"))).ok(),
            retention_check_interval_ms: values.get(broker_key!("log.retention.check.interval.ms")),
            recovery_point_checkpoint_interval_ms: values
                .get(broker_key!("log.flush.offset.checkpoint.interval.ms")),
            start_offset_checkpoint_interval_ms: values
                .get(broker_key!("log.flush.start.offset.checkpoint.interval.ms")),
        }
    }
}

#[derive(Clone, Debug)]
pub struct ReplicationConfig {
    pub fetch_wait_ms_max: i32,
    pub fetch_bytes_min: i32,
    pub fetch_bytes_max: i32,
    pub fetch_response_bytes_max: i32,
    pub fetch_backoff_ms: i32,
    pub lag_time_ms_max: i64,
    pub high_watermark_checkpoint_interval_ms: i64,
    pub socket_timeout_ms: i32,
    pub selector_class: Option<String>,
}

impl ReplicationConfig {
    fn read(values: &Values<'_>) -> Self {
        Self {
            fetch_wait_ms_max: values.get(broker_key!("replica.fetch.wait.max.ms")),
            fetch_bytes_min: values.get(broker_key!("replica.fetch.min.bytes")),
            fetch_bytes_max: values.get(broker_key!("replica.fetch.max.bytes")),
            fetch_response_bytes_max: values.get(broker_key!("replica.fetch.response.max.bytes")),
            fetch_backoff_ms: values.get(broker_key!("replica.fetch.backoff.ms")),
            lag_time_ms_max: values.get(broker_key!("replica.lag.time.max.ms")),
            high_watermark_checkpoint_interval_ms: values
                .get(broker_key!("replica.high.watermark.checkpoint.interval.ms")),
            socket_timeout_ms: values.get(broker_key!("replica.socket.timeout.ms")),
            selector_class: values.text(broker_key!("replica.selector.class")),
        }
    }
}

#[derive(Clone, Debug)]
pub struct FetchConfig {
    pub bytes_max: i32,
    pub session_cache_slots_max: i32,
}

impl FetchConfig {
    fn read(values: &Values<'_>) -> Self {
        Self {
            bytes_max: values.get(broker_key!("fetch.max.bytes")),
            session_cache_slots_max: values.get(broker_key!("max.incremental.fetch.session.cache.slots")),
        }
    }
}

/// Limits and timers of groups; the ones a group may override are in `configs::group`.
#[derive(Clone, Debug)]
pub struct GroupCoordinatorConfig {
    /// Lower case: classic, consumer, share, streams.
    pub protocols: Vec<String>,
    pub min_session_timeout_ms: i32,
    pub max_session_timeout_ms: i32,
    pub initial_rebalance_delay_ms: i32,
    pub size_max: i32,
    pub consumer_assignors: Vec<String>,
    pub share_assignors: Vec<String>,
}

impl GroupCoordinatorConfig {
    fn read(values: &Values<'_>) -> Self {
        Self {
            protocols: values.get(broker_key!("group.coordinator.rebalance.protocols")),
            min_session_timeout_ms: values.get(broker_key!("group.min.session.timeout.ms")),
            max_session_timeout_ms: values.get(broker_key!("group.max.session.timeout.ms")),
            initial_rebalance_delay_ms: values.get(broker_key!("group.initial.rebalance.delay.ms")),
            size_max: values.get(broker_key!("group.max.size")),
            consumer_assignors: values.get(broker_key!("group.consumer.assignors")),
            share_assignors: values.get(broker_key!("group.share.assignors")),
        }
    }
}

#[derive(Clone, Debug)]
pub struct OffsetsConfig {
    pub topic_num_partitions: i32,
    pub topic_replication_factor: i16,
    pub topic_segment_bytes: i32,
    /// 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.
    pub topic_compression_codec: i32,
    pub retention_minutes: i32,
    pub retention_check_interval_ms: i64,
    pub commit_timeout_ms: i32,
    pub load_buffer_bytes: i32,
    pub metadata_bytes_max: i32,
}

impl OffsetsConfig {
    fn read(values: &Values<'_>) -> Self {
        Self {
            topic_num_partitions: values.get(broker_key!("offsets.topic.num.partitions")),
            topic_replication_factor: values.get(broker_key!("offsets.topic.replication.factor")),
            topic_segment_bytes: values.get(broker_key!("offsets.topic.segment.bytes")),
            topic_compression_codec: values.get(broker_key!("offsets.topic.compression.codec")),
            retention_minutes: values.get(broker_key!("offsets.retention.minutes")),
            retention_check_interval_ms: values.get(broker_key!("offsets.retention.check.interval.ms")),
            commit_timeout_ms: values.get(broker_key!("offsets.commit.timeout.ms")),
            load_buffer_bytes: values.get(broker_key!("offsets.load.buffer.size")),
            metadata_bytes_max: values.get(broker_key!("offset.metadata.max.bytes")),
        }
    }
}

#[derive(Clone, Debug)]
pub struct TransactionConfig {
    pub topic_num_partitions: i32,
    pub topic_replication_factor: i16,
    pub topic_min_insync_replicas: i32,
    pub topic_segment_bytes: i32,
    pub load_buffer_bytes: i32,
    pub timeout_ms_max: i32,
    pub timeout_check_interval_ms: i32,
    pub id_expiration_ms: i32,
    pub expiration_check_interval_ms: i32,
    pub add_partitions_retry_backoff_ms: i32,
    pub add_partitions_retry_backoff_max_ms: i32,
}

impl TransactionConfig {
    fn read(values: &Values<'_>) -> Self {
        Self {
            topic_num_partitions: values.get(broker_key!("transaction.state.log.num.partitions")),
            topic_replication_factor: values.get(broker_key!("transaction.state.log.replication.factor")),
            topic_min_insync_replicas: values.get(broker_key!("transaction.state.log.min.isr")),
            topic_segment_bytes: values.get(broker_key!("transaction.state.log.segment.bytes")),
            load_buffer_bytes: values.get(broker_key!("transaction.state.log.load.buffer.size")),
            timeout_ms_max: values.get(broker_key!("transaction.max.timeout.ms")),
            timeout_check_interval_ms: values
                .get(broker_key!("transaction.abort.timed.out.transaction.cleanup.interval.ms")),
            id_expiration_ms: values.get(broker_key!("transactional.id.expiration.ms")),
            expiration_check_interval_ms: values
                .get(broker_key!("transaction.remove.expired.transaction.cleanup.interval.ms")),
            add_partitions_retry_backoff_ms: values
                .get(broker_key!("add.partitions.to.txn.retry.backoff.ms")),
            add_partitions_retry_backoff_max_ms: values
                .get(broker_key!("add.partitions.to.txn.retry.backoff.max.ms")),
        }
    }
}

#[derive(Clone, Debug)]
pub struct ShareCoordinatorConfig {
    pub topic_num_partitions: i32,
    pub topic_replication_factor: i16,
    pub topic_min_insync_replicas: i16,
    pub topic_segment_bytes: i32,
    /// 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.
    pub topic_compression_codec: i32,
    pub load_buffer_bytes: i32,
    pub write_timeout_ms: i32,
    pub updates_per_snapshot: i32,
    pub cold_snapshot_interval_ms: i32,
    pub prune_interval_ms: i32,
}

impl ShareCoordinatorConfig {
    fn read(values: &Values<'_>) -> Self {
        Self {
            topic_num_partitions: values.get(broker_key!("share.coordinator.state.topic.num.partitions")),
            topic_replication_factor: values
                .get(broker_key!("share.coordinator.state.topic.replication.factor")),
            topic_min_insync_replicas: values.get(broker_key!("share.coordinator.state.topic.min.isr")),
            topic_segment_bytes: values.get(broker_key!("share.coordinator.state.topic.segment.bytes")),
            topic_compression_codec: values
                .get(broker_key!("share.coordinator.state.topic.compression.codec")),
            load_buffer_bytes: values.get(broker_key!("share.coordinator.load.buffer.size")),
            write_timeout_ms: values.get(broker_key!("share.coordinator.write.timeout.ms")),
            updates_per_snapshot: values
                .get(broker_key!("share.coordinator.snapshot.update.records.per.snapshot")),
            cold_snapshot_interval_ms: values
                .get(broker_key!("share.coordinator.cold.partition.snapshot.interval.ms")),
            prune_interval_ms: values.get(broker_key!("share.coordinator.state.topic.prune.interval.ms")),
        }
    }
}

impl ServerConfig {
    /// Returns the store that the broker opens. Without tiering, the configs of a Java plug-in select none.
    pub fn used_store(&self) -> Option<&StoreConfig> {
        self.store.as_ref().filter(|store| self.tiering.is_some() || store.uses(tiering::URL))
    }

    /// Returns the HTTP listeners that the node opens.
    pub fn http_listeners(&self) -> impl Iterator<Item = &HttpConfig> {
        let of_services = self.registry.listener.iter().chain(&self.registry.proxy_listener);
        self.http.iter().chain(of_services.filter(|_| self.roles.broker))
    }

    /// Returns the node's configs without the dynamic layers.
    pub fn layers(&self) -> Layers {
        Layers { static_broker: self.static_broker.clone(), ..Layers::default() }
    }

    /// The listeners that this node opens for clients and brokers.
    pub fn broker_listeners(&self) -> impl Iterator<Item = &Endpoint> {
        self.listeners.iter().filter(|endpoint| !self.is_controller_listener(&endpoint.listener))
    }

    /// The listeners that this node opens for the quorum.
    pub fn controller_listeners(&self) -> impl Iterator<Item = &Endpoint> {
        self.listeners.iter().filter(|endpoint| self.is_controller_listener(&endpoint.listener))
    }

    /// Whether this listener (upper case) is one of controllers.
    pub fn is_controller_listener(&self, name: &str) -> bool {
        self.controller_listener_names.iter().any(|known| known == name)
    }

    /// The security protocol of a listener (upper case) of this or another node.
    pub fn security_protocol(&self, listener: &str) -> Option<SecurityProtocol> {
        self.security_protocols.iter().find(|(name, _)| name == listener).map(|&(_, protocol)| protocol)
    }

    /// Converts values that have passed validation to types.
    pub(super) fn typed(properties: &Properties, problems: &mut Vec<String>) -> Self {
        let values = &Values::new(properties);
        let roles = Roles::read(values);
        let controller_names = values.get(broker_key!("controller.listener.names")).unwrap_or_default();
        let controller_names: Vec<_> =
            controller_names.iter().map(|name| name.to_ascii_uppercase()).collect();
        let security_protocols = listeners::security_protocols(values, &controller_names, problems);
        let (listeners, mut advertised_listeners) =
            listeners::read(values, &security_protocols, &controller_names, problems);
        if !roles.broker {
            advertised_listeners.retain(|endpoint| controller_names.contains(&endpoint.listener));
        }
        let inter_broker_listener = values
            .text(broker_key!("inter.broker.listener.name"))
            .unwrap_or_else(|| values.get(broker_key!("security.inter.broker.protocol")))
            .to_ascii_uppercase();
        let log_dirs =
            values.get(broker_key!("log.dirs")).unwrap_or_else(|| values.get(broker_key!("log.dir")));
        let log_dirs: Vec<PathBuf> = log_dirs.into_iter().map(PathBuf::from).collect();
        let metadata_log_dir = match values.text(broker_key!("metadata.log.dir")) {
            Some(dir) => PathBuf::from(dir),
            None => log_dirs.first().cloned().unwrap_or_default(),
        };
        let (store, tiering) =
            if roles.broker { tiering::read(properties, values, problems) } else { (None, None) };

        Self {
            node_id: NodeId(node_id(values, problems)),
            roles,
            listeners,
            advertised_listeners,
            controller_listener_names: controller_names,
            inter_broker_listener,
            security_protocols,
            authorizer: AuthorizerConfig::read(properties, problems),
            http: HttpConfig::read(HTTP_LISTENER, properties, problems),
            lag_threshold_ms: values.get(broker_key!("diagnosis.lag.threshold.ms")),
            sample_interval_ms: values.get(broker_key!("diagnosis.sample.interval.ms")).max(1) as u64,
            registry: RegistryConfig::read(properties, values, problems),
            console: NodeConsoleConfig::read(values),
            rack: values.text(broker_key!("broker.rack")),
            log_dirs,
            metadata_log_dir,
            network: NetworkConfig::read(values),
            is_container_default: false,
            resources: ResourceConfig::read(values),
            quorum: QuorumConfig::read(values),
            metadata_log: MetadataLogConfig::read(values),
            lifecycle: BrokerLifecycleConfig::read(values),
            topic_defaults: TopicDefaults::read(values),
            log_manager: LogManagerConfig::read(values),
            replication: ReplicationConfig::read(values),
            fetch: FetchConfig::read(values),
            groups: GroupCoordinatorConfig::read(values),
            offsets: OffsetsConfig::read(values),
            transactions: TransactionConfig::read(values),
            shares: ShareCoordinatorConfig::read(values),
            tokens: tokens(values),
            telemetry: TelemetryConfig::read(values, roles.broker, problems),
            store,
            tiering,
            references: properties
                .references()
                .map(|(name, text)| (Arc::from(name), Arc::from(text)))
                .collect(),
            static_broker: with_both_ids(values.layers.static_broker.clone()),
        }
    }
}

/// Sets both `node.id` and `broker.id` if either is given, so that DescribeConfigs shows both.
fn with_both_ids(mut settings: ConfigMap) -> ConfigMap {
    let names = [broker_key!("node.id").name(), broker_key!("broker.id").name()];
    if let Some(id) = names.iter().find_map(|name| settings.get(*name).cloned()) {
        for name in names {
            settings.insert(name.into(), id.clone());
        }
    }
    settings
}

/// `node.id`, or its old name; both only if they agree.
fn node_id(values: &Values<'_>, problems: &mut Vec<String>) -> i32 {
    let (new, old) = (values.get(broker_key!("node.id")), values.layers.get_if_set(broker_key!("broker.id")));
    match (new, old) {
        (None, None) => problems.push("node.id is not set (an INT, at least 0)".to_owned()),
        (Some(new), Some(old)) if new != old => problems.push(format!(
            "{}: node.id={new} and broker.id={old} differ; broker.id is the old name of node.id",
            values.place(broker_key!("node.id"))
        )),
        (None, Some(old)) if old < 0 => {
            problems.push(format!("{}: Value must be at least 0", values.place(broker_key!("broker.id"))));
        }
        _ => (),
    }
    new.or(old).unwrap_or(-1)
}

fn tokens(values: &Values<'_>) -> TokenConfig {
    TokenConfig {
        secret: values.text(broker_key!("delegation.token.secret.key")).map(Into::into),
        lifetime_ms_max: values.get(broker_key!("delegation.token.max.lifetime.ms")),
        renewal_ms: values.get(broker_key!("delegation.token.expiry.time.ms")),
        sweep_interval_ms: values.get(broker_key!("delegation.token.expiry.check.interval.ms")),
    }
}

fn voter(entry: &str) -> Option<QuorumVoter> {
    let (id, address) = entry.split_once('@')?;
    let (host, port) = split_host_port(address)?;
    Some(QuorumVoter { id: NodeId(id.parse().ok()?), host: host.to_owned(), port })
}
