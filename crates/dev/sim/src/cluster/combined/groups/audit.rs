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
use super::{COMMITTED_QUEUE, MIGRATING_GROUP, MODERN_GROUP, QUEUES, SLOTS, TOPICS};
use crate::cluster::combined::deliveries::{Logged, STATE_TOPICS, SharePartition};

use crate::cluster::batches::{Outcome, read};
use crate::cluster::combined::plan::Part;
use crate::cluster::combined::state::{Combined, Session, now};
use crate::cluster::session::{Partition, Phase, State};
use crate::cluster::topics::{DEAD_LETTER_TOPIC, OFFSETS_TOPIC, PARTITIONS, STATE_TOPIC, TOPIC};
use crate::cluster::world::{World, view};

const POLL_MS_MAX: i64 = 400;
/// How long share groups get to catch up before a loss of records excuses their lag.
const CATCH_UP_MS: i64 = 15_000;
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

/// Returns the offset after the last known record of each share-partition that has one.
pub fn share_ends(state: &Combined) -> BTreeMap<SharePartition, i64> {
    share_partitions()
        .map(|key| (key, state.history.end(key.partition)))
        .filter(|(_, end)| *end > 0)
        .collect()
}

/// Returns whether the loss of records may keep the share groups from reaching the end.
pub fn may_be_stuck(state: &mut Combined) -> bool {
    state.history.may_stall(&[&STATE_TOPICS[..], &[STATE_TOPIC]].concat())
}

fn share_partitions() -> impl Iterator<Item = SharePartition> {
    let partitions = (0..PARTITIONS).map(|index| Partition::new(TOPIC, index));
    partitions.flat_map(|partition| QUEUES.map(|group| SharePartition { group, partition }))
}

/// Waits until the consumer groups are stable, and checks their offsets.
pub async fn query_groups(mut session: Session) {
    for group in [MODERN_GROUP, MIGRATING_GROUP] {
        while let Some(obstacle) = instability(&mut session, group).await {
            if obstacle.contains(" hold ") && session.state().history.excuses(&[OFFSETS_TOPIC], &obstacle) {
                break;
            }
            session.wait_while(obstacle).await;
        }
        let partitions: Vec<_> =
            TOPICS.iter().flat_map(|it| Vec::from_iter(session.state().partitions(it))).collect();
        for partition in partitions {
            while !fetch_offset(&mut session, group, partition).await {
                session.wait_while(format!("OffsetFetch of {group} fails")).await;
            }
        }
    }
}

/// Waits until the share groups have no lag.
pub async fn query_share_groups(mut session: Session) {
    let excusable_at = now() + CATCH_UP_MS;
    for group in QUEUES {
        let mut lowest_lag = i64::MAX;
        loop {
            let lags = describe_share_offsets(&mut session, group).await;
            // A single member can need minutes for the records of a busy run.
            let known = lags.as_ref().ok().filter(|lags| lags.iter().all(|lag| *lag >= 0));
            let lag = known.map_or(i64::MAX, |lags| lags.iter().sum());
            session.state().has_progressed |= lag < lowest_lag;
            lowest_lag = lowest_lag.min(lag);
            let obstacle = format!("the lags of {group} in {TOPIC} are {lags:?}");
            if lags.is_ok_and(|lags| lags.iter().all(|lag| *lag == 0))
                || now() > excusable_at && may_be_stuck(&mut session.state())
            {
                break;
            }
            session.wait_while(obstacle).await;
        }
    }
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

fn misassignment(state: &State<Combined>, group: &'static str, slots: usize) -> Option<String> {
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
pub fn check_deliveries(world: &World, state: &mut Combined) -> Result<(), String> {
    // A transaction that stays open holds back the later records.
    if state.history.causes.loss_in(&[STATE_TOPIC]).is_some() {
        return Ok(());
    }
    let letters = Partition::new(DEAD_LETTER_TOPIC, 0);
    let leader = state.registration(letters).ok_or("the dead-letter topic is missing")?.leader.0;
    let letters = read_dead_letters(&view(world, leader, letters)?)?;
    let may_lack_value = state.plan.has_any(&[Part::Tier, Part::Damage, Part::SharedDamage]);
    for key in share_partitions() {
        let is_committed = key.group == COMMITTED_QUEUE;
        // A leader archives what it has deleted, and the replicas delete at their own pace.
        let kept = state.final_logs[&key.partition].iter();
        let kept = kept.filter(|it| state.history.is_deletable(it.record, it.offset).is_none());
        let log = Vec::from_iter(kept.map(|it| Logged {
            offset: it.offset,
            value: it.record as i64,
            created_after:
                state.history.content(it.record).map_or(0, |it| it.timestamp - state.clock_shift_ms),
            is_hidden: is_committed && it.outcome == Outcome::Aborted,
        }));
        let mut offsets = BTreeSet::new();
        for letter in letters.iter().filter(|it| it.group == key.group && it.index == key.partition.index) {
            let original = log.iter().find(|logged| logged.offset == letter.offset);
            let is_copy = |original: &Logged| match &letter.value {
                Some(value) => value.starts_with(&original.value.to_be_bytes()),
                None => may_lack_value,
            };
            if !original.is_none_or(is_copy) {
                let violation =
                    format!("the dead letter for offset {} of {key} has another value", letter.offset);

                state.history.fail_unless_lost(&STATE_TOPICS, violation);
            }
            offsets.insert(letter.offset);
        }
        let has_dead_letters = is_committed && state.dead_letter_min_isr.is_some();
        if !has_dead_letters && !offsets.is_empty() {
            return Err(format!("{key} has dead letters without a dead-letter topic"));
        }
        state.deliveries.audit(key, &log, has_dead_letters.then_some(&offsets), &mut state.history);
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
        let (bytes, _) = read(view, position, view.log_end_offset(), READ_BYTES)?;
        if bytes.is_empty() {
            break;
        }
        for batch in Batches::new(bytes) {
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
