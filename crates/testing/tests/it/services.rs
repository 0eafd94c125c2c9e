//! Hosted services on a test broker.

use std::collections::BTreeMap;
use std::future::{Pending, pending};
use std::time::Duration;

use ottla_testing::{Millis, Service, ServiceContext, TestBroker};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use crate::wire::Wire;

#[tokio::test]
async fn service_reaches_the_cluster_as_a_client_and_stops_with_the_node() {
    let (report, mut offsets) = mpsc::unbounded_channel();
    // The service produces one record, after the stop signal.
    let service = Service::new("producer", move |ServiceContext { client, stop, .. }| {
        let (configs, report) = (BTreeMap::from_iter(client.configs), report.clone());
        let produce = move || Wire::connect(&configs["bootstrap.servers"]).produce("t", Millis(1), "last");
        Ok(async move {
            stop.received().await;
            report.send(spawn_blocking(produce).await.unwrap().unwrap()).unwrap();
        })
    });
    let broken = Service::new("broken service", |_| Err::<Pending<()>, _>("it is misconfigured".into()));
    let mut broker = TestBroker::builder().service(broken).service(service).start().await;
    Wire::to(&broker).create_topic("t", 1);
    assert_eq!(Wire::to(&broker).produce("t", broker.clock().now(), "first").unwrap(), Ok(0));
    for offset in [1, 2] {
        broker.stop().await;
        assert_eq!(offsets.try_recv(), Ok(Ok(offset)));
        broker.restart().await;
    }
    broker.kill().await;
    assert!(offsets.is_empty(), "a kill cancels the service");
}

#[tokio::test]
async fn node_stops_although_a_service_does_not_finish() {
    let service = Service::new("stuck service", |ServiceContext { stop, .. }| {
        Ok(async move {
            stop.received().await;
            // Skip the node's wait.
            tokio::time::pause();
            tokio::spawn(async {
                tokio::time::advance(Duration::from_secs(5)).await;
                tokio::time::resume();
            });
            pending().await
        })
    });
    let mut broker = TestBroker::builder().service(service).start().await;
    assert!(tokio::time::timeout(Duration::from_secs(60), broker.stop()).await.is_ok());
}
