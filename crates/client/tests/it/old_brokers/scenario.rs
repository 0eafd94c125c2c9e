//! Every operation of the client against a fresh single broker with node id 1, of any release from Apache Kafka 2.1 on.
//!
//! An operation must give its right result if the broker advertises the API version that it needs, and otherwise fail
//! with an error that names what is missing. The black-box tests run this file against real Apache Kafka releases.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::{Duration, Instant};

use ottla_client::admin::GroupType::{Classic, Share};
use ottla_client::admin::{
    AclBinding, AclFilter, Committed, ConfigChange, ConfigResourceType, ElectionType, FeatureUpdate,
    GroupFilter, MemberName, NewDelegationToken, NewTopic, OffsetSpec, OpenTransaction, QuotaEntity,
    QuotaMatch, ReplicationFactorChange, Resource, ResourceType, ScramMechanism, TransactionFilter,
    UpgradeType, VoterEndpoint,
};
use ottla_client::blocking::{Admin, Consumer, Producer, block_on};
use ottla_client::model::{ErrorCode, LeaderEpoch, Millis, NodeId, Offset, TopicPartition, Uuid};
use ottla_client::protocol::ApiKey::{self, *};
use ottla_client::{ClientConfig, GroupMetadata, Record, Result};
use ottla_poll::until;

/// The longest wait for a result.
pub const LIMIT: Duration = Duration::from_secs(60);

const BROKER: NodeId = NodeId(1);
const POLL: Duration = Duration::from_millis(20);
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// Runs the scenario, and panics at the first wrong result.
pub fn run(config: &ClientConfig) {
    let mut config = config.clone();
    for (name, value) in [("retry.backoff.ms", 10), ("heartbeat.interval.ms", 50), ("fetch.max.wait.ms", 50)]
    {
        config.set(name, value).unwrap();
    }
    config.set("auto.offset.reset", "earliest").unwrap().set("enable.auto.commit", false).unwrap();
    let scenario = Scenario { admin: Admin::new(&config).unwrap(), config };
    scenario.admin.metadata().unwrap();
    scenario.create_topics();
    scenario.change_configs();
    scenario.produce();
    scenario.look_up_offsets();
    scenario.consume_in_a_group();
    scenario.consume_as_a_static_member();
    scenario.manage_groups();
    scenario.produce_after_deleting_records();
    scenario.manage_replicas();
    scenario.manage_cluster();
    scenario.manage_security();
    scenario.run_transactions();
    scenario.end_transactions_from_outside();
    scenario.delete_topic();
}

struct Scenario {
    config: ClientConfig,
    admin: Admin,
}

fn partitions() -> [TopicPartition; 2] {
    [0, 1].map(|number| TopicPartition::new("t", number))
}

fn code<T>(result: Result<T>) -> Option<ErrorCode> {
    result.err().and_then(|error| error.code())
}

/// Polls until `count` records have arrived, and returns their partitions, offsets and values in order.
fn read(consumer: &mut Consumer, count: usize) -> Vec<(i32, i64, String)> {
    let mut read = Vec::new();
    while read.len() < count {
        let records = consumer.poll(LIMIT).unwrap();
        assert!(!records.is_empty(), "only {read:?} arrived");
        let text = |value: &[u8]| String::from_utf8(value.to_vec()).unwrap();
        read.extend(records.iter().map(|it| (it.partition(), it.offset().0, text(it.value().unwrap()))));
    }
    read.sort();
    read
}

/// Begins a transaction and writes one record to the topic `assigned`.
fn begin_with(producer: &Producer, value: &str) {
    producer.begin_transaction().unwrap();
    producer.send(Record::to("assigned").value(value)).unwrap().wait().unwrap();
}

impl Scenario {
    fn supports(&self, key: ApiKey, version: i16) -> bool {
        block_on(self.admin.as_async().client().version_of(BROKER, key)).unwrap() >= Some(version)
    }

    /// Returns `result` if the broker has this version of the API. Otherwise checks that `result` is an error that
    /// names `feature`, or the API if the broker lacks all of it.
    fn gated<T: Debug>(
        &self,
        key: ApiKey,
        version: i16,
        feature: &str,
        result: Result<T>,
    ) -> Option<Result<T>> {
        if self.supports(key, version) {
            return Some(result);
        }
        let (error, name) = (result.unwrap_err(), if self.supports(key, 0) { feature } else { key.name() });
        assert!(error.is_unsupported() && error.to_string().contains(name), "{name}: {error}");
        None
    }

