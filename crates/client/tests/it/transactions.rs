//! Transactions in both protocols: the producer, the consumer's part in them, and the admin calls.

mod failures;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ottla_client::admin::{
    Committed, FeatureUpdate, NewTopic, OffsetSpec, OpenTransaction, TransactionFilter, UpgradeType,
};
use ottla_client::blocking::{Admin, Consumer, Producer, block_on};
use ottla_client::model::{ErrorCode, NodeId, Offset, TopicPartition};
use ottla_client::{ClientConfig, Error, GroupMetadata, Record};
use ottla_testing::{ApiKey, Armed, Fault, TestBroker};

use crate::Bootstrap;

const LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);
const ID: &str = "writer";

/// A broker with the topic `t` of two partitions, and clients for it.
struct Setup {
    broker: TestBroker,
    config: ClientConfig,
    admin: Admin,
    /// The `transaction.version`.
    level: i16,
}

impl Setup {
    fn new(level: i16) -> Self {
        println!("transaction.version={level}");
        let broker = block_on(TestBroker::builder().feature("transaction.version", level).start());
        let config = broker.config().with("retry.backoff.ms", 10).unwrap();
        let admin = Admin::new(&config).unwrap();
        admin
            .create_topic(&NewTopic { name: "t".into(), partitions: Some(2), ..Default::default() })
            .unwrap();
        Self { broker, config, admin, level }
    }

    /// Returns a setup for each protocol in turn.
    fn both() -> impl Iterator<Item = Self> {
        [1, 2].into_iter().map(Self::new)
    }

    fn producer(&self, configs: &[(&str, &str)]) -> Producer {
        initialized(&with(&self.config, configs))
    }

    /// Returns a read-committed consumer of the group `g`.
    fn consumer(&self) -> Consumer {
        let configs = [
            ("group.id", "g"),
            ("enable.auto.commit", "false"),
            ("isolation.level", "read_committed"),
            ("auto.offset.reset", "earliest"),
            ("heartbeat.interval.ms", "50"),
        ];
        Consumer::new(&with(&self.config, &configs)).unwrap()
    }

    fn values(&self) -> Vec<String> {
        committed_values(&self.config, "t")
    }

    fn epoch(&self) -> i16 {
        self.admin.describe_transaction(ID).unwrap().producer_epoch
    }

    /// Counts the requests of an API from now on.
    fn count(&self, key: ApiKey) -> Armed {
        self.broker.inject(Fault::on(key).delay(Duration::ZERO))
    }
}

fn with(config: &ClientConfig, configs: &[(&str, &str)]) -> ClientConfig {
    configs.iter().fold(config.clone(), |all, (name, value)| all.with(name, value).unwrap())
}

fn initialized(config: &ClientConfig) -> Producer {
    let producer = Producer::new(&with(config, &[("transactional.id", ID)])).unwrap();
    repeat(|| producer.init_transactions()).unwrap();
    producer
}

/// Repeats a call while it exceeds a short `max.block.ms`, as an application would.
fn repeat<T>(mut call: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
    ottla_poll::until(|| match call() {
        Err(error) if error.is_retriable() => Err(error),
        result => Ok(result),
    })
}

/// Waits for a condition whose check sends a request or polls, and so sets the pace.
fn until(state: &str, mut is_reached: impl FnMut() -> bool) {
    ottla_poll::until(|| is_reached().then_some(()).ok_or(state));
}

fn t(partition: i32) -> TopicPartition {
    TopicPartition::new("t", partition)
}

fn record(partition: i32, value: &str) -> Record<'_> {
    Record::to("t").partition(partition).value(value)
}

/// Begins a transaction and buffers one record for partition 0.
fn begin_with(producer: &Producer, value: &str) {
    producer.begin_transaction().unwrap();
    repeat(|| producer.send(record(0, value))).unwrap();
}

fn commit(producer: &Producer, value: &str) {
    begin_with(producer, value);
    repeat(|| producer.commit_transaction()).unwrap();
}

fn offset(offset: i64) -> BTreeMap<TopicPartition, Committed> {
    BTreeMap::from([(t(0), Offset(offset).into())])
}

