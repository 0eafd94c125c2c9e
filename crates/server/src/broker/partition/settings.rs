//! Resolves a topic's configs for the log and for produce validation. A topic override takes precedence over the
//! broker's config, which takes precedence over the default.

use std::sync::Arc;

use ottla_commit_log::{LogConfig, Tiering};
use ottla_metadata::configs::delivery::Timing;
use ottla_metadata::configs::mirrors::TopicMirror;
use ottla_metadata::configs::{BrokerKey, Layers, TopicConfigs, TopicKey};
use ottla_metadata::{MetadataImage, broker_key, topic_key};
use ottla_model::NodeId;
use ottla_record::validate::{ProduceRules, SchemaRules, SubjectStrategy};
use ottla_record::{Codec, Compression, TimestampType};
use ottla_tier::METADATA_TOPIC;

use super::append::Durability;
use crate::broker::context::internal_topics::is_internal;

/// The resolved topic configs that a partition uses.
#[derive(Clone, Debug)]
pub struct TopicSettings {
    pub log: LogConfig,
    pub rules: ProduceRules,
    pub durability: Durability,
    pub timing: Timing,
    /// `min.insync.replicas`
    pub min_insync_replicas: usize,
    /// `unclean.leader.election.enable`
    pub is_unclean: bool,
    /// Whether the topic is tiered, and therefore not compacted although its `cleanup.policy` says so.
    pub skips_compaction: bool,
    /// `remote.replication.enable`
    pub is_replicated_remotely: bool,
    /// `leader.replication.throttled.replicas`
    pub throttled_leaders: ThrottledReplicas,
    /// `follower.replication.throttled.replicas`
    pub throttled_followers: ThrottledReplicas,
    /// Whether the broker has the balancer's rates, which apply to every reassignment. Operators of Kubernetes delete
    /// the two lists above.
    pub throttles_reassignments: bool,
    /// Takes effect with the leader epoch that the same metadata has, not with the other settings.
    pub mirror: Option<Arc<TopicMirror>>,
}

/// The side of replication that a throttle applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Leader,
    Follower,
}

/// Entries of the form `partition:broker`, or `*`.
#[derive(Clone, Debug)]
pub struct ThrottledReplicas(Vec<String>);

impl ThrottledReplicas {
    fn contains(&self, partition: i32, broker: NodeId) -> bool {
        let named = |entry: &String| {
            let ids = entry.split_once(':').map(|(index, id)| (index.trim().parse(), id.trim().parse()));
            entry == "*" || ids == Some((Ok(partition), Ok(broker.0)))
        };
        self.0.iter().any(named)
    }
}

impl TopicSettings {
    /// Returns whether a broker's replica is throttled, by [`Side`]. A reassignment is `adding` these replicas.
    pub fn throttles(&self, partition: i32, broker: NodeId, adding: &[NodeId]) -> [bool; 2] {
        let adding = if self.throttles_reassignments { adding } else { &[] };
        [
            self.throttled_leaders.contains(partition, broker) || !adding.is_empty(),
            self.throttled_followers.contains(partition, broker) || adding.contains(&broker),
        ]
    }

