//! The name of a share-partition, in records and in FindCoordinator requests.

use std::fmt;

use bytes::Bytes;
use ottla_model::Uuid;
use ottla_protocol::Str;
use ottla_protocol::records::share::{ShareRecordKey, ShareRecordValue, ShareSnapshotKey, ShareUpdateKey};

use crate::machine::{DecodeRecordError, Record, Replayed};

/// A topic partition as one share group consumes it. Its text form, `group:topic id:partition`, selects the partition
/// of `__share_group_state`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SharePartitionKey {
    pub topic_id: Uuid,
    pub partition: i32,
    pub group_id: Str,
}

/// A decoded record of `__share_group_state`.
pub(super) enum Decoded {
    /// A snapshot or an update. Without a value, the share-partition is deleted.
    Change(SharePartitionKey, Option<ShareRecordValue>),
    /// A record from a later version of Kafka.
    Skipped(Replayed),
}

impl SharePartitionKey {
    /// Parses the text form. The group id may contain colons, but must not be blank.
    pub fn parse(text: &str) -> Option<Self> {
        let (rest, partition) = text.trim_end_matches(':').rsplit_once(':')?;
        let (group_id, topic_id) = rest.rsplit_once(':').filter(|(id, _)| id.chars().any(|it| it > ' '))?;
        Some(Self {
            topic_id: topic_id.parse().ok()?,
            partition: partition.parse().ok()?,
            group_id: group_id.into(),
        })
    }

    /// Returns a copy that keeps no larger buffer alive.
    pub(super) fn detached(&self) -> Self {
        Self { group_id: self.group_id.detached(), ..*self }
    }

    /// Returns the record with `value`, or the tombstone of the share-partition.
    pub(super) fn record(&self, value: Option<&ShareRecordValue>) -> Record {
        const FITS: &str =
            "invariant: strings come from requests and records, which have the same length limit";
        let Self { topic_id, partition, group_id } = self.clone();
        let key = match value {
            Some(ShareRecordValue::ShareUpdate(_)) => {
                ShareRecordKey::ShareUpdate(ShareUpdateKey { group_id, topic_id, partition })
            }
            _ => ShareRecordKey::ShareSnapshot(ShareSnapshotKey { group_id, topic_id, partition }),
        };
        Record { key: key.encode().expect(FITS), value: value.map(|value| value.encode(0).expect(FITS)) }
    }

    /// Decodes a record. The group id of the result is a slice of `key`.
    pub(super) fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Decoded, DecodeRecordError> {
        let leading = |bytes: &Bytes| bytes.first_chunk().copied().map(i16::from_be_bytes);
        let record_type = leading(key).ok_or(DecodeRecordError::ShortKey(key.len()))?;
        let invalid = |source| DecodeRecordError::Body { record_type, source };
        let key = match ShareRecordKey::decode(key.clone()).map_err(invalid)? {
            ShareRecordKey::ShareSnapshot(ShareSnapshotKey { group_id, topic_id, partition })
            | ShareRecordKey::ShareUpdate(ShareUpdateKey { group_id, topic_id, partition }) => {
                Self { topic_id, partition, group_id }
            }
            ShareRecordKey::Unknown { .. } => {
                return Ok(Decoded::Skipped(Replayed::UnknownType(record_type)));
            }
        };
        if let Some(version) = value.and_then(leading)
            && ShareRecordValue::versions(record_type).is_some_and(|known| !known.contains(version))
        {
            return Ok(Decoded::Skipped(Replayed::UnknownVersion(version)));
        }
        let value = value.map(|value| ShareRecordValue::decode(record_type, value.clone()));
        Ok(Decoded::Change(key, value.transpose().map_err(invalid)?.map(|(_, value)| value)))
    }
}

impl fmt::Display for SharePartitionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group_id, self.topic_id, self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_form_allows_colons_in_the_group_id_and_is_normalized() {
        let key = SharePartitionKey::parse("a:b:Mzm72oytQy6h996dagRMiw:+07").unwrap();
        assert_eq!((&*key.group_id, key.partition), ("a:b", 7));
        assert_eq!(key.to_string(), "a:b:Mzm72oytQy6h996dagRMiw:7");
        for invalid in
            ["", "g", "g:0", " :Mzm72oytQy6h996dagRMiw:0", "g:topic:0", "g:Mzm72oytQy6h996dagRMiw:x"]
        {
            assert_eq!(SharePartitionKey::parse(invalid), None, "{invalid}");
        }
    }
}
