use std::time::Duration;

use ottla_protocol::RequestKey;
use ottla_server::internals::{BUCKETS, RequestCounters, RequestKind, RequestTotals, VERSIONS};

#[test]
fn requests_of_all_threads_are_summed_by_bucket_and_version() {
    let counters = RequestCounters::default();
    std::thread::scope(|scope| {
        for (version, us) in [(3, 100), (3, 101), (13, 60_000_000)] {
            let counters = &counters;
            scope.spawn(move || counters.record(RequestKind::PRODUCE, version, Duration::from_micros(us)));
        }
    });
    let mut expected = RequestTotals { sum_us: 60_000_201, ..RequestTotals::default() };
    (expected.buckets[0], expected.buckets[1], expected.buckets[BUCKETS - 1]) = (1, 1, 1);
    (expected.versions[3], expected.versions[13]) = (2, 1);
    assert_eq!(counters.totals(), [(RequestKind::PRODUCE, expected)]);
}

#[test]
fn every_version_of_every_api_has_a_counter() {
    assert!(RequestKey::all().all(|key| !key.request_schema().versions.contains(VERSIONS as i16)));
}
