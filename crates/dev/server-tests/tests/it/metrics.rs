//! The HTTP listener of a node: its paths, its counters under a known load, and readiness.

use std::net::SocketAddr;

use ottla_model::Uuid;
use ottla_poll::pause;
use ottla_protocol::api::offset_commit::OffsetCommitRequest;
use ottla_protocol::api::unregister_broker::UnregisterBrokerRequest;
use ottla_server::config::{self, HttpConfig};
use ottla_server::node::RunningNode;
use ottla_tls::CertificateAuthority;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::audit_log::AuditLog;
use crate::cluster::{Cluster, Voters, within};
use crate::node::{TestNode, frame_of};
use crate::quotas::{LONG_WINDOW, set_quota};
use crate::requests::transactions::find_coordinator;
use crate::requests::{batch, commit, commit_offset, create, delete_topic, fetch_committed, produce_to};

pub const HTTP: &str = "http.listener=127.0.0.1:0\n";
const CONFIGS: &str =
    "http.listener=127.0.0.1:0\noffsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\n";

fn address(node: &RunningNode) -> SocketAddr {
    node.http.as_ref().expect("the node has an HTTP listener").address()
}

/// Sends a request such as `GET /metrics`, and returns the status and the body of its response.
pub async fn request(node: &RunningNode, request: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address(node)).await.unwrap();
    stream.write_all(format!("{request} HTTP/1.0\r\n\r\n").as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    (response[9..12].parse().unwrap(), response.split_once("\r\n\r\n").unwrap().1.to_owned())
}

pub async fn scrape(node: &RunningNode) -> String {
    request(node, "GET /metrics").await.1
}

#[track_caller]
pub fn value(page: &str, series: &str) -> f64 {
    let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value.unwrap_or_else(|| panic!("no {series} in:\n{page}")).parse().unwrap()
}

