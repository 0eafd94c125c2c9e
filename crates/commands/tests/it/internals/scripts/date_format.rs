use jiff::Timestamp;
use ottla_commands::internals::date_format_format as format;

#[test]
fn patterns_are_formatted_as_in_java_or_rejected() {
    let time = Timestamp::from_millisecond(1_699_920_062_007).unwrap();
    for (pattern, expected) in [
        ("yyyy-MM-dd HH:mm:ss:SSS", "2023-11-14 00:01:02:007"),
        ("yy-M-d'T'H:m:s.SXXX", "23-11-14T0:1:2.7Z"),
        ("EEE, MMM d, h 'o''clock' a Z ''", "Tue, Nov 14, 12 o'clock AM +0000 '"),
    ] {
        assert_eq!(format(pattern, time).as_deref(), Ok(expected));
    }
    assert!(format("ww", time).unwrap_err().contains("'w'"));
    assert!(format("'open", time).is_err());
}
