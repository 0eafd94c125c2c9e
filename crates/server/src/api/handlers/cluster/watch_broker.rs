//! WatchBroker (20007, private): version 0. A broker opens or renews its watch connection, for a fast failover.
//!
//! Standby controllers serve it too. Only the request's own source address is probed, never an advertised one.

use std::net::SocketAddr;

use ottla_controller::{ProbeOutcome, Watch, WatchEvent};
use ottla_model::{BrokerEpoch, ErrorCode, NodeId};
use ottla_protocol::api::watch_broker::{WatchBrokerRequest, WatchBrokerResponse};

use crate::api::context::RequestContext;
use crate::controller::probe;
use crate::roles::Node;

pub async fn handle(
    node: &Node,
    context: &RequestContext,
    request: WatchBrokerRequest,
) -> WatchBrokerResponse {
    let response = |error: ErrorCode| WatchBrokerResponse { error_code: error.code(), ..Default::default() };
    let (broker, epoch) = (NodeId(request.broker_id), BrokerEpoch(request.broker_epoch));
    if node.image().cluster.broker(broker).is_none_or(|known| known.epoch != epoch) {
        return response(ErrorCode::StaleBrokerEpoch);
    }
    let connection = context.connection_id;
    let address = SocketAddr::new(context.peer.ip().to_canonical(), request.port);
    node.controller().observe(WatchEvent::Requested(Watch { broker, epoch, connection, address }));
    if probe(&node.security().to_controllers(), address).await != ProbeOutcome::Accepted {
        return response(ErrorCode::BrokerNotAvailable);
    }
    node.controller().observe(WatchEvent::Reached { connection });
    response(ErrorCode::None)
}
