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

pub struct Sample {
    at: Instant,
    metadata: Arc<Metadata>,
    internal: InternalTopics,
    ends: Offsets,
    sizes: Offsets,
    /// The lag of each listed group; `None` if the groups could not be listed.
    lags: Option<HashMap<String, Option<i64>>>,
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

#[cfg(test)]
mod tests {
    use ottla_client::metadata::PartitionMetadata;
    use ottla_model::{NodeId, Uuid};

    use super::*;

    /// Returns a sample of the topic `t` with these end offsets, and of groups with these lags.
    fn sample(at: Instant, ends: &[Option<i64>], lags: &[(&str, i64)]) -> Sample {
        let partitions =
            vec![PartitionMetadata { leader: Some(NodeId(1)), ..Default::default() }; ends.len()];
        let topic =
            TopicMetadata { name: "t".into(), id: Uuid::ZERO, is_internal: false, error: None, partitions };
        let ends =
            selection::partitions_of(&topic).zip(ends).filter_map(|(of, end)| Some((of, (*end)?))).collect();
        let mut metadata = Metadata::default();
        metadata.topics.insert(topic.name.clone(), topic.into());
        let lags = Some(lags.iter().map(|(id, lag)| ((*id).to_owned(), Some(*lag))).collect());
        Sample {
            at,
            metadata: metadata.into(),
            internal: InternalTopics::default(),
            ends,
            sizes: Offsets::new(),
            lags,
        }
    }

    #[test]
    fn totals_ignore_partitions_that_shrink_or_appear_and_are_unknown_if_a_part_is_missing() {
        let before = sample(Instant::now(), &[Some(10), Some(500)], &[("a", 1), ("b", 2)]);
        let totals = |ends: &[Option<i64>], lags: &[(&str, i64)]| {
            let values = sample(before.at + Duration::from_secs(2), ends, lags).values(Some(&before));
            [Subject::Records, Subject::Lag].map(|subject| values.get(&subject).copied())
        };
        assert_eq!(totals(&[Some(30), Some(0), Some(9000)], &[("a", 1), ("b", 5)]), [Some(10.0), Some(6.0)]);
        assert_eq!(totals(&[Some(30), None], &[("a", 1)]), [None, None]);
    }
}
