//! The schema of a table and its JSON. Attributes and types that other tools have added are kept.

use std::collections::BTreeMap;

use ottla_schemas::shape::{Kind, Scalar};
use serde_json::{Value, json};

use crate::error::{Result, as_id, member};

/// The columns of every table, and whether each is required.
pub(crate) const KAFKA_COLUMNS: [(&str, Kind, bool); 8] = [
    ("kafka_partition", Kind::Scalar(Scalar::Int), true),
    ("kafka_offset", Kind::Scalar(Scalar::Long), true),
    ("kafka_timestamp", Kind::Scalar(Scalar::Timestamp), true),
    ("kafka_key", Kind::Scalar(Scalar::Binary), false),
    ("kafka_headers", Kind::List, true),
    ("kafka_schema", Kind::Scalar(Scalar::String), false),
    ("kafka_error", Kind::Scalar(Scalar::String), false),
    ("kafka_value", Kind::Scalar(Scalar::Binary), false),
];

const TYPE_NAMES: [(&str, Kind); 14] = [
    ("boolean", Kind::Scalar(Scalar::Boolean)),
    ("int", Kind::Scalar(Scalar::Int)),
    ("long", Kind::Scalar(Scalar::Long)),
    ("float", Kind::Scalar(Scalar::Float)),
    ("double", Kind::Scalar(Scalar::Double)),
    ("date", Kind::Scalar(Scalar::Date)),
    ("time", Kind::Scalar(Scalar::Time)),
    ("timestamp", Kind::Scalar(Scalar::LocalTimestamp)),
    ("timestamptz", Kind::Scalar(Scalar::Timestamp)),
    ("string", Kind::Scalar(Scalar::String)),
    ("binary", Kind::Scalar(Scalar::Binary)),
    ("struct", Kind::Struct),
    ("list", Kind::List),
    ("map", Kind::Map),
];

/// One version of a table's columns. The default has the columns of every table.
#[derive(Clone, Debug, PartialEq)]
pub struct TableSchema {
    pub(crate) fields: Vec<Field>,
    /// The highest id that the table has ever used.
    pub(crate) last_column_id: i64,
    /// The names of the partition fields, which no new column may have.
    pub(crate) reserved_names: Vec<String>,
    /// For each string column that has been used, whether it has JSON instead of plain text.
    pub(crate) is_json: BTreeMap<i64, bool>,
    /// The other members of its JSON.
    attributes: Value,
}

/// A field of a struct, the element of a list, or the key or the value of a map.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Field {
    pub id: i64,
    pub name: String,
    pub is_required: bool,
    /// The field's type. `Err` holds the JSON of a type that no record is mapped to, such as `uuid`.
    pub kind: Result<Kind, Value>,
    pub children: Vec<Field>,
    /// The other members of its JSON, such as `doc`.
    pub attributes: Value,
}

impl Default for TableSchema {
    fn default() -> Self {
        let field = |(id, (name, kind, is_required))| Field { is_required, ..Field::new(id, name, kind) };
        let mut fields = Vec::from_iter((1..).zip(KAFKA_COLUMNS).map(field));
        let children = vec![
            field((10, ("key", Kind::Scalar(Scalar::String), true))),
            field((11, ("value", Kind::Scalar(Scalar::Binary), false))),
        ];
        fields[4].children.push(Field { children, ..field((9, ("element", Kind::Struct, true))) });
        Self {
            fields,
            last_column_id: 11,
            reserved_names: Vec::new(),
            is_json: BTreeMap::new(),
            attributes: json!({"type": "struct"}),
        }
    }
}

impl TableSchema {
    pub(crate) fn parse(json: &Value, last_column_id: i64, reserved_names: Vec<String>) -> Result<Self> {
        let attributes = without(json, &["fields", "schema-id"]);
        Ok(Self {
            fields: parse_fields(json)?,
            last_column_id,
            reserved_names,
            is_json: BTreeMap::new(),
            attributes,
        })
    }

