//! Which segments a replica reads, and which ones a leader deletes.

use std::sync::Arc;

use ottla_model::{LeaderEpoch, Millis, NodeId, Offset};
use ottla_tier::SegmentState::{CopyFinished, CopyStarted, DeleteFinished, DeleteStarted};
use ottla_tier::{
    Catalog, CatalogEntry, CopyLag, DeletedEnd, Facts, LocalLog, RebuildPlan, RemoteSegment, Retention, Tier,
    TierRecord, complete_epochs,
};
use proptest::prelude::*;

use crate::segment;

/// Returns a log with one byte per offset. `bounds` has the base offsets of its segments, and then its end.
pub fn log(log_start: i64, bounds: &[i64], epochs: &[(i32, i64)]) -> LocalLog {
    LocalLog {
        log_start: Offset(log_start),
        segments: bounds.windows(2).map(|pair| (Offset(pair[0]), (pair[1] - pair[0]) as u64)).collect(),
        log_end: Offset(bounds[bounds.len() - 1]),
        epochs: epochs.iter().map(|(epoch, start)| (LeaderEpoch(*epoch), Offset(*start))).collect(),
    }
}

fn finished(segments: impl IntoIterator<Item = Arc<RemoteSegment>>) -> Vec<CatalogEntry> {
    segments.into_iter().map(|segment| CatalogEntry { segment, state: CopyFinished }).collect()
}

fn of_epoch_0(ranges: &[(i64, i64)]) -> Vec<CatalogEntry> {
    finished(ranges.iter().map(|(start, end)| segment(*start, *end, &[(0, *start)])))
}

/// Returns the new log start offset and the deleted ranges.
fn expire(
    catalog: &[CatalogEntry],
    log: &LocalLog,
    retention: Retention,
    now: i64,
) -> (i64, Vec<(i64, i64)>) {
    let mut log = log.clone();
    let tier = Tier::new(catalog, &log);
    log.log_start =
        facts(&log, &tier, retention, now).next_log_start().map_or(log.log_start, |(offset, _)| offset);
    let garbage = facts(&log, &Tier::new(catalog, &log), retention, now).garbage(catalog);
    (log.log_start.0, garbage.iter().map(|(it, _)| (it.start.0, it.end.0)).collect())
}

fn facts<'a>(log: &'a LocalLog, tier: &'a Tier, retention: Retention, now: i64) -> Facts<'a> {
    let (high_watermark, local_expired) = (log.log_end, Offset::ZERO);
    Facts {
        log,
        tier,
        high_watermark,
        local_expired,
        retention,
        replaces_earlier_logs: false,
        now: Millis(now),
    }
}

fn hole(tier: &Tier) -> Option<(i64, i64)> {
    tier.hole().map(|hole| (hole.start.0, hole.end.0))
}

fn by_size(bytes: u64) -> Retention {
    Retention { ms: None, bytes: Some(bytes) }
}

/// KAFKA-20732
#[test]
fn size_retention_counts_a_segment_once_that_is_both_local_and_remote() {
    let (catalog, log) =
        (of_epoch_0(&[(0, 100), (100, 200), (200, 300)]), log(0, &[0, 100, 200, 300, 350], &[(0, 0)]));
    assert_eq!(expire(&catalog, &log, by_size(350), 0), (0, vec![]));
    assert_eq!(expire(&catalog, &log, by_size(251), 0), (0, vec![]));
    assert_eq!(expire(&catalog, &log, by_size(250), 0), (100, vec![(0, 100)]));
}

#[test]
fn size_retention_counts_a_segment_once_if_the_local_log_begins_before_the_tier() {
    let (catalog, log) = (of_epoch_0(&[(100, 200), (200, 300)]), log(0, &[0, 100, 200, 300, 350], &[(0, 0)]));
    assert_eq!(expire(&catalog, &log, by_size(250), 0), (0, vec![]));
    assert_eq!(expire(&catalog, &log, by_size(150), 0), (200, vec![(100, 200)]));
}

