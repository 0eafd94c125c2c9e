//! The nodes that the tests of one run share. Each starts on first use.

use std::sync::{Arc, Mutex};

use anyhow::{Context, Result};

use crate::node::{Implementation, Node};
use crate::tier;

static NODES: Mutex<[Option<Arc<Node>>; 2]> = Mutex::new([const { None }; 2]);

/// Returns Apache Kafka 4.4.0 with default configs.
pub fn reference() -> Result<Arc<Node>> {
    shared(0, Implementation::Apache).context("start the reference broker")
}

/// Returns the broker under test with default configs.
pub fn under_test() -> Result<Arc<Node>> {
    shared(1, Implementation::under_test()).context("start the broker under test")
}

/// Returns the broker under test and, in the full tier, the reference broker.
pub fn available() -> Result<Vec<Arc<Node>>> {
    std::iter::once(under_test()).chain(tier::is_full().then(reference)).collect()
}

/// Kills the shared nodes. Call it at the end of the run, because statics are never dropped.
pub fn close() {
    *NODES.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = [const { None }; 2];
}

fn shared(slot: usize, implementation: Implementation) -> Result<Arc<Node>> {
    let mut nodes = NODES.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    // A node that crashed in one test must not fail all that follow.
    if let Some(node) = nodes[slot].as_ref().filter(|node| node.responds()) {
        return Ok(Arc::clone(node));
    }
    let node = Arc::new(Node::start(implementation, "auto.create.topics.enable=true")?);
    nodes[slot] = Some(Arc::clone(&node));
    Ok(node)
}
