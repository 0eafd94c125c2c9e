//! Consumers of old records. They start at the log start offset, at a random offset or at a timestamp.

use ottla_model::ErrorCode;
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use ottla_protocol::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use ottla_record::Batches;

use super::TOPICS;
use super::counts::Event;
use super::state::{Session, partition};
use crate::cluster::layout::CLIENT_PORT;
use crate::cluster::session::{Leader, Phase, error_code};
use crate::cluster::topics::TOPIC;
use crate::cluster::transactions::{Outcome, read_committed};

const EARLIEST: i64 = -2;
const SEARCH_TIMEOUT_MS: i32 = 500;
/// The size limits of fetches: less than a batch, a few batches, and more than a segment.
const FETCH_BYTES: [i32; 3] = [1, 700, 8_000];
const FETCHES_IN_A_ROW: usize = 4;
const BETWEEN_MS_MAX: i64 = 100;

pub async fn consume(mut session: Session) {
    while session.phase() != Phase::Stopping {
        session.client.pause(BETWEEN_MS_MAX).await;
        let topic = session.pick(&TOPICS);
        if !session.state().exists(topic) {
            continue;
        }
        let Some(mut position) = seek(&mut session, topic).await else { continue };
        for _ in 0..FETCHES_IN_A_ROW {
            let (leader, max_bytes) = (session.leader(partition(topic)), session.pick(&FETCH_BYTES));
            match fetch(&mut session, leader, topic, position, max_bytes).await {
                Ok(next) => position = next,
                Err(error) => {
                    session.back_off(partition(topic), error).await;
                    break;
                }
            }
        }
    }
}

/// Returns an offset to read from.
async fn seek(session: &mut Session, topic: &'static str) -> Option<i64> {
    let (host, start) = list_offset(session, topic, EARLIEST).await?;
    session
        .state()
        .history
        .report_start(topic, start, || format!("host {host} lists {start} as the earliest offset"));
    let end = session.state().history.committed_end(topic);
    if start >= end || session.chance(300) {
        return (start < end).then_some(start);
    }
    let offset = start + session.client.random.below(end - start);
    // Transaction markers have the timestamps of other clocks.
    let timestamp = session.state().history.timestamp_at(topic, offset).filter(|_| topic != TOPIC);
    match timestamp {
        Some(timestamp) if session.chance(400) => search(session, topic, timestamp).await,
        _ => Some(offset),
    }
}

/// Looks up the timestamp of a known record, and checks the result.
async fn search(session: &mut Session, topic: &'static str, timestamp: i64) -> Option<i64> {
    let expected = session.state().history.first_since(topic, timestamp)?;
    let wipes = session.state().history.wipes(topic);
    let (host, found) = list_offset(session, topic, timestamp).await?;
    let mut state = session.state();
    if state.history.wipes(topic) != wipes {
        return None;
    }
    let evidence = || format!("host {host} finds the timestamp of offset {expected} at offset {found}");
    if found < 0 || found > expected {
        state.history.report_start(topic, found.max(expected + 1), evidence);
        return None;
    } else if state.history.timestamp_at(topic, found).is_some_and(|known| known < timestamp) {
        state.history.journal.fail(format!("in {topic}, {}", evidence()));
    } else if state.replicas.get(&(host, topic)).is_some_and(|replica| found < replica.local_start) {
        state.history.count(Event::TieredSearch);
    }
    Some(found)
}

/// Queries the leader once. Returns its id and the offset.
async fn list_offset(session: &mut Session, topic: &'static str, timestamp: i64) -> Option<(i32, i64)> {
    let leader = session.leader(partition(topic));
    let partitions =
        vec![ListOffsetsPartition { partition_index: 0, current_leader_epoch: leader.epoch, timestamp }];
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions }];
    let request =
        ListOffsetsRequest { replica_id: -1, topics, timeout_ms: SEARCH_TIMEOUT_MS, ..Default::default() };
    let response = session.send(partition(topic), &[request]).await.pop();
    let error = match response.and_then(|mut response| response.topics.pop()?.partitions.pop()) {
        Some(found) if found.error_code == 0 => return Some((leader.node, found.offset)),
        Some(failed) => error_code(failed.error_code),
        None => ErrorCode::NetworkException,
    };
    if !error.is_retriable() && !is_due_to_slip(session, (leader.node, topic), None, error) {
        // A broker that has lost an increase of its log start offset searches segments that may be deleted.
        let mut state = session.state();
        let evidence = || format!("a search on host {} fails with {}", leader.node, error.name());
        state.history.report_start(topic, 1, evidence);
    }
    session.back_off(partition(topic), error).await;
    None
}

