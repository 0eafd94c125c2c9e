//! The final audit, after the faults have ended and all producers have exited.
//!
//! Every replica must free its local disk, retention must complete, and the store and the metadata topic must keep only
//! the segments that a log needs. Every replica must then serve all offsets from its log start offset on.

use std::collections::{BTreeMap, BTreeSet};

use ottla_server::broker::partition::PartitionHandle;
use ottla_tier::{RemoteSegment, SegmentState};

use super::consumer::fetch;
use super::observer::is_tiered;
use super::segments::Segment;
use super::state::{Session, Tiering};
use super::{RETENTION_BYTES, SEGMENT_BYTES, TOPICS};
use crate::cluster::layout::BROKERS;
use crate::cluster::session::Leader;
use crate::cluster::topics::{SIZED_TOPIC, TIMED_TOPIC};
use crate::cluster::world::World;

const POLL_MS_MAX: i64 = 100;
const FETCH_BYTES: i32 = 1 << 20;
/// The start of the one key with which each broker tests the store.
const PROBE_PREFIX: &str = "_probe-";

/// Describes work that the brokers have not finished, if there is any.
pub fn unsettled(world: &World, state: &Tiering) -> Option<String> {
    settled_starts(world, state).and_then(|log_starts| check_garbage(world, state, &log_starts)).err()
}

/// Returns the leader's log start offset of each topic that is tiered.
fn settled_starts(world: &World, state: &Tiering) -> Result<BTreeMap<&'static str, i64>, String> {
    let mut log_starts = BTreeMap::new();
    for host in &world.hosts[..BROKERS as usize] {
        let node = host.node().ok_or_else(|| format!("host {} is down", host.id))?;
        for topic in TOPICS.into_iter().filter(|topic| state.exists(topic)) {
            let (handle, is_tiered) =
                (node.broker().partitions.by_name(topic, 0), is_tiered(&node.image(), topic));
            let checked = handle.map_err(|code| code.name().to_owned()).and_then(|handle| {
                if is_tiered && handle.leadership().leads {
                    log_starts.insert(topic, handle.log_start_offset().0);
                }
                check_replica(&handle, state, is_tiered)
            });
            checked.map_err(|obstacle| format!("{topic} on host {}: {obstacle}", host.id))?;
        }
    }
    Ok(log_starts)
}

fn check_replica(handle: &PartitionHandle, state: &Tiering, is_tiered: bool) -> Result<(), String> {
    let (topic, view) = (&*handle.name.topic, handle.view());
    let (start, stable, end) =
        (view.log_start_offset().0, view.last_stable_offset().0, view.log_end_offset().0);
    let is_expired = match topic {
        SIZED_TOPIC => (end - start) * state.sized_batch_bytes >= RETENTION_BYTES + SEGMENT_BYTES,
        TIMED_TOPIC => start < end,
        _ => false,
    };
    if stable != end || end < state.history.committed_end(topic) {
        Err(format!("the last stable offset is {stable} and the log end offset {end}"))
    } else if is_tiered && view.size_bytes() > 0 {
        Err(format!("the local log still has the offsets {}..{end}", view.local_start_offset()))
    } else if is_expired {
        Err(format!("retention has left the offsets {start}..{end}"))
    } else {
        Ok(())
    }
}

fn check_garbage(world: &World, state: &Tiering, log_starts: &BTreeMap<&str, i64>) -> Result<(), String> {
    let mut known = BTreeSet::new();
    for segment in state.segments.all() {
        let RemoteSegment { id, topic, start, end, .. } = &*segment.remote;
        match segment.state {
            SegmentState::CopyFinished if log_starts.get(&**topic).is_some_and(|start| end.0 > *start) => {
                known.extend(&segment.keys);
            }
            SegmentState::DeleteFinished => known.extend(left_behind_keys(state, segment)),
            other => {
                return Err(format!("the segment {id} of {topic} with {start}..{end} is still {other:?}"));
            }
        }
    }
    match world.store.keys().iter().find(|key| !known.contains(key) && !key.starts_with(PROBE_PREFIX)) {
        Some(key) => Err(format!("the store still has the object {key}")),
        None => Ok(()),
    }
}

/// Returns the keys of a deleted segment that no broker can know to delete. Its leader may have written them after
/// their deletion, and has exited since.
fn left_behind_keys<'a>(state: &Tiering, segment: &'a Segment) -> impl Iterator<Item = &'a String> {
    let down_ms = state.down_ms.get(&segment.remote.broker.0);
    segment.keys.iter().filter(move |key| {
        state.deleted_keys.contains(*key) && state.written_ms.get(*key).is_some_and(|at| down_ms > Some(at))
    })
}

/// Returns the number of objects that remain of deleted segments.
pub fn left_behind(world: &World, state: &Tiering) -> usize {
    let deleted = state.segments.all().filter(|segment| segment.state == SegmentState::DeleteFinished);
    deleted.flat_map(|segment| &segment.keys).filter(|key| world.store.object(key).is_some()).count()
}

/// Fetches all records from every replica. Meanwhile `unsettled` names the obstacle.
pub async fn read_replicas(mut session: Session) {
    let mut readers = Vec::new();
    for topic in TOPICS {
        for host in 1..=BROKERS {
            readers.push(session.spawn(|session| read_replica(session, host, topic)));
        }
    }
    for reader in readers {
        reader.await.expect("a reader does not panic");
    }
    session.state().unsettled = None;
}

async fn read_replica(mut session: Session, host: i32, topic: &'static str) {
    let mut position = 0;
    while session.state().exists(topic) {
        let replica = session.state().replicas.get(&(host, topic)).copied();
        position = replica.map_or(position, |replica| position.max(replica.log_start));
        if replica.is_some_and(|replica| position == replica.log_end) {
            return;
        }
        match fetch(&mut session, Leader { node: host, epoch: -1 }, topic, position, FETCH_BYTES).await {
            Ok(next) if next > position => position = next,
            result => {
                let obstacle =
                    format!("offset {position} of {topic} is unreadable on host {host}: {result:?}");
                session.state().unsettled = Some(obstacle);
                session.client.pause(POLL_MS_MAX).await;
            }
        }
    }
}
