use ottla_admin::utc::Timestamp;
use ottla_commands::records::Before;
use ottla_model::Offset;

#[test]
fn before_is_an_offset_a_time_or_end() {
    let before = |text: &str| text.parse::<Before>();
    assert_eq!((before("end"), before("7")), (Ok(Before::End), Ok(Before::Offset(Offset(7)))));
    assert_eq!(before("1700000000000"), Ok(Before::Offset(Offset(1_700_000_000_000))));
    for time in ["@1700000000000", "2023-11-14T22:13:20Z"] {
        assert_eq!(before(time), Ok(Before::Time(Timestamp(1_700_000_000_000))));
    }
    assert!(before("-1").is_err() && before("").is_err() && before("@7").is_err());
}
