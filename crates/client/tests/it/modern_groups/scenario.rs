//! Consumer groups (KIP-848) and share groups (KIP-932) against one broker, which may be Ottla or Apache Kafka.
//!
//! Each function panics at the first wrong result. It names its topics and its group after itself, so all can use the
//! same broker.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ottla_client::Acknowledgement::{Accept, Reject, Release, Renew};
use ottla_client::admin::{
    ConfigChange, ConfigResourceType, GroupFilter, GroupType, MemberName, NewTopic, Resource,
};
use ottla_client::blocking::{Admin, Consumer, Producer, ShareConsumer};
use ottla_client::consumer::{Rebalance, RebalanceListener};
use ottla_client::model::{ErrorCode, Offset, TopicPartition};
use ottla_client::{ClientConfig, Error, Record, Records};
use ottla_poll::until;

/// The broker configs that make the groups react quickly.
pub const BROKER_CONFIGS: &str = "group.consumer.heartbeat.interval.ms=50
group.consumer.min.heartbeat.interval.ms=50
group.consumer.assignment.interval.ms=0
group.share.heartbeat.interval.ms=50
group.share.min.heartbeat.interval.ms=50
group.share.assignment.interval.ms=0
share.coordinator.state.topic.num.partitions=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1";

pub const POLL: Duration = Duration::from_millis(20);

/// A topic and a group of the same name.
pub struct Fixture {
    pub config: ClientConfig,
    pub admin: Admin,
    pub name: &'static str,
    partitions: i32,
}

impl Fixture {
    /// Creates the topic with one batch of `records` records in each partition.
    pub fn new(config: &ClientConfig, name: &'static str, partitions: i32, records: i64) -> Self {
        let mut config = config.clone();
        config.set("group.id", name).unwrap().set("fetch.max.wait.ms", 20).unwrap();
        config.set("retry.backoff.ms", 10).unwrap().set("linger.ms", 60_000).unwrap();
        let admin = Admin::new(&config).unwrap();
        admin
            .create_topic(&NewTopic { name: name.into(), partitions: Some(partitions), ..Default::default() })
            .unwrap();
        let fixture = Self { config, admin, name, partitions };
        fixture.produce(&Producer::new(&fixture.config).unwrap(), records);
        fixture
    }

    pub fn produce(&self, producer: &Producer, records: i64) {
        for (partition, value) in
            (0..self.partitions).flat_map(|at| (0..records).map(move |value| (at, value)))
        {
            drop(
                producer.send(Record::to(self.name).partition(partition).value(&value.to_string())).unwrap(),
            );
        }
        producer.flush().unwrap();
    }

    pub fn partition(&self, index: i32) -> TopicPartition {
        TopicPartition::new(self.name, index)
    }

    fn config_with(&self, pairs: &[(&str, &str)]) -> ClientConfig {
        pairs.iter().fold(self.config.clone(), |config, (name, value)| config.with(name, value).unwrap())
    }

    /// Returns a subscribed consumer with the consumer protocol, and the log of its listener.
    pub fn consumer(&self, pairs: &[(&str, &str)]) -> (Consumer, Callbacks) {
        let own = [
            ("group.protocol", "consumer"),
            ("auto.offset.reset", "earliest"),
            ("auto.commit.interval.ms", "600000"),
        ];
        let (mut consumer, callbacks) =
            (Consumer::new(&self.config_with(&[&own, pairs].concat())).unwrap(), Callbacks::default());
        consumer.set_listener(callbacks.clone());
        consumer.subscribe([self.name]).unwrap();
        (consumer, callbacks)
    }

    /// Makes the share group start at the beginning of its topics.
    pub fn share_from_earliest(self) -> Self {
        let group = Resource { kind: ConfigResourceType::Group, name: self.name.into() };
        let reset = ("share.auto.offset.reset".to_owned(), ConfigChange::Set("earliest".into()));
        self.admin.alter_configs(&group, &[reset]).unwrap();
        until(|| {
            let configs = self.admin.describe_configs(&group).unwrap();
            configs.iter().any(|config| config.value.as_deref() == Some("earliest")).then_some(())
        });
        self
    }

