//! Dead-letter topics on one node.

use ottla_model::{ErrorCode, Millis};
use ottla_poll::until_async;
use ottla_record::{BatchBuilder, Headers, Record};

use super::{ACCEPT, CONFIGS, REJECT, RELEASE, Topic, records_of, resource};
use crate::cluster::within;
use crate::metrics::{scrape, value};
use crate::node::{Client, TestNode};
use crate::requests::transactions::FETCH_BY_NAME;
use crate::requests::{alter_configs, create_with, fetch_committed, move_to_log_dir, produce_batch};

pub const TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";
pub const ENABLE: (&str, &str) = ("errors.deadletterqueue.group.enable", "true");
const COPY: (&str, &str) = ("errors.deadletterqueue.copy.record.enable", "true");

/// Waits until a partition has `count` records, and returns them.
pub async fn read(client: &mut Client, topic: &str, partition: i32, count: usize) -> Vec<Record> {
    let mut records = Vec::new();
    within(async {
        loop {
            let mut request =
                fetch_committed(partition, records.len() as i64, if count > 0 { 60_000 } else { 0 });
            request.topics[0].topic = topic.into();
            let response = client.send(&request, FETCH_BY_NAME).await;
            records.extend(response.responses[0].partitions[0].records.iter().flat_map(records_of));
            if records.len() >= count {
                return;
            }
        }
    })
    .await;
    records
}

