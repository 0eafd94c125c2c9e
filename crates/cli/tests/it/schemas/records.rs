//! Records with schemas, and numbers.

use serde_json::{Value, json};

use super::{FORMATS, Shell};
use crate::commands::broker;

const ORDER: &str = r#"{"item":"pear: ü","price":{"cents":3}}"#;

impl Shell {
    /// Returns a field of each record that `consume` prints.
    fn consumed(&self, words: &str, field: &str) -> Value {
        let lines = self.prints(&format!("ottla consume {words}"));
        lines.lines().map(|line| line.parse::<Value>().unwrap()[field].take()).collect()
    }
}

#[test]
fn records_of_each_format_are_encoded_and_decoded_with_references_and_contexts() {
    let broker = broker();
    let (shell, order) = (Shell::on_topic(&broker, "_schemas"), ORDER.parse::<Value>().unwrap());
    // The default context has other schemas under the first ids and the name of a reference.
    shell.prints("ottla schemas register money-avsc broken.avsc; ottla schemas register other wider.avsc");
    shell.register_orders(":.eu:");
    shell.write("orders", format!("\u{feff}{ORDER}\r\n\r\nNULL\r\n"));
    shell.write("misfit", format!("{ORDER}\n{}\n{ORDER}\n", ORDER.replace('3', "true")));
    for (kind, _) in FORMATS {
        let produce = format!("ottla produce {kind} --schema :.eu:{kind}-value");
        shell.prints(&format!("ottla topics create {kind} -p 1; {produce} --null NULL -k k < orders"));
        shell.fails(
            &format!("{produce} < misfit"),
            2,
            &["record 2: the value does not fit version 1", "cents"],
        );
        assert_eq!(shell.consumed(&format!("{kind} -e --decode"), "value"), json!([order, null, order]));
    }
    // Byte 0, id 2, a string of 8 bytes, and the long 3.
    let bytes = shell.prints("ottla consume avsc -n 1 -f '%{value:hex}'");
    assert_eq!(bytes, "000000000210706561723a20c3bc06");
    let [decoded, plain] = ["--decode", "--output json"]
        .map(|option| shell.prints(&format!("ottla consume json -n 1 {option}")).parse::<Value>().unwrap());
    let mut expected = plain.clone();
    expected["value"] = order;
    assert_eq!(decoded.to_string(), expected.to_string());
    let unconfigured = shell.prints("ottla consume json -n 1 --decode -X schema.registry.url=");
    assert_eq!(unconfigured.parse::<Value>().unwrap(), plain);
    shell.fails(
        "ottla consume json -n 1 --decode -X schema.registry.url=",
        0,
        &["note: ", "has a schema id"],
    );
    let indented = "{\n  \"item\": \"pear: ü\",\n  \"price\": {\n    \"cents\": 3\n  }\n}\n";
    assert_eq!(shell.prints("ottla consume avsc -n 1 --pretty"), indented);
    assert_eq!(shell.consumed("avsc -n 1 --pretty --output json", "json"), json!([expected["value"]]));
}

