//! The messages and enums of a schema and its imports, with every name resolved.
//!
//! The table is consistent even if a stored schema is not. Of two declarations with one name or number, it has
//! the first.

use std::collections::BTreeMap;

use ottla_budget::{Budget, OverBudget};

use super::ast::{Label, Scalar, scalar_name};
use super::memory::Charge;
use super::wire;

/// An index into [`Types::messages`].
pub type MessageId = usize;
/// An index into [`Types::scopes`].
pub type ScopeId = usize;

/// The scope around all packages.
pub const GLOBAL_SCOPE: ScopeId = 0;

#[derive(Debug, Default)]
pub struct Types {
    /// The package of the schema's own file, or of the file that it stands for.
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
    /// Whether an imported file declares the type as `local`.
    pub is_hidden: bool,
    /// The extended message and the field's number.
    pub extension: Option<(MessageId, u32)>,
}

#[derive(Debug, Default)]
pub struct MessageType {
    pub full_name: String,
    /// Where the name continues after the package.
    pub local_name_start: usize,
    pub is_map_entry: bool,
    pub is_group: bool,
    pub is_message_set: bool,
    pub json_form: JsonForm,
    /// Sorted by number, with the extensions.
    pub fields: Vec<FieldType>,
    /// Indexes into `fields`, sorted by name.
    pub by_name: Vec<u32>,
    /// Indexes into `fields`, sorted by JSON name.
    pub by_json_name: Vec<u32>,
    pub oneofs: Vec<String>,
    /// In the order of a descriptor.
    pub nested: Vec<MessageId>,
    /// `nested` without the entries of maps.
    pub nested_without_entries: Vec<MessageId>,
    /// `nested` as a reader of the text counts it, if a stored text hides entries. Otherwise it is empty.
    pub nested_in_text: Vec<MessageId>,
    pub required_count: usize,
    /// The steps of finding and checking one field of a payload.
    pub field_steps: u64,
}

/// The form of a message in JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum JsonForm {
    #[default]
    Object,
    /// An object, which an `Any` holds in `value`.
    Empty,
    /// The value of the only field, as in `Struct`, `ListValue` and the wrappers.
    Unwrapped,
    Any,
    Value,
    Timestamp,
    Duration,
    FieldMask,
}

/// The list in which the indexes of a record are counted. The two differ only if a stored text hides entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counting {
    Text,
    Descriptor,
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
    pub checks_utf8: bool,
    /// Whether `protoc` strips the field from descriptors, if it is an option.
    pub is_source_only: bool,
    /// Whether an absent value differs from the default value.
    pub has_presence: bool,
    /// An index into [`MessageType::oneofs`].
    pub oneof: Option<usize>,
    /// The position among the message's required fields, if it is one.
    pub required_index: Option<usize>,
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
    /// Whether a number without a name is an unknown field.
    pub is_closed: bool,
    /// Sorted by name.
    pub values: Vec<(String, i32)>,
    /// Indexes into `values`, sorted by number, with the first name of each.
    pub by_number: Vec<u32>,
}

impl EnumType {
    pub fn number_of(&self, name: &str, budget: &Budget) -> Result<Option<i32>, OverBudget> {
        budget.search(self.values.len(), name.len())?;
        Ok(self.values.binary_search_by_key(&name, |it| &it.0).ok().map(|index| self.values[index].1))
    }

    pub fn name_of(&self, number: i32, budget: &Budget) -> Result<Option<&str>, OverBudget> {
        budget.search(self.values.len(), 0)?;
        let found = self.by_number.binary_search_by_key(&number, |index| self.values[*index as usize].1);
        Ok(found.ok().map(|it| self.values[self.by_number[it] as usize].0.as_str()))
    }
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

    pub fn field_named(&self, name: &str, budget: &Budget) -> Result<Option<&FieldType>, OverBudget> {
        self.find(&self.by_name, |it| &it.name, name, budget)
    }

    /// Returns the field with this name, or else the first with this JSON name.
    pub fn member_named(&self, name: &str, budget: &Budget) -> Result<Option<&FieldType>, OverBudget> {
        match self.field_named(name, budget)? {
            None => self.find(&self.by_json_name, |it| &it.json_name, name, budget),
            found => Ok(found),
        }
    }

    fn find(
        &self,
        sorted: &[u32],
        key: fn(&FieldType) -> &str,
        name: &str,
        budget: &Budget,
    ) -> Result<Option<&FieldType>, OverBudget> {
        budget.search(sorted.len(), name.len())?;
        let start = sorted.partition_point(|index| key(&self.fields[*index as usize]) < name);
        Ok(sorted.get(start).map(|index| &self.fields[*index as usize]).filter(|it| key(it) == name))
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
    pub fn descend(
        &self,
        mut scope: ScopeId,
        name: &str,
        budget: &Budget,
    ) -> Result<Option<ScopeId>, OverBudget> {
        for part in name.split('.') {
            let children = &self.scopes[scope].children;
            budget.search(2 * children.len() + 1, part.len())?;
            match children.get(part) {
                Some(child) => scope = *child,
                None if part.is_empty() => {}
                None => return Ok(None),
            }
        }
        Ok(Some(scope))
    }

    /// Looks for `name` in `scope` and then in those around it, until `select` accepts a declaration.
    pub fn resolve<T>(
        &self,
        scope: ScopeId,
        name: &str,
        budget: &Budget,
        select: impl Fn(&Scope) -> Option<T>,
    ) -> Result<Option<T>, OverBudget> {
        let start = if name.starts_with('.') { GLOBAL_SCOPE } else { scope };
        for scope in std::iter::successors(Some(start), |scope| self.scopes[*scope].parent) {
            if let Some(found) = self.descend(scope, name, budget)?.and_then(|it| select(&self.scopes[it])) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    pub fn message_named(&self, full_name: &str, budget: &Budget) -> Result<Option<MessageId>, OverBudget> {
        self.resolve(GLOBAL_SCOPE, full_name, budget, |it| it.kind?.message())
    }

    /// Returns the message that the type URL of an `Any` names.
    pub fn message_of_url(&self, url: &str, budget: &Budget) -> Result<Option<MessageId>, OverBudget> {
        budget.scan(url.len())?;
        self.message_named(url.rsplit('/').next().unwrap_or_default(), budget)
    }

    /// Returns the message that holds the key and the value of a field, if that is a map.
    pub fn entry_of(&self, field: &FieldType) -> Option<&MessageType> {
        let Kind::Message(id) = field.kind else { return None };
        Some(&self.messages[id]).filter(|it| it.is_map_entry && field.label == Label::Repeated)
    }

    pub fn is_null_value(&self, kind: Kind) -> bool {
        matches!(kind, Kind::Enum(id) if self.enums[id].full_name == "google.protobuf.NullValue")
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
    pub fn message_at(&self, path: &[usize], counting: Counting) -> Option<MessageId> {
        let (first, rest) = path.split_first()?;
        rest.iter().try_fold(*self.top_level.get(*first)?, |id, &index| {
            let MessageType { nested, nested_without_entries: declared, .. } = &self.messages[id];
            let is_record = |id: &&MessageId| !self.messages[**id].is_map_entry;
            let in_text = self.messages[id].nested_in_text.get(index).filter(|_| counting == Counting::Text);
            let counted = in_text.filter(is_record).or_else(|| nested.get(index).filter(is_record));
            let after_entries = || declared.get(index.checked_sub(nested.len() - declared.len())?);
            counted.or_else(|| declared.get(index)).or_else(after_entries).copied()
        })
    }
}
