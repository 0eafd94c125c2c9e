use ottla_commands::internals::{bytes_value, readable};
use serde_json::json;

#[test]
fn bytes_are_text_hex_or_a_summary() {
    assert_eq!(bytes_value("žluť".as_bytes(), false), "žluť");
    assert_eq!(bytes_value(b"a\nb", false), "hex:610a62");
    assert_eq!(bytes_value(&[0xff], false), "hex:ff");
    assert_eq!(bytes_value(&[b'x'; 200], false)["length"], 200);
    assert_eq!(bytes_value(&[b'x'; 200], true), "x".repeat(200));
}

#[test]
fn times_have_a_date() {
    assert_eq!(readable("maxTimestamp", &json!(0)), "0");
    assert_eq!(readable("maxTimestamp", &json!(1)), "1970-01-01T00:00:00.001Z");
    assert_eq!(readable("WriteTimestampMs", &json!(1)), "1970-01-01T00:00:00.001Z");
    assert_eq!(readable("offset", &json!([{"a": "b c", "n": null}])), r#"[{a="b c", n=null}]"#);
}
