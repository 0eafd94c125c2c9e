//! The final audit, after the faults have ended and all producers have exited.
//!
//! Every replica must have the records of the history, and every leader must serve them from its log start offset on.
//! The store must keep only the objects that a log needs. Then comes the check for silence: each loss that an operator
//! has not consented to must have been named by the cluster's health.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use ottla_commit_log::LogView;
use ottla_record::Batches;
use ottla_tier::{METADATA_TOPIC, RemoteSegment};

use super::consumer::{EARLIEST, fetch, list_offset};
use super::manifests::{keys_of, partition_of};
use super::plan::Part;
use super::state::{Combined, Session};
use super::store::REPLICATION_PREFIX;
use crate::cluster::batches::{read, read_committed};
use crate::cluster::history::{Cause, Loss};
use crate::cluster::session::Partition;
use crate::cluster::topics::{PASSING_TOPIC, STATE_TOPIC};
use crate::cluster::world::{World, view};

const READ_BYTES: i32 = 1 << 20;

/// Describes a replica that lacks committed records or has an open transaction, if there is one.
pub fn unsettled_replica(world: &World, state: &mut Combined) -> Option<String> {
    for partition in state.all_partitions() {
        for id in state.replicas(partition) {
            let view = match view(world, id, partition) {
                Ok(view) => view,
                Err(error) => return Some(error),
            };
            let (stable, committed, end) =
                (view.last_stable_offset(), view.high_watermark(), view.log_end_offset());
            let obstacle = || {
                format!(
                    "{partition} is stuck on host {id}: last stable offset {stable}, high watermark {committed}, log end offset {end}"
                )
            };
            // The coordinators keep writing to their topics, and only their transactions must end.
            let is_busy = partition.topic.starts_with("__") || !state.data.contains(&partition);
            if committed != end && !is_busy
                || stable != committed && !state.history.may_stall(&[partition.topic, STATE_TOPIC])
            {
                return Some(obstacle());
            }
        }
    }
    None
}

/// Describes a partition whose last record the consumer at the end has not received, if there is one.
pub fn unread(state: &Combined) -> Option<String> {
    let may_be_stuck = |partition: &Partition| {
        state.history.causes.loss_in(&[partition.topic, STATE_TOPIC, METADATA_TOPIC]).is_some()
    };
    state.data.iter().filter(|it| !may_be_stuck(it)).find_map(|partition| {
        let position = state.positions.get(partition).copied().unwrap_or(0);
        let offset = state.history.first_required(*partition, position..i64::MAX)?;
        Some(format!(
            "the consumer of {partition} is at offset {position}, and has not received offset {offset}"
        ))
    })
}

/// Reads every replica as a read-committed consumer would if that replica became the leader.
pub fn read_replicas(world: &World, state: &mut Combined) -> Result<(), String> {
    for partition in state.data.clone() {
        let mut batches = BTreeMap::new();
        for id in state.replicas(partition) {
            let checked = view(world, id, partition)
                .and_then(|view| read_replica(state, id, partition, &view, &mut batches));
            checked.map_err(|error| format!("{partition} on host {id}: {error}"))?;
        }
    }
    Ok(())
}

/// Checks one replica. `batches` has those of the earlier replicas by their offsets.
fn read_replica(
    state: &mut Combined,
    id: i32,
    partition: Partition,
    view: &LogView,
    batches: &mut BTreeMap<i64, Bytes>,
) -> Result<(), String> {
    let (mut position, end) =
        (view.local_start_offset().max(view.log_start_offset()).0, view.log_end_offset());
    let (stable, is_compacted) =
        (view.last_stable_offset().0, state.has_feature(partition, Part::Compaction));
    // The cleaner has its own pace on each broker, and each fills the offsets that are given up by itself.
    let has_same_bytes = !is_compacted && !state.history.causes.has_lost(partition);
    let mut log = Vec::new();
    while position < end.0 {
        let (bytes, aborted) = read(view, position, end, READ_BYTES)?;
        let (mut records, next) = read_committed(bytes.clone(), aborted, position)?;
        if next == position {
            break;
        }
        for batch in Batches::new(bytes).map_while(Result::ok).filter(|_| has_same_bytes) {
            if *batches.entry(batch.header.base_offset.0).or_insert_with(|| batch.bytes.clone())
                != batch.bytes
            {
                return Err(format!(
                    "the batch at offset {} differs from another replica's",
                    batch.header.base_offset
                ));
            }
        }
        state.history.check_records(id, partition, position..next, &records);
        records.retain(|record| record.offset < stable);
        state.history.check_outcomes(id, partition, &records);
        log.extend(records);
        position = next;
    }
    state.history.check_absent(
        partition,
        position..i64::MAX,
        format_args!("from host {id}, whose log ends at {end}"),
    );
    if is_compacted {
        state.history.check_keys(id, partition, &log, stable);
    }
    Ok(())
}

