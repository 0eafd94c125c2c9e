//! The node's metrics as text.

use bytes::Bytes;

use crate::api::context::RequestContext;
use crate::roles::Node;

pub async fn page(_node: &Node, _context: &RequestContext) -> Bytes {
    Bytes::new()
}