    /// Returns the value of a call that must succeed if the broker has the API at all.
    fn if_supported<T: Debug>(&self, key: ApiKey, result: Result<T>) -> Option<T> {
        self.gated(key, 0, "", result).map(Result::unwrap)
    }

    /// Waits for a change that Apache Kafka applies after its response. The metadata requests set the pace.
    fn await_state(
        &self,
        state: &str,
        mut is_reached: impl FnMut(&ottla_client::metadata::Metadata) -> bool,
    ) {
        until(|| is_reached(&self.admin.metadata().unwrap()).then_some(()).ok_or(state));
    }

    fn consumer(&self, configs: &[(&str, &str)]) -> Consumer {
        let config =
            configs.iter().fold(self.config.clone(), |all, (name, value)| all.with(name, value).unwrap());
        Consumer::new(&config).unwrap()
    }

    fn member(&self, configs: &[(&str, &str)]) -> Consumer {
        let mut consumer = self.consumer(configs);
        consumer.subscribe(["t"]).unwrap();
        consumer
    }

    fn create_topics(&self) {
        let with_defaults = NewTopic { name: "defaults".into(), ..NewTopic::default() };
        let created = self.admin.create_topic(&with_defaults);
        self.gated(CreateTopics, 4, "partition count", created).transpose().unwrap();
        let assigned =
            NewTopic { name: "assigned".into(), assignments: vec![vec![1]], ..NewTopic::default() };
        self.admin.create_topic(&assigned).unwrap();
        // The records have timestamps of 1970.
        let configs = vec![("retention.ms".into(), "-1".into())];
        let (partitions, replication_factor) = (Some(1), Some(1));
        let topic =
            NewTopic { name: "t".into(), partitions, replication_factor, configs, assignments: vec![] };
        self.admin.create_topic(&topic).unwrap();
        assert_eq!(code(self.admin.create_topic(&topic)), Some(ErrorCode::TopicAlreadyExists));
        let await_leader = |number| {
            let state = format!("partition {number} has a leader");
            self.await_state(&state, |metadata| {
                metadata.partition("t", number).is_some_and(|it| it.leader.is_some())
            });
        };
        await_leader(0);
        self.admin.create_partitions("t", 2).unwrap();
        await_leader(1);
    }

    fn change_configs(&self) {
        let topic = Resource { kind: ConfigResourceType::Topic, name: "t".into() };
        let own = || -> Vec<String> {
            let configs = self.admin.describe_configs(&topic).unwrap().into_iter();
            let own = configs.filter(|config| config.is_own(topic.kind));
            own.map(|config| format!("{}={}", config.name, config.value.unwrap())).collect()
        };
        assert_eq!(own(), ["retention.ms=-1"]);
        let change = [("flush.messages".to_owned(), ConfigChange::Set("900".into()))];
        if self.if_supported(IncrementalAlterConfigs, self.admin.alter_configs(&topic, &change)).is_some() {
            self.await_state("the config is set", |_| own() == ["flush.messages=900", "retention.ms=-1"]);
        }
        let metrics = self.admin.list_config_resources(&[ConfigResourceType::ClientMetrics]);
        assert!(self.if_supported(ListConfigResources, metrics).is_none_or(|listed| listed.is_empty()));
        let topics = self.admin.list_config_resources(&[topic.kind]);
        let topics = self.gated(ListConfigResources, 1, "other than client metrics", topics);
        assert!(topics.is_none_or(|listed| listed.unwrap().contains(&topic)));
    }

    /// Writes one record per codec to partition 0, the second with the highest timestamp, and one to partition 1.
    fn produce(&self) {
        for ((offset, codec), time) in (0..).zip(CODECS).zip([1000, 9000, 2000, 3000, 4000]) {
            let producer =
                Producer::new(&self.config.clone().with("compression.type", codec).unwrap()).unwrap();
            let value = codec.repeat(100);
            let record = Record::to("t").partition(0).value(&value).timestamp(Millis(time));
            assert_eq!(producer.send(record).unwrap().wait().unwrap().offset, Offset(offset));
        }
        self.send_to_partition_1("first");
        let producers = self.if_supported(DescribeProducers, self.admin.describe_producers(&partitions()));
        assert!(producers.is_none_or(|found| found.values().map(Vec::len).eq([5, 1])));
    }

