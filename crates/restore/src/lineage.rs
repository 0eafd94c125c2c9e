//! Selects the segments of one partition that form a log without holes.
//!
//! The store may have overlapping copies by different leaders, and after an unclean election segments of logs that
//! diverge. The segment with the highest leader epoch decides which log is restored.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use ottla_backup::LogStart;
use ottla_model::{LeaderEpoch, Offset, Uuid};
use ottla_tier::{CatalogEntry, EpochStart, LocalLog, RemoteSegment, SegmentState, complete_epochs};

/// What the store has of one partition.
#[derive(Default)]
pub struct Stored {
    pub complete: Vec<Arc<RemoteSegment>>,
    /// The segments that have a manifest, but lack another object.
    pub incomplete: Vec<Arc<RemoteSegment>>,
    pub log_start: Option<LogStart>,
}

/// The restored part of a partition's tier.
#[derive(Debug, Default)]
pub struct Lineage {
    /// From the log start offset to the end of the last segment. It is empty if there are no segments.
    pub offsets: Range<Offset>,
    /// The leader epochs that begin below the end.
    pub epochs: Vec<EpochStart>,
    /// They cover `offsets`, and ascend by their start.
    pub segments: Vec<Arc<RemoteSegment>>,
    /// The segments below the backed-up log start offset. They stay in the store, because Apache Kafka and version
    /// 0.3.0 also raise that offset when they have lost the metadata of those segments.
    pub expired: Vec<Arc<RemoteSegment>>,
    /// The segments of other logs, which a later leader has replaced with this one. They stay in the store.
    pub replaced: Vec<Arc<RemoteSegment>>,
    /// The missing offsets at which the log stops, although the store has later ones.
    pub hole: Option<Range<Offset>>,
    /// The number of segments that are in none of these lists.
    pub left_out: usize,
    /// The highest leader epoch that the store mentions.
    pub highest_epoch: LeaderEpoch,
}

impl Lineage {
    /// Returns the segment after which the local log begins.
    pub fn last(&self) -> Option<&Arc<RemoteSegment>> {
        self.segments.iter().max_by_key(|it| recency(it))
    }
}

impl Stored {
    /// Returns the segment whose leader epochs [`Self::select`] needs, unless all records are deleted.
    pub fn newest(&self) -> Option<&Arc<RemoteSegment>> {
        self.complete.iter().max_by_key(|it| recency(it)).filter(|it| it.end > self.deleted_below())
    }

    /// Selects the segments. `history` has the leader epochs that were uploaded with [`Self::newest`].
    pub fn select(&self, history: Vec<EpochStart>) -> Lineage {
        let deleted_below = self.deleted_below();
        let epochs = self.all().flat_map(|it| &it.epochs).map(|(epoch, _)| *epoch);
        let mut lineage = Lineage {
            offsets: deleted_below..deleted_below,
            expired: self.all().filter(|it| it.end <= deleted_below).cloned().collect(),
            highest_epoch: epochs.chain(self.log_start.map(|it| it.epoch)).max().unwrap_or_default(),
            ..Lineage::default()
        };
        if let Some(newest) = self.newest() {
            let log = LocalLog {
                log_start: deleted_below,
                segments: Vec::new(),
                log_end: newest.end,
                epochs: history,
            };
            self.follow(log, &mut lineage);
        }
        let lists = [&lineage.segments, &lineage.expired, &lineage.replaced];
        lineage.left_out = self.all().count() - lists.map(Vec::len).iter().sum::<usize>();
        lineage
    }

    /// Adds the segments of `log` from its start on, up to the first hole that no deletion explains.
    fn follow(&self, mut log: LocalLog, lineage: &mut Lineage) {
        log.epochs.retain(|(_, start)| *start < log.log_end);
        // The leader's epochs began at its log start offset, which may be more recent than the backup's.
        let leaders_start = log.epochs.first().map_or(Offset::ZERO, |(_, start)| *start);
        let entry =
            |it: &Arc<RemoteSegment>| CatalogEntry { segment: it.clone(), state: SegmentState::CopyFinished };
        // The manifest of an incomplete segment still shows that an older one is of a lost log.
        if let Some(epochs) = complete_epochs(&self.all().map(entry).collect::<Vec<_>>(), &log) {
            log.epochs = epochs;
        }
        let (mut own, replaced): (Vec<_>, Vec<_>) =
            self.complete.iter().filter(|it| it.end > log.log_start).partition(|it| log.includes(it));
        lineage.replaced = replaced.into_iter().cloned().collect();
        own.sort_by_key(|it| (it.start, Reverse(it.end), it.id));
        for segment in own {
            let end = lineage.offsets.end;
            if lineage.segments.is_empty() || segment.start > end && end <= leaders_start {
                lineage.segments.clear();
                lineage.offsets.start = segment.start.max(log.log_start);
            } else if segment.start > end {
                lineage.hole = Some(end..segment.start);
                break;
            }
            lineage.offsets.end = end.max(segment.end);
            lineage.segments.push(segment.clone());
        }
        log.epochs.retain(|(epoch, start)| epoch.is_some() && *start < lineage.offsets.end);
        lineage.epochs = log.epochs;
    }

