//! The declarations of one file, whether they were read from text or from a descriptor.

use std::fmt;
use std::sync::Arc;

use ottla_budget::{Budget, OverBudget};
pub use prost_types::field_descriptor_proto::Type as Scalar;

use super::memory::{Charge, block_bytes};
use super::wire::{self, Item};
use crate::limits::{PROTOBUF_NAME_BYTES_MAX, SCHEMA_DEPTH_MAX};

pub const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;
/// The highest number of an extension of a message with `message_set_wire_format`.
const MESSAGE_SET_NUMBER_MAX: i32 = i32::MAX - 1;

/// The offset of a declaration in the text. A descriptor has none.
pub type Offset = Option<usize>;

#[derive(Debug, Default)]
pub struct File {
    /// The path in a descriptor. It is no part of the schema.
    pub name: Option<String>,
    pub syntax: Syntax,
    pub package: String,
    pub imports: Vec<Dependency>,
    pub options: Options,
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
    pub extensions: Vec<Field>,
    pub services: Vec<Service>,
}

impl File {
    /// Returns the path of the file that this one stands for, if it is nothing but one public import.
    pub fn wrapped(&self) -> Option<&str> {
        let declarations =
            self.messages.len() + self.enums.len() + self.extensions.len() + self.services.len();
        match &self.imports[..] {
            [only] if only.kind == DependencyKind::Public && declarations == 0 => Some(&only.path),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Syntax {
    #[default]
    Proto2,
    Proto3,
    Edition2023,
    Edition2024,
}

impl Syntax {
    pub fn from_name(name: &str, at: Offset) -> Result<Self, Fault> {
        match name {
            "proto2" => Ok(Self::Proto2),
            "proto3" => Ok(Self::Proto3),
            _ => fail(at, format!("the syntax is '{name:.40}', but must be proto2 or proto3")),
        }
    }

    pub fn from_edition(name: &str, at: Offset) -> Result<Self, Fault> {
        match name {
            "2023" => Ok(Self::Edition2023),
            "2024" => Ok(Self::Edition2024),
            _ => fail(at, format!("the edition is '{name:.40}', but must be 2023 or 2024")),
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Proto2 => "proto2",
            Self::Proto3 => "proto3",
            Self::Edition2023 => "2023",
            Self::Edition2024 => "2024",
        }
    }

    pub fn is_edition(self) -> bool {
        matches!(self, Self::Edition2023 | Self::Edition2024)
    }
}

/// The keyword in front of a message or an enum, with its number in a descriptor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Visibility {
    #[default]
    Unset = 0,
    Local = 1,
    Export = 2,
}

#[derive(Clone, Debug)]
pub struct Dependency {
    pub path: String,
    pub kind: DependencyKind,
    pub at: Offset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DependencyKind {
    Plain,
    Public,
    Weak,
    /// `import option`, which only supplies options.
    Option,
}

#[derive(Clone, Debug, Default)]
pub struct Message {
    pub name: String,
    pub role: Role,
    /// The way in which the source declared the message, if it is the entry of a map.
    pub entry_form: EntryForm,
    pub visibility: Visibility,
    pub fields: Vec<Field>,
    /// Without those that a descriptor has for `optional` in proto3.
    pub oneofs: Vec<Oneof>,
    /// In the order of a descriptor, with map entries and groups.
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
    pub extensions: Vec<Field>,
    /// The ranges of each statement, with the options that they share.
    pub extension_ranges: Vec<(Vec<Range>, Options)>,
    pub reserved: Reserved,
    pub options: Options,
    pub at: Offset,
}

impl Message {
    /// Returns the number that `max` stands for in a range.
    pub fn number_max(&self) -> i32 {
        let is_set = self.options.flag("message_set_wire_format", 1) == Some(true);
        if is_set { MESSAGE_SET_NUMBER_MAX } else { FIELD_NUMBER_MAX }
    }

    pub fn is_entry_in(&self, form: EntryForm) -> bool {
        self.role == Role::MapEntry && self.entry_form == form
    }

    /// Returns whether a `map<…>` precedes a nested message, which the text and `protoc` then count differently.
    pub fn hides_entries(&self) -> bool {
        let mut rest = self.messages.iter().skip_while(|it| !it.is_entry_in(EntryForm::Map));
        rest.any(|it| it.role == Role::Declared)
    }

    pub fn each_extension_range(&self) -> impl Iterator<Item = (Range, &Options)> {
        self.extension_ranges.iter().flat_map(|(ranges, options)| ranges.iter().map(move |it| (*it, options)))
    }
}

/// The way in which text declares a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Declared,
    /// By a `map` field. Its fields are the key and the value, in that order.
    MapEntry,
    /// By a `group` field.
    Group,
}

/// The way in which a source declares the entry of a map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EntryForm {
    /// Only by `map<…>`.
    #[default]
    Map,
    /// As a message, in a descriptor or in the text that the printer writes.
    Message,
    /// As a message that its field names with a leading dot, in the text that Confluent's Java serializer writes.
    Java,
}

#[derive(Clone, Debug)]
pub struct Field {
    pub name: String,
    pub number: i32,
    pub label: Label,
    pub kind: FieldKind,
    /// An index into [`Message::oneofs`].
    pub oneof: Option<usize>,
    pub extendee: Option<TypeName>,
    /// As written, these include `default` and `json_name`. The canonical form has those in the next two fields.
    pub options: Options,
    pub default: Option<Constant>,
    pub json_name: Option<String>,
    pub at: Offset,
}

impl Field {
    pub fn new(name: String, number: i32, label: Label, kind: FieldKind, at: Offset) -> Self {
        let options = Options::default();
        Self {
            name,
            number,
            label,
            kind,
            oneof: None,
            extendee: None,
            options,
            default: None,
            json_name: None,
            at,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Label {
    /// A field of a oneof or of a map entry, or a plain field in proto3.
    None,
    Optional,
    Required,
    Repeated,
}

#[derive(Clone, Debug)]
pub enum FieldKind {
    Scalar(Scalar),
    Named(TypeName),
    /// The name is that of a message in the same scope, with [`Role::MapEntry`].
    Map(TypeName),
    /// The name is that of a message in the same scope, with [`Role::Group`].
    Group(TypeName),
}

#[derive(Clone, Debug)]
pub struct TypeName {
    /// All fields of an `extend` block share one copy.
    pub written: Arc<str>,
    /// With a leading dot. It is missing before linking, and for a type that a stored schema does not define.
    pub resolved: Option<String>,
    pub is_enum: bool,
}

impl TypeName {
    pub fn new(written: &str, budget: &Budget) -> Result<Self, OverBudget> {
        budget.allocate(block_bytes(2 * size_of::<usize>() + written.len()))?;
        Ok(Self { written: written.into(), resolved: None, is_enum: false })
    }

    pub fn qualified(&self) -> &str {
        self.resolved.as_deref().unwrap_or(&self.written)
    }

    pub fn last_part(&self) -> &str {
        self.written.rsplit('.').next().unwrap_or_default()
    }
}

#[derive(Clone, Debug, Default)]
pub struct Oneof {
    pub name: String,
    pub options: Options,
}

#[derive(Clone, Debug, Default)]
pub struct Enum {
    pub name: String,
    pub visibility: Visibility,
    pub values: Vec<EnumValue>,
    pub reserved: Reserved,
    pub options: Options,
    pub at: Offset,
}

#[derive(Clone, Debug)]
pub struct EnumValue {
    pub name: String,
    pub number: i32,
    pub options: Options,
    pub at: Offset,
}

/// The first and the last number of a range.
pub type Range = (i32, i32);

#[derive(Clone, Debug, Default)]
pub struct Reserved {
    pub ranges: Vec<Range>,
    pub names: Vec<String>,
}

#[derive(Clone, Debug, Default)]
pub struct Service {
    pub name: String,
    pub methods: Vec<Method>,
    pub options: Options,
}

#[derive(Clone, Debug)]
pub struct Method {
    pub name: String,
    /// The request and the response, each with whether it is a stream.
    pub messages: [(TypeName, bool); 2],
    pub options: Options,
    pub at: Offset,
}

/// The options of a declaration.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// As a descriptor holds them.
    pub encoded: Vec<u8>,
    /// The known fields of `encoded`. Only the canonical form has them.
    pub decoded: Vec<Setting>,
    /// `decoded` without the options that a descriptor or a stored text may have lost, if there are any.
    pub retained: Option<Box<[Setting]>>,
    /// As text holds them. In the canonical form, only those remain that could not be encoded.
    pub written: Vec<Setting>,
}

impl Options {
    pub fn is_empty(&self) -> bool {
        self.encoded.is_empty() && self.written.is_empty()
    }

    /// Returns the value of a standard option of the type bool, which has this name and this number.
    pub fn flag(&self, name: &str, number: u32) -> Option<bool> {
        self.get(name).and_then(Constant::as_bool).or_else(|| self.encoded_number(number).map(|it| it != 0))
    }

    /// Returns the last encoded value of a numeric option.
    pub fn encoded_number(&self, number: u32) -> Option<u64> {
        match wire::fields(&self.encoded).filter(|it| it.0 == number).last()?.1 {
            Item::Number(value) => Some(value),
            Item::Bytes(_) => None,
        }
    }

    /// Returns the value of the last written option with this plain name.
    pub fn get(&self, name: &str) -> Option<&Constant> {
        self.written.iter().rfind(|it| it.is(name)).map(|it| &it.value)
    }
}

/// One option.
#[derive(Clone, Debug)]
pub struct Setting {
    /// The parts of the name. That of an extension is in parentheses.
    pub name: Vec<String>,
    pub value: Constant,
}

impl Setting {
    pub fn new(name: &str, value: Constant, budget: &Budget) -> Result<Self, OverBudget> {
        let mut parts = Vec::new();
        budget.push(&mut parts, budget.string(name)?)?;
        Ok(Self { name: parts, value })
    }

    /// Returns the memory that the setting owns.
    pub fn heap_bytes(&self) -> usize {
        let parts = self.name.iter().map(|it| block_bytes(it.len())).sum::<usize>();
        block_bytes(size_of_val(&self.name[..])) + parts + self.value.heap_bytes()
    }

    pub fn is(&self, name: &str) -> bool {
        self.name == [name]
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Constant {
    Word(String),
    Integer(i128),
    Float(f64),
    Text(Vec<u8>),
    /// The name of an extension is in brackets.
    Message(Vec<(String, Constant)>),
    /// Never directly in another list.
    List(Vec<Constant>),
}

impl Constant {
    fn heap_bytes(&self) -> usize {
        match self {
            Self::Word(word) => block_bytes(word.len()),
            Self::Text(bytes) => block_bytes(bytes.len()),
            Self::Integer(_) | Self::Float(_) => 0,
            Self::Message(members) => {
                let owned = members.iter().map(|(name, value)| block_bytes(name.len()) + value.heap_bytes());
                block_bytes(members.capacity() * size_of::<(String, Self)>()) + owned.sum::<usize>()
            }
            Self::List(values) => {
                let owned = values.iter().map(Self::heap_bytes);
                block_bytes(values.capacity() * size_of::<Self>()) + owned.sum::<usize>()
            }
        }
    }

    pub fn as_bool(&self) -> Option<bool> {
        match self {
            Self::Word(word) => word.parse().ok(),
            _ => None,
        }
    }

    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::Text(bytes) => str::from_utf8(bytes).ok(),
            _ => None,
        }
    }
}

impl fmt::Display for Constant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = |index| if index == 0 { "" } else { ", " };
        match self {
            Self::Word(word) => f.write_str(word),
            Self::Integer(value) => write!(f, "{value}"),
            Self::Float(value) if value.is_nan() => f.write_str("nan"),
            Self::Float(value) => write!(f, "{value:?}"),
            Self::Text(bytes) => Quoted(bytes).fmt(f),
            Self::Message(members) if members.is_empty() => f.write_str("{}"),
            Self::Message(members) => {
                f.write_str("{ ")?;
                for (index, (name, value)) in members.iter().enumerate() {
                    write!(f, "{}{name}: {value}", separator(index))?;
                }
                f.write_str(" }")
            }
            Self::List(values) => {
                f.write_str("[")?;
                values
                    .iter()
                    .enumerate()
                    .try_for_each(|(index, it)| write!(f, "{}{it}", separator(index)))?;
                f.write_str("]")
            }
        }
    }
}

/// A string literal.
pub struct Quoted<'a>(pub &'a [u8]);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("\"")?;
        for chunk in self.0.utf8_chunks() {
            for char in chunk.valid().chars() {
                match char {
                    '"' | '\\' | '\n' | '\r' | '\t' => write!(f, "{}", char.escape_default())?,
                    _ if char.is_ascii_control() => write!(f, "\\{:03o}", u32::from(char))?,
                    _ => f.write_str(char.encode_utf8(&mut [0; 4]))?,
                }
            }
            chunk.invalid().iter().try_for_each(|byte| write!(f, "\\{byte:03o}"))?;
        }
        f.write_str("\"")
    }
}