    pub fn share_consumer(&self, pairs: &[(&str, &str)]) -> ShareConsumer {
        let mut consumer = ShareConsumer::new(&self.config_with(pairs)).unwrap();
        consumer.subscribe([self.name]).unwrap();
        consumer
    }

    /// Commits, and checks that partition 0 confirmed its acknowledgements.
    #[track_caller]
    pub fn commit(&self, consumer: &mut ShareConsumer) {
        assert_eq!(consumer.commit(), Ok([(self.partition(0), Ok(()))].into()));
    }

    /// Returns the start offset and the lag of each partition of the share group.
    pub fn share_progress(&self) -> Vec<(Option<i64>, Option<i64>)> {
        let offsets = self.admin.share_offsets(self.name).unwrap().into_values().map(Result::unwrap);
        offsets.map(|offset| (offset.start.map(|start| start.0), offset.lag)).collect()
    }

    /// Returns whether the group is listed with this type and state.
    fn is_listed(&self, kind: GroupType, state: &str) -> bool {
        let filter = GroupFilter { states: vec![state.into()], types: vec![kind] };
        self.admin.list_groups_matching(&filter).unwrap().iter().any(|group| group.id == self.name)
    }

    pub fn committed(&self) -> Vec<i64> {
        self.admin
            .committed_offsets(self.name)
            .unwrap()
            .values()
            .map(|committed| committed.offset.0)
            .collect()
    }
}

