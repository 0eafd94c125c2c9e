//! Stopping a mirror topic, and mirroring it back.

use ottla_model::ErrorCode;
use ottla_protocol::api::write_txn_markers::WritableTxnMarker;
use ottla_record::control::{EndTxnMarker, TransactionResult};

use super::{Pair, batch, of_producer};
use crate::requests::transactions::{Producer, committed_values, write_marker};

#[tokio::test(flavor = "multi_thread")]
async fn new_producer_with_the_id_of_a_mirrored_one_is_not_taken_for_a_duplicate() {
    let pair = Pair::start("").await;
    pair.mirror(&[]).await;
    pair.source.produce(batch(of_producer(0, 0), "a")).await.unwrap();
    pair.destination.await_end(1).await;
    pair.destination.stop().await;
    assert_eq!(pair.destination.produce(batch(of_producer(0, 0), "b")).await, Ok(1));
    assert_eq!(pair.destination.words(0).await, "a b");
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_aborts_open_transactions_with_their_current_epochs_once() {
    let pair = Pair::start("").await;
    pair.mirror(&[]).await;
    let Pair { source, destination, nodes: [_source, node] } = pair;
    let end = async |id, result| {
        let marker = WritableTxnMarker { coordinator_epoch: 7, ..Producer::new(id, 0).marker("t", result) };
        assert_eq!(write_marker(&mut source.client().await, marker).await, ErrorCode::None);
    };
    source.produce(batch(of_producer(1, 0).transactional(), "a")).await.unwrap();
    source.produce(batch(of_producer(2, 0).transactional(), "b")).await.unwrap();
    end(1, TransactionResult::Commit).await;
    end(2, TransactionResult::Abort).await;
    source.produce(batch(of_producer(1, 3).transactional(), "c")).await.unwrap();
    source.write("d").await;
    let open = destination.await_end(6).await.open_transactions;
    assert_eq!(open.iter().map(|it| it.first_offset).collect::<Vec<_>>(), [4]);
    assert_eq!(committed_values(&destination.fetch(0, 1).await), committed_values(&source.fetch(0, 1).await));

    destination.enter("STOPPING").await;
    let done = destination.await_report(|it| it.is_step_done).await;
    assert_eq!((done.aborted_transactions, done.last_stable_offset), (open, 7));
    // The next leader repeats the step, and finds nothing to do.
    let node = node.restart(|| ()).await;
    let destination = super::Site::of(&node.running);
    assert_eq!(destination.await_report(|it| it.is_step_done).await.log_end_offset, 7);
    assert_eq!(committed_values(&destination.fetch(0, 1).await), ["a", "d"]);
    let marker = destination.batches(6).await.remove(0);
    let record = marker.records().unwrap().next().unwrap().unwrap();
    let found = EndTxnMarker::parse(&record.key.unwrap(), &record.value.unwrap());
    assert_eq!(found, Some(EndTxnMarker { result: TransactionResult::Abort, coordinator_epoch: 7 }));
    assert_eq!(marker.header.producer_epoch.0, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn former_source_is_cut_to_the_common_prefix_and_gets_its_producer_ids_back() {
    let pair = Pair::start("").await;
    pair.mirror(&[]).await;
    let Pair { source: east, destination: west, .. } = &pair;
    east.write("ab").await;
    east.produce(batch(of_producer(5, 0).transactional(), "c")).await.unwrap();
    west.await_end(3).await;
    west.stop().await;
    east.write("xy z").await;
    west.write("d ef g").await;

    east.create_mirror(west, &[]).await;
    let preview = east.preview().await;
    assert_eq!((preview.alignment_offset, preview.log_end_offset, preview.source_end_offset), (3, 6, 8));
    assert_eq!(east.words(0).await, "ab c xy z");
    assert_eq!(east.realign().await.log_end_offset, 3);
    let report = east.await_end(8).await;
    assert_eq!((report.last_stable_offset, east.words(0).await), (8, "ab c d ef g".into()));
    assert_eq!(east.batches(3).await[0].header.producer_id.0, 5, "the abort marker has the original id");
}
