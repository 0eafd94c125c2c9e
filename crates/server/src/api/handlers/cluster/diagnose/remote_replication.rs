//! The bytes that a broker has replicated for topics with remote replication, by their route.

use ottla_protocol::api::diagnose::{DirectBytes, RemoteReplicationTotals};

use crate::broker::Broker;

pub fn totals(broker: &Broker) -> RemoteReplicationTotals {
    let routes = &broker.replication.routes;
    let direct = routes.direct().into_iter().filter(|(_, bytes)| *bytes > 0);
    RemoteReplicationTotals {
        reference_bytes: routes.by_reference() as i64,
        direct: direct
            .map(|(cause, bytes)| DirectBytes { cause: cause.name().into(), bytes: bytes as i64 })
            .collect(),
        is_store_unavailable: broker
            .remote_replication
            .as_ref()
            .is_some_and(|it| !it.shared.is_store_available()),
    }
}
