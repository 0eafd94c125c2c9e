//! The configs of the nodes and the topics that follow from a plan. The seed chooses the sizes, often extreme ones.

use super::plan::{Part, Plan};
use crate::cluster::history::Policy;
use crate::cluster::layout::{Layout, Scrub, Workload};
use crate::cluster::topics::{
    RETENTION_BYTES, SHARE_STATE_PARTITIONS, STATE_PARTITIONS, TIER_METADATA_PARTITIONS,
};
use crate::random::Random;

const OVERLAP_ERROR_BYTES: i64 = 500;

/// The session timeout and the rebalance timeout of every member.
pub const TIMEOUT_MS: i32 = 2_000;
pub const HEARTBEAT_INTERVAL_MS: i64 = 300;
pub const LOCK_MS: i64 = 1_000;
pub const DELIVERY_LIMIT: i16 = 3;
pub const RETENTION_MS: i64 = 5_000;
pub const DELAY_MS: i64 = 300;
pub const PRODUCER_EXPIRY_MS: i64 = 3_000;
/// The least that `offsets.retention.minutes` allows.
pub const OFFSET_EXPIRY_MS: i64 = 60_000;
pub const POWER_FAILURES: [Part; 3] = [Part::PowerFailure, Part::PowerFailureOfAll, Part::Remount];

/// Returns the initial and the final `transaction.version`.
pub fn transaction_versions(plan: &Plan) -> (i16, i16) {
    [(0, 2), (2, 2), (1, 1), (2, 2), (1, 2), (2, 2), (0, 0)][(plan.seed % 7) as usize]
}

pub fn layout(plan: &Plan) -> Layout {
    let mut random = Random::new(!plan.seed);
    let first_controller = if plan.has_combined_nodes { 1 } else { plan.brokers + 1 };
    let (version, _) = transaction_versions(plan);
    let has_metadata_dir = random.chance(500) && plan.has_two_dirs || plan.has_combined_nodes;
    Layout {
        brokers: 1..=plan.brokers,
        controllers: first_controller..=first_controller + plan.controllers - 1,
        release: None,
        static_voters: random.chance(300),
        log_dirs: if plan.has_two_dirs { &["/data", "/data2"] } else { &["/data"] },
        synced: false,
        sync_ms_max: random.pick(&[0, 0, 3, 40]),
        sync_seed: random.number(),
        sent_arrives: random.chance(500),
        replaces_controllers: false,
        scrub: if plan.has(Part::ConstantScrub) { Scrub::Constant } else { Scrub::Default },
        properties: [
            of_replication(plan),
            of_sizes(&mut random),
            of_coordinators(),
            of_features(plan),
            if has_metadata_dir { "metadata.log.dir=/metadata\n" } else { "" }.to_owned(),
        ]
        .concat(),
        features: vec![(ottla_metadata::features::TRANSACTION_VERSION.to_owned(), version)],
        workload: Workload::Combined,
    }
}

/// Returns `min.insync.replicas` of the internal topics.
pub fn internal_min_isr(plan: &Plan) -> i32 {
    if plan.internal_replicas < 3 { 1 } else { 2 }
}

fn of_replication(plan: &Plan) -> String {
    let (replicas, min_isr) = (plan.internal_replicas, internal_min_isr(plan));
    let topics =
        ["transaction.state.log", "share.coordinator.state.topic", "rlmm.config.remote.log.metadata.topic"];
    format!(
        "default.replication.factor={}\nmin.insync.replicas={min_isr}\noffsets.topic.replication.factor={replicas}\n\
         controller.quorum.fetch.timeout.ms=1000\nunclean.leader.election.interval.ms=500\n\
         log.retention.check.interval.ms=500\nlog.message.timestamp.after.max.ms=86400000\n{}",
        plan.replication_factor,
        topics.map(|it| format!("{it}.replication.factor={replicas}\n{it}.min.isr={min_isr}\n")).concat()
    )
}

fn of_sizes(random: &mut Random) -> String {
    // An empty value leaves the config as it is.
    let choices: [(&str, &[&str]); 13] = [
        ("log.roll.ms", &["", "", "400", "5000"]),
        ("log.index.interval.bytes", &["", "1", "300"]),
        ("log.segment.delete.delay.ms", &["0", "500", "500", ""]),
        ("log.flush.interval.ms", &["", "500"]),
        ("log.flush.offset.checkpoint.interval.ms", &["", "1000", "1000"]),
        ("replica.high.watermark.checkpoint.interval.ms", &["", "1000", "1"]),
        ("log.cleaner.backoff.ms", &["", "200"]),
        ("replica.fetch.max.bytes", &["", "", "1000"]),
        ("replica.fetch.wait.max.ms", &["", "", "50"]),
        ("num.replica.fetchers", &["", "", "2"]),
        ("max.incremental.fetch.session.cache.slots", &["", "", "1"]),
        ("follower.fetch.last.tiered.offset.enable", &["", "true"]),
        ("log.flush.backlog.bytes", &["", "", "2000"]),
    ];
    let chosen = choices.map(|(name, values)| (name, random.pick(values)));
    chosen
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| format!("{name}={value}\n"))
        .collect()
}