pub const SCALARS: [(&str, Scalar); 15] = [
    ("string", Scalar::String),
    ("int32", Scalar::Int32),
    ("int64", Scalar::Int64),
    ("bool", Scalar::Bool),
    ("double", Scalar::Double),
    ("float", Scalar::Float),
    ("bytes", Scalar::Bytes),
    ("uint32", Scalar::Uint32),
    ("uint64", Scalar::Uint64),
    ("sint32", Scalar::Sint32),
    ("sint64", Scalar::Sint64),
    ("fixed32", Scalar::Fixed32),
    ("fixed64", Scalar::Fixed64),
    ("sfixed32", Scalar::Sfixed32),
    ("sfixed64", Scalar::Sfixed64),
];

pub fn scalar_name(scalar: Scalar) -> &'static str {
    SCALARS.iter().find(|it| it.1 == scalar).map_or("", |it| it.0)
}

/// Returns whether a map can have keys of this type.
pub fn is_map_key(kind: &FieldKind) -> bool {
    matches!(kind, FieldKind::Scalar(it) if !matches!(it, Scalar::Float | Scalar::Double | Scalar::Bytes))
}

/// Returns whether a field may have this number. Protobuf keeps 19000 to 19999 for itself.
pub fn is_field_number(number: i32) -> bool {
    (1..=FIELD_NUMBER_MAX).contains(&number) && !(19_000..20_000).contains(&number)
}

