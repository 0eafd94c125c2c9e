use std::future::pending;
use std::time::Duration;

use ottla_server::internals::LongPoll;
use tokio::time::{Instant, sleep_until};

#[tokio::test(start_paused = true)]
async fn each_wait_ends_at_its_own_deadline() {
    let (long_poll, begun) = (LongPoll::default(), Instant::now());
    let at = |ms| begun + Duration::from_millis(ms);
    assert_eq!(long_poll.until(at(500), sleep_until(at(10))).await, Some(()));
    // An earlier deadline than the last, and then later ones before and after the timer has fired.
    assert_eq!(long_poll.until(at(100), pending::<()>()).await, None);
    assert_eq!(Instant::now(), at(100));
    assert_eq!(long_poll.until(at(200), sleep_until(at(150))).await, Some(()));
    assert_eq!(long_poll.until(at(700), pending::<()>()).await, None);
    assert_eq!(Instant::now(), at(700));
}