/// The listener calls with at least one partition: the kind, and the number of partitions.
#[derive(Clone, Default)]
pub struct Callbacks(Arc<Mutex<Vec<(&'static str, usize)>>>);

impl Callbacks {
    pub fn take(&self) -> Vec<(&'static str, usize)> {
        self.0.lock().unwrap().drain(..).filter(|(_, partitions)| *partitions > 0).collect()
    }
}

impl RebalanceListener for Callbacks {
    async fn lost(&mut self, _: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        self.0.lock().unwrap().push(("lost", partitions.len()));
    }

    async fn revoked(&mut self, _: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        self.0.lock().unwrap().push(("revoked", partitions.len()));
    }

    async fn assigned(&mut self, _: &mut Rebalance<'_>, partitions: &[TopicPartition]) {
        self.0.lock().unwrap().push(("assigned", partitions.len()));
    }
}

/// Polls until `count` records have arrived, and returns their offsets.
#[track_caller]
pub fn read(consumer: &mut Consumer, count: usize) -> Vec<i64> {
    let mut offsets = Vec::new();
    until(|| {
        offsets.extend(consumer.poll(POLL).unwrap().iter().map(|record| record.offset().0));
        (offsets.len() >= count).then_some(())
    });
    offsets
}

/// Returns the records of the first poll that has any.
#[track_caller]
pub fn acquire(consumer: &mut ShareConsumer) -> Records {
    until(|| Some(consumer.poll(POLL).unwrap()).filter(|records| !records.is_empty()))
}

/// Returns the offset and the delivery count of each record.
pub fn deliveries(records: &Records) -> Vec<(i64, i16)> {
    records.iter().map(|record| (record.offset().0, record.delivery_count().unwrap())).collect()
}

pub fn members_hand_over_partitions_after_committing(config: &ClientConfig) {
    let group = Fixture::new(config, "handover", 4, 5);
    let (mut first, callbacks) = group.consumer(&[("group.remote.assignor", "range")]);
    assert_eq!(read(&mut first, 20).len(), 20);
    let (mut second, _) = group.consumer(&[("group.remote.assignor", "range")]);
    until(|| {
        assert!(first.poll(POLL).unwrap().is_empty() && second.poll(POLL).unwrap().is_empty());
        assert!(first.assignment().is_disjoint(&second.assignment()));
        (second.assignment().len() == 2).then_some(())
    });
    assert_eq!(group.committed(), [5, 5]);
    for partition in second.assignment() {
        assert_eq!(second.position(&partition), Ok(Offset(5)));
    }
    first.close().unwrap();
    assert_eq!(callbacks.take(), [("assigned", 4), ("revoked", 2), ("revoked", 2)]);
    group.produce(&Producer::new(config).unwrap(), 1);
    assert_eq!(read(&mut second, 4), [5; 4]);
    second.close().unwrap();
    assert_eq!(group.committed(), [6; 4]);
    group.admin.delete_group(group.name).unwrap();
}

pub fn coordinator_evaluates_a_regex_and_rejects_bad_requests(config: &ClientConfig) {
    let (group, other) = (Fixture::new(config, "regex-1", 1, 2), Fixture::new(config, "other-regex-1", 1, 3));
    let rejection = |consumer: &mut Consumer| until(|| consumer.poll(POLL).err()).code();
    let (mut consumer, _) = group.consumer(&[("group.remote.assignor", "nonsense")]);
    assert_eq!(rejection(&mut consumer), Some(ErrorCode::UnsupportedAssignor));
    let (mut consumer, _) = group.consumer(&[]);
    consumer.subscribe_regex("(").unwrap();
    assert_eq!(rejection(&mut consumer), Some(ErrorCode::InvalidRegularExpression));
    let (mut consumer, _) = group.consumer(&[]);
    consumer.subscribe_regex("regex-[0-9]").unwrap();
    assert_eq!(read(&mut consumer, 2), [0, 1]);
    consumer.subscribe([other.name]).unwrap();
    assert_eq!(read(&mut consumer, 3), [0, 1, 2]);
    assert_eq!(consumer.assignment(), [other.partition(0)].into());
}

pub fn static_member_keeps_its_instance_id_until_it_closes(config: &ClientConfig) {
    let group = Fixture::new(config, "static", 1, 2);
    let pairs = [("group.instance.id", "i"), ("max.poll.records", "1")];
    let (mut first, _) = group.consumer(&pairs);
    assert_eq!(read(&mut first, 1), [0]);
    let (mut second, _) = group.consumer(&pairs);
    assert_eq!(until(|| second.poll(POLL).err()).code(), Some(ErrorCode::UnreleasedInstanceId));
    first.close().unwrap();
    assert_eq!(group.admin.delete_group(group.name).unwrap_err().code(), Some(ErrorCode::NonEmptyGroup));
    // The poll that returned the error may have sent another join before `first` had left.
    match until(|| Some(second.poll(POLL)).filter(|polled| !polled.as_ref().is_ok_and(Records::is_empty))) {
        Ok(records) => assert_eq!(Vec::from_iter(records.iter().map(|it| it.offset().0)), [1]),
        Err(error) => {
            assert_eq!(error.code(), Some(ErrorCode::UnreleasedInstanceId));
            assert_eq!(read(&mut second, 1), [1]);
        }
    }
}

pub fn member_that_stops_polling_loses_its_partitions(config: &ClientConfig) {
    let group = Fixture::new(config, "idle", 1, 1);
    let (mut idle, callbacks) = group.consumer(&[("max.poll.interval.ms", "1000")]);
    assert_eq!(read(&mut idle, 1), [0]);
    let (mut busy, _) = group.consumer(&[("enable.auto.commit", "false")]);
    assert_eq!(read(&mut busy, 1), [0]);
    assert!(idle.commit().unwrap_err().is_abortable());
    busy.close().unwrap();
    assert_eq!(read(&mut idle, 1), [0]);
    assert_eq!(callbacks.take(), [("assigned", 1), ("lost", 1), ("assigned", 1)]);
}

pub fn transaction_commits_offsets_with_the_member_epoch(config: &ClientConfig) {
    let group = Fixture::new(config, "transactional", 1, 3);
    let (mut consumer, _) = group.consumer(&[("enable.auto.commit", "false")]);
    read(&mut consumer, 3);
    let producer = Producer::new(&group.config_with(&[("transactional.id", group.name)])).unwrap();
    producer.init_transactions().unwrap();
    let member = consumer.group_metadata().unwrap();
    let send = |generation| {
        producer.begin_transaction().unwrap();
        let member = ottla_client::GroupMetadata { generation, ..member.clone() };
        producer.send_offsets_to_transaction(&consumer.positions(), &member)
    };
    assert!(send(member.generation + 1).unwrap_err().is_abortable());
    producer.abort_transaction().unwrap();
    send(member.generation).unwrap();
    producer.commit_transaction().unwrap();
    assert_eq!(consumer.committed(&[group.partition(0)]).unwrap()[&group.partition(0)].offset, Offset(3));
}

pub fn poll_accepts_implicitly_and_close_releases(config: &ClientConfig) {
    let queue = Fixture::new(config, "implicit", 1, 2).share_from_earliest();
    let (mut first, results) = (queue.share_consumer(&[]), Arc::new(Mutex::new(Vec::new())));
    let log = Arc::clone(&results);
    first.set_acknowledgement_callback(move |of| {
        log.lock().unwrap().push((of.offsets.clone(), of.result.clone()))
    });
    assert_eq!(deliveries(&acquire(&mut first)), [(0, 1), (1, 1)]);
    assert_eq!(first.acquisition_lock_timeout(), Some(Duration::from_secs(30)));
    queue.produce(&Producer::new(config).unwrap(), 1);
    assert_eq!(deliveries(&acquire(&mut first)), [(2, 1)]);
    first.close().unwrap();
    assert_eq!(*results.lock().unwrap(), [(vec![Offset(0)..=Offset(1)], Ok(()))]);

    let mut second = queue.share_consumer(&[]);
    assert_eq!(deliveries(&acquire(&mut second)), [(2, 2)]);
    second.unsubscribe().unwrap();
    assert!(matches!(second.poll(POLL), Err(Error::Invalid(_))));
    second.subscribe([queue.name]).unwrap();
    assert_eq!(deliveries(&acquire(&mut second)), [(2, 3)]);
    queue.commit(&mut second);
}

pub fn explicit_acknowledgements_decide_what_is_delivered_again(config: &ClientConfig) {
    let queue = Fixture::new(config, "explicit", 1, 4).share_from_earliest();
    let mut consumer = queue.share_consumer(&[("share.acknowledgement.mode", "explicit")]);
    let records = acquire(&mut consumer);
    assert!(matches!(consumer.poll(POLL), Err(Error::Invalid(_))));
    for (record, acknowledgement) in records.iter().zip([Accept, Release, Reject, Renew]) {
        consumer.acknowledge(&record, acknowledgement).unwrap();
    }
    queue.commit(&mut consumer);
    for (expected, acknowledgement) in [((3, 1), Renew), ((3, 1), Accept), ((1, 2), Accept)] {
        assert_eq!(deliveries(&acquire(&mut consumer)), [expected]);
        consumer.acknowledge_offset(&queue.partition(0), Offset(expected.0), acknowledgement).unwrap();
    }
    consumer.close().unwrap();
    queue.produce(&Producer::new(config).unwrap(), 1);
    assert_eq!(deliveries(&acquire(&mut queue.share_consumer(&[]))), [(4, 1)]);
}

pub fn only_record_limit_splits_a_batch_between_members(config: &ClientConfig) {
    let queue = Fixture::new(config, "limit", 1, 6).share_from_earliest();
    let pairs = [("max.poll.records", "3"), ("share.acquire.mode", "record_limit")];
    let (mut first, mut second) = (queue.share_consumer(&pairs), queue.share_consumer(&pairs));
    assert_eq!(deliveries(&acquire(&mut first)), [(0, 1), (1, 1), (2, 1)]);
    assert_eq!(deliveries(&acquire(&mut second)), [(3, 1), (4, 1), (5, 1)]);
    queue.commit(&mut first);
    queue.commit(&mut second);
    queue.produce(&Producer::new(&queue.config).unwrap(), 6);
    assert_eq!(acquire(&mut queue.share_consumer(&pairs[..1])).len(), 6);
}

pub fn transaction_markers_are_acknowledged_as_gaps(config: &ClientConfig) {
    let queue = Fixture::new(config, "gaps", 1, 0).share_from_earliest();
    let producer = Producer::new(&queue.config_with(&[("transactional.id", queue.name)])).unwrap();
    producer.init_transactions().unwrap();
    for _ in 0..2 {
        producer.begin_transaction().unwrap();
        queue.produce(&producer, 2);
        producer.commit_transaction().unwrap();
    }
    let (mut consumer, confirmed) = (queue.share_consumer(&[]), Arc::new(Mutex::new(Vec::new())));
    let log = Arc::clone(&confirmed);
    consumer.set_acknowledgement_callback(move |of| {
        assert_eq!(of.result, Ok(()));
        log.lock().unwrap().extend(of.offsets.iter().flat_map(|range| range.start().0..=range.end().0));
    });
    let mut delivered = Vec::new();
    until(|| {
        delivered.extend(deliveries(&consumer.poll(POLL).unwrap()));
        (confirmed.lock().unwrap().len() >= 6).then_some(())
    });
    assert_eq!(delivered, [(0, 1), (1, 1), (3, 1), (4, 1)]);
    assert_eq!(*confirmed.lock().unwrap(), [0, 1, 2, 3, 4, 5]);
}

pub fn admin_removes_a_static_member_of_a_consumer_group(config: &ClientConfig) {
    let group = Fixture::new(config, "removal", 1, 1);
    let (mut consumer, _) = group.consumer(&[("group.instance.id", "one")]);
    read(&mut consumer, 1);
    consumer.close().unwrap();
    assert!(!group.is_listed(GroupType::Consumer, "empty"), "a static member stays after it has closed");
    let members = ["other", "one"].map(|id| MemberName::Instance(id.into()));
    let removed = group.admin.remove_members(group.name, &members).unwrap();
    assert_eq!(removed, [Err(ErrorCode::UnknownMemberId.into()), Ok(())]);
    assert!(group.is_listed(GroupType::Consumer, "empty") && !group.is_listed(GroupType::Classic, "empty"));
}

pub fn admin_describes_a_share_group_and_changes_its_offsets(config: &ClientConfig) {
    let queue = Fixture::new(config, "managed", 1, 5);
    let (admin, name) = (&queue.admin, queue.name);
    let code = |error: Error| error.code().unwrap();
    assert_eq!(admin.describe_share_group(name).map_err(code), Err(ErrorCode::GroupIdNotFound));
    let offsets = [(queue.partition(0), Offset(2))].into();
    assert_eq!(admin.alter_share_offsets(name, &offsets), Ok([(queue.partition(0), Ok(()))].into()));
    assert_eq!(queue.share_progress(), [(Some(2), Some(3))]);

    let mut consumer = queue.share_consumer(&[]);
    assert_eq!(deliveries(&acquire(&mut consumer)), [(2, 1), (3, 1), (4, 1)]);
    queue.commit(&mut consumer);
    // The stored start offset is the one before the last acknowledgement, but the lag includes it.
    assert_eq!(queue.share_progress(), [(Some(2), Some(0))]);
    let group = admin.describe_share_group(name).unwrap();
    assert_eq!((&*group.state, &*group.assignor), ("Stable", "simple"));
    assert!(group.members.iter().map(|member| &member.partitions[..]).eq([&[queue.partition(0)]]));
    assert!(queue.is_listed(GroupType::Share, "stable") && !queue.is_listed(GroupType::Share, "empty"));
    assert_eq!(admin.describe_streams_group(name).map_err(code), Err(ErrorCode::GroupIdNotFound));
    assert_eq!(admin.alter_share_offsets(name, &offsets).map_err(code), Err(ErrorCode::NonEmptyGroup));
    assert_eq!(admin.delete_share_offsets(name, &[name]).map_err(code), Err(ErrorCode::NonEmptyGroup));

    consumer.close().unwrap();
    let deleted = admin.delete_share_offsets(name, &[name, "no-such-topic"]).unwrap();
    let deleted: Vec<_> = deleted.into_values().map(|result| result.map_err(code)).collect();
    assert_eq!(deleted, [Ok(()), Err(ErrorCode::UnknownTopicOrPartition)]);
    assert_eq!(queue.share_progress(), []);
    admin.delete_group(name).unwrap();
    assert!(!queue.is_listed(GroupType::Share, "empty"));
}
