//! Hosted services on a test broker.

use std::collections::BTreeMap;
use std::future::{Pending, pending};
use std::time::Duration;

use ottla_protocol::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_server::services::ClusterWatch;
use ottla_testing::{Millis, Service, ServiceContext, TestBroker, TestCluster};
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

/// Reports when the work of a broker ends.
struct Working(i32, mpsc::UnboundedSender<(i32, &'static str)>);

impl Drop for Working {
    fn drop(&mut self) {
        let _ = self.1.send((self.0, "stopped"));
    }
}

#[tokio::test]
async fn work_runs_on_the_lowest_unfenced_broker_while_the_configs_want_it() {
    let (report, mut events) = mpsc::unbounded_channel();
    let service = Service::new("singleton", move |ServiceContext { cluster, config, stop, .. }| {
        let (id, report) = (config.node_id.0, report.clone());
        let is_wanted = |cluster: &ClusterWatch| {
            cluster.layers().broker("balancer.max.moves.per.broker").and_then(|it| it.as_i64()) == Some(2)
        };
        Ok(cluster.run_on_one_broker(stop, is_wanted, move |mut cluster| {
            report.send((id, "started")).unwrap();
            let working = Working(id, report.clone());
            async move {
                let _working = working;
                while is_wanted(&cluster) {
                    cluster.changed().await;
                }
            }
        }))
    });
    let mut cluster = TestCluster::of(3, |_, broker| broker.service(service.clone())).await;
    let set = |cluster: &mut TestCluster, value: &str| {
        let configs = vec![AlterableConfig {
            name: "balancer.max.moves.per.broker".into(),
            config_operation: 0,
            value: Some(value.into()),
        }];
        let resources = vec![AlterConfigsResource { resource_type: 4, resource_name: "".into(), configs }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        assert_eq!(Wire::to(cluster.broker(3)).request(1, &request).unwrap().responses[0].error_code, 0);
    };
    let mut next =
        async || tokio::time::timeout(Duration::from_secs(60), events.recv()).await.unwrap().unwrap();
    set(&mut cluster, "2");
    assert_eq!(next().await, (1, "started"));
    cluster.broker(1).stop().await;
    assert_eq!([next().await, next().await], [(1, "stopped"), (2, "started")]);
    cluster.broker(1).restart().await;
    assert_eq!(BTreeMap::from([next().await, next().await]), [(1, "started"), (2, "stopped")].into());
    set(&mut cluster, "3");
    assert_eq!(next().await, (1, "stopped"));
    assert!(events.is_empty());
}
