//! The typed configs of a node, grouped by the component that uses them. Names carry the unit; -1 has Kafka's meaning.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_controller::TokenConfig;
use ottla_metadata::configs::{ConfigMap, Layers, split_host_port};
use ottla_model::NodeId;
use ottla_store::StoreConfig;

use super::authorizer::AuthorizerConfig;
use super::http::{HTTP_LISTENER, HttpConfig, NodeConsoleConfig, RegistryConfig};
use super::listeners::{Endpoint, SecurityProtocol};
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

#[derive(Clone, Debug)]
pub struct NetworkConfig {
    pub request_bytes_max: i32,
    /// Most bytes of requests waiting to be processed; `None` is unlimited.
    pub queued_request_bytes_max: Option<i64>,
    /// -1: left to the system.
    pub send_buffer_bytes: i32,
    /// -1: left to the system.
    pub receive_buffer_bytes: i32,
    pub listen_backlog: i32,
    pub connections_idle_ms_max: i64,
    pub controller_socket_timeout_ms: i32,
}

#[derive(Clone, Debug)]
pub struct QuorumConfig {
    /// Static voters (kraft.version 0); empty when the quorum keeps its voters itself.
    pub voters: Vec<QuorumVoter>,
    /// host and port, for finding the leader.
    pub bootstrap_servers: Vec<(String, u16)>,
    pub auto_join: bool,
    pub election_timeout_ms: i32,
    pub election_backoff_ms_max: i32,
    pub fetch_timeout_ms: i32,
    pub request_timeout_ms: i32,
    pub retry_backoff_ms: i32,
    pub fetch_bytes_max: i32,
    pub fetch_snapshot_bytes_max: i32,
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

#[derive(Clone, Debug)]
pub struct BrokerLifecycleConfig {
    pub heartbeat_interval_ms: i32,
    pub session_timeout_ms: i32,
    pub initial_registration_timeout_ms: i32,
    pub auto_leader_rebalance: bool,
    pub leader_imbalance_check_interval_seconds: i64,
    pub unclean_leader_election_interval_ms: i64,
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

#[derive(Clone, Debug)]
pub struct LogManagerConfig {
    pub retention_check_interval_ms: i64,
    pub recovery_point_checkpoint_interval_ms: i32,
    pub start_offset_checkpoint_interval_ms: i32,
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

#[derive(Clone, Debug)]
pub struct FetchConfig {
    pub bytes_max: i32,
    pub session_cache_slots_max: i32,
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
        let roles = values.list("process.roles");
        let roles = Roles {
            broker: roles.iter().any(|role| role == "broker"),
            controller: roles.iter().any(|role| role == "controller"),
        };
        let upper = |name: String| name.to_ascii_uppercase();
        let controller_listener_names: Vec<String> =
            values.list("controller.listener.names").into_iter().map(upper).collect();
        let security_protocols = security_protocols(values, &controller_listener_names, problems);
        let mut endpoints = |setting: &str| -> Vec<Endpoint> {
            let mut parsed = Vec::new();
            for text in values.list(setting) {
                let Some(mut endpoint) = Endpoint::parse(&text) else {
                    problems.push(format!(
                        "{}: {text} is not a listener (NAME://host:port, where a host has only letters, digits and -%._:)",
                        values.place(setting)
                    ));
                    continue;
                };
                match security_protocols.iter().find(|(name, _)| *name == endpoint.listener) {
                    Some(&(_, protocol)) => endpoint.protocol = protocol,
                    None => problems.push(format!(
                        "{}: no security protocol is defined for listener {} in listener.security.protocol.map",
                        values.place(setting),
                        endpoint.listener
                    )),
                }
                parsed.push(endpoint);
            }
            parsed
        };
        let listeners = endpoints("listeners");
        let mut advertised_listeners = endpoints("advertised.listeners");
        // Controller listeners may be advertised too. One that is not is advertised with its bind address.
        if !values.is_set("advertised.listeners") {
            advertised_listeners = listeners.clone();
        }
        let is_advertised =
            |name: &str| advertised_listeners.iter().any(|endpoint| endpoint.listener == name);
        let unadvertised =
            |e: &&Endpoint| controller_listener_names.contains(&e.listener) && !is_advertised(&e.listener);
        let mut unadvertised: Vec<Endpoint> = listeners.iter().filter(unadvertised).cloned().collect();
        advertised_listeners.append(&mut unadvertised);
        for endpoint in &mut advertised_listeners {
            if endpoint.host == "0.0.0.0" && controller_listener_names.contains(&endpoint.listener) {
                endpoint.host.clear();
            }
        }
        if !roles.broker {
            advertised_listeners.retain(|endpoint| controller_listener_names.contains(&endpoint.listener));
        }

