//! Creates topics that exist only in the cluster metadata.
//!
//! Their replicas are on a second broker, which is registered but does not run. The node therefore has no logs for
//! them, whose periodic work would count as the coordinator's.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use ottla_model::Uuid;
use ottla_protocol::api::api_versions::ApiVersionsRequest;
use ottla_protocol::api::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::api::broker_registration::{BrokerRegistrationRequest, Feature, Listener};
use ottla_protocol::api::create_topics::{CreatableReplicaAssignment, CreatableTopic};

use crate::cluster::TOPIC_TIMEOUT;
use crate::connection::{Connection, Topic};
use crate::launch::CLUSTER_ID;

const BROKER_ID: i32 = 2;

/// Creates the topics on the node with these two listeners, and returns when its broker knows them.
pub fn create([broker, controller]: [SocketAddr; 2], count: usize, partitions: i32) -> Result<Vec<Topic>> {
    let (mut client, mut controller) = (Connection::open(broker)?, Connection::open(controller)?);
    let broker_epoch = register(&mut controller, broker)?;
    let mut heartbeat = |want_fence| {
        let request = BrokerHeartbeatRequest {
            broker_id: BROKER_ID,
            broker_epoch,
            current_metadata_offset: broker_epoch,
            want_fence,
            ..Default::default()
        };
        let response = controller.call(&request, 0)?;
        ensure!(
            response.error_code == 0 && response.is_fenced == want_fence,
            "BrokerHeartbeat: {response:?}"
        );
        Ok(())
    };
    let mut topics = Vec::new();
    for name in (0..count).map(|n| format!("offline-{n}")) {
        // A new partition needs an unfenced replica.
        heartbeat(false)?;
        let assign =
            |partition_index| CreatableReplicaAssignment { partition_index, broker_ids: vec![BROKER_ID] };
        let id = client.create(CreatableTopic {
            name: name.as_str().into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: (0..partitions).map(assign).collect(),
            configs: Vec::new(),
        })?;
        topics.push(Topic { name, id, ..Topic::unnamed(partitions) });
    }
    // Otherwise the controller would fence the broker in the middle of a run.
    heartbeat(true)?;
    // The broker applies metadata in order.
    let last = client.request_topic("after-offline", 1, 1, &[])?;
    client.await_led(&last, &[0], TOPIC_TIMEOUT)?;
    Ok(topics)
}

/// Registers the second broker with the node's own address and features, and returns its epoch.
fn register(controller: &mut Connection, address: SocketAddr) -> Result<i64> {
    let versions = ApiVersionsRequest {
        client_software_name: "ottla-bench".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let features = controller.call(&versions, 4)?.supported_features.into_iter().map(|it| Feature {
        name: it.name,
        min_supported_version: it.min_version,
        max_supported_version: it.max_version,
    });
    let (host, port) = (address.ip().to_string().into(), address.port());
    let request = BrokerRegistrationRequest {
        broker_id: BROKER_ID,
        cluster_id: CLUSTER_ID.into(),
        incarnation_id: Uuid::from_u128(u128::MAX),
        listeners: vec![Listener { name: "PLAINTEXT".into(), host, port, security_protocol: 0 }],
        features: features.collect(),
        log_dirs: vec![Uuid::from_u128(u128::MAX)],
        ..Default::default()
    };
    let response = controller.call(&request, 4)?;
    ensure!(response.error_code == 0, "BrokerRegistration: error {}", response.error_code);
    Ok(response.broker_epoch)
}
