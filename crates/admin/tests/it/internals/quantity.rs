use std::time::Duration;

use ottla_admin::quantity::{config_value, period};

#[test]
fn periods_have_the_units_of_configs() {
    for (text, ms) in [("500ms", 500), ("90s", 90_000), ("1.5h", 5_400_000), ("1w", 604_800_000)] {
        assert_eq!(period(text), Ok(Duration::from_millis(ms)));
    }
    for wrong in ["", "5", "0s", "-1s", "1M", "1y", "20000000000w"] {
        assert!(period(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn config_values_are_converted_only_if_the_unit_fits_the_name() {
    for (name, value, expected) in [
        ("retention.ms", "7d", "604800000"),
        ("retention.ms", "1.5 h", "5400000"),
        ("retention.ms", "forever", "-1"),
        ("retention.bytes", "1GB", "1000000000"),
        ("segment.bytes", "1.5gib", "1610612736"),
        ("producer_byte_rate", "2MiB/s", "2097152"),
    ] {
        assert_eq!(config_value(name, value), expected);
    }
    for value in ["-1", "5", "1M", "1GB", "0.5ms", "d", "1,5h", "1e3s", "99999999999999999999w"] {
        assert_eq!(config_value("retention.ms", value), value);
    }
    for value in ["-1", "1G", "7d", "1.5", "1.2.3MB", "MB", "", "1é"] {
        assert_eq!(config_value("retention.bytes", value), value);
    }
    assert_eq!(config_value("cleanup.policy", "7d"), "7d");
}
