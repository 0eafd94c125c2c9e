//! The filters and `--fields` of `ottla consume`.

use ottla_testing::TestBroker;
use serde_json::{Value, json};

use crate::commands::{broker, json, prints, produce, remarks};

/// Starts a broker whose topic `t` has these keys and values, in this order.
fn with_records(records: &[(Option<&str>, Option<&str>)]) -> (TestBroker, String) {
    let broker = broker();
    let at = broker.bootstrap_servers();
    prints(&at, "topics create t -p 1");
    let line = |(offset, (key, value)): (usize, &(_, _))| {
        let parity = json!({"key": "parity", "value": if offset % 2 == 0 { "even" } else { "odd=1" }});
        format!(
            "{}\n",
            json!({"key": key, "value": value, "headers": [{"key": "parity", "value": null}, parity]})
        )
    };
    produce(&at, "produce t --json", &records.iter().enumerate().map(line).collect::<String>());
    (broker, at)
}

#[test]
fn all_filters_must_hold_and_the_count_is_of_matches() {
    let deep = format!(r#"{{"a":{}{},"n":7}}"#, "[".repeat(200_000), "]".repeat(200_000));
    let (_broker, at) = with_records(&[
        (Some("ord-7899"), Some(r#"{"status": "FAILED", "n": 9, "id": 9007199254740992}"#)),
        (Some("ord-78"), Some(r#"{"status": "PAID", "n": 10, "id": 9007199254740993}"#)),
        (Some(""), Some(r#"not JSON, "status": "FAILED""#)),
        (None, None),
        (Some("ord-78"), Some(r#"{"status":"FAILED","n":1e2,"c":{"name":"Ann"}}"#)),
        (Some("-1"), Some(&deep)),
        (Some("open"), Some(&deep[..100_000])),
    ]);
    for (filters, offsets) in [
        ("--key ord-78", "14"),
        ("--key ORD-78", ""),
        ("--key=", "2"),
        ("--key -1", "5"),
        ("--header parity=odd=1", "135"),
        ("--header parity=odd", ""),
        ("--header parity=", ""),
        ("--contains FAILED", "024"),
        ("--contains FAILED --contains Ann", "4"),
        ("--contains ord", ""),
        ("--where status=FAILED", "04"),
        ("--where status!=FAILED", "1"),
        ("--where n>=10", "14"),
        ("--where n<10 --where n>7", "0"),
        ("--where n=7", "5"),
        ("--where id=9007199254740993", "1"),
        ("--where c.name<B", "4"),
        ("--key ord-78 --header parity=even --contains Ann --where n=100", "4"),
        ("--where n>=10 -n 1", "1"),
        ("--contains FAILED --offset 1:4", "2"),
    ] {
        assert_eq!(prints(&at, &format!("consume t -e -f %o {filters}")), offsets, "{filters}");
    }
    assert_eq!(prints(&at, "consume t -f %o --key ord-78 -n 2"), "14");
}

#[test]
fn fields_are_columns_or_an_object_with_exact_numbers() {
    let value = "{\"id\": 123456789012345678901234567890,\n\"a\": {\"b\": \"x\\ty\\n\", \"c\": [1,\n2.50]}}";
    let (_broker, at) = with_records(&[(None, Some(value)), (None, Some("text"))]);
    assert_eq!(
        prints(&at, "consume t -e --fields id,a.b,none --fields a.c --null ?"),
        "123456789012345678901234567890\tx\\ty\\n\t?\t[1,2.50]\n?\t?\t?\t?\n"
    );
    let lines = prints(&at, "consume t -e --fields id,a.c,id,a.none --output json");
    let [first, second] = lines.lines().collect::<Vec<_>>()[..] else { panic!("{lines}") };
    let fields = r#","fields":{"id":123456789012345678901234567890,"a.c":[1,2.50],"a.none":null}}"#;
    assert!(first.ends_with(fields), "{first}");
    let second: Value = second.parse().unwrap();
    assert_eq!(second["fields"], json!({"id": null, "a.c": null, "a.none": null}));
    assert_eq!(second["value"], "text");
    produce(&at, "produce t --json", &lines);
    assert_eq!(json(&at, "consume t -n 1 --offset 2")["value"], value);

    assert_eq!(prints(&at, "consume t -n 1 --group g --fields a.c.0"), "1\n");
    let commit = json(&at, "consume __consumer_offsets -n 1 --decode --where offset=1 --fields offset");
    assert_eq!(commit["fields"], json!({"offset": 1}));
}

#[test]
fn bad_condition_or_filter_with_a_group_is_a_usage_error() {
    let broker = broker();
    for (options, remark) in [
        ("--where status", "expected a field"),
        ("--where a==1", "in double quotes"),
        ("--where =1", "the name of a field"),
        ("--header source", "NAME=VALUE"),
        ("--fields a,,b", "the name of a field"),
        ("--fields a -f %s", "cannot be used with"),
        ("--key k --group g", "do not work with --group"),
        ("--header a=b --group g", "do not work with --group"),
        ("--contains c --group g", "do not work with --group"),
        ("--where a=1 --group g --share", "do not work with --group"),
    ] {
        remarks(&broker.bootstrap_servers(), &format!("consume t {options}"), 2, remark);
    }
}