/// KAFKA-15168, KAFKA-16511, KAFKA-17020
#[test]
fn overlapping_segments_are_found_counted_once_and_all_deleted() {
    let catalog = of_epoch_0(&[(0, 100), (0, 80), (60, 160), (70, 90), (160, 200)]);
    let log = log(0, &[150, 190, 230, 240], &[(0, 0)]);
    let tier = Tier::new(&catalog, &log);
    let found = [0, 99, 100, 199, 200].map(|offset| tier.find(Offset(offset)).map(|it| it.end.0));
    assert_eq!(found, [Some(100), Some(100), Some(160), Some(200), None]);
    assert_eq!(
        (tier.size_bytes(), tier.pending_offset(), tier.last_offset()),
        (200, Offset(200), Some(Offset(199)))
    );
    let by_time = Retention { ms: Some(10), bytes: None };
    assert_eq!(expire(&catalog, &log, by_time, 111), (100, vec![(0, 80), (70, 90), (0, 100)]));
}

#[test]
fn segments_of_a_diverged_leader_are_not_read_and_go_with_the_log_start() {
    let (kept, diverged) = (segment(0, 100, &[(0, 0), (2, 50)]), segment(0, 120, &[(0, 0), (1, 50)]));
    let catalog = finished([kept, diverged, segment(0, 60, &[(0, 0)])]);
    let early = log(0, &[100, 200], &[(0, 0), (2, 50)]);
    assert_eq!(Tier::new(&catalog, &early).segments_from(Offset(0)), [catalog[0].segment.clone()]);
    assert_eq!(expire(&catalog, &early, Retention::default(), 0), (0, vec![]));
    let later = log(70, &[100, 200], &[(2, 70)]);
    assert_eq!(expire(&catalog, &later, Retention::default(), 0), (70, vec![(0, 60), (0, 120)]));
}

#[test]
fn replica_that_lost_its_disk_does_not_delete_the_tier() {
    let catalog = of_epoch_0(&[(0, 100), (100, 200)]);
    assert_eq!(expire(&catalog, &log(0, &[0, 500], &[(5, 0)]), by_size(1), 0), (0, vec![]));
}

/// Redpanda #8945, #26052
#[test]
fn copying_starts_at_the_local_start_with_an_empty_tier_or_a_log_start_inside_a_segment() {
    let empty = Tier::new(&[], &log(300, &[300, 400, 450], &[(0, 300)]));
    assert_eq!(
        (empty.first_offset(), empty.pending_offset(), empty.last_offset()),
        (Offset(300), Offset(300), None)
    );
    let inside = log(350, &[300, 400, 450], &[(0, 350)]);
    assert_eq!(Tier::new(&of_epoch_0(&[(200, 300)]), &inside).pending_offset(), Offset(350));
    assert_eq!(Tier::new(&of_epoch_0(&[(300, 400)]), &inside).pending_offset(), Offset(400));
}

#[test]
fn missing_segment_is_a_hole_and_its_local_copy_is_uploaded_again() {
    let catalog = of_epoch_0(&[(100, 200), (300, 400)]);
    let tier = Tier::new(&catalog, &log(0, &[400, 450], &[(0, 0)]));
    let ends = [50, 150, 250, 420].map(|it| tier.hole_at(Offset(it)).map(|end| end.0));
    assert_eq!((ends, hole(&tier)), ([Some(100), None, Some(300), None], Some((0, 100))));
    assert_eq!(
        Tier::new(&catalog, &log(0, &[100, 200, 300, 400, 450], &[(0, 0)])).pending_offset(),
        Offset(200)
    );
}

#[test]
fn log_start_passes_a_hole_only_if_a_deletion_explains_it() {
    let (old, mut history) = (segment(100, 200, &[(0, 100)]), Catalog::default());
    let (catalog, log) = (of_epoch_0(&[(100, 150)]), log(100, &[200, 250], &[(0, 100)]));
    let mut log_start_after = |state| {
        history.replay(TierRecord::of(&old, state, NodeId(1), Millis(1)));
        let tier = Tier::new(&catalog, &log).after_deletions(history.deleted_ends(old.partition), &log);
        facts(&log, &tier, Retention::default(), 0).next_log_start().map_or(100, |(offset, _)| offset.0)
    };
    let log_starts = [CopyStarted, CopyFinished, DeleteStarted, DeleteFinished].map(&mut log_start_after);
    assert_eq!(log_starts, [100, 100, 200, 200]);
    let short = [DeletedEnd { epoch: LeaderEpoch(0), end: Offset(199) }];
    assert_eq!(Tier::new(&catalog, &log).after_deletions(&short, &log).first_offset(), Offset(100));
}

