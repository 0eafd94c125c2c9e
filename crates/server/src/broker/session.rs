//! The broker's own estimate of whether its session with the controller is still alive.

use std::sync::Arc;
use std::time::Duration;

use ottla_controller::LOST_SESSION_PART;
use ottla_protocol::api::broker_heartbeat::BrokerHeartbeatResponse;
use tokio::time::Instant;

use crate::config::ServerConfig;

/// Whether the controller still counts this broker among the living, as far as the broker can know by itself.
///
/// A broker that is not heard of for `broker.session.timeout.ms`, or a part of it after its connection ended, is fenced
/// and others lead, and it may be the last to learn of it. The controller counts from when it hears a heartbeat or that
/// the connection ended, this from when the heartbeat was sent. And the controller that took it may have been deposed
/// for a while, such as the one on this node if the node is cut off: it waits half as long again as
/// `controller.quorum.fetch.timeout.ms`, after which the others elect one, before it gives up.
#[derive(Debug)]
pub struct Session {
    timeout: Duration,
    /// When the last heartbeat was sent that the controller took from an unfenced broker.
    last_heard: parking_lot::Mutex<Option<Instant>>,
}

impl Session {
    pub fn new(config: &ServerConfig) -> Arc<Self> {
        let lifecycle = &config.lifecycle;
        // Half of it, and as much for what was under way. A session as short as that is alive from one heartbeat to the
        // next, or nobody would ever be told that an offset does not exist.
        let sure_ms = i64::from(lifecycle.session_timeout_ms) - i64::from(config.quorum.fetch_timeout_ms);
        let sure_ms = sure_ms.max(2 * i64::from(lifecycle.heartbeat_interval_ms));
        let lost_ms = i64::from(lifecycle.session_timeout_ms) / LOST_SESSION_PART;
        let timeout = Duration::from_millis(sure_ms.min(lost_ms).max(0) as u64);
        Arc::new(Self { timeout, last_heard: parking_lot::Mutex::default() })
    }

    /// Not fenced at `now`, unless clocks run at different speeds.
    pub fn is_alive(&self, now: Instant) -> bool {
        self.last_heard.lock().is_some_and(|sent| now.saturating_duration_since(sent) < self.timeout)
    }

    pub(super) fn answered(&self, sent: Instant, response: &BrokerHeartbeatResponse) {
        if response.error_code == 0 && !response.is_fenced {
            *self.last_heard.lock() = Some(sent);
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_model::ErrorCode;

    use super::*;

    #[test]
    fn a_session_lives_as_long_as_the_controller_counts_it() {
        let session = Session { timeout: Duration::from_secs(9), last_heard: parking_lot::Mutex::default() };
        let begun = Instant::now();
        let after = |seconds| begun + Duration::from_secs(seconds);
        let taken = BrokerHeartbeatResponse { error_code: 0, is_fenced: false, ..Default::default() };
        let fenced = BrokerHeartbeatResponse { is_fenced: true, ..taken.clone() };
        let stale =
            BrokerHeartbeatResponse { error_code: ErrorCode::StaleBrokerEpoch.code(), ..taken.clone() };
        assert!(!session.is_alive(begun), "nobody knows of it");
        session.answered(begun, &taken);
        assert!(session.is_alive(after(8)));
        assert!(!session.is_alive(after(9)));
        session.answered(after(8), &fenced);
        session.answered(after(8), &stale);
        assert!(!session.is_alive(after(9)), "neither answer keeps it");
        session.answered(after(8), &taken);
        assert!(session.is_alive(after(16)));
    }
}
