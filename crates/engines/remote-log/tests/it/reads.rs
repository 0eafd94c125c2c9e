//! A reader gets every batch, from any offset, with a slow store and with little memory.

use std::sync::atomic::{AtomicBool, Ordering};

use ottla_model::{ProducerEpoch, ProducerId};
use ottla_record::StampedBatch;
use ottla_record::control::{EndTxnMarker, TransactionResult};
use ottla_store::Outcome;
use tokio::task::JoinSet;
use tokio::time::{Instant, advance, timeout};

use super::*;

const MIB: usize = 1 << 20;

/// Returns batches of three records, one in each `step` offsets.
fn batches(count: i64, step: i64, value_bytes: usize) -> Vec<Batch> {
    (0..count).map(|n| batch(n * step, 3, value_bytes + n as usize % 7)).collect()
}

/// KAFKA-15388: with a step of 5, there are gaps as in a compacted topic, also at the ends of blocks and segments.
#[tokio::test(start_paused = true)]
async fn every_offset_is_read_from_its_batch_or_the_next_one() {
    for step in [3, 5] {
        let written = batches(150, step, 400);
        let fixture = Fixture::new(&written, 60_000, 4096).await;
        let tiered = fixture.tiered(&written);
        assert!(is_same(&fixture.reader(64 << 10).consume(Offset(0), 5000).await.0, tiered));
        for offset in (0..fixture.log.local_start_offset().0).map(Offset) {
            let expected: Vec<_> =
                tiered.iter().filter(|it| it.header.last_offset() >= offset).take(1).cloned().collect();
            let (read, _) = fixture.reader(MIB / 2).fetch(offset, ReadLimit::HighWatermark, 1).await.unwrap();
            assert!(is_same(&read, &expected), "offset {offset} with step {step}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn search_by_time_finds_the_first_record_in_the_tier_or_the_local_log() {
    let fixture = Fixture::new(&batches(150, 5, 400), 60_000, 4096).await;
    let reader = fixture.reader(MIB / 2);
    for time in 0..755 {
        let expected = (time..748).find(|offset| offset % 5 < 3).map(|it| (Millis(it), Offset(it)));
        assert_eq!(reader.remote.find_timestamp(Millis(time)).await.unwrap(), expected);
    }
}

/// KAFKA-15776
#[tokio::test(start_paused = true)]
async fn read_that_is_slower_than_a_fetch_completes_once() {
    let fixture = Fixture::new(&batches(4, 3, 100), 1000, 4096).await;
    fixture.delay(Duration::from_secs(5));
    let (calls, began) = (fixture.store.calls(), Instant::now());
    assert_eq!(fixture.reader(MIB).fetch(Offset(0), ReadLimit::HighWatermark, 1).await.unwrap().0.len(), 1);
    assert_eq!((fixture.store.calls() - calls, began.elapsed().as_secs()), (3, 15));
}

#[tokio::test(start_paused = true)]
async fn reader_waits_during_an_outage_and_continues_after_it() {
    let written = batches(40, 3, 100);
    let (fixture, is_down) = (Fixture::new(&written, 4000, 4096).await, Arc::new(AtomicBool::new(true)));
    let down = is_down.clone();
    let outcome = move || if down.load(Ordering::Relaxed) { Outcome::Fail } else { Outcome::Succeed };
    fixture.store.set_faults(move |_, _| Fault { outcome: outcome(), ..Fault::default() });
    let (reader, calls) = (fixture.reader(MIB), fixture.store.calls());
    assert!(timeout(Duration::from_secs(60), reader.consume(Offset(0), 999)).await.is_err());
    assert!(fixture.store.calls() - calls <= 61);
    reader.storage.store().suspected().await;
    reader.storage.probe(NodeId(1)).await;
    assert!(reader.storage.store().outage().is_some());
    is_down.store(false, Ordering::Relaxed);
    assert!(is_same(&reader.consume(Offset(0), 999).await.0, fixture.tiered(&written)));
    reader.storage.probe(NodeId(1)).await;
    assert_eq!(reader.storage.store().outage(), None);
}

/// Without reading ahead, each of the small segments would take three requests in sequence.
#[tokio::test(start_paused = true)]
async fn sequential_reader_overlaps_its_requests_and_a_single_fetch_does_not() {
    let written = batches(200, 3, 300);
    let fixture = Fixture::new(&written, 1100, 4096).await;
    fixture.delay(Duration::from_millis(50));
    let (reader, calls, began) = (fixture.reader(64 * MIB), fixture.store.calls(), Instant::now());
    reader.fetch(Offset(0), ReadLimit::HighWatermark, 1).await.unwrap();
    assert!(fixture.store.calls() - calls <= 6);
    assert!(is_same(&reader.consume(Offset(0), MIB).await.0, fixture.tiered(&written)));
    assert_eq!(fixture.store.calls() - calls, 3 * 199);
    assert!(began.elapsed() < Duration::from_millis(1500), "{:?}", began.elapsed());
}

/// Redpanda #11835
#[tokio::test(start_paused = true)]
async fn many_readers_complete_within_the_budget_which_is_freed_afterwards() {
    let written = Arc::new(batches(600, 3, 1000));
    let fixture = Fixture::new(&written, 100_000, 4096).await;
    fixture.delay(Duration::from_millis(20));
    let (storage, count, mut readers) =
        (storage(&fixture.store, 128 << 10), fixture.tiered(&written).len(), JoinSet::new());
    for first in (0..count).step_by(25) {
        let (reader, written) = (fixture.reader_of(&storage), written.clone());
        readers.spawn(async move {
            is_same(&reader.consume(Offset(3 * first as i64), 4000).await.0, &written[first..count])
        });
    }
    while !readers.is_empty() {
        assert!(storage.cache_usage().used_bytes <= 128 << 10, "{:?}", storage.cache_usage());
        if let Ok(Some(is_complete)) = timeout(Duration::from_millis(7), readers.join_next()).await {
            assert!(is_complete.unwrap());
        }
    }
    advance(Duration::from_secs(60)).await;
    storage.trim();
    assert_eq!(storage.cache_usage().used_bytes, 0);
}

#[tokio::test(start_paused = true)]
async fn segment_without_index_entries_is_read_in_small_blocks_and_a_larger_batch_whole() {
    let mut written = batches(35, 3, 100_000);
    written[20] = batch(60, 3, 500_000);
    let fixture = Fixture::new(&written, 11 << 20, 1 << 30).await;
    let reader = fixture.reader(MIB);
    reader.fetch(Offset(0), ReadLimit::HighWatermark, 1).await.unwrap();
    assert!(reader.storage.store().counters("read").bytes < MIB as u64);
    assert!(is_same(&reader.consume(Offset(0), MIB).await.0, fixture.tiered(&written)));
}

#[tokio::test(start_paused = true)]
async fn aborted_transactions_are_listed_wherever_their_markers_are() {
    let data = |offset, id| {
        let mut builder =
            BatchBuilder::default().producer(ProducerId(id), ProducerEpoch(0), 0).transactional();
        builder.append(NOW, None, Some(&[0; 300]));
        (offset, builder.build())
    };
    let marker = |offset, id, result| {
        (
            offset,
            EndTxnMarker { result, coordinator_epoch: 0 }.to_batch(ProducerId(id), ProducerEpoch(0), NOW),
        )
    };
    let (abort, commit) = (TransactionResult::Abort, TransactionResult::Commit);
    let mut written = vec![
        data(0, 1),
        data(1, 2),
        data(2, 3),
        marker(4, 1, abort),
        marker(5, 2, commit),
        marker(9, 3, abort),
    ];
    written.extend([3, 6, 7, 8].map(|offset| (offset, batch(offset, 1, 300).bytes)));
    written.sort();
    let stamp = |(offset, bytes): &(i64, _)| {
        StampedBatch::restamp(Batch::parse(bytes).unwrap(), Offset(*offset), LeaderEpoch(0))
    };
    let written: Vec<_> = written.iter().map(|it| Batch::parse(&stamp(it).to_bytes()).unwrap()).collect();
    let fixture = Fixture::new(&written, 600, 4096).await;
    let reader = fixture.reader(MIB);
    for (offset, expected) in [(0, vec![1]), (2, vec![1, 3]), (6, vec![3])] {
        let (_, aborted) = reader.fetch(Offset(offset), ReadLimit::LastStableOffset, 1).await.unwrap();
        assert_eq!(
            aborted.iter().map(|it| it.producer_id.0).collect::<Vec<_>>(),
            expected,
            "offset {offset}"
        );
    }
    let Ok(RemoteRead::Ready(run)) =
        reader.remote.read_run(Offset(2)..Offset(3), ReadLimit::LastStableOffset, 999)
    else {
        panic!("the block is cached");
    };
    assert_eq!((run.offsets.clone(), &run.aborted[..]), (Offset(2)..Offset(3), &[run.offsets][..]));
}
