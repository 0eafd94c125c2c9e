//! The formats of keys and values.

use ottla_console::internals::{Content, Format};

fn shown(bytes: &[u8], length: usize, format: Format) -> (&'static str, String) {
    let content = Content::new(Some(bytes), length, format);
    (content.kind, content.tokens.into_iter().map(|(_, text)| text).collect())
}

#[test]
fn json_is_indented_without_changing_numbers_or_repeated_names() {
    let json = r#" {"a":[12345678901234567890.10,{ }],"a" : "\\\"},é"} "#.as_bytes();
    let expected = "{\n  \"a\": [\n    12345678901234567890.10,\n    {}\n  ],\n  \"a\": \"\\\\\\\"},é\"\n}";
    assert_eq!(shown(json, json.len(), Format::Auto), ("JSON", expected.to_owned()));
    let deep = "[".repeat(8000) + &"]".repeat(8000);
    assert_eq!(shown(deep.as_bytes(), deep.len(), Format::Auto), ("text", deep));
}

#[test]
fn format_follows_the_content_unless_it_is_chosen() {
    assert_eq!(shown(b"{no json", 8, Format::Auto), ("text", "{no json".into()));
    assert_eq!(shown(b"12", 2, Format::Auto).0, "text");
    assert_eq!(shown(b"12", 2, Format::Json), ("JSON", "12".into()));
    assert_eq!(shown(b"a\0\xff", 3, Format::Text), ("text", "a\u{2400}\u{fffd}".into()));
    assert_eq!(shown(b"a\0", 2, Format::Auto), ("hex", format!("000000  {:49}a.\n", "61 00")));
    assert_eq!(shown(&"aé".as_bytes()[..2], 3, Format::Auto), ("text", "a".into()));
}
