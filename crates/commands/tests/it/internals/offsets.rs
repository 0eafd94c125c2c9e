use ottla_client::consumer::OffsetSpec;
use ottla_commands::internals::At;
use ottla_model::Millis;

#[test]
fn at_is_a_word_or_a_time() {
    let at = |text: &str| text.parse::<At>().map(|At(spec)| spec);
    assert_eq!(at("beginning"), Ok(OffsetSpec::Earliest));
    assert_eq!(at("max-timestamp"), Ok(OffsetSpec::MaxTimestamp));
    assert_eq!(at("2023-11-14T22:13:20Z"), Ok(OffsetSpec::At(Millis(1_700_000_000_000))));
    assert!(at("soon").unwrap_err().starts_with("expected beginning, end,"));
}