    fn send_to_partition_1(&self, value: &str) {
        let producer = Producer::new(&self.config).unwrap();
        producer.send(Record::to("t").partition(1).value(value)).unwrap().wait().unwrap();
    }

    fn look_up_offsets(&self) {
        let both = partitions();
        for (spec, version, feature, expected) in [
            (OffsetSpec::Earliest, 0, "", Some(0)),
            (OffsetSpec::Latest, 0, "", Some(5)),
            (OffsetSpec::At(Millis(1500)), 0, "", Some(1)),
            (OffsetSpec::MaxTimestamp, 7, "highest timestamp", Some(1)),
            (OffsetSpec::EarliestLocal, 8, "earliest local offset", Some(0)),
            (OffsetSpec::LatestTiered, 9, "latest tiered offset", None),
            (OffsetSpec::EarliestPendingUpload, 11, "pending upload", None),
        ] {
            let found = self.admin.list_offsets(&both, spec).remove(&both[0]).unwrap();
            if let Some(found) = self.gated(ListOffsets, version, feature, found) {
                assert_eq!(found.unwrap().map(|found| found.offset.0), expected, "{spec:?}");
            }
        }
        let mut consumer = self.consumer(&[("isolation.level", "read_committed")]);
        assert!(consumer.end_offsets(&both).unwrap().into_values().eq([Offset(5), Offset(1)]));
        consumer.assign([both[0].clone()]).unwrap();
        consumer.seek_to(&both[0], OffsetSpec::MaxTimestamp).unwrap();
        let first = consumer.poll(LIMIT).map(|records| records.iter().next().unwrap().offset());
        let first = self.gated(ListOffsets, 7, "highest timestamp", first);
        assert!(first.is_none_or(|offset| offset == Ok(Offset(1))));
    }

    fn consume_in_a_group(&self) {
        let mut first = self.member(&[("group.id", "g"), ("client.rack", "north")]);
        let mut expected: Vec<_> =
            (0..).zip(CODECS).map(|(offset, codec)| (0, offset, codec.repeat(100))).collect();
        expected.push((1, 0, "first".into()));
        assert_eq!(read(&mut first, 6), expected);
        first.commit().unwrap();
        let committed = first.committed(&partitions()).unwrap();
        assert!(committed.values().map(|committed| committed.offset).eq([Offset(5), Offset(1)]));

        // The first member learns of the rebalance from a heartbeat. Both continue at the committed offsets.
        let mut second = self.member(&[("group.id", "g")]);
        self.await_state("each member has a partition", |_| {
            let is_settled = |member: &mut Consumer| {
                assert!(member.poll(POLL).unwrap().is_empty());
                member.assignment().len() == 1
            };
            is_settled(&mut first) & is_settled(&mut second)
        });
        let group = self.admin.describe_group("g").unwrap();
        assert_eq!((&*group.state, &*group.assignor, group.coordinator), ("Stable", "range", BROKER));
        assert!(group.members.iter().map(|member| member.partitions.len()).eq([1, 1]));
        assert_eq!(self.listed_state("g").as_deref(), Some("Stable"));
        for (state, kind, count) in [("stable", Classic, 1), ("empty", Classic, 0), ("stable", Share, 0)] {
            let filter = GroupFilter { states: vec![state.into()], types: vec![kind] };
            assert_eq!(self.admin.list_groups_matching(&filter).unwrap().len(), count, "{filter:?}");
        }
        let removed = self.admin.remove_members("g", &[MemberName::Id("unknown".into())]).unwrap();
        assert!(removed.into_iter().map(code).eq([Some(ErrorCode::UnknownMemberId)]));

        // Without LeaveGroup the members would stay until their sessions expire.
        first.close().unwrap();
        second.close().unwrap();
        let begun = Instant::now();
        self.await_state("the group is empty", |_| self.listed_state("g").as_deref() == Some("Empty"));
        assert!(begun.elapsed() < self.config.millis("session.timeout.ms") / 2);

        self.send_to_partition_1("second");
        assert_eq!(read(&mut self.consumer_at_commit(), 1), [(1, 1, "second".into())]);
    }

