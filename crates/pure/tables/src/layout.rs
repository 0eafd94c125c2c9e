//! The columns and the partition fields of the data files that are written for one version of a table.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_schemas::shape::{Kind, Scalar};
use serde_json::Value;

use crate::error::{Error, Result, as_id, items};
use crate::evolution::holds;
use crate::metadata::TableMetadata;
use crate::partition::{Partitioning, Transform};
use crate::schema::{Field, KAFKA_COLUMNS, TableSchema};
use crate::settings::{self, Metrics};

/// The form of a table's data files.
#[derive(Debug, PartialEq)]
pub struct Layout {
    /// The top-level columns, without those of types that no record is mapped to.
    pub columns: Vec<Column>,
    /// The scalar columns at all levels, in the order of a file.
    pub leaves: Vec<Column>,
    /// The table's schema.
    pub schema: TableSchema,
    pub(crate) schema_id: i64,
    pub(crate) spec: Value,
    /// The table's settings that the files do not follow.
    pub ignored: Vec<String>,
    pub(crate) partition_fields: Vec<PartitionField>,
    /// The positions of the [`KAFKA_COLUMNS`].
    pub(crate) kafka: [u16; KAFKA_COLUMNS.len()],
}

/// A column with its place in a Parquet file.
#[derive(Clone, Debug, PartialEq)]
pub struct Column {
    /// The field id.
    pub id: i32,
    /// The name.
    pub name: String,
    /// The type.
    pub kind: Kind,
    /// Whether it is never null.
    pub is_required: bool,
    /// The columns inside it.
    pub children: Vec<Column>,
    /// The definition level of a value that is not null.
    pub definition: i16,
    /// The number of lists and maps around it.
    pub repetition: i16,
    /// The statistics that manifests may store for the column.
    pub metrics: Metrics,
    /// Its part of [`Layout::leaves`].
    pub(crate) leaves: Range<usize>,
}

#[derive(Debug, PartialEq)]
pub(crate) struct PartitionField {
    pub id: i64,
    pub name: String,
    /// The position of a top-level column.
    pub source: usize,
    pub transform: Transform,
    pub result: Scalar,
}

impl Layout {
    /// Returns the layout for a table's current schema. If its default partition spec has a nested or a floating-point
    /// column, the newest spec without one is used, which Iceberg allows.
    ///
    /// # Errors
    /// Fails if another tool has changed the table so that it cannot hold every record.
    pub fn of(table: &TableMetadata) -> Result<Self> {
        let (schema, mut leaves, mut kafka) = (table.schema()?, Vec::new(), [0; KAFKA_COLUMNS.len()]);
        let columns = columns(&schema.fields, (&table.json["properties"], ""), 0, 0, &mut leaves);
        if leaves.len() > usize::from(u16::MAX) {
            return Err(Error(format!("the table has more than {} columns", u16::MAX)));
        }
        for (position, wanted) in kafka.iter_mut().zip(&TableSchema::default().fields) {
            let found = columns.iter().position(|it| is_like(it, wanted)).ok_or_else(|| {
                Error(format!(
                    "the table's column {} is missing or has been changed; restore it",
                    wanted.name
                ))
            })?;
            *position = found as u16;
        }
        let is_ours = |id| kafka.iter().any(|it| i64::from(columns[usize::from(*it)].id) == id);
        if let Some(name) = schema.fields.iter().filter(|it| !is_ours(it.id)).find_map(required) {
            return Err(Error(format!("the table's column {name} is required; make it optional")));
        }
        let bind = |spec: &Value| {
            spec["fields"].as_array()?.iter().map(|it| partition_field(it, &columns)).collect()
        };
        let specs = items(&table.json["partition-specs"]).iter().filter(|it| as_id(&it["spec-id"]).is_some());
        let (spec, partition_fields) = specs
            .filter_map(|spec| Option::zip(Some(spec.clone()), bind(spec)))
            .max_by_key(|(spec, _)| spec["spec-id"] == table.json["default-spec-id"])
            .ok_or_else(|| {
                Error("every partition spec of the table has a nested or a floating-point column".into())
            })?;
        let mut ignored = settings::ignored(&table.json);
        if spec["spec-id"] != table.json["default-spec-id"] {
            ignored.push(format!("the partition spec {}", table.json["default-spec-id"]));
        }
        Ok(Self {
            columns,
            leaves,
            schema,
            schema_id: table.schema_id,
            spec,
            ignored,
            partition_fields,
            kafka,
        })
    }

