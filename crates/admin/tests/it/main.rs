//! Plans and views against a broker inside the test.

mod balancer;
mod health;
mod health_notes;
mod internals;
mod schemas;

use ottla_admin::configs::{self, Scope};
use ottla_admin::offsets::Leaderless;
use ottla_admin::reset::{ResetPlan, ResetTo};
use ottla_admin::selection::{self, Selection};
use ottla_admin::tiering::{PartitionTier, Tiers};
use ottla_admin::topics::{self, Detail};
use ottla_admin::{Error, groups};
use ottla_client::admin::{ConfigResourceType, NewTopic, Resource};
use ottla_client::blocking::block_on;
use ottla_client::{Admin, ClientConfig, Producer, Record};
use ottla_model::{Millis, Offset, TopicPartition};
use ottla_testing::TestBroker;
use ottla_timers::Timer;

/// Starts a broker with the topic `t`. Partition 0 has the offsets 2 to 10, and partition 1 is empty.
async fn broker() -> (TestBroker, Admin, [TopicPartition; 2]) {
    let broker = TestBroker::start().await;
    let config = ClientConfig::default().with("bootstrap.servers", broker.bootstrap_servers()).unwrap();
    let (admin, producer) = (Admin::new(&config).unwrap(), Producer::new(&config).unwrap());
    let configs = vec![("retention.ms".into(), "-1".into())];
    let topic = NewTopic { name: "t".into(), partitions: Some(2), configs, ..Default::default() };
    admin.create_topic(&topic).await.unwrap();
    for time in 0..10 {
        let record = Record { partition: Some(0), timestamp: Some(Millis(time * 1000)), ..Record::to("t") };
        producer.send(record).await.unwrap().await.unwrap();
    }
    let partitions = [0, 1].map(|index| TopicPartition::new("t", index));
    admin.delete_records(&partitions[0], Some(Offset(2))).await.unwrap();
    (broker, admin, partitions)
}

#[test]
fn reset_plans_stay_within_the_log_and_lag_follows_the_commit() {
    let _timer = Timer::MetadataSpacing.set_ms(10);
    block_on(async {
        let (_broker, admin, partitions) = broker().await;
        let plan = async |to| ResetPlan::new(&admin, "g", &partitions, &to, Leaderless::Skip).await;
        assert_eq!(plan(ResetTo::Shift(1)).await, Err(Error::NothingToShift(partitions[0].clone())));
        plan(ResetTo::Offset(4)).await.unwrap().commit(&admin).await.unwrap();
        for (to, expected) in [
            (ResetTo::Earliest, [(Some(2), 2), (Some(0), 0)]),
            (ResetTo::Latest, [(Some(10), 10), (Some(0), 0)]),
            (ResetTo::Time(Millis(6500)), [(Some(7), 7), (None, 0)]),
            (ResetTo::Offset(99), [(Some(99), 10), (Some(99), 0)]),
            (ResetTo::Shift(-3), [(Some(1), 2), (Some(-3), 0)]),
            (ResetTo::Current, [(Some(4), 4), (Some(0), 0)]),
        ] {
            let resets = plan(to.clone()).await.unwrap().partitions.into_values();
            assert_eq!(
                resets.map(|reset| (reset.requested, reset.new)).collect::<Vec<_>>(),
                expected,
                "{to:?}"
            );
        }
        let group = groups::describe(&admin, &groups::list(&admin, &[]).await.unwrap()[0]).await.unwrap();
        let lags: Vec<_> = groups::lag(&admin, &group).await.unwrap().iter().map(|row| row.lag()).collect();
        assert_eq!(lags, [Some(6), Some(0)]);
    });
}

#[test]
fn tier_of_a_broker_without_the_private_api_has_only_offsets() {
    block_on(async {
        let (_broker, admin, partitions) = broker().await;
        let (metadata, timeout) = (admin.metadata().await.unwrap(), admin.client().api_timeout());
        assert!(!Tiers::of_topic(&admin, &metadata, &"t".into(), timeout).await.is_tiered("t"));
        let tiers = Tiers::of_tiered(&admin, &metadata, &["t".into()], timeout).await;
        assert_eq!(
            tiers.partition(&partitions[0]),
            PartitionTier { local_start: Some(2), ..Default::default() }
        );
        assert_eq!(tiers.sum(metadata.topic("t").unwrap(), |it| it.remote_bytes), None);
    });
}

#[test]
fn topics_are_selected_and_described_across_pages() {
    block_on(async {
        let (_broker, admin, partitions) = broker().await;
        let metadata = admin.metadata().await.unwrap();
        let select = |topic: &str, partitions| {
            selection::partitions(&metadata, &[Selection { topic: topic.into(), partitions }])
        };
        assert_eq!(select("t", None).unwrap(), partitions);
        assert_eq!(select("u", None), Err(Error::UnknownTopic("u".into())));
        let error = select("t", Some(vec![7])).unwrap_err();
        assert_eq!(error.to_string(), "partition 7 does not exist: topic t has 2 partitions");
        let chosen = selection::topics(&metadata, &["?".parse().unwrap()]).unwrap();
        for (detail, has_elr) in [(Detail::Basic, false), (Detail::Full { page_size: 1 }, true)] {
            let topic = topics::describe(&admin, &chosen, detail).await.unwrap().remove(0);
            let found: Vec<_> =
                topic.partitions.iter().map(|it| (it.index, it.leader, it.elr.is_some())).collect();
            assert_eq!(found, [(0, Some(1), has_elr), (1, Some(1), has_elr)]);
            let overrides = topic.configs.iter().filter(|config| config.is_override);
            assert_eq!(overrides.map(|config| &*config.name).collect::<Vec<_>>(), ["retention.ms"]);
        }
    });
}

#[test]
fn cluster_wide_default_is_dynamic_for_a_broker_but_not_its_own() {
    block_on(async {
        let (_broker, admin, _) = broker().await;
        let broker = |name: &str| Resource { kind: ConfigResourceType::Broker, name: name.into() };
        configs::alter(&admin, &broker(""), &[("log.retention.ms".into(), "-1".into())], &[]).await.unwrap();
        for (name, scope, expected) in
            [("", Scope::Own, true), ("1", Scope::Dynamic, true), ("1", Scope::Own, false)]
        {
            let found = configs::describe(&admin, &broker(name), scope).await.unwrap();
            assert_eq!(
                found.iter().any(|config| config.name == "log.retention.ms"),
                expected,
                "{name} {scope:?}"
            );
        }
        assert_eq!(configs::require(&admin, &broker("7")).await, Err(Error::UnknownBroker(7)));
    });
}
