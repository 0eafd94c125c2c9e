use ottla_commands::internals::{Line, LineReader};

fn reader(pairs: &[(&str, &str)]) -> Result<LineReader, String> {
    LineReader::new(&pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect())
}

#[test]
fn lines_are_taken_apart() {
    let plain = reader(&[]).unwrap();
    assert_eq!(plain.read("a\tb", 1).unwrap(), Line { key: None, value: Some("a\tb"), headers: vec![] });
    let full = reader(&[("parse.key", "true"), ("parse.headers", "true"), ("null.marker", "NULL")]).unwrap();
    let line = full.read("a:1,b:NULL\tkey\tNULL", 1).unwrap();
    let headers = vec![("a", Some("1")), ("b", None)];
    assert_eq!(line, Line { key: Some("key"), value: None, headers });
    assert_eq!(full.read("a:1,\tkey\tv", 1).unwrap().headers, [("a", Some("1"))]);
    let pattern = reader(&[("parse.headers", "true"), ("headers.separator", r"\|")]).unwrap();
    let headers = pattern.read("a:1|b:2\tv", 1).unwrap().headers;
    assert_eq!(headers, [("a", Some("1")), ("b", Some("2"))]);
    assert_eq!(full.read("NULL\tNULL\tv", 1).unwrap(), Line { key: None, value: Some("v"), headers: vec![] });
}

#[test]
fn invalid_lines_and_properties_are_rejected() {
    let keyed = reader(&[("parse.key", "true"), ("key.separator", ":")]).unwrap();
    assert_eq!(keyed.read("no", 7).unwrap_err(), "No key separator found on line number 7: 'no'");
    let lenient = reader(&[("parse.key", "true"), ("ignore.error", "true")]).unwrap();
    assert_eq!(lenient.read("no", 1).unwrap().value, Some("no"));
    assert!(reader(&[("headers.separator", "[")]).unwrap_err().ends_with("invalid regex"));
    let error = reader(&[("headers.separator", ":")]).unwrap_err();
    assert_eq!(error, "headers.separator and headers.key.separator may not be equal");
    let error = reader(&[("null.marker", ",")]).unwrap_err();
    assert_eq!(error, "null.marker and headers.separator may not be equal");
}
