//! The consumers. One follows the end of every partition, with or without fetch sessions. Another reads from the log
//! start offset, from random offsets and from timestamps, with limits down to one byte.

use std::collections::BTreeMap;

use ottla_model::ErrorCode;
use ottla_protocol::api::fetch::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic, PartitionData};
use ottla_protocol::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use ottla_tier::METADATA_TOPIC;

use super::configs::DELAY_MS;
use super::plan::Part;
use super::state::{Combined, Session};
use crate::cluster::allowances::Allowance;
use crate::cluster::batches::{Fetched, Outcome, READ_COMMITTED, read_committed};
use crate::cluster::findings::Event;
use crate::cluster::history::Cause;
use crate::cluster::session::{Leader, Partition, Phase, error_code};

pub const EARLIEST: i64 = -2;
const SEARCH_TIMEOUT_MS: i32 = 500;
/// The size limits of fetches: less than a batch, a few batches, and more than a segment.
const FETCH_BYTES: [i32; 4] = [1, 250, 700, 12_000];

/// What a consumer wants from one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    pub partition: Partition,
    pub leader: Leader,
    pub from: i64,
    pub max_bytes: i32,
}

/// The checked result of a read-committed fetch.
pub struct Received {
    pub records: Vec<Fetched>,
    pub next: i64,
    pub last_stable_offset: i64,
    pub high_watermark: i64,
}

/// A fetch session with one broker.
#[derive(Default)]
struct FetchSession {
    id: i32,
    epoch: i32,
    partitions: Vec<Wanted>,
}

/// Follows the end of every partition.
pub async fn follow(mut session: Session) {
    let mut sessions = BTreeMap::<i32, FetchSession>::new();
    // A fetch returns one tiered segment, so a consumer that is behind stays with that partition.
    let mut behind = None;
    while session.phase() != Phase::Stopping {
        let partition = behind.take().unwrap_or_else(|| session.pick_data());
        let (node, data) = (session.leader(partition).node, session.state().data.clone());
        let want = |partition: Partition| {
            let from = session.state().positions.get(&partition).copied().unwrap_or(0);
            Wanted { partition, leader: session.leader(partition), from, max_bytes: FETCH_BYTES[3] }
        };
        let wanted = Vec::from_iter(data.into_iter().map(want).filter(|it| it.leader.node == node));
        let known = sessions.remove(&node).unwrap_or_default();
        let mut request = request(&session, wanted.iter().filter(|it| !known.partitions.contains(it)));
        if session.has(Part::FetchSessions) {
            let forgotten =
                known.partitions.iter().filter(|old| wanted.iter().all(|it| it.partition != old.partition));
            let forget = |Wanted { partition, .. }: &Wanted| ForgottenTopic {
                topic_id: session.topic_id(partition.topic),
                partitions: vec![partition.index],
                ..Default::default()
            };
            (request.session_id, request.session_epoch) = (known.id, known.epoch);
            request.forgotten_topics_data = forgotten.map(forget).collect();
        }
        let Some(response) = session.send(partition, &[request]).await.pop().filter(|it| it.error_code == 0)
        else {
            session.back_off(partition, ErrorCode::NetworkException).await;
            continue;
        };
        session.state().history.findings.events.count(Event::IncrementalFetch, usize::from(known.id != 0));
        let (mut is_intact, mut has_records) = (response.session_id != 0, false);
        for topic in response.responses {
            for data in topic.partitions {
                let is_its = |it: &&Wanted| {
                    (session.topic_id(it.partition.topic), it.partition.index)
                        == (topic.topic_id, data.partition_index)
                };
                let Some(&wanted) = wanted.iter().find(is_its) else { continue };
                let (is_empty, end) =
                    (data.records.as_ref().is_none_or(|it| it.is_empty()), data.last_stable_offset);
                has_records |= !is_empty;
                is_intact &= advance(&mut session, wanted, data).await;
                let position = session.state().positions.get(&wanted.partition).copied().unwrap_or(0);
                if !is_empty && (wanted.from + 1..end).contains(&position) {
                    behind = Some(wanted.partition);
                }
            }
        }
        if is_intact {
            sessions.insert(
                node,
                FetchSession { id: response.session_id, epoch: known.epoch + 1, partitions: wanted },
            );
        }
        session.client.pause(if has_records { 40 } else { 200 }).await;
    }
}

/// Moves the position by a response. Returns whether that had no error.
async fn advance(session: &mut Session, wanted: Wanted, data: PartitionData) -> bool {
    let result = receive(&mut session.state(), wanted, data);
    let position = match &result {
        Ok(received) => Some(received.next),
        Err(ErrorCode::OffsetOutOfRange) => list_offset(session, wanted.partition, EARLIEST).await,
        Err(error) => {
            session.back_off(wanted.partition, *error).await;
            None
        }
    };
    session.state().positions.extend(position.map(|position| (wanted.partition, position)));
    result.is_ok()
}

