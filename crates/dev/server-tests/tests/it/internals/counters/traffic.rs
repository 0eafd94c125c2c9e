use ottla_model::Uuid;
use ottla_server::internals::{TrafficTable, TrafficTotals};

#[test]
fn totals_keep_moved_partitions_and_deleted_topics() {
    let (table, topic_id) = (TrafficTable::default(), Uuid::from_u128(7));
    table.of(Uuid::from_u128(8), 0);
    for partition in [0, 1, 0] {
        table.of(topic_id, partition).fetched(10);
    }
    let expected = TrafficTotals([0, 0, 0, 0, 30, 3, 0]);
    assert_eq!(table.totals(), (expected, vec![(topic_id, expected)]));
    table.remove(topic_id);
    assert_eq!(table.totals(), (expected, Vec::new()));
}
