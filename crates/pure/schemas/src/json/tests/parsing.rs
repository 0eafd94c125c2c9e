//! Drafts, references, printing and payloads.

use std::io::ErrorKind;
use std::net::TcpListener;

use super::*;

#[track_caller]
fn assert_separates(schema: &JsonSchema, valid: Value, invalid: Value) {
    assert_eq!(validate(schema, &valid), Ok(()));
    assert!(validate(schema, &invalid).is_err(), "{invalid} is valid");
}

#[test]
fn key_order_changes_the_text_but_not_the_identity() {
    let texts = ["{ \"type\": \"object\",\r\n \"title\": \"A\" }", r#"{"title":"A","type":"object"}"#];
    let ([first, second], budget) = (texts.map(parse_text), &Budget::default());
    assert_eq!(first.text(budget).unwrap(), r#"{"type":"object","title":"A"}"#);
    assert_eq!(first.normalized(budget).unwrap(), texts[1]);
    assert_eq!(first.identity(budget), second.identity(budget));
    assert_eq!(JsonSchema::sketch(texts[0], budget), JsonSchema::sketch(texts[1], budget));
    assert_ne!(JsonSchema::sketch(texts[0], budget), JsonSchema::sketch("{}", budget));
    assert_eq!(JsonSchema::sketch("{", budget).unwrap(), "");
    assert_eq!((first.record_name(), parse(&json!(true)).record_name()), (Some("A"), None));
}

#[test]
fn each_draft_has_its_own_keywords() {
    let draft_4 = "http://json-schema.org/draft-04/schema#";
    let exclusive =
        json!({"$schema": draft_4, "minimum": 1, "exclusiveMinimum": true, "const": 5, "required": []});
    assert_separates(&parse(&exclusive), json!(2), json!(1));
    let draft_6 =
        json!({"$schema": "http://json-schema.org/draft-06/schema", "const": 5, "if": true, "then": false});
    assert_separates(&parse(&draft_6), json!(5), json!(2));
    let tuple = json!({"$schema": "urn:other", "items": [{"type": "string"}], "additionalItems": false});
    assert_separates(&parse(&tuple), json!(["a"]), json!(["a", 1]));
    let tuple = json!({"$schema": DRAFT_2020, "prefixItems": [{"type": "string"}], "items": false});
    assert_separates(&parse(&tuple), json!(["a"]), json!(["a", 1]));
    assert_separates(&parse(&json!({"dependencies": {"a": ["b"]}})), json!({"b": 1}), json!({"a": 1}));

    let mut siblings = json!({"$ref": "#/$defs/a", "maxLength": 1, "$defs": {"a": {"type": "string"}}});
    assert_separates(&parse(&siblings), json!("ab"), json!(1));
    siblings["$schema"] = json!("https://json-schema.org/draft/2019-09/schema");
    assert_separates(&parse(&siblings), json!("a"), json!("ab"));
    let unevaluated =
        json!({"$schema": DRAFT_2020, "allOf": [{"properties": {"a": {}}}], "unevaluatedProperties": false});
    assert_separates(&parse(&unevaluated), json!({"a": 1}), json!({"b": 1}));
}

#[test]
fn known_formats_are_checked_up_to_draft_7() {
    assert_separates(&parse(&json!({"format": "date"})), json!("2024-02-29"), json!("2023-02-29"));
    for schema in [json!({"format": "money"}), json!({"$schema": DRAFT_2020, "format": "date"})] {
        assert_eq!(validate(&parse(&schema), &json!("x")), Ok(()));
    }
}

#[test]
fn any_identifier_and_unknown_keywords_are_tolerated() {
    for id in
        ["order", "#/properties/a", "http://example.com/a.json#b", "a b\\{é}", "urn:a:b", "", "../..", "//"]
    {
        let schema = json!({
            "$id": id, "connect.index": 1, "javaType": {"type": 5}, "required": ["a", "a"],
            "properties": {"a": {"$id": id, "$ref": "#/definitions/a%20b"}, "$ref": {"$id": "other"}},
            "definitions": {"a b": {"type": "string"}},
        });
        assert_separates(&parse(&schema), json!({"a": ""}), json!({"a": 1}));
    }
    assert!(validate(&parse(&json!(false)), &json!(1)).is_err());
}

#[test]
fn invalid_keyword_fails_a_new_schema_and_is_ignored_in_a_stored_one() {
    for (property, cause) in [
        (json!({"type": "strng"}), "#/properties/a/type is invalid: it is \"strng\""),
        (json!({"required": true}), "#/properties/a/required is invalid"),
        (json!({"minLength": -1}), "#/properties/a/minLength is invalid"),
        (json!({"multipleOf": 0}), "#/properties/a/multipleOf is invalid"),
        (json!({"anyOf": []}), "#/properties/a/anyOf is invalid"),
        (json!({"properties": []}), "#/properties/a/properties is invalid"),
        (json!({"definitions": {"b": {"enum": 1}}}), "#/properties/a/definitions/b/enum is invalid"),
        (json!("string"), "#/properties/a is invalid"),
    ] {
        let schema = json!({"type": "object", "properties": {"a": property}});
        assert_rejected(&schema, cause);
        assert_separates(&parse_with(&schema, &[], Origin::Stored).unwrap(), json!({"a": 1}), json!(1));
    }
    assert_rejected(&json!("string"), "must be an object or a boolean");
    assert_rejected(&json!({"pattern": "("}), "the pattern '(' is not a valid regular expression");
    let error = JsonSchema::parse("{", &[], Origin::Stored, &Budget::default()).unwrap_err();
    assert!(error.0.starts_with("the schema is not JSON"));
}

#[test]
fn reference_resolves_by_name_or_by_uri() {
    let url = "http://example.com/schemas/customer.json";
    for (base, name, own_id, reference) in [
        (None, "customer.json", None, "customer.json"),
        (None, "customer.json", Some(url), "./customer.json#"),
        (None, "customer", Some(url), url),
        (None, url, None, url),
        (Some("http://example.com/schemas/order.json"), url, None, "customer.json"),
        (Some("http://example.com/schemas/a/order.json"), url, None, "../customer.json"),
        (Some("http://example.com/schemas/order.json"), "customer.json", None, url),
        (Some("urn:order"), "customer.json", None, "customer.json#/definitions/same"),
        (Some("order"), "a customer", None, "a customer#anchor"),
    ] {
        let customer = json!({
            "$id": own_id, "properties": {"id": {"$ref": "id.json"}},
            "definitions": {"same": {"$id": "#anchor", "allOf": [{"$ref": "#"}]}},
        });
        let order = json!({"$id": base, "properties": {"customer": {"$ref": reference}}});
        let imports = [("id.json", json!({"type": "integer"})), (name, customer)];
        let schema = parse_with(&order, &imports, Origin::New).unwrap();
        assert_separates(&schema, json!({"customer": {"id": 1}}), json!({"customer": {"id": "1"}}));
    }
}

#[test]
fn root_overrides_a_dynamic_reference_of_an_import() {
    let tree = json!({"$dynamicAnchor": "node", "properties": {"next": {"$dynamicRef": "#node"}}});
    let named =
        json!({"$schema": DRAFT_2020, "$dynamicAnchor": "node", "$ref": "tree", "required": ["name"]});
    let schema = parse_with(&named, &[("tree", tree)], Origin::New).unwrap();
    assert_separates(&schema, json!({"name": 1, "next": {"name": 2}}), json!({"name": 1, "next": {}}));
}

#[test]
fn files_and_urls_are_never_read() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/a.json", listener.local_addr().unwrap());
    let file = std::env::temp_dir().join(format!("ottla-json-schema-{}.json", std::process::id()));
    std::fs::write(&file, "{}").unwrap();
    for target in
        [url.clone(), format!("file://{}", file.display()), file.display().to_string(), "#/a".to_owned()]
    {
        let schema = json!({"properties": {"a": {"$ref": target}}});
        assert_rejected(&schema, &format!("#/properties/a/$ref: the $ref '{target}' names no subschema"));
        let stored = parse_with(&schema, &[], Origin::Stored).unwrap();
        assert!(validate(&stored, &json!({})).unwrap_err().contains(&target));
        assert_eq!(stored.decode(b"{}", &Budget::default()).unwrap(), "{}");
        let typed = parse(&json!({"properties": {"a": {"type": "string"}}}));
        assert_eq!(problems(&stored, &typed, Policy::Strict), ["COMPATIBILITY_UNKNOWN #/properties/a/$ref"]);
    }
    assert_separates(&parse(&json!({"$schema": url, "$id": url, "type": "string"})), json!(""), json!(1));
    std::fs::remove_file(file).unwrap();
    listener.set_nonblocking(true).unwrap();
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn validation_error_names_the_path_and_quotes_little() {
    let line =
        json!({"type": "object", "properties": {"price": {"type": "number"}}, "additionalProperties": false});
    let schema = parse(&json!({"properties": {"lines": {"items": {"oneOf": [{"type": "null"}, line]}}}}));
    let error = |line: Value| validate(&schema, &json!({"lines": [null, line]})).unwrap_err();
    assert_eq!(error(json!({"price": "1"})), r#"at /lines/1/price: "1" is not of type "number""#);
    let long = "é".repeat(10_000);
    for line in [json!({"price": long}), json!({"price": [long]}), json!({&long: 1}), json!(long)] {
        let error = error(line);
        assert!(error.starts_with("at /lines/1") && error.chars().count() < 250, "{error}");
    }
    assert!(validate_text(&schema, "{} {}").unwrap_err().starts_with("the payload is not JSON"));
}

#[test]
fn encode_validates_and_decode_does_not() {
    let (schema, mut out, budget) = (parse(&json!({"required": ["b"]})), vec![0], &Budget::default());
    let error = schema.encode(r#"{"a": 1}"#, &mut out, budget).unwrap_err();
    assert_eq!(error.0, r#"at the root: "b" is a required property"#);
    schema.encode(r#"{"b": 1.50, "a": "\"["}"#, &mut out, budget).unwrap();
    assert_eq!(out, b"\0{\"b\":1.50,\"a\":\"\\\"[\"}");
    assert_eq!(schema.decode(b" [1] ", budget).unwrap(), "[1]");
}

#[test]
fn top_level_fields_are_the_properties_of_the_root() {
    let schema = parse(&json!({"properties": {"b": {"properties": {"c": {}}}, "a": true}}));
    assert_eq!(schema.top_level_fields(), ["a", "b"]);
    assert_eq!(parse(&json!(true)).top_level_fields(), [""; 0]);
}

#[test]
fn meta_schemas_are_built_in() {
    for (draft, pointer) in [
        ("draft-04/schema", "draft-04/schema#/definitions/positiveInteger"),
        ("draft-06/schema", "draft-06/schema#/definitions/nonNegativeInteger"),
        ("draft-07/schema", "draft-07/schema#/definitions/nonNegativeInteger"),
        ("draft/2019-09/schema", "draft/2019-09/meta/validation#/$defs/nonNegativeInteger"),
        ("draft/2020-12/schema", "draft/2020-12/meta/validation#/$defs/nonNegativeInteger"),
    ] {
        let holding = |uri: String| parse(&json!({"properties": {"s": {"$ref": uri}}}));
        let usual = holding(format!("http://json-schema.org/{draft}#"));
        for (scheme, end) in [("http", ""), ("http", "#"), ("https", ""), ("https", "#")] {
            let schema = holding(format!("{scheme}://json-schema.org/{draft}{end}"));
            let nested = |name| json!({"s": {"properties": {"a": {"type": name}}}});
            assert_separates(&schema, nested("string"), nested("strng"));
            assert_eq!(problems(&schema, &usual, Policy::Strict), [""; 0]);
            let count = holding(format!("{scheme}://json-schema.org/{pointer}"));
            assert_separates(&count, json!({"s": 0}), json!({"s": -1}));
            assert_ne!(problems(&count, &usual, Policy::Strict), [""; 0]);
        }
    }
    assert_rejected(&json!({"$ref": "http://json-schema.org/draft-03/schema#"}), "names no subschema");
}

#[test]
fn import_takes_precedence_over_a_meta_schema() {
    let schema =
        parse_with(&json!({"$ref": DRAFT_2020}), &[(DRAFT_2020, json!({"type": "null"}))], Origin::New);
    assert_separates(&schema.unwrap(), json!(null), json!({}));
}

#[test]
fn patterns_have_the_lenient_syntax_of_java_and_javascript() {
    for (pattern, valid, invalid) in [
        (r"^[\w-.]+$", "a-b.c", "a b"),
        (r"^[\d-_]$", "-", "A"),
        (r"^[+-\d]$", "-", ","),
        (r"^\p{XDigit}\h\Q.*\E$", "f .*", "f ab"),
        (r"^\<a\>$", "<a>", "a"),
    ] {
        assert_separates(&parse(&json!({"pattern": pattern})), json!(valid), json!(invalid));
        let names = json!({"patternProperties": {pattern: {}}, "additionalProperties": false});
        assert_separates(&parse(&names), json!({valid: 1}), json!({invalid: 1}));
    }
}

#[test]
fn unusable_pattern_is_named_with_its_place_and_fails_only_the_validation_of_a_stored_schema() {
    for (pattern, cause) in [("(", "is not a valid regular expression"), ("((ab){999}){999}", "is too large")]
    {
        let schema = |name| json!({"type": name, "properties": {"a": {"pattern": pattern}}});
        let message = format!("#/properties/a/pattern: the pattern '{pattern}' {cause}");
        assert_rejected(&schema(json!("object")), &message);
        let [narrow, wide] = [json!("object"), json!(["object", "null"])]
            .map(|it| parse_with(&schema(it), &[], Origin::Stored).unwrap());
        assert!(validate(&narrow, &json!({})).unwrap_err().contains(&message));
        assert_eq!(problems(&wide, &narrow, Policy::Strict), [""; 0]);
    }
    parse(&json!({"definitions": {"unused": {"pattern": "("}}}));
}
