//! Generates the descriptors that `prost-reflect` needs from the table of types.
//!
//! That library rejects much that registries accept, and panics on some invalid descriptors. So it gets only what the
//! JSON mapping depends on: no nesting, options, default values or ranges. Each message is at the top level under its
//! full name. A name with `#` is one that no schema can have.

use std::collections::BTreeSet;

use prost_reflect::{DescriptorPool, MessageDescriptor};
use prost_types::field_descriptor_proto::Label as DescriptorLabel;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumOptions, EnumValueDescriptorProto, FieldDescriptorProto,
    FieldOptions, FileDescriptorProto, MessageOptions, OneofDescriptorProto,
};

use super::ast::{Label, Scalar};
use super::table::{EnumType, FieldType, Kind, MessageId, MessageType, Types};
use crate::format::PayloadError;

pub const ANY: &str = "google.protobuf.Any";
pub const NULL_VALUE: &str = "google.protobuf.NullValue";

/// The way in which the library treats `google.protobuf.Any`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum AnyMapping {
    /// As a message with two fields. The library's own expansion has no bounds, and fails for an unknown type.
    Plain,
    Expanded,
}

/// Returns the descriptor of each message.
pub fn build(types: &Types, any: AnyMapping) -> Result<Vec<MessageDescriptor>, PayloadError> {
    let names: Vec<_> = (0..types.messages.len()).map(|id| message_name(types, id, any)).collect();
    // A field of a message in proto2 always has presence, and proto3 restricts the names of fields.
    let mut files = [("proto2", "proto3"), ("proto3", "proto2")].map(|(syntax, other)| FileDescriptorProto {
        name: Some(syntax.to_owned()),
        syntax: Some(syntax.to_owned()),
        dependency: vec![other.to_owned()],
        ..FileDescriptorProto::default()
    });
    for (it, name) in types.messages.iter().zip(&names) {
        let folded: BTreeSet<_> =
            it.fields.iter().map(|it| it.name.replace('_', "").to_ascii_lowercase()).collect();
        let file = &mut files[usize::from(folded.len() == it.fields.len())];
        file.message_type.push(message(types, it, name, &names));
    }
    for (id, it) in types.enums.iter().enumerate() {
        // The values of an enum are names in the scope around it, so each enum has a scope of its own.
        let (scope, name) = enum_name(types, id);
        let enum_type = vec![enumeration(it, name)];
        files[0].message_type.push(DescriptorProto {
            name: Some(scope),
            enum_type,
            ..DescriptorProto::default()
        });
    }
    let failed = |reason: String| PayloadError(format!("the schema has no mapping to JSON: {reason:.300}"));
    let mut pool = DescriptorPool::new();
    pool.add_file_descriptor_protos(files).map_err(|error| failed(error.to_string()))?;
    names.into_iter().map(|name| pool.get_message_by_name(&name).ok_or_else(|| failed(name))).collect()
}

fn message_name(types: &Types, id: MessageId, any: AnyMapping) -> String {
    let message = &types.messages[id];
    let scope = &types.scopes[message.scope];
    let parent = scope.parent.and_then(|parent| types.scopes[parent].kind?.message());
    let is_taken = scope.kind != Some(Kind::Message(id))
        || parent.is_some_and(|it| types.messages[it].field_named(message.simple_name()).is_some())
        || message.full_name == "google.protobuf";
    let is_hidden = message.is_map_entry || (any == AnyMapping::Plain && message.full_name == ANY);
    if is_taken || is_hidden { format!("{}#{id}", message.full_name) } else { message.full_name.clone() }
}

fn enum_name(types: &Types, id: usize) -> (String, &str) {
    let full_name = &types.enums[id].full_name;
    let is_null =
        full_name == NULL_VALUE && types.resolve(0, NULL_VALUE, |it| it.kind) == Some(Kind::Enum(id));
    let scope = if is_null { "google.protobuf".to_owned() } else { format!("#{id}") };
    (scope, full_name.rsplit('.').next().unwrap_or_default())
}

fn message(types: &Types, it: &MessageType, name: &str, names: &[String]) -> DescriptorProto {
    let mut json_names: BTreeSet<_> = it.fields.iter().map(|it| it.name.as_str()).collect();
    let fields = it.fields.iter().map(|it| {
        let json_name = if json_names.insert(&it.json_name) { &it.json_name } else { &it.name };
        FieldDescriptorProto { json_name: Some(json_name.clone()), ..field(types, it, names) }
    });
    let oneofs = it.oneofs.iter().enumerate().map(|(index, name)| format!("{name}#{index}"));
    DescriptorProto {
        name: Some(name.to_owned()),
        field: fields.collect(),
        oneof_decl: oneofs.map(|name| OneofDescriptorProto { name: Some(name), options: None }).collect(),
        options: it
            .is_map_entry
            .then(|| MessageOptions { map_entry: Some(true), ..MessageOptions::default() }),
        ..DescriptorProto::default()
    }
}

fn field(types: &Types, it: &FieldType, names: &[String]) -> FieldDescriptorProto {
    let (scalar, type_name) = match it.kind {
        Kind::Scalar(scalar) => (scalar, None),
        Kind::Message(id) => (Scalar::Message, Some(format!(".{}", names[id]))),
        Kind::Group(id) => (Scalar::Group, Some(format!(".{}", names[id]))),
        Kind::Enum(id) => {
            let (scope, name) = enum_name(types, id);
            (Scalar::Enum, Some(format!(".{scope}.{name}")))
        }
    };
    let is_repeated = it.label == Label::Repeated;
    FieldDescriptorProto {
        name: Some(it.name.clone()),
        number: Some(it.number as i32),
        label: Some(if is_repeated { DescriptorLabel::Repeated } else { DescriptorLabel::Optional }.into()),
        r#type: Some(scalar.into()),
        type_name,
        oneof_index: it.oneof.map(|index| index as i32),
        proto3_optional: Some(it.has_presence),
        options: is_repeated.then(|| FieldOptions { packed: Some(it.is_packed), ..FieldOptions::default() }),
        ..FieldDescriptorProto::default()
    }
}

fn enumeration(it: &EnumType, name: &str) -> EnumDescriptorProto {
    let mut values: Vec<_> = it.numbers.iter().map(|(name, number)| (name.as_str(), *number)).collect();
    if values.is_empty() {
        values.push(("#", 0));
    }
    // The default comes first. The library inserts each value into a sorted list, which is quick if they are sorted.
    values.sort_by_key(|&(_, number)| (number != it.default, number));
    let value = |(name, number): (&str, i32)| EnumValueDescriptorProto {
        name: Some(name.to_owned()),
        number: Some(number),
        options: None,
    };
    EnumDescriptorProto {
        name: Some(name.to_owned()),
        value: values.into_iter().map(value).collect(),
        options: Some(EnumOptions { allow_alias: Some(true), ..EnumOptions::default() }),
        ..EnumDescriptorProto::default()
    }
}