/// Fetches once from a replica, and checks the response. Returns the next offset to fetch.
pub async fn fetch(
    session: &mut Session,
    replica: Leader,
    topic: &'static str,
    from: i64,
    max_bytes: i32,
) -> Result<i64, ErrorCode> {
    let host = Some(replica.node).filter(|host| *host > 0).ok_or(ErrorCode::LeaderNotAvailable)?;
    let partitions = vec![FetchPartition {
        current_leader_epoch: replica.epoch,
        fetch_offset: from,
        partition_max_bytes: max_bytes,
        ..Default::default()
    }];
    let topics = vec![FetchTopic { topic: topic.into(), topic_id: session.topic_id(topic), partitions }];
    let isolation_level = i8::from(topic == TOPIC || session.chance(500));
    let request =
        FetchRequest { max_wait_ms: 50, min_bytes: 1, isolation_level, topics, ..Default::default() };
    let local_start = session.state().replicas.get(&(host, topic)).map_or(0, |replica| replica.local_start);
    let wipes = session.state().history.wipes(topic);
    let response = session.client.ask_all(host, CLIENT_PORT, &[request], None).await.pop();
    let response = response.filter(|_| session.state().history.wipes(topic) == wipes);
    let data = response.and_then(|mut response| response.responses.pop()?.partitions.pop());
    let data = data.ok_or(ErrorCode::NetworkException)?;
    match error_code(data.error_code) {
        ErrorCode::None => check(session, topic, (from, local_start), data).map_err(|error| {
            session.fail(format!("fetch of {topic} from offset {from} on host {host}: {error}"));
            ErrorCode::CorruptMessage
        }),
        error if error.is_retriable() && error != ErrorCode::OffsetOutOfRange => Err(error),
        error if is_due_to_slip(session, (host, topic), Some(from), error) => Err(error),
        // A fetch waits while the store fails, so any other error means that the record is gone.
        error => {
            let evidence =
                || format!("a fetch from offset {from} on host {host} fails with {}", error.name());
            session.state().history.report_start(topic, from + 1, evidence);
            Err(error)
        }
    }
}

/// Returns whether a slip explains why a host cannot read at `offset`, or search without one. The audit reads later.
fn is_due_to_slip(
    session: &Session,
    (host, topic): (i32, &str),
    offset: Option<i64>,
    error: ErrorCode,
) -> bool {
    let mut state = session.state();
    if error != ErrorCode::UnknownServerError {
        return false;
    } else if state.segments.has_lost_records() {
        state.history.count(Event::ReadInHole);
    }
    state.segments.has_lost_records()
        || state.host_with_other_store == Some(host)
        || offset.map_or(state.history.wipes(topic) > 0, |at| state.history.may_be_lost(topic, at..at + 1))
}

fn check(
    session: &Session,
    topic: &'static str,
    (from, local_start): (i64, i64),
    data: PartitionData,
) -> Result<i64, String> {
    let bytes = data.records.and_then(|records| records.to_bytes()).unwrap_or_default();
    let mut expected = from;
    for (index, batch) in Batches::new(bytes.clone()).map_while(Result::ok).enumerate() {
        let (base, end) = (batch.header.base_offset.0, batch.header.next_offset().0);
        // A fetch leaves out the empty batches for lost offsets.
        let may_skip = base > expected && session.state().history.may_be_lost(topic, expected..base);
        if (!(base..end).contains(&expected) || index > 0 && base != expected) && !may_skip {
            return Err(format!("the batch {base}..{end} comes instead of offset {expected}"));
        }
        expected = end;
    }
    let (fetched, next) = read_committed(bytes, data.aborted_transactions.unwrap_or_default(), from)?;
    let is_audit = session.phase() == Phase::Stopping;
    let history = &mut session.state().history;
    for record in &fetched {
        history.place(topic, record.offset, record.record)?;
        history.settle(record.record, record.outcome)?;
        if record.offset < local_start && !is_audit {
            history.count(Event::TieredRecordRead);
            if record.outcome == Outcome::Aborted {
                history.count(Event::TieredRecordAborted);
            }
        }
    }
    match history.count_in(topic, from..next) {
        known if known == fetched.len() => Ok(next),
        known => Err(format!("{known} records are known up to offset {next}, but {} arrive", fetched.len())),
    }
}
