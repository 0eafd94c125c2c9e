//! Tracks unresponsive brokers, so that records without a key go to others (KIP-794).

use std::collections::BTreeMap;

use ottla_model::NodeId;

/// The time since which each broker has had a request without a response, in milliseconds of a monotonic clock.
#[derive(Debug)]
pub struct Availability {
    timeout_ms: u64,
    owing_since: BTreeMap<NodeId, u64>,
}

impl Availability {
    /// `partitioner.availability.timeout.ms`; with 0 every broker is available.
    pub fn new(timeout_ms: u64) -> Self {
        Self { timeout_ms, owing_since: BTreeMap::new() }
    }

    /// Records that a request was sent. A retry after a broken connection does not restart the timer.
    pub fn on_request(&mut self, node: NodeId, now_ms: u64) {
        if self.timeout_ms > 0 {
            self.owing_since.entry(node).or_insert(now_ms);
        }
    }

    /// Records a response. The timer restarts if more requests are in flight.
    pub fn on_response(&mut self, node: NodeId, now_ms: u64, owes_more: bool) {
        self.owing_since.remove(&node);
        if owes_more {
            self.on_request(node, now_ms);
        }
    }

    /// Forgets brokers with no pending batches, which would otherwise stay unavailable because nothing is sent to them.
    pub fn retain(&mut self, is_waited_for: impl Fn(NodeId) -> bool) {
        self.owing_since.retain(|node, _| is_waited_for(*node));
    }

    pub fn is_available(&self, node: NodeId, now_ms: u64) -> bool {
        self.owing_since.get(&node).is_none_or(|since| now_ms.saturating_sub(*since) <= self.timeout_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_is_unavailable_from_timeout_until_it_responds_or_has_no_batches() {
        let (mut brokers, node) = (Availability::new(100), NodeId(1));
        brokers.on_request(node, 0);
        brokers.on_request(node, 90);
        assert_eq!([100, 101].map(|now| brokers.is_available(node, now)), [true, false]);
        assert!(brokers.is_available(NodeId(2), 101));
        brokers.on_response(node, 200, true);
        assert_eq!([300, 301].map(|now| brokers.is_available(node, now)), [true, false]);
        brokers.retain(|_| false);
        assert!(brokers.is_available(node, 301));
        brokers.on_request(node, 400);
        brokers.on_response(node, 410, false);
        assert!(brokers.is_available(node, u64::MAX));
    }

    #[test]
    fn brokers_are_always_available_without_a_timeout() {
        let mut brokers = Availability::new(0);
        brokers.on_request(NodeId(1), 0);
        assert!(brokers.is_available(NodeId(1), u64::MAX));
    }
}