    /// Returns the backed-up log start offset. It is void if a later leader has written below it, as one does that
    /// starts again with an empty log.
    fn deleted_below(&self) -> Offset {
        let is_void = |known: &LogStart| {
            self.all()
                .flat_map(|it| &it.epochs)
                .any(|(epoch, start)| *epoch > known.epoch && *start < known.offset)
        };
        self.log_start.filter(|known| !is_void(known)).map_or(Offset::ZERO, |known| known.offset)
    }

    fn all(&self) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        self.complete.iter().chain(&self.incomplete)
    }
}

fn recency(segment: &RemoteSegment) -> (LeaderEpoch, Offset, Uuid) {
    (segment.last_epoch(), segment.end, segment.id)
}

#[cfg(test)]
mod tests {
    use ottla_model::{Millis, NodeId};
    use ottla_tier::PartitionId;

    use super::*;

    type Epochs<'a> = &'a [(i32, i64)];

    fn epochs(epochs: Epochs<'_>) -> Vec<EpochStart> {
        epochs.iter().map(|&(epoch, start)| (LeaderEpoch(epoch), Offset(start))).collect()
    }

    /// Returns a segment that starts with its first epoch.
    fn segment(own: Epochs<'_>, end: i64) -> Arc<RemoteSegment> {
        Arc::new(RemoteSegment {
            id: Uuid::from_u128(end as u128),
            topic: "t".into(),
            partition: PartitionId { topic_id: Uuid::from_u128(500), index: 0 },
            start: Offset(own[0].1),
            end: Offset(end),
            broker: NodeId(1),
            max_timestamp: Millis(0),
            copied_at: Millis(0),
            epochs: epochs(own),
            size_bytes: 1,
            is_txn_index_empty: true,
            custom_metadata: None,
        })
    }

