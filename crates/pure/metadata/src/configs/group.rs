//! Configs of a group (resource GROUP) as of Apache Kafka 4.4, and Ottla's own; rows as in `topic`.

use super::broker::TAGS_ONLY_CHECKED;
use super::def::{ConfigDef, config_table, same};

config_table! {
    /// Ottla's own configs, which Apache Kafka does not know.
    pub static OTTLA_GROUP: scoped;

    List "paused.partitions" = "", List, [], Honoured, "The partitions that the group does not consume: *, TOPIC or TOPIC:PARTITION, each with an optional @END in milliseconds since 1970.";
    String "share.delivery.order" = "none", OneOf(&["none", "key"]), [], Honoured, "With key, a share group gets a record only when all earlier ones with its key are complete.";
    Long "share.redelivery.backoff.max.ms" = "900000", Between(0, 43_200_000), [same("group.share.redelivery.backoff.max.ms")], Honoured, "The longest pause between two deliveries of a record.";
    Long "share.redelivery.backoff.ms" = "0", Between(0, 43_200_000), [same("group.share.redelivery.backoff.ms")], Honoured, "The pause after a record's first failed delivery in a share group; 0 delivers it again at once.";
    Double "share.redelivery.backoff.multiplier" = "2.0", Factor(10.0), [same("group.share.redelivery.backoff.multiplier")], Honoured, "The factor by which each further failed delivery lengthens the pause.";
}

config_table! {
    /// Kafka's configs, by name.
    pub static GROUP: scoped;

    Int "consumer.assignment.interval.ms" = "1000", AtLeast(0), [same("group.consumer.assignment.interval.ms")], Honoured, "Least time between two assignments.";
    Boolean "consumer.assignor.offload.enable" = "true", Any, [same("group.consumer.assignor.offload.enable")] internal, JvmTuning, "Whether assignments are computed off the coordinator's thread.";
    Int "consumer.heartbeat.interval.ms" = "5000", AtLeast(1), [same("group.consumer.heartbeat.interval.ms")], Honoured, "Heartbeat interval sent to members.";
    Int "consumer.session.timeout.ms" = "45000", AtLeast(1), [same("group.consumer.session.timeout.ms")], Honoured, "Time without a heartbeat after which a member leaves the group.";
    Boolean "errors.deadletterqueue.copy.record.enable" = "false", Any, [], Honoured, "Whether dead letters carry the original record.";
    String "errors.deadletterqueue.topic.name" = "", Any, [], Honoured, "Topic for records the share group gives up; empty turns it off.";
    Int "share.assignment.interval.ms" = "1000", AtLeast(0), [same("group.share.assignment.interval.ms")], Honoured, "Least time between two assignments.";
    Boolean "share.assignor.offload.enable" = "true", Any, [same("group.share.assignor.offload.enable")] internal, JvmTuning, "Whether assignments are computed off the coordinator's thread.";
    String "share.auto.offset.reset" = "latest", ShareOffsetReset, [], Honoured, "Where a new share group starts: earliest, latest or by_duration:<ISO-8601 duration>.";
    Int "share.delivery.count.limit" = "5", AtLeast(2), [same("group.share.delivery.count.limit")], Honoured, "Deliveries of a record before it is given up.";
    Int "share.heartbeat.interval.ms" = "5000", AtLeast(1), [same("group.share.heartbeat.interval.ms")], Honoured, "Heartbeat interval sent to members.";
    String "share.isolation.level" = "read_uncommitted", OneOf(&["read_committed", "read_uncommitted"]), [], Honoured, "Whether records of open or aborted transactions are delivered.";
    Int "share.partition.max.record.locks" = "2000", AtLeast(100), [same("group.share.partition.max.record.locks")], Honoured, "Most records of a partition acquired by the group.";
    Int "share.record.lock.duration.ms" = "30000", AtLeast(1000), [same("group.share.record.lock.duration.ms")], Honoured, "Time a member has to acknowledge a record.";
    Boolean "share.renew.acknowledge.enable" = "true", Any, [], Honoured, "Whether members may renew their hold on a record.";
    Int "share.session.timeout.ms" = "45000", AtLeast(1), [same("group.share.session.timeout.ms")], Honoured, "Time without a heartbeat after which a member leaves the group.";
    Long "streams.acceptable.recovery.lag" = "10000", AtLeast(0), [same("group.streams.acceptable.recovery.lag")] internal, Honoured, "Most records a task may lag and still count as caught up.";
    Int "streams.assignment.interval.ms" = "1000", AtLeast(0), [same("group.streams.assignment.interval.ms")], Honoured, "Least time between two assignments.";
    String "streams.assignor.name" = none, Any, [same("group.streams.assignors")], Ignored, "Assignor of the group; the broker's default when unset.";
    Boolean "streams.assignor.offload.enable" = "true", Any, [same("group.streams.assignor.offload.enable")] internal, JvmTuning, "Whether assignments are computed off the coordinator's thread.";
    Int "streams.heartbeat.interval.ms" = "5000", AtLeast(1), [same("group.streams.heartbeat.interval.ms")], Honoured, "Heartbeat interval sent to members.";
    Int "streams.initial.rebalance.delay.ms" = "3000", AtLeast(0), [same("group.streams.initial.rebalance.delay.ms")], Honoured, "Time to wait for more members before the first assignment.";
    Int "streams.num.standby.replicas" = "0", AtLeast(0), [same("group.streams.num.standby.replicas")], Honoured, "Standby copies of each stateful task.";
    Int "streams.num.warmup.replicas" = "2", AtLeast(0), [same("group.streams.num.warmup.replicas")] internal, Ignored, "Extra copies of tasks that may warm up at one time.";
    List "streams.rack.aware.assignment.tags" = "", List, [same("group.streams.rack.aware.assignment.tags")], TAGS_ONLY_CHECKED, "Client tags over which standby tasks are spread.";
    Int "streams.session.timeout.ms" = "45000", AtLeast(1), [same("group.streams.session.timeout.ms")], Honoured, "Time without a heartbeat after which a member leaves the group.";
    Int "streams.task.offset.interval.ms" = "60000", AtLeast(1), [same("group.streams.task.offset.interval.ms")] internal, Honoured, "Interval at which members report the offsets of their tasks.";
}
