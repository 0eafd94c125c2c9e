//! The preflight's verdicts on feature levels.

use ottla::internals::{Releases, Report, judge_levels};
use ottla_metadata::features::METADATA_VERSION;

#[test]
fn levels_that_are_missing_unknown_too_low_or_too_high_are_blockers() {
    for (levels, expected) in [
        (&[(METADATA_VERSION, 7)][..], "\nready"),
        (&[], "blocker: cluster: the check is incomplete"),
        (&[(METADATA_VERSION, 6)], "blocker: metadata.version: the cluster has level 6"),
        (&[(METADATA_VERSION, 34)], "blocker: metadata.version: the cluster has level 34"),
        (&[(METADATA_VERSION, 33), ("other.version", 1)], "blocker: other.version"),
    ] {
        let finalized = levels.iter().map(|(name, level)| (name.to_string(), *level)).collect();
        let mut report = Report::default();
        judge_levels(&Releases { finalized, ..Releases::default() }, &mut report);
        assert!(report.to_string().starts_with(expected), "{report}");
    }
}
