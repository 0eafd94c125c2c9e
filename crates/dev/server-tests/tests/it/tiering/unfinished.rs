//! Which unfinished copies a leader deletes when finished ones have their offsets, and the use of those that stay.

use ottla_model::Uuid;
use ottla_protocol::api::rebuild_tier::REGISTER;
use ottla_tier::SegmentObject::{Indexes, Log};
use ottla_tier::{Manifest, ObjectKeys, RemoteSegment, SegmentObject, SegmentState, TierRecord};

use super::evidence::{problem, rebuild};
use super::lost_objects::scrub;
use super::*;
use crate::requests::delete_records;

/// Stores the `written` objects of the segment at `base_offset` under a new id, as a segment that `change` has edited.
/// Returns that segment.
pub fn store_second_copy(
    store: &MemoryStore,
    base_offset: i64,
    written: &[SegmentObject],
    change: impl FnOnce(&mut RemoteSegment),
) -> RemoteSegment {
    let name = format!("/0/{base_offset:020}-");
    let is_manifest = |key: &String| key.contains(&name) && key.ends_with(SegmentObject::Manifest.suffix());
    let manifest = store.object(&objects(store).into_iter().find(is_manifest).unwrap()).unwrap();
    let Manifest { segment, indexes, .. } = Manifest::parse(&manifest).unwrap();
    let first = segment.unwrap();
    let mut second = RemoteSegment { id: Uuid::from_u128(1000 + base_offset as u128), ..first.clone() };
    change(&mut second);
    let (from, to) = (ObjectKeys::new("", &first), ObjectKeys::new("", &second));
    for object in written {
        let bytes = match object {
            SegmentObject::Manifest => Manifest::encode(&second, 1 << 20, &indexes),
            Log | Indexes => store.object(&from.of(*object)).unwrap().to_vec(),
        };
        store.insert(&to.of(*object), bytes);
    }
    second
}

/// Stores the `written` objects of the segment at `base_offset` under a new id, and records the start of that copy.
/// Returns their keys.
async fn begin_second_copy(
    client: &mut Client,
    store: &MemoryStore,
    base_offset: i64,
    written: &[SegmentObject],
) -> Vec<String> {
    let second = Arc::new(store_second_copy(store, base_offset, written, |_| ()));
    let record = TierRecord::Segment(second.clone(), SegmentState::CopyStarted);
    let mut batch = BatchBuilder::default();
    batch.append(second.copied_at, None, Some(&record.encode()));
    let request = produce_batch((METADATA_TOPIC, 0), -1, batch.build());
    assert_eq!(client.send(&request, 11).await.responses[0].partition_responses[0].error_code, 0);
    written.iter().map(|object| ObjectKeys::new("", &second).of(*object)).collect()
}

/// A rebuild may be listing the complete copy, or an unclean election may bring back the record that finishes it.
#[tokio::test(flavor = "multi_thread")]
async fn superseded_copy_is_deleted_if_incomplete_and_otherwise_kept_until_the_log_start_passes_it() {
    let (node, mut client, store) = start(1, "").await;
    let tiering = node.running.node.broker().tiering.clone().unwrap();
    let count = |keys: &[String]| keys.iter().filter(|key| store.object(key).is_some()).count();
    // A leader deletes by ascending offset, so it decides on the complete copy first.
    let complete = begin_second_copy(&mut client, &store, 4, &[Log, Indexes, SegmentObject::Manifest]).await;
    let incomplete = begin_second_copy(&mut client, &store, 8, &[Log, Indexes]).await;
    until_async(async || count(&incomplete) == 0 && tiering.statuses()[0].deletion_backlog == 0).await;
    assert_eq!(count(&complete), 3);
    check_log(&mut client, 0..41).await;

    assert_eq!(client.send(&delete_records("t", 8), 2).await.topics[0].partitions[0].error_code, 0);
    until_async(async || count(&complete) == 0).await;
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_segment_is_read_from_another_listed_copy() {
    let (node, mut client, store) = start(1, "").await;
    let second = begin_second_copy(&mut client, &store, 4, &[Log, Indexes, SegmentObject::Manifest]).await;
    assert_eq!(rebuild(&node, REGISTER).await.segments, 1);
    let handle = node.running.node.broker().partitions.by_name("t", 0).unwrap();
    let read = || Some(handle.remote()?.tier()?.find(Offset(4))?.id);
    // Of two equal copies, a tier prefers the one with the lower id.
    let lost = Uuid::from_u128(1004);
    until_async(async || read() == Some(lost)).await;
    check_log(&mut client, 0..41).await;

    for key in &second {
        store.remove(key);
    }
    scrub(&mut client).await;
    until_async(async || read().is_some_and(|id| id != lost)).await;
    until_async(async || problem(&node).is_none()).await;
    check_log(&mut client, 0..41).await;
    node.running.stop().await;
}