    /// Resolves a topic's overrides in `image` against the broker's configs.
    pub fn resolve(layers: &Layers, image: &MetadataImage, topic: &str) -> Self {
        let overrides = image.configs.topic(topic);
        let configs = layers.of_topic(&overrides);
        let policies = configs.get(topic_key!("cleanup.policy"));
        let has_policy = |policy: &str| policies.iter().any(|known| known == policy);
        let may_be_tiered = !is_internal(topic) && topic != METADATA_TOPIC;
        let tiering = (configs.get(topic_key!("remote.storage.enable")) && may_be_tiered).then(|| {
            let has_store = layers.get(broker_key!("remote.log.storage.system.enable"));
            // -2 stands for the total retention.
            let local = |local: TopicKey<i64>, total| match configs.get(local) {
                -2 => configs.get(total),
                limit => limit,
            };
            match (has_store, configs.get(topic_key!("remote.log.copy.disable"))) {
                (true, false) => Tiering::Copying {
                    local_retention_ms: local(topic_key!("local.retention.ms"), topic_key!("retention.ms")),
                    local_retention_bytes: local(
                        topic_key!("local.retention.bytes"),
                        topic_key!("retention.bytes"),
                    ),
                },
                (true, true) => Tiering::Copying { local_retention_ms: -1, local_retention_bytes: -1 },
                (false, _) => Tiering::ReadOnly,
            }
        });
        // Compaction would give up a tier, and both it and retention would lose the tier's metadata. The controller
        // rejects such configs, but not a broker's file or Apache Kafka.
        let is_tier_metadata = topic == METADATA_TOPIC;
        // Nor may a default in that file delete a record before it is due, or replace its delivery time.
        let timing = Timing::of(&overrides);
        let is_compacted =
            has_policy("compact") && tiering.is_none() && !is_tier_metadata && timing == Timing::Immediate;
        let mirror = TopicMirror::of(&overrides).map(Arc::new);
        // A mirror topic deletes its records when its source does.
        let is_mirrored = mirror.as_ref().is_some_and(|it| it.state.is_read_only());
        let retention =
            |key: TopicKey<i64>| if is_mirrored || is_tier_metadata { -1 } else { configs.get(key) };
        let log = LogConfig {
            // `internal.segment.bytes` is Kafka's config for tests. It has no lower bound.
            segment_bytes: match configs.get(topic_key!("internal.segment.bytes")) {
                None | Some(0) => configs.get(topic_key!("segment.bytes")) as u32,
                Some(bytes) => bytes as u32,
            },
            segment_ms: configs.get(topic_key!("segment.ms")),
            segment_jitter_ms: configs.get(topic_key!("segment.jitter.ms")),
            segment_index_bytes: configs.get(topic_key!("segment.index.bytes")) as u32,
            index_interval_bytes: configs.get(topic_key!("index.interval.bytes")) as u32,
            retention_bytes: retention(topic_key!("retention.bytes")),
            retention_ms: match retention(topic_key!("retention.ms")) {
                ms if (0..=timing.delay_ms()).contains(&ms) => timing.delay_ms() + ms,
                ms => ms,
            },
            cleanup_delete: has_policy("delete"),
            cleanup_compact: is_compacted,
            delete_retention_ms: configs.get(topic_key!("delete.retention.ms")),
            min_compaction_lag_ms: configs.get(topic_key!("min.compaction.lag.ms")),
            max_compaction_lag_ms: configs.get(topic_key!("max.compaction.lag.ms")),
            min_cleanable_dirty_ratio: configs.get(topic_key!("min.cleanable.dirty.ratio")),
            file_delete_delay_ms: configs.get(topic_key!("file.delete.delay.ms")),
            flush_messages: configs.get(topic_key!("flush.messages")),
            flush_ms: configs.get(topic_key!("flush.ms")),
            max_message_bytes: configs.get(topic_key!("max.message.bytes")) as u32,
            preallocate: configs.get(topic_key!("preallocate")),
            producer_id_expiration_ms: layers.get(broker_key!("producer.id.expiration.ms")).into(),
            verify_age_ms: layers.get(broker_key!("log.fetch.verify.age.ms")),
            transaction_verification: layers.get(broker_key!("transaction.partition.verification.enable")),
            tiering,
            was_tiered: configs.get(topic_key!("remote.log.delete.on.disable")),
        };
        // The topics of brokers and of the registry have no schemas, and must not wait for an object store.
        let is_exempt = || {
            is_internal(topic)
                || topic == METADATA_TOPIC
                || topic == layers.get(broker_key!("schema.registry.topic"))
        };
        let rules = ProduceRules {
            max_message_bytes: log.max_message_bytes as usize,
            timestamp_type: match configs.get(topic_key!("message.timestamp.type")).as_str() {
                "LogAppendTime" if timing != Timing::Scheduled => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            before_max_ms: configs.get(topic_key!("message.timestamp.before.max.ms")),
            after_max_ms: configs.get(topic_key!("message.timestamp.after.max.ms")),
            compacted: log.cleanup_compact,
            compression: compression(configs),
            max_decompressed_record_bytes: configs.get(topic_key!("max.decompressed.message.bytes")) as usize,
            schemas: schema_rules(configs).filter(|_| !is_exempt()),
            ..ProduceRules::default()
        };
        let durability = match configs.get(topic_key!("acks.durability")).as_str() {
            "fsync" => Durability::Fsync,
            // The tier's metadata must be durable. Once a copy's record is committed in this topic, local retention
            // deletes the segment, even one that was synced.
            _ if is_tier_metadata => Durability::Fsync,
            // Kafka ends each append with the sync in this case, so the leader cannot lose a committed record.
            _ if log.flush_messages == 1 => Durability::Fsync,
            _ => Durability::PageCache,
        };
        Self {
            log,
            rules,
            durability,
            timing,
            min_insync_replicas: configs.get(topic_key!("min.insync.replicas")).max(1) as usize,
            is_unclean: configs.get(topic_key!("unclean.leader.election.enable")),
            skips_compaction: has_policy("compact") && tiering.is_some(),
            is_replicated_remotely: configs.get(topic_key!("remote.replication.enable")) && !is_exempt(),
            throttled_leaders: ThrottledReplicas(
                configs.get(topic_key!("leader.replication.throttled.replicas")),
            ),
            throttled_followers: ThrottledReplicas(
                configs.get(topic_key!("follower.replication.throttled.replicas")),
            ),
            throttles_reassignments: has_balancer_rates(layers),
            mirror,
        }
    }
}

/// Returns whether the broker's own rates have the pattern with which the balancer signs them (ADR 16).
fn has_balancer_rates(layers: &Layers) -> bool {
    let rate = |key: BrokerKey<i64>| layers.dynamic_broker.get(key.name())?.parse::<u64>().ok();
    let leader = rate(broker_key!("leader.replication.throttled.rate"));
    leader.is_some()
        && rate(broker_key!("follower.replication.throttled.rate")) == leader
        && rate(broker_key!("replica.alter.log.dirs.io.max.bytes.per.second"))
            .and_then(|it| it.checked_sub(1))
            == leader
}

/// Returns `None` if the topic validates no schemas. `schema.validation.payload` alone validates the values.
fn schema_rules(configs: TopicConfigs<'_>) -> Option<SchemaRules> {
    let strategy = |key: TopicKey<String>| match configs.get(key) {
        class if class.ends_with("TopicRecordNameStrategy") => SubjectStrategy::TopicRecordName,
        class if class.ends_with("RecordNameStrategy") => SubjectStrategy::RecordName,
        _ => SubjectStrategy::TopicName,
    };
    let checks_payloads = configs.get(topic_key!("schema.validation.payload"));
    let checks_keys = configs.get(topic_key!("confluent.key.schema.validation"));
    let checks_values = configs.get(topic_key!("confluent.value.schema.validation"));
    let key = checks_keys.then(|| strategy(topic_key!("confluent.key.subject.name.strategy")));
    let value = (checks_values || (checks_payloads && !checks_keys))
        .then(|| strategy(topic_key!("confluent.value.subject.name.strategy")));
    key.or(value).map(|_| SchemaRules { key, value, checks_payloads })
}

/// Returns the topic's compression, or `None` if batches keep the producer's compression.
fn compression(configs: TopicConfigs<'_>) -> Option<Compression> {
    let with_level = |codec, key| Compression { codec, level: configs.get(key) };
    Some(match configs.get(topic_key!("compression.type")).as_str() {
        "uncompressed" => Compression::NONE,
        "gzip" => with_level(Codec::Gzip, topic_key!("compression.gzip.level")),
        "snappy" => Compression::of(Codec::Snappy),
        "lz4" => with_level(Codec::Lz4, topic_key!("compression.lz4.level")),
        "zstd" => with_level(Codec::Zstd, topic_key!("compression.zstd.level")),
        _ => return None,
    })
}