/// Returns the committed values of a topic, by partition and offset. Fails if a transaction stays open.
pub fn committed_values(config: &ClientConfig, topic: &str) -> Vec<String> {
    let admin = Admin::new(config).unwrap();
    let count = admin.metadata().unwrap().topic(topic).unwrap().partitions.len() as i32;
    let partitions: Vec<_> = (0..count).map(|partition| TopicPartition::new(topic, partition)).collect();
    let configs = [("isolation.level", "read_committed"), ("auto.offset.reset", "earliest")];
    let mut consumer = Consumer::new(&with(config, &configs)).unwrap();
    let mut values = Vec::new();
    for (partition, end) in admin.list_offsets(&partitions, OffsetSpec::Latest) {
        let end = end.unwrap().unwrap().offset;
        consumer.assign([partition.clone()]).unwrap();
        until("all transactions have ended", || {
            let records = consumer.poll(POLL).unwrap();
            values.extend(records.iter().map(|it| String::from_utf8(it.value().unwrap().to_vec()).unwrap()));
            consumer.position(&partition).unwrap() >= end
        });
    }
    values
}

#[test]
fn only_committed_records_and_offsets_are_visible_at_every_transaction_version() {
    for setup in [0, 1, 2].into_iter().map(Setup::new) {
        let added = [ApiKey::AddPartitionsToTxn, ApiKey::AddOffsetsToTxn].map(|key| setup.count(key));
        let producer = setup.producer(&[("compression.type", "lz4")]);
        for (round, commits) in (0..).zip([true, false, true, false]) {
            producer.begin_transaction().unwrap();
            for partition in [0, 1] {
                producer.send(record(partition, &format!("{partition}.{round}"))).unwrap();
            }
            producer.send_offsets_to_transaction(&offset(round), &GroupMetadata::standalone("g")).unwrap();
            match commits {
                true => producer.commit_transaction().unwrap(),
                false => producer.flush().and_then(|()| producer.abort_transaction()).unwrap(),
            }
        }
        assert_eq!(setup.values(), ["0.0", "0.2", "1.0", "1.2"]);
        assert_eq!(setup.consumer().committed(&[t(0)]).unwrap(), offset(2));
        let is_v2 = setup.level == 2;
        assert_eq!(added.map(|added| added.hits() == 0), [is_v2; 2]);
        assert_eq!(setup.epoch(), if is_v2 { 4 } else { 0 });
    }
}

#[test]
fn records_sent_while_transactions_end_belong_to_exactly_one_of_them() {
    for setup in Setup::both() {
        let producer = setup.producer(&[("linger.ms", "0"), ("batch.size", "200")]);
        let accepted = std::thread::scope(|scope| {
            let sender = scope.spawn(|| {
                let mut accepted = Vec::new();
                // This thread races the commits, so it does not pause.
                let began = Instant::now();
                while accepted.len() < 1000 {
                    assert!(began.elapsed() < LIMIT, "only {} records are accepted", accepted.len());
                    let value = accepted.len().to_string();
                    match producer.send(record(1, &value)) {
                        Ok(receipt) if accepted.len() % 50 == 0 => drop(receipt.wait().unwrap()),
                        Ok(_) => {}
                        Err(Error::Invalid(_)) => {
                            std::thread::yield_now();
                            continue;
                        }
                        Err(error) => panic!("{error}"),
                    }
                    accepted.push(value);
                }
                accepted
            });
            while !sender.is_finished() {
                begin_with(&producer, "pace");
                producer.flush().and_then(|()| producer.commit_transaction()).unwrap();
            }
            sender.join().unwrap()
        });
        assert!(setup.values().iter().filter(|value| *value != "pace").eq(&accepted));
    }
}

