//! Writes manifests of new data files, and merges earlier ones.
//!
//! A new entry has no sequence number and inherits that of its snapshot, so a repeated commit needs only a new list.

use std::sync::Arc;

use ottla_schemas::PayloadError;
use ottla_schemas::container::{Container, Encoded, Header, SCHEMA};
use ottla_schemas::shape::{Scalar, Value};
use serde_json::json;

use crate::bounds::{Bounds, decimal_bytes};
use crate::error::{Error, Result};
use crate::layout::{Layout, PartitionField};
use crate::manifest_list::{FILE_BYTES_MAX, FULL_BYTES, FieldSummary, Manifest, header};
use crate::partition::PartitionKey;

const EXISTING: i64 = 0;
const ADDED: i64 = 1;
/// The longest partition value for which a manifest gets partition summaries. Every later manifest list repeats the
/// summaries, so they must stay small.
const SUMMARY_BYTES_MAX: usize = 256;

/// A Parquet file.
#[derive(Clone, Debug)]
pub struct DataFile {
    /// Its URL.
    pub path: String,
    /// The partition of all its rows.
    pub partition: PartitionKey,
    /// The number of rows.
    pub rows: i64,
    /// Its size.
    pub bytes: i64,
    /// The columns by which readers can skip it.
    pub columns: Vec<ColumnMetrics>,
    /// Where each row group starts.
    pub split_offsets: Vec<i64>,
}

/// The content of a column that has one value per row. `None` and empty bounds mean unknown.
#[derive(Clone, Debug)]
pub struct ColumnMetrics {
    /// The field id.
    pub id: i32,
    /// The number of nulls.
    pub nulls: Option<i64>,
    /// The number of NaNs.
    pub nans: Option<i64>,
    /// The range of the other values.
    pub bounds: Bounds,
}

/// A manifest that is being filled, either with new files or from earlier manifests.
#[derive(Debug)]
pub struct ManifestWriter {
    layout: Arc<Layout>,
    /// The Avro header of the first manifest that was merged into this one.
    header: Option<Header>,
    entries: Encoded,
    manifest: Manifest,
    partitions: Vec<FieldSummary>,
    /// Whether a merged manifest has no summaries.
    is_unsummarized: bool,
}

impl ManifestWriter {
    /// Starts a manifest of this snapshot.
    pub fn new(layout: Arc<Layout>, snapshot_id: i64) -> Self {
        let manifest = Manifest { spec_id: layout.spec_id(), snapshot_id, ..Manifest::default() };
        let summary = FieldSummary { has_nan: Some(false), ..FieldSummary::default() };
        let partitions = vec![summary; layout.partition_fields.len()];
        Self {
            layout,
            header: None,
            entries: Encoded::default(),
            manifest,
            partitions,
            is_unsummarized: false,
        }
    }

    /// Returns whether it has no entry.
    pub fn is_empty(&self) -> bool {
        self.entries.0.is_empty()
    }

    /// Returns whether further entries belong in another manifest.
    pub fn is_full(&self) -> bool {
        self.entries.0.len() >= FULL_BYTES
    }

    /// Adds a new file of this layout.
    pub fn add(&mut self, file: &DataFile) {
        let out = put_status(&mut self.entries, ADDED, [Some(self.manifest.snapshot_id), None, None]);
        out.long(0).bytes(file.path.as_bytes()).bytes(b"PARQUET");
        let fields = self.layout.partition_fields.iter().zip(&mut self.partitions);
        for ((field, summary), value) in fields.zip(file.partition.values()) {
            summary.has_null |= value == Value::Null;
            summary.bounds.include(field.result, value);
            match (field.result, value) {
                (Scalar::Boolean, Value::Integer(it)) => out.long(1).raw(&[it as u8]),
                (Scalar::Decimal { precision, .. }, Value::Decimal(it)) => {
                    out.long(1).raw(&it.to_be_bytes()[16 - decimal_bytes(precision)..])
                }
                (_, Value::Integer(it)) => out.long(1).long(it),
                (_, Value::Bytes(it)) => out.long(1).bytes(it),
                _ => out.long(0),
            };
        }
        out.long(file.rows).long(file.bytes);
        put_map(out, file, |_| Some(file.rows), Encoded::long);
        put_map(out, file, |it| it.nulls, Encoded::long);
        put_map(out, file, |it| it.nans, Encoded::long);
        put_map(out, file, |it| it.bounds.lower.as_deref(), Encoded::bytes);
        put_map(out, file, |it| it.bounds.upper.as_deref(), Encoded::bytes);
        out.long(1).array(file.split_offsets.iter().copied(), Encoded::long);
        self.manifest.files[0] += 1;
        self.manifest.rows[0] += file.rows;
    }

