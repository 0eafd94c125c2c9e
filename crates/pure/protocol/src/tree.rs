//! [`Tree`]: any message as plain data, for printing and for tests.

use std::fmt::{self, Write as _};

use bytes::Bytes;
use ottla_model::Uuid;

use crate::Str;
use crate::schema::StructSchema;

/// Converts a value to a dynamically typed form.
pub trait Inspect {
    fn to_tree(&self, version: i16) -> Tree;
}

/// A dynamically typed value. A struct omits the fields that its version lacks.
#[derive(Clone, Debug, PartialEq)]
pub enum Tree {
    Null,
    Bool(bool),
    Int(i64),
    Float(f64),
    Uuid(Uuid),
    String(Str),
    Bytes(Bytes),
    Array(Vec<Tree>),
    /// Kafka's field names with their values, in the order of the struct.
    Struct(Vec<(&'static str, Tree)>),
}

impl Tree {
    /// Returns the fields of a struct, and no fields for any other value.
    pub fn fields(&self) -> &[(&'static str, Tree)] {
        match self {
            Self::Struct(fields) => fields,
            _ => &[],
        }
    }

    /// Returns the field of a struct with Kafka's name `name`.
    pub fn field(&self, name: &str) -> Option<&Tree> {
        self.fields().iter().find(|(field, _)| *field == name).map(|(_, value)| value)
    }
}

macro_rules! from_integers {
    ($($type:ty)*) => {$(
        impl From<$type> for Tree {
            fn from(value: $type) -> Self {
                Self::Int(value.into())
            }
        }
    )*};
}

from_integers!(i8 i16 u16 i32 u32 i64);

impl From<f64> for Tree {
    fn from(value: f64) -> Self {
        Self::Float(value)
    }
}

/// Builds the tree of a struct, where `field(i)` returns the tree of field number `i`.
pub fn of_struct(schema: &'static StructSchema, version: i16, field: impl Fn(usize) -> Tree) -> Tree {
    let present = schema.fields.iter().enumerate().filter(|(_, field)| field.versions.contains(version));
    Tree::Struct(present.map(|(index, schema)| (schema.name, field(index))).collect())
}

/// Builds the tree of a struct from all of its fields. Called by derived code, and compiled once for all structs.
#[doc(hidden)]
#[inline(never)]
pub fn of_fields(schema: &'static StructSchema, version: i16, fields: &[&dyn Inspect]) -> Tree {
    of_struct(schema, version, |index| fields[index].to_tree(version))
}

/// Builds the tree of an array, where `element(i)` returns the tree of element number `i`.
#[inline(never)]
pub(crate) fn of_array(len: usize, element: &dyn Fn(usize) -> Tree) -> Tree {
    Tree::Array((0..len).map(element).collect())
}

/// Formats the tree as JSON on one line. Bytes become a string `hex:…`, and ids use Kafka's text form.
impl fmt::Display for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Int(value) => write!(f, "{value}"),
            Self::Float(value) if value.is_finite() => write!(f, "{value:?}"),
            Self::Float(value) => write!(f, "\"{value}\""),
            Self::Uuid(id) => write!(f, "\"{id}\""),
            Self::String(text) => write_text(f, text),
            Self::Bytes(bytes) => {
                f.write_str("\"hex:")?;
                bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
                f.write_char('"')
            }
            Self::Array(elements) => {
                f.write_char('[')?;
                for (index, element) in elements.iter().enumerate() {
                    f.write_str(if index == 0 { "" } else { "," })?;
                    write!(f, "{element}")?;
                }
                f.write_char(']')
            }
            Self::Struct(fields) => {
                f.write_char('{')?;
                for (index, (name, value)) in fields.iter().enumerate() {
                    f.write_str(if index == 0 { "" } else { "," })?;
                    write!(f, "\"{name}\":{value}")?;
                }
                f.write_char('}')
            }
        }
    }
}

fn write_text(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    f.write_char('"')?;
    for letter in text.chars() {
        match letter {
            '"' | '\\' => write!(f, "\\{letter}")?,
            control if control < ' ' => write!(f, "\\u{:04x}", u32::from(control))?,
            letter => f.write_char(letter)?,
        }
    }
    f.write_char('"')
}
