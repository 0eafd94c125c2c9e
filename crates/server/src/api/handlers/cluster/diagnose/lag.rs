//! The lag of the groups that this broker coordinates, and the lookups that it needs from leaders.

use std::collections::{BTreeMap, BTreeSet};

use ottla_auth::acl::Operation::Describe;
use ottla_coordinator::group::GroupSummary;
use ottla_lag::{Cause, Query};
use ottla_metadata::MetadataImage;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::diagnose::{GroupLag, NextRecord, NextRecordQuery, PartitionLag};
use ottla_protocol::api::list_transactions::ListTransactionsRequest;
use tokio::time::timeout;

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::groups::all;
use crate::api::handlers::shared::log_offsets::{LEADER_TIMEOUT, high_watermarks};
use crate::api::handlers::shared::time_lag::{self, Commit};
use crate::api::handlers::transactions::list_transactions;
use crate::broker::Broker;
use crate::roles::Node;

/// Returns the lag of the groups `ids`, or of all. It omits those that this broker does not coordinate or is loading.
pub async fn groups(node: &Node, context: &RequestContext, ids: Option<&[Str]>) -> Vec<GroupLag> {
    let (broker, image) = (node.broker(), node.metadata().image());
    let (mut groups, mut commits) = (Vec::new(), Vec::new());
    let access = Access::new(broker, context).quiet();
    for group in summaries(broker, ids).iter().filter(|group| access.allows_group(Describe, &group.id)) {
        let mut partitions = Vec::new();
        for (name, offsets) in group.offsets.iter().filter(|(name, _)| access.allows_topic(Describe, name)) {
            let Some(topic) = image.topics.by_name(name) else { continue };
            for committed in offsets {
                let Some(commit) = Commit::new(group, topic, committed) else { continue };
                commits.push(commit);
                partitions.push(PartitionLag {
                    topic: name.clone(),
                    partition_index: committed.partition,
                    committed_offset: committed.offset,
                    last_commit_ms: committed.last_commit.0,
                    last_progress_ms: committed.last_progress.0,
                    ..Default::default()
                });
            }
        }
        let members = group.members as i32;
        groups.push(GroupLag { group_id: group.id.clone(), error_code: 0, members, partitions });
    }
    let rows = groups.iter_mut().flat_map(|group| &mut group.partitions).collect();
    let blocked = add_lag(broker, &image, &commits, rows).await;
    add_producers(broker, &image, blocked).await;
    let mut rows = Vec::from_iter(groups.iter_mut().flat_map(|group| &mut group.partitions));
    let producers = rows.iter().map(|row| row.producer_id).filter(|id| *id >= 0).collect();
    let ids = transactional_ids(broker, &image, access, producers).await;
    rows.iter_mut().for_each(|row| row.transactional_id = ids.get(&row.producer_id).cloned());
    groups
}

fn summaries(broker: &Broker, ids: Option<&[Str]>) -> Vec<GroupSummary> {
    match ids {
        None => broker.groups.inspect(|it| it.summaries()).flat_map(|(_, groups)| groups).collect(),
        Some(ids) => {
            let ids = BTreeSet::from_iter(ids).into_iter();
            ids.filter_map(|id| broker.groups.inspect_owner(id, |it| it.summary(id))?).collect()
        }
    }
}

/// Adds the lag behind each commit to its row. Returns the rows that wait for a transaction, each with the query for
/// that transaction's first record.
async fn add_lag<'a>(
    broker: &Broker,
    image: &MetadataImage,
    commits: &[Commit],
    rows: Vec<&'a mut PartitionLag>,
) -> Vec<(Query, &'a mut PartitionLag)> {
    let partitions = Vec::from_iter(commits.iter().map(|commit| commit.partition).collect::<BTreeSet<_>>());
    let ends = high_watermarks(broker, image, partitions, &broker.lag.peers, LEADER_TIMEOUT).await;
    let (measured, mut blocked) = (time_lag::measure(broker, image, commits, &ends).await, Vec::new());
    for ((row, commit), measured) in rows.into_iter().zip(commits).zip(measured) {
        row.end_offset = ends.get(&commit.partition).and_then(|end| end.ok()).unwrap_or(-1);
        row.error_code = measured.err().unwrap_or_default().code();
        let Ok(measured) = measured else { continue };
        let cause = measured.lag.and_then(|lag| lag.cause);
        row.record_timestamp_ms = measured.next_due.map_or(-1, |time| time.0);
        row.lag_ms = measured.lag.map_or(-1, |lag| lag.ms);
        row.cause = cause.map(|cause| Str::from_static(cause.name()));
        if cause == Some(Cause::OpenTransaction) {
            row.producer_id = commit.pending.map_or(-1, |producer| producer.0);
        }
        if cause == Some(Cause::OpenTransaction) && commit.pending.is_none() {
            let query =
                time_lag::query(image, commit.partition, measured.last_stable, measured.last_stable + 1);
            blocked.extend(query.map(|query| (query, row)));
        }
    }
    blocked
}

/// Adds the producer of each row's transaction.
async fn add_producers(broker: &Broker, image: &MetadataImage, blocked: Vec<(Query, &mut PartitionLag)>) {
    let queries = blocked.iter().map(|(query, _)| query.clone()).collect();
    let found = time_lag::find(broker, image, queries, LEADER_TIMEOUT).await;
    for (query, row) in blocked {
        row.producer_id = found[&query].ok().and_then(|it| Some(it?.producer?.0)).unwrap_or(-1);
    }
}

/// Returns the transactional ids of producers, from all coordinators that respond in time.
async fn transactional_ids(
    broker: &Broker,
    image: &MetadataImage,
    access: Access<'_>,
    producers: BTreeSet<i64>,
) -> BTreeMap<i64, Str> {
    // An empty filter would match every producer.
    if producers.is_empty() {
        return BTreeMap::new();
    }
    let request =
        ListTransactionsRequest { producer_id_filters: Vec::from_iter(producers), ..Default::default() };
    let mut calls = Vec::new();
    for coordinator in image.cluster.alive_brokers() {
        let local = move |request| async move {
            list_transactions::list(broker, access, request).await.unwrap_or_default()
        };
        calls.push(timeout(LEADER_TIMEOUT, broker.lag.peers.call(coordinator.id, request.clone(), local)));
    }
    let responses = all(calls.into_iter()).await.into_iter().flatten().flatten();
    let listed = responses.flat_map(|response| response.transaction_states);
    let allowed = listed.filter(|it| access.allows_transactional_id(Describe, &it.transactional_id));
    allowed.map(|it| (it.producer_id, it.transactional_id)).collect()
}

/// Looks up records in the partitions that this broker leads. The topics need DESCRIBE.
pub async fn next_records(
    node: &Node,
    context: &RequestContext,
    queries: &[NextRecordQuery],
) -> Vec<NextRecord> {
    if queries.is_empty() {
        return Vec::new();
    }
    let access = Access::new(node.broker(), context);
    let is_allowed: Vec<_> =
        queries.iter().map(|query| access.allows_topic(Describe, &query.topic)).collect();
    let allowed: Vec<_> = queries
        .iter()
        .zip(&is_allowed)
        .filter(|(_, is_allowed)| **is_allowed)
        .map(|(it, _)| it.clone())
        .collect();
    let mut found = node.broker().lag.look_up(&allowed).await.into_iter();
    let denied =
        || NextRecord { error_code: ErrorCode::TopicAuthorizationFailed.code(), ..Default::default() };
    let result = |is_allowed: bool| is_allowed.then(|| found.next()).flatten().unwrap_or_else(denied);
    is_allowed.into_iter().map(result).collect()
}
