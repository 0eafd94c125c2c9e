//! One sample of a cluster, and the values that follow from it. A sum is left out unless all its parts are known.
//!
//! Throughput is derived from the growth of end offsets and log sizes, which any Kafka cluster reports.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join3;
use ottla_admin::internal_topics::InternalTopics;
use ottla_admin::reach::Coordinated;
use ottla_admin::selection;
use ottla_admin::survey::{self, Offsets, Progress, Storage};
use ottla_client::Admin;
use ottla_client::admin::OffsetSpec;
use ottla_client::metadata::{Metadata, TopicMetadata};
use tokio::time::Instant;

/// What a series measures.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Subject {
    /// Records per second into all topics that are not internal.
    Records,
    /// Bytes per second into those topics, without replication.
    Bytes,
    /// The lag of all groups.
    Lag,
    /// Records per second into a topic.
    Topic(Arc<str>),
    /// The lag of a group.
    Group(String),
}

/// The counters of the cluster at one time.
pub struct Sample {
    /// The time of the sample.
    pub at: Instant,
    /// The topics at that time.
    pub metadata: Arc<Metadata>,
    /// The topics that count as internal.
    pub internal: InternalTopics,
    /// The log end offsets.
    pub ends: Offsets,
    /// The sizes of the partitions, in bytes.
    pub sizes: Offsets,
    /// The lag of each listed group; `None` if the groups could not be listed.
    pub lags: Option<HashMap<String, Option<i64>>>,
}

impl Sample {
    /// Samples the topics in the client's current metadata, and all groups.
    pub async fn take(admin: &Admin, internal: InternalTopics, timeout: Duration) -> Self {
        let (at, metadata) = (Instant::now(), admin.client().metadata());
        let topics: Vec<_> = metadata.topics.keys().cloned().collect();
        let (ends, storage, progress) = join3(
            survey::offsets(admin, &metadata, &topics, OffsetSpec::Latest, timeout),
            Storage::fetch(admin, &metadata, None, timeout),
            Progress::of_all(admin, timeout),
        )
        .await;
        let lags = progress.ok().map(|(groups, progress)| {
            groups.iter().map(|group| (group.id.clone(), progress.lag(&group.id, &metadata, &ends))).collect()
        });
        Self { at, metadata, internal, ends, sizes: storage.partition_bytes(), lags }
    }

    /// Returns the number of partitions and groups.
    pub fn items(&self) -> usize {
        let partitions: usize = self.metadata.topics.values().map(|topic| topic.partitions.len()).sum();
        partitions + self.lags.as_ref().map_or(0, HashMap::len)
    }

    /// Returns the known values. Rates need the previous sample.
    pub fn values(&self, before: Option<&Self>) -> HashMap<Subject, f64> {
        let groups = self.lags.iter().flatten().map(|(id, lag)| (Subject::Group(id.clone()), *lag));
        let lags = groups.chain([(Subject::Lag, self.total_lag(before))]);
        let mut values: HashMap<_, _> = lags.filter_map(|(of, lag)| Some((of, lag? as f64))).collect();
        let Some(before) = before else { return values };
        let records = |topic: &TopicMetadata| self.growth(before, topic, |sample| &sample.ends);
        let bytes = |topic: &TopicMetadata| self.growth(before, topic, |sample| &sample.sizes);
        let topics: Vec<_> = self.metadata.topics.values().map(|topic| &**topic).collect();
        let public = || topics.iter().copied().filter(|topic| !self.internal.contains(topic));
        let totals =
            [(Subject::Records, public().map(records).sum()), (Subject::Bytes, public().map(bytes).sum())];
        let growths =
            topics.iter().map(|topic| (Subject::Topic(topic.name.clone()), records(topic))).chain(totals);
        let seconds = (self.at - before.at).as_secs_f64();
        values.extend(growths.filter_map(|(of, growth)| Some((of, growth? as f64 / seconds))));
        values
    }

    fn total_lag(&self, before: Option<&Self>) -> Option<i64> {
        let lags = self.lags.as_ref().filter(|_| Coordinated::Groups.omission(&self.metadata).is_none())?;
        // No broker lists a group for a moment while its coordinator moves.
        let is_settled = before.is_none_or(|before| {
            let is_listed = |(id, lag): (&String, &Option<i64>)| *lag == Some(0) || lags.contains_key(id);
            before.lags.as_ref().is_some_and(|earlier| earlier.iter().all(is_listed))
        });
        if is_settled { lags.values().copied().sum() } else { None }
    }

    /// Returns the growth of a topic. A partition that is new, has shrunk or has stayed without a leader adds nothing.
    fn growth(&self, before: &Self, topic: &TopicMetadata, counters: fn(&Self) -> &Offsets) -> Option<i64> {
        let growths = selection::partitions_of(topic).zip(&topic.partitions).map(|(of, partition)| {
            let earlier = before.metadata.partition(&of.topic, of.partition);
            if earlier.is_none_or(|earlier| earlier.leader.or(partition.leader).is_none()) {
                return Some(0);
            }
            Some((counters(self).get(&of)? - counters(before).get(&of)?).max(0))
        });
        growths.sum()
    }
}