#[test]
fn deletion_in_a_replaced_log_explains_no_hole() {
    let (log, deleted) =
        (log(0, &[80, 100], &[(3, 0)]), [DeletedEnd { epoch: LeaderEpoch(1), end: Offset(500) }]);
    assert_eq!(hole(&Tier::new(&[], &log).after_deletions(&deleted, &log)), Some((0, 80)));
}

#[test]
fn lost_metadata_neither_raises_the_log_start_nor_makes_garbage() {
    let (log, expired) = (log(0, &[300, 350], &[(0, 0)]), Retention { ms: Some(0), bytes: Some(1_000) });
    // All records are lost, the first ones, the last ones, and only the end of a copy.
    let unfinished = vec![CatalogEntry { segment: segment(0, 300, &[(0, 0)]), state: CopyStarted }];
    for catalog in [vec![], of_epoch_0(&[(200, 300)]), unfinished] {
        assert_eq!(expire(&catalog, &log, expired, 999), (0, vec![]));
        let tier = Tier::new(&catalog, &log);
        let facts = Facts { local_expired: Offset(350), ..facts(&log, &tier, expired, 999) };
        assert_eq!(facts.next_log_start(), None);
    }
    assert_eq!(expire(&of_epoch_0(&[(0, 100)]), &log, expired, 999), (100, vec![(0, 100)]));
}

#[test]
fn segment_before_a_hole_is_kept_although_its_epoch_is_lost() {
    let (catalog, log) = (of_epoch_0(&[(0, 100)]), log(50, &[300, 350], &[(4, 300)]));
    assert_eq!(expire(&catalog, &log, Retention::default(), 0), (50, vec![]));
}

#[test]
fn total_retention_applies_to_segments_that_were_never_copied() {
    let (catalog, log) = (of_epoch_0(&[(0, 100)]), log(0, &[100, 200, 300, 350], &[(0, 0)]));
    assert_eq!(expire(&catalog, &log, by_size(150), 0), (200, vec![(0, 100)]));
    let tier = Tier::new(&catalog, &log);
    let start_at = |now| {
        let facts = facts(&log, &tier, Retention { ms: Some(10), bytes: None }, now);
        Facts { local_expired: Offset(300), ..facts }.next_log_start().map(|(offset, _)| offset.0)
    };
    assert_eq!([start_at(110), start_at(111)], [None, Some(300)], "the remote segment expires first");
}

#[test]
fn rebuild_adds_the_segments_of_this_log_from_its_start_on() {
    let stored =
        [(0, 100), (100, 200), (200, 300), (300, 400)].map(|(start, end)| segment(start, end, &[(0, start)]));
    let stored = [&stored[..], &[segment(200, 380, &[(0, 200), (1, 350)])]].concat();
    let catalog = [
        CatalogEntry { segment: stored[2].clone(), state: CopyStarted },
        CatalogEntry { segment: stored[3].clone(), state: CopyFinished },
    ];
    let plan = |log_start, stored: &[_]| {
        let plan = RebuildPlan::new(&catalog, stored, &log(log_start, &[400, 450], &[(0, log_start)]));
        (Vec::from_iter(plan.added.iter().map(|it| it.start.0)), plan.lowest_start.0, hole(&plan.tier))
    };
    assert_eq!(plan(0, &stored), (vec![0, 100, 200], 0, None));
    assert_eq!(plan(200, &stored), (vec![200], 0, None));
    let without_second = [&stored[..1], &stored[2..]].concat();
    assert_eq!(plan(0, &without_second), (vec![0, 200], 0, Some((100, 200))));
    assert_eq!(plan(300, &without_second), (vec![], 200, None));
}

#[test]
fn unfinished_copy_is_deleted_only_when_other_segments_have_its_offsets() {
    let log = log(0, &[0, 100, 150], &[(0, 0)]);
    let mut catalog = vec![CatalogEntry { segment: segment(0, 90, &[(0, 0)]), state: CopyStarted }];
    assert_eq!(expire(&catalog, &log, Retention::default(), 0), (0, vec![]));
    catalog.extend(of_epoch_0(&[(0, 100)]));
    assert_eq!(expire(&catalog, &log, Retention::default(), 0), (0, vec![(0, 90)]));
}

