//! Decodes the records of the metadata log and of the coordinators' topics to their fields, under Kafka's names.

use bytes::Bytes;
use ottla_protocol::Tree;
use ottla_protocol::records::group::{GroupRecordKey, GroupRecordValue};
use ottla_protocol::records::metadata::MetadataRecord;
use ottla_protocol::records::share::{ShareRecordKey, ShareRecordValue};
use ottla_protocol::records::transaction::{TransactionRecordKey, TransactionRecordValue};
use serde_json::{Value, json};

type Decoding = Result<Value, Box<dyn std::error::Error>>;

/// An internal topic whose records can be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InternalTopic {
    /// `__cluster_metadata`.
    Metadata,
    /// `__consumer_offsets`.
    ConsumerOffsets,
    /// `__transaction_state`.
    TransactionState,
    /// `__share_group_state`.
    ShareGroupState,
}

impl InternalTopic {
    /// Returns the topic with this name.
    pub fn named(topic: &str) -> Option<Self> {
        match topic {
            "__cluster_metadata" => Some(Self::Metadata),
            "__consumer_offsets" => Some(Self::ConsumerOffsets),
            "__transaction_state" => Some(Self::TransactionState),
            "__share_group_state" => Some(Self::ShareGroupState),
            _ => None,
        }
    }

    /// Returns an object with `offset`, `record`, `version` and `fields`, and for a coordinator with `type` and `key`.
    /// If the record cannot be decoded, it is the object of [`undecodable`].
    pub fn decode(self, offset: i64, key: Option<Bytes>, value: Option<Bytes>) -> Value {
        let decode = match self {
            Self::Metadata => metadata,
            Self::ConsumerOffsets => consumer_offsets,
            Self::TransactionState => transaction_state,
            Self::ShareGroupState => share_group_state,
        };
        decode(offset, key.clone(), value.clone())
            .unwrap_or_else(|error| undecodable(offset, key.as_deref(), value.as_deref(), &error.to_string()))
    }
}

/// Returns the bytes of a record, with the reason in the field `undecodable`.
pub fn undecodable(offset: i64, key: Option<&[u8]>, value: Option<&[u8]>, reason: &str) -> Value {
    json!({"offset": offset, "undecodable": reason, "key": key.map(text_or_hex), "value": value.map(text_or_hex)})
}

fn metadata(offset: i64, _: Option<Bytes>, value: Option<Bytes>) -> Decoding {
    let (version, message) = MetadataRecord::decode(value.ok_or("the value is null")?)?;
    Ok(json!({
        "offset": offset,
        "record": message.name(),
        "version": version,
        "fields": tree_value(message.tree(version)),
    }))
}

/// The shape of all coordinators' records: a typed key, and a value of a version or a tombstone.
macro_rules! coordinator {
    ($name:ident, $key:ident, $value:ident) => {
        fn $name(offset: i64, key: Option<Bytes>, value: Option<Bytes>) -> Decoding {
            let key = $key::decode(key.ok_or("the key is null")?)?;
            let (version, fields) = match value.map(|it| $value::decode(key.record_type(), it)).transpose()? {
                None => ("TOMBSTONE".into(), Value::Null),
                Some((version, value)) => (Value::from(version), tree_value(value.tree(version))),
            };
            Ok(json!({
                "offset": offset,
                "type": key.record_type(),
                "record": key.name(),
                "key": tree_value(key.tree()),
                "version": version,
                "fields": fields,
            }))
        }
    };
}

coordinator!(consumer_offsets, GroupRecordKey, GroupRecordValue);
coordinator!(transaction_state, TransactionRecordKey, TransactionRecordValue);
coordinator!(share_group_state, ShareRecordKey, ShareRecordValue);

/// Returns bytes as text if they are printable, and otherwise as `hex:…`.
pub fn text_or_hex(bytes: &[u8]) -> Value {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.chars().any(char::is_control) => text.into(),
        _ => bytes.iter().fold("hex:".to_owned(), |hex, byte| hex + &format!("{byte:02x}")).into(),
    }
}

/// Returns a message's fields under Kafka's names.
pub fn tree_value(tree: Tree) -> Value {
    match tree {
        Tree::Null => Value::Null,
        Tree::Bool(value) => value.into(),
        Tree::Int(value) => value.into(),
        Tree::Float(value) => value.into(),
        Tree::Uuid(value) => value.to_string().into(),
        Tree::String(value) => (*value).into(),
        Tree::Bytes(value) => text_or_hex(&value),
        Tree::Array(items) => items.into_iter().map(tree_value).collect(),
        Tree::Struct(fields) => Value::Object(
            fields.into_iter().map(|(name, field)| (name.to_owned(), tree_value(field))).collect(),
        ),
    }
}
