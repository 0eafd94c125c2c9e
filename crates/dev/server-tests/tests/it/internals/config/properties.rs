use ottla_server::config::Properties;

#[test]
fn later_property_replaces_the_earlier_value_and_place() {
    let properties = Properties::parse("f", "a=1\nb=2\na=9\n").unwrap();
    let pairs: Vec<_> = properties.iter().map(|p| (p.name.as_str(), p.value.as_str())).collect();
    assert_eq!(pairs, [("a", "9"), ("b", "2")]);
    assert_eq!(properties.get("a").unwrap().place, "f, line 3");
    let error = Properties::parse("f", "a=\\u12").unwrap_err();
    assert!(error.to_string().contains("f, line 1: \\u must be followed by 4 hex digits"), "{error}");
}
