//! Resolves a topic's configs for the log and for produce validation. A topic override takes precedence over the
//! broker's config, which takes precedence over the default.

use std::sync::Arc;

use ottla_commit_log::{LogConfig, Tiering};
use ottla_metadata::MetadataImage;
use ottla_metadata::configs::{ConfigValue, Layers};
use ottla_metadata::mirrors::TopicMirror;
use ottla_model::NodeId;
use ottla_record::validate::{ProduceRules, SchemaRules, SubjectStrategy};
use ottla_record::{Codec, Compression, TimestampType};
use ottla_tier::METADATA_TOPIC;

use super::append::Durability;
use crate::broker::internal_topics::is_internal;

/// The resolved topic configs that a partition uses.
#[derive(Clone, Debug)]
pub struct TopicSettings {
    pub log: LogConfig,
    pub rules: ProduceRules,
    pub durability: Durability,
    /// `min.insync.replicas`
    pub min_insync_replicas: usize,
    /// Whether the topic is tiered, and therefore not compacted although its `cleanup.policy` says so.
    pub skips_compaction: bool,
    /// `remote.replication.enable`
    pub is_replicated_remotely: bool,
    /// `leader.replication.throttled.replicas`
    pub throttled_leaders: ThrottledReplicas,
    /// `follower.replication.throttled.replicas`
    pub throttled_followers: ThrottledReplicas,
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
    pub fn contains(&self, partition: i32, broker: NodeId) -> bool {
        let named = |entry: &String| {
            let ids = entry.split_once(':').map(|(index, id)| (index.trim().parse(), id.trim().parse()));
            entry == "*" || ids == Some((Ok(partition), Ok(broker.0)))
        };
        self.0.iter().any(named)
    }
}

