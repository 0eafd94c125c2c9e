//! Records of internal topics as Apache's formatters print them: JSON objects without anything between them.

use std::io::{Result, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ottla_client::RecordRef;
use ottla_client::protocol::records::group::{GroupRecordKey, GroupRecordValue};
use ottla_client::protocol::records::share::{ShareRecordKey, ShareRecordValue};
use ottla_client::protocol::records::transaction::{TransactionRecordKey, TransactionRecordValue};
use ottla_client::protocol::schema::{DefaultValue, MessageSchema, StructSchema, Type};
use ottla_client::protocol::{DecodeError, Decoder, Tree};
use serde_json::{Map, Value, json};

type Schemas = &'static [&'static MessageSchema];

/// The records of one coordinator.
pub struct Internal {
    keys: Schemas,
    values: Schemas,
    /// The types of keys whose records are printed.
    types: &'static [i16],
    /// What a key's type is called.
    type_name: &'static str,
}

impl Internal {
    /// The formatter of this name.
    pub fn new(name: &str) -> Option<Self> {
        let of = |keys, values, types, type_name| Some(Self { keys, values, types, type_name });
        match name {
            "OffsetsMessageFormatter" => {
                of(GroupRecordKey::SCHEMAS, GroupRecordValue::SCHEMAS, &[0, 1], "type")
            }
            "GroupMetadataMessageFormatter" => {
                of(GroupRecordKey::SCHEMAS, GroupRecordValue::SCHEMAS, &[2], "type")
            }
            "ShareGroupMessageFormatter" => {
                of(GroupRecordKey::SCHEMAS, GroupRecordValue::SCHEMAS, &[10, 11, 12, 13, 14, 15], "type")
            }
            "TransactionLogMessageFormatter" => {
                of(TransactionRecordKey::SCHEMAS, TransactionRecordValue::SCHEMAS, &[0], "type")
            }
            "ShareGroupStateMessageFormatter" => {
                of(ShareRecordKey::SCHEMAS, ShareRecordValue::SCHEMAS, &[0, 1], "version")
            }
            _ => None,
        }
    }

    pub fn write(&self, record: &RecordRef<'_>, out: &mut impl Write) -> Result<()> {
        match self.json(record.key(), record.value()) {
            Ok(Some(json)) => write!(out, "{json}"),
            Ok(None) => Ok(()),
            Err(error) => {
                eprintln!("ERROR Could not read record at offset {} due to: {error}", record.offset().0);
                Ok(())
            }
        }
    }

