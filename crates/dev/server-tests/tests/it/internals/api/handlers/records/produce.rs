use bytes::Bytes;
use ottla_protocol::Records;
use ottla_protocol::api::produce::{PartitionProduceData, TopicProduceData};
use ottla_server::internals::{drop_repeated, has_repeated};

#[test]
fn last_entry_wins_when_a_partition_is_repeated() {
    let topic = |name: &'static str, partitions: &[(i32, &'static [u8])]| TopicProduceData {
        name: name.into(),
        partition_data: partitions
            .iter()
            .map(|&(index, bytes)| PartitionProduceData {
                index,
                records: Some(Records::Bytes(Bytes::from_static(bytes))),
            })
            .collect(),
        ..Default::default()
    };
    let unique = vec![topic("a", &[(0, b"1"), (1, b"2")]), topic("b", &[(0, b"3")])];
    assert!(!has_repeated(&topic("a", &[(0, b"1"), (128, b"2"), (-128, b"3")]).partition_data));
    let mut topics = unique.clone();
    drop_repeated(&mut topics);
    assert_eq!(topics, unique);
    let mut topics = vec![
        topic("a", &[(0, b"1"), (1, b"2"), (0, b"3"), (0, b"4")]),
        topic("b", &[(0, b"5")]),
        topic("a", &[(1, b"6")]),
        topic("b", &[(0, b"7")]),
    ];
    drop_repeated(&mut topics);
    assert_eq!(topics, [topic("a", &[(0, b"4"), (1, b"6")]), topic("b", &[(0, b"7")])]);
}
