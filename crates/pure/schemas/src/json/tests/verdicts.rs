//! The verdicts of each keyword and format.

use super::*;

/// Each line has a schema of draft 2020-12, the values that it accepts, and those that it rejects.
const KEYWORDS: &str = r##"
{"type":"integer"} | 1 1.0 1e400 1.5e1 | 1.5 1e-400 10000000000000000000.1 "1"
{"type":["null","number"]} | null 1 1.5 | false []
{"enum":[1,"a",{"a":[1],"b":null}]} | 1.0 "\u0061" {"b":null,"a":[10e-1]} | true "1" {"a":[1]}
{"enum":[1,2],"const":2} | 2 | 1
{"enum":[1],"const":2} | | 1 2
{"const":100000000000000000001} | 100000000000000000001.0 | 100000000000000000002 1e20
{"exclusiveMinimum":0,"maximum":0.1} | 1e-999 0.10 "" | 0 -0.0 0.10000000000000000001
{"multipleOf":0.01} | 19.99 0 -4.1 1e999999999999 | 0.001 1e-999999999999
{"multipleOf":7} | 7e999999999999 | 1e999999999999
{"minLength":2,"maxLength":2.0} | "é😀" 1 | "😀" "abc"
{"maxItems":1e99,"minItems":1} | [1] {} | []
{"uniqueItems":true} | [1,"1",[1],true] [[1,2],[12]] | [1,2,1.0] [{"a":1,"b":2},{"b":2,"a":1}]
{"dependentRequired":{"a":["b"]}} | {} {"a":1,"b":1} | {"a":1}
{"dependentSchemas":{"a":{"maxProperties":1}}} | {"b":1,"c":1} 1 | {"a":1,"b":1}
{"properties":{"a":{"minimum":1}},"patternProperties":{"^a":{"maximum":2}}} | {"a":1,"b":3} | {"a":0} {"a":3} {"ab":3}
{"patternProperties":{"^a":true},"additionalProperties":false} | {"ab":1} | {"b":1}
{"propertyNames":{"maxLength":1}} | {"a":1} | {"ab":1}
{"contains":{"const":1},"minContains":2,"maxContains":3} | [1,2,1] | [1] [1,1,1,1]
{"contains":false,"minContains":0} | [] [1] |
{"oneOf":[{"minimum":2},{"type":"integer"}]} | 1 2.5 | 2 1.5
{"if":{"minimum":2},"then":{"maximum":3},"else":{"not":{"const":0}}} | 1 3 | 0 4
{"anyOf":[{"prefixItems":[true]},{"contains":{"const":1}}],"unevaluatedItems":false} | [2,1] | [1,2]
{"allOf":[{"items":true}],"unevaluatedItems":false} | [1,2] |
{"if":{"properties":{"a":{"const":1}}},"unevaluatedProperties":false} | {"a":1} | {"a":2}
{"not":{"not":{"properties":{"a":true}}},"unevaluatedProperties":false} | {} | {"a":1}
{"properties":{"a":true},"allOf":[{"allOf":[{}],"unevaluatedProperties":false}]} | {} | {"a":1}
{"allOf":[{"properties":{"a":{"properties":{"b":true}}}}],"unevaluatedProperties":false} | {"a":{"b":1}} | {"b":1}
"##;

/// Each line has a format, the strings that have it, and those that do not.
const FORMATS: &str = r##"
date | 2000-02-29 | 1900-02-29 2024-04-31 2024-1-01 2024-13-01
time | 08:30:06.25Z 15:59:60-08:00 | 08:30:06 23:58:60Z 24:00:00Z 08:30:06.Z 08:30:06+24:00
date-time | 2026-01-02T03:04:05Z 2026-01-02t03:04:05+01:00 | 2026-01-02T03:04:05 2026-01-02
duration | P4DT12H30M5S P2W PT1M P1M | P PT P1YT P2D1Y P1Y2W P1D2H PD P11
email | a.b+c@example.com "a@\"b"@[127.0.0.1] a@[IPv6:::1] | a .a@b a..b@c a@b=c é@b a@[1]
hostname | a-1.example xn--ll-0ea xn--4gbwdl.xn--wgbh1c | -a a_b a. xn--X xn--al-0ea xn--hello-txk
ipv4 | 127.0.0.1 | 127.0.0 127.0.0.256 127.0.0.01
ipv6 | ::1 1::ffff:1.2.3.4 | 1:2 fe80::a%eth1
uri | http://u:p@[::1]:80/a%20b?c=d#e urn:a:b | //a a http://a/é http://a:b a:%2 1a:b http://[a]
uri-reference | //a #a a/b:c | \\a a#b#c :a
iri | http://é/ü?ß#å | /é
iri-reference | é | \é
uri-template | http://a/{b:1}/{+c*,d.e} | {a {} {a:0} a}
json-pointer | /a~0/~1 / | a /~ /~2
relative-json-pointer | 0 12/a 1# | /a 01 0## -1
uuid | 2EB8AA08-aa98-11ea-b4aa-73b441d16380 | 2eb8aa08aa9811eab4aa73b441d16380 2eb8aa08-aa98-11ea-b4aa-73b441d1638g
regex | ( |
"##;

/// Calls `check` with the first column, each word of the other two, and whether that word is in the second.
fn for_each_verdict(table: &str, check: impl Fn(&str, &str, bool)) {
    for line in table.trim().lines() {
        let columns: Vec<_> = line.split('|').map(str::trim).collect();
        for (words, is_valid) in [(columns[1], true), (columns[2], false)] {
            words.split_whitespace().for_each(|word| check(columns[0], word, is_valid));
        }
    }
}

#[test]
fn each_keyword_accepts_and_rejects() {
    for_each_verdict(KEYWORDS, |text, value, is_valid| {
        let schema = parse_text(&format!(r#"{{"$schema":"{DRAFT_2020}",{}"#, &text[1..]));
        match validate_text(&schema, value) {
            Ok(()) => assert!(is_valid, "{text} accepts {value}"),
            Err(error) => assert!(!is_valid && error.starts_with("at "), "{text} rejects {value}: {error}"),
        }
    });
}

#[test]
fn each_format_accepts_and_rejects() {
    for_each_verdict(FORMATS, |format, text, is_valid| {
        assert_eq!(
            validate(&parse(&json!({"format": format})), &json!(text)).is_ok(),
            is_valid,
            "{format} {text}"
        );
    });
}

#[test]
fn error_describes_the_branch_whose_tag_the_value_has() {
    let branch = |tag| json!({"properties": {"kind": {"const": tag}, "size": {"maximum": tag}}});
    let schema = parse(&json!({"oneOf": [branch(1), branch(2), branch(3)]}));
    let error = validate(&schema, &json!({"kind": 2, "size": 5})).unwrap_err();
    assert_eq!(error, r#"at /size: 5 does not satisfy "maximum": 2"#);
}
