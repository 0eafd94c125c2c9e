//! Recognises that a broker's process has exited, so that the controller need not wait for its session to expire.
//!
//! A broker keeps a watch connection open to every controller. It counts as exited only after all of these:
//!
//! 1. Its port accepted a probe from this node after its last WatchBroker request.
//! 2. The peer closed the watch connection. A reset does not count, because firewalls send those.
//! 3. The broker has not reconnected within a grace period in this node's current term as the active controller.
//! 4. Its port then refuses a probe.
//!
//! Standby controllers collect the first two, so the state outlives a term. `docs/adr/0027-fast-failover.md` has the
//! reasons.

use core::net::SocketAddr;
use std::collections::BTreeMap;

use ottla_model::{BrokerEpoch, Monotonic, NodeId};

/// The grace period on a network without delay.
const GRACE_MS: i64 = 100;
/// The round trips that extend the grace period. Reconnecting with TLS 1.2 and SCRAM takes eight.
const GRACE_ROUND_TRIPS: i64 = 10;
/// If this node notices the end of a grace period later than this, it was paused, and may not have served the broker's
/// new connection. The period then starts again.
const LATE_MS: i64 = 50;

/// What one controller, active or not, knows about the brokers' processes.
#[derive(Debug, Default)]
pub struct ExitDetector {
    brokers: BTreeMap<NodeId, (Watch, Phase)>,
    last_ticket: u64,
}

/// A broker's watch connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watch {
    pub broker: NodeId,
    pub epoch: BrokerEpoch,
    /// The connection's id. A later connection has a higher one.
    pub connection: u64,
    /// The source address of the connection, with the port on which the broker listens.
    pub address: SocketAddr,
}

/// An observation for [`ExitDetector::observe`].
#[derive(Clone, Copy, Debug)]
pub enum WatchEvent {
    /// A WatchBroker request has arrived.
    Requested(Watch),
    /// The port that the request on this connection named has accepted a probe.
    Reached { connection: u64 },
    /// The peer has closed this connection without a reset.
    Closed { connection: u64 },
    /// A probe from [`ExitDetector::take_probes`] has ended.
    Probed(ProbeTicket, ProbeOutcome),
}

/// A pending attempt to connect to a broker's port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeTicket {
    id: u64,
    pub address: SocketAddr,
}

/// The result of an attempt to connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    Accepted,
    Refused,
    /// A timeout or any other error.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The port is not known to be reachable, so a refusal would prove nothing.
    Unverified,
    Open,
    Closed,
    /// The first probe only measures the round trip, because an exiting process may close its port last.
    Measuring {
        ticket: ProbeTicket,
        since: Monotonic,
    },
    Waiting {
        since: Monotonic,
        grace_ms: i64,
    },
    Confirming(ProbeTicket),
    /// Nothing more is done in this term.
    Checked,
}

impl ExitDetector {
    /// Records an event. Returns the watch of a broker if the event completes the evidence of its exit.
    pub fn observe(&mut self, now: Monotonic, event: WatchEvent) -> Option<Watch> {
        match event {
            WatchEvent::Requested(watch) => {
                // A broker that knows this node by two addresses has two connections.
                let is_replaced = |(known, phase): &(Watch, Phase)| {
                    known.connection > watch.connection && matches!(phase, Phase::Unverified | Phase::Open)
                };
                if !self.brokers.get(&watch.broker).is_some_and(is_replaced) {
                    self.brokers.insert(watch.broker, (watch, Phase::Unverified));
                }
            }
            WatchEvent::Reached { connection } => self.advance(connection, Phase::Unverified, Phase::Open),
            WatchEvent::Closed { connection } => self.advance(connection, Phase::Open, Phase::Closed),
            WatchEvent::Probed(ticket, outcome) => return self.probed(now, ticket, outcome),
        }
        None
    }

    fn advance(&mut self, connection: u64, from: Phase, to: Phase) {
        for (watch, phase) in self.brokers.values_mut() {
            if watch.connection == connection && *phase == from {
                *phase = to;
            }
        }
    }

    fn probed(&mut self, now: Monotonic, ended: ProbeTicket, outcome: ProbeOutcome) -> Option<Watch> {
        for (watch, phase) in self.brokers.values_mut() {
            match *phase {
                Phase::Measuring { ticket, since } if ticket == ended => {
                    *phase = Phase::Waiting { since, grace_ms: GRACE_MS + GRACE_ROUND_TRIPS * (now - since) };
                }
                Phase::Confirming(ticket) if ticket == ended => {
                    *phase = Phase::Checked;
                    return (outcome == ProbeOutcome::Refused).then_some(*watch);
                }
                _ => {}
            }
        }
        None
    }

    /// Starts a term as the active controller, in which every closed connection is checked again.
    pub fn activate(&mut self) {
        for (_, phase) in self.brokers.values_mut() {
            if !matches!(phase, Phase::Unverified | Phase::Open) {
                *phase = Phase::Closed;
            }
        }
    }

    /// Returns the probes that the active controller must start now. Only a broker for which `is_unfenced` holds is
    /// probed, because the address of another may have a new owner.
    pub fn take_probes(&mut self, now: Monotonic, is_unfenced: impl Fn(&Watch) -> bool) -> Vec<ProbeTicket> {
        let mut probes = Vec::new();
        for (watch, phase) in self.brokers.values_mut() {
            let mut probe = || {
                self.last_ticket += 1;
                let ticket = ProbeTicket { id: self.last_ticket, address: watch.address };
                probes.push(ticket);
                ticket
            };
            *phase = match *phase {
                Phase::Closed | Phase::Waiting { .. } if !is_unfenced(watch) => Phase::Checked,
                Phase::Closed => Phase::Measuring { ticket: probe(), since: now },
                Phase::Waiting { since, grace_ms } if now - since > grace_ms + LATE_MS => {
                    Phase::Waiting { since: now, grace_ms }
                }
                Phase::Waiting { since, grace_ms } if now - since >= grace_ms => Phase::Confirming(probe()),
                unchanged => unchanged,
            };
        }
        probes
    }

