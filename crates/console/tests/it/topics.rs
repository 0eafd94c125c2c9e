//! The list of topics, and changes to a topic.

use std::path::Path;

use ottla_client::Record;
use ottla_client::admin::{ConfigResourceType, NewTopic};
use ottla_model::{Offset, TopicPartition};
use ottla_testing::TestBroker;

use crate::browser::{Browser, Page, World};

#[tokio::test]
async fn topic_is_created_changed_and_deleted_only_after_confirmation() {
    let world = World::start().await;
    let mut browser = world.console(|_| {});
    let fields =
        [("name", "orders"), ("partitions", "2"), ("retention", "12h"), ("configs", "segment.ms = 1min\r\n")];
    let review = browser.fill("/new-topic", &fields).await;
    assert_eq!(review.rows(), ["retention.ms 43200000 12 h", "segment.ms 60000 1 min"]);
    browser.get("/topics").await.shows(200, "No topics");
    browser.submit(&review, &[]).await.shows(200, "Created topic orders.").shows(200, "2 partitions");
    browser.submit(&review, &[]).await.shows(400, "TOPIC_ALREADY_EXISTS");

    let configs = "/topics/orders/configs?q=segment.ms";
    let edit = browser.get(configs).await.link("Edit").unwrap();
    browser.fill(&edit, &[("value", "soon")]).await.shows(400, "INVALID_CONFIG");
    browser.confirm(&edit, &[("value", "1h")]).await.shows(200, "Set segment.ms to 3600000.");
    let page = browser.get(configs).await;
    let about = ottla_admin::configs::description(ConfigResourceType::Topic, "segment.ms").unwrap();
    assert_eq!(page.rows(), [format!("segment.ms 3600000 1 h Topic {about} Reset Edit")]);
    browser.fill(&page.link("Reset").unwrap(), &[]).await.shows(200, "segment.ms 604800000 7 d Default");

    browser.fill("/topics/orders/grow", &[("count", "2")]).await.shows(400, "has 2 partitions already");
    assert_eq!(browser.confirm("/topics/orders/grow", &[("count", "3")]).await.rows().len(), 3);
    browser
        .fill("/topics/orders/delete", &[("confirmation", "order")])
        .await
        .shows(400, "Nothing was deleted.");
    browser.fill("/topics/orders/delete", &[("confirmation", "orders")]).await.shows(200, "No topics");
    browser.get("/topics/orders").await.shows(404, "topic orders does not exist");
}

#[tokio::test]
async fn review_rejects_invalid_values_and_warns_of_shorter_retention() {
    let world = World::start().await;
    world.topic("t", 1).await;
    let mut browser = world.console(|_| {});
    browser
        .fill("/new-topic", &[("name", "u"), ("configs", "segment.ms=soon")])
        .await
        .shows(400, "INVALID_CONFIG");
    browser.fill("/new-topic", &[("name", "u"), ("replicas", "9")]).await.shows(400, "INVALID_REPLICATION");
    let edit = "/topics/t/configure?name=retention.ms";
    browser.fill(edit, &[("value", "3 d")]).await.shows(200, "records older than 3 d will be deleted");
    let reset = browser.get(&format!("{edit}&reset=yes")).await;
    reset.shows(200, "Current value -1 unlimited New value 604800000 7 d").shows(200, "older than 7 d");
    assert!(
        !browser
            .fill(edit, &[("value", "forever")])
            .await
            .shows(200, "New value -1")
            .text()
            .contains("deleted")
    );
}

