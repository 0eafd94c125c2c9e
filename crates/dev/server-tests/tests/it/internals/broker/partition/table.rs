use std::sync::Arc;

use ottla_model::{ErrorCode, Uuid};
use ottla_server::broker::partition::{PartitionTable, TopicPartitions};

fn topic(name: &str, id: u128) -> TopicPartitions {
    TopicPartitions { name: name.into(), id: Uuid::from_u128(id), partitions: vec![None] }
}

fn table_of(count: u128) -> PartitionTable {
    let mut table = PartitionTable::default();
    (0..count).for_each(|id| table.insert(topic(&format!("t-{id}"), id)));
    table
}

fn has(table: &PartitionTable, name: &str) -> bool {
    table.by_name(name, 0).err() == Some(ErrorCode::NotLeaderOrFollower)
}

#[test]
fn changes_do_not_affect_an_earlier_table() {
    let before = table_of(1_000);
    let mut after = before.clone();
    (0..500).for_each(|id| drop(after.remove(Uuid::from_u128(id)).unwrap()));
    after.insert(topic("new", 1_000));
    for id in 0..1_000 {
        let (name, uuid) = (format!("t-{id}"), Uuid::from_u128(id));
        assert!(has(&before, &name) && before.topic_by_id(uuid).is_some());
        assert_eq!((has(&after, &name), after.topic_by_id(uuid).is_some()), (id >= 500, id >= 500));
    }
    assert!(has(&after, "new") && !has(&before, "new"));
}

#[test]
fn change_copies_only_a_small_part_of_the_table() {
    let before = table_of(10_000);
    let mut after = before.clone();
    after.insert(topic("new", 10_000));
    // The two maps hold one reference to a topic each, and every copied part adds one.
    let copied = before.by_id.values().filter(|topic| Arc::strong_count(topic) > 2).count();
    assert!((1..500).contains(&copied), "{copied} topics were copied");
}
