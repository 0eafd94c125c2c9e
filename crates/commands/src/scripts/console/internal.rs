//! Records of internal topics as Apache's formatters print them: JSON objects without anything between them.

use std::io::{Result, Write};

use ottla_client::RecordRef;
use ottla_client::protocol::DecodeError;
use serde_json::{Value, json};

use super::super::record_json::{self, Coordinator};

/// The records of one coordinator.
pub struct Internal {
    coordinator: Coordinator,
    /// The types of keys whose records are printed.
    types: &'static [i16],
    /// What a key's type is called.
    type_name: &'static str,
}

impl Internal {
    /// The formatter of this name.
    pub fn new(name: &str) -> Option<Self> {
        let of = |coordinator, types, type_name| Some(Self { coordinator, types, type_name });
        match name {
            "OffsetsMessageFormatter" => of(Coordinator::GROUP, &[0, 1], "type"),
            "GroupMetadataMessageFormatter" => of(Coordinator::GROUP, &[2], "type"),
            "ShareGroupMessageFormatter" => of(Coordinator::GROUP, &[10, 11, 12, 13, 14, 15], "type"),
            "TransactionLogMessageFormatter" => of(Coordinator::TRANSACTION, &[0], "type"),
            "ShareGroupStateMessageFormatter" => of(Coordinator::SHARE, &[0, 1], "version"),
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
        let record_type = record_json::record_type(key)?;
        if !self.types.contains(&record_type) {
            return Ok(None);
        }
        Ok(self.coordinator.decode(key, value)?.map(|record| {
            let value = record.value.map(|(version, data)| json!({"version": version, "data": data}));
            json!({"key": {(self.type_name): record_type, "data": record.key}, "value": value})
        }))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_client::model::Uuid;
    use ottla_client::protocol::records::group::{
        GroupMetadataKey, GroupMetadataValue, GroupRecordKey, GroupRecordValue, OffsetCommitKey,
        OffsetCommitValue,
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
