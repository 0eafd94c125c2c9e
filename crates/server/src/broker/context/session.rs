//! The broker's own estimate of whether its session with the controller is still alive.

use std::sync::Arc;
use std::time::Duration;

use ottla_controller::LOST_SESSION_PART;
use ottla_protocol::api::broker_heartbeat::BrokerHeartbeatResponse;
use tokio::time::Instant;

use super::departures::CachedAsCoordinator;
use crate::config::ServerConfig;

/// A conservative local estimate of whether the controller still considers this broker alive.
///
/// The controller fences a broker that sends no heartbeat for `broker.session.timeout.ms`, or for a fraction of that
/// after its connection closes. Other brokers then become leaders, and the fenced broker may be the last to find out.
/// The controller measures from when it receives a heartbeat or sees the connection close; this estimate measures from
/// when the heartbeat was sent.
///
/// The controller that accepted the heartbeat may also have been replaced already, for example if it runs on this node
/// and the node is partitioned from the others. The other voters start an election after
/// `controller.quorum.fetch.timeout.ms`, but the old controller resigns only after 1.5 times that timeout.
#[derive(Debug)]
pub struct Session {
    pub timeout: Duration,
    /// `broker.session.timeout.ms`
    pub full_timeout: Duration,
    /// The longest time from one heartbeat to the response to the next, for the session to count as unbroken. It
    /// exceeds the heartbeat interval, which `timeout` may not.
    pub gap_max: Duration,
    /// The send time of the last heartbeat that the controller accepted while the broker was unfenced.
    pub last_heard: parking_lot::Mutex<Option<Instant>>,
    /// When the unbroken session began: the arrival of the first response after a gap of `gap_max` or more.
    pub renewed_at: parking_lot::Mutex<Option<Instant>>,
    /// Delays the end of the session in a controlled shutdown.
    pub as_coordinator: CachedAsCoordinator,
}

impl Session {
    pub fn new(config: &ServerConfig) -> Arc<Self> {
        let lifecycle = &config.lifecycle;
        // Subtract half the fetch timeout for a replaced controller, and another half for messages in flight. The
        // result must still span consecutive heartbeats, or the broker could never report that an offset does not
        // exist.
        let sure_ms = i64::from(lifecycle.session_timeout_ms) - i64::from(config.quorum.fetch_timeout_ms);
        let sure_ms = sure_ms.max(2 * i64::from(lifecycle.heartbeat_interval_ms));
        let lost_ms = i64::from(lifecycle.session_timeout_ms) / LOST_SESSION_PART;
        let timeout = Duration::from_millis(sure_ms.min(lost_ms).max(0) as u64);
        let full_timeout = Duration::from_millis(lifecycle.session_timeout_ms.max(0) as u64);
        let interval = Duration::from_millis(lifecycle.heartbeat_interval_ms.max(0) as u64);
        Arc::new(Self {
            timeout,
            full_timeout,
            gap_max: timeout.max(interval * 3 / 2).min(full_timeout),
            last_heard: parking_lot::Mutex::default(),
            renewed_at: parking_lot::Mutex::default(),
            as_coordinator: CachedAsCoordinator::default(),
        })
    }

    /// Returns whether the broker is certain to be unfenced at `now`, assuming that clocks run at the same rate.
    pub fn is_alive(&self, now: Instant) -> bool {
        self.last_heard.lock().is_some_and(|sent| now.saturating_duration_since(sent) < self.timeout)
    }

    /// Returns whether the broker is certain to be unfenced at `now`, and has missed no heartbeat since `began`.
    pub fn is_alive_since(&self, began: Instant, now: Instant) -> bool {
        self.is_alive(now) && self.renewed_at.lock().is_some_and(|renewed_at| renewed_at <= began)
    }

    /// Returns whether no heartbeat has been accepted for a whole `broker.session.timeout.ms`, or ever.
    pub fn has_expired(&self, now: Instant) -> bool {
        self.last_heard.lock().is_none_or(|sent| now.saturating_duration_since(sent) >= self.full_timeout)
    }

    pub fn record_heartbeat(&self, sent: Instant, now: Instant, response: &BrokerHeartbeatResponse) {
        if response.error_code == 0 && !response.is_fenced {
            let mut last_heard = self.last_heard.lock();
            if last_heard.is_none_or(|earlier| now.saturating_duration_since(earlier) >= self.gap_max) {
                *self.renewed_at.lock() = Some(now);
            }
            *last_heard = Some(sent);
        }
    }
}
