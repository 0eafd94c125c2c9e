//! The warnings about mistakes in a client's setup.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use ottla_model::ErrorCode;
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::api::metadata::MetadataRequest;
use ottla_server::environment::Environment;
use ottla_transport::{Acceptor, BoundPort, ListenError, ListenOptions, Network, Pending, Stream, Tcp};

use crate::audit_log::AuditLog;
use crate::node::TestNode;
use crate::requests::transactions::find_coordinator;
use crate::requests::{create_with, init_producer, produce};

const FILTER: &str = "ottla_server::api::mistakes=warn";

/// Presents every peer with an address of another host.
#[derive(Debug)]
struct Distant<T>(T);

impl Network for Distant<Tcp> {
    fn bind<'a>(
        &'a self,
        options: ListenOptions<'a>,
    ) -> Pending<'a, Result<Box<dyn BoundPort>, ListenError>> {
        Box::pin(async move { Ok(Box::new(Distant(self.0.bind(options).await?)) as _) })
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> Pending<'a, io::Result<Stream>> {
        self.0.connect(host, port)
    }
}

impl BoundPort for Distant<Box<dyn BoundPort>> {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    fn listen(self: Box<Self>) -> Result<Box<dyn Acceptor>, ListenError> {
        Ok(Box::new(Distant(self.0.listen()?)))
    }
}

impl Acceptor for Distant<Box<dyn Acceptor>> {
    fn accept(&self) -> Pending<'_, io::Result<(Stream, SocketAddr)>> {
        Box::pin(async {
            self.0.accept().await.map(|(stream, peer)| (stream, ([192, 0, 2, 7], peer.port()).into()))
        })
    }
}

#[tokio::test]
async fn loopback_address_that_is_advertised_to_another_host_is_reported_once() {
    let log = AuditLog::with_filter(FILTER);
    let distant = || Environment { network: Arc::new(Distant(Tcp)), ..Environment::default() };
    for (environment, host, expected) in [
        (distant(), "localhost", 1),
        (distant(), "broker.example", 0),
        (Environment::default(), "localhost", 0),
    ] {
        let node =
            TestNode::start_in(environment, &format!("advertised.listeners=PLAINTEXT://{host}:9092\n")).await;
        for _ in 0..2 {
            node.client().await.send(&MetadataRequest::default(), 12).await;
        }
        let lines = log.take();
        assert_eq!(lines.len(), expected, "{host}: {lines:?}");
        let is_complete =
            |line: &String| line.contains("from 192.0.2.7, but this listener advertises localhost:9092; if");
        assert!(lines.iter().all(is_complete), "{lines:?}");
        node.running.stop().await;
    }
}

#[tokio::test]
async fn rejection_is_logged_once_with_the_client_the_object_and_both_values() {
    let log = AuditLog::with_filter(FILTER);
    let node = TestNode::start("offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1\ngroup.initial.rebalance.delay.ms=0\n").await;
    let mut client = node.client().await;
    let only_line = |parts: &[&str]| {
        let lines = log.take();
        assert_eq!(lines.len(), 1, "{lines:?}");
        assert!(
            ["peer=127.0.0.1:", "client_id="].iter().chain(parts).all(|part| lines[0].contains(part)),
            "{lines:?}"
        );
    };
    client.send(&create_with("small", 1, &[("max.message.bytes", "100")]), 7).await;
    for value in [&[0; 200][..], &[0; 200], b"v"] {
        client.send(&produce("small", value, 1, 30_000), 12).await;
    }
    only_line(&["topic small", "270 bytes exceeds the limit of 100 bytes", "max.message.bytes"]);

    let join = |assignor: &str, session_timeout_ms| JoinGroupRequest {
        group_id: "two\nlines".into(),
        session_timeout_ms,
        rebalance_timeout_ms: 600_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: assignor.into(), ..Default::default() }],
        ..Default::default()
    };
    find_coordinator(&mut client, 0, "two\nlines").await;
    while client.send(&join("range", 600_000), 3).await.error_code != 0 {
        ottla_poll::pause().await;
    }
    let rejected = client.send(&join("cooperative-sticky", 600_000), 3).await;
    assert_eq!(rejected.error_code, ErrorCode::InconsistentGroupProtocol.code());
    only_line(&["group two\\nlines", "offers [cooperative-sticky]", "uses [range]"]);
    client.send(&join("range", 5), 3).await;
    only_line(&["the session timeout is 5 ms, group.min.session.timeout.ms is 6000"]);

    client
        .send(&InitProducerIdRequest { transaction_timeout_ms: 900_001, ..init_producer(Some("x")) }, 4)
        .await;
    only_line(&["transactional id x", "900001 ms", "900000 ms"]);
    node.running.stop().await;
}
