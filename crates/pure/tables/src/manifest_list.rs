//! The list of a snapshot's manifests. Those of other tools are read by field ids, and carried over unchanged.

use std::ops::RangeInclusive;

use ottla_schemas::PayloadError;
use ottla_schemas::container::{Container, Datum, Encoded, Header, SCHEMA};
use ottla_schemas::shape::{Scalar, Value};

use crate::bounds::Bounds;
use crate::error::{Error, Result};
use crate::layout::Layout;
use crate::metadata::{Snapshot, TableMetadata};

/// The start of the file names of this writer's manifests.
pub const OWN_MANIFEST_PREFIX: &str = "ottla-";
/// A manifest of this size gets no more entries.
pub(crate) const FULL_BYTES: usize = 2 << 20;
/// The largest manifest or list that is read, after decompression.
pub(crate) const FILE_BYTES_MAX: usize = 64 << 20;
/// The number of this writer's small manifests at which they are merged.
const MERGE_COUNT: usize = 100;
/// The status of an entry whose file is no longer part of the table.
const DELETED: i64 = 2;

/// An entry of a manifest list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// The URL of the file.
    pub path: String,
    pub(crate) length: i64,
    pub(crate) spec_id: i64,
    /// 0 for data files, and 1 for delete files.
    pub(crate) content: i64,
    /// `None` until the manifest is listed.
    pub(crate) sequence_number: Option<i64>,
    pub(crate) sequence_number_min: Option<i64>,
    pub(crate) snapshot_id: i64,
    /// The added, the existing and the deleted files.
    pub files: [i64; 3],
    /// The rows of those files.
    pub rows: [i64; 3],
    pub(crate) partitions: Option<Vec<FieldSummary>>,
    pub(crate) key_metadata: Option<Vec<u8>>,
}

/// The values of one partition field in a manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FieldSummary {
    pub has_null: bool,
    pub has_nan: Option<bool>,
    pub bounds: Bounds,
}

impl Manifest {
    /// Reads the manifest list of a snapshot.
    pub fn read_list(file: &[u8], snapshot: &Snapshot) -> Result<Vec<Self>> {
        let mut all = Vec::new();
        Container::read(file, FILE_BYTES_MAX)?.for_each(|entry, _| {
            let manifest =
                Self::read(entry).ok_or_else(|| PayloadError("an entry lacks a required field".into()))?;
            all.push(manifest);
            Ok(())
        })?;
        // A file that is truncated between two blocks is still valid Avro, so compare its number of files with the
        // snapshot's.
        let listed: i128 = all.iter().flat_map(|it| &it.files[..2]).map(|it| i128::from(*it)).sum();
        match snapshot.listed_files.filter(|stated| listed < i128::from(*stated)) {
            Some(stated) => Err(Error(format!("it lists {listed} files, but its snapshot has {stated}"))),
            None => Ok(all),
        }
    }

