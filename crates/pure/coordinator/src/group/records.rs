//! Encodes and decodes the records of `__consumer_offsets`. A key is `i16 type, body` and a value is `i16 version,
//! body`.
//!
//! The layouts are defined in [`ottla_protocol::records::group`]. Offset commits, by far the most frequent records, are
//! encoded without the schema.
//!
//! One change of a modern group is one batch, or part of one, with its records in Apache Kafka's order. In these lists
//! of record types, `†` is a tombstone.
//!
//! | group | change | record types |
//! |---|---|---|
//! | consumer | a member joins | 5, 3, 7 for each changed target, 6, 8 |
//! | | a member leaves | 8†, 7†, 5†, 16† if its expression is now unused, 3, and 6 if it was the last |
//! | | a static member is replaced | 8†, 7†, 5† of the old member id; 5, 7, 8 of the new one |
//! | | upgrade of a classic group | 2†, every 5, 3, every 7, 6, every 8 |
//! | | deletion or downgrade | every 8†, every 7†, 6†, every 5†, every 16†, 4†, 3†; then 2 for a downgrade |
//! | share | a member joins | 10, 11, 13 for each changed target, 12, 14, and 15 for partitions to initialize |
//! | | a member leaves | 14†, 13†, 10†, 11, and 12 if it was the last |
//! | | deletion | 15 before and after the state is deleted; then 12†, 15†, 11† |
//! | streams | a member joins | 19; 23 if it is the first; 17; unless delayed, 21 for each changed target and 20; 22 |
//! | | a member leaves | 22†, 21†, 19†, 17, and 20 if it was the last |
//! | | a static member is replaced | 22†, 21†, 19† of the old member id; 19, 21, 22 of the new one |
//! | | deletion, or replacement by a classic group | 20†, 17†, 23† |
//!
//! Type 3 has the XXH3 hash of the subscribed topics' ids, names, partitions and racks. Apache Kafka 4.0 wrote type 4
//! instead, which the group's next heartbeat deletes. The hash in type 17 covers the source, repartition and changelog
//! topics. The member states in type 22 are 1 (stable), 2 (unrevoked tasks) and 3 (unreleased tasks). A streams group's
//! task offsets, endpoint epoch and shutdown request are not stored.
//!
//! Only a pause adds anything to Apache Kafka's records: the tagged field 10000, with the value true, in version 4 of a
//! value. It marks an offset as *reset*, and the assignment of a classic group as *reduced*.
//!
//! A transactional offset commit is a transactional batch of its producer. Other batches have base sequence 0, although
//! they have no producer id.

use bytes::{BufMut, Bytes, BytesMut};
use ottla_metadata::features::MetadataVersion;
use ottla_model::{Millis, Offset};
use ottla_protocol::records::group::{
    GroupMetadataKey, GroupMetadataValue, GroupRecordKey, GroupRecordValue, MemberMetadata, OffsetCommitKey,
    OffsetCommitValue,
};
use ottla_protocol::{DecodeError, Decoder, Encoder, Message, Str};

use crate::group::classic_state::{Assignment, ClassicGroup};
use crate::group::group_type::GroupType;
use crate::group::offsets::OffsetAndMetadata;
use crate::machine::{DecodeRecordError, Record};

const LEGACY_OFFSET_COMMIT: i16 = 0;
const OFFSET_COMMIT: i16 = 1;
const GROUP_METADATA: i16 = 2;

/// The only version with an expiry timestamp. Used if an old client sets a retention time.
const OFFSET_COMMIT_WITH_EXPIRY_VERSION: i16 = 1;
const OFFSET_COMMIT_UNTAGGED_VERSION: i16 = 3;
const GROUP_METADATA_VERSION: i16 = 3;
/// The version of offsets and of classic groups that has tagged fields (KIP-915).
const TAGGED_VERSION: i16 = 4;
/// The last tagged field of a reset offset or a reduced assignment: tag 10000, one byte, true.
const MARK: &[u8] = &[0x90, 0x4e, 1, 1];
/// The only version of the records of modern groups. They grow by tagged fields.
const MODERN_VERSION: i16 = 0;

