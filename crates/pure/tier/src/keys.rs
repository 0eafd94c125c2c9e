//! The keys of a segment's objects.

use bytes::Bytes;
use ottla_model::Offset;
use ottla_protocol::Decoder;

use crate::segment::{PartitionId, RemoteSegment};

const PREFIX_TAG: u32 = 1;
const KEY_TAG: u32 = 2;

/// The objects of a segment, in the order in which they are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SegmentObject {
    Log,
    Indexes,
    Manifest,
}

impl SegmentObject {
    pub const fn suffix(self) -> &'static str {
        match self {
            Self::Log => ".log",
            Self::Indexes => ".indexes",
            Self::Manifest => ".rsm-manifest",
        }
    }
}

/// The common start of the keys of one segment.
#[derive(Clone, Debug)]
pub struct ObjectKeys(String);

impl ObjectKeys {
    /// Returns the base offset in the key of a segment's object.
    pub fn base_offset(key: &str) -> Option<Offset> {
        let (_, name) = key.rsplit_once('/')?;
        name.split_once('-')?.0.parse().ok().map(Offset)
    }

    /// Returns the keys below `prefix`, unless the segment's custom metadata says where the plug-in has stored it.
    pub fn new(prefix: &str, segment: &RemoteSegment) -> Self {
        let RemoteSegment { topic, partition, start, id, custom_metadata, .. } = segment;
        let field = |tag| text_field(custom_metadata.clone()?, tag);
        // Any producer to the metadata topic can set the field, and must not reach the objects of other segments.
        let middle = field(KEY_TAG)
            .filter(|key| key.ends_with(&id.to_string()))
            .unwrap_or_else(|| format!("{}{:020}-{id}", Self::folder("", topic, *partition), start.0));
        Self(field(PREFIX_TAG).unwrap_or_else(|| prefix.to_owned()) + &middle)
    }

    /// Returns the start of the keys of a partition's segments.
    pub fn folder(prefix: &str, topic: &str, partition: PartitionId) -> String {
        format!("{prefix}{topic}-{}/{}/", partition.topic_id, partition.index)
    }

    pub fn of(&self, object: SegmentObject) -> String {
        format!("{}{}", self.0, object.suffix())
    }
}

/// Returns the compact string with `tag` from a list of tagged fields.
fn text_field(fields: Bytes, tag: u32) -> Option<String> {
    let mut d = Decoder::new(fields);
    for _ in 0..d.uvarint().ok()? {
        let (found, size) = (d.uvarint().ok()?, d.uvarint().ok()?);
        let mut field = Decoder::new(d.slice(size as usize).ok()?);
        if found == tag {
            let len = field.uvarint().ok()?.checked_sub(1)?;
            return String::from_utf8(field.slice(len as usize).ok()?.into()).ok();
        }
    }
    None
}