    /// `None` for a record that is not printed.
    fn json(
        &self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> std::result::Result<Option<Value>, DecodeError> {
        let Some(key) = key else { return Ok(None) };
        let mut key = Decoder::new(Bytes::copy_from_slice(key));
        let record_type = key.i16()?;
        let of_type =
            |schemas: Schemas| schemas.iter().find(|schema| schema.api_key == Some(record_type)).copied();
        let (true, Some(keys), Some(values)) =
            (self.types.contains(&record_type), of_type(self.keys), of_type(self.values))
        else {
            return Ok(None);
        };
        let data = |schema: &MessageSchema, decoder: &mut Decoder, version| {
            Ok(of_struct(schema.body, schema.decode(decoder, version)?.tree(version)))
        };
        let key = json!({(self.type_name): record_type, "data": data(keys, &mut key, 0)?});
        let value = match value {
            Some(value) => {
                let mut value = Decoder::new(Bytes::copy_from_slice(value));
                let version = value.i16()?;
                json!({"version": version, "data": data(values, &mut value, version)?})
            }
            None => Value::Null,
        };
        Ok(Some(json!({"key": key, "value": value})))
    }
}

/// Converts a struct to JSON with Java's field names. Tagged fields are omitted if they have their default value.
fn of_struct(schema: &StructSchema, tree: Tree) -> Value {
    let Tree::Struct(values) = tree else { return Value::Null };
    let mut fields = Map::new();
    for (name, value) in values {
        let Some(field) = schema.fields.iter().find(|field| field.name == name) else { continue };
        if field.tag.is_none() || !is_default(&value, field.default) {
            let (first, rest) = name.split_at(1);
            fields.insert(first.to_lowercase() + rest, of_value(&field.ty, value));
        }
    }
    Value::Object(fields)
}

fn of_value(ty: &Type, tree: Tree) -> Value {
    match (ty, tree) {
        (Type::Struct(schema), tree) => of_struct(schema, tree),
        (Type::Array(ty), Tree::Array(values)) => {
            values.into_iter().map(|value| of_value(ty, value)).collect()
        }
        (_, Tree::Bool(value)) => value.into(),
        (_, Tree::Int(value)) => value.into(),
        (_, Tree::Float(value)) => value.into(),
        (_, Tree::Uuid(value)) => value.to_string().into(),
        (_, Tree::String(value)) => value.as_str().into(),
        (_, Tree::Bytes(value)) => STANDARD.encode(value).into(),
        (_, Tree::Null | Tree::Array(_) | Tree::Struct(_)) => Value::Null,
    }
}

fn is_default(tree: &Tree, default: DefaultValue) -> bool {
    match (tree, default) {
        (Tree::Null, _) => default == DefaultValue::Null,
        (Tree::Int(value), DefaultValue::Int(default)) => *value == default,
        (Tree::Bool(value), DefaultValue::Bool(default)) => *value == default,
        (_, DefaultValue::Null) => false,
        (Tree::Bool(value), _) => !value,
        (Tree::Int(value), _) => *value == 0,
        (Tree::Float(value), _) => *value == 0.0,
        (Tree::Uuid(value), _) => value.is_zero(),
        (Tree::String(value), _) => value.as_str().is_empty(),
        (Tree::Bytes(value), _) => value.is_empty(),
        (Tree::Array(values), _) => values.is_empty(),
        (Tree::Struct(_), _) => false,
    }
}

#[cfg(test)]
mod tests {
    use ottla_client::model::Uuid;
    use ottla_client::protocol::records::group::{
        GroupMetadataKey, GroupMetadataValue, OffsetCommitKey, OffsetCommitValue,
    };

    use super::*;

    #[test]
    fn records_are_what_java_prints() {
        let key = OffsetCommitKey { group: "g".into(), topic: "t".into(), partition: 3 };
        let key = GroupRecordKey::OffsetCommit(key).encode().unwrap();
        let value = |topic_id| OffsetCommitValue {
            offset: 7,
            leader_epoch: 1,
            metadata: "".into(),
            commit_timestamp: 5,
            expire_timestamp: -1,
            topic_id,
        };
        let value = |topic_id| GroupRecordValue::OffsetCommit(value(topic_id)).encode(4).unwrap();
        let offsets = Internal::new("OffsetsMessageFormatter").unwrap();
        let shown = |key: &[u8], value: Option<Bytes>| {
            offsets.json(Some(key), value.as_deref()).unwrap().map(|json| json.to_string())
        };
        let start = r#"{"key":{"type":1,"data":{"group":"g","topic":"t","partition":3}},"value":"#;
        let data = r#"{"version":4,"data":{"offset":7,"leaderEpoch":1,"metadata":"","commitTimestamp":5"#;
        assert_eq!(shown(&key, Some(value(Uuid::ZERO))).unwrap(), format!("{start}{data}}}}}}}"));
        let id: Uuid = "AAAAAAAAAAAAAAAAAAAAAQ".parse().unwrap();
        assert_eq!(
            shown(&key, Some(value(id))).unwrap(),
            format!(r#"{start}{data},"topicId":"AAAAAAAAAAAAAAAAAAAAAQ"}}}}}}"#)
        );
        assert_eq!(shown(&key, None).unwrap(), format!("{start}null}}"));
        let group = GroupRecordKey::GroupMetadata(GroupMetadataKey { group: "g".into() }).encode().unwrap();
        assert_eq!(shown(&group, None), None);

        let value = GroupMetadataValue { current_state_timestamp: 5, ..Default::default() };
        let value = GroupRecordValue::GroupMetadata(value).encode(3).unwrap();
        let groups = Internal::new("GroupMetadataMessageFormatter").unwrap();
        let printed = r#"{"key":{"type":2,"data":{"group":"g"}},"value":{"version":3,"data":{"protocolType":"","generation":0,"protocol":null,"leader":null,"currentStateTimestamp":5,"members":[]}}}"#;
        assert_eq!(groups.json(Some(&group), Some(&value)).unwrap().unwrap().to_string(), printed);
        assert!(offsets.json(Some(&key[..4]), None).is_err());
    }
}