    /// Returns the number of columns with a time of day.
    pub fn time_columns(&self) -> usize {
        fn count(fields: &[Field]) -> usize {
            fields
                .iter()
                .map(|it| usize::from(it.kind == Ok(Kind::Scalar(Scalar::Time))) + count(&it.children))
                .sum()
        }
        count(&self.fields)
    }

    /// Returns the JSON of the schema with this id.
    pub fn to_json(&self, id: i64) -> Value {
        let mut json = self.attributes.clone();
        json["schema-id"] = id.into();
        json["fields"] = self.fields.iter().map(Field::to_json).collect();
        json
    }
}

impl Field {
    pub fn new(id: i64, name: &str, kind: Kind) -> Self {
        Self {
            id,
            name: name.into(),
            is_required: false,
            kind: Ok(kind),
            children: Vec::new(),
            attributes: json!({}),
        }
    }

    fn parse(id: i64, name: &str, is_required: bool, of: &Value) -> Result<Self> {
        let kind = of.as_str().or(of["type"].as_str()).and_then(kind_named).ok_or_else(|| of.clone());
        let child = |name: &str| {
            let is_required = name == "key" || of[format!("{name}-required")] == true;
            Self::parse(member(of, &format!("{name}-id"), as_id)?, name, is_required, &of[name])
        };
        let children = match kind {
            Ok(Kind::Struct) => parse_fields(of)?,
            Ok(Kind::List) => vec![child("element")?],
            Ok(Kind::Map) => vec![child("key")?, child("value")?],
            _ => Vec::new(),
        };
        Ok(Self { id, name: name.into(), is_required, kind, children, attributes: json!({}) })
    }

    fn to_json(&self) -> Value {
        let mut json = self.attributes.clone();
        json["id"] = self.id.into();
        json["name"] = self.name.as_str().into();
        json["required"] = self.is_required.into();
        json["type"] = self.type_json();
        json
    }

    fn type_json(&self) -> Value {
        let kind = match &self.kind {
            Err(other) => return other.clone(),
            Ok(kind @ Kind::Scalar(_)) => return type_name(*kind).into(),
            Ok(kind) => *kind,
        };
        let mut json = json!({"type": type_name(kind)});
        if kind == Kind::Struct {
            json["fields"] = self.children.iter().map(Self::to_json).collect();
            return json;
        }
        for child in &self.children {
            json[format!("{}-id", child.name)] = child.id.into();
            json[&child.name] = child.type_json();
            if child.name != "key" {
                json[format!("{}-required", child.name)] = child.is_required.into();
            }
        }
        json
    }
}

fn parse_fields(of: &Value) -> Result<Vec<Field>> {
    let field = |json: &Value| {
        let (id, name) = (member(json, "id", as_id)?, member(json, "name", Value::as_str)?);
        let attributes = without(json, &["id", "name", "required", "type"]);
        Ok(Field { attributes, ..Field::parse(id, name, json["required"] == true, &json["type"])? })
    };
    member(of, "fields", Value::as_array)?.iter().map(field).collect()
}

fn without(object: &Value, names: &[&str]) -> Value {
    let kept = object.as_object().into_iter().flatten().filter(|it| !names.contains(&it.0.as_str()));
    Value::Object(kept.map(|(name, value)| (name.clone(), value.clone())).collect())
}

fn kind_named(name: &str) -> Option<Kind> {
    let Some(digits) = name.strip_prefix("decimal(") else {
        return TYPE_NAMES.iter().find(|it| it.0 == name).map(|it| it.1);
    };
    let (precision, scale) = digits.strip_suffix(')')?.split_once(',')?;
    let (precision, scale) = (precision.trim().parse().ok()?, scale.trim().parse().ok()?);
    ((1..=38).contains(&precision) && scale <= precision)
        .then_some(Kind::Scalar(Scalar::Decimal { precision, scale }))
}

/// Returns Iceberg's name of a type.
pub(crate) fn type_name(kind: Kind) -> String {
    match kind {
        Kind::Scalar(Scalar::Decimal { precision, scale }) => format!("decimal({precision}, {scale})"),
        _ => TYPE_NAMES.iter().filter(|it| it.1 == kind).map(|it| it.0).collect(),
    }
}
