//! Records, keys and manifests. The manifests in `testdata` are from the archives in `testdata/golden/tiered`.

use std::sync::Arc;

use bytes::Bytes;
use ottla_model::{Millis, NodeId, Offset};
use ottla_tier::{Manifest, ObjectKeys, RemoteSegment, SegmentObject, SegmentState, TierRecord};
use proptest::prelude::*;

use crate::segment;

const PLAIN: &str = include_str!("../../testdata/plain.rsm-manifest");
const ZSTD: &str = include_str!("../../testdata/zstd.rsm-manifest");

#[test]
fn manifest_is_written_as_the_plug_in_writes_it() {
    let Manifest { indexes, segment, .. } = Manifest::parse(PLAIN.as_bytes()).unwrap();
    assert_eq!(String::from_utf8(Manifest::encode(&segment.unwrap(), 256 << 10, &indexes)).unwrap(), PLAIN);
}

#[test]
fn manifest_of_a_compressed_segment_locates_its_frames() {
    let Manifest { chunks, segment, .. } = Manifest::parse(ZSTD.as_bytes()).unwrap();
    let segment = segment.unwrap();
    assert_eq!((segment.start, segment.end, segment.last_epoch().0), (Offset(1929), Offset(2896), 2));
    assert_eq!((chunks.file_bytes(), chunks.stored_bytes()), (1_047_756, 30_085));
    assert_eq!(chunks.locate(65_535..65_537).stored, 0..(0x61e + 0x17) + (0x61e + 0xf4));
    let expected = "p/orders-4j083zPqRFCjdyEsBLN1BQ/0/00000000000000001929-sh99cppPTHO9gZkPAOsrwg.log";
    assert_eq!(ObjectKeys::new("p/", &segment).of(SegmentObject::Log), expected);
}

#[test]
fn manifest_that_cannot_be_followed_is_rejected_with_its_cause() {
    for (from, to, cause) in [
        (r#""version":"1""#, r#""version":"2""#, "version"),
        (r#""compression":true"#, r#""compression":true,"encryption":{}"#, "encrypted"),
        ("65536", "32768", "chunk index"),
        ("65536", "0", "chunk index"),
        ("\"endOffset\":2895", "\"endOffset\":5", "offsets"),
        ("}}", "", "JSON"),
    ] {
        let error = Manifest::parse(ZSTD.replace(from, to).as_bytes()).unwrap_err().to_string();
        assert!(error.contains(cause), "{to}: {error}");
    }
}

#[test]
fn custom_metadata_moves_the_keys_only_of_its_own_segment() {
    let plain = segment(0, 9, &[(0, 0)]);
    let key_with = |middle: &str| {
        let text = |tag: u8, text: &str| {
            [&[tag, text.len() as u8 + 1, text.len() as u8 + 1], text.as_bytes()].concat()
        };
        let custom_metadata = Some([&[3, 0, 1, 2][..], &text(1, "old/"), &text(2, middle)].concat().into());
        ObjectKeys::new("new/", &RemoteSegment { custom_metadata, ..(*plain).clone() })
            .of(SegmentObject::Indexes)
    };
    assert_eq!(key_with(&format!("x-{}", plain.id)), format!("old/x-{}.indexes", plain.id));
    assert_eq!(key_with("other"), ObjectKeys::new("old/", &plain).of(SegmentObject::Indexes));
}

fn records() -> [TierRecord; 2] {
    let segment =
        RemoteSegment { custom_metadata: Some("x".into()), ..(*segment(3, 9, &[(0, 3), (4, 5)])).clone() };
    let segment = Arc::new(segment);
    [SegmentState::CopyStarted, SegmentState::DeleteStarted]
        .map(|it| TierRecord::of(&segment, it, NodeId(2), Millis(8)))
}

#[test]
fn records_survive_encoding_and_other_types_are_skipped() {
    for record in records() {
        assert_eq!(TierRecord::decode(record.encode()).unwrap(), Some(record));
    }
    assert_eq!(TierRecord::decode(Bytes::from_static(&[1, 2, 0])).unwrap(), None);
}

proptest! {
    #[test]
    fn damaged_record_is_rejected_or_has_valid_offsets(at in any::<prop::sample::Index>(), byte: u8) {
        let mut bytes = records()[0].encode().to_vec();
        *at.get_mut(&mut bytes) = byte;
        if let Ok(Some(TierRecord::Segment(segment, _))) = TierRecord::decode(bytes.into()) {
            prop_assert!(Offset::ZERO <= segment.start && segment.start < segment.end);
        }
    }
}
