//! The segments that the catalog lists and the store lacks.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_model::Offset;

use crate::catalog::CatalogEntry;
use crate::keys::{ObjectKeys, SegmentObject};
use crate::segment::RemoteSegment;
use crate::tier::{LocalLog, Tier};

/// Returns the key of an object of `segment` that the listing of its partition's folder lacks. `objects` has the sizes
/// by key. Such a listing says nothing about a segment that the plug-in has stored elsewhere.
pub fn missing_object(
    prefix: &str,
    segment: &RemoteSegment,
    objects: &BTreeMap<String, u64>,
) -> Option<String> {
    let keys = ObjectKeys::new(prefix, segment);
    let folder = ObjectKeys::folder(prefix, &segment.topic, segment.partition);
    // A segment that is one gap has no bytes to read.
    let log = (segment.size_bytes > 0).then_some(SegmentObject::Log);
    let needed = [SegmentObject::Manifest, SegmentObject::Indexes].into_iter().chain(log);
    needed
        .map(|it| keys.of(it))
        .find(|key| key.starts_with(&folder) && objects.get(key).is_none_or(|size| *size == 0))
}

/// Returns `catalog` without each missing segment whose offsets the other readable segments of `log` have. A [`Tier`]
/// of the result reads those instead, and covers the same offsets as one of `catalog`.
pub fn without_replaceable(
    catalog: &[CatalogEntry],
    log: &LocalLog,
    is_missing: impl Fn(&RemoteSegment) -> bool,
) -> Vec<CatalogEntry> {
    let intact = Vec::from_iter(catalog.iter().filter(|it| !is_missing(&it.segment)).cloned());
    let intact = Tier::new(&intact, log);
    let is_covered = |it: &RemoteSegment| intact.covered_end(it.start.max(log.log_start)) >= it.end;
    catalog.iter().filter(|it| !(is_missing(&it.segment) && is_covered(&it.segment))).cloned().collect()
}

/// Returns the offsets of segments that ascend, with one range for those that touch or overlap.
pub fn offset_ranges<'a>(segments: impl IntoIterator<Item = &'a RemoteSegment>) -> Vec<Range<Offset>> {
    let mut ranges = Vec::<Range<Offset>>::new();
    for segment in segments {
        match ranges.last_mut().filter(|last| segment.start <= last.end) {
            Some(last) => last.end = segment.end,
            None => ranges.push(segment.start..segment.end),
        }
    }
    ranges
}
