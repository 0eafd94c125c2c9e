//! The plan for what a store contains.

use ottla_backup::{LogStart, LogStarts, SchemaLog, Series, Version};
use ottla_metadata::ConfigResource;
use ottla_model::ConfigResourceType::{Broker, Topic};
use ottla_model::{LeaderEpoch, Millis, NodeId, Offset};
use ottla_restore::Plan;
use ottla_tier::SegmentObject;

use crate::bucket::{Bucket, CLUSTER, EPOCH, config, error_of, partition, topic, topic_id};

#[track_caller]
fn assert_warns(plan: &Plan, words: &str) {
    assert!(plan.warnings.iter().any(|it| it.contains(words)), "{:?}", plan.warnings);
}

#[tokio::test]
async fn epochs_and_producer_ids_exceed_those_in_the_tier() {
    let bucket = Bucket::new([]);
    bucket.segment(("orders", 0), 0..10, &[]);
    bucket.segment(("orders", 0), 10..20, &[(5_000_000, -1), (7, 15), (1 << 41, -1)]);
    let plan = bucket.plan().await;
    let orders = partition(&plan, "orders-0");
    assert_eq!((orders.offsets.clone(), orders.max_timestamp()), (Offset(0)..Offset(20), Some(Millis(20))));
    assert_eq!((orders.aborted_transactions, &orders.replicas[..]), (1, &[NodeId(2), NodeId(1)][..]));
    assert!(plan.image.topics.partition(topic_id("orders"), 0).unwrap().leader_epoch > EPOCH);
    assert!((5_000_001..1 << 40).contains(&plan.image.producer_ids.next_producer_id));
    assert_eq!(plan.warnings, [""; 0]);
}

#[tokio::test]
async fn cluster_id_is_the_same_only_for_the_same_plan() {
    let bucket = Bucket::new([]);
    bucket.segment(("orders", 0), 0..10, &[]);
    let first = bucket.plan().await.cluster_id;
    assert_eq!(bucket.plan_of(&|_| true, &[2, 1, 2]).await.unwrap().cluster_id, first);
    assert_ne!(bucket.plan_of(&|_| true, &[1, 3]).await.unwrap().cluster_id, first);
    assert_ne!(bucket.plan_of(&|name| name == "orders", &[1, 2]).await.unwrap().cluster_id, first);
    bucket.segment(("orders", 0), 10..20, &[]);
    assert_ne!(bucket.plan().await.cluster_id, first);
}

#[tokio::test]
async fn log_stops_before_a_segment_whose_object_is_missing_and_takes_the_producers_there() {
    for object in [SegmentObject::Log, SegmentObject::Indexes] {
        let bucket = Bucket::new([]);
        bucket.segment(("orders", 0), 0..10, &[(7, 5)]);
        let key = bucket.segment(("orders", 0), 10..20, &[]).of(object);
        bucket.segment(("orders", 0), 20..30, &[]);
        bucket.0.remove(&key);
        let plan = bucket.plan().await;
        let orders = partition(&plan, "orders-0");
        assert_eq!((orders.offsets.end, orders.aborted_transactions), (Offset(10), 1));
        assert_warns(&plan, &key);
        assert_warns(
            &plan,
            "orders-0 stops at offset 10, because no segment has the offsets from there to 19",
        );
    }
}

#[tokio::test]
async fn log_start_of_the_latest_leader_wins() {
    let bucket = Bucket::new([]);
    bucket.segment(("orders", 0), 0..10, &[]);
    bucket.segment(("orders", 0), 10..20, &[]);
    for (broker, epoch, offset) in [(1, EPOCH, 12), (2, LeaderEpoch(3), 2)] {
        let starts =
            LogStarts([((topic_id("orders"), 0), LogStart { epoch, offset: Offset(offset) })].into());
        bucket.put(CLUSTER, Series::LogStarts(NodeId(broker)), Version(1, 1), &starts);
    }
    let plan = bucket.plan().await;
    let orders = partition(&plan, "orders-0");
    assert_eq!((orders.offsets.clone(), orders.segments.len()), (Offset(12)..Offset(20), 1));
}