/// Returns the characters of the name that a field has in JSON by default.
pub fn camel_case(name: &str) -> impl Iterator<Item = char> {
    let before = std::iter::once(' ').chain(name.chars());
    let letters = before.zip(name.chars()).filter(|it| it.1 != '_');
    letters.map(|(before, it)| if before == '_' { it.to_ascii_uppercase() } else { it })
}

/// Returns the characters of the name of the message that a map field declares.
pub fn entry_name(field: &str) -> impl Iterator<Item = char> {
    let mut rest = camel_case(field);
    rest.next().map(|it| it.to_ascii_uppercase()).into_iter().chain(rest).chain("Entry".chars())
}

/// Collects a name of at most `bytes_max` bytes.
pub fn spell(
    name: impl Iterator<Item = char>,
    bytes_max: usize,
    budget: &Budget,
) -> Result<String, OverBudget> {
    budget.allocate(block_bytes(bytes_max))?;
    budget.spend(bytes_max as u64 / 4)?;
    let mut spelled = String::with_capacity(bytes_max);
    spelled.extend(name);
    Ok(spelled)
}

/// Returns the full name of a declaration in `scope`, which is a package or a message.
pub fn join(scope: &str, name: &str, at: Offset, budget: &Budget) -> Result<String, Fault> {
    let full_name = budget.concat(&[scope, if scope.is_empty() { "" } else { "." }, name])?;
    check_length(&full_name, at).map(|()| full_name)
}

