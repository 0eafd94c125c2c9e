//! Derives the mutations of a valid request from its schema. Each changes one field, in the first entry of each list.
//!
//! | name | the field is |
//! |---|---|
//! | `=-1`, `=-7` | negative: the usual value for "none", and one without a meaning |
//! | `=empty` | zero, the zero id, or an empty string, list or byte string |
//! | `=null` | null, even if the schema forbids that |
//! | `=unknown` | a name, id or number that does not exist, bytes without a meaning, or a tag that no schema has |
//! | `=negated` | the opposite boolean |
//! | `=repeated` | a list whose first entry is appended again |
//! | `=duplicated` | copied from the first entry of a list to the second, which otherwise differs |
//! | `=split` | a list whose first entry becomes two with the same name, each with a part of the nested list |

use anyhow::{Result, ensure};
use ottla_model::Uuid;
use ottla_protocol::ApiKey;
use ottla_protocol::MessageSchema;
use ottla_protocol::schema::Type;
use serde_json::{Value, json};

use super::codec;

/// The value of `=unknown` for names.
pub const UNKNOWN_NAME: &str = "unknown";
/// The value of `=unknown` for ids.
pub const UNKNOWN_ID: Uuid = Uuid([0x77; 16]);

/// Returns the name and request of each mutation of a [complete](codec::complete) request.
pub fn of(schema: &MessageSchema, version: i16, valid: &Value) -> Vec<(String, Value)> {
    let mut all = variants(Type::Struct(schema.body), version, valid);
    if schema.flexible.contains(version) {
        all.push((".Tag=unknown".to_owned(), with(valid, codec::UNKNOWN_TAG, json!(true))));
    }
    all.into_iter().map(|(name, request)| (name[1..].to_owned(), request)).collect()
}

/// Returns the mutations of one value. Each name is the path below the value and the kind of mutation.
fn variants(ty: Type, version: i16, valid: &Value) -> Vec<(String, Value)> {
    let own = match ty {
        Type::Bool => vec![("negated", json!(*valid != true))],
        Type::Struct(_) => Vec::new(),
        Type::Uint16 | Type::Uint32 | Type::Uuid => vec![("empty", codec::empty(ty))],
        Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64 | Type::Float64 => {
            vec![("-1", json!(-1)), ("-7", json!(-7)), ("empty", codec::empty(ty))]
        }
        Type::String | Type::Bytes | Type::Records | Type::Array(_) => {
            vec![("empty", codec::empty(ty)), ("null", Value::Null)]
        }
    };
    let own = own.into_iter().chain(unknown(ty).map(|value| ("unknown", value)));
    let mut all: Vec<_> = own.map(|(kind, value)| (format!("={kind}"), value)).collect();
    match (ty, valid) {
        (Type::Struct(schema), Value::Object(_)) => {
            for field in codec::fields(schema, version) {
                let mut nested = variants(field.ty, version, &valid[field.name]);
                if matches!(field.ty, Type::Struct(_)) && field.nullable.contains(version) {
                    nested.push(("=null".to_owned(), Value::Null));
                }
                for (name, value) in nested {
                    all.push((format!(".{}{name}", field.name), with(valid, field.name, value)));
                }
            }
        }
        (Type::Records, Value::Object(_)) => {
            for (field, ty) in codec::BATCH_FIELDS {
                let nested = variants(ty, version, &valid[field]).into_iter();
                all.extend(
                    nested.map(|(name, value)| (format!(".{field}{name}"), with(valid, field, value))),
                );
            }
        }
        (Type::Array(element), Value::Array(entries)) if !entries.is_empty() => {
            all.extend(entry_variants(*element, version, entries));
        }
        (Type::Array(element), _) => {
            all.extend(unknown(*element).map(|one| ("[]=unknown".into(), json!([one]))))
        }
        _ => {}
    }
    all.retain(|(_, value)| value != valid);
    all
}

fn entry_variants(ty: Type, version: i16, entries: &[Value]) -> Vec<(String, Value)> {
    let (first, rest) = (&entries[0], &entries[1..]);
    let list = |head: &[Value], tail: &[Value]| Value::Array([head, tail].concat());
    let prefix = if first.is_object() { "" } else { "[]" };
    let changed = |(name, entry): (String, Value)| (format!("{prefix}{name}"), list(&[entry], rest));
    let mut all: Vec<_> = variants(ty, version, first).into_iter().map(changed).collect();
    all.push(("=repeated".to_owned(), list(entries, &entries[..1])));
    all.extend(split(first).map(|parts| ("=split".to_owned(), list(&parts, rest))));
    if let (Value::Object(fields), [second, rest @ ..]) = (first, rest) {
        for (name, value) in fields {
            let copy = with(second, name, value.clone());
            all.push((format!(".{name}=duplicated"), list(&[first.clone(), copy], rest)));
        }
    }
    all
}

/// Splits an entry in two at the first nested list that has more than one entry.
fn split(entry: &Value) -> Option<[Value; 2]> {
    entry.as_object()?.iter().find_map(|(name, value)| {
        let parts = match value.as_array()?.as_slice() {
            [] => return None,
            [only] => split(only)?.map(|part| json!([part])),
            [first, rest @ ..] => [json!([first]), json!(rest)],
        };
        Some(parts.map(|part| with(entry, name, part)))
    })
}

fn unknown(ty: Type) -> Option<Value> {
    Some(match ty {
        Type::Int8 | Type::Int16 | Type::Uint16 => json!(77),
        // More partitions than one request may create, and more milliseconds than a request takes.
        Type::Int32 | Type::Uint32 | Type::Int64 => json!(77_777),
        Type::Uuid => json!(UNKNOWN_ID.to_string()),
        Type::String => json!(UNKNOWN_NAME),
        Type::Bytes | Type::Records => codec::hex(UNKNOWN_NAME.as_bytes()),
        Type::Bool | Type::Float64 | Type::Array(_) | Type::Struct(_) => return None,
    })
}

fn with(object: &Value, name: &str, value: Value) -> Value {
    let mut changed = object.clone();
    changed[name] = value;
    changed
}

/// Tests the mutations of a small request.
pub fn cover_every_field() -> Result<()> {
    let schema = ApiKey::DeleteRecords.request_schema();
    let partitions = [json!({"PartitionIndex": 0, "Offset": 1}), json!({"PartitionIndex": 1, "Offset": 2})];
    let valid = json!({"Topics": [{"Name": "t", "Partitions": partitions}], "TimeoutMs": 9});
    let all = of(schema, 2, &valid);
    let kinds_of = |path: &str| {
        let kinds = all.iter().filter_map(|(name, _)| name.strip_prefix(path)?.strip_prefix('='));
        kinds.collect::<Vec<_>>().join(" ")
    };
    for (path, expected) in [
        ("Topics", "empty null repeated split"),
        ("Topics.Name", "empty null unknown"),
        ("Topics.Partitions", "empty null repeated"),
        ("Topics.Partitions.PartitionIndex", "-1 -7 unknown duplicated"),
        ("Topics.Partitions.Offset", "-1 -7 empty unknown duplicated"),
        ("TimeoutMs", "-1 -7 empty unknown"),
        ("Tag", "unknown"),
    ] {
        ensure!(kinds_of(path) == expected, "the mutations of {path} are: {}", kinds_of(path));
    }
    let parts = partitions.map(|partition| json!({"Name": "t", "Partitions": [partition]}));
    let split = ("Topics=split".to_owned(), json!({"Topics": parts, "TimeoutMs": 9}));
    ensure!(all.contains(&split), "no mutation is {split:?}");
    Ok(())
}
