//! The lag of groups as time, with its cause.
//!
//! An Ottla coordinator reports it. If the coordinator is Apache Kafka, or this client lacks DESCRIBE on the cluster,
//! the next records are fetched instead, which needs READ on their topics. That cannot show when a group last committed
//! or moved. Nothing here fails: as in [`survey`](crate::survey), `None` is unknown.

mod by_fetch;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::Admin;
use ottla_client::admin::{GroupDescription, GroupListing, GroupType, TransactionFilter};
pub use ottla_lag::Cause;
use ottla_lag::DEFAULT_THRESHOLD_MS;
use ottla_model::{NodeId, ProducerId, TopicPartition};
use ottla_protocol::api::diagnose::{DiagnoseRequest, PartitionLag};

use crate::groups::{self, GroupView};
use crate::load::diagnose;
use crate::survey::Progress;
use crate::units;

/// A group that commits offsets.
#[derive(Clone, Debug)]
pub struct Subject {
    /// The group id.
    pub id: String,
    /// The group's state, as ListGroups names it.
    pub state: String,
    /// The coordinator. Without it, every broker is queried.
    pub coordinator: Option<NodeId>,
    /// The committed offsets.
    pub commits: Vec<(TopicPartition, i64)>,
    /// The partitions that are known to have no owner, each with whether a member subscribes to its topic.
    pub unowned: BTreeMap<TopicPartition, bool>,
}

impl Subject {
    /// Returns a described group with the offsets of its `rows`. Those of a share group are left out, because its start
    /// offsets trail its acknowledgements.
    pub fn described(view: &GroupView, rows: &[groups::PartitionLag<'_>]) -> Self {
        let unowned =
            rows.iter().filter_map(|row| Some((row.partition.clone(), view.subscribes_without_owner(row)?)));
        let rows = rows.iter().filter(|_| view.kind != GroupType::Share);
        let commits = rows.filter_map(|row| Some((row.partition.clone(), row.committed.as_ref()?.offset.0)));
        let GroupDescription { id, state, coordinator, .. } = &view.group;
        Self {
            id: id.clone(),
            state: state.clone(),
            coordinator: Some(*coordinator),
            commits: commits.collect(),
            unowned: unowned.collect(),
        }
    }
}

/// A group's lag in time in one partition. Times are milliseconds since the epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionTimeLag {
    /// The age of the first record at or after the committed offset, or 0 if there is none.
    pub ms: Option<i64>,
    /// `None` below the threshold, or if it is unknown.
    pub cause: Option<Cause>,
    /// The producer of the transaction for which the group waits.
    pub producer: Option<ProducerId>,
    /// That transaction's id, unless the transaction hangs or this client may not describe it.
    pub transactional_id: Option<String>,
    /// When the group last committed an offset.
    pub last_commit_ms: Option<i64>,
    /// When the committed offset last changed.
    pub last_progress_ms: Option<i64>,
    /// When the age of the next record was measured, by the clock that measured it.
    pub measured_ms: i64,
}

impl PartitionTimeLag {
    /// Returns the lag in seconds. It is rounded up, so that 0 means that the group has caught up.
    pub fn seconds(&self) -> Option<i64> {
        self.ms.map(|ms| ms.saturating_add(999) / 1000)
    }

    /// Returns whether the lag is at or above the threshold, even if its cause is unknown.
    pub fn is_late(&self) -> bool {
        self.cause.is_some() || self.last_progress_ms.is_none() && self.ms >= Some(DEFAULT_THRESHOLD_MS)
    }

    fn reported(row: &PartitionLag) -> Self {
        let known = |value: i64| (value >= 0).then_some(value);
        Self {
            ms: known(row.lag_ms),
            cause: row.cause.as_deref().and_then(Cause::from_name),
            producer: known(row.producer_id).map(ProducerId),
            transactional_id: row.transactional_id.as_deref().map(str::to_owned),
            last_commit_ms: known(row.last_commit_ms),
            last_progress_ms: known(row.last_progress_ms),
            measured_ms: row.record_timestamp_ms.saturating_add(row.lag_ms),
        }
    }

