//! Elections, broker configs, record deletion, replication factors and the reassignment of whole topics.

use ottla_client::admin::NewTopic;
use ottla_client::{Admin, ClientConfig, Producer, Record};
use ottla_testing::TestCluster;

use crate::balancer::cluster_with;
use crate::browser::{Browser, World};

#[tokio::test]
async fn preferred_leader_is_elected_after_a_review() {
    let (_cluster, _admin, mut browser) = cluster_with(vec![vec![2, 3]]).await;
    browser.fill("/brokers/elect", &[]).await.shows(400, "No election is needed");
    browser.confirm("/reassignments/start", &[("topic", "t"), ("partition", "0"), ("replicas", "3,2")]).await;
    browser.until("/topics/t/partitions", "3 (in sync) 2 (leader)").await;
    browser
        .fill("/brokers/elect", &[("topic", "t"), ("partitions", "0-1")])
        .await
        .shows(400, "no partition 1");
    browser
        .confirm("/brokers/elect", &[("topic", "t")])
        .await
        .shows(200, "Elected the leaders of 1 partition.");
    browser.until("/topics/t/partitions", "3 (leader) 2 (in sync)").await;
}

#[tokio::test]
async fn unclean_election_warns_and_gives_an_offline_partition_a_leader() {
    // Five voters keep a majority while both replicas are down.
    let mut cluster = TestCluster::of(5, |_, broker| broker).await;
    let client = ClientConfig::new(&cluster.broker(1).bootstrap_servers());
    let topic = NewTopic { name: "t".into(), assignments: vec![vec![4, 5]], ..Default::default() };
    Admin::new(&client).unwrap().create_topic(&topic).await.unwrap();
    let mut browser = Browser::of(&client, |_| {});
    cluster.broker(5).stop().await;
    cluster.broker(4).stop().await;
    cluster.broker(5).restart().await;
    browser.until("/", "Brokers online 4 of 5").await;
    browser.until("/topics/t/partitions", "No leader").await;
    let review = browser.fill("/brokers/elect", &[("topic", "t"), ("kind", "unclean")]).await;
    review.shows(200, "An unclean election can lose records").shows(200, "t-0 No leader");
    browser.submit(&review, &[]).await.shows(200, "Elected the leaders of 1 partition.");
    browser.until("/topics/t/partitions", "5 (leader)").await;
}

#[tokio::test]
async fn broker_config_and_cluster_default_are_set_and_reset() {
    let world = World::start().await;
    let mut browser = world.console(|_| {});
    assert_eq!(browser.get("/brokers/1?q=process.roles").await.link("Edit"), None);
    let edit = browser.get("/brokers/1?q=message.max.bytes").await.link("Edit").unwrap();
    browser.fill(&edit, &[("value", "much")]).await.shows(400, "INVALID_");
    let review = browser.fill(&edit, &[("value", "2MiB"), ("scope", "cluster")]).await;
    review.shows(200, "Applies to All brokers");
    browser.submit(&review, &[]).await.shows(200, "message.max.bytes 2097152 2 MiB Cluster");
    let page = browser.confirm(&edit, &[("value", "3MiB"), ("scope", "broker")]).await;
    page.shows(200, "message.max.bytes 3145728 3 MiB Broker");
    let page = browser.fill(&page.link("Reset").unwrap(), &[]).await;
    page.shows(200, "message.max.bytes 2097152 2 MiB Cluster");
    let page = browser.fill(&page.link("Reset default").unwrap(), &[]).await;
    assert_eq!(page.shows(200, "Reset message.max.bytes.").link("Reset default"), None);

    let retention = "/brokers/1/configure?name=log.retention.ms";
    browser.fill(retention, &[("value", "1h")]).await.shows(200, "older than 1 h will be deleted");
    browser.get("/brokers/1/configure?name=ssl.key.password").await.shows(400, "is a secret");
}

