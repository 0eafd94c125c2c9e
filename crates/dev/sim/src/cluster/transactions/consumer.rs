//! Read-committed consumers of records and of stable offsets.
//!
//! They fetch records from random offsets, with limits down to one byte, and fetch offsets with `require_stable`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_commit_log::{FirstBatch, LogView};
use ottla_model::{ErrorCode, Offset};
use ottla_protocol::api::fetch::{
    AbortedTransaction, FetchPartition, FetchRequest, FetchTopic, PartitionData,
};
use ottla_protocol::api::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ottla_record::Batches;
use ottla_record::control::ControlType;

use super::history::{Fetched, Outcome};
use super::state::{Session, offset_key};
use super::{DATA, PRODUCERS};
use crate::cluster::session::{Partition, Phase, error_code, group_coordinator};
use crate::cluster::topics::TOPIC;

pub const READ_COMMITTED: i8 = 1;
/// The size limits of fetches: less than a batch, a few batches, and more than a segment.
const FETCH_BYTES: [i32; 4] = [1, 250, 700, 8_000];

/// Follows the end of every partition, and in between fetches from random earlier offsets.
pub async fn read_records(mut session: Session) {
    let mut positions = BTreeMap::new();
    while session.phase() != Phase::Stopping {
        let partition = session.pick(&DATA);
        let position = positions.entry(partition).or_insert(0);
        let (from, max_bytes) = match session.chance(300) {
            true => (session.client.random.below(*position), session.pick(&FETCH_BYTES)),
            false => (*position, session.pick(&FETCH_BYTES[2..])),
        };
        if let Some((next, _)) = fetch(&mut session, partition, from, max_bytes).await {
            *position = next.max(*position);
        }
        session.client.pause(100).await;
    }
}

/// Fetches once and checks the response. Returns the next offset to fetch and the high watermark.
pub async fn fetch(
    session: &mut Session,
    partition: Partition,
    from: i64,
    max_bytes: i32,
) -> Option<(i64, i64)> {
    let leader = session.leader(partition);
    let partitions = vec![FetchPartition {
        partition: partition.index,
        current_leader_epoch: leader.epoch,
        fetch_offset: from,
        partition_max_bytes: max_bytes,
        ..Default::default()
    }];
    let topic =
        FetchTopic { topic: partition.topic.into(), topic_id: session.topic_id(partition.topic), partitions };
    let request = FetchRequest {
        max_wait_ms: 50,
        min_bytes: 1,
        isolation_level: READ_COMMITTED,
        topics: vec![topic],
        ..Default::default()
    };
    let response = session.send(partition, &[request]).await.pop();
    let data = response.and_then(|mut response| response.responses.pop()?.partitions.pop());
    let checked = match data.as_ref().map_or(ErrorCode::NetworkException, |data| error_code(data.error_code))
    {
        ErrorCode::None => check(session, leader.node, partition, from, data?),
        error if error.is_retriable() => {
            session.back_off(partition, error).await;
            return None;
        }
        error => Err(error.name().to_owned()),
    };
    let fail = |error| {
        let violation = format!("fetch of {partition} from offset {from} on host {}: {error}", leader.node);
        session.state().history.fail(violation);
    };
    checked.map_err(fail).ok()
}

fn check(
    session: &Session,
    node: i32,
    partition: Partition,
    from: i64,
    data: PartitionData,
) -> Result<(i64, i64), String> {
    let PartitionData { high_watermark, last_stable_offset, .. } = data;
    let bytes = data.records.and_then(|records| records.to_bytes()).unwrap_or_default();
    let (fetched, next) = read_committed(bytes, data.aborted_transactions.unwrap_or_default(), from)?;
    if last_stable_offset > high_watermark || next > last_stable_offset.max(from) {
        return Err(format!(
            "the records end at {next}, the last stable offset is {last_stable_offset} and the high watermark is \
             {high_watermark}"
        ));
    }
    session.state().history.check_fetch(node, partition, from..next, &fetched);
    Ok((next, high_watermark))
}