    /// Returns whether rows that were encoded for this layout are still valid in a later one. That needs the same
    /// partition spec, and every column must keep its name and its metrics mode, and a type that holds its values.
    pub fn is_extended_by(&self, later: &Self) -> bool {
        fn are_kept(own: &[Column], later: &[Column]) -> bool {
            let by_id = BTreeMap::from_iter(later.iter().map(|it| (it.id, it)));
            own.iter().all(|own| {
                by_id.get(&own.id).is_some_and(|it| {
                    (&it.name, it.metrics) == (&own.name, own.metrics)
                        && holds(it.kind, own.kind)
                        && are_kept(&own.children, &it.children)
                })
            })
        }
        self.spec == later.spec && are_kept(&self.columns, &later.columns)
    }

    /// Returns the field ids of `kafka_partition` and `kafka_offset`.
    pub fn position_ids(&self) -> [i32; 2] {
        [0, 1].map(|it| self.columns[usize::from(self.kafka[it])].id)
    }

    /// Returns the field ids of `kafka_timestamp`, `kafka_key` and `kafka_value`.
    pub fn record_ids(&self) -> [i32; 3] {
        [2, 3, 7].map(|it| self.columns[usize::from(self.kafka[it])].id)
    }

    /// Returns whether the table has other columns than those of every table.
    pub fn has_value_columns(&self) -> bool {
        self.columns.len() > self.kafka.len()
    }

    /// Returns whether the files are partitioned like this.
    pub fn is_partitioned_by(&self, partitioning: &Partitioning) -> bool {
        let own = self
            .partition_fields
            .iter()
            .map(|it| (it.transform, self.columns[it.source].name.to_lowercase()));
        own.eq(partitioning.0.iter().map(|it| (it.0, it.1.to_lowercase())))
    }

    pub(crate) fn spec_id(&self) -> i64 {
        self.spec["spec-id"].as_i64().unwrap_or_default()
    }
}

fn is_like(column: &Column, wanted: &Field) -> bool {
    column.name.eq_ignore_ascii_case(&wanted.name)
        && Ok(column.kind) == wanted.kind
        && (wanted.is_required || !column.is_required)
        && column.children.len() == wanted.children.len()
        && column.children.iter().zip(&wanted.children).all(|(column, wanted)| is_like(column, wanted))
}

/// Returns the name of a required field that is not the key of a map.
fn required(field: &Field) -> Option<String> {
    let mut children = field.children.iter().skip(usize::from(field.kind == Ok(Kind::Map)));
    match field.is_required {
        true => Some(field.name.clone()),
        false => children.find_map(required).map(|name| format!("{}.{name}", field.name)),
    }
}

fn is_writable(field: &Field) -> bool {
    match field.kind {
        Ok(Kind::Struct) => field.children.iter().any(is_writable),
        Ok(_) => field.children.iter().all(is_writable),
        Err(_) => false,
    }
}

fn columns(
    fields: &[Field],
    (properties, path): (&Value, &str),
    definition: i16,
    repetition: i16,
    leaves: &mut Vec<Column>,
) -> Vec<Column> {
    let column = |field: &Field| {
        let (kind, first) = (*field.kind.as_ref().ok().filter(|_| is_writable(field))?, leaves.len());
        let definition = definition + i16::from(!field.is_required);
        let repeats = i16::from(matches!(kind, Kind::List | Kind::Map));
        let column = Column {
            id: field.id as i32,
            name: field.name.clone(),
            kind,
            is_required: field.is_required,
            children: columns(
                &field.children,
                (properties, &format!("{path}{}.", field.name)),
                definition + repeats,
                repetition + repeats,
                leaves,
            ),
            definition,
            repetition,
            metrics: Metrics::of(properties, &format!("{path}{}", field.name)),
            leaves: first..leaves.len().max(first + 1),
        };
        if column.children.is_empty() {
            leaves.push(column.clone());
        }
        Some(column)
    };
    fields.iter().filter_map(column).collect()
}

fn partition_field(json: &Value, columns: &[Column]) -> Option<PartitionField> {
    let source = columns.iter().position(|it| json["source-id"] == it.id)?;
    let transform = Transform::stored(json["transform"].as_str()?)?;
    let (id, name) = (as_id(&json["field-id"])?, json["name"].as_str()?.to_owned());
    Some(PartitionField { id, name, source, transform, result: transform.result(columns[source].kind)? })
}