        let inter_broker_listener = values
            .text("inter.broker.listener.name")
            .or_else(|| values.text("security.inter.broker.protocol"))
            .map(upper)
            .unwrap_or_default();
        let mut log_dirs: Vec<PathBuf> = values.list("log.dirs").into_iter().map(PathBuf::from).collect();
        if log_dirs.is_empty() {
            log_dirs = values.list("log.dir").into_iter().map(PathBuf::from).collect();
        }
        let metadata_log_dir = match values.text("metadata.log.dir") {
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
            controller_listener_names,
            inter_broker_listener,
            security_protocols,
            authorizer: AuthorizerConfig::read(properties, problems),
            http: HttpConfig::read(HTTP_LISTENER, properties, problems),
            lag_threshold_ms: values.long("diagnosis.lag.threshold.ms"),
            sample_interval_ms: values.long("diagnosis.sample.interval.ms").max(1) as u64,
            registry: RegistryConfig::read(properties, values, problems),
            console: NodeConsoleConfig {
                mode: values.text("http.console.mode").unwrap_or_default(),
                hosts: values.list("http.console.hosts"),
                listener: values.text("http.console.listener"),
                cluster_name: values.text("http.console.cluster.name"),
            },
            rack: values.text("broker.rack"),
            log_dirs,
            metadata_log_dir,
            network: NetworkConfig {
                request_bytes_max: values.int("socket.request.max.bytes"),
                queued_request_bytes_max: Some(values.long("queued.max.request.bytes")).filter(|&n| n > 0),
                send_buffer_bytes: values.int("socket.send.buffer.bytes"),
                receive_buffer_bytes: values.int("socket.receive.buffer.bytes"),
                listen_backlog: values.int("socket.listen.backlog.size"),
                connections_idle_ms_max: values.long("connections.max.idle.ms"),
                controller_socket_timeout_ms: values.int("controller.socket.timeout.ms"),
            },
            resources: ResourceConfig {
                memory_bytes: values.positive("memory.limit.bytes"),
                frames_bytes: values.positive("queued.max.request.bytes"),
                remote_cache_bytes: values.positive("remote.storage.cache.bytes"),
                moves_connections: values.flag("test.move.connections"),
                request_threads: values.positive("num.request.threads").map(|count| count as usize),
                offloaded_threads: values.int("num.io.threads").max(1) as usize,
            },
            quorum: QuorumConfig {
                voters: values.list("controller.quorum.voters").iter().filter_map(|e| voter(e)).collect(),
                bootstrap_servers: values
                    .list("controller.quorum.bootstrap.servers")
                    .iter()
                    .filter_map(|entry| split_host_port(entry).map(|(host, port)| (host.to_owned(), port)))
                    .collect(),
                auto_join: values.flag("controller.quorum.auto.join.enable"),
                election_timeout_ms: values.int("controller.quorum.election.timeout.ms"),
                election_backoff_ms_max: values.int("controller.quorum.election.backoff.max.ms"),
                fetch_timeout_ms: values.int("controller.quorum.fetch.timeout.ms"),
                request_timeout_ms: values.int("controller.quorum.request.timeout.ms"),
                retry_backoff_ms: values.int("controller.quorum.retry.backoff.ms"),
                fetch_bytes_max: values.int("controller.quorum.fetch.max.bytes"),
                fetch_snapshot_bytes_max: values.int("controller.quorum.fetch.snapshot.max.bytes"),
            },
            metadata_log: MetadataLogConfig {
                segment_bytes: match values.get("internal.metadata.log.segment.bytes") {
                    Some(_) => values.int("internal.metadata.log.segment.bytes"),
                    None => values.int("metadata.log.segment.bytes"),
                },
                segment_ms: values.long("metadata.log.segment.ms"),
                retention_bytes: values.long("metadata.max.retention.bytes"),
                retention_ms: values.long("metadata.max.retention.ms"),
                snapshot_after_bytes: values.long("metadata.log.max.record.bytes.between.snapshots"),
                snapshot_after_ms: values.long("metadata.log.max.snapshot.interval.ms"),
                idle_interval_ms_max: values.int("metadata.max.idle.interval.ms"),
            },
            lifecycle: BrokerLifecycleConfig {
                heartbeat_interval_ms: values.int("broker.heartbeat.interval.ms"),
                session_timeout_ms: values.int("broker.session.timeout.ms"),
                initial_registration_timeout_ms: values.int("initial.broker.registration.timeout.ms"),
                auto_leader_rebalance: values.flag("auto.leader.rebalance.enable"),
                leader_imbalance_check_interval_seconds: values
                    .long("leader.imbalance.check.interval.seconds"),
                unclean_leader_election_interval_ms: values.long("unclean.leader.election.interval.ms"),
            },
            topic_defaults: TopicDefaults {
                num_partitions: values.int("num.partitions"),
                replication_factor: values.int("default.replication.factor"),
                auto_create: values.flag("auto.create.topics.enable"),
                delete_enabled: values.flag("delete.topic.enable"),
                request_partition_size_limit: values.int("max.request.partition.size.limit"),
            },
            log_manager: LogManagerConfig {
                retention_check_interval_ms: values.long("log.retention.check.interval.ms"),
                recovery_point_checkpoint_interval_ms: values.int("log.flush.offset.checkpoint.interval.ms"),
                start_offset_checkpoint_interval_ms: values
                    .int("log.flush.start.offset.checkpoint.interval.ms"),
            },
            replication: ReplicationConfig {
                fetch_wait_ms_max: values.int("replica.fetch.wait.max.ms"),
                fetch_bytes_min: values.int("replica.fetch.min.bytes"),
                fetch_bytes_max: values.int("replica.fetch.max.bytes"),
                fetch_response_bytes_max: values.int("replica.fetch.response.max.bytes"),
                fetch_backoff_ms: values.int("replica.fetch.backoff.ms"),
                lag_time_ms_max: values.long("replica.lag.time.max.ms"),
                high_watermark_checkpoint_interval_ms: values
                    .long("replica.high.watermark.checkpoint.interval.ms"),
                socket_timeout_ms: values.int("replica.socket.timeout.ms"),
                selector_class: values.text("replica.selector.class"),
            },
            fetch: FetchConfig {
                bytes_max: values.int("fetch.max.bytes"),
                session_cache_slots_max: values.int("max.incremental.fetch.session.cache.slots"),
            },
            groups: GroupCoordinatorConfig {
                protocols: values.list("group.coordinator.rebalance.protocols"),
                min_session_timeout_ms: values.int("group.min.session.timeout.ms"),
                max_session_timeout_ms: values.int("group.max.session.timeout.ms"),
                initial_rebalance_delay_ms: values.int("group.initial.rebalance.delay.ms"),
                size_max: values.int("group.max.size"),
                consumer_assignors: values.list("group.consumer.assignors"),
                share_assignors: values.list("group.share.assignors"),
            },
            offsets: OffsetsConfig {
                topic_num_partitions: values.int("offsets.topic.num.partitions"),
                topic_replication_factor: values.short("offsets.topic.replication.factor"),
                topic_segment_bytes: values.int("offsets.topic.segment.bytes"),
                topic_compression_codec: values.int("offsets.topic.compression.codec"),
                retention_minutes: values.int("offsets.retention.minutes"),
                retention_check_interval_ms: values.long("offsets.retention.check.interval.ms"),
                commit_timeout_ms: values.int("offsets.commit.timeout.ms"),
                load_buffer_bytes: values.int("offsets.load.buffer.size"),
                metadata_bytes_max: values.int("offset.metadata.max.bytes"),
            },
            transactions: TransactionConfig {
                topic_num_partitions: values.int("transaction.state.log.num.partitions"),
                topic_replication_factor: values.short("transaction.state.log.replication.factor"),
                topic_min_insync_replicas: values.int("transaction.state.log.min.isr"),
                topic_segment_bytes: values.int("transaction.state.log.segment.bytes"),
                load_buffer_bytes: values.int("transaction.state.log.load.buffer.size"),
                timeout_ms_max: values.int("transaction.max.timeout.ms"),
                timeout_check_interval_ms: values
                    .int("transaction.abort.timed.out.transaction.cleanup.interval.ms"),
                id_expiration_ms: values.int("transactional.id.expiration.ms"),
                expiration_check_interval_ms: values
                    .int("transaction.remove.expired.transaction.cleanup.interval.ms"),
                add_partitions_retry_backoff_ms: values.int("add.partitions.to.txn.retry.backoff.ms"),
                add_partitions_retry_backoff_max_ms: values.int("add.partitions.to.txn.retry.backoff.max.ms"),
            },
            shares: ShareCoordinatorConfig {
                topic_num_partitions: values.int("share.coordinator.state.topic.num.partitions"),
                topic_replication_factor: values.short("share.coordinator.state.topic.replication.factor"),
                topic_min_insync_replicas: values.short("share.coordinator.state.topic.min.isr"),
                topic_segment_bytes: values.int("share.coordinator.state.topic.segment.bytes"),
                topic_compression_codec: values.int("share.coordinator.state.topic.compression.codec"),
                load_buffer_bytes: values.int("share.coordinator.load.buffer.size"),
                write_timeout_ms: values.int("share.coordinator.write.timeout.ms"),
                updates_per_snapshot: values.int("share.coordinator.snapshot.update.records.per.snapshot"),
                cold_snapshot_interval_ms: values
                    .int("share.coordinator.cold.partition.snapshot.interval.ms"),
                prune_interval_ms: values.int("share.coordinator.state.topic.prune.interval.ms"),
            },
            tokens: TokenConfig {
                secret: values.secret("delegation.token.secret.key"),
                lifetime_ms_max: values.long("delegation.token.max.lifetime.ms"),
                renewal_ms: values.long("delegation.token.expiry.time.ms"),
                sweep_interval_ms: values.long("delegation.token.expiry.check.interval.ms"),
            },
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
    let names = ["node.id", "broker.id"];
    if let Some(id) = names.iter().find_map(|name| settings.get(*name).cloned()) {
        for name in names {
            settings.insert(name.into(), id.clone());
        }
    }
    settings
}

/// `node.id`, or its old name; both only if they agree.
fn node_id(values: &Values<'_>, problems: &mut Vec<String>) -> i32 {
    let old = values.get("broker.id").and_then(|value| value.as_i64()).filter(|_| values.is_set("broker.id"));
    let new = values.get("node.id").and_then(|value| value.as_i64());
    match (new, old) {
        (None, None) => problems.push("node.id is not set (an INT, at least 0)".to_owned()),
        (Some(new), Some(old)) if new != old => problems.push(format!(
            "{}: node.id={new} and broker.id={old} differ; broker.id is the old name of node.id",
            values.place("node.id")
        )),
        (None, Some(old)) if old < 0 => {
            problems.push(format!("{}: Value must be at least 0", values.place("broker.id")));
        }
        _ => (),
    }
    new.or(old).and_then(|id| i32::try_from(id).ok()).unwrap_or(-1)
}

fn voter(entry: &str) -> Option<QuorumVoter> {
    let (id, address) = entry.split_once('@')?;
    let (host, port) = split_host_port(address)?;
    Some(QuorumVoter { id: NodeId(id.parse().ok()?), host: host.to_owned(), port })
}

/// Parses `listener.security.protocol.map`. If it is unset and no listener uses TLS or SASL, controller listeners
/// default to PLAINTEXT.
fn security_protocols(
    values: &Values<'_>,
    controller_names: &[String],
    problems: &mut Vec<String>,
) -> Vec<(String, SecurityProtocol)> {
    const MAP: &str = "listener.security.protocol.map";
    let mut map = Vec::new();
    for entry in values.text(MAP).unwrap_or_default().split(',').map(str::trim).filter(|e| !e.is_empty()) {
        let parts = entry.rsplit_once(':').and_then(|(name, protocol)| {
            Some((name.trim().to_ascii_uppercase(), SecurityProtocol::from_name(protocol.trim())?))
        });
        match parts {
            Some(pair) => map.push(pair),
            None => problems.push(format!(
                "{}: {entry} is not NAME:PROTOCOL with PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL",
                values.place(MAP)
            )),
        }
    }
    let secured = |name: &str| {
        SecurityProtocol::from_name(name).is_some_and(|protocol| protocol != SecurityProtocol::Plaintext)
    };
    let listener_names = values.list("listeners");
    let mut names = listener_names.iter().filter_map(|text| text.split_once("://")).map(|(name, _)| name);
    if !values.is_set(MAP) && !controller_names.iter().any(|n| secured(n)) && !names.any(secured) {
        for name in controller_names.iter().filter(|name| *name != "PLAINTEXT") {
            map.push((name.clone(), SecurityProtocol::Plaintext));
        }
    }
    map
}
