//! A partition leader in miniature: it reads a log for a [`SharePartition`], and stores its writes.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_delivery::{
    AcknowledgeError, Acknowledgements, AcquireMode, Acquisition, DeliveryConfig, Examined, KeyedRecord,
    Pauses, Read, Renewals, SharePartition, StateBatch, StateWrite, StoredState, StoredStatus,
};
use ottla_model::{LeaderEpoch, Millis, Monotonic, Now, Offset};

pub const GAP: i8 = 0;
pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;

/// The first offset, the last offset and the delivery count of acquired records.
pub type Delivery = (i64, i64, i16);

pub fn offsets(range: Range<i64>) -> Range<Offset> {
    Offset(range.start)..Offset(range.end)
}

/// The share coordinator's state, with an entry per offset.
#[derive(Clone, Debug, Default)]
pub struct Coordinator {
    pub start: i64,
    resets: i32,
    pub records: BTreeMap<i64, (i16, StoredStatus)>,
}

impl Coordinator {
    pub fn store(&mut self, write: &StateWrite) {
        for batch in &write.batches {
            for offset in batch.offsets.start.0..batch.offsets.end.0 {
                let written = (batch.delivery_count, batch.status);
                self.records.entry(offset).and_modify(|it| *it = written.max(*it)).or_insert(written);
            }
        }
        self.start = self.start.max(write.start_offset.0);
        self.records = self.records.split_off(&self.start);
    }

    pub fn reset(&mut self, start: i64) {
        *self = Self { start, resets: self.resets + 1, records: BTreeMap::new() };
    }

    pub fn read(&self) -> StoredState {
        let mut batches: Vec<StateBatch> = Vec::new();
        for (&offset, &(delivery_count, status)) in &self.records {
            match batches.last_mut() {
                Some(it)
                    if (it.offsets.end.0, it.delivery_count, it.status)
                        == (offset, delivery_count, status) =>
                {
                    it.offsets.end += 1;
                }
                _ => {
                    batches.push(StateBatch { offsets: offsets(offset..offset + 1), status, delivery_count })
                }
            }
        }
        StoredState { state_epoch: 7 + self.resets, start_offset: Offset(self.start), batches }
    }
}

pub struct Leader {
    pub partition: SharePartition,
    pub coordinator: Coordinator,
    pub config: DeliveryConfig,
    pub mode: AcquireMode,
    pub now: Monotonic,
    pub wall: Millis,
    leader_since: Monotonic,
    /// The delivery times of a scheduled topic.
    pub timestamps: BTreeMap<i64, Millis>,
    /// The hashes of the keys that are not null.
    pub keys: BTreeMap<i64, u64>,
    pub log_start: i64,
    pub batches: Vec<Range<i64>>,
    pub aborted: Vec<Range<i64>>,
}

impl Leader {
    /// Returns the leader of a log with `count` batches of `len` records.
    pub fn new(count: i64, len: i64) -> Self {
        let (coordinator, config) = (Coordinator::default(), DeliveryConfig::default());
        Self {
            partition: SharePartition::load(coordinator.read(), LeaderEpoch(3), &config),
            coordinator,
            config,
            mode: AcquireMode::BatchOptimized,
            now: Monotonic(1_000),
            wall: Millis(1_700_000_000_000),
            leader_since: Monotonic(1_000),
            timestamps: BTreeMap::new(),
            keys: BTreeMap::new(),
            log_start: 0,
            batches: (0..count).map(|at| at * len..(at + 1) * len).collect(),
            aborted: Vec::new(),
        }
    }

    /// Replaces the partition's state with the stored one, as a new leader does.
    pub fn reload(&mut self) {
        self.leader_since = self.now;
        self.load(None);
    }

    /// Does the same between two sessions on one leader.
    pub fn drop_and_load(&mut self) {
        self.load(self.partition.pauses().as_ref());
    }

    fn load(&mut self, kept: Option<&Pauses>) {
        self.partition = SharePartition::load(self.coordinator.read(), LeaderEpoch(3), &self.config);
        self.partition.resume_pauses(self.leader_since, kept, &self.config);
        self.wait(0);
    }

    /// Returns what the log holds for a fetch of `records_max` records.
    pub fn read(&mut self, records_max: i64) -> Option<Read> {
        self.partition.skip_deleted(self.now, Offset(self.log_start), &self.config);
        let wanted = self.partition.next_fetch(records_max, &self.config)?;
        let mut rest = self.batches.iter().skip_while(|batch| batch.end <= wanted.start.0);
        let first = rest.next()?;
        let end = rest.take_while(|batch| batch.start < wanted.end.0).last().unwrap_or(first).end;
        let aborted = self.aborted.iter().filter(|batch| (first.start..end).contains(&batch.start));
        let aborted = aborted.cloned().map(offsets).collect();
        let mut read =
            Read { from: wanted.start, batches: offsets(first.start..end), aborted, not_due: Vec::new() };
        for (&offset, &due) in self.timestamps.range(first.start..end).filter(|(_, due)| **due > self.wall) {
            read.hold(offsets(offset..offset + 1), due);
        }
        Some(read)
    }