pub fn check_length(name: &str, at: Offset) -> Result<(), Fault> {
    if name.len() > PROTOBUF_NAME_BYTES_MAX {
        return fail(at, format!("the name '{name:.40}…' is longer than {PROTOBUF_NAME_BYTES_MAX} bytes"));
    }
    Ok(())
}

/// The reason why a file is invalid.
#[derive(Debug)]
pub struct Fault {
    pub at: Offset,
    pub reason: String,
}

impl From<OverBudget> for Fault {
    fn from(cause: OverBudget) -> Self {
        Self { at: None, reason: cause.to_string() }
    }
}

impl Fault {
    /// Returns the reason, with its line and column in `text`.
    pub fn describe(self, text: &str) -> String {
        let Some(before) = self.at.and_then(|at| text.get(..at)) else { return self.reason };
        let column = before.chars().rev().take_while(|it| *it != '\n').count() + 1;
        format!("line {}, column {column}: {}", before.matches('\n').count() + 1, self.reason)
    }
}

pub fn fail<T>(at: Offset, reason: impl Into<String>) -> Result<T, Fault> {
    Err(Fault { at, reason: reason.into() })
}

/// Returns the depth inside a message, or inside the value of an option, that starts at `depth`.
pub fn deeper(depth: usize, at: Offset) -> Result<usize, Fault> {
    if depth >= SCHEMA_DEPTH_MAX {
        return fail(at, format!("the schema is nested more than {SCHEMA_DEPTH_MAX} deep"));
    }
    Ok(depth + 1)
}
