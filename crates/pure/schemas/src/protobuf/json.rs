//! Protobuf's JSON mapping, through `prost-reflect`. Fields have the names of the `.proto` file, default values are
//! shown, and 64-bit integers are numbers.

use std::sync::OnceLock;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use serde_json::{Map, Value, json};

use super::ast::{Label, Scalar};
use super::pool::{self, ANY, AnyMapping, NULL_VALUE};
use super::table::{Kind, MessageId, Types};
use super::{validator, wire};
use crate::format::PayloadError;
use crate::limits::{DECODED_VALUES_MAX, PAYLOAD_DEPTH_MAX};

/// The descriptors of a schema's messages by their ids, built on first use.
#[derive(Debug, Default)]
pub struct JsonMapping {
    for_decoding: OnceLock<Result<Vec<MessageDescriptor>, PayloadError>>,
    for_encoding: OnceLock<Result<Vec<MessageDescriptor>, PayloadError>>,
}

impl JsonMapping {
    pub fn decode(&self, types: &Types, id: MessageId, payload: &[u8]) -> Result<Value, PayloadError> {
        let descriptors = self.for_decoding.get_or_init(|| pool::build(types, AnyMapping::Plain));
        let descriptors = descriptors.as_ref().map_err(Clone::clone)?;
        Decoder { types, descriptors, values: 0 }.decode(id, payload, 0)
    }

    pub fn encode(&self, types: &Types, id: MessageId, value: &Value) -> Result<Vec<u8>, PayloadError> {
        if is_deeper(value, PAYLOAD_DEPTH_MAX) {
            return Err(PayloadError(format!("the value is nested more than {PAYLOAD_DEPTH_MAX} deep")));
        }
        let descriptors = self.for_encoding.get_or_init(|| pool::build(types, AnyMapping::Expanded));
        let descriptors = descriptors.as_ref().map_err(Clone::clone)?;
        check_null_lists(&descriptors[id], value)?;
        let message = DynamicMessage::deserialize(descriptors[id].clone(), value).map_err(|error| {
            PayloadError(format!("{}: {:.300}", locate(types, descriptors, id, value), error.to_string()))
        })?;
        let payload = message.encode_to_vec();
        validator::validate(types, id, &payload, 0).map(|_| payload)
    }
}

fn is_deeper(value: &Value, depth: usize) -> bool {
    match value {
        Value::Array(values) => depth == 0 || values.iter().any(|it| is_deeper(it, depth - 1)),
        Value::Object(members) => depth == 0 || members.values().any(|it| is_deeper(it, depth - 1)),
        _ => false,
    }
}

/// Rejects `null` for a repeated `google.protobuf.Value` or `NullValue`, on which `prost-reflect` panics. `value` is a
/// message, or a list of messages.
fn check_null_lists(message: &MessageDescriptor, value: &Value) -> Result<(), PayloadError> {
    let members = match value {
        Value::Array(values) => return values.iter().try_for_each(|it| check_null_lists(message, it)),
        Value::Object(members) => members,
        _ => return Ok(()),
    };
    if message.full_name() == ANY {
        let name = value["@type"].as_str().and_then(|url| url.rsplit('/').next());
        let Some(inner) = name.and_then(|name| message.parent_pool().get_message_by_name(name)) else {
            return Ok(());
        };
        return check_null_lists(&inner, if is_special(inner.full_name()) { &value["value"] } else { value });
    }
    for (name, member) in members.iter().filter(|_| !is_special(message.full_name())) {
        let Some(field) = message.get_field_by_json_name(name).or_else(|| message.get_field_by_name(name))
        else {
            continue;
        };
        let kind = field.kind();
        let type_name =
            kind.as_message().map(|it| it.full_name()).or(kind.as_enum().map(|it| it.full_name()));
        if member.is_null()
            && field.is_list()
            && matches!(type_name, Some("google.protobuf.Value" | NULL_VALUE))
        {
            return Err(PayloadError(format!("{}: expected a list, but found null", field.full_name())));
        }
        match (kind.as_message(), member) {
            (Some(entry), Value::Object(entries)) if field.is_map() => {
                if let Some(inner) = entry.map_entry_value_field().kind().as_message() {
                    entries.values().try_for_each(|it| check_null_lists(inner, it))?;
                }
            }
            (Some(inner), _) => check_null_lists(inner, member)?,
            (None, _) => {}
        }
    }
    Ok(())
}

/// Returns whether the JSON form of a message is not an object with its fields.
fn is_special(full_name: &str) -> bool {
    let scalars =
        ["Double", "Float", "Int64", "UInt64", "Int32", "UInt32", "Bool", "String", "Bytes", "List", ""];
    full_name.strip_prefix("google.protobuf.").is_some_and(|name| {
        ["Any", "Timestamp", "Duration", "FieldMask", "Struct", "Empty"].contains(&name)
            || name.strip_suffix("Value").is_some_and(|name| scalars.contains(&name))
    })
}

