use ottla_admin::internals::{Transition, Values};
use ottla_admin::topics::{PartitionView, TopicView};
use ottla_model::Uuid;

#[test]
fn only_changes_that_can_lose_records_or_fail_writes_are_risks() {
    let values = |text: &str| -> Values {
        text.split(' ').filter_map(|it| it.split_once('=')).map(|(a, b)| (a.into(), b.into())).collect()
    };
    let partitions = vec![PartitionView { replicas: vec![1, 2, 3], isr: vec![1, 2], ..Default::default() }];
    let topics =
        [TopicView { name: "t".into(), id: Uuid::ZERO, is_internal: false, partitions, configs: vec![] }];
    for (old, set, expected) in [
        ("", "retention.ms=7", &["older than 7 ms"][..]),
        ("", "retention.ms=-1 retention.bytes=-1", &[]),
        ("", "retention.ms=60001", &[]),
        ("retention.ms=-1", "retention.ms=86400000", &["older than 1 d"]),
        ("", "retention.bytes=1024", &["beyond 1 KiB"]),
        ("cleanup.policy=compact", "retention.ms=7", &[]),
        ("cleanup.policy=compact", "cleanup.policy=compact,delete", &["older than 1 min"]),
        ("cleanup.policy=compact", "cleanup.policy=delete retention.ms=-1", &[]),
        ("", "cleanup.policy=compact", &["latest record of each key"]),
        ("", "cleanup.policy=", &[]),
        ("remote.log.delete.on.disable=true", "remote.storage.enable=false", &["only in the object store"]),
        ("remote.log.delete.on.disable=false", "remote.storage.enable=false", &[]),
        ("", "unclean.leader.election.enable=TRUE", &["can lose"]),
        ("", "max.message.bytes=100", &["larger than 100 B"]),
        ("", "delivery.delay.ms=5", &[]),
        ("delivery.delay.ms=5", "delivery.delay.ms=6", &[]),
        ("delivery.delay.ms=5", "delivery.delay.ms=4", &["shorter delay"]),
        ("delivery.delay.ms=5", "delivery.delay.ms=0", &["delivered at once"]),
        ("delivery.mode=scheduled", "delivery.mode=immediate", &["delivered at once"]),
        ("delivery.mode=scheduled", "retention.bytes=1024", &["beyond 1 KiB", "not due"]),
        ("retention.bytes=1024", "delivery.delay.ms=5", &["not due"]),
        ("retention.bytes=1024 delivery.delay.ms=5", "retention.bytes=2048", &[]),
        ("", "min.insync.replicas=2", &[]),
        ("", "min.insync.replicas=3", &["fewer than 3"]),
        ("", "min.insync.replicas=5", &["exceeds the replication factor", "fewer than 5"]),
    ] {
        let old = format!("cleanup.policy=delete retention.ms=60000 retention.bytes=-1 {old}");
        let (new, changed) = (values(&format!("{old} {set}")), values(set).into_keys().collect());
        let risks = Transition { old: values(&old), new, changed }.risks(Some("t"), &topics);
        assert_eq!(risks.len(), expected.len(), "{set}: {risks:?}");
        assert!(risks.iter().zip(expected).all(|(risk, text)| risk.contains(text)), "{set}: {risks:?}");
    }
}
