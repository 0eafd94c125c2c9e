//! Client telemetry (KIP-714) on the wire, with a collector on loopback whose responses the test controls.

use std::time::Duration;

use bytes::Bytes;
use ottla_model::{ErrorCode, Uuid};
use ottla_poll::pause;
use ottla_protocol::api::api_versions::ApiVersionsRequest;
use ottla_protocol::api::get_telemetry_subscriptions::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
};
use ottla_protocol::api::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_protocol::api::push_telemetry::PushTelemetryRequest;
use ottla_record::compression::compress;
use ottla_record::{Codec, Compression};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::metrics::{HTTP, check_documented, scrape, value};
use crate::node::{Client, TestNode};
use crate::requests::alter_configs;

const TIMEOUT: Duration = Duration::from_secs(60);
const EXPORTED: &str = "ottla_telemetry_exported_total";
const FAILED: &str = "ottla_telemetry_dropped_total{reason=\"export_failed\"}";
const QUEUE_FULL: &str = "ottla_telemetry_dropped_total{reason=\"queue_full\"}";

/// An export that waits for its response.
struct Export {
    stream: BufReader<TcpStream>,
    head: String,
    body: Vec<u8>,
}

impl Export {
    async fn receive(collector: &TcpListener) -> Self {
        let accepted = tokio::time::timeout(TIMEOUT, collector.accept()).await.expect("no export arrived");
        let (mut stream, mut head) = (BufReader::new(accepted.unwrap().0), String::new());
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
        let mut body = vec![0; length.parse().unwrap()];
        stream.read_exact(&mut body).await.unwrap();
        Self { stream, head, body }
    }

    fn contains(&self, bytes: &[u8]) -> bool {
        self.body.windows(bytes.len()).any(|window| window == bytes)
    }

