//! What a form warns of, and a cluster that changes between a form and its submission.

use std::collections::BTreeMap;

use ottla_client::Record;
use ottla_model::{Millis, Offset, TopicPartition};

use crate::browser::World;

const CHANGED: &str = "The cluster has changed since the review";

#[tokio::test]
async fn forms_for_a_topic_do_not_apply_to_a_new_one_with_its_name() {
    let world = World::start().await;
    let fill = async || {
        world.topic("t", 1).await;
        ottla_client::Producer::new(&world.client)
            .unwrap()
            .send(Record::to("t").value("v"))
            .await
            .unwrap()
            .await
            .unwrap();
        let offsets = ["t", "target"].map(|topic| (TopicPartition::new(topic, 0), Offset(0).into()));
        world.admin.commit_offsets("g", &BTreeMap::from(offsets)).await.unwrap();
    };
    world.topic("target", 1).await;
    fill().await;
    let mut browser = world.console(|_| {});
    let forms = [
        browser.get("/topics/t/delete").await,
        browser.fill("/group/reset?id=g", &[("to", "latest")]).await,
        browser.fill("/topics/t/copy", &[("target", "target")]).await,
    ];
    world.admin.delete_topic("t").await.unwrap();
    fill().await;
    for form in &forms {
        browser.submit(form, &[("confirmation", "t")]).await.shows(409, CHANGED);
    }
    assert_eq!(browser.get("/topics/t").await.records().len(), 1);
    assert_eq!(browser.get("/topics/target").await.records(), []);
    browser
        .fill("/group/reset?id=g", &[("to", "earliest"), ("at", "-2h")])
        .await
        .shows(400, "would be ignored");
}

#[tokio::test]
async fn change_by_another_person_invalidates_an_open_form() {
    let world = World::start().await;
    world.topic("t", 1).await;
    let mut browser = world.console(|_| {});
    let review = browser.fill("/topics/t/configure?name=retention.ms", &[("value", "1d")]).await;
    browser.confirm("/topics/t/configure?name=cleanup.policy", &[("value", "compact,delete")]).await;
    browser.submit(&review, &[]).await.shows(409, CHANGED);

    browser.fill("/quotas/set", &[("user", "bob "), ("producer_byte_rate", "1MiB")]).await;
    let form = browser.get("/quotas/set?user=bob&edit=yes").await;
    browser.submit(&form, &[("producer_byte_rate", "2MiB")]).await.shows(200, "Saved");
    browser.submit(&form, &[("producer_byte_rate", "1MiB")]).await.shows(409, CHANGED);

    world.admin.fence_producer("tx").await.unwrap();
    let form = browser.get("/transaction/abort?id=tx").await;
    world.admin.fence_producer("tx").await.unwrap();
    browser.submit(&form, &[]).await.shows(409, CHANGED);
}

#[tokio::test]
async fn internal_topic_gets_no_partitions() {
    let world = World::start().await;
    world.topic("_schemas", 1).await;
    world.console(|_| {}).fill("/topics/_schemas/grow", &[("count", "2")]).await.shows(400, "internal topic");
}

#[tokio::test]
async fn copy_warns_of_the_retention_and_the_delivery_mode_of_its_target() {
    let world = World::start().await;
    let mut browser = world.console(|_| {});
    let source = [("name", "t"), ("retention", "forever"), ("configs", "delivery.mode=scheduled")];
    browser.confirm("/new-topic", &source).await;
    browser.confirm("/new-topic", &[("name", "target"), ("retention", "1d")]).await;
    for time in [Millis(1), world.broker.clock().now() + 600_000] {
        world.send(Record::to("t").value("v").timestamp(time)).await;
    }
    let review = browser.fill("/topics/t/copy", &[("target", "target")]).await;
    review.shows(200, "soon delete 1 record").shows(200, "get 1 record before");
    let review = browser.fill("/topics/t/copy", &[("target", "target"), ("new-timestamps", "on")]).await;
    assert!(!review.shows(200, "get 1 record before").text().contains("soon delete"));
}
