use ottla_model::{Millis, Uuid};
use ottla_protocol::records::metadata::{
    AbortTransactionRecord, BeginTransactionRecord, MetadataRecord, PartitionChangeRecord, PartitionRecord,
    RegisterBrokerRecord, TopicRecord, UnfenceBrokerRecord,
};
use ottla_server::controller::Event;
use ottla_server::internals::{Replay, SAME_LEADER};

fn topic(id: u128, name: &str) -> [MetadataRecord; 2] {
    let topic_id = Uuid::from_u128(id);
    let partition = PartitionRecord { topic_id, partition_id: 0, leader: 1, ..Default::default() };
    [TopicRecord { name: name.into(), topic_id }.into(), partition.into()]
}

fn change(id: u128, leader: i32) -> PartitionChangeRecord {
    PartitionChangeRecord { topic_id: Uuid::from_u128(id), partition_id: 0, leader, ..Default::default() }
}

/// Returns the events of batches that follow a snapshot with the topics `a` and `b`.
fn events(batches: &[&[MetadataRecord]]) -> Vec<String> {
    let mut replay = Replay::default();
    replay.restore(&[topic(1, "a"), topic(2, "b")].concat());
    batches.iter().for_each(|batch| replay.batch(Millis(1), batch.iter()));
    let line = |it: &Event| format!("{} {:?} {:?}: {}", it.kind, it.broker, it.topic.as_deref(), it.message);
    replay.events().map(line).collect()
}

#[test]
fn elections_are_one_event_per_batch_and_a_new_epoch_is_none() {
    let batches: [&[MetadataRecord]; 3] =
        [&[change(1, 1).into()], &[change(1, 2).into()], &[change(1, 3).into(), change(2, -1).into()]];
    let expected = [
        r#"leader_changed Some(2) Some("a"): broker 2 became the leader of a-0"#,
        "leader_changed Some(3) None: the leaders of 2 partitions changed; now on 3; 1 without a leader",
    ];
    assert_eq!(events(&batches), expected);
}

#[test]
fn reassignment_starts_and_ends_in_two_records_or_in_one() {
    let moved = |replicas: &[i32], adding: Option<&[i32]>| {
        let (replicas, adding_replicas) = (Some(replicas.to_vec()), adding.map(<[_]>::to_vec));
        [PartitionChangeRecord { replicas, adding_replicas, ..change(1, SAME_LEADER) }.into()]
    };
    let expected = [
        r#"reassignment_started None Some("a"): the reassignment of a-0 started; adding 2"#,
        r#"reassignment_ended None Some("a"): the reassignment of a-0 ended; the replicas are 1,2"#,
        r#"reassignment_started None Some("a"): the reassignment of a-0 started"#,
        r#"reassignment_ended None Some("a"): the reassignment of a-0 ended; the replicas are 2,1"#,
    ];
    assert_eq!(
        events(&[&moved(&[1, 2], Some(&[2])), &moved(&[1, 2], Some(&[])), &moved(&[2, 1], None)]),
        expected
    );
}

#[test]
fn only_an_unfenced_broker_is_fenced_by_its_registration() {
    let register = || RegisterBrokerRecord { broker_id: 4, fenced: true, ..Default::default() }.into();
    let expected = [
        "broker_unfenced Some(4) None: broker 4 was unfenced",
        "broker_fenced Some(4) None: broker 4 was fenced, because it registered again",
    ];
    assert_eq!(
        events(&[&[register(), UnfenceBrokerRecord { id: 4, epoch: 1 }.into(), register()]]),
        expected
    );
}

#[test]
fn aborted_transaction_leaves_no_events() {
    let (begin, abort) = (BeginTransactionRecord::default().into(), AbortTransactionRecord::default().into());
    let expected = [r#"topic_created None Some("c"): topic c was created"#];
    assert_eq!(events(&[&topic(3, "c"), &[begin], &topic(4, "d"), &[abort]]), expected);
}

#[test]
fn only_the_last_events_are_kept() {
    let records: Vec<_> = (0..10_002).flat_map(|id| topic(id, &format!("t{id}"))).collect();
    let events = events(&[&records]);
    assert!(events.len() == 10_000 && events[0].ends_with("topic t2 was created"), "{}", events[0]);
}