/// Formats the key, the length of the value, and the headers without their common prefix.
pub fn describe(record: &Record) -> String {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let header = |(key, value): (&[u8], Option<&[u8]>)| {
        format!("{}={}", text(key).strip_prefix("__dlq.errors.").unwrap(), text(value.unwrap()))
    };
    let headers: Vec<_> = record.headers.iter().map(header).collect();
    format!(
        "{:?} {:?} {}",
        record.key.as_deref().map(text),
        record.value.as_ref().map(|it| it.len()),
        headers.join(" ")
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_and_undeliverable_records_are_copied_with_kafkas_headers() {
    let (node, mut topic) = Topic::start(4, "").await;
    topic.client.send(&create_with("dlq.a", 2, &[ENABLE]), 7).await;
    topic.configure_group(&[(TOPIC_NAME, "dlq.a"), COPY, ("share.delivery.count.limit", "2")]).await;
    topic.produce_to(3, 10..14, 5, Millis(1)).await;
    let mut member = topic.member(&node.running, "a").await;
    member.fetch().await;
    assert_eq!(
        member.will_acknowledge(3, (0, 3), &[ACCEPT, REJECT, RELEASE, ACCEPT]).fetch().await,
        [(2, 2, 2)]
    );
    member.will_acknowledge(3, (2, 2), &[RELEASE]).poll().await;
    let letters = read(&mut topic.client, "dlq.a", 1, 2).await;
    let expected = [
        "Some(\"11\") Some(5) topic=t partition=3 offset=1 group=g delivery.count=1 message=Offset rejected by client.",
        "Some(\"12\") Some(5) topic=t partition=3 offset=2 group=g delivery.count=2 \
         message=Offset delivery count exceeded the threshold.",
    ];
    assert_eq!(letters.iter().map(describe).collect::<Vec<_>>(), expected);
    assert!(letters[0].timestamp > Millis(1));
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_topic_is_created_and_letters_have_only_headers_by_default() {
    let (node, mut topic) = Topic::start(1, "errors.deadletterqueue.auto.create.topics.enable=true\n").await;
    topic.configure_group(&[(TOPIC_NAME, "dlq.new")]).await;
    topic.produce(0..1_500).await;
    let mut member = topic.member(&node.running, "a").await;
    member.fetch().await;
    assert_eq!(member.acknowledge((0, 1_499), &[REJECT]).await, ErrorCode::None);
    topic.await_complete(1_500).await;
    let letters = read(&mut topic.client, "dlq.new", 0, 1_500).await;
    assert_eq!(letters.len(), 1_500);
    assert!(describe(&letters[1_499]).starts_with("None None topic=t partition=0 offset=1499 "));
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn letter_is_retried_until_its_topic_is_available_or_no_longer_configured() {
    // One broker is too few to create the topic automatically.
    let configs = "errors.deadletterqueue.auto.create.topics.enable=true\ndefault.replication.factor=2\n";
    let (node, mut topic) = Topic::start(1, "").await;
    let node = node.restart_with(configs).await;
    topic.client = node.client().await;
    let mut member = topic.member(&node.running, "a").await;
    for (first, name) in [(0, "dlq.late"), (2, "dlq.never")] {
        topic.configure_group(&[(TOPIC_NAME, name)]).await;
        topic.produce(first..first + 2).await;
        member.fetch().await;
        assert_eq!(member.acknowledge((first, first), &[REJECT]).await, ErrorCode::None);
        // The controller handles this after the first attempt to create the topic.
        topic.configure_group(&[COPY]).await;
        assert_eq!(member.acknowledge((first + 1, first + 1), &[ACCEPT]).await, ErrorCode::None);
        assert_eq!(topic.stored().await, (first, 1), "the rejected record must not be archived yet");
        if name == "dlq.late" {
            let mut request = create_with(name, 1, &[ENABLE]);
            request.topics[0].replication_factor = 1;
            assert_eq!(topic.client.send(&request, 7).await.topics[0].error_code, 0);
        } else {
            topic.configure_group(&[(TOPIC_NAME, "")]).await;
        }
        topic.await_complete(first + 2).await;
    }
    let letters = read(&mut topic.client, "dlq.late", 0, 1).await;
    assert!(letters.len() == 1 && describe(&letters[0]).contains(" offset=0 "), "{letters:?}");
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn letters_respect_the_size_limit_of_their_topic() {
    let (node, mut topic) = Topic::start(1, "").await;
    topic.client.send(&create_with("dlq.a", 1, &[ENABLE, ("max.message.bytes", "1000")]), 7).await;
    topic.configure_group(&[(TOPIC_NAME, "dlq.a"), COPY]).await;
    for (offset, bytes) in (0..).zip([600, 600, 2_000, 600]) {
        topic.produce_to(0, offset..offset + 1, bytes, Millis(1)).await;
    }
    let mut member = topic.member(&node.running, "a").await;
    member.fetch().await;
    member.acknowledge((0, 3), &[REJECT]).await;
    let letters = read(&mut topic.client, "dlq.a", 0, 4).await;
    let lengths: Vec<_> = letters.iter().map(|it| it.value.as_ref().map(|value| value.len())).collect();
    assert_eq!(lengths, [Some(600), Some(600), None, Some(600)]);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn letter_waits_for_a_topic_that_is_missing_or_lacks_its_flag() {
    let (node, mut topic) = Topic::start(1, "").await;
    topic.configure_group(&[(TOPIC_NAME, "dlq.a")]).await;
    topic.produce(0..1).await;
    let mut member = topic.member(&node.running, "a").await;
    member.fetch().await;
    member.acknowledge((0, 0), &[REJECT]).await;
    let notices = &node.running.node.broker().context.notices;
    let is_noted = |cause: &str| notices.all().values().any(|it| it.contains(cause));
    until_async(async || is_noted("the topic does not exist")).await;
    topic.client.send(&create_with("dlq.a", 1, &[]), 7).await;
    until_async(async || is_noted("errors.deadletterqueue.group.enable is false")).await;
    assert_eq!(topic.stored().await, (0, 0), "the rejected record must not be archived yet");
    topic.client.send(&alter_configs(vec![resource(2, "dlq.a", &[(ENABLE.0, 0, Some(ENABLE.1))])]), 1).await;
    topic.await_complete(1).await;
    assert_eq!(read(&mut topic.client, "dlq.a", 0, 1).await.len(), 1);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_letter_is_copied_from_the_log_directory_to_which_its_partition_has_moved() {
    let dirs = tempfile::TempDir::new().unwrap();
    let [a, b] = ["a", "b"].map(|name| dirs.path().join(name));
    let configs = format!("log.dirs={},{}\nlog.segment.delete.delay.ms=0\n", a.display(), b.display());
    let (node, mut topic) = Topic::start(1, &configs).await;
    topic.configure_group(&[(TOPIC_NAME, "dlq.a"), COPY]).await;
    topic.produce_to(0, 0..1, 5, Millis(1)).await;
    let mut member = topic.member(&node.running, "a").await;
    member.fetch().await;
    member.acknowledge((0, 0), &[REJECT]).await;
    let broker = node.running.node.broker();
    until_async(async || broker.context.notices.all().values().any(|it| it.contains("does not exist"))).await;
    let (source, target) = if a.join("t-0").exists() { (a, b) } else { (b, a) };
    topic.client.send(&move_to_log_dir(&["t"], target.to_str().unwrap()), 2).await;
    let names = || std::fs::read_dir(&source).unwrap().map(|it| it.unwrap().file_name());
    until_async(async || names().all(|name| !name.as_encoded_bytes().starts_with(b"t-0"))).await;
    topic.client.send(&create_with("dlq.a", 1, &[ENABLE]), 7).await;
    // A retry during the move unloads the share-partition, and a fetch loads it again.
    until_async(async || {
        member.poll().await;
        topic.stored().await != (0, 0)
    })
    .await;
    assert_eq!(read(&mut topic.client, "dlq.a", 0, 1).await[0].value.as_ref().map(|it| it.len()), Some(5));
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_archived_without_letters_if_a_stored_name_can_never_work_or_the_release_has_none() {
    for (release, prefix) in [("4.4", "other."), ("4.3", "dlq.")] {
        let node = TestNode::of_release(release, CONFIGS).await;
        let mut topic = Topic::create(&node.running, 1).await;
        topic.initialize(1, 0).await;
        topic.client.send(&create_with("dlq.a", 1, &[ENABLE]), 7).await;
        topic.configure_group(&[(TOPIC_NAME, "dlq.a")]).await;
        let change = resource(4, "", &[("errors.deadletterqueue.topic.name.prefix", 0, Some(prefix))]);
        topic.client.send(&alter_configs(vec![change]), 1).await;
        // The stored name does not keep the group's configs from being written again.
        topic.configure_group(&[(TOPIC_NAME, "dlq.a"), COPY]).await;
        topic.produce(0..1).await;
        let mut member = topic.member(&node.running, "a").await;
        member.fetch().await;
        member.acknowledge((0, 0), &[REJECT]).await;
        topic.await_complete(1).await;
        assert_eq!(read(&mut topic.client, "dlq.a", 0, 0).await, [], "{release}");
        node.running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn letter_that_its_topic_rejects_affects_no_other_and_every_result_is_counted() {
    let configs =
        "message.max.bytes=5000000\nerrors.deadletterqueue.topic.name.prefix=\nhttp.listener=127.0.0.1:0\n";
    let (node, mut topic) = Topic::start(1, configs).await;
    let configs = [ENABLE, ("segment.bytes", "1048576"), ("cleanup.policy", "compact")];
    topic.client.send(&create_with("dlq.a", 1, &configs), 7).await;
    topic.configure_group(&[(TOPIC_NAME, "dlq.a"), COPY]).await;
    let mut member = topic.member(&node.running, "a").await;
    for (offset, bytes) in (0..).zip([5, 1_500_000, 5, 5]) {
        topic.produce_to(0, offset..offset + 1, bytes, Millis(1)).await;
        member.fetch().await;
    }
    member.acknowledge((0, 2), &[REJECT]).await;
    let letters = Vec::from_iter(read(&mut topic.client, "dlq.a", 0, 3).await.iter().map(describe));
    let contents = Vec::from_iter(letters.iter().map(|it| it.split_once(" topic=").unwrap().0));
    assert_eq!(contents, [r#"Some("0") Some(5)"#, r#"Some("t-0-1") None"#, r#"Some("2") Some(5)"#]);

    let resources = vec![resource(2, "t", &[(ENABLE.0, 0, Some(ENABLE.1))])];
    topic.client.send(&alter_configs(resources), 1).await;
    topic.configure_group(&[(TOPIC_NAME, "t")]).await;
    member.acknowledge((3, 3), &[REJECT]).await;
    topic.await_complete(4).await;
    let page = scrape(&node.running).await;
    let count = |result| value(&page, &format!(r#"ottla_dead_letters_total{{result="{result}"}}"#));
    assert_eq!(["written", "incomplete", "lost"].map(count), [2.0, 1.0, 1.0]);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn original_headers_come_first_and_are_dropped_before_the_value() {
    let (node, mut topic) = Topic::start(1, "").await;
    topic.client.send(&create_with("dlq.a", 1, &[ENABLE, ("max.message.bytes", "1000")]), 7).await;
    topic.configure_group(&[(TOPIC_NAME, "dlq.a"), COPY]).await;
    let mut batch = BatchBuilder::default();
    for trace in [&b"7"[..], &[b'7'; 1000]] {
        let headers: [(&[u8], _); 3] =
            [(b"type", None), (b"__dlq.errors.group", Some(&b"earlier"[..])), (b"trace", Some(trace))];
        batch.append_with_headers(Millis(1), None, Some(b"v"), Headers::from_iter(headers).view());
    }
    topic.client.send(&produce_batch((topic.id, 0), -1, batch.build()), 13).await;
    let mut member = topic.member(&node.running, "a").await;
    member.fetch().await;
    member.acknowledge((0, 1), &[REJECT]).await;
    let letters = read(&mut topic.client, "dlq.a", 0, 2).await;
    let headers: Vec<_> = letters[0].headers.iter().collect();
    assert_eq!((headers.len(), &headers[..2]), (8, &[(&b"type"[..], None), (b"trace", Some(&b"7"[..]))][..]));
    assert!(headers.contains(&(b"__dlq.errors.group", Some(b"g"))));
    assert!(describe(&letters[1]).starts_with("None Some(1) topic=t partition=0 offset=1 "));
    node.running.stop().await;
}