/// Reads a few batches from one old position after the other.
pub async fn read_old_records(mut session: Session) {
    while session.phase() != Phase::Stopping {
        session.client.pause(300).await;
        let partition = session.pick_data();
        let Some(mut position) = seek(&mut session, partition).await else { continue };
        for _ in 0..3 {
            let max_bytes = session.pick(&FETCH_BYTES);
            let Ok(received) = fetch(&mut session, partition, position, max_bytes).await else { break };
            position = received.next;
        }
    }
}

/// Returns an offset to read from.
async fn seek(session: &mut Session, partition: Partition) -> Option<i64> {
    let start = list_offset(session, partition, EARLIEST).await?;
    let known = session.state().history.known(partition, start..i64::MAX);
    let (offset, record) = session.client.random.choose(known.iter().copied())?;
    match session.client.random.below(4) {
        0 => Some(start),
        1 if !session.state().has_feature(partition, Part::Delay) => {
            let timestamp = session.state().history.content(record)?.timestamp;
            search(session, partition, timestamp, &known).await
        }
        _ => Some(offset),
    }
}

/// Looks up a timestamp. The result must not pass a `known` record that has it or a later one.
async fn search(
    session: &mut Session,
    partition: Partition,
    timestamp: i64,
    known: &[(i64, usize)],
) -> Option<i64> {
    let found = list_offset(session, partition, timestamp).await?;
    let history = &mut session.state().history;
    history.count(Event::Search);
    for &(offset, record) in known.iter().filter(|(offset, _)| found < 0 || *offset <= found) {
        let is_recent = history.content(record)?.timestamp >= timestamp;
        if offset == found && !is_recent {
            let violation =
                format!("a search for {timestamp} finds the older record at offset {found} of {partition}");
            history.fail_unless_lost(&[partition.topic], violation);
        } else if offset != found && is_recent && history.offset_of(record) == Some(offset) {
            history.check_absent(
                partition,
                offset..offset + 1,
                format_args!("from a search, which finds {found}"),
            );
        }
    }
    Some(found).filter(|found| *found >= 0)
}

/// Queries the leader once.
pub async fn list_offset(session: &mut Session, partition: Partition, timestamp: i64) -> Option<i64> {
    let Leader { node, epoch } = session.leader(partition);
    let wanted =
        ListOffsetsPartition { partition_index: partition.index, current_leader_epoch: epoch, timestamp };
    let topics = vec![ListOffsetsTopic { name: partition.topic.into(), partitions: vec![wanted] }];
    let request =
        ListOffsetsRequest { replica_id: -1, topics, timeout_ms: SEARCH_TIMEOUT_MS, ..Default::default() };
    let response = session.send(partition, &[request]).await.pop();
    let error = match response.and_then(|mut response| response.topics.pop()?.partitions.pop()) {
        Some(found) if found.error_code == 0 => {
            if timestamp == EARLIEST {
                session.state().see_log_start(node, partition, found.offset);
            }
            return (!is_deposed(&session.state(), partition, epoch)).then_some(found.offset);
        }
        Some(failed) => error_code(failed.error_code),
        None => ErrorCode::NetworkException,
    };
    if !error.is_retriable() {
        let mut state = session.state();
        // A restart can take back an increase of the log start offset, and the search then meets deleted segments.
        let has_restarted = state.history.findings.events.get(Event::Crash) > 0;
        let may_meet_deleted =
            has_restarted && state.log_starts.get(&partition).is_some_and(|start| *start > 0);
        if may_meet_deleted && state.has_feature(partition, Part::Tier) {
            state.history.allow(Allowance::Retention);
        } else if !explains_tier_error(&mut state, node, partition) {
            state.history.fail(format!("a search in {partition} on host {node} fails with {}", error.name()));
        }
    }
    session.back_off(partition, error).await;
    None
}

/// Returns whether a leader may still serve records that its successor has lost.
fn is_deposed(state: &Combined, partition: Partition, epoch: i32) -> bool {
    let has_successor = state.registration(partition).is_some_and(|known| known.leader_epoch.0 > epoch);
    has_successor && state.history.causes.has_lost(partition)
}

/// Returns whether a fault explains that a host cannot read from the tier for now. The audit reads again.
fn explains_tier_error(state: &mut Combined, host: i32, partition: Partition) -> bool {
    let causes = &state.history.causes;
    let needs_rebuild = causes
        .losses
        .iter()
        .any(|it| it.partition.topic == METADATA_TOPIC && it.cause != Cause::PowerFailure);
    if !state.has_feature(partition, Part::Tier) {
        return false;
    } else if state.host_with_other_store == Some(host) {
        state.history.allow(Allowance::OtherStore);
    } else if needs_rebuild || causes.has_lost(partition) {
        state.history.allow(Allowance::LostState);
    } else {
        return false;
    }
    true
}