    /// Returns a consumer that starts at the offsets of the group without joining it.
    fn consumer_at_commit(&self) -> Consumer {
        let mut consumer = self.consumer(&[("group.id", "g")]);
        consumer.assign(partitions()).unwrap();
        consumer
    }

    fn listed_state(&self, id: &str) -> Option<String> {
        self.admin.list_groups().unwrap().into_iter().find(|group| group.id == id).map(|group| group.state)
    }

    fn consume_as_a_static_member(&self) {
        let mut member = self.member(&[("group.id", "static"), ("group.instance.id", "one")]);
        let polled = member.poll(LIMIT).map(|records| records.len());
        if let Some(count) = self.gated(JoinGroup, 5, "group.instance.id", polled) {
            assert!(count.unwrap() > 0);
            member.commit().unwrap();
            let group = self.admin.describe_group("static").unwrap();
            assert_eq!(group.members[0].instance_id.as_deref(), Some("one"));
            let removed = self.admin.remove_members("static", &[MemberName::Instance("one".into())]);
            if let Some(removed) = self.gated(LeaveGroup, 3, "by its instance id", removed) {
                assert_eq!(removed, Ok(vec![Ok(())]));
            }
        }
    }

    fn manage_groups(&self) {
        let committed =
            Committed { offset: Offset(1), leader_epoch: LeaderEpoch(0), metadata: "note".into() };
        let mut offsets = BTreeMap::from(partitions().map(|partition| (partition, committed.clone())));
        self.admin.commit_offsets("g", &offsets).unwrap();
        assert_eq!(self.admin.committed_offsets("g").unwrap(), offsets);
        if let Some(results) =
            self.if_supported(OffsetDelete, self.admin.delete_offsets("g", &partitions()[1..]))
        {
            assert!(results.into_values().eq([Ok(())]));
            offsets.pop_last();
            assert_eq!(self.admin.committed_offsets("g").unwrap(), offsets);
        }
        self.admin.delete_group("g").unwrap();
        assert_eq!(code(self.admin.describe_group("g")), Some(ErrorCode::GroupIdNotFound));
        assert_eq!(self.listed_state("g"), None);
        assert_eq!(self.admin.committed_offsets("g").unwrap(), BTreeMap::new());
    }

    /// Brokers before 2.5 forget a producer when its last record is deleted, and reject its next sequence number.
    fn produce_after_deleting_records(&self) {
        let producer = Producer::new(&self.config).unwrap();
        let send = || producer.send(Record::to("t").partition(1).value("v")).unwrap().wait().unwrap().offset;
        assert_eq!(send(), Offset(2));
        assert_eq!(self.admin.delete_records(&partitions()[1], None), Ok(Offset(3)));
        assert_eq!(send(), Offset(3));
    }

    fn manage_replicas(&self) {
        let [partition, _] = partitions();
        let dirs = self.admin.describe_log_dirs(BROKER).unwrap();
        assert!(dirs[0].topics.iter().any(|topic| topic.name == "t"));
        let paths = BTreeMap::from([(partition.clone(), "/nowhere".to_owned())]);
        let moved = self.admin.alter_replica_log_dirs(BROKER, &paths).unwrap();
        assert!(moved.into_values().map(code).eq([Some(ErrorCode::LogDirNotFound)]));

        for (kind, version) in [(ElectionType::Preferred, 0), (ElectionType::Unclean, 1)] {
            let elected = self.admin.elect_leaders(kind, Some(std::slice::from_ref(&partition)));
            if let Some(results) = self.gated(ElectLeaders, version, "unclean leader elections", elected) {
                assert!(results.unwrap().into_values().map(code).eq([Some(ErrorCode::ElectionNotNeeded)]));
            }
        }
        let target = BTreeMap::from([(partition, Some(vec![BROKER]))]);
        for (change, version) in
            [(ReplicationFactorChange::Allowed, 0), (ReplicationFactorChange::Refused, 1)]
        {
            let started = self.admin.alter_partition_reassignments(&target, change);
            let started = self.gated(AlterPartitionReassignments, version, "replication factor", started);
            assert!(started.is_none_or(|results| results.unwrap().into_values().eq([Ok(())])));
        }
        let ongoing =
            self.if_supported(ListPartitionReassignments, self.admin.list_partition_reassignments(None));
        assert!(ongoing.is_none_or(|ongoing| ongoing.is_empty()));
    }

