use ottla_commands::internals::text;

#[test]
fn large_quota_is_printed_as_a_java_double() {
    let value = serde_json::json!({"key": "a\"b", "values": [10_485_760.0, 0.5, 7]});
    assert_eq!(text(&value), r#"{"key":"a\"b","values":[1.048576E7,0.5,7]}"#);
}
