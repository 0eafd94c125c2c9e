//! Records of Apache Kafka: those that 4.4.0 wrote for the same requests, those of older versions, and compacted logs.

use ottla_metadata::features::MetadataVersion;
use ottla_model::Now;
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::records::group::{
    ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupCurrentMemberAssignmentValueTopicPartitions,
    ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataValue, GroupRecordKey, GroupRecordValue,
};

use super::*;
use crate::group::classic_state::ClassicGroup;
use crate::group::group_type::{GroupType, Key};
use crate::group::modern::ModernGroup;
use crate::machine::Replayed;

#[test]
fn join_and_session_expiry_write_the_same_bytes_as_apache_kafka() {
    let mut fixture = Fixture::new(config_with([]));
    fixture.now = Now::at(1_795_364_688_357);
    fixture.reload();
    fixture.grow_topic("codec-gzip", "MuCoQHBbTIyPiFW8_9E0KA".parse().unwrap(), 1);
    let request = ConsumerGroupHeartbeatRequest {
        group_id: "sw-cg0".into(),
        rebalance_timeout_ms: 10_000,
        ..join("17M0irsGSIaL2WOG5JI9Ow", vec!["codec-gzip".into()])
    };
    let context =
        ClientContext { version: 0, client_id: "specv-test".into(), client_host: "/127.0.0.1".into() };
    fixture.step(Event::Request {
        ticket: Ticket(1),
        context,
        request: Request::ConsumerGroupHeartbeat(request),
    });
    assert_eq!(fixture.log, written_by_kafka(95..=99));
    fixture.advance(45_000);
    assert_eq!(fixture.log[5..], written_by_kafka(107..=111));
}

#[test]
fn group_of_apache_kafka_continues_without_a_new_epoch() {
    let mut fixture = Fixture::new(config_with([]));
    fixture.grow_topic("codec-lz4", "WJzXeYNcRMSEVsZkNQBNPw".parse().unwrap(), 1);
    fixture.grow_topic("codec-none", "Mzm72oytQy6h996dagRMiw".parse().unwrap(), 1);
    fixture.log = written_by_kafka(13..=17);
    fixture.reload();
    let request = ConsumerGroupHeartbeatRequest {
        group_id: "g-new".into(),
        ..heartbeat("iDcdlZkSTZq84jsXxHzsFQ", 2, None)
    };
    let context =
        ClientContext { version: 1, client_id: "consumer-g-new-2".into(), client_host: "/127.0.0.1".into() };
    fixture.step(Event::Request {
        ticket: Ticket(1),
        context,
        request: Request::ConsumerGroupHeartbeat(request),
    });
    let [(_, Response::ConsumerGroupHeartbeat(outcome))] = &fixture.replies[..] else {
        panic!("expected one response")
    };
    assert_eq!((outcome.response.member_epoch, fixture.log.len()), (2, 5));
}

fn record(key: Key<'_>, value: GroupRecordValue) -> Record {
    records::modern(&GroupType::Consumer.key(&GROUP, key), Some(&value))
}

/// Returns a member's record and its current assignment without assignment epochs, as Kafka 4.0 wrote them.
fn member_of_kafka_4_0(member_id: &Str, state: i8, topic_id: Uuid) -> [Record; 2] {
    let member = ConsumerGroupMemberMetadataValue {
        client_id: "c".into(),
        client_host: "/h".into(),
        subscribed_topic_names: vec!["t".into()],
        classic_member_metadata: None,
        ..Default::default()
    };
    let topic = ConsumerGroupCurrentMemberAssignmentValueTopicPartitions {
        topic_id,
        partitions: vec![1, 0],
        ..Default::default()
    };
    let current = ConsumerGroupCurrentMemberAssignmentValue {
        member_epoch: 1,
        state,
        assigned_partitions: vec![topic],
        ..Default::default()
    };
    [
        record(Key::Member(member_id), GroupRecordValue::ConsumerGroupMemberMetadata(member)),
        record(Key::Current(member_id), GroupRecordValue::ConsumerGroupCurrentMemberAssignment(current)),
    ]
}