    pub fn acquire(&mut self, member: &str, records_max: i64, read: &Read) -> Vec<Delivery> {
        let request = Acquisition { member: member.into(), mode: self.mode, records_max };
        let acquired = self.partition.acquire(self.now, &request, read, &self.config);
        acquired.iter().map(|it| (it.offsets.start.0, it.offsets.end.0 - 1, it.delivery_count)).collect()
    }

    pub fn is_deliverable(&self, offset: i64) -> bool {
        let has = |batches: &[Range<i64>]| batches.iter().any(|batch| batch.contains(&offset));
        offset >= self.log_start && has(&self.batches) && !has(&self.aborted)
    }

    fn examine(&self, within: Range<Offset>, is_wanted: impl Fn(&Offset) -> bool) -> Examined {
        let end = within.end.0.min(self.batches.last().map_or(0, |last| last.end));
        let found = (within.start.0..end).filter(|at| self.is_deliverable(*at)).map(Offset).filter(is_wanted);
        let records = found.map(|offset| KeyedRecord {
            offset,
            key: self.keys.get(&offset.0).copied(),
            due: self.timestamps.get(&offset.0).copied().filter(|due| *due > self.wall),
        });
        let mut examined =
            Examined { offsets: within.start..Offset(end), records: records.collect(), hidden: Vec::new() };
        self.aborted.iter().for_each(|batch| examined.hide(offsets(batch.clone())));
        examined
    }

    /// Walks on if necessary, and returns the records that are selected in key order, with what the log holds of them.
    pub fn select(&mut self, records_max: i64) -> Option<(Vec<Offset>, Examined)> {
        self.partition.skip_deleted(self.now, Offset(self.log_start), &self.config);
        if let Some(walk) = self.partition.next_walk(records_max, &self.config) {
            self.partition.add_keys(self.now, &self.examine(walk, |_| true), &self.config);
        }
        let selected = self.partition.select_ordered(records_max, &self.config);
        let found =
            self.examine(*selected.first()?..*selected.last()? + 1, |offset| selected.contains(offset));
        Some((selected, found))
    }

    pub fn acquire_selected(
        &mut self,
        member: &str,
        records_max: i64,
        read: &(Vec<Offset>, Examined),
    ) -> Vec<Delivery> {
        let request = Acquisition { member: member.into(), mode: self.mode, records_max };
        let acquired = self.partition.acquire_ordered(self.now, &request, &read.0, &read.1, &self.config);
        acquired.iter().map(|it| (it.offsets.start.0, it.offsets.end.0 - 1, it.delivery_count)).collect()
    }

    pub fn fetch(&mut self, member: &str, records_max: i64) -> Vec<Delivery> {
        if self.config.is_ordered {
            return self
                .select(records_max)
                .map_or_else(Vec::new, |it| self.acquire_selected(member, records_max, &it));
        }
        self.read(records_max).map_or_else(Vec::new, |read| self.acquire(member, records_max, &read))
    }

    /// Applies one batch of acknowledgements, and leaves its write to the caller.
    pub fn stage(
        &mut self,
        member: &str,
        first: i64,
        last: i64,
        types: &[i8],
    ) -> Result<bool, AcknowledgeError> {
        let parsed = Acknowledgements::parse([(first, last, types)], Renewals::Declared)?;
        self.partition.acknowledge(self.now, member, &parsed, &self.config)
    }

    /// Applies one batch of acknowledgements, and stores it.
    pub fn acknowledge(&mut self, member: &str, first: i64, last: i64, types: &[i8]) -> StateWrite {
        assert_eq!(self.stage(member, first, last, types), Ok(true));
        self.write().unwrap()
    }

    /// Stores the write that is due.
    pub fn write(&mut self) -> Option<StateWrite> {
        self.maintain();
        let write = self.partition.take_write(self.now)?;
        self.coordinator.store(&write);
        self.partition.write_succeeded();
        self.maintain();
        Some(write)
    }

    pub fn maintain(&mut self) {
        if self.partition.is_wide(&self.config) {
            self.partition.maintain(self.now, &self.config);
        }
    }

    pub fn wait(&mut self, ms: i64) {
        (self.now, self.wall) = (self.now + ms, self.wall + ms);
        self.maintain();
        self.partition.end_waits(Now { wall: self.wall, steady: self.now }, &self.config);
        self.partition.expire_locks(self.now, &self.config);
    }

    pub fn start(&self) -> i64 {
        self.partition.start_offset().0
    }
}

/// Returns the first offset, last offset, status and delivery count of each batch of a write.
pub fn batches_of(write: &StateWrite) -> Vec<(i64, i64, StoredStatus, i16)> {
    let batches = write.batches.iter();
    batches.map(|it| (it.offsets.start.0, it.offsets.end.0 - 1, it.status, it.delivery_count)).collect()
}
