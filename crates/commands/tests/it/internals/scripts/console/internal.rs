use bytes::Bytes;
use ottla_client::model::Uuid;
use ottla_client::protocol::records::group::{
    GroupMetadataKey, GroupMetadataValue, GroupRecordKey, GroupRecordValue, OffsetCommitKey,
    OffsetCommitValue,
};
use ottla_commands::internals::Internal;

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