    /// Adds the entries of a committed manifest of this writer, which keep their snapshots and sequence numbers.
    /// Returns false, and adds nothing, if they belong in another manifest. After an error the writer is unusable.
    pub fn merge(&mut self, manifest: &Manifest, file: &[u8]) -> Result<bool> {
        let container = Container::read(file, FILE_BYTES_MAX)?;
        let header = self.header.get_or_insert_with(|| container.header.clone());
        if header.get(SCHEMA) != container.header.get(SCHEMA) || self.is_full() {
            return Ok(false);
        }
        let (merged, mut count) = (&mut self.manifest, 0);
        container.for_each(|entry, encoded| {
            let foreign = || PayloadError("an entry was not written by this program".into());
            let status =
                entry.field(0).integer().filter(|it| [EXISTING, ADDED].contains(it)).ok_or_else(foreign)?;
            let [snapshot, data, file] = [1, 3, 4].map(|id| entry.field(id).integer());
            let rest = encoded
                .strip_prefix(&put_status(&mut Encoded::default(), status, [snapshot, data, file]).0[..]);
            let (rest, rows) = rest.zip(entry.field(2).field(103).integer()).ok_or_else(foreign)?;
            let [data, file] = [data, file].map(|it| it.or(manifest.sequence_number));
            put_status(&mut self.entries, EXISTING, [snapshot.or(Some(manifest.snapshot_id)), data, file])
                .raw(rest);
            merged.sequence_number_min = merged.sequence_number_min.into_iter().chain(data).min();
            merged.rows[1] = merged.rows[1].saturating_add(rows);
            count += 1;
            Ok(())
        })?;
        merged.files[1] += count;
        let summaries = manifest.partitions.as_deref().unwrap_or_default();
        self.is_unsummarized |= summaries.len() != self.partitions.len();
        if count != manifest.files[0].saturating_add(manifest.files[1]) {
            return Err(Error("its entries differ from what the manifest list states".into()));
        }
        for ((field, summary), other) in
            self.layout.partition_fields.iter().zip(&mut self.partitions).zip(summaries)
        {
            summary.has_null |= other.has_null;
            for bound in other.bounds.lower.iter().chain(&other.bounds.upper) {
                summary.bounds.include(field.result, Bounds::decode(field.result, bound));
            }
        }
        Ok(true)
    }

    /// Returns the entry of the list and the content of the file that is to be stored at `path`.
    pub fn finish(&self, path: String) -> (Manifest, Vec<u8>) {
        let layout = &self.layout;
        let header = self.header.clone().unwrap_or_else(|| {
            header([
                (SCHEMA, entry_schema(layout).to_string()),
                ("schema", layout.schema.to_json(layout.schema_id).to_string()),
                ("schema-id", layout.schema_id.to_string()),
                ("partition-spec", layout.spec["fields"].to_string()),
                ("partition-spec-id", layout.spec_id().to_string()),
                ("content", "data".into()),
            ])
        });
        let file = Container::write(&header, self.manifest.files.iter().sum(), &self.entries);
        let mut bounds = self.partitions.iter().flat_map(|it| it.bounds.lower.iter().chain(&it.bounds.upper));
        let is_summarized = !self.is_unsummarized && bounds.all(|it| it.len() <= SUMMARY_BYTES_MAX);
        let (length, partitions) = (file.len() as i64, is_summarized.then(|| self.partitions.clone()));
        (Manifest { path, length, partitions, ..self.manifest.clone() }, file)
    }
}

