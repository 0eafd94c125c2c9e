//! The committed offsets in one partition of `__consumer_offsets`, and their extraction from its log.
//!
//! Members and assignments are left out, because no member survives the loss of its cluster. So is the time of each
//! commit, which would make an idle consumer change the backup.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};
use ottla_model::{Offset, ProducerId, Uuid};
use ottla_protocol::records::group::{OffsetCommitKey, OffsetCommitValue};
use ottla_protocol::{DecodeError, Decoder, Message, Str};
use ottla_record::control::{EndTxnMarker, TransactionResult};
use ottla_record::{Batch, Record};

use crate::batches::{LogError, read_batches};
use crate::object::{Content, ObjectError, read_list, read_text, write_bytes};

/// The two record types of a committed offset. Their keys and values have the same layout.
const OFFSET_RECORD_TYPES: [i16; 2] = [0, 1];

/// The offsets of one partition, ordered by group, topic and partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupOffsets(pub Vec<GroupOffset>);

/// The offset that a group has committed for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOffset {
    pub group: Str,
    pub topic: Str,
    /// Zero if unknown.
    pub topic_id: Uuid,
    pub partition: i32,
    pub offset: Offset,
    pub metadata: Str,
}

/// The state after reading a log up to some offset. It follows the rules of the group coordinator.
#[derive(Debug)]
pub struct OffsetsReplay {
    position: Offset,
    committed: BTreeMap<Slot, Commit>,
    /// The commits of open transactions.
    pending: BTreeMap<ProducerId, BTreeMap<Slot, Commit>>,
}

/// Group, topic and partition.
type Slot = (Str, Str, i32);

#[derive(Debug)]
struct Commit {
    /// Orders a transactional commit relative to other commits.
    record_offset: Offset,
    topic_id: Uuid,
    offset: Offset,
    metadata: Str,
}

impl OffsetsReplay {
    pub fn new(log_start: Offset) -> Self {
        Self { position: log_start, committed: BTreeMap::new(), pending: BTreeMap::new() }
    }

    /// Returns the offset from which the log must be read next.
    pub fn position(&self) -> Offset {
        self.position
    }

    /// Applies the batches below `end` that a read at [`Self::position`] has returned. The last one may be incomplete,
    /// unless it is the first. The position always advances. After an error the state must be discarded.
    pub fn replay(&mut self, batches: Bytes, end: Offset) -> Result<(), LogError> {
        self.position = read_batches(batches, self.position..end, |batch| self.apply_batch(batch))?;
        Ok(())
    }

    /// Returns the offsets that a client would fetch.
    pub fn offsets(&self) -> GroupOffsets {
        let offsets = self.committed.iter().map(|((group, topic, partition), commit)| GroupOffset {
            group: group.clone(),
            topic: topic.clone(),
            topic_id: commit.topic_id,
            partition: *partition,
            offset: commit.offset,
            metadata: commit.metadata.clone(),
        });
        GroupOffsets(offsets.collect())
    }

    /// Returns an estimate of the memory in use.
    pub fn memory_bytes(&self) -> usize {
        let all = self.committed.iter().chain(self.pending.values().flatten());
        let text_bytes =
            all.map(|((group, topic, _), commit)| group.len() + topic.len() + commit.metadata.len());
        text_bytes.map(|bytes| bytes + 2 * size_of::<(Slot, Commit)>()).sum()
    }

    fn apply_batch(&mut self, batch: &Batch) -> Result<(), LogError> {
        let header = &batch.header;
        for record in batch.records()? {
            let record = record?;
            if record.offset < self.position {
                continue;
            } else if !header.is_control() {
                let producer = header.is_transactional().then_some(header.producer_id);
                self.apply(producer, &record).map_err(|error| LogError::Record(record.offset, error))?;
            } else if let Some((key, value)) = record.key.zip(record.value)
                && let Some(marker) = EndTxnMarker::parse(&key, &value)
            {
                self.end_transaction(header.producer_id, marker.result);
            }
        }
        Ok(())
    }

    fn apply(&mut self, producer: Option<ProducerId>, record: &Record) -> Result<(), DecodeError> {
        let Some(mut d) = record.key.clone().map(Decoder::new) else { return Ok(()) };
        if !OFFSET_RECORD_TYPES.contains(&d.i16()?) {
            return Ok(());
        }
        let key = OffsetCommitKey::decode(&mut d, 0)?;
        // The copies do not keep the read buffer alive.
        let slot = (key.group.detached(), key.topic.detached(), key.partition);
        let Some(mut d) = record.value.clone().map(Decoder::new) else {
            self.committed.remove(&slot);
            self.pending.values_mut().for_each(|commits| _ = commits.remove(&slot));
            return Ok(());
        };
        let version = d.i16()?;
        let value = OffsetCommitValue::decode(&mut d, version)?;
        let commit = Commit {
            record_offset: record.offset,
            topic_id: value.topic_id,
            offset: Offset(value.offset),
            metadata: value.metadata.detached(),
        };
        match producer {
            None => self.committed.insert(slot, commit),
            Some(producer) => self.pending.entry(producer).or_default().insert(slot, commit),
        };
        Ok(())
    }

    fn end_transaction(&mut self, producer: ProducerId, result: TransactionResult) {
        let commits = self.pending.remove(&producer).filter(|_| result == TransactionResult::Commit);
        for (slot, commit) in commits.unwrap_or_default() {
            if self.committed.get(&slot).is_none_or(|known| known.record_offset < commit.record_offset) {
                self.committed.insert(slot, commit);
            }
        }
    }
}

