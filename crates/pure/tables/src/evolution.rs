//! The columns that a value's schema needs. They are matched by name without regard to case, added and widened, and
//! never dropped.

use std::collections::{BTreeMap, BTreeSet};

use ottla_schemas::limits::SHAPE_SCALARS_MAX;
use ottla_schemas::shape::{Kind, Scalar, Shape};

use crate::error::{Error, Result};
use crate::schema::{Field, TableSchema, type_name};

/// The columns that Iceberg itself adds to a query. Spark cannot read a table that has one of them.
const METADATA_COLUMNS: [&str; 7] =
    ["_file", "_pos", "_deleted", "_spec_id", "_partition", "_row_id", "_last_updated_sequence_number"];

/// A type of a value, and the name of its column.
pub(crate) type Named<'a> = (String, &'a Shape);

/// Returns the top-level columns of a value: the fields of a record, or else the value itself.
pub(crate) fn top_level(root: &Shape) -> Vec<Named<'_>> {
    let mut columns = if root.name.is_empty() { children(root) } else { vec![(root.name.clone(), root)] };
    let is_reserved = |name: &str| name.starts_with("kafka_") || METADATA_COLUMNS.contains(&name);
    for (name, _) in columns.iter_mut().filter(|it| is_reserved(&it.0.to_lowercase())) {
        name.insert_str(0, "value_");
    }
    columns
}

pub(crate) fn children(shape: &Shape) -> Vec<Named<'_>> {
    shape.children.iter().map(|it| (it.name.clone(), it)).collect()
}

/// Returns whether a column can hold all values of a type.
pub(crate) fn holds(column: Kind, value: Kind) -> bool {
    use Scalar::{Decimal, Double, Float, Int, Long};
    let (Kind::Scalar(column), Kind::Scalar(value)) = (column, value) else { return column == value };
    match (column, value) {
        (Long, Int) | (Double, Float) => true,
        (Decimal { precision, scale }, Decimal { precision: digits, scale: places }) => {
            precision >= digits && scale == places
        }
        _ => column == value,
    }
}

impl TableSchema {
    /// Returns the schema that holds values of this shape too, or `None` if this one does.
    ///
    /// # Errors
    /// Fails if that needs another change than adding or widening columns, or too many columns.
    pub fn evolved(&self, shape: &Shape) -> Result<Option<Self>> {
        let mut next = self.clone();
        merge(&mut next.fields, Kind::Struct, top_level(shape), "", &mut next.last_column_id)?;
        if next == *self {
            return Ok(None);
        }
        let is_reserved =
            |it: &&Field| self.reserved_names.iter().any(|name| name.eq_ignore_ascii_case(&it.name));
        if let Some(field) = next.fields[self.fields.len()..].iter().find(is_reserved) {
            return Err(Error(format!(
                "the field {} has the name of a current or former partition field; rename the field, or copy the topic to \
                 a new table",
                field.name
            )));
        }
        if count_columns(&next.fields, "", &mut BTreeSet::new())? > SHAPE_SCALARS_MAX {
            return Err(Error(format!("the table would have more than {SHAPE_SCALARS_MAX} columns")));
        }
        Ok(Some(next))
    }
}

fn merge(
    fields: &mut Vec<Field>,
    parent: Kind,
    wanted: Vec<Named<'_>>,
    path: &str,
    last_id: &mut i64,
) -> Result<()> {
    let positions: BTreeMap<_, _> = fields.iter().map(|it| it.name.to_lowercase()).zip(0..).collect();
    let mut used = BTreeSet::new();
    for (name, shape) in wanted {
        let (lower, is_key) = (name.to_lowercase(), parent == Kind::Map && name == "key");
        let position = positions.get(&lower).copied().unwrap_or_else(|| {
            *last_id += 1;
            fields.push(Field { is_required: is_key, ..Field::new(*last_id, &name, shape.kind) });
            fields.len() - 1
        });
        if !used.insert(lower) {
            return Err(ambiguous(&format!("{path}{name}")));
        }
        let field = &mut fields[position];
        match &field.kind {
            Ok(kind) if holds(*kind, shape.kind) => {}
            // Iceberg allows no change of a map's key.
            Ok(kind) if holds(shape.kind, *kind) && !is_key => field.kind = Ok(shape.kind),
            other => {
                let has = other.as_ref().map_or_else(ToString::to_string, |it| type_name(*it));
                return Err(Error(format!(
                    "the column {path}{} has the type {has}, and cannot be changed to {}; if you rename it in the \
                     table, later records get a new column",
                    field.name,
                    type_name(shape.kind)
                )));
            }
        }
        merge(&mut field.children, shape.kind, children(shape), &format!("{path}{name}."), last_id)?;
    }
    Ok(())
}

/// Counts the scalars. Fails for a field `a.b` beside a struct `a` with a field `b`: Iceberg's Java library cannot load
/// such a table.
fn count_columns(fields: &[Field], path: &str, seen: &mut BTreeSet<String>) -> Result<usize> {
    fields.iter().try_fold(0, |count, field| {
        let path = format!("{path}{}", field.name);
        if !seen.insert(path.to_lowercase()) {
            return Err(ambiguous(&path));
        }
        Ok(count + count_columns(&field.children, &(path + "."), seen)?.max(1))
    })
}

fn ambiguous(path: &str) -> Error {
    Error(format!("two fields would be the column {path}; names are compared without regard to case"))
}