fn request<'a>(session: &Session, wanted: impl Iterator<Item = &'a Wanted>) -> FetchRequest {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for &Wanted { partition: Partition { topic, index }, leader, from, max_bytes } in wanted {
        if topics.last().is_none_or(|last| last.topic != topic) {
            topics.push(FetchTopic {
                topic: topic.into(),
                topic_id: session.topic_id(topic),
                partitions: Vec::new(),
            });
        }
        topics.last_mut().expect("the topic was added").partitions.push(FetchPartition {
            partition: index,
            current_leader_epoch: leader.epoch,
            fetch_offset: from,
            partition_max_bytes: max_bytes,
            ..Default::default()
        });
    }
    FetchRequest {
        max_wait_ms: 50,
        min_bytes: 1,
        isolation_level: READ_COMMITTED,
        topics,
        ..Default::default()
    }
}

/// Fetches once from the leader, and checks the response.
pub async fn fetch(
    session: &mut Session,
    partition: Partition,
    from: i64,
    max_bytes: i32,
) -> Result<Received, ErrorCode> {
    let wanted = Wanted { partition, leader: session.leader(partition), from, max_bytes };
    let request = request(session, [wanted].iter());
    let response = session.send(partition, &[request]).await.pop();
    let data = response.and_then(|mut response| response.responses.pop()?.partitions.pop());
    let result =
        data.ok_or(ErrorCode::NetworkException).and_then(|data| receive(&mut session.state(), wanted, data));
    if let Err(error) = result {
        session.back_off(partition, error).await;
    }
    result
}

/// Checks the response for one partition.
fn receive(state: &mut Combined, wanted: Wanted, data: PartitionData) -> Result<Received, ErrorCode> {
    let Wanted { partition, leader: Leader { node, epoch }, from, .. } = wanted;
    let error = error_code(data.error_code);
    if is_deposed(state, partition, epoch) {
        return Err(ErrorCode::FencedLeaderEpoch);
    } else if error == ErrorCode::None {
        return check(state, wanted, data).map_err(|violation| {
            state
                .history
                .fail(format!("fetch of {partition} from offset {from} on host {node}: {violation}"));
            ErrorCode::CorruptMessage
        });
    }
    // A fetch waits while the store fails or a repair runs, so these errors mean that the record is gone.
    let is_gone = match error {
        ErrorCode::OffsetOutOfRange => !state.history.causes.has_lost(partition),
        _ => !error.is_retriable() && !explains_tier_error(state, node, partition),
    };
    if is_gone {
        let evidence = format_args!("on host {node}, where a fetch fails with {}", error.name());
        state.history.check_absent(partition, from..from + 1, evidence);
    }
    Err(error)
}

fn check(state: &mut Combined, wanted: Wanted, data: PartitionData) -> Result<Received, String> {
    let Wanted { partition, leader: Leader { node, .. }, from, .. } = wanted;
    let PartitionData { high_watermark, last_stable_offset, .. } = data;
    let bytes = data.records.and_then(|records| records.to_bytes()).unwrap_or_default();
    let (records, next) = read_committed(bytes, data.aborted_transactions.unwrap_or_default(), from)?;
    if last_stable_offset > high_watermark || next > last_stable_offset.max(from) {
        return Err(format!(
            "the records end at {next}, the last stable offset is {last_stable_offset} and the high watermark is \
             {high_watermark}"
        ));
    }
    check_due(state, partition, &records)?;
    let is_tiered = from < state.harms.local_start(node, partition) && !records.is_empty();
    state.history.findings.events.count(Event::TieredRecordRead, usize::from(is_tiered));
    state.history.check_records(node, partition, from..next, &records);
    state.history.check_outcomes(node, partition, &records);
    Ok(Received { records, next, last_stable_offset, high_watermark })
}

/// Checks that the delay of each record has passed on some broker's clock. Aborted records hold nothing back.
pub fn check_due(state: &Combined, partition: Partition, records: &[Fetched]) -> Result<(), String> {
    let is_early = |it: &&Fetched| {
        it.outcome == Outcome::Committed && it.timestamp + DELAY_MS > state.history.causes.clock_max
    };
    match records.iter().find(is_early).filter(|_| state.has_feature(partition, Part::Delay)) {
        Some(early) => Err(format!("offset {} arrives before its delay has passed", early.offset)),
        None => Ok(()),
    }
}
