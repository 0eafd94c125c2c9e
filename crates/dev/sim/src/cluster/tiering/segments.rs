//! The segments that the committed records of `__remote_log_metadata` list, replayed apart from any broker's catalog.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use ottla_model::{Offset, Uuid};
use ottla_record::Batches;
use ottla_server::broker::partition::PartitionHandle;
use ottla_store::MemoryStore;
use ottla_tier::{ObjectKeys, RemoteSegment, SegmentObject, SegmentState, TierRecord};

use super::counts::Event;
use super::history::History;

const READ_BYTES: usize = 1 << 20;

#[derive(Debug, Default)]
pub struct Segments {
    /// The next offset of each partition of the metadata topic.
    positions: BTreeMap<i32, Offset>,
    /// Every segment that was ever listed.
    all: BTreeMap<Uuid, Segment>,
    has_lost_records: bool,
}

#[derive(Debug)]
pub struct Segment {
    pub remote: Arc<RemoteSegment>,
    pub state: SegmentState,
    pub keys: [String; 3],
    /// The partition and the offset of the record that lists it, or `None` if that record was lost.
    pub listed_at: Option<(i32, Offset)>,
    /// The offset of the record that began its deletion, if it had been readable.
    deleted_at: Option<Offset>,
    /// Whether that record was lost, so that the segment is listed without its objects until it is deleted again.
    is_revived: bool,
}

impl Segments {
    /// Replays what a leader of the metadata topic has committed. Returns `false` if its log cannot be read.
    pub fn follow(&mut self, leader: &PartitionHandle, history: &mut History) -> Result<bool, String> {
        let (index, high_watermark) = (leader.name.partition, leader.view().high_watermark());
        let mut position = self.position(index);
        while position < high_watermark {
            let Ok(bytes) = leader.read_bytes(position, READ_BYTES) else { return Ok(false) };
            let from = position;
            let batches = Batches::new(bytes).map_while(Result::ok);
            for batch in batches.take_while(|batch| batch.header.next_offset() <= high_watermark) {
                for record in batch.records().map_err(|error| error.to_string())? {
                    let record = record.map_err(|error| error.to_string())?;
                    let (at, value) = ((index, record.offset), record.value.unwrap_or_default());
                    let record = TierRecord::decode(value).map_err(|error| error.to_string())?;
                    self.replay(record.ok_or("a record has an unknown type")?, at, history)?;
                }
                position = batch.header.next_offset();
                self.positions.insert(index, position);
            }
            if position == from {
                return Err(format!("no batch has the committed offset {position}"));
            }
        }
        Ok(true)
    }

    /// Returns the offset after the records that were replayed from a partition.
    pub fn position(&self, index: i32) -> Offset {
        self.positions.get(&index).copied().unwrap_or(Offset::ZERO)
    }

    /// Records that a partition has lost records at its start or its end. The segments keep their last known state.
    pub fn lose(&mut self, index: i32, offsets: Range<Offset>) {
        self.has_lost_records = true;
        for segment in self.all.values_mut() {
            segment.listed_at.take_if(|(partition, offset)| *partition == index && offsets.contains(offset));
            segment.is_revived |= segment.listed_at.is_some_and(|(partition, _)| partition == index)
                && segment.deleted_at.is_some_and(|offset| offsets.contains(&offset));
        }
    }

    /// Continues at the new end of a partition that was truncated.
    pub fn rewind(&mut self, index: i32, end: Offset) {
        self.positions.insert(index, end);
    }

    pub fn has_lost_records(&self) -> bool {
        self.has_lost_records
    }

    fn replay(&mut self, record: TierRecord, at: (i32, Offset), history: &mut History) -> Result<(), String> {
        let (id, broker, state) = match record {
            TierRecord::Segment(remote, state) => {
                let (id, broker, keys) = (remote.id, remote.broker, ObjectKeys::new("", &remote));
                let objects = [SegmentObject::Log, SegmentObject::Indexes, SegmentObject::Manifest];
                let known = self.all.get(&id);
                let is_relisted = known.is_some_and(|known| known.listed_at.is_none());
                if is_relisted {
                    history.count(Event::Relisted);
                }
                if is_relisted || known.is_none_or(|known| known.state == SegmentState::DeleteFinished) {
                    let (keys, listed_at) = (objects.map(|it| keys.of(it)), Some(at));
                    let segment =
                        Segment { remote, state, keys, listed_at, deleted_at: None, is_revived: false };
                    self.all.insert(id, segment);
                }
                (id, broker, state)
            }
            TierRecord::Update(update) => (update.id, update.broker, update.state),
        };
        let segment = self.all.get_mut(&id).ok_or_else(|| format!("{state:?} precedes the segment {id}"))?;
        let (remote, before) = (segment.remote.clone(), segment.state);
        segment.state = before.max(state);
        segment.is_revived &= state < SegmentState::DeleteStarted;
        if before == SegmentState::CopyFinished && state > before {
            segment.deleted_at = Some(at.1);
        }
        let RemoteSegment { topic, start, end, .. } = &*remote;
        history.journal.note(format!("host {broker}: {state:?} of {topic} {start}..{end}, segment {id}"));
        match (before, state) {
            (SegmentState::CopyStarted, SegmentState::CopyFinished) => {
                history.count(Event::Copy);
                let overlaps = |it: &RemoteSegment| it.end != *end && it.start < *end && *start < it.end;
                if self.readable(topic).any(|it| overlaps(&it.remote)) {
                    history.count(Event::OverlappingCopy);
                }
            }
            (SegmentState::CopyStarted, SegmentState::DeleteStarted) => history.count(Event::UnfinishedCopy),
            (SegmentState::DeleteStarted, SegmentState::DeleteFinished) => history.count(Event::Deletion),
            _ => {}
        }
        Ok(())
    }

    pub fn all(&self) -> impl Iterator<Item = &Segment> {
        self.all.values()
    }

    pub fn of(&self, topic: &str) -> impl Iterator<Item = &Segment> {
        self.all().filter(move |segment| &*segment.remote.topic == topic)
    }

    /// Returns the deleted segments that count as readable again, because the records of their deletion were lost.
    pub fn revived(&self) -> impl Iterator<Item = &RemoteSegment> {
        self.all().filter(|segment| segment.is_revived).map(|segment| &*segment.remote)
    }

    fn readable(&self, topic: &str) -> impl Iterator<Item = &Segment> {
        self.of(topic).filter(|segment| segment.state == SegmentState::CopyFinished)
    }

    /// Returns the highest end of a finished segment, or 0.
    pub fn finished_end(&self, topic: &str) -> i64 {
        self.readable(topic).map(|segment| segment.remote.end.0).max().unwrap_or(0)
    }

    /// Returns the offsets of each finished segment whose objects are all in the store.
    pub fn stored(&self, topic: &str, store: &MemoryStore) -> Vec<Range<i64>> {
        let is_stored = |segment: &&Segment| segment.keys.iter().all(|key| store.object(key).is_some());
        self.readable(topic).filter(is_stored).map(|it| it.remote.start.0..it.remote.end.0).collect()
    }
}