impl Content for GroupOffsets {
    const KIND: i16 = 3;

    fn write(&self, out: &mut Vec<u8>) {
        out.put_u32(self.0.len() as u32);
        for it in &self.0 {
            write_bytes(out, it.group.as_bytes());
            write_bytes(out, it.topic.as_bytes());
            out.put_slice(&it.topic_id.0);
            out.put_i32(it.partition);
            out.put_i64(it.offset.0);
            write_bytes(out, it.metadata.as_bytes());
        }
    }

    fn read(d: &mut Decoder) -> Result<Self, ObjectError> {
        let offsets = read_list(d, |d| {
            Ok(GroupOffset {
                group: read_text(d)?,
                topic: read_text(d)?,
                topic_id: Uuid(d.array()?),
                partition: d.i32()?,
                offset: Offset(d.i64()?),
                metadata: read_text(d)?,
            })
        });
        offsets.map(Self)
    }
}

#[cfg(test)]
mod tests {
    use ottla_model::{LeaderEpoch, Millis, ProducerEpoch};
    use ottla_protocol::records::group::{GroupMetadataKey, GroupRecordKey, GroupRecordValue};
    use ottla_record::{BatchBuilder, StampedBatch};

    use super::*;
    use crate::object::Object;

    /// Returns a batch that commits an offset for `group`, or deletes it.
    fn commit(producer: Option<i64>, group: &str, offset: Option<i64>) -> Bytes {
        let key = OffsetCommitKey { group: group.into(), topic: "t".into(), partition: 0 };
        let value =
            offset.map(|offset| OffsetCommitValue { offset, metadata: "m".into(), ..Default::default() });
        let value = value.map(|value| GroupRecordValue::OffsetCommit(value).encode(4).unwrap());
        let mut batch = match producer {
            Some(id) => BatchBuilder::default().producer(ProducerId(id), ProducerEpoch(0), 0).transactional(),
            None => BatchBuilder::default(),
        };
        batch.append(Millis(0), Some(&GroupRecordKey::OffsetCommit(key).encode().unwrap()), value.as_deref());
        batch.build()
    }

    fn marker(producer: i64, result: TransactionResult) -> Bytes {
        EndTxnMarker { result, coordinator_epoch: 0 }.to_batch(
            ProducerId(producer),
            ProducerEpoch(0),
            Millis(0),
        )
    }

    fn log(batches: &[Bytes]) -> Vec<Bytes> {
        let stamp = |(offset, bytes): (i64, &Bytes)| {
            StampedBatch::restamp(Batch::parse(bytes).unwrap(), Offset(offset), LeaderEpoch(0)).to_bytes()
        };
        (0..).zip(batches).map(stamp).collect()
    }

    fn fetched(replay: &OffsetsReplay) -> String {
        let (offsets, _) =
            Object::decode::<GroupOffsets>(Object::of(&replay.offsets()).encode(Millis(0))).unwrap();
        assert_eq!(offsets, replay.offsets());
        offsets.0.iter().map(|it| format!("{}={}", it.group, it.offset)).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_committed_transactions_count_and_only_over_earlier_commits() {
        let batches = log(&[
            commit(None, "aborted", Some(1)),
            commit(Some(1), "aborted", Some(2)),
            commit(Some(2), "committed", Some(3)),
            commit(Some(2), "overtaken", Some(4)),
            commit(None, "overtaken", Some(5)),
            commit(Some(2), "deleted", Some(6)),
            commit(None, "deleted", None),
            commit(Some(3), "open", Some(7)),
            marker(1, TransactionResult::Abort),
            marker(2, TransactionResult::Commit),
        ]);
        let mut replay = OffsetsReplay::new(Offset::ZERO);
        replay.replay(batches.concat().into(), Offset(9)).unwrap();
        assert_eq!((fetched(&replay).as_str(), replay.position()), ("aborted=1 overtaken=5", Offset(9)));
        replay.replay(batches[9].clone(), Offset(10)).unwrap();
        assert_eq!(fetched(&replay), "aborted=1 committed=3 overtaken=5");
    }

    #[test]
    fn tombstone_deletes_an_offset_and_other_records_are_skipped() {
        let mut group = BatchBuilder::default();
        let key = GroupRecordKey::GroupMetadata(GroupMetadataKey { group: "a".into() }).encode().unwrap();
        group.append(Millis(0), Some(&key), Some(b"members"));
        let batches =
            [commit(None, "a", Some(1)), commit(None, "b", Some(2)), group.build(), commit(None, "b", None)];
        let mut replay = OffsetsReplay::new(Offset::ZERO);
        replay.replay(log(&batches).concat().into(), Offset(6)).unwrap();
        assert_eq!((fetched(&replay).as_str(), replay.position()), ("a=1", Offset(4)));
        replay.replay(Bytes::new(), Offset(6)).unwrap();
        assert_eq!(replay.position(), Offset(6));
    }

    #[test]
    fn damaged_batch_fails_the_replay() {
        let intact = commit(None, "a", Some(1));
        let mut changed = intact.to_vec();
        changed[intact.len() - 3] ^= 1;
        for bytes in [changed.into(), intact.slice(..intact.len() - 1)] {
            assert!(OffsetsReplay::new(Offset::ZERO).replay(bytes, Offset(1)).is_err());
        }
    }
}
