//! A response of the quorum, with its bytes.

use ottla_protocol::Records;
use ottla_raft::Response;

/// A response with the payload that bypasses the state machine: the batches of a Fetch or the bytes of a FetchSnapshot.
#[derive(Clone, Debug, PartialEq)]
pub struct Reply {
    pub response: Response,
    pub records: Records,
}

impl From<Response> for Reply {
    fn from(response: Response) -> Self {
        Self { response, records: Records::EMPTY }
    }
}
