//! Whose store it is, and whether a leader may serve its log. The tables of the ADR are the expectation.

use std::fmt::Debug;

use ottla_model::{LeaderEpoch, Offset};
use ottla_tier::Relation::{Agrees, Ahead, Differs, Empty, Unknown};
use ottla_tier::{
    Check, Claims, Evidence, LastBatch, LeaderLog, LocalLog, LogState, Owner, Recovery, Relation, Rival,
    Source, Tenure,
};

use crate::decisions::log;
use crate::segment;

const ADR: &str = "../../../docs/adr/0035-the-tier-stops-when-in-doubt.md";
const CHECKS: [Check; 3] = [Check::Unknown, Check::Passed, Check::Failed];
const RELATIONS: [Relation; 5] = [Unknown, Empty, Agrees, Ahead, Differs];
const OWNERS: [Owner; 8] = [
    Owner::Confirmed,
    Owner::Vacant,
    Owner::Pending,
    Owner::Unknown,
    Owner::Foreign,
    Owner::Split,
    Owner::OlderCopy,
    Owner::Clone,
];

/// A table whose first matching row decides. A cell lists values, and an empty one matches all.
struct Table {
    rows: Vec<Vec<String>>,
    is_used: Vec<bool>,
}

impl Table {
    fn of(first_column: &str) -> Self {
        let text = std::fs::read_to_string(ADR).unwrap();
        let lines = text.lines().skip_while(|it| !it.starts_with(&format!("| {first_column} |"))).skip(2);
        let cells = |line: &str| line[1..line.len() - 1].split('|').map(|it| it.trim().to_owned()).collect();
        let rows: Vec<_> = lines.take_while(|it| it.starts_with('|')).map(cells).collect();
        Self { is_used: vec![false; rows.len()], rows }
    }

    fn check(&mut self, inputs: &[&dyn Debug], outcome: impl Debug) {
        let matches = |(cell, input): (&String, &&dyn Debug)| {
            cell.is_empty() || cell.split(", ").any(|it| it == format!("{input:?}"))
        };
        let at = self.rows.iter().position(|row| row.iter().zip(inputs).all(matches)).unwrap();
        assert_eq!(format!("{outcome:?}"), self.rows[at][inputs.len()], "{inputs:?}");
        self.is_used[at] = true;
    }
}

fn all_claims() -> impl Iterator<Item = Claims> {
    let rivals = [Rival::None, Rival::Unknown, Rival::Stopped, Rival::Silent, Rival::Running];
    let tenures = [Tenure::Unknown, Tenure::Free, Tenure::Expiring, Tenure::Held];
    (0..3 * 3 * 3 * 5 * 4).map(move |n| Claims {
        marker: CHECKS[n % 3],
        backup: CHECKS[n / 3 % 3],
        sharing: CHECKS[n / 9 % 3],
        rival: rivals[n / 27 % 5],
        tenure: tenures[n / 135],
    })
}

fn all_evidence() -> impl Iterator<Item = Evidence> {
    (0..5 * 5 * 8 * 3 * 2 * 2).map(|n| Evidence {
        catalog: RELATIONS[n % 5],
        store: RELATIONS[n / 5 % 5],
        owner: OWNERS[n / 25 % 8],
        log: [LogState::Intact, LogState::Suspect, LogState::Lost][n / 200 % 3],
        has_conflict: n / 600 % 2 == 1,
        has_diverged: n >= 1200,
    })
}

#[test]
fn owner_follows_its_table_and_needs_every_proof() {
    let mut table = Table::of("Marker");
    for it in all_claims() {
        table.check(&[&it.marker, &it.rival, &it.backup, &it.tenure, &it.sharing], it.owner());
        let is_unrivalled = (it.marker, it.backup, it.rival) == (Check::Passed, Check::Passed, Rival::None);
        assert!(is_unrivalled || !it.owner().writes_lease(), "{it:?}");
    }
    assert_eq!(all_claims().filter(|it| it.owner() == Owner::Confirmed).count(), 1);
    assert!(!table.is_used.contains(&false));
}

#[test]
fn recovery_follows_its_table() {
    let mut table = Table::of("Recorded conflict");
    for it in all_evidence() {
        let is_own = [Owner::Confirmed, Owner::Vacant, Owner::Pending, Owner::OlderCopy].contains(&it.owner);
        let store = if is_own { it.store } else { Unknown };
        let owner = if it.has_diverged && it.owner == Owner::Confirmed { Owner::OlderCopy } else { it.owner };
        table.check(&[&it.has_conflict, &it.catalog, &store, &owner, &it.log], it.decide());
    }
    assert!(!table.is_used.contains(&false));
}

