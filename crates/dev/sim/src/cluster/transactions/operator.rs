//! The operator. It sets up the cluster, and during the faults it moves leaders and coordinators, replaces replicas,
//! deletes a topic and raises `transaction.version`.

use std::collections::BTreeSet;

use ottla_metadata::features::TRANSACTION_VERSION;
use ottla_protocol::Records;
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::records::transaction::{
    TransactionLogKey, TransactionLogValue, TransactionRecordKey, TransactionRecordValue,
};
use ottla_record::{BatchBuilder, Compression};
use ottla_runtime::clock;

use super::state::{Session, transaction_coordinator, transactional_id};
use super::{DATA, EPOCH_MAX, INTERNAL, PASSING, PRODUCERS, TRANSACTION_TIMEOUT_MS};
use crate::cluster::client::{GROUP_KEY, TRANSACTION_KEY};
use crate::cluster::layout::BROKERS;
use crate::cluster::session::{Partition, Phase};
use crate::cluster::topics::{
    COMPACTED_TOPIC, PARTITIONS, PASSING_TOPIC, STATE_PARTITIONS, STATE_TOPIC, TOPIC,
};

const BETWEEN_MS_MAX: i64 = 1_000;
/// Segments of about twenty batches, so that transactions span them.
const SMALL_SEGMENTS: (&str, &str) = ("internal.segment.bytes", "2000");
/// The first producer id of the transactional ids whose state the operator writes, far above the controller's.
const AGED_PRODUCER_ID: i64 = 1 << 40;
const EPOCHS_LEFT_MAX: i64 = 20;

/// Creates all topics, and brings the transactional ids close to the exhaustion of their epochs.
pub async fn set_up(mut session: Session) {
    // Only this client id may produce to an internal topic.
    session.client.client_id = "__admin_client";
    session.client.create_with(TOPIC, PARTITIONS, &[SMALL_SEGMENTS]).await;
    session.client.create_with(COMPACTED_TOPIC, 1, &[SMALL_SEGMENTS, ("cleanup.policy", "compact")]).await;
    session.client.create_with(PASSING_TOPIC, 1, &[]).await;
    for key_type in [GROUP_KEY, TRANSACTION_KEY] {
        session.client.find_coordinator(key_type, "any").await;
    }
    for partition in [DATA.as_slice(), &INTERNAL, &[PASSING]].concat() {
        while session.leader(partition).node <= 0 {
            session.refresh(partition.topic).await;
        }
    }
    for slot in 0..PRODUCERS {
        write_aged_state(&mut session, slot).await;
    }
    // A coordinator reads those records only when it loads its partition.
    for index in 0..STATE_PARTITIONS {
        let partition = Partition::new(STATE_TOPIC, index);
        let before = session.leader(partition).node;
        while session.leader(partition).node == before {
            session.change_leader(partition).await;
        }
    }
}

/// Writes the state of an idle transactional id that has only a few epochs left.
async fn write_aged_state(session: &mut Session, slot: usize) {
    let id = transactional_id(slot);
    let to = transaction_coordinator(&id);
    let key = TransactionRecordKey::TransactionLog(TransactionLogKey { transactional_id: id });
    let value = TransactionRecordValue::TransactionLog(TransactionLogValue {
        producer_id: AGED_PRODUCER_ID + slot as i64,
        producer_epoch: EPOCH_MAX - session.client.random.below(EPOCHS_LEFT_MAX) as i16,
        transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
        transaction_last_update_timestamp_ms: clock::now().0,
        transaction_start_timestamp_ms: -1,
        ..Default::default()
    });
    let (key, value) =
        (key.encode().expect("the key is valid"), value.encode(0).expect("the value is valid"));
    let mut batch = BatchBuilder::new(Compression::NONE);
    batch.append(clock::now(), Some(&key), Some(&value));
    let partition_data =
        vec![PartitionProduceData { index: to.index, records: Some(Records::from(batch.build())) }];
    let topic = TopicProduceData {
        name: STATE_TOPIC.into(),
        topic_id: session.topic_id(STATE_TOPIC),
        partition_data,
    };
    let request =
        ProduceRequest { acks: -1, timeout_ms: 1_000, topic_data: vec![topic], ..Default::default() };
    let result =
        session.call(to, &request, |response| response.responses[0].partition_responses[0].error_code).await;
    if let Err(error) = result {
        session.state().history.fail(format!("cannot write to {to}: {}", error.name()));
    }
}

/// Runs until the faults end, and then restores three replicas of every partition.
pub async fn operate(mut session: Session, final_version: i16) {
    let mut shrunk = BTreeSet::new();
    while session.phase() == Phase::Faults {
        session.client.pause(BETWEEN_MS_MAX).await;
        let leader = 1 + session.client.random.below(BROKERS.into()) as i32;
        let (version, is_passing_deleted) = {
            let state = session.state();
            (state.version, state.is_passing_deleted)
        };
        match session.client.random.below(10) {
            0..=2 if version < final_version => {
                if session.client.upgrade(TRANSACTION_VERSION, version + 1).await {
                    session.state().version += 1;
                    session.state().history.note(format!("{TRANSACTION_VERSION} is {}", version + 1));
                }
            }
            3 if !is_passing_deleted => {
                session.client.delete(PASSING_TOPIC).await;
                session.state().is_passing_deleted = true;
                session.state().history.note(format!("topic {PASSING_TOPIC} is deleted"));
            }
            // The replica that is added later is built from the leader's log, which may have been compacted.
            4 => {
                let partition = session.pick(&DATA[2..]);
                session.move_leader(partition, leader, BROKERS - 1).await;
                session.client.pause(BETWEEN_MS_MAX).await;
                session.move_leader(partition, leader, BROKERS).await;
                shrunk.insert(partition);
            }
            choice => {
                let partition = session.pick(if choice % 3 == 0 { &DATA } else { &INTERNAL });
                session.move_leader(partition, leader, BROKERS).await;
            }
        }
    }
    while session.phase() == Phase::Healed {
        for partition in &shrunk {
            session.client.reassign(partition.topic, partition.index, (1..=BROKERS).collect()).await;
        }
        session.client.pause(BETWEEN_MS_MAX).await;
    }
}
