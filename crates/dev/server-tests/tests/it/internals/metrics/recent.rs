use std::time::Duration;

use ottla_server::internals::Recent;

#[tokio::test(start_paused = true)]
async fn second_scraper_does_not_shorten_the_window() {
    let recent = Recent::new([0.0]);
    for (seconds, value, rate) in [(5, 50.0, 10.0), (5, 100.0, 10.0), (10, 100.0, 0.0), (1, 111.0, 1.0)] {
        tokio::time::advance(Duration::from_secs(seconds)).await;
        assert_eq!(recent.rates([value]), [rate]);
    }
}
