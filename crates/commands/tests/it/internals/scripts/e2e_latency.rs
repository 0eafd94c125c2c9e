use std::time::Duration;

use ottla_commands::internals::summary;

#[test]
fn summary_has_the_mean_and_percentiles_in_whole_milliseconds() {
    let latencies = (0..2000).rev().map(|ms| Duration::from_micros(ms * 1000 + 900)).collect();
    assert_eq!(
        summary(latencies),
        "Avg latency: 1000.4000 ms\nPercentiles: 50th = 1000, 99th = 1980, 99.9th = 1998"
    );
    assert!(summary(vec![Duration::from_millis(3)]).ends_with("99.9th = 3"));
}
