use ottla_admin::partition_file::{parse_election, parse_offsets};
use ottla_model::{Offset, TopicPartition};

#[test]
fn offsets_beyond_32_bits_and_the_high_watermark_are_read() {
    let text = r#"{"partitions": [{"topic": "b", "partition": 1, "offset": -1},
                                  {"topic": "a", "partition": 0, "offset": 9007199254740993}]}"#;
    let expected = [
        (TopicPartition::new("a", 0), Offset(9_007_199_254_740_993)),
        (TopicPartition::new("b", 1), Offset(-1)),
    ];
    assert_eq!(parse_offsets(text), Ok(expected.into()));
    assert_eq!(parse_election(text).unwrap(), [TopicPartition::new("b", 1), TopicPartition::new("a", 0)]);
}

#[test]
fn invalid_offset_file_is_rejected_with_the_cause() {
    let entry = |fields: &str| format!(r#"{{"partitions": [{{"topic": "a", {fields}}}]}}"#);
    for (text, cause) in [
        (String::new(), "The input string is not a valid JSON: EOF"),
        ("[]".into(), "Missing partitions field"),
        (r#"{"partitions": {}}"#.into(), "Expected JSON array, received {}"),
        (r#"{"version": 2, "partitions": []}"#.into(), "Not supported version field value 2"),
        (entry(r#""partition": 0"#), "No such field exists: `offset`"),
        (entry(r#""partition": 0, "offset": null"#), "`offset` has an invalid value: null"),
        (entry(r#""partition": 0, "offset": 1.5"#), "`offset` has an invalid value: 1.5"),
        (entry(r#""partition": 4294967296, "offset": 1"#), "`partition` has an invalid value"),
    ] {
        let error = parse_offsets(&text).unwrap_err().to_string();
        assert!(error.starts_with(cause), "{text}: {error}");
    }
}
