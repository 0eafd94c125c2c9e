//! Broker sessions: the time of each broker's last heartbeat, and the state that a heartbeat leads to.
//!
//! This is the only part of the controller's state that is not in the metadata log. A new active controller starts
//! with a fresh session for every unfenced broker.

use std::collections::BTreeMap;

use ottla_model::{Monotonic, NodeId, Offset};

/// A broker whose connection closes has the session timeout divided by this to send another heartbeat. The kernel
/// closes a killed broker's connections at once, and a live broker reconnects with its next heartbeat; Kafka's defaults
/// give four heartbeats per session. A broker with a longer interval has until its next heartbeat is overdue.
pub const LOST_SESSION_PART: i64 = 3;

/// A pause of this process longer than the session timeout divided by this does not count against sessions.
const STANDSTILL_PART: i64 = 8;

/// A broker's liveness as the active controller sees it.
#[derive(Clone, Debug)]
struct Session {
    fenced: bool,
    last_contact: Monotonic,
    /// The longest recent interval between heartbeats while unfenced. The longest is used because some arrive early.
    interval_ms: i64,
    /// When its connection closed, if it has sent no heartbeat since.
    lost: Option<Monotonic>,
    /// Whether this controller has received a heartbeat in this session.
    has_heartbeat: bool,
    metadata_offset: Offset,
    /// The broker may stop when every active broker has applied the metadata up to here.
    controlled_shutdown: Option<Offset>,
}

