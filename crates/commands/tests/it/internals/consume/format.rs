use ottla_commands::internals::{Field, Part, Template};

#[test]
fn template_is_split_into_text_and_fields() {
    let parse = |text: &str| text.parse::<Template>();
    let text = |text: &[u8]| Part::Text(text.into());
    let expected = [
        Part::Field(Field::Topic),
        text(b" ["),
        Part::Field(Field::Partition),
        text(b"] 100%\t\xff\n"),
        Part::Field(Field::ValueFrame),
    ];
    assert_eq!(parse(r"%t [%p] 100%%\t\xff\n%R").unwrap().0, expected);
    assert_eq!(parse("").unwrap().0, []);
    assert_eq!(parse(r"%s\n").unwrap(), Template::default());
}

#[test]
fn errors_list_the_valid_alternatives() {
    let error = |text: &str| text.parse::<Template>().unwrap_err();
    assert!(error("%x").contains("unknown field %x; expected %t"));
    assert!(error("%{date}").contains("unknown field %{date}; expected time, key:hex"));
    assert!(error("%{time").contains("no closing brace"));
    assert!(error("100%").contains("write %% for a percent sign"));
    assert!(error(r"\q").contains("unknown escape \\q"));
    assert!(error(r"\x1").contains("two hexadecimal digits"));
    assert!(error("\\").contains("for a backslash"));
}