/// Interprets fetched bytes as a read-committed consumer does. Returns the records from offset `from` on, and the next
/// offset to fetch.
pub fn read_committed(
    bytes: Bytes,
    mut aborted: Vec<AbortedTransaction>,
    from: i64,
) -> Result<(Vec<Fetched>, i64), String> {
    let (mut fetched, mut next, mut aborting) = (Vec::new(), from, BTreeSet::new());
    // The last batch may be incomplete.
    for batch in Batches::new(bytes).map_while(Result::ok) {
        batch.verify_crc().map_err(|error| error.to_string())?;
        let (producer_id, last_offset) = (batch.header.producer_id.0, batch.header.last_offset().0);
        let begun = aborted.extract_if(.., |transaction| transaction.first_offset <= last_offset);
        aborting.extend(begun.map(|transaction| transaction.producer_id));
        for record in batch.records().map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            if batch.header.is_control() {
                if record.key.as_deref().and_then(ControlType::from_key) == Some(ControlType::Abort) {
                    aborting.remove(&producer_id);
                }
            } else if record.offset.0 >= from {
                let value = record.value.as_deref().and_then(|value| value.first_chunk());
                let number = u64::from_be_bytes(*value.ok_or("a record has a value that no producer sent")?);
                let outcome =
                    if aborting.contains(&producer_id) { Outcome::Aborted } else { Outcome::Committed };
                fetched.push(Fetched { offset: record.offset.0, record: number as usize, outcome });
            }
        }
        next = next.max(last_offset + 1);
    }
    Ok((fetched, next))
}

/// Fetches the stable offsets of random slots.
pub async fn read_offsets(mut session: Session) {
    while session.phase() != Phase::Stopping {
        let slot = session.client.random.below(PRODUCERS as i64 + 1) as usize;
        let _ = fetch_offset(&mut session, slot).await;
        session.client.pause(150).await;
    }
}

/// Fetches the offset of a slot once with `require_stable`, and checks it.
pub async fn fetch_offset(session: &mut Session, slot: usize) -> Result<(), ErrorCode> {
    let (group, partition) = offset_key(slot);
    let topic_id = session.topic_id(TOPIC);
    let topic = OffsetFetchRequestTopics { name: TOPIC.into(), topic_id, partition_indexes: vec![partition] };
    let groups = vec![OffsetFetchRequestGroup {
        group_id: group.into(),
        topics: Some(vec![topic]),
        ..Default::default()
    }];
    let request = OffsetFetchRequest { groups, require_stable: true, ..Default::default() };
    let acknowledged = session.state().history.acknowledged_offsets(slot);
    let to = group_coordinator(group);
    let error = match session.send(to, &[request]).await.pop().and_then(|mut response| response.groups.pop())
    {
        None => ErrorCode::NetworkException,
        Some(group) if group.error_code != 0 => error_code(group.error_code),
        Some(group) => match group.topics.first().and_then(|topic| topic.partitions.first()) {
            Some(result) if result.error_code == 0 => {
                session.state().history.check_stable_offset(slot, result.committed_offset, &acknowledged);
                return Ok(());
            }
            result => error_code(result.map_or(-1, |result| result.error_code)),
        },
    };
    if !error.is_retriable() {
        session.state().history.fail(format!("OffsetFetch of {group} fails with {}", error.name()));
    }
    session.back_off(to, error).await;
    Err(error)
}

/// Returns the batches of a log from offset `from` and below `bound`, with the aborted transactions that overlap them.
pub fn read(
    view: &LogView,
    from: i64,
    bound: Offset,
    max_bytes: i32,
) -> Result<(Bytes, Vec<AbortedTransaction>), String> {
    let plan = view.read(Offset(from), bound, max_bytes as usize, FirstBatch::Whole);
    let plan = plan.map_err(|error| error.to_string())?;
    let aborted =
        view.aborted_transactions(Offset(from), plan.upper_bound).map_err(|error| error.to_string())?;
    let aborted = aborted.iter().map(|transaction| AbortedTransaction {
        producer_id: transaction.producer_id.0,
        first_offset: transaction.first_offset.0,
    });
    Ok((plan.to_bytes().map_err(|error| error.to_string())?, aborted.collect()))
}