    fn sentence(&self, partition: &TopicPartition) -> String {
        let behind = format!("{partition} is {} behind", units::period(self.ms.unwrap_or(0)));
        let Some(cause) = self.cause else { return behind };
        match (cause, &self.transactional_id, self.producer) {
            (Cause::Paused, ..) => format!("{behind}, and paused"),
            (Cause::NoMembers, ..) => format!("{behind}, and the group has no members"),
            (Cause::Rebalancing, ..) => format!("{behind}, and the group is rebalancing"),
            (Cause::Unsubscribed, ..) => format!(
                "{behind}, and no member subscribes to {}; if the group no longer reads that topic, `ottla groups delete-offsets` ends the lag",
                partition.topic
            ),
            (Cause::Unassigned, ..) => {
                format!("{behind}, and has no owner, although a member subscribes to its topic")
            }
            (Cause::OpenTransaction, Some(id), _) => {
                format!("{partition} waits for transaction {}", id.escape_debug())
            }
            (Cause::OpenTransaction, None, Some(producer)) => {
                format!("{partition} waits for an open transaction of producer {}", producer.0)
            }
            (Cause::OpenTransaction, None, None) => format!("{partition} waits for an open transaction"),
            (Cause::Stuck, ..) => {
                let ms = self.last_progress_ms.map_or(0, |time| self.measured_ms.saturating_sub(time).max(0));
                format!("{partition} has not moved for {}", units::period(ms))
            }
            (Cause::Slow, ..) => {
                format!("{partition} moves, but is {} behind", units::period(self.ms.unwrap_or(0)))
            }
        }
    }
}

/// A group's lag in time in each existing partition for which it has committed an offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupTimeLag {
    /// The partitions.
    pub partitions: BTreeMap<TopicPartition, PartitionTimeLag>,
}

/// Why some partitions of a group are late.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding<'a> {
    /// The lag in the oldest of these partitions.
    pub oldest: &'a PartitionTimeLag,
    /// Such as `orders-2 has not moved for 5 min`.
    pub sentence: String,
}

impl GroupTimeLag {
    /// Returns the partition with the oldest next record. While the lag of any is unknown, only a late one counts, so
    /// that the group never appears to have caught up.
    pub fn oldest(&self) -> Option<&PartitionTimeLag> {
        let oldest = self.partitions.values().max_by_key(|lag| lag.ms)?;
        (oldest.is_late() || self.partitions.values().all(|lag| lag.ms.is_some())).then_some(oldest)
    }

    /// Returns the time of the latest commit in any partition.
    pub fn last_commit_ms(&self) -> Option<i64> {
        self.partitions.values().filter_map(|lag| lag.last_commit_ms).max()
    }

    /// Returns a finding for each cause and each transaction, the oldest first.
    pub fn findings(&self) -> Vec<Finding<'_>> {
        let mut by_cause = BTreeMap::<_, Vec<_>>::new();
        for (partition, lag) in self.partitions.iter().filter(|(_, lag)| lag.is_late()) {
            by_cause.entry((lag.cause, lag.producer)).or_default().push((partition, lag));
        }
        let findings = by_cause.into_values().filter_map(|alike| {
            let (partition, oldest) = *alike.iter().min_by_key(|(_, lag)| Reverse(lag.ms))?;
            let mut sentence = oldest.sentence(partition);
            if alike.len() > 1 {
                sentence += &format!(" (likewise {})", units::plural(alike.len() - 1, "other partition"));
            }
            Some(Finding { oldest, sentence })
        });
        let mut findings: Vec<_> = findings.collect();
        findings.sort_by_key(|finding| Reverse(finding.oldest.ms));
        findings
    }
}

