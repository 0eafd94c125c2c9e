//! Finds the point at which a follower continues after records that are only in the tier, or that it need not copy.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::LocalStart;
use ottla_model::{LeaderEpoch, NodeId, Offset};
use ottla_protocol::api::list_offsets::{EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD};
use ottla_remote_log::RemoteError;
use ottla_runtime::log_limit::LogLimit;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use crate::broker::partition::PartitionHandle;
use crate::broker::producer::Destination;
use crate::broker::tiering::failures::Failures;
use crate::broker::tiering::queries::{Leader, in_epoch};
use crate::broker::tiering::shared::{Shared, TierError, partition_id, remedy_for_lost_objects};

const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// How much of the tier a follower skips.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartFrom {
    /// Only the records that the leader no longer has locally.
    LocalStart,
    /// All tiered records (KIP-1023).
    LastTiered,
}

/// The state of the search.
pub enum Restart {
    Pending,
    At(Box<LocalStart>),
    /// There is nothing to skip, or the search has failed. The next call searches again.
    Failed,
}

/// The search of one replica.
#[derive(Default)]
pub struct Restarts(Arc<Mutex<State>>);

struct State {
    /// The leader epoch of the search, and its outcome.
    search: Option<(LeaderEpoch, Restart)>,
    /// When the follower last restarted.
    restarted_at: Option<Instant>,
    /// The offset at which the follower cannot start because a segment is missing, and the failures of the searches
    /// that ran into it.
    blocked: Option<(Offset, Failures)>,
    warnings: LogLimit,
}

impl Default for State {
    fn default() -> Self {
        Self { search: None, restarted_at: None, blocked: None, warnings: LogLimit::new(LOG_INTERVAL) }
    }
}

impl Restarts {
    /// Returns why the follower cannot start from the tier, if that needs an operator.
    pub fn problem(&self, handle: &PartitionHandle) -> Option<String> {
        let blocked = &mut self.0.lock().blocked;
        blocked
            .take_if(|(offset, _)| handle.view().fetch_position().0 >= *offset || handle.leadership().leads);
        blocked.as_ref()?.1.problem()
    }

    /// Returns the outcome of the search in this leader epoch, or starts one.
    pub fn poll(
        &self,
        shared: &Arc<Shared>,
        handle: &Arc<PartitionHandle>,
        (leader, epoch): (NodeId, LeaderEpoch),
        from: RestartFrom,
    ) -> Restart {
        let mut state = self.0.lock();
        match state.search.take_if(|(_, outcome)| !matches!(outcome, Restart::Pending)) {
            Some((searched_in, outcome)) if searched_in == epoch => {
                state.restarted_at =
                    matches!(outcome, Restart::At(_)).then(Instant::now).or(state.restarted_at);
                return outcome;
            }
            _ if state.search.is_some() => return Restart::Pending,
            _ => state.search = Some((epoch, Restart::Pending)),
        }
        // A follower that the leader's local retention has just overtaken needs a larger head start.
        let is_repeated = state.restarted_at.is_some_and(|at| at.elapsed() < LOG_INTERVAL);
        let from = if is_repeated { RestartFrom::LastTiered } else { from };
        let (state, tasks, shared, handle) = (self.0.clone(), &shared.tasks, shared.clone(), handle.clone());
        tasks.spawn(async move {
            let found = search_either(&shared, &handle, (leader, epoch), from);
            let found = in_epoch(&shared.images, (partition_id(&handle), epoch), found).await;
            let found = found.unwrap_or(Ok(None));
            let mut state = state.lock();
            if let Err(error @ TierError::FollowerBlocked { offset, .. }) = &found {
                let failures = state.blocked.take().map(|(_, failures)| failures).unwrap_or_default();
                failures.add(&handle.name, error, &shared.config);
                state.blocked = Some((*offset, failures));
            } else if let Err(error) = &found
                && !matches!(error, TierError::Partition(_))
                && state.warnings.is_due(())
            {
                warn!(partition = %handle.name, %error, "cannot start the replica from the tier");
            }
            state.search =
                Some((epoch, found.ok().flatten().map_or(Restart::Failed, |it| Restart::At(Box::new(it)))));
        });
        Restart::Pending
    }
}

/// Searches for the `preferred` restart point. If the store has lost the segment before that point, it tries the other
/// point.
async fn search_either(
    shared: &Shared,
    handle: &PartitionHandle,
    leader: (NodeId, LeaderEpoch),
    preferred: RestartFrom,
) -> Result<Option<LocalStart>, TierError> {
    let found = search(shared, handle, leader, preferred).await;
    if !matches!(found, Err(TierError::FollowerBlocked { .. })) {
        return found;
    }
    match preferred {
        // The lower offset gives up fewer records, so its error is the one to report.
        RestartFrom::LocalStart => search(shared, handle, leader, RestartFrom::LastTiered).await.or(found),
        RestartFrom::LastTiered => search(shared, handle, leader, RestartFrom::LocalStart).await,
    }
}

async fn search(
    shared: &Shared,
    handle: &PartitionHandle,
    (leader, epoch): (NodeId, LeaderEpoch),
    from: RestartFrom,
) -> Result<Option<LocalStart>, TierError> {
    let (topic, topic_id, index) = (handle.name.topic.clone(), handle.topic_id, handle.name.partition);
    let partition = &Destination { topic, topic_id, index, leader };
    let leader = Leader { peers: &shared.peers, partition, follower: Some((shared.broker.node_id, epoch)) };
    let mut offset = leader.list_offset(EARLIEST_LOCAL).await?;
    if from == RestartFrom::LastTiered {
        // An older leader does not know this timestamp, and a new one may not know the offset yet.
        offset =
            leader.list_offset(EARLIEST_PENDING_UPLOAD).await.map_or(offset, |pending| offset.max(pending));
    }
    let log_start = leader.list_offset(EARLIEST).await?;
    // Compare with the fetch position, because a follower with a gap fetches from that gap and not from its log end.
    if offset <= log_start.max(handle.view().fetch_position().0) {
        return Ok(None);
    }
    shared.metadata.catch_up(partition_id(handle), Instant::now()).await?;
    let mut candidates = shared.metadata.segments(partition_id(handle));
    candidates.retain(|it| it.is_readable() && it.segment.contains(offset + -1));
    candidates.sort_by_key(|it| (Reverse(it.segment.end), it.segment.id));
    let mut failure = TierError::NoSegment(offset + -1);
    for segment in candidates.iter().map(|it| &it.segment) {
        // The segment belongs to the leader's log if the segment's last epoch reaches at least to the segment's end in
        // that log.
        let last_epoch = segment.last_epoch();
        if !last_epoch.is_some() || leader.epoch_end(last_epoch).await?.is_some_and(|end| end >= segment.end)
        {
            match shared.storage.start_after(segment, log_start).await {
                Err(RemoteError::Damaged(cause)) => {
                    let remedy = remedy_for_lost_objects(&handle.name, offset);
                    failure = TierError::FollowerBlocked { offset, cause, remedy };
                }
                start => return Ok(Some(start?)),
            }
        }
    }
    Err(failure)
}
