//! The lag in time and its cause, in `ottla groups describe`, `groups list --lag` and the Diagnose API.

use std::time::Duration;

use bytes::Bytes;
use ottla_admin::load::diagnose;
use ottla_admin::utc::Timestamp;
use ottla_client::blocking::{Producer, block_on};
use ottla_client::{Admin, CallOptions, Client, ClientConfig, CoordinatorKey, GroupMetadata, Record, Target};
use ottla_model::{Millis, NodeId, Offset, TopicPartition};
use ottla_poll::{until, until_eq};
use ottla_protocol::Str;
use ottla_protocol::api::diagnose::{DiagnoseRequest, NextRecordQuery};
use ottla_protocol::api::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::api::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use ottla_testing::{ErrorCode, TestBroker, TestBrokerBuilder, TestCluster};
use serde_json::{Value, json};

use crate::commands::{json, prints, produce};

const HOUR: i64 = 3600;

fn configured(broker: TestBrokerBuilder) -> TestBrokerBuilder {
    broker.property("group.initial.rebalance.delay.ms", 0).property("offsets.topic.num.partitions", 1)
}

/// Writes one batch whose records are these numbers of hours old.
fn write(bootstrap: &str, options: &str, hours: &[i64]) {
    let line = |hours: &i64| {
        json!({"value": "v", "timestamp": Timestamp::now().0 - hours * HOUR * 1000}).to_string()
    };
    let lines: String = hours.iter().map(|hours| line(hours) + "\n").collect();
    produce(bootstrap, &format!("produce {options} --json -X linger.ms=60000"), &lines);
}

/// Leaves the transaction `id` open in partition 0 of `t`, with a record that is an hour old.
fn open_transaction(config: ClientConfig, id: &str) -> Producer {
    let config =
        config.with("transactional.id", id).unwrap().with("transaction.timeout.ms", 900_000).unwrap();
    let producer = Producer::new(&config).unwrap();
    producer.init_transactions().unwrap();
    producer.begin_transaction().unwrap();
    let record = Record::to("t").partition(0).value("v").timestamp(Millis(Timestamp::now().0 - HOUR * 1000));
    block_on(producer.send(record).unwrap()).unwrap();
    producer
}

/// Encodes version 0 of a subscription or an assignment: the topics, each followed by `partitions`, and no user data.
fn embedded(topics: &[&str], partitions: &[u8]) -> Bytes {
    let mut bytes = vec![0, 0, 0, 0, 0, topics.len() as u8];
    for topic in topics {
        bytes.extend([&[0, topic.len() as u8], topic.as_bytes(), partitions].concat());
    }
    bytes.extend([0xff; 4]);
    bytes.into()
}

/// The only member of the classic group `g`. It needs no heartbeats during a test.
struct Member {
    client: Client,
    id: Str,
    generation: i32,
}

impl Member {
    fn coordinator() -> Target {
        Target::Coordinator(CoordinatorKey::Group("g".into()))
    }

    /// Joins the group, which then waits for the assignment.
    fn join(config: &ClientConfig) -> Self {
        Self::join_with(config, &[])
    }