#[test]
fn unknown_evidence_neither_begins_nor_ends_a_conflict_and_an_outage_stops_no_intact_log() {
    for it in all_evidence() {
        let (decision, is_store_unknown) = (it.decide(), it.store == Unknown || !it.owner.has_own_logs());
        if it.has_conflict && (it.catalog == Unknown || is_store_unknown) {
            assert_eq!(decision, Recovery::Conflict, "{it:?}");
        } else if !it.has_conflict && it.catalog != Differs && (it.catalog == Unknown || is_store_unknown) {
            assert_ne!(decision, Recovery::Conflict, "{it:?}");
        }
        if is_store_unknown
            && !it.has_conflict
            && it.log == LogState::Intact
            && ![Ahead, Differs].contains(&it.catalog)
        {
            assert_eq!(decision, Recovery::Serve, "{it:?}");
        }
        match decision {
            Recovery::Continue(Source::Store) => {
                assert_eq!((it.store, it.owner, it.has_diverged), (Ahead, Owner::Confirmed, false))
            }
            Recovery::Continue(Source::Catalog) => assert_eq!(it.catalog, Ahead),
            Recovery::Serve => assert!(is_store_unknown || [Empty, Agrees].contains(&it.store), "{it:?}"),
            Recovery::Wait | Recovery::Conflict => {}
        }
    }
}

/// Returns the leader of epoch 5, which has begun at the log's end unless the log has that epoch.
fn leader(log: &LocalLog) -> LeaderLog<'_> {
    let epoch_start = log.epochs.iter().find(|it| it.0.0 == 5).map_or(log.log_end, |it| it.1);
    LeaderLog { log, epoch: LeaderEpoch(5), epoch_start }
}

#[test]
fn leader_epochs_decide_for_listed_segments() {
    let segments =
        [segment(0, 100, &[(0, 0)]), segment(100, 200, &[(2, 100)]), segment(200, 900, &[(6, 200)])];
    for (log, has_conflict, expected, what) in [
        (log(0, &[0, 0], &[]), false, Ahead, "the log is lost"),
        (log(0, &[0, 150], &[(0, 0), (2, 100)]), false, Ahead, "it is behind"),
        (log(0, &[0, 250], &[(0, 0)]), false, Ahead, "its tail was never committed"),
        (
            log(0, &[0, 160], &[(0, 0), (2, 100), (5, 150)]),
            false,
            Differs,
            "it has appended while it was behind",
        ),
        (log(0, &[0, 210], &[(0, 0), (2, 100), (5, 200)]), true, Agrees, "it has all tiered records"),
        (log(0, &[0, 50], &[(3, 0)]), false, Agrees, "an election has replaced the tier's log"),
        (log(0, &[0, 50], &[(3, 0)]), true, Differs, "a conflict has"),
        (log(300, &[300, 300], &[]), false, Agrees, "all tiered records are deleted"),
    ] {
        assert_eq!(leader(&log).compare_listed(&segments, has_conflict).0, expected, "{what}");
    }
    assert_eq!(leader(&log(0, &[0, 0], &[])).compare_listed(&[], false), (Empty, None));
}

#[test]
fn unlisted_segment_is_ahead_only_of_a_proven_prefix_in_a_later_epoch() {
    let batches = [LastBatch::Same, LastBatch::Incomparable, LastBatch::Different];
    for (log, epoch, expected, what) in [
        (log(0, &[0, 250], &[(2, 0)]), 2, [Agrees, Agrees, Differs], "the log has those offsets"),
        (log(0, &[0, 150], &[(2, 0)]), 2, [Ahead, Differs, Differs], "it is behind"),
        (log(0, &[0, 150], &[(2, 0)]), 5, [Differs; 3], "the leader's epoch repeats"),
        (log(0, &[0, 160], &[(2, 0), (5, 150)]), 2, [Differs; 3], "it has appended"),
        (log(0, &[0, 160], &[(2, 0), (3, 150)]), 2, [Differs; 3], "an earlier leader has"),
    ] {
        let segment = segment(100, 200, &[(epoch, 100)]);
        assert_eq!(batches.map(|it| leader(&log).compare_unlisted(&segment, it)), expected, "{what}");
    }
}

#[test]
fn logs_diverge_at_the_first_local_offset_with_another_epoch() {
    let stored = [(1, 20), (3, 100)].map(|(epoch, start)| (LeaderEpoch(epoch), Offset(start)));
    for (log, expected) in [
        (log(0, &[0, 80], &[(0, 0), (1, 20)]), 80),
        (log(0, &[0, 150], &[(1, 0)]), 100),
        (log(0, &[0, 150], &[(1, 0), (2, 70)]), 70),
        (log(0, &[120, 150], &[(1, 0)]), 120),
        (log(0, &[0, 250], &[(1, 0), (3, 100)]), 200),
    ] {
        assert_eq!(leader(&log).divergence(&stored, Offset(200)), Offset(expected), "{log:?}");
    }
}