#[tokio::test]
async fn segments_decide_about_topics_that_have_changed_after_the_backup() {
    let disabled = config(Topic, "disabled", "remote.log.delete.on.disable", "true");
    let bucket = Bucket::new([topic("enabled"), topic("disabled")].into_iter().flatten().chain([disabled]));
    for partition in [("orders", 2), ("enabled", 0), ("disabled", 0), ("state", 0), ("deleted", 0)] {
        bucket.segment(partition, 0..10, &[]);
    }
    let plan = bucket.plan().await;
    let names = ["orders-1", "orders-2", "enabled-0", "disabled-0", "state-0"];
    assert_eq!(names.map(|name| partition(&plan, name).offsets.end.0), [0, 10, 10, 0, 0]);
    assert_eq!(&*plan.image.configs.topic("enabled")["remote.storage.enable"], "true");
    assert_eq!(&*plan.image.configs.topic("state")["cleanup.policy"], "compact");
    assert!(plan.image.topics.by_name("deleted").is_none());
    assert_warns(&plan, "1 segments of topic deleted");
}

#[tokio::test]
async fn selection_leaves_out_other_topics_with_their_configs_and_manifests() {
    let bucket = Bucket::new([]);
    bucket.0.insert(&bucket.segment(("orders", 0), 0..10, &[]).of(SegmentObject::Manifest), "damaged");
    let plan = bucket.plan_of(&|name| name == "state", &[9]).await.unwrap();
    let names: Vec<_> = plan.image.topics.iter_by_name("").map(|it| &*it.name).collect();
    assert_eq!(names, ["__consumer_offsets", "state"]);
    assert!(plan.image.configs.topic("orders").is_empty());
    assert_eq!(
        plan.warnings,
        ["lowering the replication factor of 2 partitions to 1, the number of brokers"]
    );
    assert!(error_of(bucket.plan_of(&|_| false, &[9]).await).contains("matches none"));
}

#[tokio::test]
async fn secret_configs_and_those_of_former_machines_and_automation_are_listed_instead_of_restored() {
    let bucket = Bucket::new([
        config(Broker, "", "log.retention.ms", "5"),
        config(Broker, "1", "log.retention.ms", "6"),
        config(Broker, "1", "listener.name.ssl.ssl.key.password", "secret"),
        config(Broker, "1", "listener.name.ssl.ssl.keystore.location", "/old"),
        config(Broker, "2", "log.retention.ms", "7"),
        config(Broker, "", "balancer.retiring.brokers", "1"),
        config(Broker, "", "mirrors.east.bootstrap.servers", "east:9092"),
    ]);
    let plan = bucket.plan_of(&|_| true, &[1]).await.unwrap();
    let withheld: Vec<_> =
        plan.withheld.iter().map(|it| format!("{} {}", it.resource.name, it.name)).collect();
    let expected = [
        " balancer.retiring.brokers",
        " mirrors.east.bootstrap.servers",
        "1 listener.name.ssl.ssl.key.password",
        "1 listener.name.ssl.ssl.keystore.location",
        "2 log.retention.ms",
    ];
    assert_eq!(withheld, expected);
    let count = |name| plan.image.configs.of(&ConfigResource::new(Broker, name)).len();
    // One of the configs of all brokers names the replaced cluster.
    assert_eq!((["", "1", "2"].map(count), plan.configs()), ([2, 1, 0], 4));
}

#[tokio::test]
async fn mirror_topic_is_restored_as_an_ordinary_topic() {
    let configs = [("mirror.name", "east"), ("mirror.state", "MIRRORING"), ("retention.ms", "5")];
    let configs = configs.map(|(name, value)| config(Topic, "copy", name, value));
    let plan = Bucket::new(topic("copy").into_iter().chain(configs)).plan().await;
    assert_eq!(plan.image.configs.topic("copy").keys().map(|it| &**it).collect::<Vec<_>>(), ["retention.ms"]);
    assert_warns(&plan, "topic copy no longer belongs to mirror east");
}