/// Fetches every partition from its log start offset on, and keeps the records.
pub async fn read_leaders(mut session: Session) {
    let data = session.state().data.clone();
    for partition in data {
        let mut log = Vec::new();
        let mut position = 0;
        loop {
            let Some(start) = list_offset(&mut session, partition, EARLIEST).await else { continue };
            position = start.max(position);
            let result = fetch(&mut session, partition, position, READ_BYTES).await;
            let error = result.as_ref().err().map(|error| error.name());
            match result {
                Ok(received) if received.next > position => {
                    log.extend(received.records);
                    position = received.next;
                    continue;
                }
                // The audit of the replicas has excused this open transaction. No fetch enters the tiered segment that
                // has it.
                Ok(it) if it.last_stable_offset < it.high_watermark => break,
                Ok(it) if is_exhausted(&session.state(), partition, position..it.last_stable_offset) => break,
                Err(error) if !error.is_retriable() => {
                    position = skip_lost_object(&mut session.state(), partition, position)
                }
                _ => {}
            }

            session.wait_while(format!("offset {position} of {partition} is unreadable: {error:?}")).await;
        }
        session.state().final_logs.insert(partition, log);
    }
}

/// Returns whether these offsets may have nothing to fetch, as after compaction or an accepted loss.
fn is_exhausted(state: &Combined, partition: Partition, offsets: Range<i64>) -> bool {
    (offsets.is_empty() || !state.has_feature(partition, Part::Tier))
        && state.history.first_required(partition, offsets).is_none()
}

/// Returns the offset after the next segment that the store has lost. A read-committed fetch of the earlier ones needs
/// its aborted transactions.
fn skip_lost_object(state: &mut Combined, partition: Partition, position: i64) -> i64 {
    let causes = &mut state.history.causes;
    let is_wanted = |it: &&Loss| it.cause == Cause::LostObject && it.offsets.end > position;
    let Some(loss) = causes.losses_of(partition).filter(is_wanted).min_by_key(|it| it.offsets.end).cloned()
    else {
        return position;
    };
    causes.require_report(&loss, &format!("offset {position} of {partition} is unreadable"));
    loss.offsets.end
}

/// Checks that the cluster's health has named the partition of each loss without consent.
pub fn check_silence(state: &Combined) -> Result<(), String> {
    let mut unreported = state.history.causes.unreported.iter();
    let deleted_end = |partition: Partition| {
        if partition.topic == PASSING_TOPIC && !state.data.contains(&partition) {
            return i64::MAX;
        }
        state.log_starts.get(&partition).copied().unwrap_or(0)
    };
    // The report of a lost object ends when its records are deleted.
    let is_deleted = |partition: Partition| {
        let start = deleted_end(partition);
        state
            .history
            .causes
            .losses_of(partition)
            .all(|it| it.cause != Cause::LostObject || it.offsets.end <= start)
    };
    // So does that of a lost range, possibly before the operator looks. A loss includes the offset after its log.
    let has_expired = |partition: Partition| {
        let start = deleted_end(partition);
        let mut losses = state.history.causes.losses_of(partition).filter(|it| it.cause.needs_report());
        state
            .lost_ends
            .get(&partition)
            .is_some_and(|&end| end <= start && losses.all(|it| it.offsets.end - 1 <= end))
    };
    let Some((partition, (cause, symptom))) = unreported.find(|(partition, (cause, _))| {
        !(state.named.contains(partition)
            || *cause == Cause::LostObject && is_deleted(**partition)
            || has_expired(**partition))
    }) else {
        return Ok(());
    };
    Err(format!("silent loss by {cause:?} in {partition}: {symptom}"))
}

/// Describes a local segment or an object that should be gone, if there is one.
pub fn garbage(world: &World, state: &mut Combined) -> Option<String> {
    let keys = world.store.keys();
    // A broker deletes nothing in a store that lacks its last segment.
    let is_incomplete = state.history.causes.losses.iter().any(|loss| loss.cause == Cause::LostObject);
    if let Some(key) = keys.iter().find(|key| key.starts_with(REPLICATION_PREFIX) && !is_incomplete) {
        return Some(format!("the store still has the object {key}"));
    }
    // No broker may delete objects of which it has lost the record, and an open transaction stays local.
    let topics = [&state.plan.topic_names()[..], &[PASSING_TOPIC, METADATA_TOPIC, STATE_TOPIC]].concat();
    if state.history.causes.loss_in(&topics).is_some() || state.is_switching {
        return None;
    }
    let mut starts = BTreeMap::new();
    for partition in state.tiered() {
        for id in state.replicas(partition) {
            let view = view(world, id, partition).ok()?;
            let (start, end) = (view.log_start_offset().0, view.log_end_offset().0);
            starts.entry(partition).and_modify(|known: &mut i64| *known = start.min(*known)).or_insert(start);
            if view.size_bytes() > 0 {
                return Some(format!(
                    "{partition} on host {id} still has the offsets {}..{end}",
                    view.local_start_offset()
                ));
            } else if start < end && state.has_feature(partition, Part::TimeRetention) {
                return Some(format!(
                    "retention has left the offsets {start}..{end} of {partition} on host {id}"
                ));
            }
        }
    }
    state.manifests.update(&world.store).ok()?;
    let is_needed = |it: &&RemoteSegment| {
        partition_of(it).and_then(|of| starts.get(&of)).is_some_and(|start| it.end.0 > *start)
    };
    let needed = Vec::from_iter(state.manifests.segments().filter(is_needed).flat_map(keys_of));
    let key = keys.iter().find(|key| !key.starts_with('_') && !needed.contains(key))?;
    Some(format!("the store still has the object {key}"))
}