/// Returns the lag of each group, in the same order. Each step takes at most `timeout`.
pub async fn fetch(admin: &Admin, groups: &[Subject], timeout: Duration) -> Vec<GroupTimeLag> {
    let (mut reported, metadata) =
        (from_coordinators(admin, groups, timeout).await, admin.client().metadata());
    let mut lags = Vec::with_capacity(groups.len());
    for group in groups {
        let mut reported = reported.remove(&group.id).unwrap_or_default();
        let existing =
            group.commits.iter().filter(|(of, _)| metadata.partition(&of.topic, of.partition).is_some());
        let partitions = existing.map(|(of, _)| (of.clone(), reported.remove(of).unwrap_or_default()));
        lags.push(GroupTimeLag { partitions: partitions.collect() });
    }
    by_fetch::add_unknown(admin, groups, &mut lags, timeout).await;
    add_transactional_ids(admin, &mut lags, timeout).await;
    lags
}

/// Returns the lag of listed groups by id, like [`fetch`]. `progress` has their committed offsets.
pub async fn of_listed(
    admin: &Admin,
    listed: &[GroupListing],
    progress: &Progress,
    timeout: Duration,
) -> HashMap<String, GroupTimeLag> {
    let subjects = listed.iter().map(|it| Subject {
        id: it.id.clone(),
        state: it.state.clone(),
        coordinator: None,
        commits: progress.commits_of(&it.id),
        unowned: BTreeMap::new(),
    });
    let subjects: Vec<_> = subjects.collect();
    let lags = fetch(admin, &subjects, timeout).await;
    listed.iter().map(|group| group.id.clone()).zip(lags).collect()
}

async fn from_coordinators(
    admin: &Admin,
    groups: &[Subject],
    timeout: Duration,
) -> HashMap<String, BTreeMap<TopicPartition, PartitionTimeLag>> {
    let (metadata, mut requests) = (admin.client().metadata(), Vec::new());
    for broker in metadata.brokers.keys() {
        let wanted = groups
            .iter()
            .filter(|it| !it.commits.is_empty() && it.coordinator.is_none_or(|id| id == *broker));
        let ids: Vec<_> = wanted.map(|group| group.id.as_str().into()).collect();
        if !ids.is_empty() {
            requests.push((*broker, DiagnoseRequest { lag: true, groups: Some(ids), ..Default::default() }));
        }
    }
    let calls: Vec<_> = requests
        .iter()
        .map(|(broker, request)| diagnose(admin.client(), *broker, request, timeout))
        .collect();
    let reported = join_all(calls).await.into_iter().flatten().flat_map(|response| response.lag);
    let row = |it: &PartitionLag| {
        (TopicPartition::new(it.topic.as_str(), it.partition_index), PartitionTimeLag::reported(it))
    };
    reported.map(|group| (group.group_id.into(), group.partitions.iter().map(row).collect())).collect()
}

/// Adds the ids that no coordinator of a group has reported, as far as this client may list them.
async fn add_transactional_ids(admin: &Admin, lags: &mut [GroupTimeLag], timeout: Duration) {
    let rows = lags.iter_mut().flat_map(|group| group.partitions.values_mut());
    let unnamed: Vec<_> =
        rows.filter(|lag| lag.producer.is_some() && lag.transactional_id.is_none()).collect();
    if unnamed.is_empty() {
        return;
    }
    let producers: BTreeSet<_> = unnamed.iter().filter_map(|lag| lag.producer).collect();
    let filter = TransactionFilter { producer_ids: Vec::from_iter(producers), ..Default::default() };
    let listed = admin.client().within(timeout, "ListTransactions", admin.list_transactions(&filter)).await;
    let ids: BTreeMap<_, _> =
        listed.into_iter().flatten().map(|it| (it.producer_id, it.transactional_id)).collect();
    for lag in unnamed {
        lag.transactional_id = lag.producer.and_then(|producer| ids.get(&producer).cloned());
    }
}