#[tokio::test]
async fn backup_without_the_records_of_the_registry_restores_its_topic_empty_with_a_warning() {
    let bucket = Bucket::new(topic("_schemas"));
    bucket.put(
        CLUSTER,
        Series::Schemas(topic_id("a deleted one")),
        Version(1, 9),
        &SchemaLog::new(Offset(9)),
    );
    let plan = bucket.plan().await;
    assert_eq!((partition(&plan, "_schemas-0").end, plan.schemas), (Offset::ZERO, 0));
    assert_warns(&plan, "the backup has no records of _schemas");
}

#[tokio::test]
async fn damaged_object_is_an_error_that_names_it() {
    let bucket = Bucket::new([]);
    let keys = bucket.segment(("orders", 0), 0..10, &[]);
    let starts = bucket.put(CLUSTER, Series::LogStarts(NodeId(1)), Version(1, 1), &LogStarts::default());
    let image = bucket.put_image(CLUSTER, []);
    for key in [image, starts, keys.of(SegmentObject::Manifest), keys.of(SegmentObject::Indexes)] {
        let mut bytes = bucket.0.object(&key).unwrap().to_vec();
        bytes[5] ^= 1;
        let intact = bucket.0.insert(&key, bytes).unwrap();
        let error = error_of(bucket.plan_of(&|_| true, &[1]).await);
        assert!(error.starts_with(&format!("the object {key} is damaged")), "{error}");
        bucket.0.insert(&key, intact);
    }
}

#[tokio::test]
async fn backup_is_rejected_if_a_topic_name_leads_out_of_the_log_directory() {
    for name in ["../other/orders", "/tmp/orders"] {
        let error = error_of(Bucket::new(topic(name)).plan_of(&|_| true, &[1]).await);
        assert!(
            error.contains(&format!("is damaged: it has a topic with the invalid name {name:?}")),
            "{error}"
        );
    }
}

#[tokio::test]
async fn new_cluster_replaces_its_source_and_the_related_clusters_only() {
    let bucket = Bucket::new([]);
    bucket.put_image("other", []);
    let first = bucket.plan().await;
    assert_eq!(first.image.configs.store_owner().replaces, [CLUSTER]);
    bucket.put_image(&first.cluster_id, []);
    let (second, mut expected) = (bucket.plan().await, [CLUSTER, &first.cluster_id]);
    expected.sort_unstable();
    assert_eq!(second.image.configs.store_owner().replaces, expected);
    assert_eq!((second.configs(), second.withheld.len()), (2, 0));
}

#[tokio::test]
async fn damaged_newest_image_names_the_earlier_one_which_restores_without_it() {
    let bucket = Bucket::new([]);
    let [earlier, newest] =
        [2, 3].map(|at| bucket.put_image_with(CLUSTER, Version(at, 0), None, topic(&format!("t{at}"))));
    assert!(bucket.plan().await.image.topics.by_name("t3").is_some());
    bucket.0.insert(&newest, "damaged");
    let error = error_of(bucket.plan_of(&|_| true, &[1]).await);
    assert!(error.starts_with(&format!("the object {newest} is damaged")), "{error}");
    assert!(
        error.contains(&format!("move it out of the store, to restore from the earlier image {earlier},")),
        "{error}"
    );
    bucket.0.remove(&newest);
    assert!(bucket.plan().await.image.topics.by_name("t2").is_some());
}

#[tokio::test]
async fn older_log_that_a_later_leader_has_replaced_is_reported_as_lost() {
    let bucket = Bucket::new([]);
    bucket.segment(("orders", 0), 0..40, &[]);
    bucket.segment(("orders", 0), 40..80, &[]);
    let later =
        bucket.segment_in(LeaderEpoch(EPOCH.0 + 1), ("orders", 0), 0..5, &[]).of(SegmentObject::Manifest);
    let plan = bucket.plan().await;
    assert_eq!((partition(&plan, "orders-0").end, plan.warnings.len()), (Offset(5), 1));
    assert_warns(
        &plan,
        "orders-0 LOSES THE RECORDS of an older log: 2 segments (14 bytes) with offsets from 0 to 79",
    );
    assert_warns(&plan, &later.rsplit('/').next().unwrap().replace("rsm-manifest", "*"));
    bucket.0.remove(&later);
    assert_eq!(partition(&bucket.plan().await, "orders-0").end, Offset(80));
}