#[test]
fn misuse_is_rejected_with_the_reason_and_leaves_the_producer_usable() {
    let setup = Setup::new(2);
    let reason = |error: Error| match error {
        Error::Invalid(reason) => reason.to_string(),
        error => panic!("{error}"),
    };
    let plain = Producer::new(&setup.config).unwrap();
    assert_eq!(reason(plain.init_transactions().unwrap_err()), "transactions require a transactional.id");
    let producer = Producer::new(&with(&setup.config, &[("transactional.id", ID)])).unwrap();
    let send = || reason(producer.send(record(0, "outside")).unwrap_err());
    assert_eq!(send(), "cannot send a record: call init_transactions first");
    producer.init_transactions().unwrap();
    assert_eq!(send(), "cannot send a record: no transaction is open; call begin_transaction first");
    assert!(reason(producer.commit_transaction().unwrap_err()).starts_with("cannot commit: no transaction"));

    begin_with(&producer, "inside");
    let negative = producer.send_offsets_to_transaction(&offset(-1), &GroupMetadata::standalone("g"));
    assert!(reason(negative.unwrap_err()).contains("must not be negative"));
    assert!(
        reason(producer.send(record(2, "nowhere")).unwrap_err()).starts_with("partition 2 does not exist")
    );
    producer.commit_transaction().unwrap();
    assert_eq!(setup.values(), ["inside"]);

    let automatic = Consumer::new(&with(&setup.config, &[("group.id", "g")])).unwrap();
    assert!(reason(automatic.group_metadata().unwrap_err()).ends_with("enable.auto.commit=false"));
    let long = with(&setup.config, &[("transactional.id", ID), ("transaction.timeout.ms", "900001")]);
    let error = Producer::new(&long).unwrap().init_transactions().unwrap_err();
    assert!(error.is_fatal() && error.to_string().contains("transaction.max.timeout.ms"), "{error}");
}

#[test]
fn abort_drops_unsent_records_and_close_aborts_the_open_transaction() {
    for setup in Setup::both() {
        let producer = setup.producer(&[("linger.ms", "600000")]);
        let produced = setup.count(ApiKey::Produce);
        producer.begin_transaction().unwrap();
        let receipt = producer.send(record(0, "unsent")).unwrap();
        producer.abort_transaction().unwrap();
        assert!(receipt.wait().unwrap_err().is_abortable());
        assert_eq!((produced.hits(), producer.flush()), (0, Ok(())));
        commit(&producer, "committed");
        begin_with(&producer, "closed");
        producer.close(LIMIT).unwrap();
        assert_eq!(producer.begin_transaction(), Err(Error::Closed));
        assert!(setup.admin.describe_transaction(ID).unwrap().transaction_state.ends_with("Abort"));
        assert_eq!(setup.values(), ["committed"]);
    }
}

#[test]
fn producer_switches_the_protocol_between_transactions() {
    let setup = Setup::new(1);
    let producer = setup.producer(&[("metadata.max.age.ms", "100")]);
    let added = setup.count(ApiKey::AddPartitionsToTxn);
    let mut expected = Vec::new();
    for (level, upgrade) in [(2, UpgradeType::Upgrade), (1, UpgradeType::SafeDowngrade)] {
        begin_with(&producer, "across");
        producer.flush().unwrap();
        let update = FeatureUpdate { feature: "transaction.version".into(), level, upgrade };
        setup.admin.update_features(&[update], false).unwrap();
        producer.commit_transaction().unwrap();
        expected.push("across");
        until("the producer has switched", || {
            let before = added.hits();
            commit(&producer, "after");
            expected.push("after");
            (added.hits() == before) == (level == 2)
        });
    }
    assert_eq!(setup.values(), expected);
}

#[test]
fn read_committed_consumer_stops_at_an_open_transaction_and_moves_past_markers() {
    let setup = Setup::new(2);
    let (producer, mut consumer) = (setup.producer(&[]), setup.consumer());
    commit(&producer, "committed");
    begin_with(&producer, "open");
    producer.flush().unwrap();
    consumer.assign([t(0)]).unwrap();
    assert_eq!(consumer.poll(LIMIT).unwrap().len(), 1);
    assert_eq!((consumer.position(&t(0)), consumer.lag(&t(0))), (Ok(Offset(2)), Some(0)));
    assert_eq!(consumer.end_offsets(&[t(0)]).unwrap()[&t(0)], Offset(2));
    assert_eq!(Consumer::new(&setup.config).unwrap().end_offsets(&[t(0)]).unwrap()[&t(0)], Offset(3));
    producer.abort_transaction().unwrap();
    until("the position is past the abort marker", || {
        assert!(consumer.poll(POLL).unwrap().is_empty());
        consumer.positions()[&t(0)].offset == Offset(4)
    });
}

