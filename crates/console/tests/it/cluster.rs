//! The overview, brokers, reassignments and quotas.

use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::admin::{ConfigResourceType, NewTopic, Resource};
use ottla_client::{Admin, ClientConfig, Producer, Record};
use ottla_testing::TestCluster;
use ottla_timers::Timer;

use crate::browser::{Browser, World};

#[tokio::test]
async fn overview_and_reassignments_follow_a_stopped_broker() {
    let mut cluster = TestCluster::start().await;
    let client = ClientConfig::new(&cluster.bootstrap_servers());
    let topic = |name: &str, replicas| NewTopic {
        name: name.into(),
        assignments: vec![replicas],
        ..Default::default()
    };
    let admin = Admin::new(&client).unwrap();
    admin.create_topic(&topic("wide", vec![1, 2, 3])).await.unwrap();
    let mut browser = Browser::of(&client, |_| {});
    let overview = browser.get("/").await;
    assert_eq!(
        overview.shows(200, "The cluster is healthy").shows(200, "Brokers online 3 of 3").rows().len(),
        3
    );
    browser
        .get("/brokers/2?q=node.id")
        .await
        .shows(200, "Log directories")
        .shows(200, "node.id 2 Properties file");
    browser.get("/brokers/9").await.shows(404, "broker 9 is not a live broker");

    let form = |replicas| [("topic", "wide"), ("partition", "0"), ("replicas", replicas)];
    browser.fill("/reassignments/start", &form("1,9")).await.shows(404, "broker 9");
    browser.confirm("/reassignments/start", &form("1,1")).await.shows(400, "INVALID_REPLICA_ASSIGNMENT");
    // A throttle cannot hold back an empty partition, but a stopped broker can.
    admin.create_topic(&topic("narrow", vec![1])).await.unwrap();
    cluster.broker(3).kill().await;
    let moved = [(ottla_model::TopicPartition::new("narrow", 0), vec![3])].into();
    ottla_admin::reassign::start(&admin, &moved, ottla_client::admin::ReplicationFactorChange::Allowed)
        .await
        .unwrap();
    browser.get("/").await.shows(200, "Brokers online 2 of 3").shows(200, "broker 3 at 127.0.0.1:");
    let list = browser.get("/reassignments").await;
    list.shows(200, "+3 (being added)").shows(200, "−1 (to be removed)");
    browser.fill(&list.link("Cancel").unwrap(), &[]).await.shows(200, "No reassignments");
    browser.confirm("/reassignments/start", &form("2, 1")).await.shows(200, "Started to reassign wide-0.");
}

#[tokio::test]
async fn no_topic_is_healthy_and_every_page_warns_without_a_quorum() {
    let _timer = Timer::MetadataSpacing.set_ms(10);
    let mut cluster = TestCluster::start().await;
    let client = ClientConfig::new(&cluster.broker(1).bootstrap_servers());
    let admin = Admin::new(&client).unwrap();
    for (name, replicas) in [("lost", vec![2, 3]), ("near", vec![1])] {
        let topic = NewTopic { name: name.into(), assignments: vec![replicas], ..Default::default() };
        admin.create_topic(&topic).await.unwrap();
    }
    // Broker 1 has applied both topics once it leads the second.
    Producer::new(&client).unwrap().send(Record::to("near")).await.unwrap().await.unwrap();
    cluster.broker(2).kill().await;
    cluster.broker(3).kill().await;
    cluster.advance(Duration::from_secs(4)).await;
    let mut browser = Browser::of(&client, |config| {
        config.client.set("default.api.timeout.ms", 2_500).unwrap();
        config.limits.sample_interval = Duration::from_millis(100);
    });
    browser.events("/live").await.unwrap().until(|html| html.contains("no active controller; 1 of 3")).await;
    let pages = [
        ("/topics?show=problems", &["lost Unreachable", "near Unknown"][..]),
        ("/topics/lost/partitions", &["2 (unreachable) 3 (unreachable)"]),
        ("/", &["Under-replicated – Offline partitions 1"]),
        ("/new-topic", &[]),
    ];
    join_all(pages.map(async |(path, expected)| {
        let page = browser.other().get(path).await;
        for text in expected.iter().chain(&["The cluster is not fully available no active controller"]) {
            page.shows(200, text);
        }
    }))
    .await;
}

