//! Derives the lag in time without the coordinator's help: ListOffsets, and a Fetch of each next record.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join_all, join3};
use ottla_client::admin::OffsetSpec;
use ottla_client::metadata::Metadata;
use ottla_client::{Admin, CallOptions, Client, Lane, Target};
use ottla_lag::{Activity, Cause, DEFAULT_THRESHOLD_MS, FetchSearch, Outcome, Position, Query};
use ottla_model::{Millis, NodeId, Offset, TopicPartition, Uuid};

use super::{GroupTimeLag, PartitionTimeLag, Subject};
use crate::delivery::Deliveries;
use crate::survey;
use crate::utc::Timestamp;

/// A connection that no consumer uses. A fetch quota may pause it without delaying other requests.
const LANE: Lane = Lane::named("time lag");
/// The last version of Fetch that names topics.
const FETCH_VERSION_MAX: i16 = 12;

/// A partition whose lag no coordinator has reported.
struct Unknown<'a> {
    partition: &'a TopicPartition,
    committed: i64,
    activity: Activity,
    lag: &'a mut PartitionTimeLag,
}

/// Completes the partitions of `lags` whose lag is unknown. The threshold is the default one.
pub async fn add_unknown(admin: &Admin, groups: &[Subject], lags: &mut [GroupTimeLag], timeout: Duration) {
    let mut unknown = Vec::new();
    for (group, lags) in groups.iter().zip(lags) {
        let commits: BTreeMap<_, _> =
            group.commits.iter().map(|(partition, offset)| (partition, *offset)).collect();
        for (partition, lag) in lags.partitions.iter_mut().filter(|(_, lag)| lag.ms.is_none()) {
            let activity = match group.unowned.get(partition) {
                Some(true) => Activity::Unassigned,
                Some(false) => Activity::Unsubscribed,
                None => Activity::of_state(&group.state),
            };
            unknown.push(Unknown { partition, committed: commits[partition], activity, lag });
        }
    }
    let (client, metadata) = (admin.client(), admin.client().metadata());
    let topics = |rows: &[Unknown<'_>]| {
        Vec::from_iter(rows.iter().map(|row| row.partition.topic.clone()).collect::<BTreeSet<_>>())
    };
    let all = topics(&unknown);
    let ends = survey::offsets(admin, &metadata, &all, OffsetSpec::Latest, timeout).await;
    unknown.retain_mut(|row| {
        let Some(end) = ends.get(row.partition) else { return false };
        row.lag.ms = (row.committed >= *end).then_some(0);
        row.lag.ms.is_none()
    });
    let behind = topics(&unknown);
    let partitions = Vec::from_iter(unknown.iter().map(|row| row.partition.clone()));
    let (starts, stables, Deliveries { timings, .. }) = join3(
        survey::offsets(admin, &metadata, &behind, OffsetSpec::Earliest, timeout),
        survey::stable_offsets(admin, &metadata, &behind, timeout),
        Deliveries::of_partitions(client, &partitions, timeout),
    )
    .await;

    let query = |of: &TopicPartition, offset: i64| {
        let (offset, end) = (Offset(offset.max(*starts.get(of)?)), Offset(ends[of]));
        Some(Query { topic: (&*of.topic).into(), topic_id: Uuid::ZERO, partition: of.partition, offset, end })
    };
    let next = |row: &Unknown<'_>| query(row.partition, row.committed);
    // The record at the last stable offset is the first of the oldest open transaction.
    let first_unstable = |row: &Unknown<'_>| query(row.partition, *stables.get(row.partition)?);
    let queries = unknown.iter().flat_map(|row| [next(row), first_unstable(row)]).flatten().collect();
    let (found, now) = (find(client, &metadata, queries, timeout).await, Millis(Timestamp::now().0));
    let record = |query: Option<Query>| found.get(&query?)?.ok();
    for row in unknown {
        let Some((next_record, last_stable)) = record(next(&row)).zip(stables.get(row.partition)) else {
            continue;
        };
        let (activity, last_progress) = (row.activity, row.lag.last_progress_ms.map(Millis));
        let delay_ms = timings.get(&*row.partition.topic).map_or(0, |timing| timing.delay_ms());
        let position =
            Position { activity, next_record, last_stable: Offset(*last_stable), last_progress, delay_ms };
        let Some(lag) = position.lag(now, DEFAULT_THRESHOLD_MS) else { continue };
        (row.lag.ms, row.lag.cause, row.lag.measured_ms) = (Some(lag.ms), lag.cause, now.0);
        if lag.cause == Some(Cause::OpenTransaction) {
            row.lag.producer = record(first_unstable(&row)).flatten().and_then(|record| record.producer);
        }
    }
}

/// Returns the outcomes of the queries whose partitions have a leader.
async fn find(
    client: &Client,
    metadata: &Metadata,
    queries: BTreeSet<Query>,
    timeout: Duration,
) -> BTreeMap<Query, Outcome> {
    let mut by_leader = BTreeMap::<NodeId, Vec<Query>>::new();
    for query in queries {
        if let Some(leader) = metadata.partition(&query.topic, query.partition).and_then(|it| it.leader) {
            by_leader.entry(leader).or_default().push(query);
        }
    }
    let searches: Vec<_> =
        by_leader.iter().map(|(leader, queries)| search(client, *leader, queries, timeout)).collect();
    let outcomes = join_all(searches).await;
    by_leader.into_values().flatten().zip(outcomes.into_iter().flatten()).collect()
}

async fn search(client: &Client, leader: NodeId, queries: &[Query], timeout: Duration) -> Vec<Outcome> {
    let options = CallOptions { lane: LANE, version_max: Some(FETCH_VERSION_MAX), ..CallOptions::default() };
    let mut search = FetchSearch::new(queries);
    let rounds = async {
        while let Some(request) = search.request() {
            let response = client.call_with(Target::Node(leader), request.clone(), options).await?;
            search.receive(&request, &response);
        }
        Ok(())
    };
    // The queries that a failure or the timeout affects stay unfinished.
    let _ = client.within(timeout, "fetching the next records of groups", rounds).await;
    search.finish()
}