/// Returns the path of the innermost field that does not fit. The errors of `prost-reflect` do not have it.
fn locate(types: &Types, descriptors: &[MessageDescriptor], mut id: MessageId, mut value: &Value) -> String {
    let fails =
        |id: MessageId, value: &Value| DynamicMessage::deserialize(descriptors[id].clone(), value).is_err();
    let mut path = types.messages[id].full_name.clone();
    while let Some(members) = value.as_object().filter(|_| !is_special(&types.messages[id].full_name)) {
        let Some((name, member)) = members.iter().find(|(name, it)| fails(id, &json!({ *name: it }))) else {
            break;
        };
        path = format!("{path}.{name:.200}");
        let message = &types.messages[id];
        let field =
            message.field_named(name).or_else(|| message.fields.iter().find(|it| it.json_name == *name));
        let Some((field, inner)) = field.and_then(|it| Some((it, it.kind.message()?))) else { break };
        let entry = Some(&types.messages[inner]).filter(|it| it.is_map_entry);
        let Some(inner) = entry.map_or(Some(inner), |it| it.fields[1].kind.message()) else { break };
        let found = match member {
            Value::Object(entries) if entry.is_some() => {
                entries.iter().find(|it| fails(inner, it.1)).map(|(key, it)| (format!("[{key:.200}]"), it))
            }
            Value::Array(items) if field.label == Label::Repeated => items
                .iter()
                .enumerate()
                .find(|it| fails(inner, it.1))
                .map(|(index, it)| (format!("[{index}]"), it)),
            _ => (field.label != Label::Repeated).then(|| (String::new(), member)),
        };
        let Some((index, member)) = found else { break };
        (path, id, value) = (path + &index, inner, member);
    }
    path
}

struct Decoder<'a> {
    types: &'a Types,
    descriptors: &'a [MessageDescriptor],
    values: usize,
}

impl Decoder<'_> {
    fn decode(&mut self, id: MessageId, payload: &[u8], depth: usize) -> Result<Value, PayloadError> {
        self.values += validator::validate(self.types, id, payload, depth)?;
        if self.values > DECODED_VALUES_MAX {
            return Err(PayloadError(format!("the payload has more than {DECODED_VALUES_MAX} values")));
        }
        let failed = |error: &dyn ToString| {
            PayloadError(format!("{}: {}", self.types.messages[id].full_name, error.to_string()))
        };
        let options = SerializeOptions::new()
            .use_proto_field_name(true)
            .skip_default_fields(false)
            .stringify_64_bit_integers(false);
        let message =
            DynamicMessage::decode(self.descriptors[id].clone(), payload).map_err(|it| failed(&it))?;
        let mut value = message
            .serialize_with_options(serde_json::value::Serializer, &options)
            .map_err(|it| failed(&it))?;
        drop(message);
        self.finish(Kind::Message(id), &mut value, depth);
        Ok(value)
    }

    /// Sorts the keys of maps, shortens floats and expands each `Any`, in one value or a list of values.
    fn finish(&mut self, kind: Kind, value: &mut Value, depth: usize) {
        let types = self.types;
        let message = kind.message().map(|id| &types.messages[id]);
        let name = message.map_or("", |it| &it.full_name);
        match (value, message) {
            (value @ Value::Number(_), _)
                if kind == Kind::Scalar(Scalar::Float) || name == "google.protobuf.FloatValue" =>
            {
                *value = value.as_f64().map(|it| wire::widen(it as f32)).into();
            }
            (value, _) if name != ANY && is_special(name) && name != "google.protobuf.FloatValue" => {
                value.sort_all_objects()
            }
            (Value::Array(values), _) => values.iter_mut().for_each(|it| self.finish(kind, it, depth)),
            (Value::Object(members), _) if name == ANY => self.expand_any(members, depth),
            (Value::Object(entries), Some(entry)) if entry.is_map_entry => {
                entries.sort_keys();
                entries.values_mut().for_each(|it| self.finish(entry.fields[1].kind, it, depth + 1));
            }
            (Value::Object(members), Some(message)) => {
                for (name, member) in members {
                    if let Some(field) = message.field_named(name) {
                        self.finish(field.kind, member, depth + 1);
                    }
                }
            }
            _ => {}
        }
    }

    /// Replaces the fields of an `Any` by `@type` and the fields of its message. If the schema does not have that
    /// message, or the bytes cannot be decoded as it, they stay in `value` as base64.
    fn expand_any(&mut self, members: &mut Map<String, Value>, depth: usize) {
        let (Some(Value::String(url)), Some(Value::String(encoded))) =
            (members.get("type_url"), members.get("value"))
        else {
            return;
        };
        let id = self.types.message_named(url.rsplit('/').next().unwrap_or_default());
        // Each level of nested `Any` has its own copy of the bytes.
        self.values += id.map_or(0, |_| encoded.len() / 100);
        let decoded = id.filter(|_| self.values <= DECODED_VALUES_MAX).and_then(|id| {
            let value = self.decode(id, &BASE64_STANDARD.decode(encoded).ok()?, depth + 1).ok()?;
            Some((is_special(&self.types.messages[id].full_name), value))
        });
        let mut expanded = Map::from_iter([("@type".to_owned(), url.as_str().into())]);
        match decoded {
            Some((false, Value::Object(fields))) => expanded.extend(fields),
            Some((_, value)) => expanded.extend([("value".to_owned(), value)]),
            None => expanded.extend(members.remove_entry("value")),
        }
        *members = expanded;
    }
}