    fn manage_cluster(&self) {
        let (cluster, metadata) = (self.admin.describe_cluster().unwrap(), self.admin.metadata().unwrap());
        assert_eq!(
            (Some(cluster.cluster_id.as_str()), cluster.controller_id),
            (metadata.cluster_id.as_deref(), 1)
        );
        assert!(cluster.brokers.iter().map(|it| it.port).eq([i32::from(metadata.brokers[&BROKER].port)]));
        let quorum = self.if_supported(DescribeQuorum, self.admin.describe_quorum());
        assert!(quorum.is_none_or(|quorum| quorum.leader_id == 1));

        let entity = QuotaEntity::from([("user".to_owned(), Some("alice".to_owned()))]);
        let altered = self.admin.alter_client_quotas(&entity, &[("producer_byte_rate".into(), Some(1024.0))]);
        self.if_supported(AlterClientQuotas, altered);
        self.await_state("the quota is set", |_| {
            let quotas = self.admin.describe_client_quotas(&[("user".into(), QuotaMatch::Any)], false);
            self.if_supported(DescribeClientQuotas, quotas).is_none_or(|quotas| quotas.contains_key(&entity))
        });

        let transactions = self.admin.list_transactions(&TransactionFilter::default());
        assert!(self.if_supported(ListTransactions, transactions).is_none_or(|listed| listed.is_empty()));
        if self.supports(DescribeTransactions, 0) {
            assert_eq!(
                code(self.admin.describe_transaction("none")),
                Some(ErrorCode::TransactionalIdNotFound)
            );
        }

        // The controller rejects these changes, with error codes that differ between releases.
        let features = self.admin.describe_features().unwrap();
        assert!(!features.finalized.contains_key("unknown"));
        let update =
            FeatureUpdate { feature: "unknown".into(), level: 1, upgrade: UpgradeType::SafeDowngrade };
        let update = |validate_only| self.admin.update_features(std::slice::from_ref(&update), validate_only);
        let endpoint = VoterEndpoint { listener: "CONTROLLER".into(), host: "127.0.0.1".into(), port: 1 };
        for (key, version, result) in [
            (UpdateFeatures, 0, update(false)),
            (UpdateFeatures, 1, update(true)),
            (UnregisterBroker, 0, self.admin.unregister_broker(NodeId(9))),
            (AddRaftVoter, 0, self.admin.add_raft_voter(BROKER, Uuid([7; 16]), &[endpoint])),
            (RemoveRaftVoter, 0, self.admin.remove_raft_voter(NodeId(9), Uuid([7; 16]))),
        ] {
            if let Some(result) = self.gated(key, version, "validating a feature update", result) {
                assert!(matches!(result, Err(ottla_client::Error::Broker { .. })), "{key}: {result:?}");
            }
        }
    }

    /// Returns a producer with an open transaction that has one record in the topic `assigned`.
    fn open_transaction(&self, value: &str) -> Producer {
        let producer = Producer::new(&self.config.clone().with("transactional.id", "txn").unwrap()).unwrap();
        producer.init_transactions().unwrap();
        begin_with(&producer, value);
        producer
    }