#[test]
fn lost_epochs_are_recovered_from_the_catalog() {
    let catalog = finished([segment(0, 100, &[(0, 0), (2, 50)]), segment(100, 200, &[(2, 100), (4, 150)])]);
    let complete = log(0, &[200, 300], &[(0, 0), (2, 50), (4, 150), (6, 250)]);
    assert_eq!(
        complete_epochs(&catalog, &log(0, &[200, 300], &[(4, 200), (6, 250)])),
        Some(complete.epochs.clone())
    );
    assert_eq!(complete_epochs(&catalog, &complete), None);
}

/// An operator has given up the first offsets while tiering was off, and the old segments were never deleted.
#[test]
fn no_epochs_are_recovered_for_offsets_that_the_log_has_copied_without_one() {
    let log = log(0, &[150, 200], &[(6, 100)]);
    // The second copy lacks its first epochs only because the log start offset was 100.
    for (own, is_recovered) in [
        (segment(0, 100, &[(-1, 0)]), false),
        (segment(0, 150, &[(6, 100)]), true),
        (segment(0, 150, &[(-1, 0)]), true),
    ] {
        let catalog = finished([segment(0, 100, &[(0, 0)]), own]);
        assert_eq!(complete_epochs(&catalog, &log).is_some(), is_recovered);
    }
}

/// Kafka #14576
#[test]
fn catalog_skips_updates_of_unknown_segments_and_states_that_go_back() {
    let (known, unknown, mut catalog) =
        (segment(0, 9, &[(0, 0)]), segment(9, 20, &[(0, 9)]), Catalog::default());
    let mut replay = |segment, state| {
        catalog.replay(TierRecord::of(segment, state, NodeId(1), Millis(1)));
        (catalog.state(segment), catalog.partitions().count())
    };
    assert_eq!(replay(&unknown, CopyFinished), (None, 0));
    assert_eq!(replay(&known, CopyStarted), (Some(CopyStarted), 1));
    assert_eq!(replay(&known, DeleteStarted), (Some(DeleteStarted), 1));
    assert_eq!(replay(&known, CopyFinished), (Some(DeleteStarted), 1));
    assert_eq!(replay(&known, CopyStarted), (Some(DeleteStarted), 1));
    assert_eq!(replay(&known, DeleteFinished), (None, 0));
}

#[test]
fn copy_waits_until_either_lag_is_reached() {
    let due =
        |ms, bytes, age: i64, later| CopyLag { ms, bytes }.is_due(Millis(100 - age), later, Millis(100));
    assert!(due(None, None, 0, 0) && due(Some(0), Some(9), 0, 0) && due(Some(9), None, -1, 0));
    assert!(!due(Some(9), Some(9), 8, 8) && !due(None, Some(9), 99, 8));
    assert!(due(Some(9), Some(9), 9, 0) && due(Some(9), Some(9), 0, 9));
}

proptest! {
    /// Leaders that roll at random offsets copy a log. Retention is interrupted after any number of deletions, and the
    /// new log start offset may be lost with it.
    #[test]
    fn every_offset_from_the_first_on_stays_readable(
        rolls in prop::collection::vec((0..40i64, 1..60i64), 1..20),
        bytes in 0..600u64,
        deletions in 0..20usize,
    ) {
        let (mut ranges, mut end) = (Vec::new(), 0);
        for (back, forward) in rolls {
            ranges.push(((end - back).max(0), end + forward));
            end += forward;
        }
        let (mut catalog, log) = (of_epoch_0(&ranges), log(0, &[end, end + 5], &[(0, 0)]));
        let (log_start, deleted) = expire(&catalog, &log, by_size(bytes), 0);
        let ends = deleted.iter().take(deletions).map(|(_, end)| DeletedEnd { epoch: LeaderEpoch(0), end: Offset(*end) });
        let ends: Vec<_> = ends.collect();
        prop_assert!(end + 5 - log_start >= (bytes as i64).min(end + 5));
        catalog.retain(|it| !deleted.iter().take(deletions).any(|gone| gone.1 == it.segment.end.0));
        let tier = Tier::new(&catalog, &log).after_deletions(&ends, &log);
        prop_assert!(tier.first_offset().0 <= log_start);
        prop_assert!((tier.first_offset().0..end).all(|offset| tier.find(Offset(offset)).is_some()));
    }
}