fn of_coordinators() -> String {
    let timers = ["consumer", "share"].map(|kind| {
        format!(
            "group.{kind}.session.timeout.ms={TIMEOUT_MS}\ngroup.{kind}.min.session.timeout.ms={TIMEOUT_MS}\n\
             group.{kind}.heartbeat.interval.ms={HEARTBEAT_INTERVAL_MS}\ngroup.{kind}.min.heartbeat.interval.ms=1\n\
             group.{kind}.assignment.interval.ms={HEARTBEAT_INTERVAL_MS}\n"
        )
    });
    format!(
        "{}group.min.session.timeout.ms={TIMEOUT_MS}\n\
         group.share.record.lock.duration.ms={LOCK_MS}\ngroup.share.min.record.lock.duration.ms={LOCK_MS}\n\
         group.share.delivery.count.limit={DELIVERY_LIMIT}\ngroup.share.partition.max.record.locks=100\n\
         group.share.initialize.retry.interval.ms=3000\n\
         share.coordinator.state.topic.num.partitions={SHARE_STATE_PARTITIONS}\n\
         share.coordinator.snapshot.update.records.per.snapshot=20\n\
         share.coordinator.cold.partition.snapshot.interval.ms=2000\n\
         share.coordinator.state.topic.prune.interval.ms=2000\n\
         transaction.state.log.num.partitions={STATE_PARTITIONS}\n\
         transaction.abort.timed.out.transaction.cleanup.interval.ms=500\n",
        timers.concat()
    )
}

fn of_features(plan: &Plan) -> String {
    // The cache's size also limits the concurrent copies, so it must not depend on the machine.
    let tier = format!(
        "remote.log.storage.system.enable=true\nremote.storage.cache.bytes=67108864\n\
         remote.log.manager.task.interval.ms=400\n\
         rlmm.config.remote.log.metadata.topic.num.partitions={TIER_METADATA_PARTITIONS}\n"
    );
    // An object holds a few batches, so that some intervals fill several.
    let remote_replication = "remote.replication.interval.ms=50\nremote.replication.timeout.ms=600\n\
        remote.replication.object.min.bytes=1\nremote.replication.object.max.bytes=600\n\
        remote.replication.object.retention.ms=2000\n";
    let expiry = format!(
        "producer.id.expiration.ms={PRODUCER_EXPIRY_MS}\nproducer.id.expiration.check.interval.ms=500\n\
         transactional.id.expiration.ms=6000\ntransaction.remove.expired.transaction.cleanup.interval.ms=1000\n\
         offsets.retention.minutes=1\noffsets.retention.check.interval.ms=500\n"
    );
    // Damage in the page cache is found only by a fetch that verifies it. It strikes only below the checkpoints.
    let damage = "log.fetch.verify.age.ms=0\nreplica.high.watermark.checkpoint.interval.ms=1000\n";
    let lines: [(&[Part], &str); 8] = [
        (&[Part::Tier, Part::RemoteReplication], "remote.storage.url=file:///replaced\n"),
        (&[Part::Tier], &tier),
        (&[Part::RemoteReplication], remote_replication),
        (&[Part::Backup], "remote.backup.interval.ms=1000\n"),
        (&[Part::Expiry], &expiry),
        (&[Part::NodeFsync], "acks.durability=fsync\n"),
        (&[Part::FetchSessions], "fetch.coalesce.ms=5\n"),
        (&[Part::Damage, Part::SharedDamage], damage),
    ];
    lines.into_iter().filter(|(parts, _)| plan.has_any(parts)).map(|(_, lines)| lines).collect()
}

/// Returns the configs of a topic that has the features of `like`, and the policy that follows from them.
pub fn of_topic(plan: &Plan, like: &str) -> (Vec<(&'static str, String)>, Policy) {
    let has = |feature| plan.topics[like].contains(&feature);
    let policy = Policy {
        is_compacted: has(Part::Compaction),
        retention_ms: has(Part::TimeRetention).then_some(RETENTION_MS),
        // The tier estimates from the offsets how many bytes the segments of two leaders have in common.
        retention_bytes: has(Part::SizeRetention)
            .then_some(RETENTION_BYTES - if has(Part::Tier) { OVERLAP_ERROR_BYTES } else { 0 }),
    };
    let deletes = policy.retention_ms.or(policy.retention_bytes).is_some() || plan.has(Part::DeleteRecords);
    let segment_bytes = Random::new(plan.seed ^ like.len() as u64).pick(&[700, 2_000, 2_000, 10_000]);
    let configs = [
        (true, "min.insync.replicas", plan.min_isr.to_string()),
        (true, "internal.segment.bytes", segment_bytes.to_string()),
        (true, "retention.ms", policy.retention_ms.unwrap_or(-1).to_string()),
        (true, "retention.bytes", policy.retention_bytes.map_or(-1, |_| RETENTION_BYTES).to_string()),
        (
            policy.is_compacted,
            "cleanup.policy",
            if deletes { "compact,delete" } else { "compact" }.to_owned(),
        ),
        (policy.is_compacted && plan.has(Part::ShortTombstones), "delete.retention.ms", "300".to_owned()),
        (has(Part::Tier), "remote.storage.enable", "true".to_owned()),
        (
            has(Part::Tier),
            "local.retention.ms",
            if has(Part::SizeRetention) { "3000" } else { "1000" }.to_owned(),
        ),
        (
            has(Part::Tier) && has(Part::SizeRetention),
            "local.retention.bytes",
            (RETENTION_BYTES / 2).to_string(),
        ),
        (has(Part::RemoteReplication), "remote.replication.enable", "true".to_owned()),
        (has(Part::Fsync), "acks.durability", "fsync".to_owned()),
        (has(Part::Delay), "delivery.delay.ms", DELAY_MS.to_string()),
        (has(Part::Delay), "message.timestamp.type", "LogAppendTime".to_owned()),
        (has(Part::UncleanConfig), "unclean.leader.election.enable", "true".to_owned()),
    ];
    (configs.into_iter().filter(|it| it.0).map(|(_, name, value)| (name, value)).collect(), policy)
}