/// Copies `bytes`, so that the result does not keep the original frame alive.
pub(crate) fn copied(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

/// Encodes a commit in the newest version that all coordinators of a cluster at `level` read.
pub(crate) fn offset_commit(
    group: &str,
    topic: &str,
    partition: i32,
    value: &OffsetAndMetadata,
    level: MetadataVersion,
) -> Record {
    let mut buffer = BytesMut::with_capacity(64 + group.len() + topic.len() + value.metadata.len());
    put_offset_key(&mut buffer, group, topic, partition);
    let key = buffer.split().freeze();
    match value.expire_timestamp {
        Some(expire_timestamp) => {
            buffer.put_i16(OFFSET_COMMIT_WITH_EXPIRY_VERSION);
            buffer.put_i64(value.offset);
            put_string(&mut buffer, &value.metadata);
            buffer.put_i64(value.commit_timestamp.0);
            buffer.put_i64(expire_timestamp.0);
        }
        None if !level.supports_tagged_offsets() => {
            buffer.put_i16(OFFSET_COMMIT_UNTAGGED_VERSION);
            buffer.put_i64(value.offset);
            buffer.put_i32(value.leader_epoch);
            put_string(&mut buffer, &value.metadata);
            buffer.put_i64(value.commit_timestamp.0);
        }
        None => {
            buffer.put_i16(TAGGED_VERSION);
            buffer.put_i64(value.offset);
            buffer.put_i32(value.leader_epoch);
            put_uvarint(&mut buffer, value.metadata.len() as u32 + 1);
            buffer.put_slice(value.metadata.as_bytes());
            buffer.put_i64(value.commit_timestamp.0);
            buffer.put_u8(u8::from(!value.topic_id.is_zero()) + u8::from(value.is_reset));
            if !value.topic_id.is_zero() {
                // Tag 0, 16 bytes.
                buffer.put_slice(&[0, 16]);
                buffer.put_slice(&value.topic_id.0);
            }
            if value.is_reset {
                buffer.put_slice(MARK);
            }
        }
    }
    Record { key, value: Some(buffer.freeze()) }
}

pub(crate) fn offset_tombstone(group: &str, topic: &str, partition: i32) -> Record {
    let mut buffer = BytesMut::with_capacity(10 + group.len() + topic.len());
    put_offset_key(&mut buffer, group, topic, partition);
    Record { key: buffer.freeze(), value: None }
}

fn put_offset_key(buffer: &mut BytesMut, group: &str, topic: &str, partition: i32) {
    buffer.put_i16(OFFSET_COMMIT);
    put_string(buffer, group);
    put_string(buffer, topic);
    buffer.put_i32(partition);
}

/// Writes a string with an i16 length. Strings come from requests and records, which have the same length limit.
fn put_string(buffer: &mut BytesMut, text: &str) {
    debug_assert!(text.len() <= i16::MAX as usize);
    buffer.put_i16(text.len() as i16);
    buffer.put_slice(text.as_bytes());
}

fn put_uvarint(buffer: &mut BytesMut, mut value: u32) {
    while value >= 0x80 {
        buffer.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    buffer.put_u8(value as u8);
}

/// Returns the first record of a new group, which has no members.
pub(crate) fn new_group(group: &ClassicGroup, level: MetadataVersion) -> Record {
    group_metadata(group, None, level)
}

/// Returns the group's metadata record. If given, `next` replaces the current assignment.
pub(crate) fn group_metadata(
    group: &ClassicGroup,
    next: Option<&Assignment>,
    level: MetadataVersion,
) -> Record {
    let members = group.members.iter().map(|(member_id, member)| {
        let assignment = match next {
            None => member.state.assignment.clone(),
            Some(next) => next.members.get(member_id).cloned().unwrap_or_default(),
        };
        MemberMetadata {
            member_id: member_id.clone(),
            group_instance_id: member.instance_id.clone(),
            client_id: member.state.client_id.clone(),
            client_host: member.state.client_host.clone(),
            rebalance_timeout: member.state.rebalance_timeout_ms,
            session_timeout: member.state.session_timeout_ms,
            subscription: member.metadata(group.protocol_name.as_ref()),
            assignment,
        }
    });
    let value = GroupMetadataValue {
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        generation: group.generation,
        protocol: group.protocol_name.clone(),
        leader: group.leader.clone(),
        current_state_timestamp: group.state_since.unwrap_or(Millis::NONE).0,
        members: members.collect(),
    };
    let is_reduced = next.map_or(group.is_reduced, |next| next.is_reduced);
    let value = if is_reduced && level.supports_tagged_offsets() {
        let unmarked = framed(TAGGED_VERSION, &value, TAGGED_VERSION);
        // The last byte is the number of tagged fields.
        [&unmarked[..unmarked.len() - 1], &[1], MARK].concat().into()
    } else {
        framed(GROUP_METADATA_VERSION, &value, GROUP_METADATA_VERSION)
    };
    Record { key: group_key(&group.id), value: Some(value) }
}

pub(crate) fn group_tombstone(group: &Str) -> Record {
    Record { key: group_key(group), value: None }
}

/// Encodes a record of a modern group. This cannot fail, for the same reason as [`framed`].
pub(crate) fn modern(key: &GroupRecordKey, value: Option<&GroupRecordValue>) -> Record {
    const INVARIANT: &str = "invariant: decoded fields can be encoded again";
    Record {
        key: key.encode().expect(INVARIANT),
        value: value.map(|value| value.encode(MODERN_VERSION).expect(INVARIANT)),
    }
}

fn group_key(group: &Str) -> Bytes {
    framed(GROUP_METADATA, &GroupMetadataKey { group: group.clone() }, 0)
}

/// Encodes `message` after an i16 prefix. This cannot fail: every field comes from a request or record with the same
/// limits.
pub(crate) fn framed(prefix: i16, message: &impl Message, version: i16) -> Bytes {
    let mut encoder = Encoder::new();
    encoder.i16(prefix);
    let encoded = message.encode(&mut encoder, version).and_then(|()| encoder.finish_bytes());
    encoded.expect("invariant: decoded fields can be encoded again")
}

/// The parts of a record that the coordinator uses. Group ids and topic names are copies.
pub(crate) enum Decoded {
    Offset {
        group: Str,
        topic: Str,
        partition: i32,
        value: Option<OffsetAndMetadata>,
    },
    Group {
        group: Str,
        value: Option<GroupMetadataValue>,
        is_reduced: bool,
    },
    /// The strings of `key` and `value` are slices of the record.
    Modern {
        kind: GroupType,
        group: Str,
        key: GroupRecordKey,
        value: Option<GroupRecordValue>,
    },
    UnknownVersion(i16),
    Unknown {
        record_type: i16,
    },
}

pub(crate) fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Decoded, DecodeRecordError> {
    let Some((record_type, _)) = key.split_first_chunk() else {
        return Err(DecodeRecordError::ShortKey(key.len()));
    };
    let record_type = i16::from_be_bytes(*record_type);
    let body = |source| DecodeRecordError::Body { record_type, source };
    match record_type {
        LEGACY_OFFSET_COMMIT | OFFSET_COMMIT => {
            let key: OffsetCommitKey = decode_versioned(key, Some(0)).map_err(body)?;
            let value = value.map(decode_marked::<OffsetCommitValue>).transpose().map_err(body)?;
            Ok(Decoded::Offset {
                group: key.group.detached(),
                topic: key.topic.detached(),
                partition: key.partition,
                value: value.map(offset_from_record),
            })
        }
        GROUP_METADATA => {
            let key: GroupMetadataKey = decode_versioned(key, Some(0)).map_err(body)?;
            let (value, mark) =
                value.map(decode_marked::<GroupMetadataValue>).transpose().map_err(body)?.unzip();
            Ok(Decoded::Group { group: key.group.detached(), value, is_reduced: mark == Some(true) })
        }
        _ => match GroupType::of_record(record_type) {
            None => Ok(Decoded::Unknown { record_type }),
            Some(kind) => {
                // Every key of these types starts with the group id, so it can be decoded as a `GroupMetadataKey`.
                let group =
                    decode_versioned::<GroupMetadataKey>(key, Some(0)).map_err(body)?.group.detached();
                let version = value.and_then(|value| value.first_chunk()).map(|it| i16::from_be_bytes(*it));
                if let Some(version) = version.filter(|version| *version > MODERN_VERSION) {
                    return Ok(Decoded::UnknownVersion(version));
                }
                let key = GroupRecordKey::decode(key.clone()).map_err(body)?;
                let value = value.map(|value| GroupRecordValue::decode(record_type, value.clone()));
                let value = value.transpose().map_err(body)?.map(|(_, value)| value);
                Ok(Decoded::Modern { kind, group, key, value })
            }
        },
    }
}

/// Decodes the message after the leading i16, which is used as the version unless `version` is given.
fn decode_versioned<T: Message>(bytes: &Bytes, version: Option<i16>) -> Result<T, DecodeError> {
    let mut decoder = Decoder::new(bytes.clone());
    let prefix = decoder.i16()?;
    T::decode(&mut decoder, version.unwrap_or(prefix))
}

/// Decodes a value, and returns whether it has the [`MARK`], which Apache Kafka's schema skips.
fn decode_marked<T: Message>(bytes: &Bytes) -> Result<(T, bool), DecodeError> {
    let value = decode_versioned(bytes, None)?;
    let version = bytes.first_chunk().map_or(0, |it| i16::from_be_bytes(*it));
    // A known field may end with the same bytes.
    let is_marked = version == TAGGED_VERSION
        && bytes.ends_with(MARK)
        && framed(version, &value, version).len() + MARK.len() == bytes.len();
    Ok((value, is_marked))
}

fn offset_from_record((value, is_reset): (OffsetCommitValue, bool)) -> OffsetAndMetadata {
    OffsetAndMetadata {
        offset: value.offset,
        leader_epoch: value.leader_epoch,
        metadata: value.metadata.detached(),
        commit_timestamp: Millis(value.commit_timestamp),
        progress_timestamp: Millis(value.commit_timestamp),
        expire_timestamp: (value.expire_timestamp != -1).then_some(Millis(value.expire_timestamp)),
        topic_id: value.topic_id,
        record_offset: Offset::NONE,
        is_reset,
    }
}

/// The newest known version of the subscriptions and assignments of classic members. Later ones only append fields.
pub(crate) const EMBEDDED_VERSION_MAX: i16 = 3;
/// The most topics and partitions that are decoded from one of them, which happens under the coordinator's lock.
const EMBEDDED_ENTRIES_MAX: usize = 200_000;

/// Decodes a subscription or an assignment, which starts with its version. Returns `None` if it is malformed.
pub(crate) fn decode_embedded<T: Message>(bytes: &Bytes) -> Option<T> {
    let mut decoder = ottla_protocol::Decoder::new(bytes.clone());
    decoder.limit_entries(EMBEDDED_ENTRIES_MAX);
    let version = decoder.i16().ok().filter(|version| *version >= 0)?;
    T::decode(&mut decoder, version.min(EMBEDDED_VERSION_MAX)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_record::Batches;

    const LOG: &[u8] = include_bytes!(
        "../../../../../testdata/golden/internal/__consumer_offsets-0/00000000000000000000.log"
    );

    #[test]
    fn encoded_records_match_those_written_by_apache_kafka() {
        let (mut offsets, mut groups) = (0, 0);
        for batch in Batches::new(Bytes::from_static(LOG)) {
            let batch = batch.unwrap();
            if batch.header.is_control() {
                continue;
            }
            for record in batch.records().unwrap() {
                let record = record.unwrap();
                let written = Record { key: record.key.unwrap(), value: record.value };
                let ours = match decode(&written.key, written.value.as_ref()).unwrap() {
                    Decoded::Offset { group, topic, partition, value: Some(value) } => {
                        offsets += 1;
                        offset_commit(&group, &topic, partition, &value, MetadataVersion::LATEST)
                    }
                    Decoded::Offset { group, topic, partition, value: None } => {
                        offset_tombstone(&group, &topic, partition)
                    }
                    Decoded::Group { group, value: Some(value), .. } => {
                        groups += 1;
                        group_metadata(
                            &ClassicGroup::from_record(group, value),
                            None,
                            MetadataVersion::LATEST,
                        )
                    }
                    Decoded::Group { group, value: None, .. } => group_tombstone(&group),
                    Decoded::Modern { key, value, .. } => modern(&key, value.as_ref()),
                    Decoded::UnknownVersion(version) => panic!("unknown version {version}"),
                    Decoded::Unknown { record_type } => panic!("unknown record type {record_type}"),
                };
                assert_eq!(ours, written, "offset {}", record.offset);
            }
        }
        assert_eq!((offsets, groups), (24, 8));
    }

    #[test]
    fn offset_commit_encoding_matches_the_schema() {
        let mut value = OffsetAndMetadata {
            offset: 1 << 40,
            leader_epoch: 7,
            metadata: "x".repeat(300).into(),
            commit_timestamp: Millis(1_700_000_000_000),
            progress_timestamp: Millis::NONE,
            expire_timestamp: None,
            topic_id: ottla_model::Uuid::ZERO,
            record_offset: Offset::NONE,
            is_reset: false,
        };
        for (expire_timestamp, level, version) in [(None, 9, 4), (None, 8, 3), (Some(Millis(5)), 9, 1)] {
            value.expire_timestamp = expire_timestamp;
            let schema = OffsetCommitValue {
                offset: value.offset,
                leader_epoch: value.leader_epoch,
                metadata: value.metadata.clone(),
                commit_timestamp: value.commit_timestamp.0,
                expire_timestamp: expire_timestamp.map_or(-1, |at| at.0),
                topic_id: value.topic_id,
            };
            let record = offset_commit("group", "topic", 3, &value, MetadataVersion(level));
            assert_eq!(record.value, Some(framed(version, &schema, version)));
            let key = OffsetCommitKey { group: "group".into(), topic: "topic".into(), partition: 3 };
            assert_eq!(record.key, framed(1, &key, 0));
        }
    }

    #[test]
    fn mark_is_read_back_and_no_topic_id_passes_for_it() {
        let mut like_the_mark = ottla_model::Uuid::ZERO;
        like_the_mark.0[12..].copy_from_slice(MARK);
        for topic_id in [ottla_model::Uuid::ZERO, like_the_mark] {
            for is_reset in [false, true] {
                let value =
                    offset_from_record((OffsetCommitValue { topic_id, ..Default::default() }, is_reset));
                let record = offset_commit("group", "topic", 3, &value, MetadataVersion::LATEST);
                let decoded = decode(&record.key, record.value.as_ref()).unwrap();
                assert!(matches!(decoded, Decoded::Offset { value: Some(read), .. } if read == value));
            }
        }
    }

    #[test]
    fn decode_rejects_malformed_records() {
        assert!(matches!(decode(&Bytes::from_static(&[0]), None), Err(DecodeRecordError::ShortKey(1))));
        let key = group_tombstone(&"g".into()).key;
        for value in [
            &b""[..],
            b"\0\x03",
            b"\0\x09\0\0",
            b"\0\x03\0\x01a\0\0\0\x01\xff\xff\xff\xff\0\0\0\0\0\0\0\0\x7f\xff\xff\xff",
        ] {
            assert!(decode(&key, Some(&Bytes::from_static(value))).is_err(), "{value:?}");
        }
    }
}