#[tokio::test]
async fn page_names_the_cause_if_the_cluster_is_down() {
    let mut world = World::start().await;
    world.broker.stop().await;
    let mut browser = world.console(|config| {
        config.client.set("default.api.timeout.ms", 500).unwrap();
    });
    for path in ["/", "/topics", "/groups"] {
        browser.get(path).await.shows(504, "The cluster does not respond");
    }
}

#[tokio::test]
async fn quotas_are_added_edited_and_deleted() {
    let world = World::start().await;
    let mut browser = world.console(|_| {});
    browser.get("/acls").await.shows(200, "The cluster has no authorizer");
    let entity = [("user", "<default>"), ("default-client-id", "yes")];
    let with = |name, value| [entity[0], entity[1], (name, value)];
    browser.fill("/quotas/set", &entity).await.shows(400, "No quota was entered");
    browser.fill("/quotas/set", &with("request_percentage", "NaN")).await.shows(400, "finite");
    browser.fill("/quotas/set", &with("producer_byte_rate", "1 MiB/s")).await;
    let list = browser.fill("/quotas/set", &with("request_percentage", "50")).await;
    assert_eq!(list.rows(), ["<default> Default – 1 MiB/s – 50 % – – Edit Delete"]);
    let edited = browser
        .fill(&list.link("Edit").unwrap(), &[("request_percentage", "50"), ("consumer_byte_rate", "2048")])
        .await;
    assert_eq!(edited.rows(), ["<default> Default – – 2 KiB/s 50 % – – Edit Delete"]);
    browser.fill(&list.link("Delete").unwrap(), &[]).await.shows(200, "No quotas");
}

#[tokio::test]
async fn overview_notes_unfinished_work_of_a_healthy_cluster() {
    let world = World::start().await;
    let mut browser = world.console(|_| {});
    assert!(browser.get("/").await.html.contains(r#"<div id="notes"></div>"#));
    let broker = Resource { kind: ConfigResourceType::Broker, name: "1".into() };
    let throttle = [("leader.replication.throttled.rate".into(), "1000".into())];
    ottla_admin::configs::alter(&world.admin, &broker, &throttle, &[]).await.unwrap();
    browser.get("/").await.shows(200, "The cluster is healthy").shows(200, "ottla reassign throttle none");
}

#[tokio::test]
async fn list_of_brokers_shows_the_routes_of_remote_replication_once_it_is_used() {
    let store = tempfile::tempdir().unwrap();
    let cluster = TestCluster::of(3, |id, broker| {
        broker
            .property("broker.rack", if id == 2 { "far" } else { "near" })
            .property("remote.storage.url", format!("file://{}", store.path().display()))
            .property("remote.replication.interval.ms", 10)
            .property("remote.replication.object.min.bytes", 1)
            .property("remote.replication.timeout.ms", 100_000)
    })
    .await;
    let client = ClientConfig::new(&cluster.bootstrap_servers());
    let mut browser = Browser::of(&client, |_| {});
    assert!(!browser.get("/brokers").await.shows(200, "Broker 3").text().contains("Remote replication"));
    let topic = NewTopic {
        name: "t".into(),
        assignments: vec![vec![1, 2, 3]],
        configs: [("remote.replication.enable".into(), "true".into())].into(),
        ..Default::default()
    };
    Admin::new(&client).unwrap().create_topic(&topic).await.unwrap();
    let producer = Producer::new(&client).unwrap();
    for _ in 0..3 {
        producer.send(Record::to("t").value("value")).await.unwrap().await.unwrap();
    }
    let page = browser.get("/brokers").await;
    page.shows(200, "Remote replication").shows(200, "Broker 1 Direct The follower is in the same rack");
    assert!(!page.shows(200, "Broker 1 By reference").text().contains("By reference 0 B"));
}
