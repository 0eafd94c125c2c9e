use std::time::Duration;

use ottla_model::ErrorCode;
use ottla_protocol::api::broker_heartbeat::BrokerHeartbeatResponse;
use ottla_server::internals::Session;
use tokio::time::Instant;

#[test]
fn session_is_extended_only_by_accepted_unfenced_heartbeats() {
    let (timeout, full_timeout) = (Duration::from_secs(9), Duration::from_secs(18));
    let session = Session {
        timeout,
        full_timeout,
        last_heard: parking_lot::Mutex::default(),
        as_coordinator: Default::default(),
    };
    let begun = Instant::now();
    let after = |seconds| begun + Duration::from_secs(seconds);
    let taken = BrokerHeartbeatResponse { error_code: 0, is_fenced: false, ..Default::default() };
    let fenced = BrokerHeartbeatResponse { is_fenced: true, ..taken.clone() };
    let stale = BrokerHeartbeatResponse { error_code: ErrorCode::StaleBrokerEpoch.code(), ..taken.clone() };
    assert!(!session.is_alive(begun), "no heartbeat was accepted yet");
    session.record_heartbeat(begun, &taken);
    assert!(session.is_alive(after(8)));
    assert!(!session.is_alive(after(9)));
    session.record_heartbeat(after(8), &fenced);
    session.record_heartbeat(after(8), &stale);
    assert!(!session.is_alive(after(9)), "neither response extends the session");
    session.record_heartbeat(after(8), &taken);
    assert!(session.is_alive(after(16)));
    assert!(!session.has_expired(after(25)) && session.has_expired(after(26)));
}
