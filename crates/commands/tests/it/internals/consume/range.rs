use ottla_admin::start::Start;
use ottla_client::consumer::OffsetSpec;
use ottla_commands::internals::{Range, Stop, parse};
use ottla_model::{Millis, Offset};

const TIME: Millis = Millis(1_700_000_000_123);
const AT_TIME: Start = Start::Spec(OffsetSpec::At(TIME));

#[test]
fn start_is_a_word_an_offset_a_distance_or_a_time() {
    for (text, start) in [
        ("beginning", Start::Spec(OffsetSpec::Earliest)),
        ("start", Start::Spec(OffsetSpec::Earliest)),
        ("end", Start::Spec(OffsetSpec::Latest)),
        ("17", Start::Checked(17)),
        ("-10", Start::BeforeEnd(10)),
        ("@1700000000123", AT_TIME),
        ("s@1700000000123", AT_TIME),
        ("@2023-11-14T22:13:20.123Z", AT_TIME),
    ] {
        assert_eq!(parse(text), Ok(Range { start: Some(start), stop: None }), "{text}");
    }
    for wrong in ["", "-", "soon", "1.5", "@", "@soon", "99999999999999999999"] {
        assert!(parse(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn range_is_split_at_the_colon_that_is_not_part_of_a_time() {
    for (text, start, stop) in [
        ("5:10", Some(Start::Checked(5)), Stop::Offset(Offset(10))),
        (":end", None, Stop::End),
        ("e@1700000000123", None, Stop::Time(TIME)),
        ("@2023-11-14T22:13:20.123Z:7", Some(AT_TIME), Stop::Offset(Offset(7))),
        ("@2023-11-14T22:13:20.123:@2023-11-14T23:13:20.123+01:00", Some(AT_TIME), Stop::Time(TIME)),
    ] {
        assert_eq!(parse(text), Ok(Range { start, stop: Some(stop) }), "{text}");
    }
    for wrong in [":", "5:", "5:-1", "5:beginning", "1:2:3", "e@"] {
        assert!(parse(wrong).is_err(), "{wrong}");
    }
}