    async fn respond(mut self, status: u16) {
        let response = format!("HTTP/1.1 {status} Status\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
        self.stream.write_all(response.as_bytes()).await.unwrap();
    }
}

async fn start(extra: &str) -> (TestNode, TcpListener) {
    let collector = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("telemetry.otlp.endpoint=http://{}\n", collector.local_addr().unwrap());
    (TestNode::start(&format!("{HTTP}{endpoint}{extra}")).await, collector)
}

/// Encodes a length-delimited field of Protobuf.
fn field(number: u32, parts: &[&[u8]]) -> Vec<u8> {
    let mut message = Vec::new();
    prost::encoding::bytes::encode(number, &parts.concat(), &mut message);
    message
}

fn attribute(key: &str, text: &str) -> Vec<u8> {
    field(1, &[&field(1, &[key.as_bytes()]), &field(2, &[&field(1, &[text.as_bytes()])])])
}

/// Returns a `MetricsData` that claims another principal, with `scope` in the place of its metrics.
fn metrics(scope: &[u8]) -> Vec<u8> {
    field(1, &[&field(1, &[&attribute("principal", "User:forged")]), &field(2, &[scope])])
}

async fn set_subscription(client: &mut Client, name: &str, configs: &[(&str, &str)]) {
    let config = |&(name, value): &(&str, &str)| AlterableConfig {
        name: name.into(),
        value: Some(value.into()),
        config_operation: 0,
    };
    let configs = configs.iter().map(config).collect();
    let resources = vec![AlterConfigsResource { resource_type: 16, resource_name: name.into(), configs }];
    let response = client.send(&alter_configs(resources), 1).await;
    assert_eq!(response.responses[0].error_code, 0);
}

async fn subscribe(client: &mut Client, client_instance_id: Uuid) -> GetTelemetrySubscriptionsResponse {
    client.send(&GetTelemetrySubscriptionsRequest { client_instance_id }, 0).await
}

/// Returns a push of a new client instance.
async fn new_push(client: &mut Client, codec: Codec, metrics: &[u8]) -> PushTelemetryRequest {
    let (subscription, mut compressed) = (subscribe(client, Uuid::ZERO).await, Vec::new());
    compress(Compression::of(codec), metrics, &mut compressed);
    PushTelemetryRequest {
        client_instance_id: subscription.client_instance_id,
        subscription_id: subscription.subscription_id,
        terminating: false,
        compression_type: codec as i8,
        metrics: compressed.into(),
    }
}

async fn push(client: &mut Client, codec: Codec, metrics: &[u8]) -> i16 {
    let request = new_push(client, codec, metrics).await;
    client.send(&request, 0).await.error_code
}

async fn await_total(node: &TestNode, series: &str, total: f64) {
    let reached = async {
        while value(&scrape(&node.running).await, series) != total {
            pause().await;
        }
    };
    tokio::time::timeout(TIMEOUT, reached).await.unwrap_or_else(|_| panic!("{series} is not {total}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apis_are_advertised_only_by_a_broker_with_a_collector() {
    let advertised = async |node: &TestNode, listener| {
        let keys = node.client_of(listener).await.send(&ApiVersionsRequest::default(), 0).await.api_keys;
        keys.iter().filter(|api| [71, 72].contains(&api.api_key)).count()
    };
    let ((node, _collector), plain) = (start("").await, TestNode::start(HTTP).await);
    assert_eq!([advertised(&node, "PLAINTEXT").await, advertised(&node, "CONTROLLER").await], [2, 0]);
    assert_eq!(advertised(&plain, "PLAINTEXT").await, 0);
    assert!(!scrape(&plain.running).await.contains("telemetry"));
    check_documented(&scrape(&node.running).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_gets_the_union_of_the_matching_subscriptions_and_learns_of_changes() {
    let (node, _collector) = start("").await;
    let mut client = node.client().await;
    let both = "client_id=t.*,client_source_address=127\\.0\\.0\\.1";
    set_subscription(&mut client, "a", &[("metrics", "b.,a."), ("interval.ms", "90000"), ("match", both)])
        .await;
    set_subscription(&mut client, "b", &[("metrics", "a.,c."), ("interval.ms", "3600000")]).await;
    set_subscription(
        &mut client,
        "c",
        &[("metrics", "d."), ("interval.ms", "100"), ("match", "client_id=tes")],
    )
    .await;
    let first = subscribe(&mut client, Uuid::ZERO).await;
    assert_eq!(
        (&first.requested_metrics, first.push_interval_ms),
        (&vec!["a.".into(), "b.".into(), "c.".into()], 90_000)
    );
    let id = first.client_instance_id;
    assert_eq!(subscribe(&mut client, id).await.error_code, ErrorCode::ThrottlingQuotaExceeded.code());

    set_subscription(&mut client, "d", &[("metrics", "*"), ("match", &format!("client_instance_id={id}"))])
        .await;
    let stale = PushTelemetryRequest {
        client_instance_id: id,
        subscription_id: first.subscription_id,
        ..Default::default()
    };
    assert_eq!(client.send(&stale, 0).await.error_code, ErrorCode::UnknownSubscriptionId.code());
    assert_eq!(subscribe(&mut client, id).await.requested_metrics, ["*"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn push_in_every_codec_reaches_the_collector_with_the_identity_of_its_connection() {
    let (node, collector) = start("").await;
    let mut client = node.client().await;
    let (client_software_name, client_software_version) = ("lib".into(), "1.2".into());
    client
        .send(&ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() }, 3)
        .await;
    let port = client.stream().local_addr().unwrap().port().to_string();
    for codec in Codec::ALL {
        let request = new_push(&mut client, codec, &metrics(b"scope")).await;
        assert_eq!(client.send(&request, 0).await.error_code, 0);
        let identity = [
            attribute("client_instance_id", &request.client_instance_id.to_string()),
            attribute("client_id", "test"),
            attribute("client_software_name", "lib"),
            attribute("client_software_version", "1.2"),
            attribute("client_source_address", "127.0.0.1"),
            attribute("client_source_port", &port),
            attribute("principal", "User:ANONYMOUS"),
            attribute("node_id", "1"),
        ];
        let export = Export::receive(&collector).await;
        assert!(export.head.starts_with("POST /v1/metrics HTTP/1.1\r\n"), "{}", export.head);
        assert!(export.head.contains("content-type: application/x-protobuf\r\n"), "{}", export.head);
        assert_eq!(export.body, field(1, &[&field(1, &[&identity.concat()]), &field(2, &[b"scope"])]));
        export.respond(200).await;
    }
    await_total(&node, EXPORTED, 5.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn push_is_rejected_if_it_is_too_large_or_malformed() {
    let (node, _collector) = start("telemetry.max.bytes=1000\n").await;
    let (mut client, large) = (node.client().await, metrics(&[0; 1000]));
    assert_eq!(push(&mut client, Codec::None, &large).await, ErrorCode::TelemetryTooLarge.code());
    assert_eq!(push(&mut client, Codec::Zstd, &large).await, ErrorCode::InvalidRecord.code());
    assert_eq!(push(&mut client, Codec::None, b"\x0a\x09").await, ErrorCode::InvalidRecord.code());
    let valid = new_push(&mut client, Codec::Gzip, b"").await;
    let corrupt = PushTelemetryRequest { metrics: Bytes::from_static(b"not gzip"), ..valid };
    assert_eq!(client.send(&corrupt, 0).await.error_code, ErrorCode::InvalidRecord.code());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_collector_fills_the_queue_and_fails_no_push() {
    let (node, collector) = start("").await;
    let (mut client, large) = (node.client().await, metrics(&vec![0; 1_000_000]));
    assert_eq!(push(&mut client, Codec::Zstd, &large).await, 0);
    let _unanswered = Export::receive(&collector).await;
    for _ in 0..30 {
        assert_eq!(push(&mut client, Codec::Zstd, &large).await, 0);
    }
    let page = scrape(&node.running).await;
    let queued =
        value(&page, "ottla_limit_used{limit=\"telemetry_queue_bytes\",scope=\"node\",when_full=\"reject\"}");
    assert!((15e6..=f64::from(16 << 20)).contains(&queued), "{queued}");
    // On a slow machine, exports time out and make room.
    assert_eq!(value(&page, QUEUE_FULL) + value(&page, FAILED) + (queued / 1e6).floor(), 30.0);
    assert!(value(&page, QUEUE_FULL) > 0.0);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overloaded_collector_is_retried_and_an_invalid_push_is_dropped_alone() {
    let (node, collector) = start("").await;
    let mut client = node.client().await;
    assert_eq!(push(&mut client, Codec::None, &metrics(b"first")).await, 0);
    let overloaded = Export::receive(&collector).await;
    for scope in ["second", "invalid", "third"] {
        assert_eq!(push(&mut client, Codec::None, &metrics(scope.as_bytes())).await, 0);
    }
    overloaded.respond(503).await;
    let mut accepted = Vec::new();
    while accepted.len() < 3 {
        let export = Export::receive(&collector).await;
        let is_valid = !export.contains(b"invalid");
        accepted.extend(
            ["first", "second", "third"].into_iter().filter(|it| is_valid && export.contains(it.as_bytes())),
        );
        export.respond(if is_valid { 200 } else { 400 }).await;
    }
    assert_eq!(accepted, ["first", "second", "third"]);
    await_total(&node, EXPORTED, 3.0).await;
    await_total(&node, FAILED, 1.0).await;
}
