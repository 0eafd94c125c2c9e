//! Key order and pauses.

use ottla_model::{ErrorCode, Millis};
use ottla_poll::until_async;
use ottla_protocol::Records;
use ottla_record::{BatchBuilder, Codec, Compression};

use super::waiting::Queue;
use super::{ACCEPT, RELEASE, acquired, partitions, records_of};
use crate::replication;
use crate::requests;

async fn start() -> Queue {
    let mut queue = Queue::start(&[]).await;
    queue.topic.configure_group(&[("share.delivery.order", "key")]).await;
    queue
}

/// Produces one batch with a record for each letter, which is its key.
async fn produce(queue: &mut Queue, codec: Codec, keys: &str, bytes: usize) {
    let mut batch = BatchBuilder::new(Compression::of(codec));
    keys.bytes().for_each(|key| batch.append(Millis(1), Some(&[key]), Some(&vec![0; bytes])));
    let mut request = requests::produce(queue.topic.id, b"", -1, 30_000);
    request.topic_data[0].partition_data[0].records = Some(Records::Bytes(batch.build()));
    assert_eq!(replication::error_of(&queue.topic.client.send(&request, 13).await).0, Some(ErrorCode::None));
}

#[tokio::test]
async fn response_has_only_the_first_record_of_each_key_also_after_a_restart() {
    let mut queue = start().await;
    for (codec, keys) in [(Codec::Zstd, "aab"), (Codec::None, "ab"), (Codec::Gzip, "ca")] {
        produce(&mut queue, codec, keys, 200_000).await;
    }
    let mut member = queue.member().await;
    let response = member.call().await;
    let sent = partitions(&response).flat_map(|it| records_of(&it.records)).map(|record| record.offset.0);
    assert_eq!(
        (Vec::from_iter(sent), acquired(&response)),
        (vec![0, 2, 5], vec![(0, 0, 1), (2, 2, 1), (5, 5, 1)])
    );
    assert_eq!(member.will_acknowledge(0, (2, 2), &[ACCEPT]).fetch().await, [(4, 4, 1)]);

    let queue = queue.restart("").await;
    let delivered = queue.member().await.fetch().await;
    let offsets = Vec::from_iter(delivered.iter().flat_map(|it| it.0..=it.1));
    assert!(offsets.iter().all(|offset| [0, 4, 5].contains(offset)) && offsets.contains(&0), "{offsets:?}");
    queue.stop().await;
}

#[tokio::test]
async fn response_stays_within_its_size_and_a_huge_batch_is_sent_whole() {
    let mut queue = start().await;
    produce(&mut queue, Codec::None, "abc", 1_000).await;
    produce(&mut queue, Codec::Zstd, "add", 6 << 20).await;
    let mut member = queue.member().await;
    member.request.max_bytes = 2_500;
    assert_eq!(member.fetch().await, [(0, 1, 1)]);
    member.request.max_bytes = 1;
    assert_eq!(member.fetch().await, [(2, 2, 1)]);
    let response = member.call().await;
    let sent = partitions(&response).flat_map(|it| records_of(&it.records)).count();
    assert_eq!((sent, acquired(&response)), (3, vec![(4, 4, 1)]));
    queue.stop().await;
}

#[tokio::test]
async fn failing_key_delays_others_only_when_its_successors_fill_the_index() {
    let mut queue = start().await;
    produce(&mut queue, Codec::Zstd, &format!("{}b", "a".repeat(101)), 1).await;
    let mut member = queue.member().await;
    assert_eq!(member.fetch().await, [(0, 0, 1), (101, 101, 1)]);
    assert_eq!(member.acknowledge((0, 0), &[RELEASE]).await, ErrorCode::None);
    produce(&mut queue, Codec::Zstd, "b", 1).await;
    assert_eq!(member.will_acknowledge(0, (101, 101), &[ACCEPT]).fetch().await, [(102, 102, 1)]);
    assert_eq!(member.acknowledge((102, 102), &[ACCEPT]).await, ErrorCode::None);
    assert_eq!(queue.metric("waiting_records", r#",reason="order""#).await, 100.0);

    produce(&mut queue, Codec::Zstd, &format!("{}b", "a".repeat(5_900)), 1).await;
    queue.check_idle(&mut member).await;
    assert_eq!(queue.metric("blocked", "").await, 0.0);
    member.send().await;
    until_async(async || queue.metric("blocked", "").await == 1.0).await;
    assert_eq!(queue.metric("held_by_offset", "").await, 0.0);
    assert_eq!(queue.metric("waiting_records", r#",reason="order""#).await, 4_999.0);

    queue.topic.configure_group(&[("share.delivery.order", "none")]).await;
    produce(&mut queue, Codec::Zstd, "c", 1).await;
    assert_eq!(acquired(&member.receive().await)[0].0, 1);
    queue.stop().await;
}

#[tokio::test]
async fn paused_partition_takes_acknowledgements_and_its_fetches_do_not_spin() {
    for order in ["none", "key"] {
        let mut queue = Queue::start(&[]).await;
        queue.topic.configure_group(&[("share.delivery.order", order)]).await;
        produce(&mut queue, Codec::None, "a", 1).await;
        let mut member = queue.member().await;
        assert_eq!(member.fetch().await, [(0, 0, 1)]);
        queue.topic.configure_group(&[("paused.partitions", "t:0")]).await;
        produce(&mut queue, Codec::None, "b", 1).await;
        queue.check_idle(member.will_acknowledge(0, (0, 0), &[ACCEPT])).await;
        queue.topic.await_complete(1).await;
        queue.topic.configure_group(&[("paused.partitions", "t:0@1")]).await;
        until_async(async || acquired(&member.poll().await) == [(1, 1, 1)]).await;
        queue.stop().await;
    }
}

#[tokio::test]
async fn fetch_does_not_spin_while_a_deleted_record_with_an_unknown_key_is_acquired() {
    let mut queue = Queue::start(&[]).await;
    produce(&mut queue, Codec::None, "a", 1).await;
    let mut member = queue.member().await;
    assert_eq!(member.fetch().await, [(0, 0, 1)]);
    queue.topic.configure_group(&[("share.delivery.order", "key")]).await;
    queue.topic.client.send(&requests::delete_records("t", 1), 2).await;
    produce(&mut queue, Codec::None, "a", 1).await;
    queue.check_idle(&mut member).await;
    assert_eq!(member.will_acknowledge(0, (0, 0), &[ACCEPT]).fetch().await, [(1, 1, 1)]);
    queue.stop().await;
}

#[tokio::test]
async fn unreadable_batch_ahead_keeps_back_no_earlier_record() {
    let mut queue = start().await;
    // The log accepts no batch whose records cannot be decoded, so the file is changed.
    produce(&mut queue, Codec::None, "aaa", 1).await;
    produce(&mut queue, Codec::None, "b", 100).await;
    let queue = queue.restart("").await;
    let segment = queue.node.data_dir().join("t-0/00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).unwrap();
    *bytes.iter_mut().nth_back(10).unwrap() ^= 1;
    std::fs::write(&segment, bytes).unwrap();
    let mut member = queue.member().await;
    for offset in 0..3 {
        assert_eq!(member.fetch().await, [(offset, offset, 1)]);
        member.will_acknowledge(0, (offset, offset), &[ACCEPT]);
    }
    queue.stop().await;
}
