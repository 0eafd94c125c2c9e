//! The page of the scrub.

use std::fs;
use std::path::Path;

use ottla_client::Record;
use ottla_model::NodeId;
use ottla_testing::TestBroker;

use crate::balancer::cluster_with;
use crate::browser::World;

#[tokio::test]
async fn requested_scrub_finds_damage_and_the_overview_leads_to_its_remedy() {
    let world = World::of(TestBroker::builder().on_disk()).await;
    world.topic("t", 1).await;
    for _ in 0..3 {
        world.send(Record::to("t").value("value")).await;
    }
    let mut browser = world.console(|_| {});
    browser.get("/").await.shows(200, "Damaged replicas 0");
    let page = browser.get("/brokers").await.link("Scrub").unwrap();
    let form = browser.get(&page).await.shows(200, "No damage is known").link("Run a scrub").unwrap();
    browser.fill(&form, &[("topic", "t"), ("partitions", "1")]).await.shows(400, "no partition 1");

    let directory = world.admin.describe_log_dirs(NodeId(1)).await.unwrap().remove(0).log_dir;
    let segment = Path::new(directory.as_str()).join("t-0/00000000000000000000.log");
    let mut bytes = fs::read(&segment).unwrap();
    let second = 12 + usize::from(bytes[11]);
    bytes[second + 65] ^= 1;
    fs::write(&segment, bytes).unwrap();
    browser.fill(&form, &[("topic", "t")]).await.shows(200, "Requested a scrub of 1 replica.");
    let lost = browser.until(&page, "Broker 1 1 to 1 batch Lost").await;
    lost.shows(200, "To give up these offsets, run: ottla scrub accept-loss t:0");
    let overview = browser.get("/").await;
    overview.shows(200, "t-0 has lost offset 1 on broker 1").shows(200, "Damaged replicas 1");
    assert_eq!(overview.link("1"), Some(page));
}

#[tokio::test]
async fn replicas_of_a_stopped_broker_are_unknown() {
    let (mut cluster, _admin, mut browser) = cluster_with(vec![vec![1, 3]]).await;
    cluster.broker(3).stop().await;
    browser.until("/brokers/scrub", "The state of the replicas on broker 3 is unknown").await;
    browser.until("/", "Damaged replicas 0 known").await;
    browser.fill("/brokers/scrub/run", &[("topic", "t")]).await.shows(502, "has not reached every replica");
}
