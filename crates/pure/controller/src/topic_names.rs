//! The rules for topic names: which are legal, and which collide. The messages are Kafka's.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::{MetadataChanges, TopicsImage};
use ottla_model::Uuid;

/// Longest legal name: it must fit into a directory name together with the partition and a suffix.
const NAME_LEN_MAX: usize = 249;

/// Why `name` is no topic name (`INVALID_TOPIC_EXCEPTION`); `None` if it is one.
pub fn invalid_reason(name: &str) -> Option<String> {
    if name.is_empty() {
        return Some("Topic name is invalid: the empty string is not allowed".into());
    }
    if name == "." || name == ".." {
        return Some(format!("Topic name is invalid: '{name}' is not allowed"));
    }
    // Java counts UTF-16 units.
    if name.encode_utf16().count() > NAME_LEN_MAX {
        return Some(format!(
            "Topic name is invalid: the length of '{name}' is longer than the max allowed length {NAME_LEN_MAX}"
        ));
    }
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    (!name.bytes().all(legal)).then(|| {
        format!(
            "Topic name is invalid: '{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' \
             and '-'"
        )
    })
}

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