    fn read(entry: &Datum<'_>) -> Option<Self> {
        let number = |id| entry.field(id).integer();
        let summary = |it: &Datum<'_>| {
            let [lower, upper] = [510, 511].map(|id| it.field(id).bytes().map(Vec::from));
            let [has_null, has_nan] = [509, 518].map(|id| it.field(id).integer().map(|flag| flag != 0));
            Some(FieldSummary { has_null: has_null?, has_nan, bounds: Bounds { lower, upper } })
        };
        Some(Self {
            path: str::from_utf8(entry.field(500).bytes()?).ok().filter(|it| !it.is_empty())?.to_owned(),
            length: number(501)?,
            spec_id: number(502)?,
            // Format version 1 lacks these three.
            content: number(517).unwrap_or(0),
            sequence_number: number(515).or(Some(0)),
            sequence_number_min: number(516).or(Some(0)),
            snapshot_id: number(503)?,
            files: [number(504)?, number(505)?, number(506)?],
            rows: [number(512)?, number(513)?, number(514)?],
            partitions: match entry.field(507) {
                Datum::Items(items) => Some(items.iter().map(summary).collect::<Option<_>>()?),
                _ => None,
            },
            key_metadata: entry.field(519).bytes().map(Vec::from),
        })
    }

    /// Returns whether it may list data files with a higher sequence number.
    pub fn has_data_after(&self, sequence_number: i64) -> bool {
        self.content == 0 && self.sequence_number > Some(sequence_number)
    }

    /// Returns the URLs of the live data files whose sequence number is higher than `after`, each with its bounds for
    /// `column`, which must hold longs. `file` is the content of this manifest.
    pub fn data_files(
        &self,
        file: &[u8],
        column: i32,
        after: i64,
    ) -> Result<Vec<(String, RangeInclusive<i64>)>> {
        let mut all = Vec::new();
        Container::read(file, FILE_BYTES_MAX)?.for_each(|entry, _| {
            let file = entry.field(2);
            let bound = |id: i64| {
                let Datum::Items(bounds) = file.field(id) else { return None };
                let own = bounds.iter().find(|it| it.field(id + 1).integer() == Some(column.into()))?;
                let Value::Integer(bound) = Bounds::decode(Scalar::Long, own.field(id + 2).bytes()?) else {
                    return None;
                };
                Some(bound)
            };
            if entry.field(0).integer() != Some(DELETED)
                && entry.field(3).integer().is_none_or(|it| it > after)
            {
                let url = String::from_utf8_lossy(file.field(100).bytes().unwrap_or_default()).into_owned();
                all.push((url, bound(125).unwrap_or(i64::MIN)..=bound(128).unwrap_or(i64::MAX)));
            }
            Ok(())
        })?;
        Ok(all)
    }

    /// Returns the manifest list of the snapshot that follows a table's current one.
    pub fn write_list(all: &[Self], table: &TableMetadata, snapshot_id: i64) -> Vec<u8> {
        let (sequence_number, mut out) = (table.next_sequence_number, Encoded::default());
        for it in all {
            out.bytes(it.path.as_bytes()).long(it.length).long(it.spec_id).long(it.content);
            let sequence_numbers =
                [it.sequence_number, it.sequence_number_min].map(|it| it.unwrap_or(sequence_number));
            for number in sequence_numbers.into_iter().chain([it.snapshot_id]).chain(it.files).chain(it.rows)
            {
                out.long(number);
            }
            out.optional(it.partitions.as_ref(), |out, fields| {
                out.array(fields.iter(), |out, field| {
                    out.raw(&[field.has_null.into()])
                        .optional(field.has_nan, |out, flag| out.raw(&[flag.into()]))
                        .optional(field.bounds.lower.as_deref(), Encoded::bytes)
                        .optional(field.bounds.upper.as_deref(), Encoded::bytes)
                })
            });
            out.optional(it.key_metadata.as_deref(), Encoded::bytes);
        }
        let header = header([
            (SCHEMA, include_str!("manifest_list.json").split_whitespace().collect()),
            ("snapshot-id", snapshot_id.to_string()),
            ("parent-snapshot-id", table.current_snapshot().map_or("null".into(), |it| it.id.to_string())),
            ("sequence-number", sequence_number.to_string()),
        ]);
        Container::write(&header, all.len() as i64, &out)
    }

    /// Removes and returns the manifests that are due to be merged: this writer's small ones that are committed.
    pub fn take_mergeable(all: &mut Vec<Self>, layout: &Layout) -> Vec<Self> {
        let is_small = |it: &Self| {
            it.path.rsplit('/').next().is_some_and(|name| name.starts_with(OWN_MANIFEST_PREFIX))
                && it.spec_id == layout.spec_id()
                && it.length < FULL_BYTES as i64
        };
        let is_due = all.iter().filter(|it| is_small(it)).count() >= MERGE_COUNT;
        all.extract_if(.., |it| is_due && is_small(it) && it.sequence_number.is_some()).collect()
    }
}

/// Returns the header of a manifest or a manifest list.
pub(crate) fn header<const N: usize>(entries: [(&str, String); N]) -> Header {
    let all = entries.into_iter().chain([("format-version", "2".to_owned())]);
    all.map(|(name, value)| (name.to_owned(), value.into_bytes())).collect()
}