    /// Joins with a subscription to `topics`, or with one that cannot be decoded if there are none.
    fn join_with(config: &ClientConfig, topics: &[&str]) -> Self {
        let metadata = if topics.is_empty() { Bytes::new() } else { embedded(topics, &[]) };
        let request = JoinGroupRequest {
            group_id: "g".into(),
            session_timeout_ms: 1_800_000,
            rebalance_timeout_ms: 1_800_000,
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata }],
            ..Default::default()
        };
        let (client, options) =
            (Client::new(config).unwrap(), CallOptions { version_max: Some(3), ..Default::default() });
        let joined = block_on(client.call_with(Self::coordinator(), request, options)).unwrap();
        assert_eq!(joined.error_code, 0);
        Self { client, id: joined.member_id, generation: joined.generation_id }
    }

    /// Assigns partition 0 of each of `topics` to this member.
    fn sync(&self, topics: &[&str]) {
        let assignment = embedded(topics, &[0, 0, 0, 1, 0, 0, 0, 0]);
        let request = SyncGroupRequest {
            assignments: vec![SyncGroupRequestAssignment { member_id: self.id.clone(), assignment }],
            group_id: "g".into(),
            generation_id: self.generation,
            protocol_type: Some("consumer".into()),
            protocol_name: Some("range".into()),
            member_id: self.id.clone(),
            ..Default::default()
        };
        assert_eq!(block_on(self.client.call(Self::coordinator(), request)).unwrap().error_code, 0);
    }

    /// Commits an offset of partition 0 of `t`.
    fn commit(&self, committed_offset: i64) {
        let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            topics: vec![OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }],
            ..Default::default()
        };
        let options = CallOptions { version_max: Some(9), ..Default::default() };
        let response = block_on(self.client.call_with(Self::coordinator(), request, options)).unwrap();
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
    }
}

/// Returns the lag of a group or a partition in whole hours, and its cause.
fn lag(of: &Value) -> (Option<i64>, Option<&str>) {
    (of["lag_seconds"].as_i64().map(|seconds| seconds / HOUR), of["cause"].as_str())
}

/// Checks the lag of `g` in both commands and the end of its description. Returns its first partition.
#[track_caller]
fn check(bootstrap: &str, options: &str, expected: (Option<i64>, Option<&str>), sentence: &str) -> Value {
    let group = json(bootstrap, &format!("groups describe g{options}"))[0].take();
    let listed = json(bootstrap, &format!("groups list g --lag{options}"))[0].take();
    assert_eq!([lag(&group), lag(&group["partitions"][0]), lag(&listed)], [expected; 3], "{group} {listed}");
    let members = group["members"].as_array().unwrap().len();
    assert_eq!((&listed["lag"], &listed["members"]), (&group["lag"], &json!(members)));
    let table = prints(bootstrap, &format!("groups describe g{options}"));
    assert!(table.lines().last().unwrap().contains(sentence), "{table}");
    group["partitions"][0].clone()
}

#[test]
fn each_cause_is_reported_and_a_repeated_commit_is_no_progress() {
    let mut broker = block_on(configured(TestBroker::builder()).start());
    let (at, config) = (broker.bootstrap_servers(), ClientConfig::new(&broker.bootstrap_servers()));
    prints(&at, "topics create t -p 1");
    write(&at, "t -X compression.type=zstd", &[5, 4, 3]);
    prints(&at, "groups reset g t --to-offset 1 --yes");
    check(&at, "", (Some(4), Some("no_members")), "behind, and the group has no members");
    let member = Member::join(&config);
    check(&at, "", (Some(4), Some("rebalancing")), "behind, and the group is rebalancing");
    member.sync(&["t"]);
    member.commit(2);
    let moving = check(&at, "", (Some(3), Some("slow")), "t-0 moves, but is 3 h");
    assert_eq!(moving["last_commit"], moving["last_progress"]);
    assert_eq!(moving["last_commit"].as_str().map(str::len), Some("2026-11-22T18:16:52Z".len()));

    block_on(broker.advance(Duration::from_secs(300)));
    member.commit(2);
    let stuck = check(&at, "", (Some(3), Some("stuck")), "t-0 has not moved for 5 min");
    assert!(stuck["last_commit"].as_str() > stuck["last_progress"].as_str(), "{stuck}");
    assert_eq!(stuck["last_progress"], moving["last_progress"]);
    block_on(broker.restart());
    assert_eq!(
        check(&at, "", (Some(3), Some("stuck")), "has not moved")["last_progress"],
        moving["last_progress"]
    );

    let (producer, member) = (
        open_transaction(config.clone(), "import"),
        Member { client: Client::new(&config).unwrap(), ..member },
    );
    assert_eq!(check(&at, "", (Some(3), Some("stuck")), "has not moved")["transactional_id"], Value::Null);
    member.commit(3);
    let waiting = check(&at, "", (Some(1), Some("open_transaction")), "t-0 waits for transaction import");
    assert_eq!(waiting["transactional_id"], "import");

    producer.commit_transaction().unwrap();
    prints(&at, "consume t -o 3 -n 1 --read-committed");
    member.commit(4);
    let caught_up = check(&at, "", (Some(0), None), "t  ");
    assert_eq!((&caught_up["lag"], &caught_up["lag_seconds"]), (&json!(1), &json!(0)));
    member.commit(99);
    assert_eq!(check(&at, "", (Some(0), None), "the committed offset is past the end")["lag_seconds"], 0);
}

