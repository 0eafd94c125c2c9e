//! The notes about unfinished work, and about what a health check cannot see.

use std::time::Duration;

use ottla_admin::health::{Health, Status};
use ottla_admin::quorum::QuorumView;
use ottla_admin::{configs, health_notes, reassign};
use ottla_client::admin::{ConfigResourceType, ElectionType, NewTopic, ReplicationFactorChange, Resource};
use ottla_client::blocking::block_on;
use ottla_client::{Admin, ClientConfig, Error, Producer, Record};
use ottla_model::{NodeId, TopicPartition};
use ottla_protocol::ApiKey;
use ottla_testing::{Fault, TestBroker, TestCluster};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until the cluster has this status, and exactly one note for each of the texts.
async fn expect(admin: &Admin, status: Status, texts: &[&str]) {
    let attempt = async |_| {
        let health = Health::check(admin, TIMEOUT).await?;
        let notes = health_notes::collect(admin, &health, TIMEOUT).await;
        let agree =
            notes.len() == texts.len() && notes.iter().zip(texts).all(|(note, text)| note.contains(text));
        let reason = format!("{:?} {notes:?}", health.problems()).into();
        (agree && health.status() == status)
            .then_some(())
            .ok_or(Error::Disconnected { node: "the cluster".into(), reason })
    };
    admin.client().retry(TIMEOUT, &format!("waiting for {texts:?}"), attempt).await.unwrap();
}

#[test]
fn controller_without_a_vote_is_noted_with_the_command_that_adds_it() {
    block_on(async {
        let mut cluster = TestCluster::start().await;
        let admin = Admin::new(&ClientConfig::new(&cluster.bootstrap_servers())).unwrap();
        expect(&admin, Status::Healthy, &[]).await;
        let view = QuorumView::fetch(&admin).await.unwrap();
        let (_, follower) = view.replicas().nth(1).unwrap();
        let (id, directory) = (follower.replica_id, follower.replica_directory_id);
        admin.remove_raft_voter(NodeId(id), directory).await.unwrap();
        let address = cluster.broker(id).controller_address();
        let command = format!("`ottla quorum add-voter {id} {directory} --endpoint CONTROLLER://{address}`");
        expect(&admin, Status::Healthy, &[&command]).await;

        let leader = cluster.broker(view.leader.replica_id).controller_address().to_string();
        let direct =
            Admin::new(&ClientConfig::default().with("bootstrap.controllers", leader).unwrap()).unwrap();
        expect(&direct, Status::Healthy, &["is an observer", "brokers and partitions were not checked"])
            .await;
    });
}

#[test]
fn unfinished_work_on_brokers_and_partitions_is_noted_until_it_is_done() {
    block_on(async {
        let mut cluster =
            TestCluster::of(3, |_, it| it.property("auto.leader.rebalance.enable", false)).await;
        let admin = Admin::new(&ClientConfig::new(&cluster.bootstrap_servers())).unwrap();
        let set = async |name: &str, value: &str| {
            let broker = Resource { kind: ConfigResourceType::Broker, name: "3".into() };
            configs::alter(&admin, &broker, &[(name.into(), value.into())], &[]).await.unwrap();
        };
        let assign = async |index, replicas: [i32; 2]| {
            let target = [(TopicPartition::new("t", index), replicas.into())].into();
            let results = reassign::start(&admin, &target, ReplicationFactorChange::Allowed).await.unwrap();
            results.into_values().for_each(Result::unwrap);
        };
        let topic = NewTopic { name: "t".into(), assignments: vec![vec![1, 2]; 5], ..Default::default() };
        admin.create_topic(&topic).await.unwrap();
        assign(0, [2, 1]).await;
        set("leader.replication.throttled.rate", "1000").await;
        let notes = ["in 1 of 5 partitions", "throttle is set on broker 3", "no replicas on broker 3"];
        expect(&admin, Status::Healthy, &notes).await;

        admin.elect_leaders(ElectionType::Preferred, None).await.unwrap();
        reassign::throttle::remove(&admin, None).await.unwrap();
        assign(1, [1, 3]).await;
        expect(&admin, Status::Healthy, &[]).await;

        set("cordoned.log.dirs", "*").await;
        expect(&admin, Status::Healthy, &["broker 3 is cordoned and has 1 replica"]).await;
        cluster.broker(2).stop().await;
        assign(1, [1, 2]).await;
        expect(&admin, Status::Degraded, &["reassignment of 1 partition", "cordoned"]).await;
    });
}

