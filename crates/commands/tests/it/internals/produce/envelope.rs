use anyhow::Result;
use ottla_commands::internals::OwnedRecord;
use ottla_model::Millis;

fn read(line: &[u8]) -> Result<OwnedRecord> {
    ottla_commands::internals::read(line, [false; 2])
}

#[test]
fn output_of_consume_is_parsed() {
    let line = br#"{"topic":"a","partition":1,"offset":7,"timestamp":5,"timestamp_type":"create",
        "headers":[{"key":"h","value":null},{"key":"i","value_base64":"/w=="}],"key":"k","value_base64":"AP8="}"#;
    let expected = OwnedRecord {
        partition: Some(1),
        timestamp: Some(Millis(5)),
        key: Some(b"k".into()),
        value: Some(vec![0, 255]),
        own_headers: vec![("h".into(), None), ("i".into(), Some(vec![255]))],
    };
    assert_eq!(read(line).unwrap(), expected);
    assert_eq!(read(b"{}").unwrap(), OwnedRecord::default());
    assert_eq!(read(b"\xef\xbb\xbf {}, // a comment").unwrap(), OwnedRecord::default());
    assert_eq!(read(br#"{"timestamp":-1}"#).unwrap(), OwnedRecord::default());
}

#[test]
fn part_that_is_not_a_string_is_its_json_text_with_all_digits() {
    let line = br#"{"key": 7, "value": {"wei": 123456789012345678901234, "rate": 1.10, "note": "a b"},
        "headers": [{"key": "text", "value": "1"}, {"key": "flags", "value": [true, null]}]}"#;
    let expected = OwnedRecord {
        key: Some(b"7".into()),
        value: Some(br#"{"wei":123456789012345678901234,"rate":1.10,"note":"a b"}"#.into()),
        own_headers: vec![("text".into(), Some(b"1".into())), ("flags".into(), Some(b"[true,null]".into()))],
        ..OwnedRecord::default()
    };
    assert_eq!(read(line).unwrap(), expected);
}

#[test]
fn errors_name_the_invalid_field() {
    let error = |line: &str| {
        let error = read(line.as_bytes()).unwrap_err();
        assert_eq!(ottla_commands::exit::code(&error), 2);
        error.to_string()
    };
    assert!(error("[1]").starts_with("not a JSON object"));
    assert!(error("{}, {}").starts_with("more than one JSON object"));
    assert!(error(r#"{"vaule":"x"}"#).starts_with("unknown field vaule; expected one of topic, "));
    assert!(error(r#"{"partition":-1}"#).starts_with("partition: -1"));
    assert!(error(r#"{"value_base64":7}"#).starts_with("expected either value, or value_base64"));
    assert!(error(r#"{"value":7,"value_base64":"Nw=="}"#).starts_with("expected either value"));
    assert!(error(r#"{"value_base64":"?"}"#).starts_with("value_base64: "));
    assert!(error(r#"{"headers":{}}"#).starts_with("headers: expected"));
}
