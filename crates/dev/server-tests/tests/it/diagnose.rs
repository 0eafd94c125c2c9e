//! The clients, load, history and events of the private Diagnose API.

use ottla_auth::acl::{Operation, ResourceType};
use ottla_model::{ErrorCode, Uuid};
use ottla_poll::pause;
use ottla_protocol::PrivateKey;
use ottla_protocol::api::diagnose::{DiagnoseRequest, DiagnoseResponse};
use ottla_protocol::api::fetch::FetchRequest;

use crate::acls_in_force::{add, allow};
use crate::authorization::secured_node;
use crate::cluster::within;
use crate::node::{Client, TestNode, frame_of};
use crate::replication::{Peer, create_topic};
use crate::requests::{PEER, batch, create, delete_topic, fetch, produce_to, software};
use crate::tiering_state::send;

fn all() -> DiagnoseRequest {
    DiagnoseRequest { clients: true, load: true, history: true, events: true, ..Default::default() }
}

async fn until(client: &mut Client, is_expected: impl Fn(&DiagnoseResponse) -> bool) -> DiagnoseResponse {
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

fn consume(topic_id: Uuid) -> FetchRequest {
    FetchRequest { replica_state: Default::default(), ..fetch(topic_id, -1, (0, -1), Some(0)) }
}

/// Returns the events that are about a topic.
fn topic_events(response: &DiagnoseResponse) -> Vec<String> {
    response.events.iter().filter_map(|it| Some(format!("{} {}", it.kind, it.topic.as_ref()?))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_and_controllers_advertise_and_serve_the_api() {
    let node = TestNode::start("").await;
    for listener in ["PLAINTEXT", "CONTROLLER"] {
        let mut client = node.client_of(listener).await;
        let keys = client.send(&software("any"), 3).await.api_keys;
        assert!(keys.iter().any(|api| api.api_key == PrivateKey::Diagnose as i16), "{listener}");
        let events = send(&mut client, &all()).await.events;
        let events: Vec<_> = events.iter().map(|it| (it.kind.as_str(), it.broker_id)).collect();
        assert!(
            events.contains(&("controller_changed", 1)) && events.contains(&("broker_unfenced", 1)),
            "{events:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_and_partitions_count_clients_but_not_followers() {
    let node = TestNode::start("diagnosis.sample.interval.ms=20\n").await;
    let follower = Peer::register(&node, PEER, 1).await;
    let topic_id = create_topic(&node, &[1, PEER], &[]).await;
    let (mut producer, mut consumer, mut observer) =
        (node.client().await, node.client().await, node.client().await);
    let (hello, produce, size) = (software("writer"), produce_to("t"), batch(b"value").len() as i64);
    producer.send(&hello, 3).await;
    for _ in 0..3 {
        assert_eq!(producer.send(&produce, 9).await.responses[0].partition_responses[0].error_code, 0);
    }
    let mut replica = node.client().await;
    for offset in [0, 3] {
        replica.send(&fetch(topic_id, follower.epoch, (0, -1), Some(offset)), 17).await;
    }
    let fetched = consumer.send(&consume(topic_id), 17).await;
    assert_eq!(fetched.responses[0].partitions[0].high_watermark, 3);

    let response =
        until(&mut observer, |it| it.history.iter().any(|sample| sample.bytes_out_per_second > 0.0)).await;
    let (load, partition) = (&response.load, &response.load.topics[0].partitions[0]);
    assert_eq!(
        (load.records_in, load.bytes_in, load.bytes_out, load.size_bytes),
        (3, 3 * size, 3 * size, 3 * size)
    );
    assert_eq!((partition.records_in, partition.bytes_in, partition.bytes_out), (3, 3 * size, 3 * size));
    let entry_of = |client: &Client| {
        let port = i32::from(client.0.local_addr().unwrap().port());
        response.clients.iter().find(|it| it.port == port)
    };
    let (writer, reader) = (entry_of(&producer).unwrap(), entry_of(&consumer).unwrap());
    let sent = frame_of(&hello, 3).len() + 3 * frame_of(&produce, 9).len();
    assert_eq!(
        (writer.requests, writer.bytes_in, writer.software.as_deref()),
        (4, sent as i64, Some("writer"))
    );
    assert_eq!(
        [&*writer.client_id, &*writer.principal, &*writer.host],
        ["test", "User:ANONYMOUS", "127.0.0.1"]
    );
    assert!(
        writer.topics == ["t"] && reader.topics == ["t"] && reader.bytes_out > 3 * size,
        "{writer:?} {reader:?}"
    );
    assert_eq!(entry_of(&replica), None);

    drop(producer);
    let has_closed =
        |it: &DiagnoseResponse| it.clients[0].connection_id == -1 && it.clients[0].topics == ["t"];
    assert!(until(&mut observer, has_closed).await.clients[0].bytes_in >= sent as i64);
    let future = send(&mut observer, &DiagnoseRequest { since_ms: i64::MAX, ..all() }).await;
    assert!(future.history.is_empty() && future.events.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_needs_describe_on_the_cluster_and_omits_other_topics() {
    let (node, _) = secured_node("").await;
    let mut client = node.client().await;
    let error_code = ErrorCode::ClusterAuthorizationFailed.code();
    let denied = DiagnoseResponse { error_code, node_id: -1, ..Default::default() };
    assert_eq!(send(&mut client, &all()).await, denied);

    let describe = allow(Operation::Describe, ResourceType::Cluster, "kafka-cluster");
    add(&node.running.node, [describe, allow(Operation::Write, ResourceType::Topic, "t")]).await;
    assert_eq!(client.send(&produce_to("t"), 9).await.responses[0].partition_responses[0].error_code, 0);
    let response = send(&mut client, &all()).await;
    assert!(response.clients.iter().any(|it| it.topics == ["t"]) && response.load.topics.len() == 1);
    assert!(topic_events(&response).contains(&"topic_created t".to_owned()));
    assert!(!format!("{response:?}").contains("__consumer_offsets"), "{response:?}");

    crate::acls_in_force::remove(&node.running.node, allow(Operation::Write, ResourceType::Topic, "t")).await;
    let response = send(&mut client, &all()).await;
    assert!(response.clients.iter().all(|it| it.topics.is_empty()) && response.load.topics.is_empty());
    assert_eq!((topic_events(&response).len(), response.error_code), (0, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_survive_a_restart_and_name_deleted_topics() {
    let node = TestNode::start("").await;
    let mut client = node.client().await;
    client.send(&create("gone", 1), 7).await;
    assert_eq!(topic_events(&send(&mut client, &all()).await), ["topic_created gone"]);
    client.send(&delete_topic(Some("gone"), Uuid::ZERO), 6).await;
    let before = send(&mut client, &all()).await;
    assert_eq!(topic_events(&before), ["topic_created gone", "topic_deleted gone"]);

    let node = node.restart(|| ()).await;
    let after = send(&mut node.client().await, &all()).await;
    let (old, new) = after.events.split_at(before.events.len());
    assert_eq!(old, before.events);
    let kinds: Vec<_> = new.iter().map(|it| it.kind.as_str()).collect();
    assert!(kinds.contains(&"broker_fenced") && kinds.last() == Some(&"broker_unfenced"), "{kinds:?}");
}
