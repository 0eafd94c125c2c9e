//! The columns that a value's schema needs. They are matched by name without regard to case, added and widened, and
//! never dropped. A field that does not fit the column of its name gets a further one, such as `amount__double`.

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
    /// Fails if two fields would share a column, or if there would be too many columns.
    pub fn evolved(&self, shape: &Shape) -> Result<Option<Self>> {
        let (next, _) = self.merged(shape)?;
        if next == *self {
            return Ok(None);
        }
        if count_columns(&next.fields, "", &mut BTreeSet::new())? > SHAPE_SCALARS_MAX {
            return Err(Error(format!("the table would have more than {SHAPE_SCALARS_MAX} columns")));
        }
        Ok(Some(next))
    }

    /// Returns the schema that holds a shape, and the id of the column for each [`Shape::index`].
    pub(crate) fn merged(&self, shape: &Shape) -> Result<(Self, Vec<i64>)> {
        let (mut next, mut ids) = (self.clone(), vec![0; shape.index + 1]);
        let mut fields = std::mem::take(&mut next.fields);
        next.merge_fields(&mut fields, top_level(shape), "", &mut ids)?;
        next.fields = fields;
        Ok((next, ids))
    }

    fn merge_fields(
        &mut self,
        fields: &mut Vec<Field>,
        wanted: Vec<Named<'_>>,
        path: &str,
        ids: &mut [i64],
    ) -> Result<()> {
        let positions: BTreeMap<_, _> = fields.iter().map(|it| it.name.to_lowercase()).zip(0..).collect();
        let mut taken = BTreeSet::new();
        if let Some((name, _)) = wanted.iter().find(|it| !taken.insert(it.0.to_lowercase())) {
            return Err(ambiguous(&format!("{path}{name}")));
        }
        for (name, shape) in wanted {
            let is_reserved = |name: &str| {
                path.is_empty() && self.reserved_names.iter().any(|it| it.eq_ignore_ascii_case(name))
            };
            let is_usable = |name: &str| match positions.get(&name.to_lowercase()) {
                Some(position) => self.suits(&fields[*position], shape, false),
                None => !is_reserved(name),
            };
            let (mut chosen, mut number) = (name.clone(), 0);
            while !is_usable(&chosen) || (number > 0 && !taken.insert(chosen.to_lowercase())) {
                number += 1;
                let suffix = if number == 1 { String::new() } else { format!("_{number}") };
                chosen = format!("{name}__{}{suffix}", label(shape));
            }
            let position = positions.get(&chosen.to_lowercase()).copied().unwrap_or_else(|| {
                fields.push(self.new_field(&chosen, shape));
                fields.len() - 1
            });
            self.merge(&mut fields[position], shape, &format!("{path}{chosen}."), ids)?;
        }
        Ok(())
    }

    fn new_field(&mut self, name: &str, shape: &Shape) -> Field {
        self.last_column_id += 1;
        Field::new(self.last_column_id, name, shape.kind)
    }

    /// Returns whether a column can hold a shape, after widening if necessary. A struct column can hold any struct,
    /// because fields can be added to it.
    fn suits(&self, field: &Field, shape: &Shape, is_key: bool) -> bool {
        let Ok(kind) = field.kind else { return false };
        let mut parts = field.children.iter().zip(&shape.children).filter(|_| kind != Kind::Struct);
        // Iceberg allows no change of a map's key.
        (holds(kind, shape.kind) || (holds(shape.kind, kind) && !is_key))
            && self.is_json.get(&field.id).is_none_or(|it| *it == shape.is_json())
            && parts.all(|(field, shape)| self.suits(field, shape, field.name == "key"))
    }

    /// Extends a column that [suits](Self::suits) the shape.
    fn merge(&mut self, field: &mut Field, shape: &Shape, path: &str, ids: &mut [i64]) -> Result<()> {
        ids[shape.index] = field.id;
        if field.kind.as_ref().is_ok_and(|it| !holds(*it, shape.kind)) {
            field.kind = Ok(shape.kind);
        }
        match shape.kind {
            Kind::Struct => return self.merge_fields(&mut field.children, children(shape), path, ids),
            Kind::Scalar(Scalar::String) => drop(self.is_json.insert(field.id, shape.is_json())),
            _ => {}
        }
        for (position, part) in shape.children.iter().enumerate() {
            if position == field.children.len() {
                field
                    .children
                    .push(Field { is_required: part.name == "key", ..self.new_field(&part.name, part) });
            }
            self.merge(&mut field.children[position], part, &format!("{path}{}.", part.name), ids)?;
        }
        Ok(())
    }
}

/// Returns the suffix of the extra column for a field that does not fit the column of its name, such as `double` in
/// `amount__double`.
fn label(shape: &Shape) -> String {
    match shape.kind {
        Kind::Scalar(Scalar::Decimal { .. }) => "decimal".to_owned(),
        _ if shape.is_json() => "json".to_owned(),
        kind => type_name(kind),
    }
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
