use ottla_admin::units::{bytes, config, count, period, short, time};

#[test]
fn values_are_rounded_to_readable_units() {
    assert_eq!([0, -1234, 999, i64::MIN].map(count), ["0", "-1,234", "999", "-9,223,372,036,854,775,808"]);
    assert_eq!(
        [0.0, 0.25, 10.0, 100.0, 999.7, 12_340.0].map(short),
        ["0", "0.25", "10", "100", "1k", "12.3k"]
    );
    assert_eq!([0.0, 1000.0, 1536.0, 1_048_575.0].map(bytes), ["0 B", "1000 B", "1.5 KiB", "1 MiB"]);
    assert_eq!([0, 1500, 7_500_000, 604_800_000].map(period), ["0 ms", "1 s", "2 h 5 min", "7 d"]);
    assert_eq!(time(1_700_000_000_123), "2023-11-14 22:13:20.123");
    assert_eq!(
        [("retention.ms", "-1"), ("segment.bytes", "2048"), ("a.ms", "x")].map(|(a, b)| config(a, b)),
        ["unlimited", "2 KiB", ""]
    );
}
