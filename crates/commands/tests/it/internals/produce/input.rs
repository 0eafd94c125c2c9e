use ottla_commands::internals::{Input, OwnedRecord, Text, unescape};

fn parts(text: &'static str, delimiter: &str) -> Vec<String> {
    let mut input = Input::new(text.as_bytes(), Some(unescape(delimiter).unwrap()));
    let next = || input.next_part().unwrap().map(|part| String::from_utf8(part).unwrap());
    std::iter::from_fn(next).collect()
}

#[test]
fn parts_end_with_the_delimiter_or_the_input() {
    assert_eq!(parts("a\nb\n\nc", "\\n"), ["a", "b", "", "c"]);
    assert_eq!(parts("a\n", "\\n"), ["a"]);
    assert_eq!(parts("", "\\n"), [""; 0]);
    assert_eq!(parts("a|b||c|", "||"), ["a|b", "c|"]);
    assert_eq!(parts("\u{feff}a\r\nb\r", "\\n"), ["\u{feff}a\r", "b\r"]);
}

#[test]
fn line_is_split_into_key_and_value_with_nulls() {
    let record = |line: &str, null| {
        let record = OwnedRecord::of_line(line.into(), Some(&Text(b":".into())), null);
        let text = |bytes: Option<Vec<u8>>| bytes.map(|bytes| String::from_utf8(bytes).unwrap());
        (text(record.key), text(record.value))
    };
    let some = |text: &str| Some(text.to_owned());
    assert_eq!(record("k:v:w", None), (some("k"), some("v:w")));
    assert_eq!(record("v", None), (None, some("v")));
    assert_eq!(record("k:", None), (some("k"), some("")));
    assert_eq!(record("k:", Some("")), (some("k"), None));
    assert_eq!(record("NULL:NULL", Some("NULL")), (None, None));
}

#[test]
fn separators_have_escapes() {
    assert_eq!(unescape("\\t").unwrap().0, b"\t");
    assert_eq!(unescape("\\x00é").unwrap().0, b"\x00\xc3\xa9");
    assert!(unescape("").is_err() && unescape("\\q").is_err());
}
