use std::time::Duration;

use ottla_commands::perf::Histogram;

#[test]
fn every_latency_is_reported_within_two_percent() {
    for us in (0..100_000).step_by(997).chain((17..40).map(|bits| (1u64 << bits) + 12_345)) {
        let mut histogram = Histogram::default();
        histogram.record(Duration::from_micros(us));
        let high = histogram.percentile(100.0) as u64;
        assert!(high >= us && (high - us) * 50 <= us, "{us} is reported as {high}");
        assert_eq!(histogram.buckets(), [((us + 1).next_power_of_two(), 1)]);
    }
}

#[test]
fn percentiles_and_buckets() {
    let mut histogram = Histogram::default();
    assert_eq!((histogram.percentile(99.0), histogram.mean()), (0.0, 0.0));
    assert_eq!(histogram.buckets(), []);
    for us in 1..=1000 {
        histogram.record(Duration::from_micros(us));
    }
    assert_eq!(histogram.mean(), 500.5);
    for (percent, us) in [(50.0, 500.0), (99.0, 990.0), (100.0, 1000.0)] {
        let found = histogram.percentile(percent);
        assert!((found - us).abs() <= us / 50.0, "{percent}: {found}");
    }
    let mut histogram = Histogram::default();
    for us in [3, 2, 100, 1000] {
        histogram.record(Duration::from_micros(us));
    }
    let expected = [(4, 2), (8, 0), (16, 0), (32, 0), (64, 0), (128, 1), (256, 0), (512, 0), (1024, 1)];
    assert_eq!(histogram.buckets(), expected);
}