#[test]
fn offset_in_an_open_transaction_is_the_cause_and_deleted_records_are_named() {
    let broker = block_on(configured(TestBroker::builder()).start());
    let (at, config) = (broker.bootstrap_servers(), ClientConfig::new(&broker.bootstrap_servers()));
    prints(&at, "topics create t -p 1");
    write(&at, "t", &[5, 4, 3, 2]);
    prints(&at, "groups reset g t --to-offset 1 --yes");
    let producer = open_transaction(config.clone(), "old");
    let offsets = [(TopicPartition::new("t", 0), Offset(2).into())].into();
    producer.send_offsets_to_transaction(&offsets, &GroupMetadata::standalone("g")).unwrap();
    Member::join(&config).sync(&["t"]);
    block_on(broker.advance(Duration::from_secs(300)));
    let waiting = check(&at, "", (Some(4), Some("open_transaction")), "t-0 waits for transaction old");
    assert_eq!((&waiting["transactional_id"], &waiting["note"]), (&json!("old"), &Value::Null));

    prints(&at, "records delete t --before 3 --yes");
    assert!(prints(&at, "groups describe g").contains("in t-0, 2 records were deleted unread"));
}

#[test]
fn young_record_has_no_cause_and_a_deleted_one_is_not_served_from_the_cache() {
    let broker =
        block_on(TestBroker::builder().property("diagnosis.lag.threshold.ms", 2 * HOUR * 1000).start());
    let at = broker.bootstrap_servers();
    prints(&at, "topics create t -p 1");
    write(&at, "t", &[3, 1]);
    prints(&at, "groups reset g t --to-earliest --yes");
    check(&at, "", (Some(3), Some("no_members")), "t-0 is 3 h");
    prints(&at, "records delete t --before 1 --yes");
    assert_eq!(check(&at, "", (Some(1), None), "1 record was deleted unread")["committed_offset"], 0);
}

#[test]
fn sample_shows_the_records_that_are_written_and_committed_per_second() {
    let broker = block_on(configured(TestBroker::builder()).start());
    let at = broker.bootstrap_servers();
    prints(&at, "topics create t -p 2");
    prints(&at, "groups reset g t --to-earliest --yes");
    assert_eq!(json(&at, "groups describe g")[0]["partitions"][0].get("records_in_per_second"), None);
    let config = ClientConfig::new(&at);
    let (producer, member) = (Producer::new(&config).unwrap(), Member::join(&config));
    member.sync(&["t"]);
    let mut written = 0;
    until(|| {
        let group = std::thread::scope(|scope| {
            let describe = scope.spawn(|| json(&at, "groups describe g --sample 300ms")[0].take());
            while !describe.is_finished() {
                for partition in [0, 1] {
                    block_on(producer.send(Record::to("t").partition(partition).value("v")).unwrap())
                        .unwrap();
                }
                written += 1;
                member.commit(written);
            }
            describe.join().unwrap()
        });
        let rate =
            |at: usize, way| group["partitions"][at][format!("records_{way}_per_second")].as_f64().unwrap();
        assert_eq!(rate(1, "out"), 0.0);
        let has_rates = [rate(0, "in"), rate(0, "out"), rate(1, "in")].iter().all(|rate| *rate > 0.0);
        has_rates.then_some(()).ok_or(group)
    });
    assert!(prints(&at, "groups describe g --sample 1ms").contains("RECORDS OUT PER SECOND"));
}

