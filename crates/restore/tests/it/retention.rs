//! What the defaults of a new broker would do to the restored records.

use ottla_backup::{Heartbeat, SchemaLog, Series, Version};
use ottla_model::ConfigResourceType::{Broker, Topic};
use ottla_model::{Millis, NodeId, Offset};
use ottla_protocol::records::metadata::MetadataRecord;
use ottla_record::Record;
use ottla_restore::{Contents, Plan, RetentionReview};

use crate::bucket::{Bucket, CLUSTER, config, topic, topic_id};

const FOREVER: &str = "cleanup.policy=delete retention.ms=-1 retention.bytes=-1";
const NOW: Millis = Millis(1_000);

/// Returns a backup with these defaults, in which `orders` has three segments of 7 bytes, aged 990, 980 and 970 ms.
fn bucket(defaults: Option<&str>, more: impl IntoIterator<Item = MetadataRecord>) -> Bucket {
    let bucket = Bucket::new([]);
    bucket.put_image_with(CLUSTER, Version(2, 0), defaults, more);
    for start in [0, 10, 20] {
        bucket.segment(("orders", 0), start..start + 10, &[]);
    }
    bucket
}

/// Reviews broker 1, whose file has these lines, separated by spaces.
async fn review(bucket: &Bucket, file: &str) -> RetentionReview {
    let contents = Contents::read(&bucket.source(None).await.unwrap(), &|_| true).await.unwrap();
    let plan = Plan::new(&contents, &[NodeId(1)]).unwrap();
    let file = file.split_whitespace().filter_map(|line| line.split_once('=')).collect();
    RetentionReview::new(&contents, &plan, NodeId(1), file, NOW)
}

#[track_caller]
fn assert_conflict(review: &RetentionReview, words: &str, remedies: &[&str]) {
    assert!(matches!(&review.conflicts[..], [only] if only.contains(words)), "{review:?}");
    assert_eq!(Vec::from_iter(&review.remedies), remedies);
}

#[track_caller]
fn assert_only_warns(review: &RetentionReview, words: &[&str]) {
    assert!(review.conflicts.is_empty() && review.warnings.len() == words.len(), "{review:?}");
    assert!(review.warnings.iter().zip(words).all(|(warning, words)| warning.contains(words)), "{review:?}");
}

#[tokio::test]
async fn each_stricter_default_is_a_conflict_that_its_remedy_ends() {
    let keeps_all = "cleanup.policy= retention.ms=975 retention.bytes=-1";
    for (old, file, words, remedy) in [
        (
            FOREVER,
            "",
            "retention.ms=604800000 instead of retention.ms=-1, which deletes nothing yet",
            "log.retention.ms=-1",
        ),
        (FOREVER, "log.retention.ms=975", "deletes 2 of its 3 segments (14 bytes)", "log.retention.ms=-1"),
        (
            FOREVER,
            "log.retention.ms=-1 log.retention.bytes=14",
            "deletes 1 of its 3",
            "log.retention.bytes=-1",
        ),
        (
            FOREVER,
            "log.retention.ms=-1 log.cleanup.policy=compact",
            "makes its tiered records unreadable",
            "log.cleanup.policy=delete",
        ),
        (
            "retention.ms=7200000",
            "log.retention.hours=1",
            "orders inherits retention.ms=3600000",
            "log.retention.ms=7200000",
        ),
        (keeps_all, "log.retention.ms=975", "deletes 2 of its 3", "log.cleanup.policy="),
    ] {
        let bucket = bucket(Some(old), []);
        assert_conflict(&review(&bucket, file).await, words, &[remedy]);
        let kept = file.split(' ').filter(|line| line.split('=').next() != remedy.split('=').next());
        let repaired = review(&bucket, &kept.chain([remedy]).collect::<Vec<_>>().join(" ")).await;
        assert_only_warns(&repaired, &[]);
    }
}

#[tokio::test]
async fn default_is_a_conflict_if_a_leader_has_kept_segments_far_past_it() {
    let bucket = bucket(Some("retention.ms=985"), []);
    bucket.beat(CLUSTER, Heartbeat::STOPPED, 3_601_000);
    let words =
        "deletes 1 of its 3 segments (7 bytes) from the store that the old cluster had kept for longer";
    assert_conflict(&review(&bucket, "log.retention.ms=985").await, words, &["log.retention.ms=-1"]);
}

#[tokio::test]
async fn unchanged_retention_only_warns_of_what_it_deletes() {
    let deletes = "the retention of topic orders deletes 1 of its 3 segments (7 bytes) from the store";
    let inherited = bucket(Some("retention.ms=985"), []);
    assert_only_warns(&review(&inherited, "log.retention.ms=985").await, &[deletes]);
    assert_only_warns(&review(&inherited, "log.retention.ms=990").await, &[]);
    for defaults in [Some(FOREVER), None] {
        let own = bucket(defaults, [config(Topic, "orders", "retention.ms", "985")]);
        assert_only_warns(&review(&own, "log.retention.ms=1").await, &[deletes]);
    }
    let dynamic = bucket(None, [config(Broker, "", "log.retention.ms", "985")]);
    assert_only_warns(&review(&dynamic, "log.retention.ms=1").await, &[deletes]);
}

#[tokio::test]
async fn stricter_dynamic_config_of_one_broker_has_no_remedy_in_the_file() {
    let bucket = bucket(Some(FOREVER), [config(Broker, "1", "log.retention.ms", "5")]);
    assert_conflict(&review(&bucket, "log.retention.ms=-1").await, "from a restored dynamic config", &[]);
}

#[tokio::test]
async fn backup_without_defaults_has_a_conflict_only_if_a_default_loses_records_now() {
    let bucket = bucket(None, []);
    assert_only_warns(&review(&bucket, "log.retention.ms=-1").await, &[]);
    assert_only_warns(&review(&bucket, "").await, &["retention.ms=604800000. The backup does not have"]);
    assert_conflict(&review(&bucket, "log.retention.ms=985").await, "deletes 1 of", &["log.retention.ms=-1"]);
    let by_size = review(&bucket, "log.retention.ms=-1 log.retention.bytes=7").await;
    assert_conflict(&by_size, "deletes 2 of", &["log.retention.bytes=-1"]);
    let compacted = review(&bucket, "log.cleanup.policy=compact").await;
    assert_conflict(&compacted, "unreadable", &["log.cleanup.policy=delete"]);
}

#[tokio::test]
async fn schemas_that_inherited_compaction_conflict_with_a_default_that_deletes_them() {
    let bucket = Bucket::new([]);
    bucket.put_image_with(
        CLUSTER,
        Version(2, 0),
        Some("cleanup.policy=compact retention.ms=5"),
        topic("_schemas"),
    );
    let mut log = SchemaLog::new(Offset(1));
    log.records.push(Record { key: Some("key".into()), ..Record::default() });
    bucket.put(CLUSTER, Series::Schemas(topic_id("_schemas")), Version(1, 1), &log);
    let words =
        "_schemas inherits cleanup.policy=delete instead of cleanup.policy=compact, which deletes all";
    assert_conflict(&review(&bucket, "log.retention.ms=5").await, words, &["log.cleanup.policy=compact"]);
    assert_only_warns(&review(&bucket, "log.cleanup.policy=compact").await, &[]);
}
