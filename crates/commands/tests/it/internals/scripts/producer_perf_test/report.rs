use std::time::Duration;

use ottla_commands::internals::Period;

#[test]
fn lines_have_the_units_and_decimals_of_apache_kafkas_tool() {
    let mut period = Period::starting_now();
    for ms in [1, 1, 1, 2] {
        period.add(Duration::from_millis(ms), 1 << 19);
    }
    let now = period.start + Duration::from_secs(4);
    assert_eq!(
        period.summary("records", now),
        "4 records sent, 1.000000 records/sec (0.50 MB/sec), 1.25 ms avg latency, 2.00 ms max latency, 1 ms 50th, \
         2 ms 95th, 2 ms 99th, 2 ms 99.9th."
    );
    assert_eq!(
        period.progress(now),
        "4 records sent, 1.0 records/sec (0.50 MB/sec), 1.2 ms avg latency, 2.0 ms max latency."
    );
}
