//! The final audit, after the faults have ended and all producers have exited.
//!
//! Every replica must free its local disk, retention must complete, and the store and the metadata topic must keep only
//! the segments that a log needs. Every replica must then serve all offsets from its log start offset on, and no
//! broker may report a problem.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::api::describe_backup::DescribeBackupRequest;
use ottla_protocol::api::describe_tiering::DescribeTieringRequest;
use ottla_server::broker::partition::PartitionHandle;
use ottla_tier::{RemoteSegment, SegmentState};

use super::consumer::fetch;
use super::observer::is_tiered;
use super::state::{Session, Tiering};
use super::{RETENTION_BYTES, SEGMENT_BYTES, TOPICS};
use crate::cluster::layout::BROKERS;
use crate::cluster::session::Leader;
use crate::cluster::topics::{SIZED_TOPIC, TIMED_TOPIC};
use crate::cluster::world::World;

const POLL_MS_MAX: i64 = 100;
const FETCH_BYTES: i32 = 1 << 20;
/// The starts of the keys that belong to no segment.
const OTHER_PREFIXES: [&str; 4] = ["_probe-", "_backup/", "_cluster-", "_lease-"];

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
        SIZED_TOPIC => {
            state.history.count_in(topic, start..end.max(start)) as i64 * state.sized_batch_bytes
                >= RETENTION_BYTES + SEGMENT_BYTES
        }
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
            // No broker may delete the objects of a segment that it does not know.
            _ if segment.listed_at.is_none() => known.extend(&segment.keys),
            SegmentState::CopyFinished if log_starts.get(&**topic).is_some_and(|start| end.0 > *start) => {
                known.extend(&segment.keys);
            }
            // After a wipe, an unfinished copy is garbage only once the new log has passed it.
            SegmentState::CopyStarted
                if state.history.wipes(topic) > 0 && end.0 > state.history.committed_end(topic) =>
            {
                known.extend(&segment.keys);
            }
            SegmentState::DeleteFinished => {}
            other => {
                return Err(format!("the segment {id} of {topic} with {start}..{end} is still {other:?}"));
            }
        }
    }
    let is_of_segment = |key: &str| !OTHER_PREFIXES.iter().any(|prefix| key.starts_with(prefix));
    let is_known = |key: &str| known.contains(&key.trim_end_matches(".given-up").to_owned());
    match world.store.keys().iter().find(|key| !is_known(key) && is_of_segment(key)) {
        Some(key) => Err(format!("the store still has the object {key}")),
        None => Ok(()),
    }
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

/// Waits until no broker reports a problem. Meanwhile `unsettled` names one.
pub async fn await_health(mut session: Session) {
    for host in 1..=BROKERS {
        while let Err(problem) = check_health(&mut session, host).await {
            session.state().unsettled = Some(format!("host {host} reports: {problem}"));
            session.client.pause(POLL_MS_MAX).await;
        }
    }
    session.state().unsettled = None;
}

/// Queries a broker for the problems of its store, its tiered replicas and its backup.
async fn check_health(session: &mut Session, host: i32) -> Result<(), String> {
    let request = DescribeTieringRequest { topics: None, problems_only: true };
    let tiering = session.client.ask_private(host, &request).await.ok_or("nothing")?;
    let backup = session.client.ask_private(host, &DescribeBackupRequest {}).await;
    let backup = backup.filter(|backup| backup.interval_ms > 0).ok_or("no backup")?;
    let store = tiering.store.ok_or("no store")?;
    if let Some(topic) = tiering.topics.first() {
        return Err(format!("{topic:?}"));
    }
    // A broker that has lost an increase of its log start offset may have read deleted segments.
    let state = session.state();
    let deleted = || state.segments.all().filter(|it| it.state >= SegmentState::DeleteStarted);
    let is_deleted = |damage: &str| deleted().any(|it| it.keys.iter().any(|key| damage.contains(key)));
    let damages = store.damages.iter().filter(|damage| !is_deleted(damage.as_str()));
    let mut problems = store.outage.iter().chain(damages).chain(&backup.problem);
    problems.next().map_or(Ok(()), |problem| Err(problem.to_string()))
}
