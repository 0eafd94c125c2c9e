//! What a broker reports about tiered storage: the private DescribeTiering API, and the metrics.

use std::sync::Arc;

use ottla_auth::acl::{CLUSTER_NAME, Operation, ResourceType};
use ottla_model::ErrorCode;
use ottla_poll::pause;
use ottla_protocol::api::api_versions::ApiVersionsRequest;
use ottla_protocol::api::create_topics::CreatableTopicConfig;
use ottla_protocol::api::describe_tiering::{
    DescribeTieringRequest, DescribeTieringResponse, TieringPartition, TieringRemote,
};
use ottla_protocol::{PrivateKey, PrivateRequest, Segment, decode_private_response, encode_private_request};
use ottla_store::{Fault, MemoryStore, Outcome};
use ottla_timers::Timer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::acls_in_force::{add, allow};
use crate::authorization::AUTHORIZER;
use crate::cluster::within;
use crate::metrics::{HTTP, check_documented, scrape, value};
use crate::node::{Client, TestNode};
use crate::requests::{batch, create, produce_to};
use crate::tiering::{CONFIGS, configure, environment};
use crate::timers::with_timer;

const LAG: &str = r#"ottla_tier_copy_lag_segments{topic="t",partition="0"}"#;

/// Sends a request of a private API.
pub async fn send<R: PrivateRequest>(client: &mut Client, request: &R) -> R::Response {
    for segment in encode_private_request(request, 0, 7, None).unwrap() {
        let Segment::Bytes(bytes) = segment else { panic!("unexpected file segment in a request") };
        client.stream().write_all(&bytes).await.unwrap();
    }
    let mut frame = vec![0; client.stream().read_i32().await.unwrap() as usize];
    client.stream().read_exact(&mut frame).await.unwrap();
    decode_private_response::<R>(frame.into(), 0).unwrap().1
}

fn all() -> DescribeTieringRequest {
    DescribeTieringRequest { topics: None, problems_only: false }
}

/// Describes all topics until the response is as expected.
async fn until(
    client: &mut Client,
    is_expected: impl Fn(&DescribeTieringResponse) -> bool,
) -> DescribeTieringResponse {
    within(async {
        loop {
            pause().await;
            let response = send(client, &all()).await;
            if is_expected(&response) {
                return response;
            }
        }
    })
    .await
}

fn replica(response: &DescribeTieringResponse) -> Option<&TieringPartition> {
    response.topics.first()?.partitions.first()
}

fn remote(response: &DescribeTieringResponse) -> Option<&TieringRemote> {
    replica(response)?.remote.as_ref()
}

fn fail(store: &MemoryStore, failing: &'static str) {
    store.set_faults(move |action, _| Fault {
        outcome: if action == failing { Outcome::Fail } else { Outcome::Succeed },
        ..Fault::default()
    });
}

async fn produce(client: &mut Client, records: usize) {
    for _ in 0..records {
        assert_eq!(client.send(&produce_to("t"), 12).await.responses[0].partition_responses[0].error_code, 0);
    }
}

