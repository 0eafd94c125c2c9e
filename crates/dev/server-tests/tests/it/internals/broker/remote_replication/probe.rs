use std::time::Duration;

use ottla_server::internals::Backoff;

#[tokio::test(start_paused = true)]
async fn pause_and_trial_double_with_each_relapse_until_the_store_has_worked_for_five_minutes() {
    let (mut backoff, mut lengths) = (Backoff::default(), Vec::new());
    for working_seconds in [0, 1, 299, 1, 1, 1, 1, 300] {
        tokio::time::advance(Duration::from_secs(working_seconds)).await;
        backoff.begin_outage(Duration::from_secs(1));
        lengths.push((backoff.pause_steps(), backoff.trial_steps()));
        backoff.end_outage();
    }
    assert_eq!(lengths, [(1, 2), (2, 4), (4, 8), (8, 16), (16, 32), (32, 64), (32, 64), (1, 2)]);
}
