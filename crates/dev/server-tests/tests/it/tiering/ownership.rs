//! A broker uses only its cluster's store, also if that changes while it runs.

use ottla_metadata::configs::ownership::MARKER;
use ottla_poll::until_async;
use ottla_protocol::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_timers::Timer;

use super::*;
use crate::configs::BROKER;
use crate::timers::with_timer;

fn store_problem(node: &TestNode) -> Option<String> {
    node.running.node.broker().tiering.as_ref().unwrap().store_problem()
}

fn marker(store: &MemoryStore) -> String {
    let markers: Vec<_> = store.keys().into_iter().filter(|key| key.starts_with("_cluster-")).collect();
    assert_eq!(markers.len(), 1, "{markers:?}");
    markers[0].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_whose_marker_vanishes_copies_and_deletes_nothing_until_it_is_back() {
    let (node, mut client, store) = start(1, "").await;
    let (key, before) = (marker(&store), objects(&store));
    let content = store.remove(&key).unwrap();
    write(&mut client, 0, 41..53).await;
    configure(&mut client, &[("retention.bytes", "40000")]).await;
    until_async(async || store_problem(&node).is_some_and(|it| it.contains(&key))).await;
    until_async(async || list(&mut client, EARLIEST).await == Ok(12)).await;
    assert_eq!((objects(&store), list(&mut client, EARLIEST_LOCAL).await), (before, Ok(40)));
    store.insert(&key, content);
    await_local_start(&mut client, 52).await;
    until_async(async || segments(&store).len() == 10 && store_problem(&node).is_none()).await;
    check_log(&mut client, 12..53).await;
    node.running.stop().await;
}

#[test]
fn replica_keeps_a_local_segment_whose_listed_copy_is_not_in_its_store() {
    with_timer(Timer::TierFailure, 500, async {
        let (node, mut client, store) = start(1, "").await;
        configure(&mut client, &[("local.retention.bytes", "-1")]).await;
        write(&mut client, 0, 41..53).await;
        until_async(async || list(&mut client, LATEST_TIERED).await == Ok(51)).await;
        let manifest = segments(&store)[11].replace(".log", ".rsm-manifest");
        let node = node.restart_in(environment(&store), || drop(store.remove(&manifest))).await;
        let mut client = node.client().await;
        configure(&mut client, &[("local.retention.bytes", "1")]).await;
        until_async(async || evidence::problem(&node).is_some_and(|it| it.contains(&manifest))).await;
        await_local_start(&mut client, 44).await;
        assert_eq!(list(&mut client, EARLIEST_LOCAL).await, Ok(44));
        node.running.stop().await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_without_a_marker_claims_only_the_store_with_its_segments() {
    let (node, _, store) = start(1, "").await;
    let wrong = MemoryStore::new();
    let node = node.restart_in(environment(&wrong), || ()).await;
    let mut client = node.client().await;
    assert_eq!(alter(&mut client, vec![resource(BROKER, "", &[(MARKER, 1, None)])]).await[0].0, 0);
    until_async(async || store_problem(&node).is_some_and(|it| it.contains("only 0 of 10 segments"))).await;
    assert_eq!(wrong.keys(), [""; 0]);
    let node = node.restart_in(environment(&store), || drop(store.remove(&marker(&store)))).await;
    let mut client = node.client().await;
    write(&mut client, 0, 41..45).await;
    await_local_start(&mut client, 44).await;
    assert!(
        marker(&store)
            .ends_with(&node.running.node.image().configs.store_owner().marker.unwrap().to_string())
    );
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn marker_is_never_described_and_cannot_be_replaced() {
    let (node, mut client, _store) = start(1, "").await;
    let resources = ["", "1"].map(|name| DescribeConfigsResource {
        resource_type: BROKER,
        resource_name: name.into(),
        configuration_keys: None,
    });
    let request =
        DescribeConfigsRequest { resources: resources.into(), include_synonyms: true, ..Default::default() };
    assert!(!format!("{:?}", client.send(&request, 4).await).contains("remote.storage.owner"));
    let other = resource(BROKER, "", &[(MARKER, 0, Some("6XNTQ4fEQAaDabDiSpW6Rw"))]);
    assert_eq!(error(alter(&mut client, vec![other]).await[0].0), ErrorCode::InvalidConfig);
    node.running.stop().await;
}
