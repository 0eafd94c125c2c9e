//! A backup that fails is reported, another broker takes over its image, and earlier images are kept.

use ottla_poll::until_async;

use super::*;
use crate::metrics::{HTTP, check_documented, scrape, value};

const BACKUP: &str = "remote.backup.interval.ms=50\n";

fn images(store: &MemoryStore) -> Vec<String> {
    store.keys().into_iter().filter(|key| key.contains("/image/")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn image_that_cannot_be_written_is_a_problem_although_heartbeats_succeed() {
    let (node, mut client, store) = start(1, &format!("{BACKUP}{HTTP}")).await;
    let tiering = node.running.node.broker().tiering.clone().unwrap();
    let problem = || tiering.backup_status().unwrap().problem();
    let age = async |part: &str| {
        value(&scrape(&node.running).await, &format!(r#"ottla_backup_age_seconds{{part="{part}"}}"#))
    };
    store.set_faults(|action, key| Fault {
        outcome: if action == "write" && key.contains("/image/") { Outcome::Deny } else { Outcome::Succeed },
        ..Fault::default()
    });
    client.send(&create("new", 1), 7).await;
    until_async(async || problem().is_some()).await;
    until_async(async || {
        assert!(problem().unwrap().contains("/image/") && tiering.store_problem().is_none());
        age("image").await > age("heartbeat").await + 1.0
    })
    .await;
    check_documented(&scrape(&node.running).await);
    fail(&store, Outcome::Succeed);
    until_async(async || problem().is_none()).await;
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn last_sixteen_images_are_kept_and_a_removed_backup_is_written_again() {
    let (node, mut client, store) = start(1, BACKUP).await;
    for round in 0..18 {
        let newest = images(&store).pop();
        configure(&mut client, &[("max.message.bytes", &(100_000 + round).to_string())]).await;
        until_async(async || images(&store).pop() > newest).await;
    }
    configure(&mut client, &[("retention.bytes", "20000")]).await;
    let has_log_starts = || store.keys().iter().any(|key| key.contains("/log-starts/"));
    until_async(async || images(&store).len() == 16 && has_log_starts()).await;
    store.keys().iter().filter(|key| key.starts_with("_backup/")).for_each(|key| drop(store.remove(key)));
    until_async(async || !images(&store).is_empty() && has_log_starts()).await;
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_broker_writes_the_image_if_the_lowest_has_no_backup_interval() {
    let store = MemoryStore::new();
    // The interval is 0 on broker 1 only.
    let configs =
        CONFIGS.replace("controller.quorum.fetch.timeout.ms=600\n", "remote.backup.interval.ms={index}00\n");
    let cluster =
        Cluster::start_in(2, environment(&store), &format!("{configs}broker.session.timeout.ms=30000\n"))
            .await;
    cluster.create_topic(1, "created").await;
    until_async(async || {
        let newest = images(&store).pop().and_then(|key| store.object(&key));
        newest.is_some_and(|image| image.windows(7).any(|it| it == b"created"))
    })
    .await;
    assert!(cluster.node(1).node.broker().tiering.as_ref().unwrap().backup_status().is_none());
}
