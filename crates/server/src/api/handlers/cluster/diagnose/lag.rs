//! The lag of the groups that this broker coordinates, and the lookups that it needs from leaders.

use ottla_protocol::Str;
use ottla_protocol::api::diagnose::{GroupLag, NextRecord, NextRecordQuery};

use crate::api::context::RequestContext;
use crate::roles::Node;

pub async fn groups(_node: &Node, _context: &RequestContext, _groups: Option<&[Str]>) -> Vec<GroupLag> {
    Vec::new()
}

pub async fn next_records(
    _node: &Node,
    _context: &RequestContext,
    _queries: &[NextRecordQuery],
) -> Vec<NextRecord> {
    Vec::new()
}
