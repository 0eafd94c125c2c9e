//! The segments that the catalog lists and the store lacks.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_model::Offset;

use crate::keys::{ObjectKeys, SegmentObject};
use crate::segment::RemoteSegment;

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