#[test]
fn filters_and_fields_apply_to_decoded_keys_and_values() {
    let broker = broker();
    let shell = Shell::on_topic(&broker, "_schemas");
    shell.register_orders("");
    shell.write("keyed", format!("first|{ORDER}\nsecond|{}\n", ORDER.replace('3', "20")));
    shell.prints(r#"ottla topics create t -p 1; echo '"string"' | ottla schemas register word -"#);
    for (kind, _) in FORMATS {
        shell.prints(&format!("ottla produce t --key-schema word --schema {kind}-value -K '|' < keyed"));
    }
    shell.prints(r"printf '\0\0\0\0\77x' | ottla produce t; printf '\0\0\0\7|n' | ottla produce t -K '|'");
    let offsets = |filters: &str| shell.prints(&format!("ottla consume t -e -f %o {filters}"));
    assert_eq!(offsets("--where 'price.cents > 3'"), "135");
    assert_eq!(offsets("--key first --where 'item=pear: ü'"), "024");
    assert_eq!(offsets(r#"--contains '"cents":20'"#), "135");
    assert_eq!(offsets("--key 7 --key-as int32"), "7");
    assert_eq!(shell.prints("ottla consume t -e --key second --fields price.cents"), "20\n20\n20\n");
    assert_eq!(shell.consumed("t -n 1 --decode --fields price", "fields"), json!([{"price": {"cents": 3}}]));
    shell.fails("ottla consume t -e --where a=1", 0, &["cannot be decoded", "t-0 at offset 6"]);
    shell.fails(
        "ottla consume t -e --where a=1 -X schema.registry.url=",
        0,
        &["has a schema id", "--registry"],
    );
}

#[test]
fn keys_json_input_transactions_and_share_groups_work_with_schemas() {
    let broker = broker();
    let (shell, order) = (Shell::on_topic(&broker, "_schemas"), ORDER.parse::<Value>().unwrap());
    shell.register_orders("");
    shell.write("keyed", format!("{{\"cents\":1}}:{ORDER}\n"));
    shell.prints(
        "ottla topics create a b -p 1; echo '\"string\"' | ottla schemas register word -
         ottla produce a --key-schema money-avsc --schema avsc-value -K : < keyed
         ottla consume a -e --decode | ottla produce b --json --key-schema money-json --schema proto-value
         cut -d: -f3- keyed | ottla produce b --key-schema word -k alice --schema json-value --transactional-id t
         ottla configs set group jobs share.auto.offset.reset=earliest",
    );
    assert_eq!(shell.consumed("b -n 2 --decode", "key"), json!([{"cents": 1}, "alice"]));
    assert_eq!(shell.consumed("b -n 2 --decode -g jobs --share", "value"), json!([order, order]));
    shell.fails("ottla produce a --schema avsc-value --value '{} {}'", 2, &["is not one JSON value"]);
    shell.fails("ottla produce a --schema none --value 1", 1, &["Subject 'none' not found"]);
    shell.fails("ottla produce a --schema word --value 1 -X schema.registry.url=", 2, &["--registry URL"]);
}

#[test]
fn undecodable_records_are_printed_with_the_cause_but_an_outage_is_an_error() {
    let broker = broker();
    let shell = Shell::on_topic(&broker, "_schemas");
    let lines = [
        json!({"value": "plain"}),
        json!({"value": "\0\0\0\0\tx"}),
        json!({"value": "\0\0\0\0\u{1}"}),
        json!({"value": "\u{6}", "headers": [{"key": "__value_schema_id", "value": "\0\0\0\0\u{1}"}]}),
    ];
    shell.write("lines", lines.each_ref().map(Value::to_string).join("\n"));
    shell.prints(
        "ottla schemas register m money.avsc; ottla topics create t -p 1; ottla produce t --json < lines",
    );
    let values = json!(["plain", lines[1]["value"], lines[2]["value"], {"cents": 3}]);
    assert_eq!(shell.consumed("t -e --decode", "value"), values);
    let causes = shell.consumed("t -e --decode", "undecodable");
    assert_eq!(
        [&causes[0], &causes[1]],
        [&Value::Null, &json!("value: schema 9: the registry does not have it")]
    );
    assert!(causes[2].as_str().unwrap().starts_with("value: schema 1: "), "{causes}");

    let [closed] = ottla_ports::free_ports().unwrap();
    let words = format!("ottla consume t -e --decode -g g --registry {closed}");
    assert!(
        !shell
            .fails(&words, 3, &["t-0 at offset 1", "cannot reach a schema registry"])
            .contains("\"offset\":1")
    );
    assert_eq!(shell.consumed("t -e --decode -g g", "value"), values);
    let internal = shell.consumed(&format!("__consumer_offsets -e --decode --registry {closed}"), "key");
    assert!(internal.as_array().unwrap().iter().any(|key| key["topic"] == "t"), "{internal}");
}

#[test]
fn protobuf_without_message_indexes_is_decoded_as_the_first_message() {
    let broker = broker();
    let shell = Shell::on_topic(&broker, "_schemas");
    let schema = "syntax = \"proto3\"; package shop;
        message Payment { string item = 1; int32 cents = 2; double rate = 3; }
        message Other { int32 n = 1; }";
    let payment = |item: &str, cents: i32, rate: f64| json!({"item": item, "cents": cents, "rate": rate});
    let cases = [
        // These four were written by @kafkajs/confluent-schema-registry 4.1.0.
        ("AAAAAAEKBHBlYXIQAw==", payment("pear", 3, 0.0)),
        ("AAAAAAEQrAI=", payment("", 300, 0.0)),
        ("AAAAAAEZAAAAAAAA4D8=", payment("", 0, 0.5)),
        ("AAAAAAE=", payment("", 0, 0.0)),
        // The index of the second message, and the index of a third one that does not exist.
        ("AAAAAAECAggH", json!({"n": 7})),
        ("AAAAAAECBAgH", json!("\0\0\0\0\u{1}\u{2}\u{4}\u{8}\u{7}")),
    ];
    shell.write("payment.proto", schema);
    shell.write(
        "lines",
        cases.each_ref().map(|(bytes, _)| json!({"value_base64": bytes}).to_string()).join("\n"),
    );
    shell.prints("ottla schemas register t-value payment.proto; ottla topics create t -p 1");
    shell.prints("ottla produce t --json < lines");
    assert_eq!(shell.consumed("t -e --decode", "value"), Value::from_iter(cases.map(|(_, value)| value)));
    shell.fails("ottla consume t -e --decode", 0, &["t-0 at offset 5", "no message with the indexes [2]"]);
}

#[test]
fn numbers_are_printed_in_templates_and_json_and_other_lengths_as_they_are() {
    let broker = broker();
    let shell = Shell::on_topic(&broker, "_schemas");
    shell.write("lines", b"\0\0\0\0\0\0\x01\0:\xff\xff\xff\xfe\nshort:\0\0\0\x07\n");
    shell.prints("ottla topics create t -p 1; ottla produce t -K : -D '\\n' < lines");
    assert_eq!(shell.prints("ottla consume t -e --key-as int64 --value-as int32"), "256\t-2\nshort\t7\n");
    assert_eq!(
        shell.prints("ottla consume t -n 1 --value-as uint32 -f '%s %{value:hex}'"),
        "4294967294 fffffffe"
    );
    assert_eq!(shell.consumed("t -e --key-as int64 --output json", "key"), json!([256, "short"]));
    shell.fails(
        "ottla consume t -e --key-as int64 --value-as int32",
        0,
        &["t-0 at offset 1: key: its length is 5"],
    );
    assert_eq!(shell.consumed("t -n 1 --decode", "undecodable"), json!([null]));
}