/// Starts a node whose topic `t` has two segments of one record in the store, and a third on its disk.
async fn tiered_node() -> (TestNode, Client, Arc<MemoryStore>) {
    let store = MemoryStore::new();
    let node = TestNode::start_in(environment(&store), &format!("{CONFIGS}{HTTP}")).await;
    let mut client = node.client().await;
    client.send(&create("untiered", 1), 7).await;
    let configs = [
        ("remote.storage.enable", "true"),
        ("retention.ms", "-1"),
        ("local.retention.bytes", "1"),
        ("internal.segment.bytes", "100"),
    ];
    let mut request = create("t", 1);
    request.topics[0].configs = configs
        .map(|(name, value)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) })
        .into();
    assert_eq!(client.send(&request, 7).await.topics[0].error_code, 0);
    until(&mut client, |it| replica(it).is_some_and(|replica| replica.is_leader)).await;
    produce(&mut client, 3).await;
    until(&mut client, |it| replica(it).is_some_and(|replica| replica.local_start_offset == 2)).await;
    (node, client, store)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn private_api_is_advertised_only_to_ottla_and_only_with_tiering() {
    let is_advertised = async |node: &TestNode, listener: &str, software: &str, version: i16| {
        let (client_software_name, client_software_version) = (software.into(), "1".into());
        let request =
            ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() };
        let keys = node.client_of(listener).await.send(&request, version).await.api_keys;
        assert!(keys.len() > 30);
        keys.iter().any(|api| api.api_key == PrivateKey::DescribeTiering as i16)
    };
    let node = TestNode::start_in(environment(&MemoryStore::new()), CONFIGS).await;
    assert!(is_advertised(&node, "PLAINTEXT", "ottla", 3).await);
    assert!(!is_advertised(&node, "PLAINTEXT", "apache-kafka-java", 3).await);
    assert!(!is_advertised(&node, "PLAINTEXT", "", 0).await);
    assert!(!is_advertised(&node, "CONTROLLER", "ottla", 3).await);
    let many = DescribeTieringRequest { topics: Some(vec!["t".into(); 250_001]), ..all() };
    assert_eq!(send(&mut node.client().await, &many).await.error_code, ErrorCode::InvalidRequest.code());

    let plain = TestNode::start(HTTP).await;
    assert!(!is_advertised(&plain, "PLAINTEXT", "ottla", 3).await);
    assert_eq!(
        send(&mut plain.client().await, &all()).await.error_code,
        ErrorCode::UnsupportedVersion.code()
    );
    assert!(!scrape(&plain.running).await.contains("tier_"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn response_and_metrics_show_the_sizes_and_the_lag_of_an_outage() {
    let (node, mut client, store) = tiered_node().await;
    let (response, bytes) = (send(&mut client, &all()).await, batch(b"value").len() as i64);
    let copied = TieringRemote { bytes: 2 * bytes, last_tiered_offset: 1, lag_segments: 0, lag_bytes: 0 };
    assert_eq!((response.topics.len(), remote(&response)), (1, Some(&copied)));
    assert_eq!(replica(&response).unwrap().local_bytes, bytes);
    assert_eq!(response.store.unwrap().location, "file:///replaced");
    let others = DescribeTieringRequest { topics: Some(vec!["untiered".into(), "unknown".into()]), ..all() };
    for request in [others, DescribeTieringRequest { problems_only: true, ..all() }] {
        assert_eq!(send(&mut client, &request).await.topics, []);
    }

    fail(&store, "write");
    produce(&mut client, 2).await;
    let response = until(&mut client, |it| it.store.as_ref().unwrap().outage.is_some()).await;
    assert_eq!(remote(&response), Some(&TieringRemote { lag_segments: 2, lag_bytes: 2 * bytes, ..copied }));
    let page = scrape(&node.running).await;
    for (series, expected) in [
        (r#"ottla_tier_remote_bytes{topic="t",partition="0"}"#, 2 * bytes),
        (r#"ottla_tier_copy_lag_bytes{topic="t",partition="0"}"#, 2 * bytes),
        (LAG, 2),
        ("ottla_tier_store_available", 0),
        (r#"ottla_tier_store_errors_total{operation="read"}"#, 0),
    ] {
        assert_eq!(value(&page, series), expected as f64, "{series}");
    }
    assert!(value(&page, r#"ottla_tier_store_errors_total{operation="write"}"#) > 0.0);
    assert!(
        value(&page, r#"kafka_network_requestmetrics_requests_total{request="DescribeTiering",version="0"}"#)
            > 0.0
    );
    check_documented(&page);

    // Segments that are not to be copied do not lag.
    let unlimited = [("local.retention.bytes", "-2"), ("remote.log.copy.disable", "true")];
    configure(&mut client, &unlimited).await;
    until(&mut client, |it| remote(it).is_some_and(|remote| remote.lag_segments == 0)).await;
    fail(&store, "nothing");
    until(&mut client, |it| it.store.as_ref().unwrap().outage.is_none()).await;
    let page = scrape(&node.running).await;
    assert_eq!([LAG, "ottla_tier_store_available"].map(|series| value(&page, series)), [0.0, 1.0]);
    node.running.stop().await;
}

#[test]
fn topics_and_the_store_and_causes_each_need_their_describe_permission() {
    with_timer(Timer::TierFailure, 500, async {
        let (node, mut client, store) = tiered_node().await;
        fail(&store, "delete");
        configure(&mut client, &[("retention.bytes", "1")]).await;
        let node = node.restart_with_in(environment(&store), AUTHORIZER).await;
        let mut client = node.client().await;
        let problem = |it: &DescribeTieringResponse| Some(replica(it)?.problem.as_ref()?.to_string());

        let tiering = node.running.node.broker().tiering.clone().unwrap();
        within(async {
            while tiering
                .statuses()
                .iter()
                .all(|status| status.problem.as_ref().is_none_or(|it| !it.starts_with("cannot delete")))
            {
                pause().await;
            }
        })
        .await;
        let nothing = DescribeTieringResponse { store: None, ..Default::default() };
        for request in [all(), DescribeTieringRequest { topics: Some(vec!["t".into()]), ..all() }] {
            assert_eq!(send(&mut client, &request).await, nothing);
        }

        add(&node.running.node, [allow(Operation::Describe, ResourceType::Topic, "t")]).await;
        let response = until(&mut client, |it| !it.topics.is_empty()).await;
        assert!(response.store.is_none() && problem(&response).unwrap().contains("DESCRIBE"), "{response:?}");

        add(&node.running.node, [allow(Operation::Describe, ResourceType::Cluster, CLUSTER_NAME)]).await;
        until(&mut client, |it| it.store.is_some()).await;
        let response = send(&mut client, &DescribeTieringRequest { problems_only: true, ..all() }).await;
        assert!(problem(&response).unwrap().starts_with("cannot delete t-"), "{response:?}");
        assert_eq!(value(&scrape(&node.running).await, "ottla_tier_failing_replicas"), 1.0);
        node.running.stop().await;
    });
}