/// Commits offset 1 of partition 0 of `t` as the member `a` of the group `g`, and checks the group's series.
pub async fn check_group_of_one_member(node: &TestNode, kind: &str, epoch: i32) {
    let mut client = node.client().await;
    for _ in 0..3 {
        client.send(&produce_to("t"), 12).await;
    }
    let request = OffsetCommitRequest {
        member_id: "a".into(),
        generation_id_or_member_epoch: epoch,
        ..commit_offset("t", 1)
    };
    assert_eq!(client.send(&request, 9).await.topics[0].partitions[0].error_code, 0);
    let page = scrape(&node.running).await;
    for (series, expected) in [
        (r#"kafka_consumergroup_current_offset{consumergroup="g",topic="t",partition="0"}"#, 1.0),
        (r#"kafka_consumergroup_lag{consumergroup="g",topic="t",partition="0"}"#, 2.0),
        (r#"kafka_consumergroup_members{consumergroup="g"}"#, 1.0),
        (&format!(r#"ottla_groups{{type="{kind}",state="Stable"}}"#), 1.0),
    ] {
        assert_eq!(value(&page, series), expected, "{series}");
    }
    // The records are from 1970, and the commit is recent.
    let labels = r#"consumergroup="g",topic="t",partition="0""#;
    assert!(value(&page, &format!("ottla_consumergroup_lag_seconds{{{labels}}}")) > 1e6);
    let causes: Vec<_> =
        page.lines().filter(|line| line.starts_with("ottla_consumergroup_lag_cause")).collect();
    assert_eq!(causes, [format!(r#"ottla_consumergroup_lag_cause{{{labels},cause="slow"}} 1"#)]);
    // A scrape reads the limits before it looks up records.
    let page = scrape(&node.running).await;
    assert_eq!(value(&page, r#"ottla_limit_used{limit="next_records",scope="node",when_full="evict"}"#), 1.0);
    assert!(value(&page, r#"ottla_limit_used{limit="group_bytes",scope="node",when_full="reject"}"#) > 0.0);
}

/// Checks that the reference lists every name and every limit of a page.
pub fn check_documented(page: &str) {
    let docs = include_str!("../../../../../docs/operations/monitoring.md");
    let is_documented = |name: &str| {
        let is_listed = |(at, _): (usize, &str)| {
            docs.contains(&format!("`{}`", &name[..=at])) && docs.contains(&format!("`{}`", &name[at + 1..]))
        };
        docs.contains(&format!("`{name}`")) || name.match_indices('_').any(is_listed)
    };
    let names = page.lines().filter_map(|line| {
        line.strip_prefix("# TYPE ")
            .or(line.strip_prefix("ottla_limit_used{limit=\""))?
            .split([' ', '"'])
            .next()
    });
    assert_eq!(names.filter(|name| !is_documented(name)).collect::<Vec<_>>(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn series_match_a_known_load_and_disappear_with_their_topic() {
    let node = TestNode::start(CONFIGS).await;
    let mut client = node.client().await;
    client.send(&create("t", 2), 7).await;
    for _ in 0..3 {
        assert_eq!(client.send(&produce_to("t"), 12).await.responses[0].partition_responses[0].error_code, 0);
    }
    let mut invalid = produce_to("t");
    invalid.acks = 7;
    client.send(&invalid, 11).await;
    client.send(&produce_to("unknown"), 12).await;
    client.send(&fetch_committed(0, 1, 0), 12).await;
    client.send(&fetch_committed(0, 9, 0), 12).await;
    find_coordinator(&mut client, 0, "g").await;
    let mut offset = OffsetCommitRequest { group_id: "a\"\n".into(), ..commit("t") };
    offset.topics[0].partitions[0].committed_offset = 1;
    within(async { while client.send(&offset, 8).await.topics[0].partitions[0].error_code != 0 {} }).await;

    let (page, bytes) = (scrape(&node.running).await, batch(b"value").len() as f64);
    for (series, expected) in [
        (r#"kafka_server_brokertopicmetrics_messagesin_total{topic="t"}"#, 3.0),
        (r#"kafka_server_brokertopicmetrics_bytesin_total{topic="t"}"#, 3.0 * bytes),
        (r#"kafka_server_brokertopicmetrics_bytesout_total{topic="t"}"#, 2.0 * bytes),
        (r#"kafka_server_brokertopicmetrics_totalproducerequests_total{topic="t"}"#, 4.0),
        (r#"kafka_server_brokertopicmetrics_failedproducerequests_total{topic="t"}"#, 1.0),
        (r#"kafka_server_brokertopicmetrics_totalfetchrequests_total{topic="t"}"#, 2.0),
        (r#"kafka_server_brokertopicmetrics_failedfetchrequests_total{topic="t"}"#, 0.0),
        (r#"ottla_partition_errors_total{request="FetchConsumer",error="OFFSET_OUT_OF_RANGE"}"#, 1.0),
        (r#"ottla_partition_errors_total{request="Produce",error="UNKNOWN_TOPIC_OR_PARTITION"}"#, 1.0),
        (r#"kafka_network_requestmetrics_requests_total{request="Produce",version="12"}"#, 4.0),
        (r#"ottla_request_duration_seconds_bucket{request="Produce",le="+Inf"}"#, 5.0),
        (r#"kafka_log_log_size{topic="t",partition="0"}"#, 3.0 * bytes),
        (r#"kafka_cluster_partition_atminisr{topic="t",partition="1"}"#, 1.0),
        (r#"kafka_topic_partition_current_offset{topic="t",partition="0"}"#, 3.0),
        (r#"kafka_topic_partitions{topic="t"}"#, 2.0),
        (r#"kafka_consumergroup_lag{consumergroup="a\"\n",topic="t",partition="0"}"#, 2.0),
        (r#"kafka_consumergroup_members{consumergroup="a\"\n"}"#, 0.0),
        (r#"ottla_limit_used{limit="client_connections",scope="node",when_full="reject"}"#, 1.0),
        ("kafka_server_replicamanager_leadercount", 3.0),
        ("kafka_controller_kafkacontroller_activecontrollercount", 1.0),
        ("ottla_ready", 1.0),
    ] {
        assert_eq!(value(&page, series), expected, "{series}");
    }
    check_documented(&page);

    assert_eq!(client.send(&delete_topic(Some("t"), Uuid::ZERO), 6).await.responses[0].error_code, 0);
    let page = scrape(&node.running).await;
    assert!(!page.contains(r#"topic="t""#), "{page}");
    assert_eq!(value(&page, "kafka_server_brokertopicmetrics_bytesout_total"), 2.0 * bytes);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn throttled_request_is_counted_under_its_quota() {
    let node = TestNode::start(&format!("{CONFIGS}{LONG_WINDOW}")).await;
    let mut client = node.client().await;
    client.send(&create("t", 1), 7).await;
    set_quota(&mut client, ("client-id", None), "producer_byte_rate", Some(1.0)).await;
    let mut throttle_time_ms = 0;
    while throttle_time_ms == 0 {
        throttle_time_ms = client.send(&produce_to("t"), 12).await.throttle_time_ms;
    }
    let page = scrape(&node.running).await;
    assert_eq!(value(&page, r#"ottla_throttled_total{quota="producer_byte_rate"}"#), 1.0);
    let seconds = value(&page, r#"ottla_throttled_seconds_total{quota="producer_byte_rate"}"#);
    assert_eq!(seconds, f64::from(throttle_time_ms) / 1e3);
    assert_eq!(value(&page, r#"ottla_throttled_total{quota="request_percentage"}"#), 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn mounted_handler_gets_every_path_but_those_of_the_node() {
    let started = TestNode::start(CONFIGS).await;
    let node = started.running;
    for (line, status) in
        [("GET /", 200), ("GET /x", 404), ("POST /metrics", 405), ("GET /health/live?a", 200)]
    {
        assert_eq!(request(&node, line).await.0, status, "{line}");
    }
    let teapot = async |_| ottla_http::text(ottla_http::StatusCode::IM_A_TEAPOT, "");
    node.http.as_ref().unwrap().mount(ottla_http::Handler::new(teapot));
    for (line, status) in
        [("GET /", 418), ("POST /x", 418), ("GET /metrics", 200), ("GET /health/ready", 200)]
    {
        assert_eq!(request(&node, line).await.0, status, "{line}");
    }
    node.http.as_ref().unwrap().add_series(|page| page.gauge("of_a_service", "A series.").value(7));
    assert_eq!(value(&scrape(&node).await, "of_a_service"), 7.0);
    assert_eq!(request(&node, "GET /health/in-sync").await.0, 200);
    let address = address(&node);
    node.stop().await;
    tokio::net::TcpListener::bind(address).await.expect("the port is free after the stop");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_is_not_ready_while_its_quorum_is_lost() {
    let mut cluster = Cluster::start(2, Voters::Static, CONFIGS).await;
    let becomes = async |node: &RunningNode, status: u16, text: &str| {
        within(async { while request(node, "GET /health/ready").await != (status, text.to_owned()) {} })
            .await;
    };
    becomes(cluster.node(1), 200, "ready\n").await;
    cluster.stop(2).await;
    becomes(cluster.node(1), 503, "not ready: no active controller is reachable\n").await;
    assert_eq!(request(cluster.node(1), "GET /health/live").await.0, 200);
    cluster.launch(2).await;
    becomes(cluster.node(1), 200, "ready\n").await;
}

#[tokio::test]
async fn unregistered_broker_is_not_ready_and_logs_that_it_needs_a_restart() {
    let log = AuditLog::with_filter("ottla_server::broker::lifecycle=error");
    let node = TestNode::start(&format!("{HTTP}broker.heartbeat.interval.ms=20\n")).await;
    let unregister = UnregisterBrokerRequest { broker_id: 1 };
    assert_eq!(node.client().await.send(&unregister, 0).await.error_code, 0);
    let lines = within(async {
        loop {
            let (status, reason) = request(&node.running, "GET /health/ready").await;
            assert_eq!(
                (status, &*reason),
                (503, "not ready: the broker has been unregistered; restart it\n")
            );
            if let lines @ [_, ..] = &*log.take() {
                return lines.to_vec();
            }
            pause().await;
        }
    })
    .await;
    assert!(
        lines.len() == 1 && lines[0].ends_with("until you restart it error=STALE_BROKER_EPOCH (77)"),
        "{lines:?}"
    );
}

#[tokio::test]
async fn taken_port_stops_the_start_unless_the_listener_is_optional() {
    let (taken, dir) = (std::net::TcpListener::bind("127.0.0.1:0").unwrap(), tempfile::tempdir().unwrap());
    let overrides = [
        format!("http.listener={}", taken.local_addr().unwrap()),
        format!("log.dirs={}", dir.path().display()),
        "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0".to_owned(),
    ];
    let (mut config, _) = config::load(None, &overrides).unwrap();
    ottla_server::storage::format_if_new(&ottla_commit_log::RealDisk, &config).unwrap();
    let error = RunningNode::start(config.clone()).await.err().expect("the port is taken").to_string();
    assert!(error.ends_with("the port is in use by another process"), "{error}");

    config.http = config.http.map(|http| HttpConfig { address: http.address, ..HttpConfig::unconfigured() });
    let log = AuditLog::with_filter("ottla_server::http=warn");
    let node = RunningNode::start(config).await.unwrap();
    assert!(node.http.is_none());
    assert!(log.take()[0].starts_with("WARN no metrics and no console: cannot listen on 127.0.0.1:"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn https_listener_needs_a_key_store_and_serves_no_plaintext() {
    let overrides = ["http.listener=https://127.0.0.1:0".to_owned()];
    let (config, _) = config::load(None, &overrides).unwrap();
    let environment = ottla_server::environment::Environment::default();
    let security =
        ottla_server::security::Security::new(&config.into(), Default::default(), &environment.network);
    let error = security.load().unwrap_err().to_string();
    assert!(error.starts_with("listener HTTP: ") && error.contains("ssl.keystore"), "{error}");
    let error = config::load(None, &["http.listener=9404".to_owned()]).unwrap_err().to_string();
    assert!(error.starts_with("--override: http.listener=9404: expected HOST:PORT"), "{error}");

    let store = tempfile::NamedTempFile::new().unwrap();
    let identity = CertificateAuthority::generate("ca").unwrap().issue("node", &["127.0.0.1"]).unwrap();
    std::fs::write(&store, identity.key_store_pem().expose()).unwrap();
    let (listener, path) = (&overrides[0], store.path().display());
    let configs =
        format!("{listener}\nssl.keystore.type=PEM\nlistener.name.http.ssl.keystore.location={path}\n");
    let started = TestNode::start(&configs).await;
    let node = started.running;
    assert!(node.http.as_ref().unwrap().url().starts_with("https://127.0.0.1:"));
    let mut stream = TcpStream::connect(address(&node)).await.unwrap();
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.unwrap();
    const TLS_ALERT: u8 = 21;
    assert_eq!(stream.read_u8().await.unwrap(), TLS_ALERT);
}

#[tokio::test]
async fn unsupported_request_is_logged_once_per_interval() {
    let node = TestNode::start("").await;
    assert!(node.running.http.is_none() && node.running.node.broker().context.counters.is_none());
    let log = AuditLog::with_filter("ottla_server::api::limits=warn");
    // No other test sends this API in an unknown version, so none uses up its warning.
    let mut frame = frame_of(&ottla_protocol::api::elect_leaders::ElectLeadersRequest::default(), 2);
    frame[7] = 99;
    for _ in 0..2 {
        let mut client = node.client().await;
        client.stream().write_all(&frame).await.unwrap();
        assert!(client.stream().read_u8().await.is_err());
    }
    let lines = log.take();
    let start =
        "WARN rejecting an unsupported request: ElectLeaders version 99 is not supported on this listener";
    assert!(
        lines.len() == 1 && lines[0].starts_with(start) && lines[0].ends_with("client_id=\"test\""),
        "{lines:?}"
    );
}