#[tokio::test]
async fn invalid_form_is_shown_again_with_its_values_and_the_cause() {
    let world = World::start().await;
    let mut browser = world.console(|_| {});
    for (name, value, cause) in [
        ("partitions", "many", "is not a valid number"),
        ("retention", "1 week", "Retention: expected a period"),
        ("configs", "a=1\nb", "line 2: expected name=value"),
        ("configs", "a=1\na=2", "a is set twice"),
    ] {
        let page = browser.fill("/new-topic", &[("name", "\"><i>"), (name, value)]).await;
        assert!(page.shows(400, cause).html.contains(r#"value="&#34;&#62;&#60;i&#62;""#));
    }
}

#[tokio::test]
async fn list_is_searched_paged_and_sorted_also_by_fetched_details() {
    let world = World::start().await;
    for number in 0..53 {
        world.topic(&format!("t{number:02}"), 1).await;
    }
    for _ in 0..3 {
        world.send(Record::to("t52").value("v")).await;
    }
    world
        .admin
        .commit_offsets("g", &[(TopicPartition::new("t52", 0), Offset(1).into())].into())
        .await
        .unwrap();
    let mut browser = world.console(|_| {});
    let first = browser.get("/topics").await;
    assert_eq!(first.shows(200, "1–50 of 53 topics").rows().len(), 50);
    let last = browser.get(&first.link("Next").unwrap()).await;
    assert!(
        last.rows()[2].starts_with("t52 Healthy 1 1 3 ") && last.rows()[2].ends_with(" 2"),
        "{:?}",
        last.rows()
    );
    assert_eq!((last.link("Next"), browser.get("/topics?page=99999").await.rows().len()), (None, 3));
    for column in ["Name", "Records", "Size", "Max lag"] {
        let sorted = browser.get(&first.link(column).unwrap()).await;
        assert!(sorted.shows(200, "1–50 of 53").rows()[0].starts_with("t52 "), "{column}");
    }
    assert_eq!(browser.get("/topics?q=T5&sort=-size").await.rows().len(), 3);
    browser.get("/topics?q=none").await.shows(200, "Nothing matches");
    browser.get("/topics?show=internal").await.shows(200, "__consumer_offsets");
    assert_eq!(browser.get("/topics/t52/groups").await.rows(), ["g Classic Empty 2"]);
}

#[tokio::test]
async fn topics_of_the_tier_and_the_registry_are_internal() {
    let world = World::of(TestBroker::builder().property("schema.registry.topic", "registry")).await;
    for (name, partitions) in [("t", 1), ("__remote_log_metadata", 4), ("_schemas", 1), ("registry", 1)] {
        world.topic(name, partitions).await;
    }
    let mut browser = world.console(|_| {});
    for (url, expected) in
        [("/topics", "t"), ("/topics?show=internal", "__remote_log_metadata _schemas registry")]
    {
        let rows = browser.get(url).await.rows();
        assert_eq!(
            rows.iter().filter_map(|row| row.split(' ').next()).collect::<Vec<_>>().join(" "),
            expected
        );
    }
    browser.get("/").await.shows(200, "Topics 1 + 3 internal Partitions 1 + 6 internal");
    browser.get("/topics/registry/delete").await.shows(200, "Deleting it loses all schemas");
    browser
        .get("/topics/__remote_log_metadata/delete")
        .await
        .shows(200, "loses the list of all remote segments");
}

/// Loads a page until it has this text.
async fn once_shown(browser: &mut Browser, url: &str, expected: &str) -> Page {
    let page = browser.until(url, expected).await;
    page.shows(200, expected);
    page
}

#[tokio::test]
async fn tiered_topic_shows_both_sizes_and_the_lag_when_the_store_fails() {
    let store = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("console-tier-{}", std::process::id()));
    let builder = TestBroker::builder()
        .property("remote.log.storage.system.enable", true)
        .property("remote.storage.url", format!("file://{}", store.display()))
        .property("rlmm.config.remote.log.metadata.topic.num.partitions", 1)
        .property("remote.log.manager.task.interval.ms", 50);
    let world = World::of(builder).await;
    // Each segment has one batch of 69 bytes.
    let configs = [("remote.storage.enable", "true"), ("internal.segment.bytes", "100")];
    let configs = configs.map(|(name, value)| (name.into(), value.into())).into();
    world.admin.create_topic(&NewTopic { name: "t".into(), configs, ..Default::default() }).await.unwrap();
    world.topic("plain", 1).await;
    for _ in 0..3 {
        world.send(Record::to("t").value("v")).await;
    }
    let mut browser = world.console(|_| {});
    let url = "/topics/t/partitions";
    once_shown(&mut browser, url, "Local size 207 B Remote size 138 B Copy lag 0 B").await;
    browser.get("/topics").await.shows(200, "207 B local, 138 B remote");
    assert!(!browser.get("/topics/plain/partitions").await.text().contains("Remote size"));

    // The broker still writes there, so the store must vanish in one step.
    let removed = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    std::fs::rename(&store, removed.path().join("store")).unwrap();
    world.send(Record::to("t").value("v")).await;
    let row = once_shown(&mut browser, url, "Failing").await.rows().remove(0);
    assert!(row.contains("276 B 0 138 B 69 B") && row.contains("1 segment"), "{row}");
    let overview = browser.get("/").await;
    overview.shows(200, "The cluster is degraded");
    // The cause is that of the last operation: a write, or the check of the store's marker.
    let causes = ["cannot", "it is not this cluster's store"];
    let text = overview.text();
    assert!(causes.iter().any(|it| text.contains(&format!("is unavailable to broker 1: {it}"))), "{text}");
}
