//! The text of distinguished names.

use base64::prelude::{BASE64_STANDARD, Engine};
use ottla_tls::internals::format;

#[test]
fn names_are_formatted_as_by_java() {
    let cases: Vec<_> = include_str!("../../../testdata/names.tsv").lines().collect();
    assert!(cases.len() > 25);
    for case in cases {
        let (encoded, expected) = case.split_once('\t').unwrap();
        let actual = format(&BASE64_STANDARD.decode(encoded).unwrap()).unwrap();
        assert_eq!(actual.replace('\r', "<CR>").replace('\n', "<LF>"), expected.trim_matches('|'));
    }
}