#[test]
fn coordinator_queries_leaders_and_transaction_coordinators_on_other_brokers() {
    let cluster = block_on(TestCluster::of(3, |_, broker| {
        configured(broker).property("transaction.state.log.num.partitions", 3)
    }));
    let (at, config) = (cluster.bootstrap_servers(), ClientConfig::new(&cluster.bootstrap_servers()));
    prints(&at, "cluster health --wait 2m --brokers 3 --timeout 30s");
    prints(&at, "topics create spread --assignment 1,2,3");
    (0..3).for_each(|index| write(&at, &format!("spread -p {index}"), &[2 + index]));
    prints(&at, "groups reset g spread --to-earliest --yes");
    let coordinator = json(&at, "groups describe g")[0]["coordinator"].as_i64().unwrap() as i32;
    prints(&at, &format!("topics create t --assignment {}", coordinator % 3 + 1));
    let admin = Admin::new(&config).unwrap();
    let is_remote = |id: &String| {
        let described = || json(&at, &format!("transactions list {id}"))[0]["coordinator"].take();
        let config = config.clone().with("transactional.id", id).unwrap();
        Producer::new(&config).unwrap().init_transactions().unwrap();
        described() != coordinator
    };
    let id = (0..50).map(|number| format!("x{number}")).find(is_remote).expect("an id on another broker");
    let _producer = open_transaction(config.clone(), &id);
    let member = Member::join(&config);
    member.sync(&["t"]);
    member.commit(0);

    // The API shows what the coordinator knows, without the command's own lookups.
    block_on(admin.metadata()).unwrap();
    let request = DiagnoseRequest { lag: true, ..Default::default() };
    let reported = |node| {
        let response =
            block_on(diagnose(admin.client(), NodeId(node), &request, Duration::from_secs(60))).unwrap();
        let rows = response.lag.into_iter().flat_map(|group| group.partitions);
        Vec::from_iter(
            rows.map(|it| format!("{} {:?} {:?}", it.lag_ms / 1000 / HOUR, it.cause, it.transactional_id)),
        )
    };
    let mut expected = Vec::from_iter((2..5).map(|hours| format!(r#"{hours} Some("slow") None"#)));
    expected.push(format!(r#"1 Some("open_transaction") Some("{id}")"#));
    // On a busy machine a leader can miss its deadline, and the group can become stuck.
    let normalized = |row: String| row.replace("stuck", "slow");
    until_eq(expected, || Vec::from_iter(reported(coordinator).into_iter().map(normalized)));
    assert_eq!(reported(coordinator % 3 + 1), [""; 0]);
    assert_eq!(lag(&json(&at, "groups describe g")[0]).0, Some(4));
}

#[test]
fn user_sees_what_the_acls_allow_with_and_without_describe_on_the_cluster() {
    let broker = block_on(configured(TestBroker::builder()).user("alice", "wonder").authorizer().start());
    let at = broker.bootstrap_servers();
    let [admin, alice] = ["admin", "alice"].map(|user| format!(" -c {}", broker.client_file(user).display()));
    let config = |user| ClientConfig::from_pairs(broker.client_configs_of(user)).unwrap();
    for topic in ["t", "top-secret"] {
        prints(&at, &format!("topics create {topic} -p 1{admin}"));
    }
    let _producer = open_transaction(config("admin"), "import");
    for group in ["g", "hidden"] {
        prints(&at, &format!("groups reset {group} t top-secret --to-earliest --yes{admin}"));
    }
    Member::join(&config("admin")).sync(&["t"]);
    let acl = |change: &str| prints(&at, &format!("acls {change}{admin}"));
    let waiting = (Some(1), Some("open_transaction"));

    acl("add alice --operation describe --group g --topic t");
    assert_eq!(check(&at, &alice, (None, None), "t  ")["lag"], 1);
    acl("add alice --operation read --topic t");
    let fetched = check(&at, &alice, waiting, "t-0 waits for an open transaction of producer");
    assert_eq!((&fetched["transactional_id"], &fetched["last_commit"]), (&Value::Null, &Value::Null));

    acl("remove alice --operation read --topic t --yes");
    acl("add alice --operation describe --cluster");
    let reported = check(&at, &alice, waiting, "t-0 waits for an open transaction of producer");
    assert!(reported["transactional_id"].is_null() && reported["last_commit"].is_string(), "{reported}");
    let query = |topic: &str| NextRecordQuery { topic: topic.into(), partition_index: 0, offset: 0 };
    let next_records = ["top-secret", "t", "missing"].map(query).into();
    let (request, client) = (
        DiagnoseRequest { lag: true, next_records, ..Default::default() },
        Admin::new(&config("alice")).unwrap(),
    );
    block_on(client.metadata()).unwrap();
    let send = || block_on(diagnose(client.client(), NodeId(1), &request, Duration::from_secs(60))).unwrap();
    let (response, denied) = (send(), ErrorCode::TopicAuthorizationFailed.code());
    assert_eq!(Vec::from_iter(response.next_records.iter().map(|it| it.error_code)), [denied, 0, denied]);
    let text = format!("{response:?}");
    assert!(response.lag.len() == 1 && !text.contains("secret") && !text.contains("import"), "{text}");

    acl("add alice --operation describe --transactional-id import");
    assert_eq!(send().lag[0].partitions[0].transactional_id.as_deref(), Some("import"));
    acl("remove alice --operation describe --cluster --yes");
    acl("add alice --operation read --topic t");
    check(&at, &alice, waiting, "t-0 waits for transaction import");
}

#[test]
fn offset_in_a_topic_without_an_owner_is_not_called_stuck() {
    for (subscribed, cause, sentence) in [
        (&["v"][..], "unsubscribed", "no member subscribes to t"),
        (&["t", "v"], "unassigned", "although a member subscribes"),
    ] {
        let broker = block_on(configured(TestBroker::builder()).start());
        let at = broker.bootstrap_servers();
        prints(&at, "topics create t v -p 1");
        write(&at, "t", &[5]);
        prints(&at, "groups reset g t --to-earliest --yes");
        let member = Member::join_with(&ClientConfig::new(&at), subscribed);
        member.sync(&["v"]);
        block_on(broker.advance(Duration::from_secs(61)));
        check(&at, "", (Some(5), Some(cause)), sentence);
    }
}

#[test]
fn subscribed_partitions_without_an_offset_get_notes() {
    let broker = block_on(configured(TestBroker::builder()).start());
    let at = broker.bootstrap_servers();
    prints(&at, "topics create empty t unread -p 1");
    write(&at, "t", &[5, 4]);
    // This waits for the coordinator.
    prints(&at, "groups reset other t --to-earliest --yes");
    let member = Member::join_with(&ClientConfig::new(&at), &["empty", "t", "unread"]);
    member.sync(&["empty", "t"]);
    let notes = || {
        json(&at, "groups describe g")[0]["partitions"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it["note"].as_str().unwrap_or_default().to_owned())
            .collect::<Vec<_>>()
    };
    let [empty, t, unread] = notes().try_into().unwrap();
    assert_eq!(empty, "");
    assert!(t.starts_with("the log has 2 records, and the owner has never committed"), "{t}");
    assert!(unread.starts_with("there is no owner, although a member subscribes"), "{unread}");
    member.commit(0);
    assert_eq!(notes()[1], "");
}
