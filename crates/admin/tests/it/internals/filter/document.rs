use ottla_admin::filter::{Document, Field, Path};
use ottla_admin::internals::PATH_NAMES_MAX;

fn get(json: &str, path: &str) -> Option<String> {
    Some(Document::parse(json.as_bytes())?.get(&path.parse().unwrap())?.json().into())
}

#[test]
fn indentation_keeps_digits_and_strings_and_grows_linearly_with_the_depth() {
    let indented = |json: &str| Document::parse(json.as_bytes()).unwrap().whole().indented();
    let expected = "{\n  \"a\": [\n    1.50,\n    [],\n    {}\n  ],\n  \"b,:\": 12345678901234567890123\n}";
    assert_eq!(indented(r#" {"a":[1.50 ,[ ],{}],"b,:":12345678901234567890123} "#), expected);
    let deep = "[1,".repeat(100_000) + "1" + &"]".repeat(100_000);
    assert!(indented(&deep).len() < 2 * deep.len());
    assert_eq!(indented(&deep).replace([' ', '\n'], ""), deep);
}

#[test]
fn path_selects_members_elements_and_names_with_dots() {
    let json = r#" { "s" : "\\\"}, é" , "a.b": 0, "a" : { "b" : [ 1.50 , { "c" : [ " " ] } , [] ] }, "\u006e": null,
        "x.y": {"z": true}, "x": 1, "twice": {"a": 1}, "twice": {"b": 2}, "0": -1e999 } "#;
    for (path, expected) in [
        ("s", Some(r#""\\\"}, é""#)),
        ("a.b", Some(r#"[1.50,{"c":[" "]},[]]"#)),
        ("a.b.0", Some("1.50")),
        ("a.b.1.c.0", Some(r#"" ""#)),
        ("n", Some("null")),
        ("x.y.z", Some("true")),
        ("twice.b", Some("2")),
        ("0", Some("-1e999")),
        ("twice.a", None),
        ("a.b.3", None),
        ("a.b.2.0", None),
        ("a.b.c", None),
        ("s.0", None),
        ("ab", None),
    ] {
        assert_eq!(get(json, path).as_deref(), expected, "{path}");
    }
}

#[test]
fn value_has_fields_only_if_all_of_it_is_json() {
    for json in [r#"{"a":1"#, r#"{"a":1} x"#, r#"{"a":1,}"#, r#"{"a":1,"b":"\"#, "", "1", r#""a""#] {
        assert_eq!(get(json, "a"), None, "{json}");
    }
    assert!(Document::parse(b"{\"a\":\"\xff\"}").is_none());
    assert_eq!(get("\u{feff}{\"a\":1}\r\n", "a").as_deref(), Some("1"));
}

#[test]
fn deep_nesting_needs_no_stack() {
    let deep = r#"{"a":"#.repeat(200_000) + "1" + &"}".repeat(200_000);
    let json = format!(r#"{{"a":{deep},"b":2}}"#);
    assert_eq!(get(&json, "b").as_deref(), Some("2"));
    let longest = ["a"; PATH_NAMES_MAX].join(".");
    assert_eq!(get(&json, &longest).map(|it| it.len()), Some(deep.len() - 6 * (PATH_NAMES_MAX - 1)));
    assert!(format!("{longest}.a").parse::<Path>().is_err());
}

#[test]
fn text_of_a_string_is_unescaped() {
    let texts = [r#""a\tb\u00e9""#, r#""\ud800""#, r#""""#, "12.0"].map(|json| Field(json).text());
    assert_eq!(texts, ["a\tbé", r"\ud800", "", "12.0"]);
}