    /// Returns when the next grace period ends, and [`Self::take_probes`] is due without an event.
    pub fn deadline(&self) -> Monotonic {
        let ends = self.brokers.values().filter_map(|(_, phase)| match *phase {
            Phase::Waiting { since, grace_ms } => Some(since + grace_ms),
            _ => None,
        });
        ends.min().unwrap_or(Monotonic::MAX)
    }

    /// Forgets a broker that was unregistered.
    pub fn remove(&mut self, broker: NodeId) {
        self.brokers.remove(&broker);
    }
}

#[cfg(test)]
mod tests {
    use super::ProbeOutcome::{Accepted, Refused, Unknown};
    use super::WatchEvent::{Closed, Probed, Reached, Requested};
    use super::*;

    fn watch(connection: u64) -> Watch {
        Watch { broker: NodeId(1), epoch: BrokerEpoch(7), connection, address: ([127, 0, 0, 1], 9092).into() }
    }

    fn after(events: &[WatchEvent]) -> ExitDetector {
        let mut detector = ExitDetector::default();
        events.iter().for_each(|event| assert_eq!(detector.observe(Monotonic(0), *event), None));
        detector
    }

    fn closed() -> ExitDetector {
        after(&[Requested(watch(1)), Reached { connection: 1 }, Closed { connection: 1 }])
    }

    fn probe(detector: &mut ExitDetector, now: i64) -> Option<ProbeTicket> {
        detector.take_probes(Monotonic(now), |_| true).pop()
    }

    /// Returns a detector whose grace period began at 0.
    fn waiting(round_trip_ms: i64) -> ExitDetector {
        let mut detector = closed();
        let ticket = probe(&mut detector, 0).unwrap();
        assert_eq!(detector.observe(Monotonic(round_trip_ms), Probed(ticket, Refused)), None);
        detector
    }

    #[test]
    fn broker_has_exited_only_if_its_port_refuses_after_the_grace_period() {
        for (outcome, exited) in [(Refused, Some(watch(1))), (Accepted, None), (Unknown, None)] {
            let mut detector = waiting(0);
            assert_eq!((probe(&mut detector, 99), detector.deadline()), (None, Monotonic(100)));
            let ticket = probe(&mut detector, 100).unwrap();
            assert_eq!(ticket.address, watch(1).address);
            assert_eq!(detector.observe(Monotonic(100), Probed(ticket, outcome)), exited);
            assert_eq!((probe(&mut detector, 200), detector.deadline()), (None, Monotonic::MAX));
        }
    }

    #[test]
    fn grace_period_grows_with_the_round_trip() {
        assert_eq!(waiting(40).deadline(), Monotonic(500));
    }

    #[test]
    fn grace_period_starts_again_after_a_pause_of_the_controller() {
        let mut detector = waiting(0);
        assert_eq!((probe(&mut detector, 700), detector.deadline()), (None, Monotonic(800)));
    }

    #[test]
    fn broker_is_not_probed_unless_its_port_was_reached_after_its_last_request() {
        let (requested, closed) = (Requested(watch(1)), Closed { connection: 1 });
        assert_eq!(probe(&mut after(&[requested, closed]), 0), None);
        assert_eq!(probe(&mut after(&[requested, Reached { connection: 1 }, requested, closed]), 0), None);
    }

    #[test]
    fn fenced_broker_is_not_probed() {
        assert_eq!(closed().take_probes(Monotonic(0), |_| false), []);
    }

    #[test]
    fn reconnection_cancels_the_check_even_during_the_last_probe() {
        let mut detector = waiting(0);
        let ticket = probe(&mut detector, 100).unwrap();
        detector.observe(Monotonic(100), Requested(watch(2)));
        assert_eq!(detector.observe(Monotonic(101), Probed(ticket, Refused)), None);
    }

    #[test]
    fn events_of_a_replaced_connection_are_ignored() {
        let current = [Requested(watch(2)), Reached { connection: 2 }];
        let late = [Requested(watch(1)), Reached { connection: 1 }, Closed { connection: 1 }];
        assert_eq!(probe(&mut after(&[&current[..], &late].concat()), 0), None);
    }

    #[test]
    fn request_on_an_older_connection_cancels_the_evidence_of_a_closed_one() {
        let closed = [Requested(watch(2)), Reached { connection: 2 }, Closed { connection: 2 }];
        assert_eq!(probe(&mut after(&[&closed[..], &[Requested(watch(1))]].concat()), 0), None);
    }

    #[test]
    fn new_term_ignores_earlier_probes_and_grants_a_new_grace_period() {
        let mut detector = waiting(0);
        let earlier = probe(&mut detector, 100).unwrap();
        detector.activate();
        let ticket = probe(&mut detector, 500).unwrap();
        assert_eq!(detector.observe(Monotonic(500), Probed(earlier, Refused)), None);
        assert_eq!(detector.observe(Monotonic(501), Probed(ticket, Refused)), None);
        assert_eq!(detector.deadline(), Monotonic(610));
    }
}
