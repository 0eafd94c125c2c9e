//! What the listing of a partition's folder shows about a segment.

use std::collections::BTreeMap;

use ottla_model::Offset;
use ottla_tier::SegmentState::{CopyFinished, CopyStarted};
use ottla_tier::{
    CatalogEntry, ObjectKeys, RemoteSegment, SegmentObject, Tier, missing_object, offset_ranges,
    without_replaceable,
};

use crate::decisions::log;
use crate::segment;

const OBJECTS: [SegmentObject; 3] = [SegmentObject::Log, SegmentObject::Indexes, SegmentObject::Manifest];

#[test]
fn segment_is_missing_if_any_of_its_objects_is_absent_or_empty() {
    let segment = segment(0, 9, &[(0, 0)]);
    let keys = OBJECTS.map(|it| ObjectKeys::new("p/", &segment).of(it));
    let complete = BTreeMap::from(keys.clone().map(|key| (key, 1)));
    assert_eq!(missing_object("p/", &segment, &complete), None);
    for key in keys {
        let mut objects = complete.clone();
        objects.insert(key.clone(), 0);
        assert_eq!(missing_object("p/", &segment, &objects).as_ref(), Some(&key));
        objects.remove(&key);
        assert_eq!(missing_object("p/", &segment, &objects), Some(key));
    }
}

#[test]
fn segment_without_bytes_needs_no_log_object() {
    let gap = RemoteSegment { size_bytes: 0, ..(*segment(0, 9, &[(0, 0)])).clone() };
    let objects = OBJECTS[1..].iter().map(|it| (ObjectKeys::new("p/", &gap).of(*it), 1)).collect();
    assert_eq!(missing_object("p/", &gap, &objects), None);
}

#[test]
fn segment_that_the_plug_in_has_stored_under_another_prefix_is_not_missing() {
    // One tagged field: the prefix, as a compact string.
    let custom_metadata = Some([&[1, 1, 5, 5][..], b"old/"].concat().into());
    let moved = RemoteSegment { custom_metadata, ..(*segment(0, 9, &[(0, 0)])).clone() };
    assert_eq!(missing_object("new/", &moved, &BTreeMap::new()), None);
    assert!(missing_object("old/", &moved, &BTreeMap::new()).is_some());
}

#[test]
fn segments_that_touch_or_overlap_share_a_range() {
    let segments = [(0, 4), (4, 8), (6, 9), (10, 12)].map(|(start, end)| segment(start, end, &[(0, start)]));
    assert_eq!(
        offset_ranges(segments.iter().map(|it| &**it)),
        [Offset(0)..Offset(9), Offset(10)..Offset(12)]
    );
}

#[test]
fn missing_segment_is_replaced_only_if_finished_copies_of_the_same_log_have_all_its_offsets() {
    let local = log(0, &[8, 9], &[(0, 0)]);
    let entry =
        |start, end, epoch, state| CatalogEntry { segment: segment(start, end, &[(epoch, start)]), state };
    let lost = entry(0, 8, 0, CopyFinished);
    let read = |other: CatalogEntry| {
        let catalog = [lost.clone(), entry(0, 4, 0, CopyFinished), other];
        let tier = Tier::new(&without_replaceable(&catalog, &local, |it| it.id == lost.segment.id), &local);
        Vec::from_iter(tier.segments_from(Offset(0)).iter().map(|it| (it.start.0, it.end.0)))
    };
    assert_eq!(read(entry(3, 8, 0, CopyFinished)), [(0, 4), (3, 8)]);
    for other in [entry(5, 8, 0, CopyFinished), entry(3, 8, 0, CopyStarted), entry(3, 8, 1, CopyFinished)] {
        assert_eq!(read(other), [(0, 8)]);
    }
}
