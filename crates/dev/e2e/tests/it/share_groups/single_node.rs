//! Every outcome of a delivery, with kafka-clients on one node. Apache Kafka passes the same scenarios.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_client::Acknowledgement::{Accept, Reject, Release, Renew};
use ottla_e2e::cluster::pause;
use ottla_e2e::node::{Implementation, Node};

use super::PROPERTIES;
use super::consumer::{ShareClient, ShareConsumer};
use super::queue::{DeadLetter, Queue};
use crate::transactions::observer::{Observer, eventually};

const LOCK_DURATION: &str = "share.record.lock.duration.ms";
/// A poll that is long enough for a fetch.
const SHORT_POLL: Duration = Duration::from_millis(200);

type Scenario = fn(&Queue<'_>, &ShareClient) -> Result<()>;

/// Each scenario, with the name of its topic and group.
const SCENARIOS: [(&str, Scenario); 8] = [
    ("explicit", only_released_record_is_delivered_again),
    ("implicit", next_poll_accepts_in_implicit_mode),
    ("timeout", expired_lock_passes_record_to_another_member),
    ("renew", renewed_lock_outlasts_its_duration),
    ("limit", record_is_archived_at_delivery_limit),
    ("modes", only_record_limit_mode_stops_inside_a_batch),
    ("isolation", read_committed_skips_aborted_and_waits_for_open_transactions),
    ("letters", rejected_and_undeliverable_records_become_dead_letters),
];

pub fn run() -> Result<()> {
    let properties = format!("{PROPERTIES}transaction.state.log.num.partitions=1");
    let node = Node::start(Implementation::under_test(), &properties)?;
    let (observer, java) = (Observer::new(&node.bootstrap())?, ShareClient::java(&node.bootstrap())?);
    for (name, scenario) in SCENARIOS {
        let outcome = Queue::create(&observer, name, &[&[1]]).and_then(|queue| scenario(&queue, &java));
        node.explained(outcome.with_context(|| format!("scenario {name}")))?;
    }
    Ok(())
}

/// Polls until the lag is 0, and fails if a record arrives. A poll also sends implicit acknowledgements, and those of
/// transaction markers.
fn finish(queue: &Queue<'_>, mut consumer: Box<dyn ShareConsumer>) -> Result<()> {
    let unexpected = eventually(|| {
        let polled = consumer.poll(SHORT_POLL);
        if polled.as_ref().is_ok_and(Vec::is_empty) {
            let lag = queue.lag()?;
            ensure!(lag == [0], "the lag is {lag:?}");
        }
        Ok(polled)
    })??;
    ensure!(unexpected.is_empty(), "further records were delivered: {unexpected:?}");
    consumer.close()
}

fn only_released_record_is_delivered_again(queue: &Queue<'_>, java: &ShareClient) -> Result<()> {
    queue.produce(0..4)?;
    let mut consumer = java.subscribe(queue.name, &[])?;
    consumer.receive(&[(0, 1), (1, 1), (2, 1), (3, 1)])?;
    consumer.acknowledge(&[Accept, Release, Reject, Accept])?;
    queue.await_lag(&[1])?;
    consumer.accept_all(&[(1, 2)])?;
    finish(queue, consumer)
}

fn next_poll_accepts_in_implicit_mode(queue: &Queue<'_>, java: &ShareClient) -> Result<()> {
    queue.produce(0..2)?;
    let mut consumer = java.subscribe(queue.name, &[("share.acknowledgement.mode", "implicit")])?;
    consumer.receive(&[(0, 1), (1, 1)])?;
    finish(queue, consumer)
}

fn expired_lock_passes_record_to_another_member(queue: &Queue<'_>, java: &ShareClient) -> Result<()> {
    queue.configure(LOCK_DURATION, "1000")?;
    queue.produce(0..1)?;
    let (mut slow, mut other) = (java.subscribe(queue.name, &[])?, java.subscribe(queue.name, &[])?);
    slow.receive(&[(0, 1)])?;
    queue.configure(LOCK_DURATION, "60000")?;
    other.receive(&[(0, 2)])?;
    let late = slow.try_acknowledge(&[Accept])?;
    ensure!(
        late == [(0, Err("InvalidRecordStateException".into()))].into(),
        "the late accept returned {late:?}"
    );
    other.acknowledge(&[Accept])?;
    slow.close()?;
    finish(queue, other)
}

fn renewed_lock_outlasts_its_duration(queue: &Queue<'_>, java: &ShareClient) -> Result<()> {
    const LOCK: Duration = Duration::from_secs(3);
    queue.configure(LOCK_DURATION, &LOCK.as_millis().to_string())?;
    queue.produce(0..1)?;
    let mut consumer = java.subscribe(queue.name, &[])?;
    consumer.receive(&[(0, 1)])?;
    let acquired = Instant::now();
    while acquired.elapsed() < LOCK + SHORT_POLL {
        consumer.acknowledge(&[Renew])?;
        consumer.receive(&[(0, 1)])?;
        pause();
    }
    consumer.acknowledge(&[Accept])?;
    finish(queue, consumer)
}

fn record_is_archived_at_delivery_limit(queue: &Queue<'_>, java: &ShareClient) -> Result<()> {
    queue.configure("share.delivery.count.limit", "3")?;
    queue.produce(0..1)?;
    let mut consumer = java.subscribe(queue.name, &[])?;
    for count in 1..=3 {
        consumer.receive(&[(0, count)])?;
        consumer.acknowledge(&[Release])?;
    }
    finish(queue, consumer)
}

fn only_record_limit_mode_stops_inside_a_batch(queue: &Queue<'_>, java: &ShareClient) -> Result<()> {
    queue.produce(0..6)?;
    let subscribe =
        |mode| java.subscribe(queue.name, &[("share.acquire.mode", mode), ("max.poll.records", "2")]);
    let (mut limited, mut batched) = (subscribe("record_limit")?, subscribe("batch_optimized")?);
    limited.receive(&[(0, 1), (1, 1)])?;
    batched.receive(&[(2, 1), (3, 1), (4, 1), (5, 1)])?;
    limited.acknowledge(&[Accept; 2])?;
    batched.acknowledge(&[Accept; 4])?;
    limited.close()?;
    finish(queue, batched)
}

fn read_committed_skips_aborted_and_waits_for_open_transactions(
    queue: &Queue<'_>,
    java: &ShareClient,
) -> Result<()> {
    queue.configure("share.isolation.level", "read_committed")?;
    let producer = queue.producer(&[("transactional.id", queue.name)])?;
    producer.init_transactions()?;
    // Each record is numbered with its offset. The markers have the odd offsets.
    let begin_with = |offset: i64| {
        producer.begin_transaction()?;
        queue.produce_with(&producer, offset..offset + 1)
    };
    begin_with(0)?;
    producer.commit_transaction()?;
    begin_with(2)?;
    producer.abort_transaction()?;
    begin_with(4)?;

    let mut consumer = java.subscribe(queue.name, &[])?;
    consumer.accept_all(&[(0, 1)])?;
    let early = consumer.poll(SHORT_POLL)?;
    ensure!(early.is_empty(), "uncommitted records were delivered: {early:?}");
    producer.commit_transaction()?;
    consumer.accept_all(&[(4, 1)])?;
    finish(queue, consumer)
}

fn rejected_and_undeliverable_records_become_dead_letters(
    queue: &Queue<'_>,
    java: &ShareClient,
) -> Result<()> {
    queue.enable_dead_letters(&[1])?;
    queue.configure("share.delivery.count.limit", "2")?;
    queue.produce(0..2)?;
    let mut consumer = java.subscribe(queue.name, &[])?;
    consumer.receive(&[(0, 1), (1, 1)])?;
    consumer.acknowledge(&[Accept, Reject])?;
    queue.await_lag(&[0])?;

    queue.configure("errors.deadletterqueue.copy.record.enable", "true")?;
    queue.produce(2..3)?;
    for count in 1..=2 {
        consumer.receive(&[(2, count)])?;
        consumer.acknowledge(&[Release])?;
    }
    finish(queue, consumer)?;

    let headers = |offset, count, message| {
        let names = ["topic", "partition", "offset", "group", "delivery.count", "message"];
        let values = [queue.name, "0", offset, queue.name, count, message];
        names.iter().zip(values).map(|(name, value)| (format!("__dlq.errors.{name}"), value.into())).collect()
    };
    let expected = [
        DeadLetter { key: None, value: None, headers: headers("1", "1", "Offset rejected by client.") },
        DeadLetter {
            key: Some("key2".into()),
            value: Some("2".into()),
            headers: headers("2", "2", "Offset delivery count exceeded the threshold."),
        },
    ];
    let letters = queue.dead_letters()?;
    ensure!(letters == expected, "the dead letters are {letters:?}, not {expected:?}");
    Ok(())
}
