use std::time::{Duration, Instant};

use ottla_commands::internals::Progress;

#[test]
fn columns_have_totals_and_the_rates_of_the_interval() {
    let earlier = Progress { at: Instant::now(), records: 100, bytes: 1 << 20, joining: Duration::ZERO };
    let at = earlier.at + Duration::from_secs(4);
    let now = Progress { at, records: 300, bytes: 3 << 20, joining: Duration::from_secs(3) };
    assert_eq!(now.columns_since(earlier), "3.0000, 0.5000, 300, 50.0000, 3000, 1000, 2.0000, 200.0000");
    assert_eq!(now.columns_since(now), "3.0000, 0.0000, 300, 0.0000, 0, 0, 0.0000, 0.0000");
}