#[test]
fn group_of_kafka_4_0_gets_a_metadata_hash_and_keeps_its_assignment() {
    let mut fixture = Fixture::new(config_with([]));
    fixture.set_topic("t", 2);
    let (a, t) = (Str::from("a"), fixture.image.topics.id("t").unwrap());
    let obsolete = ConsumerGroup::new(GROUP).partition_metadata_key();
    fixture.log = member_of_kafka_4_0(&a, 0, t).to_vec();
    fixture.log.extend([
        records::modern(
            &obsolete,
            Some(&GroupRecordValue::ConsumerGroupPartitionMetadata(Default::default())),
        ),
        record(
            Key::Group,
            GroupRecordValue::ConsumerGroupMetadata(ConsumerGroupMetadataValue {
                epoch: 1,
                metadata_hash: 0,
            }),
        ),
        record(Key::Target(&a), ConsumerGroup::target_value(&[(t, 0), (t, 1)].into())),
        record(Key::TargetMetadata, GroupType::Consumer.target_metadata(1, Millis(0))),
    ]);
    fixture.reload();
    let response = fixture.heartbeat(heartbeat("a", 1, None));
    assert_eq!((response.member_epoch, response.assignment), (2, None));
    let types =
        fixture.log[6..].iter().map(|it| GroupRecordKey::decode(it.key.clone()).unwrap().record_type());
    assert_eq!(
        (types.collect::<Vec<_>>(), &fixture.log[7]),
        (vec![3, 4, 6, 8], &records::modern(&obsolete, None))
    );
    assert_eq!(fixture.group().unwrap().assignment_epoch(&a, &"t".into(), t, 0), Some(1));
}

#[test]
fn member_in_a_state_of_a_later_version_is_fenced_and_can_rejoin() {
    let mut fixture = Fixture::new(config_with([]));
    fixture.set_topic("t", 2);
    fixture.log = member_of_kafka_4_0(&"a".into(), 9, fixture.image.topics.id("t").unwrap()).to_vec();
    fixture.reload();
    assert_eq!(fixture.heartbeat(heartbeat("a", 1, None)).error_code, ErrorCode::FencedMemberEpoch.code());
    assert_eq!(assignment_of(&fixture.heartbeat(join("a", vec!["t".into()]))).unwrap().len(), 2);

    let (key, value) = (&fixture.log[0].key, Bytes::from_static(b"\0\x01later"));
    assert_eq!(
        fixture.coordinator.replay(Offset(9), None, key, Some(&value)).unwrap(),
        Replayed::UnknownVersion(1)
    );
}

#[test]
fn log_of_apache_kafka_loads_to_the_same_groups_at_every_stage_of_compaction() {
    let fixture = Fixture::new(config_with([]));
    let log = written_by_kafka(13..=51);
    for end in 1..=log.len() {
        let expected = fixture.replayed(&log[..end]);
        for cleaned in 0..=end {
            let actual = fixture.replayed(compacted(&log[..end], 0..cleaned));
            let [expected, actual] =
                [&expected, &actual].map(|it| it.committed_group::<ConsumerGroup>("g-new").ok());
            assert_eq!(expected, actual, "{end} records, of which {cleaned} are compacted");
        }
    }
}

/// A group's records also load if the cleaner has removed tombstones, or the records that tombstones delete.
#[test]
fn last_record_decides_the_group_type_whatever_compaction_has_left() {
    let mut fixture = Fixture::new(config_with([]));
    fixture.set_topic("t", 2);
    let (a, b, t) = (Str::from("a"), Str::from("b"), fixture.image.topics.id("t").unwrap());
    let partitions = vec![OffsetCommitRequestPartition { committed_offset: 7, ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic { name: "t".into(), topic_id: t, partitions }];
    let commit = OffsetCommitRequest {
        group_id: GROUP,
        generation_id_or_member_epoch: -1,
        topics,
        ..Default::default()
    };
    fixture.send(9, Request::OffsetCommit(commit));
    let offset = fixture.log.clone();
    // Both members own both partitions.
    let members = [member_of_kafka_4_0(&a, 0, t), member_of_kafka_4_0(&b, 0, t)].concat();
    let classic =
        vec![records::new_group(&ClassicGroup::new(GROUP, fixture.now.wall), MetadataVersion::LATEST)];
    let consumer = fixture.replayed(&members);
    let tombstones = consumer.groups[&GROUP].modern().unwrap().tombstones();
    let classic_tombstone = vec![records::group_tombstone(&GROUP)];

    // The number of members of the consumer group, of classic groups, and of offsets.
    let loaded = |parts: &[&Vec<Record>]| {
        let coordinator = fixture.replayed(parts.iter().copied().flatten());
        let group = coordinator.committed_group::<ConsumerGroup>(&GROUP).ok();
        (
            group.map(|it| it.membership.members.len()),
            coordinator.counts().empty,
            coordinator.counts().offsets,
        )
    };
    assert_eq!(loaded(&[&tombstones, &classic_tombstone]), (None, 0, 0));
    assert_eq!(loaded(&[&offset, &members]), (Some(2), 0, 1));
    assert_eq!(loaded(&[&offset, &classic, &members]), (Some(2), 0, 1));
    assert_eq!(loaded(&[&offset, &members, &classic]), (None, 1, 1));
    assert_eq!(loaded(&[&offset, &tombstones, &classic]), (None, 1, 1));
}
