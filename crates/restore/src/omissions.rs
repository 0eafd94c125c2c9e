//! The warnings about the segments of a partition that are not restored.

use std::ops::Range;
use std::sync::Arc;

use ottla_model::TopicPartition;
use ottla_tier::RemoteSegment;

use crate::lineage::Lineage;

/// Returns one warning for each reason for which the store has more than `lineage`.
pub fn describe(name: &TopicPartition, lineage: &Lineage) -> Vec<String> {
    let (Range { start, end }, left_out, mut warnings) =
        (lineage.offsets.clone(), lineage.left_out, Vec::new());
    if let Some(hole) = &lineage.hole {
        warnings.push(format!(
            "{name} stops at offset {end}, because no segment has the offsets from there to {}. To restore the later \
             records instead, move the earlier segments out of the store",
            hole.end + -1
        ));
    }
    if let Some(segments) = extent(&lineage.expired) {
        warnings.push(format!(
            "{name} begins at offset {start}, although the store still has {segments}. They stay there. If their \
             records were not deleted on purpose, run `ottla tier rebuild --lower-log-start` on the new cluster"
        ));
    }
    if let Some(segments) = extent(&lineage.replaced) {
        let epoch = lineage.replaced.iter().map(|it| it.last_epoch()).max().unwrap_or_default();
        let first = lineage.segments.iter().find(|it| it.last_epoch() > epoch);
        let hint =
            first.map(|it| format!(", beginning with {:020}-{}.*", it.start.0, it.id)).unwrap_or_default();
        warnings.push(format!(
            "{name} LOSES THE RECORDS of an older log: {segments}. A later leader has replaced that log, as after the \
             loss of a disk or an unclean election, and only its own is restored, which ends at offset {end}. To \
             restore the older log instead, move the segments with a leader epoch above {epoch} out of the store{hint}"
        ));
    }
    if left_out > 0 {
        warnings.push(format!(
            "leaving out {left_out} segments of {name} that are not part of its log from offset {start} to {end}. \
             Their objects stay in the store"
        ));
    }
    warnings
}

/// Describes the number, the size and the offsets of some segments. Returns `None` if there are none.
fn extent(segments: &[Arc<RemoteSegment>]) -> Option<String> {
    let (start, end) = (segments.iter().map(|it| it.start).min()?, segments.iter().map(|it| it.end).max()?);
    let bytes: u64 = segments.iter().map(|it| u64::from(it.size_bytes)).sum();
    Some(format!("{} segments ({bytes} bytes) with offsets from {start} to {}", segments.len(), end + -1))
}