/// Appends the fields before `data_file`: the status, the snapshot id and the two sequence numbers.
fn put_status(out: &mut Encoded, status: i64, numbers: [Option<i64>; 3]) -> &mut Encoded {
    numbers.into_iter().fold(out.long(status), |out, number| out.optional(number, Encoded::long))
}

fn put_map<'a, T>(
    out: &mut Encoded,
    file: &'a DataFile,
    value: impl Fn(&'a ColumnMetrics) -> Option<T>,
    put: fn(&mut Encoded, T) -> &mut Encoded,
) {
    let entries = file.columns.iter().filter_map(|it| Some((it.id, value(it)?)));
    out.long(1).array(entries, |out, (id, value)| put(out.long(id.into()), value));
}

type Json = serde_json::Value;

fn required(id: i64, name: &str, of: impl Into<Json>) -> Json {
    json!({"name": name, "type": of.into(), "field-id": id})
}

fn optional(id: i64, name: &str, of: impl Into<Json>) -> Json {
    json!({"name": name, "type": ["null", of.into()], "default": null, "field-id": id})
}

fn record(name: &str, fields: &[Json]) -> Json {
    json!({"type": "record", "name": name, "fields": fields})
}

fn entry_schema(layout: &Layout) -> Json {
    let map = |id, name, key: i64, of: &str| {
        let entry = record(
            &format!("k{key}_v{}", key + 1),
            &[required(key, "key", "int"), required(key + 1, "value", of)],
        );
        optional(id, name, json!({"type": "array", "logicalType": "map", "items": entry}))
    };
    let partition = Vec::from_iter(layout.partition_fields.iter().map(partition_schema));
    let file = [
        required(134, "content", "int"),
        required(100, "file_path", "string"),
        required(101, "file_format", "string"),
        required(102, "partition", record("r102", &partition)),
        required(103, "record_count", "long"),
        required(104, "file_size_in_bytes", "long"),
        map(109, "value_counts", 119, "long"),
        map(110, "null_value_counts", 121, "long"),
        map(137, "nan_value_counts", 138, "long"),
        map(125, "lower_bounds", 126, "bytes"),
        map(128, "upper_bounds", 129, "bytes"),
        optional(132, "split_offsets", json!({"type": "array", "items": "long", "element-id": 133})),
    ];
    let entry = [
        required(0, "status", "int"),
        optional(1, "snapshot_id", "long"),
        optional(3, "sequence_number", "long"),
        optional(4, "file_sequence_number", "long"),
        required(2, "data_file", record("r2", &file)),
    ];
    record("manifest_entry", &entry)
}

fn partition_schema(PartitionField { id, name, result, .. }: &PartitionField) -> Json {
    let of = match *result {
        Scalar::Boolean => json!("boolean"),
        Scalar::Int => json!("int"),
        Scalar::Long => json!("long"),
        Scalar::String => json!("string"),
        Scalar::Binary => json!("bytes"),
        Scalar::Date => json!({"type": "int", "logicalType": "date"}),
        Scalar::Time => json!({"type": "long", "logicalType": "time-micros"}),
        Scalar::Timestamp | Scalar::LocalTimestamp => {
            json!({"type": "long", "logicalType": "timestamp-micros", "adjust-to-utc": *result == Scalar::Timestamp})
        }
        Scalar::Decimal { precision, scale } => json!({
            "type": "fixed", "name": format!("d{id}"), "size": decimal_bytes(precision),
            "logicalType": "decimal", "precision": precision, "scale": scale,
        }),
        Scalar::Float | Scalar::Double => unreachable!("invariant: no transform has this result"),
    };
    // Avro allows fewer names than Iceberg, and readers go by the id.
    let is_plain = name.starts_with(|it: char| it.is_ascii_alphabetic())
        && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
    optional(*id, &if is_plain { name.clone() } else { format!("_{id}") }, of)
}
