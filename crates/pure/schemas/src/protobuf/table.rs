//! The messages and enums of a schema and its imports, with every name resolved.
//!
//! The table is consistent even if a stored schema is not. Of two declarations with one name or number, it has
//! the first.

use std::collections::BTreeMap;

use super::ast::{Label, Scalar, scalar_name};
use super::wire;

/// An index into [`Types::messages`].
pub type MessageId = usize;
/// An index into [`Types::scopes`].
pub type ScopeId = usize;

/// The scope around all packages.
pub const GLOBAL_SCOPE: ScopeId = 0;

#[derive(Debug, Default)]
pub struct Types {
    /// The package of the schema's own file.
    pub package: String,
    /// The top-level messages of that file.
    pub top_level: Vec<MessageId>,
    pub messages: Vec<MessageType>,
    pub enums: Vec<EnumType>,
    pub scopes: Vec<Scope>,
}

/// A package, a type or an extension in the tree of names.
#[derive(Debug, Default)]
pub struct Scope {
    pub parent: Option<ScopeId>,
    pub children: BTreeMap<String, ScopeId>,
    pub kind: Option<Kind>,
    /// The extended message and the field's number.
    pub extension: Option<(MessageId, u32)>,
}

#[derive(Debug, Default)]
pub struct MessageType {
    pub full_name: String,
    /// Where the name continues after the package.
    pub local_name_start: usize,
    pub scope: ScopeId,
    pub is_map_entry: bool,
    pub is_group: bool,
    /// Sorted by number, with the extensions.
    pub fields: Vec<FieldType>,
    /// Indexes into `fields`.
    pub fields_by_name: BTreeMap<String, usize>,
    pub oneofs: Vec<String>,
    /// In the order of a descriptor.
    pub nested: Vec<MessageId>,
    /// `nested` without the entries of maps.
    pub nested_without_entries: Vec<MessageId>,
    pub required_count: usize,
    /// The decoded values that the message counts as, even if it is empty.
    pub weight: usize,
}

#[derive(Debug)]
pub struct FieldType {
    /// That of an extension is its full name in brackets.
    pub name: String,
    pub json_name: String,
    pub number: u32,
    pub label: Label,
    pub kind: Kind,
    pub wire_type: u8,
    pub is_packed: bool,
    /// Whether an absent value differs from the default value.
    pub has_presence: bool,
    /// An index into [`MessageType::oneofs`].
    pub oneof: Option<usize>,
    /// The position among the message's required fields, if it is one.
    pub required_index: Option<usize>,
    /// The decoded values that each value counts as.
    pub weight: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Scalar(Scalar),
    /// An index into [`Types::enums`].
    Enum(usize),
    Message(MessageId),
    Group(MessageId),
}

#[derive(Debug, Default)]
pub struct EnumType {
    pub full_name: String,
    /// The number of the first value.
    pub default: i32,
    pub numbers: BTreeMap<String, i32>,
    /// The first name of each number.
    pub names: BTreeMap<i32, String>,
    pub name_bytes_max: usize,
}

impl Kind {
    pub fn wire_type(self) -> u8 {
        match self {
            Self::Scalar(Scalar::String | Scalar::Bytes) | Self::Message(_) => wire::DELIMITED,
            Self::Scalar(Scalar::Double | Scalar::Fixed64 | Scalar::Sfixed64) => wire::FIXED64,
            Self::Scalar(Scalar::Float | Scalar::Fixed32 | Scalar::Sfixed32) => wire::FIXED32,
            Self::Scalar(_) | Self::Enum(_) => wire::VARINT,
            Self::Group(_) => wire::GROUP_START,
        }
    }

    pub fn is_number(self) -> bool {
        !matches!(self.wire_type(), wire::DELIMITED | wire::GROUP_START)
    }

    pub fn message(self) -> Option<MessageId> {
        match self {
            Self::Message(id) | Self::Group(id) => Some(id),
            Self::Scalar(_) | Self::Enum(_) => None,
        }
    }
}

impl FieldType {
    pub fn is_extension(&self) -> bool {
        self.name.starts_with('[')
    }
}

impl MessageType {
    /// Returns the field with this number. Most messages number their fields from 1, and need no search.
    #[inline]
    pub fn field(&self, number: u32) -> Option<&FieldType> {
        match self.fields.get((number as usize).wrapping_sub(1)) {
            Some(field) if field.number == number => Some(field),
            _ => self.fields.binary_search_by_key(&number, |it| it.number).ok().map(|it| &self.fields[it]),
        }
    }

    pub fn field_named(&self, name: &str) -> Option<&FieldType> {
        self.fields_by_name.get(name).map(|index| &self.fields[*index])
    }

    /// Returns the name without the package.
    pub fn local_name(&self) -> &str {
        &self.full_name[self.local_name_start..]
    }

    pub fn simple_name(&self) -> &str {
        self.full_name.rsplit('.').next().unwrap_or_default()
    }
}

impl Types {
    /// Returns the scope that `name` leads to from `scope`.
    pub fn descend(&self, scope: ScopeId, name: &str) -> Option<ScopeId> {
        let mut parts = name.split('.').filter(|part| !part.is_empty());
        parts.try_fold(scope, |scope, part| self.scopes[scope].children.get(part).copied())
    }

    /// Looks for `name` in `scope` and then in those around it, until `select` accepts a declaration.
    pub fn resolve<T>(&self, scope: ScopeId, name: &str, select: impl Fn(&Scope) -> Option<T>) -> Option<T> {
        let start = if name.starts_with('.') { GLOBAL_SCOPE } else { scope };
        std::iter::successors(Some(start), |scope| self.scopes[*scope].parent)
            .find_map(|scope| select(&self.scopes[self.descend(scope, name)?]))
    }

    pub fn message_named(&self, full_name: &str) -> Option<MessageId> {
        self.resolve(GLOBAL_SCOPE, full_name, |it| it.kind?.message())
    }

    /// Returns the full name of a type, or the keyword of a scalar.
    pub fn name_of(&self, kind: Kind) -> &str {
        match kind {
            Kind::Scalar(scalar) => scalar_name(scalar),
            Kind::Enum(id) => &self.enums[id].full_name,
            Kind::Message(id) | Kind::Group(id) => &self.messages[id].full_name,
        }
    }

    /// Returns the message that the indexes of a record lead to.
    ///
    /// The serializers for Python, Go and Java count the entries of maps, in the order of the descriptor. But Java's
    /// does not if it normalizes, and other printers move maps in front of nested messages. No record is a map entry,
    /// so an index that leads to one is counted again without the entries, and then with the entries first.
    pub fn message_at(&self, path: &[usize]) -> Option<MessageId> {
        let (first, rest) = path.split_first()?;
        rest.iter().try_fold(*self.top_level.get(*first)?, |id, &index| {
            let MessageType { nested, nested_without_entries: declared, .. } = &self.messages[id];
            let counted = nested.get(index).filter(|id| !self.messages[**id].is_map_entry);
            let after_entries = || declared.get(index.checked_sub(nested.len() - declared.len())?);
            counted.or_else(|| declared.get(index)).or_else(after_entries).copied()
        })
    }
}
