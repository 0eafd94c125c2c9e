//! The syntax of `ottla consume --offset`.

use ottla_admin::start::Start;
use ottla_client::consumer::OffsetSpec;
use ottla_model::Millis;

use crate::utc::Timestamp;

pub fn parse(text: &str) -> Result<Start, String> {
    let number = |text: &str| text.parse::<u64>().ok().and_then(|number| i64::try_from(number).ok());
    let found = match (text, text.split_at_checked(1)) {
        ("beginning" | "earliest", _) => Some(Start::Spec(OffsetSpec::Earliest)),
        ("end" | "latest", _) => Some(Start::Spec(OffsetSpec::Latest)),
        (_, Some(("@", time))) => Some(Start::Spec(OffsetSpec::At(Millis(time.parse::<Timestamp>()?.0)))),
        (_, Some(("-", count))) => number(count).map(Start::BeforeEnd),
        _ => number(text).map(Start::Checked),
    };
    found.ok_or_else(|| "expected beginning, end, N, -N (N records before the end) or @TIME".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_is_a_word_an_offset_a_distance_or_a_time() {
        let time = Start::Spec(OffsetSpec::At(Millis(1_700_000_000_123)));
        for (text, start) in [
            ("beginning", Start::Spec(OffsetSpec::Earliest)),
            ("end", Start::Spec(OffsetSpec::Latest)),
            ("17", Start::Checked(17)),
            ("-10", Start::BeforeEnd(10)),
            ("@1700000000123", time),
            ("@2023-11-14T22:13:20.123Z", time),
        ] {
            assert_eq!(parse(text), Ok(start), "{text}");
        }
        for wrong in ["", "-", "start", "1.5", "@", "@soon", "99999999999999999999"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
