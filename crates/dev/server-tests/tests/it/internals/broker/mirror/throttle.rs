use std::time::Duration;

use ottla_server::internals::Throttle;
use tokio::time::Instant;

#[test]
fn fetch_gets_a_quarter_of_the_rate_once_the_earlier_bytes_are_within_it() {
    let (throttle, now) = (Throttle::default(), Instant::now());
    assert_eq!(throttle.allowance(now), Ok(usize::MAX));
    throttle.0.set_rate(Some(1000));
    throttle.record(2000, now);
    let paid_at = now + Duration::from_secs(2);
    assert_eq!((throttle.allowance(now), throttle.allowance(paid_at)), (Err(paid_at), Ok(250)));
}
