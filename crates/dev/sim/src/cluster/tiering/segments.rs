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
}

#[derive(Debug)]
pub struct Segment {
    pub remote: Arc<RemoteSegment>,
    pub state: SegmentState,
    pub keys: [String; 3],
}

impl Segments {
    /// Replays what a leader of the metadata topic has committed. Returns `false` if its log cannot be read.
    pub fn follow(&mut self, leader: &PartitionHandle, history: &mut History) -> Result<bool, String> {
        let (index, high_watermark) = (leader.name.partition, leader.view().high_watermark());
        let mut position = self.positions.get(&index).copied().unwrap_or(Offset::ZERO);
        while position < high_watermark {
            let Ok(bytes) = leader.read_bytes(position, READ_BYTES) else { return Ok(false) };
            let from = position;
            let batches = Batches::new(bytes).map_while(Result::ok);
            for batch in batches.take_while(|batch| batch.header.next_offset() <= high_watermark) {
                for record in batch.records().map_err(|error| error.to_string())? {
                    let value = record.map_err(|error| error.to_string())?.value.unwrap_or_default();
                    let record = TierRecord::decode(value).map_err(|error| error.to_string())?;
                    self.replay(record.ok_or("a record has an unknown type")?, history)?;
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

    fn replay(&mut self, record: TierRecord, history: &mut History) -> Result<(), String> {
        let (id, broker, state) = match record {
            TierRecord::Segment(remote, state) => {
                let (id, broker, keys) = (remote.id, remote.broker, ObjectKeys::new("", &remote));
                let objects = [SegmentObject::Log, SegmentObject::Indexes, SegmentObject::Manifest];
                if self.all.get(&id).is_none_or(|known| known.state == SegmentState::DeleteFinished) {
                    self.all.insert(id, Segment { remote, state, keys: objects.map(|it| keys.of(it)) });
                }
                (id, broker, state)
            }
            TierRecord::Update(update) => (update.id, update.broker, update.state),
        };
        let segment = self.all.get_mut(&id).ok_or_else(|| format!("{state:?} precedes the segment {id}"))?;
        let (remote, before) = (segment.remote.clone(), segment.state);
        segment.state = before.max(state);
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

    fn readable(&self, topic: &str) -> impl Iterator<Item = &Segment> {
        self.of(topic).filter(|segment| segment.state == SegmentState::CopyFinished)
    }

    /// Returns the first of `offsets` that is in no finished segment whose objects are all in the store.
    pub fn first_missing(&self, topic: &str, offsets: Range<i64>, store: &MemoryStore) -> Option<i64> {
        let is_stored = |segment: &&Segment| segment.keys.iter().all(|key| store.object(key).is_some());
        let mut stored: Vec<_> =
            self.readable(topic).filter(is_stored).map(|it| (it.remote.start.0, it.remote.end.0)).collect();
        stored.sort_unstable();
        let extend = |covered: i64, (start, end)| if start <= covered { covered.max(end) } else { covered };
        Some(stored.into_iter().fold(offsets.start, extend)).filter(|covered| *covered < offsets.end)
    }
}
