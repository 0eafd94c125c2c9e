//! The balancer's pages, and the retirement and maintenance of a broker.

use std::future::pending;

use ottla_admin::balancer::{self, ConfigSource, Until};
use ottla_client::admin::NewTopic;
use ottla_client::{Admin, ClientConfig};
use ottla_console::Mode;
use ottla_testing::TestCluster;
use ottla_timers::Timer;

use crate::browser::Browser;

/// Starts three brokers with the topic `t`, whose partitions have these replicas.
pub async fn cluster_with(assignments: Vec<Vec<i32>>) -> (TestCluster, Admin, Browser) {
    let cluster = TestCluster::start().await;
    let client = ClientConfig::new(&cluster.bootstrap_servers());
    let admin = Admin::new(&client).unwrap();
    admin.create_topic(&NewTopic { name: "t".into(), assignments, ..Default::default() }).await.unwrap();
    let mut browser = Browser::of(&client, |_| {});
    browser.until("/topics", "t Healthy").await;
    (cluster, admin, browser)
}

#[tokio::test]
async fn plan_is_paged_and_changes_nothing() {
    let (cluster, admin, mut browser) = cluster_with(vec![vec![1]; 78]).await;
    let plan = browser.until("/balancer/plan", "Broker 1 – 78 → 2").await;
    let config = ottla_balancer::BalancerConfig::default();
    let moves =
        balancer::plan(&config, &balancer::snapshot(&admin, balancer::TIMEOUT).await.unwrap()).moves.len();
    assert_eq!(
        plan.shows(200, "Broker 3 – 0 → 2").shows(200, &format!("1–50 of {moves} moves")).rows().len(),
        50
    );
    assert!(plan.rows()[0].contains("(added) −1 (removed)"), "{:?}", plan.rows());
    assert_eq!(browser.get(&plan.link("Next").unwrap()).await.rows().len(), moves - 50);
    assert!(admin.list_partition_reassignments(None).await.unwrap().is_empty());

    let client = ClientConfig::new(&cluster.bootstrap_servers());
    let status = Browser::of(&client, |config| config.mode = Mode::ReadOnly).get("/balancer").await;
    status.shows(200, "ottla configs set broker default balancer.mode=continuous");
    status.shows(200, "The balancer is off").shows(200, "78 78").shows(200, "No moves");
    assert_eq!((status.link("Retire"), status.link("Start maintenance")), (None, None));
}

#[tokio::test]
async fn broker_is_retired_only_if_its_replicas_fit_elsewhere() {
    let (_cluster, admin, mut browser) = cluster_with(vec![vec![3, 1], vec![2, 3]]).await;
    browser.get("/brokers/9/retire").await.shows(400, "The broker cannot be retired");
    let review = browser.get("/brokers/3/retire").await;
    review.shows(200, "Broker 3 – 2 → 0").shows(200, "ottla quorum remove-voter 3");
    assert_eq!(browser.get("/balancer").await.link("Cancel retirement"), None);
    browser.submit(&review, &[]).await.shows(200, "Broker 3 is retiring.");
    browser.until("/brokers", "Online Retiring").await;
    browser.get("/brokers/2/retire").await.shows(400, "The broker cannot be retired");

    let source = ConfigSource::Cluster([("mode".into(), "off".into())].into());
    balancer::run(&admin, source, Until::Balanced, pending(), drop).await.unwrap();
    browser.until("/brokers/3/retire", "Moves 0").await;
    let cancel = browser.get("/balancer").await.link("Cancel retirement").unwrap();
    let status = browser.fill(&cancel, &[]).await;
    assert_eq!(status.shows(200, "Cancelled the retirement of broker 3.").link("Cancel retirement"), None);
    browser.fill(&cancel, &[]).await.shows(400, "Broker 3 is not retiring.");
}

#[tokio::test]
async fn review_of_a_retirement_names_the_partitions_that_cannot_move() {
    let (mut cluster, _admin, mut browser) = cluster_with(vec![vec![3], vec![1]]).await;
    cluster.broker(3).stop().await;
    browser.until("/brokers/3/retire", "t-0 cannot move").await.shows(200, "Some replicas cannot move");
}

#[tokio::test]
async fn maintenance_moves_leaders_and_shows_whether_the_broker_can_stop() {
    let _timer = Timer::QuorumFetch.set_ms(1200);
    let (mut cluster, _admin, mut browser) = cluster_with(vec![vec![2, 3]]).await;
    let review = browser.until("/brokers/2/start-maintenance", "Broker 2 can be stopped").await;
    browser.submit(&review, &[]).await.shows(200, "Broker 2 is in maintenance.");
    browser.until("/topics/t/partitions", "3 (leader)").await;
    let end = browser.until("/brokers/2/can-stop", "Broker 2 can be stopped").await.link("End maintenance");
    browser.fill(&end.unwrap(), &[]).await.shows(200, "Ended the maintenance of broker 2.");
    browser.fill("/brokers/2/end-maintenance", &[]).await.shows(400, "is not in maintenance");

    cluster.broker(3).stop().await;
    let refusal = browser.until("/brokers/2/can-stop", "1 partition would have no leader: t.").await;
    refusal.shows(200, "Broker 2 cannot be stopped safely now");
}
