//! The roles of a running node, as request handlers and tests see them.

use std::sync::Arc;

use arc_swap::Guard;
use ottla_metadata::MetadataImage;
use ottla_model::NodeId;

use crate::broker::Broker;
use crate::controller::ControllerHandle;
use crate::metadata::MetadataHandle;

/// The broker, controller and metadata of one node.
pub struct Node {
    broker: Arc<Broker>,
    metadata: MetadataHandle,
    controller: ControllerHandle,
}

impl Node {
    pub fn new(broker: Arc<Broker>, metadata: MetadataHandle, controller: ControllerHandle) -> Arc<Self> {
        Arc::new(Self { broker, metadata, controller })
    }

    pub fn id(&self) -> NodeId {
        self.broker.context.node_id
    }

    pub fn cluster_id(&self) -> &str {
        &self.broker.context.cluster_id
    }

    pub fn image(&self) -> Guard<Arc<MetadataImage>> {
        self.metadata.peek()
    }

    /// The newest image, now and later.
    pub fn metadata(&self) -> &MetadataHandle {
        &self.metadata
    }

    /// What the broker's handlers work with; without partitions where the node is only a controller.
    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// The quorum on this node, and the controller while it is the active one.
    pub fn controller(&self) -> &ControllerHandle {
        &self.controller
    }
}