impl Session {
    /// Returns the last moment of the session, unless another heartbeat arrives.
    fn end(&self, timeout_ms: i64) -> Monotonic {
        let silent = self.last_contact + timeout_ms;
        let overdue = self.last_contact + self.interval_ms * 3 / 2;
        self.lost.map_or(silent, |lost| silent.min(overdue.max(lost + timeout_ms / LOST_SESSION_PART)))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerState {
    Fenced,
    Unfenced,
    ControlledShutdown,
    ShutdownNow,
}

impl BrokerState {
    pub fn is_fenced(self) -> bool {
        matches!(self, BrokerState::Fenced | BrokerState::ShutdownNow)
    }
}

/// The requested state and the progress that a heartbeat reports.
#[derive(Clone, Copy, Debug)]
pub struct HeartbeatState {
    pub fence: bool,
    pub shut_down: bool,
    pub metadata_offset: Offset,
}

#[derive(Clone, Debug)]
pub struct Heartbeats {
    session_timeout_ms: i64,
    /// The heartbeat interval assumed for a broker until its own has been measured.
    interval_ms: i64,
    brokers: BTreeMap<NodeId, Session>,
}

impl Heartbeats {
    pub fn new(session_timeout_ms: i64, interval_ms: i64) -> Self {
        Self { session_timeout_ms, interval_ms, brokers: BTreeMap::new() }
    }

    /// Starts a session, replacing the one of an earlier incarnation.
    pub fn register(&mut self, now: Monotonic, id: NodeId, fenced: bool) {
        let session = Session {
            fenced,
            last_contact: now,
            interval_ms: self.interval_ms,
            lost: None,
            has_heartbeat: false,
            metadata_offset: Offset::NONE,
            controlled_shutdown: None,
        };
        self.brokers.insert(id, session);
    }

    pub fn remove(&mut self, id: NodeId) {
        self.brokers.remove(&id);
    }

    pub fn touch(&mut self, now: Monotonic, id: NodeId, fenced: bool, metadata_offset: Offset) {
        let Some(session) = self.brokers.get_mut(&id) else { return };
        // A fenced broker may have been loading its logs or been disconnected, so its interval is not measured.
        if !session.fenced {
            session.interval_ms = (now - session.last_contact).max(session.interval_ms * 7 / 8);
        }
        session.last_contact = now;
        session.lost = None;
        session.has_heartbeat = true;
        session.metadata_offset = metadata_offset;
        session.fenced = fenced;
        if fenced {
            session.controlled_shutdown = None;
        }
    }

    /// Records that the broker's heartbeat connection has closed.
    pub fn lost(&mut self, now: Monotonic, id: NodeId) {
        if let Some(session) = self.brokers.get_mut(&id) {
            session.lost.get_or_insert(now);
        }
    }

    /// Returns whether the connection of the broker's last heartbeat is still open.
    pub fn is_connected(&self, id: NodeId) -> bool {
        self.brokers.get(&id).is_some_and(|session| session.has_heartbeat && session.lost.is_none())
    }

    /// Extends all sessions after this process was paused for `ms`, since the heartbeats sent during the pause are
    /// still unread. Sessions tolerate short pauses without this.
    pub fn was_paused(&mut self, ms: i64) {
        if ms <= self.session_timeout_ms / STANDSTILL_PART {
            return;
        }
        for session in self.brokers.values_mut() {
            session.last_contact = session.last_contact + ms;
            session.lost = session.lost.map(|lost| lost + ms);
        }
    }

    /// Notes that a broker's fencing changed in the metadata without a heartbeat of its own.
    pub fn set_fenced(&mut self, id: NodeId, fenced: bool) {
        if let Some(session) = self.brokers.get_mut(&id) {
            session.fenced = fenced;
            if fenced {
                session.controlled_shutdown = None;
            }
        }
    }

    pub fn has_valid_session(&self, now: Monotonic, id: NodeId) -> bool {
        self.brokers
            .get(&id)
            .is_some_and(|session| !session.fenced && now <= session.end(self.session_timeout_ms))
    }

    /// The unfenced broker whose session is the first to end, and when. Not `own`, the one in this process: it cannot
    /// have died, its thread was only late.
    fn first_to_end(&self, own: Option<NodeId>) -> Option<(NodeId, Monotonic)> {
        let others = self.brokers.iter().filter(|(id, session)| !session.fenced && Some(**id) != own);
        others.map(|(&id, session)| (id, session.end(self.session_timeout_ms))).min_by_key(|&(_, end)| end)
    }

    /// The broker other than `own` whose session has been over for longest.
    pub fn stale(&self, now: Monotonic, own: Option<NodeId>) -> Option<NodeId> {
        self.first_to_end(own).filter(|&(_, end)| end < now).map(|(id, _)| id)
    }

    /// Returns when the next session of a broker other than `own` expires, unless a heartbeat arrives first.
    pub fn next_end(&self, own: Option<NodeId>) -> Option<Monotonic> {
        self.first_to_end(own).map(|(_, end)| end + 1)
    }

    /// Lets a broker in controlled shutdown stop once all active brokers have applied `end`. Only the first call for a
    /// shutdown has an effect.
    pub fn start_controlled_shutdown(&mut self, id: NodeId, end: Offset) {
        if let Some(session) = self.brokers.get_mut(&id) {
            session.controlled_shutdown.get_or_insert(end);
        }
    }

    fn lowest_active_offset(&self) -> Offset {
        let active =
            self.brokers.values().filter(|session| !session.fenced && session.controlled_shutdown.is_none());
        active.map(|session| session.metadata_offset).min().unwrap_or(Offset::MAX)
    }

    /// The state of a broker and the one its heartbeat leads to. `registered` is the offset of its registration
    /// record, `leads` whether it leads any partition.
    pub fn next_state(
        &self,
        id: NodeId,
        reported: HeartbeatState,
        registered: Offset,
        leads: impl Fn() -> bool,
    ) -> (BrokerState, BrokerState) {
        use BrokerState::*;
        let session = self.brokers.get(&id);
        let current = match session {
            None => Fenced,
            Some(session) if session.fenced => Fenced,
            Some(session) if session.controlled_shutdown.is_some() => ControlledShutdown,
            Some(_) => Unfenced,
        };
        let next = match current {
            Fenced if reported.shut_down => ShutdownNow,
            Fenced if !reported.fence && reported.metadata_offset >= registered => Unfenced,
            Fenced => Fenced,
            Unfenced if reported.fence && reported.shut_down => ShutdownNow,
            Unfenced if reported.fence => Fenced,
            Unfenced if reported.shut_down && leads() => ControlledShutdown,
            Unfenced if reported.shut_down => ShutdownNow,
            Unfenced => Unfenced,
            ControlledShutdown if leads() => ControlledShutdown,
            ControlledShutdown => {
                let end = session.and_then(|session| session.controlled_shutdown).unwrap_or_default();
                if end <= self.lowest_active_offset() { ShutdownNow } else { ControlledShutdown }
            }
            ShutdownNow => ShutdownNow,
        };
        (current, next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: NodeId = NodeId(1);
    const OWN: Option<NodeId> = Some(NodeId(100));

    fn reported(fence: bool, shut_down: bool, offset: i64) -> HeartbeatState {
        HeartbeatState { fence, shut_down, metadata_offset: Offset(offset) }
    }

    #[test]
    fn a_broker_is_unfenced_once_it_has_read_its_registration() {
        let mut heartbeats = Heartbeats::new(9000, 2000);
        heartbeats.register(Monotonic(0), ID, true);
        let next = |reported| heartbeats.next_state(ID, reported, Offset(14), || false).1;
        assert_eq!(next(reported(false, false, 13)), BrokerState::Fenced);
        assert_eq!(next(reported(true, false, 14)), BrokerState::Fenced);
        assert_eq!(next(reported(false, false, 14)), BrokerState::Unfenced);
        assert_eq!(next(reported(false, true, 14)), BrokerState::ShutdownNow);
    }

    #[test]
    fn controlled_shutdown_waits_for_leaders_to_move_and_brokers_to_see_it() {
        let mut heartbeats = Heartbeats::new(9000, 2000);
        for id in [1, 2] {
            heartbeats.register(Monotonic(0), NodeId(id), false);
            heartbeats.touch(Monotonic(0), NodeId(id), false, Offset(20));
        }
        let stop = reported(false, true, 20);
        assert_eq!(
            heartbeats.next_state(ID, stop, Offset(5), || true),
            (BrokerState::Unfenced, BrokerState::ControlledShutdown)
        );
        heartbeats.start_controlled_shutdown(ID, Offset(30));
        heartbeats.start_controlled_shutdown(ID, Offset(90));
        assert_eq!(heartbeats.next_state(ID, stop, Offset(5), || false).1, BrokerState::ControlledShutdown);
        heartbeats.touch(Monotonic(1), NodeId(2), false, Offset(30));
        assert_eq!(heartbeats.next_state(ID, stop, Offset(5), || true).1, BrokerState::ControlledShutdown);
        assert_eq!(heartbeats.next_state(ID, stop, Offset(5), || false).1, BrokerState::ShutdownNow);
    }

    #[test]
    fn sessions_end_without_heartbeats() {
        let mut heartbeats = Heartbeats::new(9000, 2000);
        heartbeats.register(Monotonic(0), ID, false);
        heartbeats.register(Monotonic(50), NodeId(2), true);
        assert_eq!(heartbeats.stale(Monotonic(9000), OWN), None);
        assert_eq!((heartbeats.next_end(OWN), heartbeats.next_end(Some(ID))), (Some(Monotonic(9001)), None));
        assert_eq!(heartbeats.stale(Monotonic(9001), OWN), Some(ID));
        heartbeats.set_fenced(ID, true);
        assert_eq!(heartbeats.stale(Monotonic(9001), OWN), None);
        assert!(!heartbeats.has_valid_session(Monotonic(1), ID));
    }

    /// As when a virtual machine is moved.
    #[test]
    fn a_long_pause_of_the_controller_extends_sessions() {
        let mut heartbeats = Heartbeats::new(9000, 2000);
        heartbeats.register(Monotonic(0), ID, false);
        heartbeats.was_paused(1000);
        assert_eq!(heartbeats.next_end(OWN), Some(Monotonic(9001)));
        heartbeats.was_paused(20_000);
        assert_eq!(heartbeats.next_end(OWN), Some(Monotonic(29_001)));
    }

    #[test]
    fn a_lost_connection_leaves_a_third_of_the_session() {
        let mut heartbeats = Heartbeats::new(9000, 2000);
        heartbeats.register(Monotonic(0), ID, false);
        heartbeats.lost(Monotonic(500), ID);
        heartbeats.lost(Monotonic(900), ID);
        assert_eq!(
            (heartbeats.stale(Monotonic(3500), OWN), heartbeats.next_end(OWN)),
            (None, Some(Monotonic(3501)))
        );
        assert!(heartbeats.has_valid_session(Monotonic(3500), ID));
        assert_eq!(heartbeats.stale(Monotonic(3501), OWN), Some(ID));
        heartbeats.touch(Monotonic(3400), ID, false, Offset(1));
        assert_eq!(heartbeats.next_end(OWN), Some(Monotonic(12_401)), "it is back");
        heartbeats.lost(Monotonic(12_000), ID);
        assert_eq!(heartbeats.next_end(OWN), Some(Monotonic(12_401)), "silence ends it no later");
        heartbeats.register(Monotonic(12_100), ID, false);
        assert_eq!(heartbeats.next_end(OWN), Some(Monotonic(21_101)), "another incarnation");
    }

    /// With `broker.heartbeat.interval.ms` above a third of the session the next heartbeat comes later than that, and a
    /// broker closes connections that it has too many of.
    #[test]
    fn a_broker_whose_heartbeats_are_rare_has_until_the_next_is_overdue() {
        let mut heartbeats = Heartbeats::new(9000, 2000);
        heartbeats.register(Monotonic(0), ID, false);
        for at in [4000, 8000, 8100] {
            heartbeats.touch(Monotonic(at), ID, false, Offset(1));
        }
        heartbeats.lost(Monotonic(8100), ID);
        assert_eq!(heartbeats.stale(Monotonic(12_100), OWN), None, "one came early, this one in time");
        assert_eq!(heartbeats.next_end(OWN), Some(Monotonic(8100 + 5250 + 1)));
    }

    /// The first heartbeat of a new controller's term comes at any time, and two of them say how rare they are.
    #[test]
    fn a_new_controller_takes_brokers_heartbeats_to_be_as_rare_as_its_own() {
        let mut heartbeats = Heartbeats::new(9000, 4000);
        heartbeats.register(Monotonic(0), ID, false);
        heartbeats.touch(Monotonic(50), ID, false, Offset(1));
        heartbeats.lost(Monotonic(60), ID);
        assert_eq!(heartbeats.stale(Monotonic(4050), OWN), None);
    }

    #[test]
    fn a_broker_that_loaded_its_logs_for_long_is_missed_as_soon_as_any() {
        let mut heartbeats = Heartbeats::new(9000, 2000);
        heartbeats.register(Monotonic(0), ID, true);
        heartbeats.touch(Monotonic(60_000), ID, false, Offset(1));
        heartbeats.lost(Monotonic(60_100), ID);
        assert_eq!(heartbeats.next_end(OWN), Some(Monotonic(63_101)));
    }
}
