//! The declarations of one file, whether they were read from text or from a descriptor.

use std::fmt;
use std::sync::Arc;

pub use prost_types::field_descriptor_proto::Type as Scalar;

use super::wire::{self, Item};
use crate::limits::{PROTOBUF_EXPANDED_BYTES_MAX, PROTOBUF_NAME_BYTES_MAX, SCHEMA_DEPTH_MAX};

pub const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

/// The offset of a declaration in the text. A descriptor has none.
pub type Offset = Option<usize>;

#[derive(Clone, Debug, Default)]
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

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Syntax {
    #[default]
    Proto2,
    Proto3,
}

impl Syntax {
    pub fn from_name(name: &str, at: Offset) -> Result<Self, Fault> {
        match name {
            "proto2" => Ok(Self::Proto2),
            "proto3" => Ok(Self::Proto3),
            "editions" => fail(at, "editions are not supported: use the syntax proto2 or proto3"),
            _ => fail(at, format!("the syntax is '{name:.40}', but must be proto2 or proto3")),
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Proto2 => "proto2",
            Self::Proto3 => "proto3",
        }
    }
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
}

#[derive(Clone, Debug, Default)]
pub struct Message {
    pub name: String,
    pub role: Role,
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

#[derive(Clone, Debug, Default)]
pub struct TypeName {
    /// All fields of an `extend` block share one copy.
    pub written: Arc<str>,
    /// With a leading dot. It is missing before linking, and for a type that a stored schema does not define.
    pub resolved: Option<String>,
    pub is_enum: bool,
}

impl TypeName {
    pub fn new(written: String) -> Self {
        Self { written: written.into(), ..Self::default() }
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
    /// As text holds them. In the canonical form, only those remain that could not be encoded.
    pub written: Vec<Setting>,
}

impl Options {
    pub fn is_empty(&self) -> bool {
        self.encoded.is_empty() && self.written.is_empty()
    }

    /// Returns the value of a standard option of the type bool, which has this name and this number.
    pub fn flag(&self, name: &str, number: u32) -> Option<bool> {
        self.get(name).and_then(Constant::as_bool).or_else(|| {
            let fields = wire::read_fields(&self.encoded)?;
            fields.iter().rfind(|it| it.0 == number).map(|it| matches!(it.1, Item::Number(1..)))
        })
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
    pub fn new(name: &str, value: Constant) -> Self {
        Self { name: vec![name.to_owned()], value }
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
            Self::Text(bytes) => write_quoted(f, bytes),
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

fn write_quoted(f: &mut fmt::Formatter<'_>, bytes: &[u8]) -> fmt::Result {
    f.write_str("\"")?;
    for chunk in bytes.utf8_chunks() {
        for char in chunk.valid().chars() {
            match char {
                '"' | '\\' | '\n' | '\r' | '\t' => write!(f, "{}", char.escape_default())?,
                _ if char.is_ascii_control() => write!(f, "\\{:03o}", u32::from(char))?,
                _ => write!(f, "{char}")?,
            }
        }
        chunk.invalid().iter().try_for_each(|byte| write!(f, "\\{byte:03o}"))?;
    }
    f.write_str("\"")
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

/// Returns the name that a field has in JSON by default.
pub fn camel_case(name: &str) -> String {
    let mut parts = name.split('_');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |all, part| all + &capitalized(part))
}

/// Returns the name of the message that a map field declares.
pub fn entry_name(field: &str) -> String {
    capitalized(&camel_case(field)) + "Entry"
}

fn capitalized(word: &str) -> String {
    let mut word = word.to_owned();
    if let Some(first) = word.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    word
}

/// Returns the full name of a declaration in `scope`, which is a package or a message.
pub fn join(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { [scope, ".", name].concat() }
}

/// The reason why a file is invalid.
#[derive(Debug)]
pub struct Fault {
    pub at: Offset,
    pub reason: String,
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

/// The size of a schema so far. A short text can use long names many times, and each use takes memory.
#[derive(Debug, Default)]
pub struct Allowance {
    bytes: usize,
}

impl Allowance {
    pub fn charge(&mut self, name: &str, at: Offset) -> Result<(), Fault> {
        self.bytes += name.len() + 64;
        if name.len() > PROTOBUF_NAME_BYTES_MAX {
            fail(at, format!("the name '{name:.40}…' is longer than {PROTOBUF_NAME_BYTES_MAX} bytes"))
        } else if self.bytes > PROTOBUF_EXPANDED_BYTES_MAX {
            fail(
                at,
                format!("the schema and its imports expand to more than {PROTOBUF_EXPANDED_BYTES_MAX} bytes"),
            )
        } else {
            Ok(())
        }
    }
}
