mod instances;
mod otlp;

use std::sync::Arc;

use ottla_model::{NodeId, Uuid};
use ottla_server::internals::{ConnectionMeter, Identity};

fn example_identity(instance: u128, connection: &Arc<ConnectionMeter>) -> Identity {
    Identity {
        instance_id: Uuid::from_u128(instance),
        client_id: "app".into(),
        software: None,
        address: ([127, 0, 0, 1], 50_000).into(),
        principal: "User:alice".into(),
        node_id: NodeId(1),
        connection: Arc::downgrade(connection),
    }
}