#[test]
fn dead_letter_topic_is_noted_until_it_can_take_records() {
    block_on(async {
        let broker = TestBroker::start().await;
        let admin = Admin::new(&ClientConfig::new(&broker.bootstrap_servers())).unwrap();
        let set = async |kind, name: &str, config: &str, value: &str| {
            let change = (format!("errors.deadletterqueue.{config}"), value.into());
            configs::alter(&admin, &Resource { kind, name: name.into() }, &[change], &[]).await.unwrap();
        };
        set(ConfigResourceType::Group, "g", "topic.name", "dlq.t").await;
        expect(
            &admin,
            Status::Healthy,
            &["would wait, because topic dlq.t does not exist; run `ottla topics create"],
        )
        .await;
        set(ConfigResourceType::Broker, "", "topic.name.prefix", "other.").await;
        expect(&admin, Status::Healthy, &["would be lost, because topic dlq.t lacks the prefix \"other.\""])
            .await;
        set(ConfigResourceType::Broker, "", "topic.name.prefix", "dlq.").await;
        set(ConfigResourceType::Broker, "", "auto.create.topics.enable", "true").await;
        expect(&admin, Status::Healthy, &[]).await;

        admin.create_topic(&NewTopic { name: "dlq.t".into(), ..Default::default() }).await.unwrap();
        set(ConfigResourceType::Group, "h", "topic.name", "dlq.t").await;
        let note = "group g and 1 other group would wait, because topic dlq.t does not accept them";
        expect(&admin, Status::Healthy, &[note]).await;
        set(ConfigResourceType::Topic, "dlq.t", "group.enable", "true").await;
        expect(&admin, Status::Healthy, &[]).await;
    });
}

#[test]
fn remote_replication_is_noted_while_its_uploads_fail() {
    block_on(async {
        let store = tempfile::tempdir().unwrap();
        let obstacle = store.path().join("_wal");
        std::fs::write(&obstacle, "").unwrap();
        let cluster = TestCluster::of(3, |id, broker| {
            broker
                .property("broker.rack", id)
                .property("remote.storage.url", format!("file://{}", store.path().display()))
                .property("remote.replication.interval.ms", 10)
                .property("remote.replication.object.min.bytes", 1)
        })
        .await;
        let config = ClientConfig::new(&cluster.bootstrap_servers());
        let (admin, producer) = (Admin::new(&config).unwrap(), Producer::new(&config).unwrap());
        let configs = [("remote.replication.enable".into(), "true".into())].into();
        let topic =
            NewTopic { name: "t".into(), assignments: vec![vec![1, 2, 3]], configs, ..Default::default() };
        admin.create_topic(&topic).await.unwrap();
        for _ in 0..3 {
            producer.send(Record::to("t").value("value")).await.unwrap().await.unwrap();
        }
        expect(&admin, Status::Healthy, &["sends all records of broker 1 directly"]).await;
        std::fs::remove_file(obstacle).unwrap();
        expect(&admin, Status::Healthy, &[]).await;
    });
}

#[test]
fn check_says_what_it_could_not_see() {
    block_on(async {
        let broker = TestBroker::builder().user("eve", "secret").authorizer().start().await;
        let connect = |configs| Admin::new(&ClientConfig::from_pairs(configs).unwrap()).unwrap();
        expect(&connect(broker.client_configs_of("eve")), Status::Healthy, &["quorum was not checked"]).await;

        let admin = connect(broker.client_configs());
        broker.inject(Fault::on(ApiKey::ListPartitionReassignments).drop_connection());
        expect(&admin, Status::Healthy, &["denied or failed: the reassignments"]).await;
        broker.inject(Fault::on(ApiKey::DescribeCluster).drop_connection());
        let problem = "the check is incomplete: the list of fenced brokers did not arrive in time";
        assert_eq!(
            Health::check(&admin, TIMEOUT).await.unwrap().problems(),
            [(Status::Degraded, problem.into())]
        );
    });
}
