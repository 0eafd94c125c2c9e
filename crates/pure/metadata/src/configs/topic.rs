//! Configs of a topic (resource TOPIC) as of Apache Kafka 4.4, and Ottla's own.
//!
//! Each row has: type, name, default, allowed values, the broker configs that supply its default in order of
//! precedence, `internal` if DescribeConfigs omits it, its support in Ottla, and a description.

use super::broker::PREALLOCATES_AHEAD;
use super::def::{ConfigDef, config_table, hours, minutes, same};

config_table! {
    /// Ottla's own configs, which Apache Kafka does not know.
    pub static OTTLA_TOPIC: scoped;

    String "acks.durability" = "kafka", OneOf(&["kafka", "fsync"]), [same("acks.durability")], Honoured, "When a replica counts a record as written. `kafka`: once it is in the page cache, as in Apache Kafka. `fsync`: once it is synced to disk.";
    Boolean "confluent.key.schema.validation" = "false", Any, [], Honoured, "Whether the leader rejects a record whose key has no schema id that is registered under its subject.";
    String "confluent.key.subject.name.strategy" = "io.confluent.kafka.serializers.subject.TopicNameStrategy", SubjectNameStrategy, [], Honoured, "How validation derives the subject of a key: from the topic, from the record's name, or from both.";
    Boolean "confluent.value.schema.validation" = "false", Any, [], Honoured, "Whether the leader rejects a record whose value has no schema id that is registered under its subject.";
    String "confluent.value.subject.name.strategy" = "io.confluent.kafka.serializers.subject.TopicNameStrategy", SubjectNameStrategy, [], Honoured, "How validation derives the subject of a value: from the topic, from the record's name, or from both.";
    Long "delivery.delay.ms" = "0", Between(0, 2_592_000_000), [], Honoured, "The time from a record's append until consumers get it. It needs `message.timestamp.type=LogAppendTime` on the topic.";
    String "delivery.mode" = "immediate", OneOf(&["immediate", "scheduled"]), [], Honoured, "With `scheduled`, consumers get a record only from its timestamp on.";
    Long "mirror.caught.up.timestamp" = none, AtLeast(0), [] internal, Honoured, "A time at which a compacted mirror topic had all records of its source. The mirror sets it.";
    String "mirror.name" = none, NonEmptyString, [] internal, Honoured, "The mirror to which the topic belongs. `ottla mirrors start` sets it.";
    String "mirror.source.topic.id" = none, Any, [] internal, Honoured, "The id of the topic in the mirror's source. The mirror sets it.";
    String "mirror.state" = none, OneOf(&["LOG_ALIGNMENT", "MIRRORING", "PAUSED", "STOPPING", "STOPPED"]), [] internal, Honoured, "What the mirror does with the topic. Only a `STOPPED` topic accepts writes. `ottla mirrors` changes it.";
    List "mirror.status.aborted" = none, Any, [] internal, Honoured, "The transactions that were aborted when the mirror topic was stopped. Its leaders set it.";
    List "mirror.status.failed" = none, Any, [] internal, Honoured, "The failed partitions of a mirror topic, with their causes. Its leaders set it.";
    Boolean "mirror.status.offsets.pending" = none, Any, [] internal, Honoured, "Whether a group's offset may be outside the log of a stopped mirror topic. The mirror sets it.";
    List "mirror.status.skipped" = none, Any, [] internal, Honoured, "The numbers of offsets that the source deleted before they were mirrored. The leaders set it.";
    List "mirror.status.unknown.configs" = none, Any, [] internal, Honoured, "The configs of a mirror topic whose values in the source are unknown. The mirror sets it.";
    String "mirror.status.writable" = none, Any, [] internal, Honoured, "The partitions of a `STOPPING` mirror topic that accept writes already. The mirror sets it.";
    Boolean "mirror.unclean.leader.election.enable" = "false", Any, [] internal, Honoured, "Whether a mirror topic that has diverged from its source is truncated without an operator.";
    Boolean "remote.replication.enable" = "false", Any, [same("log.remote.replication.enable")], Honoured, "Whether followers in other racks copy the records through the object store. It needs `remote.storage.url`, and treats `acks=1` as `acks=all`.";
    Boolean "schema.validation.payload" = "false", Any, [], Honoured, "Whether validation also decodes each record with its schema.";
}

