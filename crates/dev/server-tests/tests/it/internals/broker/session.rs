use std::time::Duration;

use ottla_model::ErrorCode;
use ottla_protocol::api::broker_heartbeat::BrokerHeartbeatResponse;
use ottla_server::internals::Session;
use tokio::time::Instant;

fn session() -> Session {
    Session {
        timeout: Duration::from_secs(9),
        full_timeout: Duration::from_secs(18),
        gap_max: Duration::from_secs(9),
        last_heard: parking_lot::Mutex::default(),
        renewed_at: parking_lot::Mutex::default(),
        as_coordinator: Default::default(),
    }
}

#[test]
fn session_is_extended_only_by_accepted_unfenced_heartbeats() {
    let session = session();
    let begun = Instant::now();
    let after = |seconds| begun + Duration::from_secs(seconds);
    let taken = BrokerHeartbeatResponse { error_code: 0, is_fenced: false, ..Default::default() };
    let fenced = BrokerHeartbeatResponse { is_fenced: true, ..taken.clone() };
    let stale = BrokerHeartbeatResponse { error_code: ErrorCode::StaleBrokerEpoch.code(), ..taken.clone() };
    assert!(!session.is_alive(begun), "no heartbeat was accepted yet");
    session.record_heartbeat(begun, begun, &taken);
    assert!(session.is_alive(after(8)));
    assert!(!session.is_alive(after(9)));
    session.record_heartbeat(after(8), after(8), &fenced);
    session.record_heartbeat(after(8), after(8), &stale);
    assert!(!session.is_alive(after(9)), "neither response extends the session");
    session.record_heartbeat(after(8), after(8), &taken);
    assert!(session.is_alive(after(16)));
    assert!(!session.has_expired(after(25)) && session.has_expired(after(26)));
}

#[test]
fn renewed_session_does_not_cover_the_time_before_its_lapse() {
    let (session, begun) = (session(), Instant::now());
    let after = |seconds| begun + Duration::from_secs(seconds);
    let taken = BrokerHeartbeatResponse { error_code: 0, is_fenced: false, ..Default::default() };
    session.record_heartbeat(begun, begun, &taken);
    session.record_heartbeat(after(7), after(8), &taken);
    assert!(session.is_alive_since(begun, after(15)));
    // This heartbeat may have reached the controller only after the broker was fenced.
    session.record_heartbeat(after(15), after(17), &taken);
    assert!(!session.is_alive_since(after(16), after(18)));
    assert!(session.is_alive_since(after(17), after(18)));
    assert!(!session.is_alive_since(after(17), after(24)));
}
