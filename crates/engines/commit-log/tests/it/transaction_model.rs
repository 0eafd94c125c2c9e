//! Compares what a read-committed consumer gets from a log under random operations with a list of what was written.

use std::collections::BTreeMap;

use ottla_commit_log::{Log, LogDir, SimDisk, SyncKind};
use ottla_model::{Millis, Offset, ProducerId};
use ottla_record::control::TransactionResult;
use proptest::prelude::*;

use crate::support::*;
use crate::transactions::{compact, consume, end, keyed, replica_of, small_segments};

/// The numbers choose an offset within the valid range.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// `aborts` is the outcome of the transaction if this record begins it.
    Produce {
        producer: i64,
        key: u8,
        aborts: bool,
    },
    End {
        producer: i64,
    },
    Replicate(u8),
    Truncate(u8),
    DeleteRecords(u8),
    Compact,
    Checkpoint,
    Restart {
        is_clean: bool,
    },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let produce = |(producer, key, aborts)| Step::Produce { producer, key, aborts };
    let step = prop_oneof![
        14 => (0..3i64, 0..5u8, any::<bool>()).prop_map(produce),
        12 => (0..3i64).prop_map(|producer| Step::End { producer }),
        5 => any::<u8>().prop_map(Step::Replicate),
        1 => any::<u8>().prop_map(Step::Truncate),
        1 => any::<u8>().prop_map(Step::DeleteRecords),
        4 => Just(Step::Compact),
        1 => Just(Step::Checkpoint),
        2 => any::<bool>().prop_map(|is_clean| Step::Restart { is_clean }),
    ];
    proptest::collection::vec(step, 40..120)
}

/// A batch of one record. Its position in [`Model::written`] is its offset.
#[derive(Clone, Copy, Debug)]
struct Written {
    producer: i64,
    /// `None` for a marker.
    key: Option<u8>,
    aborts: bool,
    /// -1 for a marker.
    sequence: i32,
    /// Whether a compaction covered this batch while its producer had a later one, so that it may be gone.
    is_superseded: bool,
}

struct Model {
    written: Vec<Written>,
    now: Millis,
    /// The highest last stable offset at which the log was compacted.
    compacted_to: Offset,
}

impl Model {
    /// Returns the first offset of the producer's transaction that has no marker below `end`.
    fn open_below(&self, producer: i64, end: Offset) -> Option<usize> {
        let of_producer =
            self.written[..end.0 as usize].iter().enumerate().filter(|(_, it)| it.producer == producer);
        of_producer.rev().take_while(|(_, it)| it.key.is_some()).last().map(|(offset, _)| offset)
    }

    /// Returns the offset of the producer's last batch other than a marker.
    fn last_batch(&self, producer: i64) -> Option<usize> {
        self.written.iter().rposition(|it| it.producer == producer && it.key.is_some())
    }

    /// Returns the sequence that the log must accept from the producer.
    ///
    /// As in Apache Kafka, compaction keeps the last batch of a producer, even if that is uncommitted. After its
    /// truncation, state that is rebuilt from the log can lack the batch before it.
    fn next_sequence(&self, producer: i64, log: &Log) -> i32 {
        let Some(last) = self.last_batch(producer).map(|offset| self.written[offset]) else { return 0 };
        let state = log.active_producers().find(|state| state.producer_id == ProducerId(producer));
        let known = state.filter(|_| last.is_superseded).map(|state| state.last_sequence());
        known.unwrap_or(last.sequence) + 1
    }

    /// Returns the last stable offset of `log` if only the markers below the high watermark count.
    fn stable_min(&self, log: &Log) -> Offset {
        let end = log.high_watermark();
        let open =
            (0..3).filter_map(|producer| self.open_below(producer, end)).map(|first| Offset(first as i64));
        open.fold(end, Offset::min).max(log.log_start_offset())
    }

    /// Returns the highest last stable offset that `log` may have.
    ///
    /// A snapshot does not tell that a marker was uncommitted, so a restart may release a decided transaction early.
    /// Compaction can then remove its first batches. If the marker is truncated, it is open from those that are left.
    fn stable_max(&self, log: &Log) -> Offset {
        let start = log.log_start_offset();
        let batches = read_all(&log.view(), start, 1000);
        let present: Vec<_> = batches.iter().map(|batch| batch.header.base_offset).collect();
        let is_cleaned =
            |offset: &Offset| (start..self.compacted_to).contains(offset) && !present.contains(offset);
        let first_left = |producer| {
            let open = self.open_below(producer, log.log_end_offset())?..self.written.len();
            let own = open.filter(|at| self.written[*at].producer == producer);
            own.map(|at| Offset(at as i64)).find(|offset| !is_cleaned(offset))
        };
        (0..3).filter_map(first_left).fold(log.high_watermark(), Offset::min).max(start)
    }

