//! The rules for topic names: which are legal, and which collide. The messages are Kafka's.

use std::collections::BTreeMap;
use std::sync::Arc;

pub use ottla_metadata::invalid_topic_name as invalid_reason;
use ottla_metadata::{MetadataChanges, TopicsImage};
use ottla_model::Uuid;

/// The existing topics by their name in Kafka's metrics, where `.` becomes `_`. No two topics may share that name.
#[derive(Debug)]
pub(crate) struct MetricNames {
    /// The key includes the topic id, because one CreateTopics request can create topics that collide, as in Kafka.
    topics: BTreeMap<(String, Uuid), Arc<str>>,
}

impl MetricNames {
    pub fn new(topics: &TopicsImage) -> Self {
        let named = topics
            .iter()
            .filter_map(|topic| Some(((in_metrics(&topic.name)?, topic.id), topic.name.clone())));
        Self { topics: named.collect() }
    }

    /// Adds the created topics and removes the deleted ones. `topics` is the state after `changes`.
    pub fn update(&mut self, changes: &MetadataChanges, topics: &TopicsImage) {
        for (&id, change) in &changes.topics {
            let Some(name) = in_metrics(&change.name) else { continue };
            match topics.by_id(id) {
                Some(topic) => self.topics.insert((name, id), topic.name.clone()),
                None => self.topics.remove(&(name, id)),
            };
        }
    }

    /// Returns an existing topic that a new topic of this name would collide with.
    pub fn collision(&self, name: &str) -> Option<&str> {
        let first = (in_metrics(name)?, Uuid::ZERO);
        let ((found, _), topic) = self.topics.range(&first..).next()?;
        (*found == first.0).then_some(&**topic)
    }
}

/// Returns a topic's name in Kafka's metrics, or `None` if it has no `.` or `_` and so cannot collide.
fn in_metrics(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names() {
        for legal in ["a", "a.b_c-D9", "__consumer_offsets", "...", &"x".repeat(249)] {
            assert_eq!(invalid_reason(legal), None, "{legal}");
        }
        for illegal in ["", ".", "..", "a b", "é", "a/b", &"x".repeat(250)] {
            assert!(invalid_reason(illegal).is_some(), "{illegal}");
        }
        assert_eq!((in_metrics("a.b_c"), in_metrics("a-b")), (Some("a_b_c".into()), None));
    }
}
