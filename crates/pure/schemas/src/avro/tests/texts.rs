//! Parsing and printing.

use super::*;
use crate::format::Import;

const ORDER: &str = r#"{
    "namespace": "shop", "name": "Order", "type": "record", "z": {"b": 1, "a": 2}, "aliases": ["shop.Sale", "old.Buy"],
    "doc": "An order", "a": true, // A comment with a " and a [.
    "fields": [
        {"type": {"type": "string"}, "name": "id", "order": "ASCENDING", "aliases": []},
        {"name": "price", "default": "1", "type": "double", "doc": "/* net */", "order": "Ignore"},
        /* Another
           one. */
        {"name": "state", "type": {"type": "enum", "name": "shop.State", "symbols": ["NEW"], "default": "NEW"}},
        {"name": "day", "type": {"logicalType": "date", "type": "int", "doc": "dropped"}},
        {"name": "next", "type": ["null", "shop.Order"], "default": null, "aliases": ["y", "x"]}
    ]
}"#;

fn identity(text: &str) -> String {
    printed(&try_parse(text, Origin::Stored).unwrap(), AvroSchema::identity)
}

#[test]
fn text_is_printed_as_java_prints_it() {
    let schema = try_parse(ORDER, Origin::New).unwrap();
    let expected = concat!(
        r#"{"type":"record","name":"Order","namespace":"shop","doc":"An order","fields":["#,
        r#"{"name":"id","type":"string"},"#,
        r#"{"name":"price","type":"double","doc":"/* net */","default":1.0,"order":"ignore"},"#,
        r#"{"name":"state","type":{"type":"enum","name":"State","symbols":["NEW"],"default":"NEW"}},"#,
        r#"{"name":"day","type":{"type":"int","logicalType":"date"}},"#,
        r#"{"name":"next","type":["null","Order"],"default":null,"aliases":["y","x"]}],"#,
        r#""z":{"b":1,"a":2},"a":true,"aliases":["Sale","old.Buy"]}"#
    );
    assert_eq!(printed(&schema, AvroSchema::text), expected);
    let sorted = expected.replace(r#""z":{"b":1,"a":2},"a":true"#, r#""a":true,"z":{"a":2,"b":1}"#);
    assert_eq!(printed(&schema, AvroSchema::normalized), sorted.replace(r#"["y","x"]"#, r#"["x","y"]"#));
    assert_eq!(schema.record_name(), Some("shop.Order"));
}

#[test]
fn identity_and_sketch_do_not_depend_on_the_printer() {
    let schema = try_parse(ORDER, Origin::New).unwrap();
    let mut sorted: Value = serde_json::from_str(&printed(&schema, AvroSchema::text)).unwrap();
    sorted.sort_all_objects();
    for text in [
        printed(&schema, AvroSchema::text),
        printed(&schema, AvroSchema::normalized),
        format!("{sorted:#}"),
        printed(&schema, AvroSchema::text).replace("1.0", "1"),
    ] {
        assert_eq!(identity(&text), printed(&schema, AvroSchema::identity), "{text}");
        assert_eq!(sketch(&text), sketch(ORDER), "{text}");
    }
    assert_eq!(identity(r#"{"type": "string"}"#), r#""string""#);
    assert_eq!(sketch(r#"{"type": "string"}"#), sketch(r#""string""#));
    for (from, to) in [("\"id\"", "\"key\""), ("\"double\"", "\"float\""), ("\"shop\"", "\"mall\"")] {
        assert_ne!(sketch(&ORDER.replace(from, to)), sketch(ORDER));
    }
}

#[test]
fn identity_keeps_what_the_parsing_canonical_form_drops() {
    let changes =
        [("\"1\"", "2"), ("date", "time-millis"), ("An order", "A sale"), ("true", "false"), ("Buy", "Bid")];
    for (from, to) in changes {
        assert_ne!(identity(&ORDER.replace(from, to)), identity(ORDER), "{from}");
    }
}

#[test]
fn invalid_schema_is_rejected_with_its_place() {
    let of = |it: Value| record("a.R", &[field("f", it)]);
    for (schema, message) in [
        (of(json!("Missing")), "field 'f' of a.R: the type 'a.Missing' is not defined"),
        (of(json!(["int", "int"])), "field 'f' of a.R: a union contains int twice"),
        (of(json!([array("int"), array("long")])), "a union contains array twice"),
        (of(json!([["int"]])), "must not directly contain another union"),
        (of(json!({"type": "map"})), "field 'f' of a.R: a map needs \"values\""),
        (of(symbols("E", &["A", "A"])), "type a.E: the symbol 'A' is defined twice"),
        (of(with(fixed("F", 1), "size", -1)), "type a.F: \"size\" must be"),
        (of(fixed("R", 1)), "the type a.R has two different definitions"),
        (record("R", &[field("f", "int"), field("f", "int")]), "type R: the field 'f' is defined twice"),
        (record("int", &[]), "the name of a primitive type"),
        (record(&"n".repeat(1025), &[]), "exceeds 1024 bytes"),
        (json!(7), "7 is not a type"),
    ] {
        for origin in [Origin::New, Origin::Stored] {
            let error = try_parse(&schema.to_string(), origin).unwrap_err();
            assert!(error.contains(message), "{error}");
        }
    }
    let error = try_parse("/* é\n */ {\"type\" \"int\"}", Origin::New).unwrap_err();
    assert!(error.ends_with("at line 2 column 13"), "{error}");
}

#[test]
fn invalid_names_and_defaults_are_rejected_only_in_new_schemas() {
    for (schema, message) in [
        (
            record("R", &[optional("f", "string", Value::Null)]),
            "field 'f' of R: the default null is not a valid string",
        ),
        (record("R", &[optional("f", "int", 1u64 << 31)]), "is not a valid int"),
        (record("R", &[optional("f", "double", "many")]), "is not a valid double"),
        (record("R", &[optional("f", json!(["null", "int"]), "null")]), "is not a valid union"),
        (record("R", &[optional("f", record("S", &[field("g", "int")]), json!({}))]), "not a valid record S"),
        (with(symbols("E", &["A"]), "default", "B"), "type E: the default 'B' is not one of its symbols"),
        (record("R", &[field("first-name", "int")]), "'first-name' is not a valid field name"),
        (record("1R", &[]), "'1R' is not a valid name"),
        (record("my-shop.R", &[]), "'my-shop' is not a valid part of a namespace"),
        (symbols("E", &["a b"]), "'a b' is not a valid symbol"),
        (record("R", &[field("f", json!({"type": array("int")}))]), "\"type\" must be the name of a type"),
    ] {
        let text = schema.to_string();
        let error = try_parse(&text, Origin::New).unwrap_err();
        assert!(error.contains(message), "{error}");
        let stored = try_parse(&text, Origin::Stored).unwrap();
        assert_eq!(identity(&printed(&stored, AvroSchema::text)), printed(&stored, AvroSchema::identity));
        assert_eq!(sketch(&printed(&stored, AvroSchema::text)), sketch(&text));
        assert!(
            AvroSchema::parse(
                "\"int\"",
                &[Import { name: "R", text: &text }],
                Origin::New,
                &Budget::default()
            )
            .is_ok()
        );
    }
}

#[test]
fn imported_types_are_printed_as_names_unless_resolved() {
    let money = record("a.Money", &[field("cents", "long")]);
    let (money_text, item) = (money.to_string(), record("b.Item", &[field("price", "a.Money")]).to_string());
    let imports = [Import { name: "a.Money", text: &money_text }, Import { name: "b.Item", text: &item }];
    let parse = |json: Value| {
        AvroSchema::parse(&json.to_string(), &imports, Origin::New, &Budget::default()).unwrap()
    };

    let union = parse(json!(["b.Item", "a.Money"]));
    assert_eq!(printed(&union, AvroSchema::text), r#"["b.Item","a.Money"]"#);
    let inlined = json!([record("b.Item", &[field("price", money.clone())]), "a.Money"]);
    assert_eq!(identity(&printed(&union, AvroSchema::resolved)), identity(&inlined.to_string()));

    let name = parse(json!("b.Item"));
    assert_eq!(
        (printed(&name, AvroSchema::text).as_str(), name.record_name()),
        ("\"b.Item\"", Some("b.Item"))
    );
    assert_eq!(decode(&name, &[6]), Ok(json!({"price": {"cents": 3}})));

    let (repeated, named) =
        (record("a.R", &[field("f", money.clone())]), record("a.R", &[field("f", "Money")]));
    assert_eq!(sketch(&repeated.to_string()), sketch(&named.to_string()));
    assert_eq!(printed(&parse(repeated), AvroSchema::identity), printed(&parse(named), AvroSchema::identity));
    assert_eq!(printed(&parse(money), AvroSchema::identity), identity(&money_text));

    let broken =
        AvroSchema::parse("\"int\"", &[Import { name: "x.Y", text: "{" }], Origin::New, &Budget::default());
    assert!(broken.unwrap_err().0.starts_with("in the reference x.Y: invalid JSON"));
}

#[test]
fn type_that_is_used_before_its_definition_is_printed_at_its_first_use() {
    let forward = record("R", &[field("a", "F"), field("b", fixed("F", 1))]);
    let backward = record("R", &[field("a", fixed("F", 1)), field("b", "F")]);
    assert_eq!(printed(&parse(&forward), AvroSchema::text), backward.to_string());
    assert_eq!(sketch(&forward.to_string()), sketch(&backward.to_string()));
}

#[test]
fn text_parses_to_the_same_identity_when_definitions_cannot_move() {
    let deep = chain(5000, "int", |next| vec![field("next", next)]);
    let inner = record("n.B", &[field("f", "A")]);
    let shadowed = record(
        "R",
        &[field("x", "A"), field("y", record("A", &[field("b", array("n.B"))])), field("z", inner)],
    );
    for json in [deep, shadowed] {
        let schema = parse(&json);
        assert!(identity(&printed(&schema, AvroSchema::text)) == printed(&schema, AvroSchema::identity));
        assert!(
            identity(&printed(&schema, AvroSchema::normalized)) == printed(&schema, AvroSchema::identity)
        );
    }
}

#[test]
fn nesting_is_limited() {
    let nested = |depth| r#"{"type":"array","items":"#.repeat(depth) + "\"int\"" + &"}".repeat(depth);
    assert_eq!(printed(&try_parse(&nested(100), Origin::New).unwrap(), AvroSchema::text), nested(100));
    for depth in [101, 40_000] {
        assert!(try_parse(&nested(depth), Origin::Stored).unwrap_err().contains("nested more than 100 deep"));
        sketch(&nested(depth));
    }
}

#[test]
fn default_that_needs_an_exponential_search_is_rejected() {
    let fields = |last: &str| [field("next", json!(["null", "A", "B"])), field(last, "int")];
    let default = (0..80).fold(Value::Null, |next, _| json!({"next": next}));
    let both = json!([record("A", &fields("a")), record("B", &fields("b"))]);
    let error =
        try_parse(&record("R", &[optional("f", both, default)]).to_string(), Origin::New).unwrap_err();
    assert!(error.ends_with("is too complex to check"), "{error}");
}

#[test]
fn name_as_the_type_of_an_object_is_a_use_of_that_type() {
    let uses = |name: Value| {
        let map = json!({"type": "map", "values": name});
        let fields = [
            field("a", fixed("B", 1)),
            field("b", name.clone()),
            field("c", json!([array(name.clone()), map, name])),
        ];
        parse(&record("n.R", &fields))
    };
    let plain = printed(&uses(json!("B")), AvroSchema::text);
    assert_eq!(printed(&uses(json!({"type": "B", "x": 1})), AvroSchema::text), plain);
    let import = Import { name: "n.R", text: &plain };
    assert!(AvroSchema::parse(r#"{"type":"n.R"}"#, &[import], Origin::New, &Budget::default()).is_ok());
    assert!(
        try_parse(r#"{"type":"Missing"}"#, Origin::New).unwrap_err().contains("'Missing' is not defined")
    );
}

#[test]
fn long_numbers_keep_their_digits() {
    let text = |number: &str| format!(r#"{{"type":"int","max":{number}}}"#);
    for number in ["100000000000000000001", "12345678901234567.89"] {
        let schema = try_parse(&text(number).replace(':', ": "), Origin::New).unwrap();
        assert_eq!(printed(&schema, AvroSchema::text), text(number));
    }
    assert_ne!(identity(&text("100000000000000000001")), identity(&text("100000000000000000002")));
    assert_eq!(identity(&text("3.14159265358979323846")), identity(&text("3.141592653589793")));
}