config_table! {
    /// Kafka's configs, by name.
    pub static TOPIC: scoped;

    List "cleanup.policy" = "delete", ListOf(&["compact", "delete"]), [same("log.cleanup.policy")], Honoured, "What happens to old segments: delete, compact, or both; empty keeps everything.";
    Int "compression.gzip.level" = "-1", GzipLevel, [same("compression.gzip.level")], Honoured, "Level when the broker compresses with gzip; -1 is the codec's default.";
    Int "compression.lz4.level" = "9", Between(1, 17), [same("compression.lz4.level")], Honoured, "Level when the broker compresses with lz4.";
    String "compression.type" = "producer", OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), [same("compression.type")], Honoured, "Codec in which batches are stored; `producer` keeps what the producer chose.";
    Int "compression.zstd.level" = "3", Between(-131_072, 22), [same("compression.zstd.level")], Honoured, "Level when the broker compresses with zstd.";
    Long "delete.retention.ms" = "86400000", AtLeast(0), [same("log.cleaner.delete.retention.ms")], Honoured, "Time tombstones and transaction markers stay in a compacted topic.";
    Boolean "errors.deadletterqueue.group.enable" = "false", Any, [], Honoured, "Whether share groups may use this topic for dead letters.";
    Long "file.delete.delay.ms" = "60000", AtLeast(0), [same("log.segment.delete.delay.ms")], Honoured, "Time between the removal of a segment from the log and from the disk.";
    Long "flush.messages" = "9223372036854775807", AtLeast(1), [same("log.flush.interval.messages")], Honoured, "Messages after which the log is synced to disk.";
    Long "flush.ms" = "9223372036854775807", AtLeast(0), [same("log.flush.interval.ms"), same("log.flush.scheduler.interval.ms")], Honoured, "Time after which the log is synced to disk.";
    List "follower.replication.throttled.replicas" = "", ThrottledReplicas, [], Honoured, "Replicas whose fetching is throttled, as partition:broker, or `*`.";
    Int "index.interval.bytes" = "4096", AtLeast(0), [same("log.index.interval.bytes")], Honoured, "Bytes of log per entry of the offset index.";
    Int "internal.segment.bytes" = none, Any, [] internal, Honoured, "Segment size without lower bound, for tests.";
    List "leader.replication.throttled.replicas" = "", ThrottledReplicas, [], Honoured, "Leaders whose sending to followers is throttled, as partition:broker, or `*`.";
    Long "local.retention.bytes" = "-2", AtLeast(-2), [same("log.local.retention.bytes")], Honoured, "Bytes of a tiered partition kept locally; -2 is `retention.bytes`.";
    Long "local.retention.ms" = "-2", AtLeast(-2), [same("log.local.retention.ms")], Honoured, "Time that data of a tiered partition is kept locally; -2 is `retention.ms`.";
    Long "max.compaction.lag.ms" = "9223372036854775807", AtLeast(1), [same("log.cleaner.max.compaction.lag.ms")], Honoured, "Longest time a record may stay uncompacted.";
    Int "max.decompressed.message.bytes" = "2147483639", Between(1, 2_147_483_639), [same("max.decompressed.message.bytes")], Honoured, "Largest size of a batch after decompression.";
    Int "max.message.bytes" = "1048588", AtLeast(0), [same("message.max.bytes")], Honoured, "Largest record batch that may be appended, after compression.";
    Long "message.timestamp.after.max.ms" = "3600000", AtLeast(0), [same("log.message.timestamp.after.max.ms")], Honoured, "How far in the future a record's timestamp may be.";
    Long "message.timestamp.before.max.ms" = "9223372036854775807", AtLeast(0), [same("log.message.timestamp.before.max.ms")], Honoured, "How far in the past a record's timestamp may be.";
    String "message.timestamp.type" = "CreateTime", OneOf(&["CreateTime", "LogAppendTime"]), [same("log.message.timestamp.type")], Honoured, "Whether a record's time is its producer's or that of its append.";
    Double "min.cleanable.dirty.ratio" = "0.5", Ratio(0.0, 1.0), [same("log.cleaner.min.cleanable.ratio")], Honoured, "Share of the log that must be uncompacted before it is compacted.";
    Long "min.compaction.lag.ms" = "0", AtLeast(0), [same("log.cleaner.min.compaction.lag.ms")], Honoured, "Shortest time a record stays uncompacted.";
    Int "min.insync.replicas" = "1", AtLeast(1), [same("min.insync.replicas")], Honoured, "In-sync replicas that must hold a batch before acks=all is acknowledged.";
    Boolean "preallocate" = "false", Any, [same("log.preallocate")], PREALLOCATES_AHEAD, "Whether segment files are allocated in full when created.";
    Long "remote.copy.lag.bytes" = "-1", AtLeast(-1), [same("log.remote.copy.lag.bytes")], Honoured, "Distance in bytes from the end of the log at which closed segments are tiered.";
    Long "remote.copy.lag.ms" = "0", AtLeast(-1), [same("log.remote.copy.lag.ms")], Honoured, "Age at which closed segments are tiered.";
    Boolean "remote.log.copy.disable" = "false", Any, [], Honoured, "Whether copying to remote storage is stopped while reading goes on.";
    Boolean "remote.log.delete.on.disable" = "false", Any, [], Honoured, "Whether remote data is deleted when tiered storage is turned off.";
    Boolean "remote.storage.enable" = "false", Any, [], Honoured, "Whether the topic uses tiered storage.";
    Long "retention.bytes" = "-1", Any, [same("log.retention.bytes")], Honoured, "Size of a partition above which its oldest segments are deleted; -1 is unlimited.";
    Long "retention.ms" = "604800000", AtLeast(-1), [same("log.retention.ms"), minutes("log.retention.minutes"), hours("log.retention.hours")], Honoured, "Age at which segments are deleted; -1 is unlimited.";
    Int "segment.bytes" = "1073741824", AtLeast(1_048_576), [same("log.segment.bytes")], Honoured, "Largest segment file.";
    Int "segment.index.bytes" = "10485760", AtLeast(4), [same("log.index.size.max.bytes")], Honoured, "Largest offset index; the segment rolls when it is full.";
    Long "segment.jitter.ms" = "0", AtLeast(0), [same("log.roll.jitter.ms"), hours("log.roll.jitter.hours")], Honoured, "Random part of the time at which segments roll.";
    Long "segment.ms" = "604800000", AtLeast(1), [same("log.roll.ms"), hours("log.roll.hours")], Honoured, "Age at which the active segment rolls.";
    Boolean "unclean.leader.election.enable" = "false", Any, [same("unclean.leader.election.enable")], Honoured, "Whether a replica that may lack data can become leader when no other can.";
}