impl TopicSettings {
    /// Resolves a topic's overrides in `image` against the broker's configs.
    pub fn resolve(layers: &Layers, image: &MetadataImage, topic: &str) -> Self {
        let overrides = image.configs.topic(topic);
        let value = |name: &str| layers.topic(&overrides, name);
        let flag = |name: &str| value(name).and_then(|value| value.as_bool()).unwrap_or_default();
        let long = |name: &str| value(name).and_then(|value| value.as_i64()).unwrap_or_default();
        let text = |name: &str| match value(name) {
            Some(ConfigValue::String(text)) => text,
            _ => String::new(),
        };
        let list = |name: &str| match value(name) {
            Some(ConfigValue::List(entries)) => entries,
            _ => Vec::new(),
        };
        let policies = list("cleanup.policy");
        let has_policy = |policy: &str| policies.iter().any(|known| known == policy);
        let broker_long = |name: &str| layers.broker(name).and_then(|value| value.as_i64());
        let default = LogConfig::default();
        let may_be_tiered = !is_internal(topic) && topic != METADATA_TOPIC;
        let tiering = (flag("remote.storage.enable") && may_be_tiered).then(|| {
            let has_store =
                layers.broker("remote.log.storage.system.enable").and_then(|it| it.as_bool()) == Some(true);
            // -2 stands for the total retention.
            let local =
                |local, total| Some(long(local)).filter(|it| *it != -2).unwrap_or_else(|| long(total));
            match (has_store, flag("remote.log.copy.disable")) {
                (true, false) => Tiering::Copying {
                    local_retention_ms: local("local.retention.ms", "retention.ms"),
                    local_retention_bytes: local("local.retention.bytes", "retention.bytes"),
                },
                (true, true) => Tiering::Copying { local_retention_ms: -1, local_retention_bytes: -1 },
                (false, _) => Tiering::ReadOnly,
            }
        });
        // Compaction would give up a tier, and both it and retention would lose the tier's metadata. The controller
        // rejects such configs, but not a broker's file or Apache Kafka.
        let is_tier_metadata = topic == METADATA_TOPIC;
        let is_compacted = has_policy("compact") && tiering.is_none() && !is_tier_metadata;
        let mirror = TopicMirror::of(&overrides).map(Arc::new);
        // A mirror topic deletes its records when its source does.
        let is_mirrored = mirror.as_ref().is_some_and(|it| it.state.is_read_only());
        let retention = |name: &str| if is_mirrored || is_tier_metadata { -1 } else { long(name) };
        let log = LogConfig {
            // `internal.segment.bytes` is Kafka's config for tests. It has no lower bound.
            segment_bytes: match long("internal.segment.bytes") {
                0 => long("segment.bytes") as u32,
                bytes => bytes as u32,
            },
            segment_ms: long("segment.ms"),
            segment_jitter_ms: long("segment.jitter.ms"),
            segment_index_bytes: long("segment.index.bytes") as u32,
            index_interval_bytes: long("index.interval.bytes") as u32,
            retention_bytes: retention("retention.bytes"),
            retention_ms: retention("retention.ms"),
            cleanup_delete: has_policy("delete"),
            cleanup_compact: is_compacted,
            delete_retention_ms: long("delete.retention.ms"),
            min_compaction_lag_ms: long("min.compaction.lag.ms"),
            max_compaction_lag_ms: long("max.compaction.lag.ms"),
            min_cleanable_dirty_ratio: value("min.cleanable.dirty.ratio")
                .and_then(|value| value.as_f64())
                .unwrap_or(default.min_cleanable_dirty_ratio),
            file_delete_delay_ms: long("file.delete.delay.ms"),
            flush_messages: long("flush.messages"),
            flush_ms: long("flush.ms"),
            max_message_bytes: long("max.message.bytes") as u32,
            preallocate: flag("preallocate"),
            producer_id_expiration_ms: broker_long("producer.id.expiration.ms")
                .unwrap_or(default.producer_id_expiration_ms),
            transaction_verification: layers
                .broker("transaction.partition.verification.enable")
                .and_then(|value| value.as_bool())
                .unwrap_or(default.transaction_verification),
            tiering,
        };
        // The topics of brokers and of the registry have no schemas, and must not wait for an object store.
        let is_exempt = || {
            let registry = layers.broker("schema.registry.topic");
            is_internal(topic)
                || topic == METADATA_TOPIC
                || registry.as_ref().and_then(|it| it.as_str()) == Some(topic)
        };
        let rules = ProduceRules {
            max_message_bytes: log.max_message_bytes as usize,
            timestamp_type: match text("message.timestamp.type").as_str() {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            before_max_ms: long("message.timestamp.before.max.ms"),
            after_max_ms: long("message.timestamp.after.max.ms"),
            compacted: log.cleanup_compact,
            compression: compression(&text("compression.type"), |name| long(name) as i32),
            max_decompressed_record_bytes: long("max.decompressed.message.bytes") as usize,
            schemas: schema_rules(flag, text).filter(|_| !is_exempt()),
            ..ProduceRules::default()
        };
        let durability = match text("acks.durability").as_str() {
            "fsync" => Durability::Fsync,
            // Kafka ends each append with the sync in this case, so the leader cannot lose a committed record.
            _ if log.flush_messages == 1 => Durability::Fsync,
            _ => Durability::PageCache,
        };
        Self {
            log,
            rules,
            durability,
            min_insync_replicas: long("min.insync.replicas").max(1) as usize,
            skips_compaction: has_policy("compact") && tiering.is_some(),
            is_replicated_remotely: flag("remote.replication.enable") && !is_exempt(),
            throttled_leaders: ThrottledReplicas(list("leader.replication.throttled.replicas")),
            throttled_followers: ThrottledReplicas(list("follower.replication.throttled.replicas")),
            mirror,
        }
    }
}

/// Returns `None` if the topic validates no schemas. `schema.validation.payload` alone validates the values.
fn schema_rules(flag: impl Fn(&str) -> bool, text: impl Fn(&str) -> String) -> Option<SchemaRules> {
    let strategy = |name: &str| match text(name) {
        class if class.ends_with("TopicRecordNameStrategy") => SubjectStrategy::TopicRecordName,
        class if class.ends_with("RecordNameStrategy") => SubjectStrategy::RecordName,
        _ => SubjectStrategy::TopicName,
    };
    let checks_payloads = flag("schema.validation.payload");
    let key =
        flag("confluent.key.schema.validation").then(|| strategy("confluent.key.subject.name.strategy"));
    let value = (flag("confluent.value.schema.validation") || (checks_payloads && key.is_none()))
        .then(|| strategy("confluent.value.subject.name.strategy"));
    key.or(value).map(|_| SchemaRules { key, value, checks_payloads })
}

/// Returns the topic's compression, or `None` if batches keep the producer's compression.
fn compression(name: &str, level: impl Fn(&str) -> i32) -> Option<Compression> {
    Some(match name {
        "uncompressed" => Compression::NONE,
        "gzip" => Compression { codec: Codec::Gzip, level: level("compression.gzip.level") },
        "snappy" => Compression::of(Codec::Snappy),
        "lz4" => Compression { codec: Codec::Lz4, level: level("compression.lz4.level") },
        "zstd" => Compression { codec: Codec::Zstd, level: level("compression.zstd.level") },
        _ => return None,
    })
}
