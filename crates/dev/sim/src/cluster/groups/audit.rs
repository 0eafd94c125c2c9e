//! The final audit, after the faults have ended, and the polling of start offsets that it relies on.
//!
//! Each consumer group must be `Stable`, and its members must hold every subscribed partition once. The start offsets
//! of the share groups must pass the end that the log had after the faults, and their lag must become 0. An aborted
//! record is never delivered. Each record that was given up has a dead letter with its value, and no other record has
//! one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_commit_log::LogView;
use ottla_model::ErrorCode;
use ottla_protocol::api::consumer_group_describe::ConsumerGroupDescribeRequest;
use ottla_protocol::api::describe_groups::DescribeGroupsRequest;
use ottla_protocol::api::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use ottla_record::Batches;

use super::consumer::fetch_offset;
use super::deliveries::{Logged, SharePartition};
use super::state::{Groups, Session, now};
use super::{COMMITTED_QUEUE, MIGRATING_GROUP, MODERN_GROUP, QUEUES, SLOTS, TOPICS};
use crate::cluster::session::{Partition, Phase, State};
use crate::cluster::topics::{DEAD_LETTER_TOPIC, PARTITIONS, TOPIC};
use crate::cluster::transactions::{Outcome, read, read_committed, view};
use crate::cluster::world::World;

const POLL_MS_MAX: i64 = 400;
const READ_BYTES: i32 = 1 << 20;

/// Records the start offsets of the share groups until the run ends.
pub async fn follow_share_offsets(mut session: Session) {
    while session.phase() != Phase::Stopping {
        let group = session.pick(&QUEUES);
        let _ = describe_share_offsets(&mut session, group).await;
        session.client.pause(POLL_MS_MAX).await;
    }
}

/// Records the start offsets of a share group, and returns the lag of each partition, which is negative if unknown.
async fn describe_share_offsets(session: &mut Session, group: &'static str) -> Result<Vec<i64>, ErrorCode> {
    let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: group.into(), topics: None }];
    let request = DescribeShareGroupOffsetsRequest { groups };
    let (response, _) = session.send_to_coordinator(group, &request, |it| it.groups[0].error_code).await?;
    let mut lags = vec![-1; PARTITIONS as usize];
    let partitions = response.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
    for described in partitions.filter(|described| described.error_code == 0) {
        let key = SharePartition { group, partition: Partition::new(TOPIC, described.partition_index) };
        session.state().deliveries.see_start_offset(key, described.start_offset, now());
        lags[described.partition_index as usize] = described.lag;
    }
    Ok(lags)
}

/// Returns the high watermark of each share-partition that exists.
pub fn high_watermarks(world: &World) -> BTreeMap<SharePartition, i64> {
    let offset = |key: SharePartition| Some((key, view(world, 1, key.partition).ok()?.high_watermark().0));
    share_partitions().filter_map(offset).collect()
}

fn share_partitions() -> impl Iterator<Item = SharePartition> {
    let partitions = (0..PARTITIONS).map(|index| Partition::new(TOPIC, index));
    partitions.flat_map(|partition| QUEUES.map(|group| SharePartition { group, partition }))
}

/// Waits until the consumer groups are stable and the share groups have no lag. Meanwhile `unsettled` names the
/// obstacle.
pub async fn query_groups(mut session: Session) {
    for group in [MODERN_GROUP, MIGRATING_GROUP] {
        while let Some(obstacle) = instability(&mut session, group).await {
            wait(&mut session, obstacle).await;
        }
        let partitions: Vec<_> =
            TOPICS.iter().flat_map(|it| Vec::from_iter(session.state().partitions(it))).collect();
        for partition in partitions {
            while !fetch_offset(&mut session, group, partition).await {
                wait(&mut session, format!("OffsetFetch of {group} fails")).await;
            }
        }
    }
    for group in QUEUES {
        loop {
            match describe_share_offsets(&mut session, group).await {
                Ok(lags) if lags.iter().all(|lag| *lag == 0) => break,
                lags => wait(&mut session, format!("the lags of {group} are {lags:?}")).await,
            }
        }
    }
    session.state().unsettled = None;
}

async fn wait(session: &mut Session, obstacle: String) {
    session.state().unsettled = Some(obstacle);
    session.client.pause(POLL_MS_MAX).await;
}

