//! The final audit, after the faults have ended and all producers have exited.
//!
//! Every transaction must be complete. On every replica, the last stable offset must reach the log end offset, and a
//! read-committed scan must show the same outcomes.

use ottla_commit_log::LogView;
use ottla_protocol::api::describe_transactions::DescribeTransactionsRequest;

use super::consumer::{fetch, fetch_offset, read, read_committed};
use super::history::History;
use super::state::{Session, offset_key, transaction_coordinator};
use super::{DATA, INTERNAL, PRODUCERS};
use crate::cluster::layout::BROKERS;
use crate::cluster::session::Partition;
use crate::cluster::world::World;

const POLL_MS_MAX: i64 = 400;
const FETCH_BYTES: i32 = 1 << 20;

/// Waits until every transaction has completed, then fetches all offsets and all records. Meanwhile `unsettled` names
/// the obstacle.
pub async fn query_cluster(mut session: Session) {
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
            if matches!(&*state, "Empty" | "CompleteCommit" | "CompleteAbort") {
                break;
            }
            wait(&mut session, format!("the transaction of {id} is still {state}")).await;
        }
    }
    for slot in 0..=PRODUCERS {
        while let Err(error) = fetch_offset(&mut session, slot).await {
            let (group, _) = offset_key(slot);
            wait(&mut session, format!("OffsetFetch of {group} fails with {}", error.name())).await;
        }
    }
    for partition in DATA {
        let mut position = 0;
        loop {
            match fetch(&mut session, partition, position, FETCH_BYTES).await {
                Some((next, high_watermark)) if next == high_watermark => break,
                Some((next, _)) if next > position => position = next,
                _ => {
                    wait(&mut session, format!("consumers are stuck at offset {position} of {partition}"))
                        .await
                }
            }
        }
    }
    session.state().unsettled = None;
}

async fn wait(session: &mut Session, obstacle: String) {
    session.state().unsettled = Some(obstacle);
    session.client.pause(POLL_MS_MAX).await;
}

/// Describes a replica whose last stable offset or high watermark has not reached its log end, if there is one.
pub fn unsettled_replica(world: &World) -> Option<String> {
    let mut replicas =
        (1..=BROKERS).flat_map(|host| DATA.into_iter().chain(INTERNAL).map(move |of| (host, of)));
    replicas.find_map(|(host, partition)| {
        let view = match view(world, host, partition) {
            Ok(view) => view,
            Err(error) => return Some(error),
        };
        let (stable, committed, end) = (view.last_stable_offset(), view.high_watermark(), view.log_end_offset());
        (stable != end || committed != end).then(|| {
            format!(
                "{partition} is stuck on host {host}: last stable offset {stable}, high watermark {committed}, log end \
                 offset {end}"
            )
        })
    })
}

/// Reads every replica as a read-committed consumer would if that replica became the leader.
pub fn read_replicas(world: &World, history: &mut History) -> Result<(), String> {
    for host in 1..=BROKERS {
        for partition in DATA {
            let view = view(world, host, partition)?;
            let mut position = 0;
            while position < view.log_end_offset().0 {
                let read = read(&view, position, view.log_end_offset(), FETCH_BYTES)
                    .and_then(|(bytes, aborted)| read_committed(bytes, aborted, position));
                let (fetched, next) = read.map_err(|error| format!("{partition} on host {host}: {error}"))?;
                if next == position {
                    break;
                }
                history.check_fetch(host, partition, position..next, &fetched);
                position = next;
            }
            history.check_fetch(host, partition, position..i64::MAX, &[]);
        }
    }
    Ok(())
}

pub fn view(world: &World, host: i32, partition: Partition) -> Result<LogView, String> {
    let node = world.hosts[host as usize - 1].node().ok_or_else(|| format!("host {host} is down"))?;
    let handle = node.broker().partitions.by_name(partition.topic, partition.index);
    let handle = handle.map_err(|code| format!("{partition} on host {host}: {}", code.name()))?;
    handle.run_blocking(|it| it.log.view()).ok_or_else(|| format!("{partition} has left host {host}"))
}
