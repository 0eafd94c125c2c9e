//! The clients of transactions: their set-up, the upgrade of `transaction.version`, and their final audit.
//!
//! The seed selects `transaction.version` 0, 1 or 2, or an upgrade during the run. `producer` has the producers, and
//! `offsets` the offsets that they commit.

mod offsets;
mod producer;

use std::collections::BTreeMap;

use ottla_coordinator::partition_for;
use ottla_metadata::features::TRANSACTION_VERSION;
use ottla_protocol::Records;
use ottla_protocol::Str;
use ottla_protocol::api::describe_transactions::DescribeTransactionsRequest;
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::records::transaction::{
    TransactionLogKey, TransactionLogValue, TransactionRecordKey, TransactionRecordValue,
};
use ottla_record::{BatchBuilder, Compression};
use ottla_runtime::clock;

use self::offsets::{fetch_offset, offset_key};
use super::configs::transaction_versions;
use super::state::{Combined, Session};
use crate::cluster::client::{GROUP_KEY, TRANSACTION_KEY};
use crate::cluster::session::Partition;
use crate::cluster::topics::{OFFSETS_TOPIC, STATE_PARTITIONS, STATE_TOPIC};

/// The number of long-lived transactional ids. Each has a slot, which selects its group and the partition of its
/// offsets. One more slot is shared by the ids that abandon their only transaction.
const PRODUCERS: usize = 3;
const TRANSACTION_TIMEOUT_MS: i32 = 2_500;
/// The highest epoch that a producer may receive.
const EPOCH_MAX: i16 = i16::MAX - 1;
/// The first producer id of the transactional ids whose state the operator writes, far above the controller's.
const AGED_PRODUCER_ID: i64 = 1 << 40;
const EPOCHS_LEFT_MAX: i64 = 20;

/// Returns the long-lived transactional id of a slot.
fn transactional_id(slot: usize) -> Str {
    format!("producer-{slot}").into()
}

/// Returns the partition whose leader coordinates a transactional id.
fn transaction_coordinator(id: &str) -> Partition {
    Partition::new(STATE_TOPIC, partition_for(id, STATE_PARTITIONS))
}

/// Creates the coordinators' topics, and starts the clients.
pub async fn start(session: &mut Session) {
    for (key_type, topic) in [(GROUP_KEY, OFFSETS_TOPIC), (TRANSACTION_KEY, STATE_TOPIC)] {
        session.client.find_coordinator(key_type, "any").await;
        session.discover(Partition::new(topic, 0)).await;
    }
    let (version, final_version) = transaction_versions(&session.state().plan);
    session.state().version = version;
    if session.state().plan.internal_replicas > 1 && session.chance(500) {
        age_ids(session.fork()).await;
    }
    for slot in 0..PRODUCERS {
        session.spawn(|session| producer::run_instances(session, slot));
    }
    session.spawn(producer::abandon_transactions);
    session.spawn(offsets::read_offsets);
    session.spawn(|session| upgrade(session, final_version));
}

/// Brings the transactional ids close to the exhaustion of their epochs.
async fn age_ids(mut session: Session) {
    // Only this client id may produce to an internal topic.
    session.client.client_id = "__admin_client";
    for slot in 0..PRODUCERS {
        write_aged_state(&mut session, slot).await;
    }
    // A coordinator reads those records only when it loads its partition.
    for partition in (0..STATE_PARTITIONS).map(|index| Partition::new(STATE_TOPIC, index)) {
        let before = session.leader(partition).epoch;
        while session.leader(partition).epoch == before {
            session.rotate_leader(partition).await;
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

async fn upgrade(mut session: Session, final_version: i16) {
    while session.state().version < final_version && session.pause_during_faults(6_000).await {
        let version = session.state().version + 1;
        if session.client.upgrade(TRANSACTION_VERSION, version).await {
            session.state().version = version;
            session.note(format!("{TRANSACTION_VERSION} is {version}"));
        }
    }
}

/// Describes a slot that has no commit beyond those in `before`, if there is one.
pub fn stalled(state: &Combined, before: &BTreeMap<usize, usize>) -> Option<String> {
    let slot = (0..PRODUCERS).find(|slot| state.commits.get(slot) == before.get(slot))?;
    Some(format!("{} has not committed since the faults ended", transactional_id(slot)))
}

/// Waits until every transaction has completed, and then fetches all offsets.
pub async fn audit(mut session: Session) {
    let ids = session.state().transactional_ids.clone();
    for id in ids {
        let request = DescribeTransactionsRequest { transactional_ids: vec![id.clone()] };
        loop {
            let result = session.call(transaction_coordinator(&id), &request, |response| {
                response.transaction_states.first().map_or(-1, |state| state.error_code)
            });
            let state = match result.await {
                Ok(response) => response.transaction_states[0].transaction_state.to_string(),
                Err(error) => error.name().to_owned(),
            };
            let is_forgotten = state == "TRANSACTIONAL_ID_NOT_FOUND" && session.may_forget_ids(&state);
            if is_forgotten || matches!(&*state, "Empty" | "CompleteCommit" | "CompleteAbort") {
                break;
            }
            session.wait_while(format!("the transaction of {id} is still {state}")).await;
        }
    }
    for slot in 0..=PRODUCERS {
        while let Err(error) = fetch_offset(&mut session, slot).await {
            let obstacle = format!("OffsetFetch of {} fails with {}", offset_key(slot).0, error.name());
            // An offset stays pending if its marker is lost.
            if session.state().history.excuses(&[STATE_TOPIC, OFFSETS_TOPIC], &obstacle) {
                break;
            }
            session.wait_while(obstacle).await;
        }
    }
}
