//! Allocates producer ids from blocks that the controller assigns.

use std::sync::Arc;

use ottla_model::{ErrorCode, ProducerId};
use ottla_protocol::api::allocate_producer_ids::AllocateProducerIdsRequest;
use tokio::sync::Mutex;

use crate::broker::context::BrokerContext;

/// The current block of producer ids. Each id is allocated once, under the lock. A caller that needs a new block holds
/// the lock while it waits for the controller, so other callers wait too.
pub struct ProducerIds {
    broker: Arc<BrokerContext>,
    block: Mutex<std::ops::Range<i64>>,
}

impl ProducerIds {
    pub fn new(broker: Arc<BrokerContext>) -> Arc<Self> {
        Arc::new(Self { broker, block: Mutex::default() })
    }

    /// Returns a producer id that is unique in the cluster. Errors: COORDINATOR_LOAD_IN_PROGRESS if no block is
    /// available.
    pub async fn next(&self) -> Result<ProducerId, ErrorCode> {
        let mut block = self.block.lock().await;
        if block.is_empty() {
            let broker = &self.broker;
            let request =
                AllocateProducerIdsRequest { broker_id: broker.node_id.0, broker_epoch: broker.epoch().0 };
            let result = broker.controller.allocate_producer_ids(request).await;
            let response = result.map_err(|_| ErrorCode::CoordinatorLoadInProgress)?;
            if response.error_code != 0 {
                let error = ErrorCode::from_wire(response.error_code);
                tracing::warn!(%error, "the controller rejected an AllocateProducerIds request");
                return Err(ErrorCode::CoordinatorLoadInProgress);
            }
            *block =
                response.producer_id_start..response.producer_id_start + i64::from(response.producer_id_len);
        }
        block.next().map(ProducerId).ok_or(ErrorCode::CoordinatorLoadInProgress)
    }
}
