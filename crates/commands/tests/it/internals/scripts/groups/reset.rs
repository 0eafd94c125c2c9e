use ottla_commands::internals::time_of_java;

/// As `org.apache.kafka.common.utils.Utils.getDateTime` of 4.4.0 reads them.
#[test]
fn times_as_apache_reads_them() {
    for (text, ms) in [
        ("2023-11-14T22:13:20.123", Some(1_700_000_000_123)),
        ("2023-11-14T22:13:20.5", Some(1_700_000_000_005)),
        ("2023-11-14T22:13:20.0123", Some(1_700_000_000_123)),
        ("2023-11-14T22:13:20.123+01", Some(1_699_996_400_123)),
        ("2023-11-14T22:13:20.5+01:00", Some(1_699_996_400_005)),
        ("2023-11-14T22:13:20.1234", None),
        ("2023-11-14T22:13:20.", None),
        ("2023-11-14T22:13:20", None),
    ] {
        assert_eq!(time_of_java(text), ms, "{text}");
    }
}
