//! The hook that intercepts requests before their handlers. Test brokers use it to delay requests, fail them and drop
//! responses. A node without a hook pays one branch per request.

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;

use super::context::RequestContext;

/// An action that replaces the normal handling of a request.
#[derive(Clone, Debug)]
pub enum Intervention {
    /// Handles the request after a delay. Later requests on the connection also wait.
    Delay(Duration),
    /// Closes the connection without handling the request.
    Close,
    /// Handles the request, then closes the connection without sending the response.
    DropResponse,
    /// Handles this request body instead, with the same API version.
    Replace(Bytes),
    /// Sends this response without handling the request. It consists of header and body, without the frame length.
    Respond(Bytes),
}

/// An interceptor that sees every request before its handler does.
pub trait RequestHook: Debug + Send + Sync {
    /// Returns the action for a request, or `None` to handle it normally. `body` is the request without its header,
    /// encoded in the API version of `request`.
    fn intervene(&self, request: &RequestContext, body: Bytes) -> Option<Intervention>;

    /// Returns whether mirrors leave producer ids unchanged. That loses records, and is a planted bug of the simulator.
    #[cfg(feature = "planted-bugs")]
    fn keeps_mirrored_producer_ids(&self) -> bool {
        false
    }

    /// Returns the planted bug of the node's repairs.
    #[cfg(feature = "planted-bugs")]
    fn repair_bug(&self) -> Option<crate::broker::repair::RepairBug> {
        None
    }
}
