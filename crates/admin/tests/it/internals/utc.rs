use ottla_admin::utc::Timestamp;

#[test]
fn known_times_round_trip() {
    for (ms, text) in [
        (0, "1970-01-01T00:00:00.000Z"),
        (-1, "1969-12-31T23:59:59.999Z"),
        (951_782_400_000, "2000-02-29T00:00:00.000Z"),
        (1_700_000_000_123, "2023-11-14T22:13:20.123Z"),
        (4_107_542_399_999, "2100-02-28T23:59:59.999Z"),
        (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
    ] {
        assert_eq!(Timestamp(ms).to_string(), text);
        assert_eq!(text.parse(), Ok(Timestamp(ms)));
    }
    for ms in [i64::MIN, i64::MAX] {
        assert_eq!(Timestamp(ms).to_string(), ms.to_string());
    }
}

#[test]
fn common_time_spellings_are_parsed_and_invalid_ones_rejected() {
    for (text, ms) in [
        ("1700000000123", 1_700_000_000_123),
        ("2023-11-14", 1_699_920_000_000),
        ("2023-1-5T1:2+0:30", 1_672_878_720_000),
        ("9999-12-31T23:59:59Z", 253_402_300_799_000),
        ("2023-11-14T22:13", 1_700_000_000_000 - 20_000),
        ("2023-11-14 22:13:20", 1_700_000_000_000),
        ("2023-11-14T23:13:20.5+01:00", 1_700_000_000_500),
        ("2023-11-14T21:43:20.123456-0030", 1_700_000_000_123),
        ("2023-11-15T00:13:20+02", 1_700_000_000_000),
    ] {
        assert_eq!(text.parse(), Ok(Timestamp(ms)), "{text}");
    }
    for (text, ms) in [("-30m", 1_800_000), ("-1w", 604_800_000), ("-0s", 0)] {
        let error = text.parse::<Timestamp>().unwrap().0 - Timestamp::now().0 + ms;
        assert!((-5000..=0).contains(&error), "{text}: {error}");
    }
    for wrong in ["", "-", "-1", "-m", "-1y", "2023-02-29", "2023-13-01", "2023-11-14T24:00", "T", "now"] {
        assert!(wrong.parse::<Timestamp>().is_err(), "{wrong}");
    }
    for wrong in [
        "2023-11-14T1:2:3:4",
        "2023-11-14T10:00:00.",
        "2023-11-14T10:00:00.12é",
        "2023-11-14T10:00:00Zx",
        "2023-11-14T10:00+1",
        "1700000000",
        "20231114",
    ] {
        assert!(wrong.parse::<Timestamp>().is_err(), "{wrong}");
    }
}
