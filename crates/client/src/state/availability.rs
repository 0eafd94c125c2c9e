//! Which brokers keep a producer waiting, so that records without a key go to others (KIP-794).

use std::collections::BTreeMap;

use ottla_model::NodeId;

/// Since when brokers have owed an answer and given none. Times are milliseconds on any clock that does not go back.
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

    /// A request is sent. One that is sent again, as the connection broke, begins no new time.
    pub fn asked(&mut self, node: NodeId, now_ms: u64) {
        if self.timeout_ms > 0 {
            self.owing_since.entry(node).or_insert(now_ms);
        }
    }

    /// A request is answered; the time of those behind it counts from now.
    pub fn answered(&mut self, node: NodeId, now_ms: u64, owes_more: bool) {
        self.owing_since.remove(&node);
        if owes_more {
            self.asked(node, now_ms);
        }
    }

    /// Forgives brokers for which nothing waits any more: they would never get the chance to answer.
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
    fn a_broker_is_passed_over_from_the_timeout_until_it_answers_or_nothing_waits() {
        let (mut brokers, node) = (Availability::new(100), NodeId(1));
        brokers.asked(node, 0);
        brokers.asked(node, 90);
        assert_eq!([100, 101].map(|now| brokers.is_available(node, now)), [true, false]);
        assert!(brokers.is_available(NodeId(2), 101));
        brokers.answered(node, 200, true);
        assert_eq!([300, 301].map(|now| brokers.is_available(node, now)), [true, false]);
        brokers.retain(|_| false);
        assert!(brokers.is_available(node, 301));
        brokers.asked(node, 400);
        brokers.answered(node, 410, false);
        assert!(brokers.is_available(node, u64::MAX));
    }

    #[test]
    fn without_a_timeout_nobody_is() {
        let mut brokers = Availability::new(0);
        brokers.asked(NodeId(1), 0);
        assert!(brokers.is_available(NodeId(1), u64::MAX));
    }
}