/// Describes why a consumer group is not stable with all subscribed partitions assigned, if it is not.
async fn instability(session: &mut Session, group: &'static str) -> Option<String> {
    let request = ConsumerGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
    let described = match session.send_to_coordinator(group, &request, |it| it.groups[0].error_code).await {
        Err(ErrorCode::GroupIdNotFound) => {
            let request = DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
            let result = session.send_to_coordinator(group, &request, |it| it.groups[0].error_code).await;
            result.map(|(it, _)| (it.groups[0].group_state.clone(), it.groups[0].members.len()))
        }
        result => result.map(|(it, _)| (it.groups[0].group_state.clone(), it.groups[0].members.len())),
    };
    let slots = SLOTS.iter().filter(|slot| slot.group == group).count();
    match described {
        Ok((state, members)) if state == "Stable" && members == slots => {
            misassignment(&session.state(), group, slots)
        }
        described => Some(format!("the state and the size of {group} are {described:?}")),
    }
}

fn misassignment(state: &State<Groups>, group: &'static str, slots: usize) -> Option<String> {
    let (mut held, mut subscribed) = (Vec::new(), BTreeSet::new());
    for slot in 0..slots {
        let status = state.consumers.get(&(group, slot));
        let Some(status) = status
            .filter(|it| it.lease_until > now() && it.held.iter().all(|held| it.topics.contains(held.topic)))
        else {
            return Some(format!("the member in slot {slot} of {group} is at {status:?}"));
        };
        held.extend(status.held.iter().copied());
        subscribed.extend(status.topics.iter().flat_map(|topic| state.partitions(topic)));
    }
    held.sort();
    (!held.iter().eq(&subscribed)).then(|| format!("the members of {group} hold {held:?} of {subscribed:?}"))
}

/// Checks every record of the share groups' topic against its deliveries and its dead letter.
pub fn read_logs(world: &World, state: &mut Groups) -> Result<(), String> {
    let dead_letters = read_dead_letters(&view(world, 1, Partition::new(DEAD_LETTER_TOPIC, 0))?)?;
    for key in share_partitions() {
        let (view, is_committed) = (view(world, 1, key.partition)?, key.group == COMMITTED_QUEUE);
        let (mut log, mut position) = (Vec::new(), 0);
        while position < view.log_end_offset().0 {
            let (bytes, aborted) = read(&view, position, view.log_end_offset(), READ_BYTES)?;
            let records;
            (records, position) = read_committed(bytes, aborted, position)?;
            log.extend(records.iter().map(|record| Logged {
                offset: record.offset,
                value: record.record as i64,
                is_hidden: is_committed && record.outcome == Outcome::Aborted,
            }));
        }
        let mut offsets = BTreeSet::new();
        for letter in
            dead_letters.iter().filter(|it| it.group == key.group && it.index == key.partition.index)
        {
            // A marker has no record, but it has a dead letter if its locks expire too often.
            let original = log.iter().find(|logged| logged.offset == letter.offset);
            if original.map(|it| it.value.to_be_bytes()).as_ref().map(|it| &it[..]) != letter.value.as_deref()
            {
                return Err(format!(
                    "the dead letter for offset {} of {key} has another value",
                    letter.offset
                ));
            }
            offsets.insert(letter.offset);
        }
        let has_dead_letters = is_committed && state.dead_letter_min_isr.is_some();
        if !has_dead_letters && !offsets.is_empty() {
            return Err(format!("{key} has dead letters without a dead-letter topic"));
        }
        state.deliveries.audit(key, &log, has_dead_letters.then_some(&offsets), &mut state.findings);
    }
    Ok(())
}

struct DeadLetter {
    group: String,
    /// The source partition and offset.
    index: i32,
    offset: i64,
    value: Option<Bytes>,
}

fn read_dead_letters(view: &LogView) -> Result<Vec<DeadLetter>, String> {
    let (mut letters, mut position) = (Vec::new(), 0);
    while position < view.log_end_offset().0 {
        for batch in Batches::new(read(view, position, view.log_end_offset(), READ_BYTES)?.0) {
            let batch = batch.map_err(|error| error.to_string())?;
            for record in batch.records().map_err(|error| error.to_string())? {
                let record = record.map_err(|error| error.to_string())?;
                let header = |name: &str| {
                    let key = format!("__dlq.errors.{name}");
                    let value =
                        record.headers.iter().find(|(it, _)| *it == key.as_bytes()).and_then(|it| it.1);
                    String::from_utf8_lossy(value.unwrap_or_default()).into_owned()
                };
                let (Ok(index), Ok(offset)) = (header("partition").parse(), header("offset").parse()) else {
                    return Err(format!("the dead letter at offset {} has no source", record.offset));
                };
                letters.push(DeadLetter {
                    group: header("group"),
                    index,
                    offset,
                    value: record.value.clone(),
                });
            }
            position = batch.header.last_offset().0 + 1;
        }
    }
    Ok(letters)
}