#[tokio::test]
async fn only_the_reviewed_records_are_deleted() {
    let world = World::start().await;
    world.topic("t", 1).await;
    let (mut browser, form) = (world.console(|_| {}), "/topics/t/delete-records");
    for _ in 0..3 {
        world.send(Record::to("t").value("old")).await;
    }
    for tab in ["", "/partitions", "/groups", "/configs"] {
        let page = browser.get(&format!("/topics/t{tab}")).await;
        assert_eq!(page.shows(200, "Delete Delete records").link("Delete records").as_deref(), Some(form));
    }
    browser.fill(form, &[("before", "offset"), ("at", "4")]).await.shows(400, "past the end offset 3");
    browser.fill(form, &[("before", "time"), ("at", "-1d")]).await.shows(400, "no such records");
    browser
        .confirm(form, &[("before", "offset"), ("at", "1")])
        .await
        .shows(200, "Deleted records of 1 partition.");
    let review = browser.fill(form, &[("before", "end")]).await;
    assert_eq!(review.rows(), ["0 1 3 2 0"]);
    world.send(Record::to("t").value("new")).await;
    browser.submit(&review, &[]).await;
    assert_eq!(browser.get("/topics/t").await.records(), [(0, 3)]);

    world.admin.delete_topic("t").await.unwrap();
    world.topic("t", 1).await;
    browser.submit(&review, &[]).await.shows(400, "Nothing was deleted.");
}

#[tokio::test]
async fn topics_are_spread_and_their_replication_factor_changes() {
    let (_cluster, admin, mut browser) = cluster_with(vec![vec![1]; 2]).await;
    let form = "/reassignments/spread";
    let fields = [("topic", "t"), ("brokers", "2, 3"), ("throttle", "1MiB")];
    let outdated = browser.fill(form, &fields).await;
    admin.create_partitions("t", 3).await.unwrap();
    browser.until("/topics", "t Healthy 3").await;
    let review = browser.submit(&outdated, &[]).await;
    review.shows(200, "The cluster has changed since the review").shows(200, "Throttle 1 MiB/s");
    browser.submit(&review, &[]).await.shows(200, "Started to reassign");
    browser.until("/reassignments", "No reassignments").await;
    browser.until("/topics/t/configs?q=follower.replication", "Topic").await;
    browser.fill("/reassignments/unthrottle", &[]).await.shows(200, "Removed the throttles.");
    browser.until("/topics/t/configs?q=follower.replication", "empty Default").await;

    let form = "/topics/t/replication";
    browser.fill(form, &[("replicas", "4")]).await.shows(400, "4 replicas");
    browser.fill(form, &[("replicas", "0")]).await.shows(400, "at least 1");
    browser.confirm(form, &[("replicas", "3")]).await.shows(200, "Started to reassign 3 partitions.");
    browser.until("/reassignments", "No reassignments").await;
    browser.until("/topics", "t Healthy 3 3").await;
    browser.fill(form, &[("replicas", "1")]).await.shows(200, "Topic t keeps only 1 replica");
}

#[tokio::test]
async fn overview_names_user_topics_before_internal_ones() {
    let (mut cluster, admin, mut browser) = cluster_with(vec![vec![1, 3]]).await;
    let assignments = vec![vec![1, 3]; 6];
    admin
        .create_topic(&NewTopic { name: "__consumer_offsets".into(), assignments, ..Default::default() })
        .await
        .unwrap();
    cluster.broker(3).stop().await;
    browser.until("/", "7 partitions are under-replicated: t-0, __consumer_offsets-0").await;
}

#[tokio::test]
async fn pages_show_the_cluster_name_config_descriptions_and_transaction_ages() {
    let world = World::start().await;
    world.topic("t", 1).await;
    let mut browser = world.console(|config| config.cluster_name = Some("<b>live".into()));
    let page = browser.get("/topics/t/configs?q=retention.ms").await;
    page.shows(200, "Age at which segments are deleted");
    assert!(page.html.contains("<title>t · &#60;b&#62;live · Ottla") && !page.html.contains("<b>"));

    let producer = Producer::new(&world.client.clone().with("transactional.id", "pay").unwrap()).unwrap();
    producer.init_transactions().await.unwrap();
    assert!(browser.get("/transactions").await.shows(200, "Open for").rows()[0].ends_with('–'));
    producer.begin_transaction().unwrap();
    producer.send(Record::to("t")).await.unwrap().await.unwrap();
    let rows = browser.get("/transactions").await.rows();
    assert!(rows[0].starts_with("pay Ongoing") && rows[0].ends_with('s'), "{rows:?}");
}
