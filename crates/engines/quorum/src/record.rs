//! The records that a quorum replicates for its user.

use std::collections::BTreeSet;
use std::fmt::Debug;

use bytes::Bytes;
use ottla_protocol::DecodeError;
use ottla_protocol::records::metadata::MetadataRecord;

/// A record in the log or in a snapshot.
pub trait LogRecord: Sized {
    /// The state that the records of a snapshot build. It receives them one by one, so a snapshot need not fit in
    /// memory next to it.
    type Snapshot: Default + Debug;

    /// Whether a replica checks that each leader continues its log. That relies on a leader writing such records only
    /// after the first batch of its epoch is committed.
    const CHECKS_LINEAGE: bool = false;

    /// Returns whether `new` shares nothing with the state that `old` and `later` have built.
    fn is_unrelated<'a>(_new: &'a Self::Snapshot, _old: &'a Self::Snapshot, _later: &'a [Self]) -> bool {
        false
    }

    /// Decodes the value of a record.
    fn read(value: Bytes) -> Result<Self, DecodeError>;

    /// Adds this record to a snapshot that is being read. An error marks the file as corrupt.
    fn restore(self, snapshot: &mut Self::Snapshot) -> Result<(), String>;
}

impl LogRecord for MetadataRecord {
    type Snapshot = Vec<Self>;

    const CHECKS_LINEAGE: bool = true;

    /// A cluster keeps some topic, log directory or process for as long as a node can be away.
    fn is_unrelated<'a>(new: &'a Vec<Self>, old: &'a Vec<Self>, later: &'a [Self]) -> bool {
        let ids = |record: &Self| match record {
            Self::Topic(topic) => vec![topic.topic_id],
            Self::RegisterBroker(broker) => [&broker.log_dirs[..], &[broker.incarnation_id]].concat(),
            Self::RegisterController(controller) => vec![controller.incarnation_id],
            _ => Vec::new(),
        };
        let known: BTreeSet<_> = old.iter().chain(later).flat_map(ids).collect();
        old.iter().chain(later).any(|it| matches!(it, Self::Topic(_)))
            && !new.iter().flat_map(ids).any(|id| known.contains(&id))
    }

    fn read(value: Bytes) -> Result<Self, DecodeError> {
        Ok(Self::decode(value)?.1)
    }

    fn restore(self, snapshot: &mut Vec<Self>) -> Result<(), String> {
        snapshot.push(self);
        Ok(())
    }
}
