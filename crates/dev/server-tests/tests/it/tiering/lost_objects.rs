//! A store that has lost segments: what a broker reports, and what ends each report.

use ottla_protocol::api::describe_tiering::DescribeTieringRequest;
use ottla_protocol::api::rebuild_tier::{
    ExtendedRebuildPartition, ExtendedRebuildResult, ExtendedRebuildTierRequest, KEEP_LOG, KEEP_TIER,
    PREVIEW, RebuildConflict,
};
use ottla_protocol::api::scrub::{
    ACTION_ACCEPT_LOSS, ACTION_RUN, ACTION_STATUS, ScrubOffsets, ScrubRequest, ScrubTopic,
};

use super::evidence::problem;
use super::*;
use crate::requests::delete_records;

/// Objects that have been taken out of a store.
pub struct Removed(Vec<(String, bytes::Bytes)>);

impl Removed {
    /// Removes the objects of partition 0 whose segment has this base offset, and whose key ends with `suffix`.
    pub fn from(store: &MemoryStore, base_offset: i64, suffix: &str) -> Self {
        let name = format!("/0/{base_offset:020}-");
        let keys = objects(store).into_iter().filter(|key| key.contains(&name) && key.ends_with(suffix));
        let removed = Vec::from_iter(keys.map(|key| (key.clone(), store.remove(&key).unwrap())));
        assert!(!removed.is_empty(), "no segment begins at offset {base_offset}");
        Self(removed)
    }

    fn put_back(self, store: &MemoryStore) {
        for (key, bytes) in self.0 {
            store.insert(&key, bytes);
        }
    }
}

async fn await_problem(node: &TestNode, text: &str) -> String {
    until_async(async || match problem(node) {
        Some(problem) if problem.contains(text) => Ok(problem),
        other => Err(other),
    })
    .await
}

/// Does what `ottla scrub run --all --wait` does.
pub async fn scrub(client: &mut Client) {
    let request = |action| ScrubRequest { action, topics: None, ..Default::default() };
    assert_eq!(send(client, &request(ACTION_RUN)).await.error_code, 0);
    until_async(async || send(client, &request(ACTION_STATUS)).await.pending_replicas == 0).await;
}

async fn delete_before(client: &mut Client, offset: i64) {
    assert_eq!(client.send(&delete_records("t", offset), 2).await.topics[0].partitions[0].error_code, 0);
}

