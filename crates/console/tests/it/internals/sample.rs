//! The totals of a sample of the cluster.

use std::time::Duration;

use ottla_admin::internal_topics::InternalTopics;
use ottla_admin::selection;
use ottla_admin::survey::Offsets;
use ottla_client::metadata::{Metadata, PartitionMetadata, TopicMetadata};
use ottla_console::internals::{Sample, Subject};
use ottla_model::{NodeId, Uuid};
use tokio::time::Instant;

/// Returns a sample of the topic `t` with these end offsets, and of groups with these lags.
fn sample(at: Instant, ends: &[Option<i64>], lags: &[(&str, i64)]) -> Sample {
    let partitions = vec![PartitionMetadata { leader: Some(NodeId(1)), ..Default::default() }; ends.len()];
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
