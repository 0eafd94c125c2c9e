use std::time::Duration;

use ottla_server::internals::FetcherCount;

#[test]
fn count_rises_with_the_load_up_to_the_threads_and_falls_slowly() {
    let (mut fetchers, mut busy, second) = (FetcherCount::default(), Duration::ZERO, Duration::from_secs(1));
    // The processors that the load needs, its duration in seconds, and the count afterwards.
    for (load, seconds, count) in [(0.4, 100, 1), (1.5, 100, 4), (50.0, 5, 12), (0.0, 29, 12), (0.0, 91, 1)] {
        for _ in 0..seconds {
            busy += second.mul_f64((0.7 * f64::from(fetchers.count)).min(load));
            fetchers.sample(busy, second, 12);
        }
        assert_eq!(fetchers.count, count, "after a load of {load}");
    }
}
