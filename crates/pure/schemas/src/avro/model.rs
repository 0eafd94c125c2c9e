//! The types of a schema and of its imports, in one arena. A named type is stored once, so types can form cycles.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Index;
use std::sync::Arc;

use serde_json::Value;

use super::decimal::Decimal;

/// All types of a schema.
#[derive(Debug, Default)]
pub struct Types {
    pub nodes: Vec<Type>,
    pub root: TypeId,
    /// Whether a name is used before its definition ends. Otherwise the types form no cycle.
    pub may_recurse: bool,
    /// The most memory that printing needs besides its output.
    pub printing_bytes: usize,
    /// The numbers of the schema's own text that defaults and properties hold rounded.
    pub rounded: BTreeSet<String>,
    /// The first name in the schema's own text that is not ASCII.
    pub non_ascii_name: Option<String>,
}

/// An index into [`Types::nodes`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeId(pub usize);

impl Index<TypeId> for Types {
    type Output = Type;

    #[inline]
    fn index(&self, id: TypeId) -> &Type {
        &self.nodes[id.0]
    }
}

/// One type.
#[derive(Debug)]
pub struct Type {
    pub kind: Kind,
    /// Present exactly for records, enums and fixed types.
    pub named: Option<Box<Named>>,
    /// The attributes that the specification does not reserve, which include the logical type.
    pub properties: Properties,
}

impl Type {
    /// Returns the name that identifies this type in a union: its full name, or else that of its kind.
    pub fn label(&self) -> &str {
        self.named.as_ref().map_or(self.kind.name(), |named| named.name.full())
    }

    /// Returns the label without a namespace.
    pub fn short_label(&self) -> &str {
        self.named.as_ref().map_or(self.kind.name(), |named| named.name.short())
    }

    /// Returns a phrase for messages, such as `int` or `record shop.Order`.
    pub fn describe(&self) -> String {
        match &self.named {
            Some(named) => format!("{} {:.200}", self.kind.name(), named.name.full()),
            None => self.kind.name().to_owned(),
        }
    }
}

/// The structure of a type.
#[derive(Debug)]
pub enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes(Option<Decimal>),
    String,
    Array(TypeId),
    Map(TypeId),
    /// No branch is a union.
    Union(Box<[TypeId]>),
    Record(Box<Record>),
    Enum(Box<Enum>),
    Fixed(usize, Option<Decimal>),
}

impl Kind {
    /// Returns the primitive type of this name.
    pub fn primitive(name: &str) -> Option<Self> {
        Some(match name {
            "null" => Self::Null,
            "boolean" => Self::Boolean,
            "int" => Self::Int,
            "long" => Self::Long,
            "float" => Self::Float,
            "double" => Self::Double,
            "bytes" => Self::Bytes(None),
            "string" => Self::String,
            _ => return None,
        })
    }

    pub fn name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes(_) => "bytes",
            Self::String => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(_) => "record",
            Self::Enum(_) => "enum",
            Self::Fixed(..) => "fixed",
        }
    }
}

/// The attributes that records, enums and fixed types share.
#[derive(Debug)]
pub struct Named {
    pub name: Name,
    pub doc: Option<String>,
    /// Each is a short name in the type's own namespace, `.name` without a namespace, or else a full name.
    pub aliases: Names,
    /// Whether a referenced schema defines the type.
    pub is_imported: bool,
}

/// The full name of a type.
#[derive(Clone, Debug)]
pub struct Name {
    pub full: Arc<str>,
    /// The index after the last dot, or 0.
    short_start: usize,
}

impl Name {
    /// Qualifies `name` with `space`, unless it has a namespace of its own. The empty namespace is none.
    pub fn new(name: &str, space: &str) -> Self {
        let (space, short) = name.rsplit_once('.').unwrap_or((space, name));
        let full = if space.is_empty() { short.to_owned() } else { [space, ".", short].concat() };
        Self { short_start: full.len() - short.len(), full: full.into() }
    }

    pub fn full(&self) -> &str {
        &self.full
    }

    pub fn short(&self) -> &str {
        &self.full[self.short_start..]
    }

    pub fn space(&self) -> &str {
        &self.full[..self.short_start.saturating_sub(1)]
    }
}

/// Distinct names in the order of their definition.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Names {
    list: Vec<String>,
    positions: BTreeMap<String, usize>,
}

impl Names {
    /// Appends a name. Returns false, and changes nothing, if it is present.
    pub fn insert(&mut self, name: &str) -> bool {
        let is_new = !self.positions.contains_key(name);
        if is_new {
            self.positions.insert(name.to_owned(), self.list.len());
            self.list.push(name.to_owned());
        }
        is_new
    }

    pub fn position(&self, name: &str) -> Option<usize> {
        self.positions.get(name).copied()
    }

    pub fn list(&self) -> &[String] {
        &self.list
    }
}

/// The fields of a record.
#[derive(Debug, Default)]
pub struct Record {
    /// Whether its type is `error`, which differs from `record` only in name.
    pub is_error: bool,
    pub fields: Vec<Field>,
    /// The index of each field by its name.
    pub positions: BTreeMap<String, usize>,
}

/// A field of a record.
#[derive(Debug)]
pub struct Field {
    pub name: String,
    pub id: TypeId,
    pub doc: Option<String>,
    pub default: Option<Value>,
    /// `descending` or `ignore`. `None` is `ascending`.
    pub order: Option<&'static str>,
    pub aliases: Names,
    pub properties: Properties,
}

/// The symbols of an enum.
#[derive(Debug, PartialEq, Eq)]
pub struct Enum {
    pub symbols: Names,
    /// In a stored schema, this need not be a symbol.
    pub default: Option<String>,
}

/// Attributes in the order of the text. Their order does not affect equality.
#[derive(Debug, Default)]
pub struct Properties(pub Vec<(String, Value)>);

impl Properties {
    pub fn sorted(&self) -> BTreeMap<&str, &Value> {
        self.0.iter().map(|(key, value)| (key.as_str(), value)).collect()
    }
}

impl PartialEq for Properties {
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len() && self.sorted() == other.sorted()
    }
}

impl Types {
    /// Returns the full names of all named types.
    pub fn full_names(&self) -> BTreeSet<&str> {
        self.nodes.iter().filter_map(|node| Some(node.named.as_ref()?.name.full())).collect()
    }
}
