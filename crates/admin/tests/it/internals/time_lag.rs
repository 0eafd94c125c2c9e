use ottla_admin::time_lag::{GroupTimeLag, PartitionTimeLag};
use ottla_lag::Cause;
use ottla_model::TopicPartition;

fn group(lags: &[(Option<i64>, Option<Cause>)]) -> GroupTimeLag {
    let row = |(index, &(ms, cause))| {
        let lag = PartitionTimeLag {
            ms,
            cause,
            last_progress_ms: Some(0),
            measured_ms: 300_000,
            ..Default::default()
        };
        (TopicPartition::new("orders", index), lag)
    };
    GroupTimeLag { partitions: (0..).zip(lags).map(row).collect() }
}

#[test]
fn group_with_an_unknown_partition_has_a_lag_only_if_another_is_late() {
    let seconds = |lags: &[_]| group(lags).oldest().and_then(PartitionTimeLag::seconds);
    assert_eq!(seconds(&[(Some(0), None), (Some(1), None)]), Some(1));
    assert_eq!(seconds(&[(Some(0), None), (None, None)]), None);
    assert_eq!(seconds(&[(Some(90_000), Some(Cause::Slow)), (None, None)]), Some(90));
}

#[test]
fn partitions_with_one_cause_share_the_sentence_of_the_oldest() {
    let (stuck, slow) = (Some(Cause::Stuck), Some(Cause::Slow));
    let group =
        group(&[(Some(70_000), stuck), (Some(120_000), slow), (Some(400_000), stuck), (Some(5), None)]);
    assert_eq!(
        Vec::from_iter(group.findings().into_iter().map(|finding| finding.sentence)),
        [
            "orders-2 has not moved for 5 min (likewise 1 other partition)",
            "orders-1 moves, but is 2 min behind"
        ]
    );
}
