//! A script in which an unclean election takes records from the source that the mirror has copied.
//!
//! The mirror partition must fail and keep its records, also under a new leader, whether the source's new log is
//! shorter, as long or longer. It is then aligned, and the audit compares it with the source.

use bytes::Bytes;
use ottla_metadata::mirrors::MirrorState::{LogAlignment, Mirroring};
use ottla_protocol::api::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic};

use super::counts::Event;
use super::link::Link;
use super::producer::Producer;
use super::state::{Actor, DIVERGING};
use crate::cluster::layout::BROKERS;

const UNCLEAN: i8 = 1;
const COMMON_RECORDS: i64 = 3;
/// The first may still reach the paused follower, in the response to its last fetch.
const LOST_RECORDS: i64 = 4;

pub async fn run(source: &mut Actor, link: &mut Link) {
    source.begin_step(format!("{DIVERGING} has not been written"));
    source.session.client.create_with(DIVERGING.topic, 1, &[]).await;
    source.find_leader(DIVERGING).await;
    link.create_topic(DIVERGING.topic, 1, &[], source.session.topic_id(DIVERGING.topic)).await;
    link.actor.find_leader(DIVERGING).await;
    produce(source, COMMON_RECORDS).await;
    let stale = source.session.leader(DIVERGING).node % BROKERS + 1;
    source.session.state().paused = vec![stale];
    produce(source, LOST_RECORDS).await;
    let (end, _) = fetch(source).await;
    link.wait(&[DIVERGING], "has not caught up", |it| it.leader.high_watermark == end).await;
    let copied = fetch(&mut link.actor).await;

    // The mirror must not see the short log if the source is to grow past it again.
    source.cut_off();
    source.session.state().paused = (1..=BROKERS).filter(|broker| *broker != stale).collect();
    elect(source, stale).await;
    source.session.state().paused.clear();
    let count = source.session.pick(&[0, LOST_RECORDS - 1, LOST_RECORDS, 2 * LOST_RECORDS]);
    produce(source, count).await;
    source.net.heal();

    let mut epoch = -1;
    for _ in 0..2 {
        let found = link
            .wait(&[DIVERGING], "has not failed", |it| it.leader.is_failed && it.leader.leader_epoch > epoch);
        let status = found.await.remove(0).leader;
        if status.error.is_none() || status.log_end_offset != end || fetch(&mut link.actor).await != copied {
            return link
                .actor
                .fail(format!("the failed {DIVERGING} has changed, or gives no reason: {status:?}"));
        }
        epoch = status.leader_epoch;
        link.actor.begin_step(format!("{DIVERGING} keeps its leader"));
        while link.actor.session.leader(DIVERGING).epoch <= epoch {
            link.actor.session.change_leader(DIVERGING).await;
        }
    }
    link.set_state(&[DIVERGING.topic], LogAlignment).await;
    link.finish_step(&[DIVERGING], LogAlignment, Mirroring).await;
    link.actor.count(Event::Divergence);
}

async fn produce(source: &mut Actor, count: i64) {
    let mut producer = Producer::new(source.fork(), 0);
    for _ in 0..count {
        while producer.produce_one(DIVERGING).await.is_err() {
            source.pause(100).await;
        }
    }
}

/// Requests unclean elections until this broker is the leader.
async fn elect(source: &mut Actor, broker: i32) {
    source.begin_step(format!("broker {broker} does not lead {DIVERGING}"));
    let partitions = TopicPartitions { topic: DIVERGING.topic.into(), partitions: vec![DIVERGING.index] };
    let request = ElectLeadersRequest {
        election_type: UNCLEAN,
        topic_partitions: Some(vec![partitions]),
        timeout_ms: 500,
    };
    while source.session.leader(DIVERGING).node != broker {
        source.session.client.ask_anybody(&request).await;
        source.session.refresh(DIVERGING.topic).await;
        source.pause(100).await;
    }
}

/// Returns the high watermark and all batches below it.
async fn fetch(actor: &mut Actor) -> (i64, Bytes) {
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topic_id = actor.session.topic_id(DIVERGING.topic);
    let topics = vec![FetchTopic { topic: DIVERGING.topic.into(), topic_id, partitions }];
    let request = FetchRequest { topics, ..Default::default() };
    loop {
        let result =
            actor.session.call(DIVERGING, &request, |it| it.responses[0].partitions[0].error_code).await;
        if let Ok(mut response) = result {
            let data = response.responses[0].partitions.remove(0);
            return (
                data.high_watermark,
                data.records.and_then(|records| records.to_bytes()).unwrap_or_default(),
            );
        }
    }
}
