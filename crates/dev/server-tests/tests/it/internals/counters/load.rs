use std::sync::Arc;
use std::time::Duration;

use ottla_model::{Millis, Uuid};
use ottla_server::internals::Load;

#[tokio::test(start_paused = true)]
async fn history_has_the_rate_of_each_interval_and_forgets_the_oldest() {
    let (load, interval) = (Load::start(), Duration::from_secs(10));
    let rates = || Vec::from_iter(load.history(Millis(0)).iter().map(|it| it.bytes_in_per_second));
    tokio::spawn(Load::keep_history(Arc::clone(&load), interval));
    tokio::time::sleep(interval / 2).await;
    load.traffic.of(Uuid::from_u128(7), 0).bytes_in.add(500);
    tokio::time::sleep(interval * 2).await;
    assert_eq!(rates(), [50.0, 0.0]);
    tokio::time::sleep(interval * 1440).await;
    assert_eq!(rates(), [0.0; 1440]);
    assert_eq!(load.history(Millis::MAX), []);
}
