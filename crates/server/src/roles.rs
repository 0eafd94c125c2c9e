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

    /// Returns the handle to the latest metadata image.
    pub fn metadata(&self) -> &MetadataHandle {
        &self.metadata
    }

    /// Returns the state that the broker's handlers use. It has no partitions on a controller-only node.
    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// Returns the handle to this node's quorum, and to its controller while that is the active one.
    pub fn controller(&self) -> &ControllerHandle {
        &self.controller
    }
}
