//! Consumers with `group.protocol=consumer`, and share consumers, against nodes in this process.

pub mod scenario;

use ottla_client::blocking::{Consumer, Producer, ShareConsumer, block_on};
use ottla_client::model::{ErrorCode, Offset};
use ottla_client::protocol::api::api_versions::ApiVersionsRequest;
use ottla_client::{ClientConfig, Error};
use ottla_poll::until;
use ottla_testing::{ApiKey, Fault, TestCluster};

use self::scenario::{BROKER_CONFIGS, Fixture, POLL, acquire, deliveries, read};
use crate::proxy::start_behind_proxy;
use crate::{Bootstrap, start};

macro_rules! scenarios {
    ($($name:ident,)*) => {
        $(
            #[test]
            fn $name() {
                scenario::$name(&start(BROKER_CONFIGS).config());
            }
        )*
    };
}

scenarios! {
    members_hand_over_partitions_after_committing,
    coordinator_evaluates_a_regex_and_rejects_bad_requests,
    static_member_keeps_its_instance_id_until_it_closes,
    member_that_stops_polling_loses_its_partitions,
    transaction_commits_offsets_with_the_member_epoch,
    poll_accepts_implicitly_and_close_releases,
    explicit_acknowledgements_decide_what_is_delivered_again,
    only_record_limit_splits_a_batch_between_members,
    transaction_markers_are_acknowledged_as_gaps,
    admin_removes_a_static_member_of_a_consumer_group,
    admin_describes_a_share_group_and_changes_its_offsets,
}

#[test]
fn configs_and_calls_of_another_protocol_are_rejected_with_the_alternative() {
    let config = |name, value| {
        ClientConfig::new("127.0.0.1:1").with("group.id", "g").unwrap().with(name, value).unwrap()
    };
    let modern = config("session.timeout.ms", "9000").with("group.protocol", "consumer").unwrap();
    let mut classic = Consumer::new(&config("group.protocol", "classic")).unwrap();
    for (error, expected) in [
        (Consumer::new(&modern).unwrap_err(), "consumer.session.timeout.ms applies"),
        (
            Consumer::new(&config("group.remote.assignor", "range")).unwrap_err(),
            "needs group.protocol=consumer",
        ),
        (classic.subscribe_regex("t.*").unwrap_err(), "use subscribe_pattern"),
        (
            ShareConsumer::new(&config("auto.offset.reset", "earliest")).unwrap_err(),
            "share.auto.offset.reset applies",
        ),
        (ShareConsumer::new(&config("group.id", "")).unwrap_err(), "must be set for a share consumer"),
    ] {
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn poll_names_the_protocol_that_the_broker_lacks() {
    let (_broker, config) = start_behind_proxy(|response| {
        let hidden = [ApiKey::ConsumerGroupHeartbeat as i16, ApiKey::ShareGroupHeartbeat as i16];
        response
            .edit::<ApiVersionsRequest>(|body| body.api_keys.retain(|api| !hidden.contains(&api.api_key)));
    });
    let group = Fixture::new(&config, "t", 1, 0);
    let (mut consumer, mut share_consumer) = (group.consumer(&[]).0, group.share_consumer(&[]));
    for (error, expected) in [
        (until(|| consumer.poll(POLL).err()), "use group.protocol=classic"),
        (until(|| share_consumer.poll(POLL).err()), "does not support share groups"),
    ] {
        assert!(error.is_unsupported() && error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn stale_member_epoch_is_retried_and_a_fenced_member_rejoins() {
    let node = start(BROKER_CONFIGS);
    let group = Fixture::new(&node.config(), "t", 1, 2);
    let stale = [ApiKey::OffsetFetch, ApiKey::OffsetCommit]
        .map(|key| node.inject(Fault::on(key).times(2).error(ErrorCode::StaleMemberEpoch)));
    let (mut consumer, callbacks) = group.consumer(&[("max.poll.records", "1")]);
    assert_eq!(read(&mut consumer, 1), [0]);
    consumer.commit().unwrap();
    assert_eq!(stale.map(|fault| fault.hits()), [2, 2]);
    assert_eq!(read(&mut consumer, 1), [1]);
    node.inject(Fault::on(ApiKey::ConsumerGroupHeartbeat).times(1).error(ErrorCode::FencedMemberEpoch));
    assert_eq!(read(&mut consumer, 1), [1], "lost partitions are not committed");
    assert_eq!(callbacks.take(), [("assigned", 1), ("lost", 1), ("assigned", 1)]);
    assert_eq!(consumer.position(&group.partition(0)), Ok(Offset(2)));
}

#[test]
fn commit_reports_a_lost_connection_and_the_record_is_delivered_again() {
    let node = start(BROKER_CONFIGS);
    let queue = Fixture::new(&node.config(), "t", 1, 1).share_from_earliest();
    let mut consumer = queue.share_consumer(&[]);
    assert_eq!(deliveries(&acquire(&mut consumer)), [(0, 1)]);
    node.inject(Fault::on(ApiKey::ShareAcknowledge).times(1).drop_connection());
    let results = consumer.commit().unwrap();
    assert!(matches!(results[&queue.partition(0)], Err(Error::Disconnected { .. })), "{results:?}");
    assert_eq!(deliveries(&acquire(&mut consumer)), [(0, 2)]);
    queue.commit(&mut consumer);
}

#[test]
fn share_offsets_are_retried_while_a_share_coordinator_loads() {
    let node = start(BROKER_CONFIGS);
    let queue = Fixture::new(&node.config(), "t", 1, 3);
    let loading = [ApiKey::AlterShareGroupOffsets, ApiKey::DescribeShareGroupOffsets]
        .map(|key| node.inject(Fault::on(key).times(2).error(ErrorCode::CoordinatorLoadInProgress)));
    let altered = queue.admin.alter_share_offsets("t", &[(queue.partition(0), Offset(1))].into());
    assert_eq!(altered, Ok([(queue.partition(0), Ok(()))].into()));
    assert_eq!(queue.share_progress(), [(Some(1), Some(2))]);
    assert_eq!(loading.map(|fault| fault.hits()), [2, 2]);
}

#[test]
fn share_consumer_follows_a_leader_change() {
    let mut cluster = block_on(TestCluster::of(3, |_, broker| {
        let configs = BROKER_CONFIGS.lines().filter_map(|line| line.split_once('='));
        let broker = configs.fold(broker, |broker, (name, value)| broker.property(name, value));
        broker.property("share.coordinator.state.topic.replication.factor", 3)
    }));
    let queue =
        Fixture::new(&ClientConfig::new(&cluster.bootstrap_servers()), "t", 1, 1).share_from_earliest();
    let mut consumer = queue.share_consumer(&[]);
    assert_eq!(deliveries(&acquire(&mut consumer)), [(0, 1)]);
    queue.commit(&mut consumer);
    queue.produce(&Producer::new(&queue.config).unwrap(), 1);
    assert_eq!(deliveries(&acquire(&mut consumer)), [(1, 1)]);

    let client = ottla_client::Client::new(&queue.config).unwrap();
    let interest = client.interest(false);
    interest.want([queue.name.into()]);
    let metadata = block_on(client.updated_metadata()).unwrap();
    block_on(cluster.broker(metadata.partition(queue.name, 0).unwrap().leader.unwrap().0).stop());
    assert!(consumer.commit().unwrap()[&queue.partition(0)].is_err());
    assert_eq!(acquire(&mut consumer).iter().map(|record| record.offset().0).collect::<Vec<_>>(), [1]);
    queue.commit(&mut consumer);
}