    /// Selects from segments that are given by their epochs and their end. Checks that a replica can read the result.
    fn select(segments: &[(Epochs<'_>, i64)], log_start: Option<(i32, i64)>, history: Epochs<'_>) -> Lineage {
        let stored = Stored {
            complete: segments.iter().map(|(own, end)| segment(own, *end)).collect(),
            incomplete: Vec::new(),
            log_start: log_start
                .map(|(epoch, offset)| LogStart { epoch: LeaderEpoch(epoch), offset: Offset(offset) }),
        };
        let lineage = stored.select(epochs(history));
        let Range { start, end } = lineage.offsets;
        let epochs = [&lineage.epochs[..], &[(LeaderEpoch(lineage.highest_epoch.0 + 1), end)]].concat();
        let log = LocalLog { log_start: start, segments: vec![(end, 0)], log_end: end, epochs };
        assert!(lineage.segments.iter().all(|it| log.includes(it)), "{lineage:?}");
        assert!((start.0..end.0).all(|offset| lineage.segments.iter().any(|it| it.contains(Offset(offset)))));
        assert_eq!(lineage.last().map_or(start, |it| it.end), end);
        lineage
    }

    /// Returns the start, the end, and the numbers of restored, expired and left out segments.
    fn shape(it: &Lineage) -> (i64, i64, [usize; 3]) {
        (
            it.offsets.start.0,
            it.offsets.end.0,
            [it.segments.len(), it.expired.len(), it.replaced.len() + it.left_out],
        )
    }

    #[test]
    fn overlapping_copies_of_one_log_are_all_restored() {
        let segments: [(Epochs<'_>, i64); 4] =
            [(&[(0, 0)], 10), (&[(0, 10)], 20), (&[(0, 12)], 15), (&[(0, 15), (1, 22)], 30)];
        assert_eq!(shape(&select(&segments, None, &[(0, 0), (1, 22)])), (0, 30, [4, 0, 0]));
    }

    #[test]
    fn higher_epoch_wins_over_a_longer_log_after_an_unclean_election() {
        let segments: [(Epochs<'_>, i64); 4] =
            [(&[(0, 0)], 10), (&[(0, 10)], 20), (&[(0, 20)], 30), (&[(0, 10), (1, 12)], 16)];
        assert_eq!(shape(&select(&segments, None, &[(0, 0), (1, 12)])), (0, 16, [2, 0, 2]));
    }

    #[test]
    fn epoch_that_the_last_leader_never_had_is_left_out() {
        let segments: [(Epochs<'_>, i64); 3] = [(&[(0, 0)], 10), (&[(0, 0), (1, 5)], 10), (&[(2, 10)], 20)];
        let lineage = select(&segments, None, &[(0, 0), (2, 10)]);
        assert_eq!((shape(&lineage), lineage.segments[0].last_epoch()), ((0, 20, [2, 0, 1]), LeaderEpoch(0)));
    }

    #[test]
    fn log_stops_at_a_lost_segment_but_its_epoch_exceeds_the_later_ones() {
        let segments: [(Epochs<'_>, i64); 2] = [(&[(0, 0)], 10), (&[(4, 20)], 30)];
        let lineage = select(&segments, None, &[(0, 0), (4, 15)]);
        assert_eq!((shape(&lineage), &lineage.hole), ((0, 10, [1, 0, 1]), &Some(Offset(10)..Offset(20))));
        assert_eq!((lineage.epochs, lineage.highest_epoch), (epochs(&[(0, 0)]), LeaderEpoch(4)));
    }

    #[test]
    fn log_starts_after_a_hole_that_follows_deleted_records() {
        let lineage = select(&[(&[(0, 0)], 10), (&[(0, 20)], 30)], None, &[(0, 20)]);
        assert_eq!((shape(&lineage), lineage.hole), ((20, 30, [1, 0, 1]), None));
    }

    #[test]
    fn log_starts_at_the_first_segment_if_retention_ran_after_the_backup() {
        let segments: [(Epochs<'_>, i64); 2] = [(&[(0, 10)], 20), (&[(1, 20)], 30)];
        assert_eq!(shape(&select(&segments, Some((0, 5)), &[(1, 20)])), (10, 30, [2, 0, 0]));
    }

    #[test]
    fn records_below_the_backed_up_log_start_stay_deleted() {
        let segments: [(Epochs<'_>, i64); 2] = [(&[(0, 0)], 10), (&[(0, 10)], 20)];
        assert_eq!(shape(&select(&segments, Some((0, 13)), &[(0, 0)])), (13, 20, [1, 1, 0]));
        assert_eq!(shape(&select(&segments, Some((0, 25)), &[])), (25, 25, [0, 2, 0]));
    }

    #[test]
    fn log_start_is_void_if_a_later_leader_has_written_below_it() {
        assert_eq!(shape(&select(&[(&[(3, 0)], 10)], Some((1, 500)), &[(3, 0)])), (0, 10, [1, 0, 0]));
    }

    /// An operator has given up the first 10 offsets while tiering was off, and the old segment was never deleted.
    #[test]
    fn given_up_records_are_not_restored_if_their_replacement_lacks_an_object() {
        let mut stored = Stored {
            complete: vec![segment(&[(0, 0)], 10), segment(&[(6, 10)], 20)],
            incomplete: vec![segment(&[(-1, 0)], 10)],
            log_start: None,
        };
        assert_eq!(shape(&stored.select(epochs(&[(6, 10)]))), (10, 20, [1, 0, 2]));

        // An incomplete copy of the same records hides nothing.
        stored.incomplete = vec![segment(&[(0, 0)], 10)];
        assert_eq!(shape(&stored.select(epochs(&[(6, 10)]))), (0, 20, [2, 0, 1]));
    }

    #[test]
    fn segments_without_epochs_are_restored() {
        let lineage = select(&[(&[(-1, 0)], 10), (&[(2, 10)], 20)], None, &[(2, 10)]);
        assert_eq!((shape(&lineage), lineage.epochs), ((0, 20, [2, 0, 0]), epochs(&[(2, 10)])));
    }
}