#[test]
fn consumer_waits_for_pending_offsets_and_rewinds_after_an_abort() {
    for setup in Setup::both() {
        let plain = Producer::new(&setup.config).unwrap();
        for value in ["a", "b", "c"] {
            plain.send(record(0, value)).unwrap().wait().unwrap();
        }
        let (producer, mut consumer) = (setup.producer(&[]), setup.consumer());
        let first = |consumer: &mut Consumer| consumer.poll(LIMIT).unwrap().iter().next().unwrap().offset();
        producer.begin_transaction().unwrap();
        producer.send_offsets_to_transaction(&offset(1), &GroupMetadata::standalone("g")).unwrap();
        let fetched = setup.count(ApiKey::OffsetFetch);
        consumer.subscribe(["t"]).unwrap();
        until("the consumer has retried", || {
            assert!(consumer.poll(POLL).unwrap().is_empty());
            fetched.hits() > 2
        });
        producer.commit_transaction().unwrap();
        assert_eq!(first(&mut consumer), Offset(1));

        producer.begin_transaction().unwrap();
        producer
            .send_offsets_to_transaction(&consumer.positions(), &consumer.group_metadata().unwrap())
            .unwrap();
        producer.abort_transaction().unwrap();
        consumer.seek_to_committed();
        assert_eq!(first(&mut consumer), Offset(1));
    }
}

#[test]
fn offsets_from_before_a_rebalance_make_the_transaction_abortable() {
    for setup in Setup::both() {
        let (producer, mut members) = (setup.producer(&[]), vec![]);
        let mut groups = Vec::new();
        for count in [1, 2] {
            members.push(setup.consumer());
            members[count - 1].subscribe(["t"]).unwrap();
            assert!(members[count - 1].group_metadata().unwrap_err().is_abortable());
            until("the partitions are shared", || {
                members.iter_mut().for_each(|member| drop(member.poll(POLL).unwrap()));
                members.iter().all(|member| member.assignment().len() == 2 / count)
            });
            groups.push(members[0].group_metadata().unwrap());
        }
        begin_with(&producer, "stale");
        let error = producer.send_offsets_to_transaction(&offset(1), &groups[0]).unwrap_err();
        assert!(error.is_abortable() && error.code() == Some(ErrorCode::IllegalGeneration), "{error}");
        assert_eq!(producer.commit_transaction(), Err(error));
        producer.abort_transaction().unwrap();
        begin_with(&producer, "current");
        producer.send_offsets_to_transaction(&offset(2), &groups[1]).unwrap();
        producer.commit_transaction().unwrap();
        assert_eq!(setup.values(), ["current"]);
        assert_eq!(members[0].committed(&[t(0)]).unwrap(), offset(2));
    }
}

#[test]
fn admin_finds_an_open_transaction_and_aborts_it_in_one_partition() {
    let setup = Setup::new(1);
    let (admin, producer) = (&setup.admin, setup.producer(&[]));
    begin_with(&producer, "hanging");
    producer.flush().unwrap();
    let producers = admin.describe_producers(&[t(0), t(1)]).unwrap();
    assert_eq!(admin.describe_producers_on(NodeId(1), &[t(0), t(1)]).unwrap(), producers);
    let ([open], []) = (&producers[&t(0)][..], &producers[&t(1)][..]) else { panic!("{producers:?}") };
    assert_eq!(open.transaction_start, Some(Offset(0)));
    assert!(admin.describe_producers_on(NodeId(2), &[t(0)]).unwrap_err().to_string().contains("broker 2"));
    let missing = admin.describe_producers_on(NodeId(1), &[t(2)]).unwrap_err();
    assert_eq!(missing.code(), Some(ErrorCode::UnknownTopicOrPartition));

    let all = TransactionFilter::default;
    for (filter, count) in [
        (TransactionFilter { states: vec!["Ongoing".into()], producer_ids: vec![open.id], ..all() }, 1),
        (TransactionFilter { states: vec!["Empty".into()], ..all() }, 0),
        (TransactionFilter { id_pattern: Some("wr.*".into()), ..all() }, 1),
        (TransactionFilter { id_pattern: Some("wr".into()), ..all() }, 0),
        (TransactionFilter { running_longer_ms: Some(3_600_000), ..all() }, 0),
    ] {
        let listed = admin.list_transactions(&filter).unwrap();
        assert_eq!(listed.len(), count, "{filter:?}");
        let coordinator = admin.transaction_coordinator(ID).unwrap();
        assert_eq!(admin.list_transactions_by_broker(&filter).unwrap()[&coordinator], listed);
    }

    let (producer_id, producer_epoch) = (open.id, open.epoch as i16);
    let hanging = OpenTransaction { partition: t(0), producer_id, producer_epoch, coordinator_epoch: 0 };
    admin.abort_transaction(&hanging).unwrap();
    assert_eq!(setup.values(), [""; 0]);
}
