//! An in-flight produce request, and the result that it returns to the sender.

use bytes::Bytes;
use ottla_model::{NodeId, Uuid};
use ottla_protocol::api::produce::{ProduceRequest, ProduceResponse};
use ottla_protocol::{ApiKey, EncodeError, Request, RequestKey, Segment, Str, Versions, encode_request};
use tokio::sync::mpsc::UnboundedSender;

use crate::client::{Outgoing, decode};
use crate::error::Result;

/// A batch in a request: the sender's partition number, the slot in its window, and the topic id at send time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    pub partition: usize,
    pub slot: u64,
    pub topic_id: Uuid,
}

/// The result of a request. The response is `None` with `acks=0`.
pub(super) struct Completed {
    pub node: NodeId,
    /// In the order of the request's partitions.
    pub sent: Vec<Sent>,
    /// Whether the request may have left this client.
    pub has_left: bool,
    pub response: Result<Option<ProduceResponse>>,
}

pub(super) struct ProduceCall {
    pub request: ProduceRequest,
    /// 12 if a topic has no id, because later versions identify topics only by id.
    pub version_max: i16,
    pub timeout: std::time::Duration,
    pub node: NodeId,
    pub sent: Vec<Sent>,
    pub completed: UnboundedSender<Completed>,
}

impl Outgoing for ProduceCall {
    fn key(&self) -> RequestKey {
        ApiKey::Produce.into()
    }

    fn versions(&self) -> Versions {
        ProduceRequest::KEY.stable_versions().intersect(Versions::new(3, self.version_max))
    }

    fn timeout(&self) -> std::time::Duration {
        self.timeout
    }

    fn expects_response(&self) -> bool {
        self.request.acks != 0
    }

    fn encode(&self, version: i16, correlation_id: i32, client_id: Str) -> Result<Vec<Segment>, EncodeError> {
        encode_request(&self.request, version, correlation_id, Some(client_id))
    }

    fn complete(self: Box<Self>, response: Result<Bytes>, version: i16, node: &str) {
        let is_expected = self.expects_response();
        let response = match response {
            Ok(_) if !is_expected => Ok(None),
            Ok(frame) => decode::<ProduceRequest>(frame, version, node).map(Some),
            Err(error) => Err(error),
        };
        // The sender stops with the producer, and has then already failed its batches.
        let has_left = version > 0;
        let _ = self.completed.send(Completed { node: self.node, sent: self.sent, has_left, response });
    }
}