    /// The broker has no authorizer and a plaintext listener, so it rejects the calls for ACLs and tokens.
    fn manage_security(&self) {
        let (admin, all) = (&self.admin, AclFilter::default());
        let acl = AclBinding::from_ids(2, "t", 3, "User:alice", "*", 3, 3);
        let acls = [
            code(admin.create_acls(&[acl])),
            code(admin.describe_acls(&all)),
            code(admin.delete_acls(&[all])),
        ];
        assert_eq!(acls, [Some(ErrorCode::SecurityDisabled); 3]);
        let tokens = [
            code(admin.create_delegation_token(&NewDelegationToken::default())),
            code(admin.describe_delegation_tokens(&[])),
            code(admin.renew_delegation_token(&"AAAA".into(), None)),
            code(admin.expire_delegation_token(&"AAAA".into(), None)),
        ];
        assert_eq!(tokens, [Some(ErrorCode::DelegationTokenRequestNotAllowed); 4]);

        let operations = admin.authorized_operations(ResourceType::Topic, "t");
        let operations = self.gated(Metadata, 8, "authorized operations", operations);
        assert!(operations.is_none_or(|operations| operations.unwrap() == ResourceType::Topic.operations()));

        let set = admin.set_scram_credential("alice", ScramMechanism::Sha256, "secret", 4096);
        self.if_supported(AlterUserScramCredentials, set);
        self.await_state("the credential is set", |_| {
            let users =
                self.if_supported(DescribeUserScramCredentials, admin.describe_scram_credentials(&[]));
            users.is_none_or(|users| users.contains_key("alice"))
        });
    }

    fn run_transactions(&self) {
        let producer = self.open_transaction("aborted");
        producer.abort_transaction().unwrap();
        begin_with(&producer, "committed");
        let offsets = BTreeMap::from([(partitions()[0].clone(), Committed::from(Offset(2)))]);
        producer.send_offsets_to_transaction(&offsets, &GroupMetadata::standalone("txn")).unwrap();
        producer.commit_transaction().unwrap();
        self.await_state("the offsets are committed", |_| {
            self.admin.committed_offsets("txn").unwrap() == offsets
        });

        // The broker rejects this record, which leaves a gap in the sequence numbers.
        let config = self.config.clone().with("transactional.id", "txn").unwrap();
        let producer = Producer::new(&config.with("max.request.size", 4 << 20).unwrap()).unwrap();
        producer.init_transactions().unwrap();
        begin_with(&producer, "failed");
        producer.send(Record::to("assigned").value(&vec![0; 2 << 20])).unwrap();
        let error = producer.commit_transaction().unwrap_err();
        assert!(error.is_abortable() && error.code() == Some(ErrorCode::MessageTooLarge), "{error}");
        producer.abort_transaction().unwrap();
        begin_with(&producer, "recovered");
        producer.commit_transaction().unwrap();

        let mut consumer = self.consumer(&[("group.id", "txn"), ("isolation.level", "read_committed")]);
        consumer.subscribe(["assigned"]).unwrap();
        assert_eq!(read(&mut consumer, 2), [(0, 2, "committed".into()), (0, 6, "recovered".into())]);
        producer.begin_transaction().unwrap();
        let sent =
            producer.send_offsets_to_transaction(&consumer.positions(), &consumer.group_metadata().unwrap());
        if let Some(sent) = self.gated(TxnOffsetCommit, 3, "as a group member", sent) {
            sent.and_then(|()| producer.commit_transaction()).unwrap();
        }
        consumer.close().unwrap();
    }

    fn end_transactions_from_outside(&self) {
        let producer = self.open_transaction("fenced");
        let described = self.if_supported(DescribeTransactions, self.admin.describe_transaction("txn"));
        assert!(described.is_none_or(|described| described.transaction_state == "Ongoing"));
        let (producer_id, producer_epoch) = self.admin.fence_producer("txn").unwrap();
        let error = producer.commit_transaction().unwrap_err();
        assert!(error.is_fatal() && error.code() == Some(ErrorCode::ProducerFenced), "{error}");

        let partition = TopicPartition::new("assigned", 0);
        let stale = OpenTransaction { partition, producer_id, producer_epoch: 0, coordinator_epoch: 0 };
        assert!(producer_epoch > 0);
        let aborted = self.admin.abort_transaction(&stale);
        match self.supports(WriteTxnMarkers, 1) {
            true => assert_eq!(code(aborted), Some(ErrorCode::InvalidProducerEpoch)),
            false => assert!(aborted.unwrap_err().is_unsupported()),
        }
    }

    fn delete_topic(&self) {
        self.admin.delete_topic("t").unwrap();
        self.await_state("the topic is deleted", |metadata| metadata.topic("t").is_none());
        assert!(self.admin.metadata().unwrap().topic("assigned").is_some());
        assert_eq!(code(self.admin.delete_topic("missing")), Some(ErrorCode::UnknownTopicOrPartition));
    }
}