    fn check(&self, log: &Log) {
        let stable = log.last_stable_offset();
        let allowed = self.stable_min(log)..=self.stable_max(log);
        assert!(allowed.contains(&stable), "last stable offset {stable} is outside {allowed:?}");
        let key_at =
            |offset: i64| self.written[offset as usize].key.filter(|_| !self.written[offset as usize].aborts);
        let latest =
            |offsets: &[i64]| offsets.iter().map(|at| (key_at(*at), *at)).collect::<BTreeMap<_, _>>();
        let (start, replica) = (log.log_start_offset().0, replica_of(log));
        assert!(replica.last_stable_offset() >= *allowed.start(), "a new replica is stuck");
        for (from, max_bytes) in [(start, 1000), (start, 1), ((start + stable.0) / 2, 200)] {
            let committed: Vec<i64> = (from..stable.0).filter(|offset| key_at(*offset).is_some()).collect();
            let delivered = consume(log, Offset(from), max_bytes);
            if self.compacted_to == Offset::ZERO {
                assert_eq!(delivered, committed);
            }
            assert!(
                delivered.iter().all(|offset| committed.contains(offset)),
                "{delivered:?} of {committed:?}"
            );
            let mut on_replica = consume(&replica, Offset(from), max_bytes);
            on_replica.retain(|offset| *offset < stable.0);
            assert!(
                delivered.starts_with(&on_replica),
                "{on_replica:?} on a new replica, {delivered:?} here"
            );
            if stable == *allowed.start() && stable >= self.compacted_to {
                assert_eq!((latest(&delivered), on_replica), (latest(&committed), delivered));
            }
        }
    }

    fn apply(&mut self, step: Step, (disk, dir, mut log): (SimDisk, LogDir, Log)) -> (SimDisk, LogDir, Log) {
        let between = |low: Offset, high: Offset, n: u8| low + i64::from(n) % (high - low + 1);
        let (high_watermark, log_end) = (log.high_watermark(), log.log_end_offset());
        // A coordinator repeats a truncated marker with the same result.
        let outcome = |producer| self.open_below(producer, log_end).map(|first| self.written[first].aborts);
        match step {
            Step::Produce { producer, key, aborts } => {
                let aborts = outcome(producer).unwrap_or(aborts);
                let sequence = self.next_sequence(producer, &log);
                append(&mut log, keyed(producer, sequence, &key.to_string()));
                self.written.push(Written {
                    producer,
                    key: Some(key),
                    aborts,
                    sequence,
                    is_superseded: false,
                });
            }
            Step::End { producer } => {
                let aborts = outcome(producer).unwrap_or(true);
                end(
                    &mut log,
                    producer,
                    if aborts { TransactionResult::Abort } else { TransactionResult::Commit },
                );
                self.written.push(Written {
                    producer,
                    key: None,
                    aborts,
                    sequence: -1,
                    is_superseded: false,
                });
            }
            Step::Replicate(128..) => log.set_high_watermark(log_end),
            Step::Replicate(n) => log.set_high_watermark(between(high_watermark, log_end, n)),
            Step::Truncate(n) => {
                let offset = between(high_watermark, log_end, n);
                log.truncate_to(offset, NOW).unwrap();
                self.written.truncate(offset.0 as usize);
            }
            Step::DeleteRecords(n) => {
                log.delete_records(between(log.log_start_offset(), high_watermark, n % 8)).unwrap();
                log.apply_retention(NOW).unwrap();
            }
            Step::Compact => {
                self.now = self.now + 600;
                self.compacted_to = self.compacted_to.max(log.last_stable_offset());
                for offset in 0..log.last_stable_offset().0 as usize {
                    let has_successor = self.last_batch(self.written[offset].producer) > Some(offset);
                    self.written[offset].is_superseded |= has_successor;
                }
                compact(&dir, &mut log, self.now);
            }
            Step::Checkpoint => {
                if let Some(job) = log.sync_job(SyncKind::Checkpoint) {
                    log.complete_sync(job.run()).unwrap();
                    dir.checkpoint_recovery_points().unwrap();
                }
            }
            Step::Restart { is_clean } => {
                let log_start = log.log_start_offset();
                if is_clean {
                    stop(&dir, log);
                }
                let (disk, dir, mut log) = restart(&disk, &small_segments());
                log.set_high_watermark(high_watermark);
                log.increment_log_start(log_start);
                return (disk, dir, log);
            }
        }
        (disk, dir, log)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn read_committed_consumer_gets_the_committed_records_and_no_others(steps in steps()) {
        let mut model = Model { written: Vec::new(), now: NOW, compacted_to: Offset::ZERO };
        let mut state = new_log(&small_segments());
        for step in steps {
            state = model.apply(step, state);
            model.check(&state.2);
        }
    }
}