/// Gives each listing of the topic's objects this outcome. Returns their number.
fn count_listings(store: &MemoryStore, outcome: Outcome) -> Arc<AtomicUsize> {
    let count = Arc::new(AtomicUsize::new(0));
    let counted = count.clone();
    store.set_faults(move |action, key| {
        if action != "list" || !key.starts_with("t-") {
            return Fault::default();
        }
        counted.fetch_add(1, Ordering::Relaxed);
        Fault { outcome, ..Fault::default() }
    });
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn start_reports_what_an_incomplete_store_lacks_until_those_records_are_deleted() {
    let (node, _, store) = start(1, "").await;
    let lose = || {
        for (base_offset, suffix) in [(0, ""), (4, ".log"), (20, ".indexes")] {
            Removed::from(&store, base_offset, suffix);
        }
    };
    let node = node.restart_in(environment(&store), lose).await;
    let reported = await_problem(&node, "3 segments with the offsets 0 to 7, 20 to 23").await;
    assert!(reported.contains("`ottla records delete t:0 --before 24`"), "{reported}");

    let mut client = node.client().await;
    delete_before(&mut client, 8).await;
    await_problem(&node, "1 segment with the offsets 20 to 23").await;
    delete_before(&mut client, 24).await;
    until_async(async || problem(&node).is_none()).await;
    check_log(&mut client, 24..41).await;
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scrub_reports_a_lost_segment_before_it_ends_and_until_the_objects_are_back() {
    let (node, mut client, store) = start(1, "").await;
    let removed = Removed::from(&store, 8, "");
    scrub(&mut client).await;
    assert!(problem(&node).is_some_and(|it| it.contains("the offsets 8 to 11")), "{:?}", problem(&node));

    // A listing that fails changes nothing.
    let listings = count_listings(&store, Outcome::Fail);
    until_async(async || listings.load(Ordering::Relaxed) > 1).await;
    assert!(problem(&node).is_some());
    removed.put_back(&store);
    fail(&store, Outcome::Succeed);
    until_async(async || problem(&node).is_none()).await;
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn store_that_cannot_be_listed_or_is_not_mounted_is_not_reported_as_incomplete() {
    let (node, mut client, store) = start(1, "").await;
    for outcome in [Outcome::Deny, Outcome::Fail] {
        count_listings(&store, outcome);
        scrub(&mut client).await;
        assert_eq!(problem(&node), None, "{outcome:?}");
    }
    let unmounted = Arc::downgrade(&store);
    store.set_faults(move |action, key| {
        if action == "list" && key.starts_with("t-") {
            let store = unmounted.upgrade().unwrap();
            store.keys().iter().for_each(|key| _ = store.remove(key));
        }
        Fault::default()
    });
    scrub(&mut client).await;
    assert_eq!(problem(&node), None);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn complete_store_is_listed_once_for_a_scrub_and_never_for_a_round() {
    let (node, mut client, store) = start(1, "log.scrub.interval.ms=-1\n").await;
    let listings = count_listings(&store, Outcome::Succeed);
    scrub(&mut client).await;
    write(&mut client, 0, 41..49).await;
    await_local_start(&mut client, 48).await;
    assert_eq!(listings.load(Ordering::Relaxed), 1);
    assert_eq!(problem(&node), None);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn object_that_a_reader_has_missed_is_reported_until_its_records_or_its_topic_are_deleted() {
    let (node, mut client, store) = start(2, "").await;
    for key in segments(&store).iter().filter(|key| key.contains("/00000000000000000004-")) {
        store.remove(key);
    }
    let is_failed = |data: &PartitionData| error(data.error_code) == ErrorCode::UnknownServerError;
    until_async(async || fetch(&mut client, &[5, 5]).await.iter().all(is_failed)).await;
    let damages = async || {
        let request = DescribeTieringRequest { topics: None, problems_only: true };
        send(&mut node.client().await, &request).await.store.unwrap().damages
    };
    assert_eq!(damages().await.len(), 2);

    delete_before(&mut client, 8).await;
    let left = damages().await;
    assert!(left.len() == 1 && left[0].contains("/1/"), "{left:?}");
    assert_eq!(client.send(&delete_topic_by_name("t"), 5).await.responses[0].error_code, 0);
    until_async(async || damages().await.is_empty()).await;
    node.running.stop().await;
}

/// Starts a node that has lost its log, and whose store has lost the segment after which it must continue.
async fn start_without_log_and_last_segment() -> (TestNode, Arc<MemoryStore>, Removed) {
    let (node, _, store) = start(1, "").await;
    let (log, mut removed) = (node.data_dir().join("t-0"), None);
    let lose = || {
        std::fs::remove_dir_all(&log).unwrap();
        std::fs::remove_file(log.with_file_name(ottla_commit_log::names::CHECKS)).unwrap();
        removed = Some(Removed::from(&store, 36, ""));
    };
    let node = node.restart_in(environment(&store), lose).await;
    await_problem(&node, "`ottla tier rebuild t:0 --keep tier`").await;
    assert_eq!(list(&mut node.client().await, -1).await, Err(ErrorCode::NotLeaderOrFollower));
    (node, store, removed.unwrap())
}

async fn rebuild(node: &TestNode, step: i8, conflict: Option<RebuildConflict>) -> ExtendedRebuildResult {
    let topic_id = node.running.node.image().topics.id("t").unwrap();
    let partitions = vec![ExtendedRebuildPartition { topic_id, conflict, ..Default::default() }];
    send(&mut node.client().await, &ExtendedRebuildTierRequest { step, partitions })
        .await
        .partitions
        .remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_continues_after_a_lost_segment_once_an_operator_keeps_the_tier() {
    let (node, _store, _) = start_without_log_and_last_segment().await;
    let plan = until_async(async || rebuild(&node, PREVIEW, None).await.plan).await;
    assert_eq!((plan.hole_start_offset, plan.hole_end_offset), (36, 40));
    let conflict = plan.conflict.unwrap();
    assert_eq!((conflict.log_end_offset, conflict.tier_end_offset), (0, 40));
    let rejected = rebuild(&node, KEEP_LOG, Some(conflict.clone())).await;
    assert_eq!(error(rejected.error_code), ErrorCode::PolicyViolation);
    let kept = rebuild(&node, KEEP_TIER, Some(conflict)).await;
    assert_eq!((kept.error_code, kept.error_message), (0, None));

    let mut client = node.client().await;
    until_async(async || list(&mut client, -1).await.is_ok_and(|end| end >= 40)).await;
    until_async(async || offsets_in(&fetch(&mut client, &[0]).await[0]) == [0, 1]).await;
    await_problem(&node, "`ottla records delete t:0 --before 40`").await;
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_continues_by_itself_once_its_last_segment_is_back() {
    let (node, store, removed) = start_without_log_and_last_segment().await;
    removed.put_back(&store);
    let mut client = node.client().await;
    until_async(async || list(&mut client, -1).await.is_ok_and(|end| end >= 40)).await;
    until_async(async || offsets_in(&fetch(&mut client, &[36]).await[0]) == [36, 37]).await;
    // The last record was only in the lost log.
    let accept_loss = ScrubRequest {
        action: ACTION_ACCEPT_LOSS,
        topics: Some(vec![ScrubTopic { name: "t".into(), partitions: Some(vec![0]) }]),
        confirmed: vec![ScrubOffsets { first_offset: 40, last_offset: 40 }],
        ..Default::default()
    };
    until_async(async || send(&mut client, &accept_loss).await.losses.len() == 1).await;
    until_async(async || problem(&node).is_none()).await;
    node.running.stop().await;
}
