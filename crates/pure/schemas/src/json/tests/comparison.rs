//! The rules of compatibility.

use super::*;
use crate::limits::INCOMPATIBILITIES_MAX;

/// Each line has a writer, a reader and the problems. The reverse is compatible, unless the line ends with `!`.
const RULES: &str = r##"
{"type":"string"} | {"type":"integer"} | TYPE_CHANGED # !
{"type":"number"} | {"type":"integer"} | TYPE_NARROWED #
{"type":["string","null"]} | {"type":"string"} | TYPE_NARROWED #
{} | false | TYPE_NARROWED #
{} | {"maxLength":5} | MAX_LENGTH_ADDED #/maxLength
{"maxLength":6} | {"maxLength":5} | MAX_LENGTH_DECREASED #/maxLength
{"minLength":4} | {"minLength":5} | MIN_LENGTH_INCREASED #/minLength
{} | {"pattern":"^a"} | PATTERN_ADDED #/pattern
{"pattern":"^b"} | {"pattern":"^a"} | PATTERN_CHANGED #/pattern !
{"maximum":9007199254740993} | {"maximum":9007199254740992} | MAXIMUM_DECREASED #/maximum
{"maximum":1.00000000000000000002} | {"maximum":1.00000000000000000001} | MAXIMUM_DECREASED #/maximum
{"const":100000000000000000001} | {"const":100000000000000000002} | ENUM_ARRAY_CHANGED #/const !
{"minimum":1} | {"minimum":1.5} | MINIMUM_INCREASED #/minimum
{"maximum":1} | {"exclusiveMaximum":1} | EXCLUSIVE_MAXIMUM_ADDED #/exclusiveMaximum
{"multipleOf":2} | {"multipleOf":4} | MULTIPLE_OF_EXPANDED #/multipleOf
{"multipleOf":2} | {"multipleOf":3} | MULTIPLE_OF_CHANGED #/multipleOf !
{"enum":["a","b"]} | {"enum":["a"]} | ENUM_ARRAY_NARROWED #/enum
{"const":"a"} | {"const":"b"} | ENUM_ARRAY_CHANGED #/const !
{"type":"string"} | {"type":"string","enum":["a"]} | ENUM_ARRAY_NARROWED #/enum
{} | {"properties":{"a/b":{"type":"string"}}} | PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL #/properties/a~1b
{"properties":{"a":{}},CLOSED} | {CLOSED} | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL #/properties/a
{"properties":{"a":{}}} | {"properties":{"a":{}},"required":["a"]} | REQUIRED_ATTRIBUTE_ADDED #/properties/a
{CLOSED} | {"properties":{"a":{}},"required":["a"]} | REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL #/properties/a !
{} | {CLOSED} | ADDITIONAL_PROPERTIES_REMOVED #/additionalProperties
{} | {OTHERS} | ADDITIONAL_PROPERTIES_NARROWED #/additionalProperties
{OTHERS} | {"properties":{"a":NULL}} | PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL #/properties/a !
{"properties":{"a":{}},OTHERS} | {OTHERS} | PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL #/properties/a
{"patternProperties":{"^a":{}},CLOSED} | {CLOSED} | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL #/patternProperties/^a
{"maxProperties":2} | {"maxProperties":1} | MAX_PROPERTIES_DECREASED #/maxProperties
{} | {"dependencies":{"a":["b"]}} | DEPENDENCY_ARRAY_ADDED #/dependencies/a
{"dependencies":{"a":["b"]}} | {"dependencies":{"a":["b","c"]}} | DEPENDENCY_ARRAY_EXTENDED #/dependencies/a
{} | {"dependencies":{"a":{"required":["b"]}}} | DEPENDENCY_SCHEMA_ADDED #/dependencies/a
{} | {"propertyNames":{"maxLength":1}} | MAX_LENGTH_ADDED #/propertyNames/maxLength
{"items":{"type":"string"}} | {"items":NULL} | TYPE_CHANGED #/items !
{"items":[{}]} | {"items":[{},NULL]} | ITEM_ADDED_TO_OPEN_CONTENT_MODEL #/items/1
{"items":[{}],NO_MORE} | {"items":[],NO_MORE} | ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL #/items/0
{"items":[{}]} | {"items":[{}],"additionalItems":false} | ADDITIONAL_ITEMS_REMOVED #/additionalItems
{} | {"minItems":1,"uniqueItems":true} | MIN_ITEMS_ADDED #/minItems, UNIQUE_ITEMS_ADDED #/uniqueItems
{} | {"contains":NULL} | CONTAINS_CHANGED #/contains
{"oneOf":[NULL,{"type":"string"}]} | {"oneOf":[NULL]} | SUM_TYPE_NARROWED #/oneOf
{"anyOf":[NULL,{"type":"string"}]} | NULL | TYPE_CHANGED #
{"anyOf":[NULL,{"type":"number"}]} | {"anyOf":[{"type":"integer"},NULL]} | TYPE_NARROWED #/anyOf/0
{"anyOf":[{"minimum":1},{"maximum":2}]} | {"oneOf":[{"minimum":1},{"maximum":2}]} | COMBINED_TYPE_CHANGED #/oneOf
{"allOf":[{"minimum":1}]} | {"allOf":[{"minimum":1},{"maximum":2}]} | MAXIMUM_ADDED #/allOf/1/maximum
{"not":{"type":"integer"}} | {"not":{"type":"number"}} | NOT_TYPE_EXTENDED #/not
{"if":{"minimum":5},"then":{"maximum":9}} | {"if":{"minimum":5},"then":{"maximum":8}} | MAXIMUM_DECREASED #/then/maximum
"##;

/// Each line has a writer, and a reader that reads it.
const COMPATIBLE: &str = r##"
{"type":"string","title":"A"} | {"type":"string","format":"email","description":"B","default":""}
{"properties":{"a":{}}} | {"properties":{"a":{"default":1}},"required":["a"]}
{CLOSED} | {"properties":{"a":{"$ref":"#/$defs/a"}},"required":["a"],"$defs":{"a":{"default":1}},CLOSED}
{} | {"properties":{"a":{"title":"anything"}}}
{OTHERS} | {"properties":{"a":{"type":["string","null"]}},OTHERS}
{"patternProperties":{"^a":NULL}} | {"properties":{"ab":NULL},"patternProperties":{"^a":NULL}}
{"properties":{"ab":NULL},CLOSED} | {"patternProperties":{"^a":NULL},CLOSED}
{"oneOf":[{"required":["a"]}]} | {"oneOf":[{"required":["a"]},{"required":["b"]}]}
{"type":["string","null"]} | {"oneOf":[NULL,{"type":"string"}]}
{"type":"integer","exclusiveMinimum":0} | {"minimum":1}
{"enum":["a","ab"]} | {"type":"string","maxLength":2,"pattern":"^a"}
{"enum":[1.0,{"a":1,"b":2}]} | {"enum":[{"b":2,"a":1},1]}
{"type":"boolean"} | {"enum":[true,false]}
{"type":"integer","minimum":1,"maximum":3} | {"enum":[1,2,3]}
{"type":"number"} | {"anyOf":[{"maximum":0.5},{"exclusiveMinimum":0.5}]}
{"multipleOf":0.3} | {"multipleOf":0.1}
{"type":"integer"} | {"multipleOf":0.5}
{"properties":{"a":{}},CLOSED} | {"maxProperties":1,"propertyNames":{"maxLength":1}}
{"required":["a","b"]} | {"minProperties":2,"dependencies":{"a":["b"]}}
{"propertyNames":{"maxLength":1}} | {"properties":{"ab":NULL}}
{"items":NULL,"minItems":1} | {"contains":NULL}
{"items":[{}],NO_MORE} | {"maxItems":1,"uniqueItems":true}
{"allOf":[{"properties":{"a":NULL}},{"required":["a"]}]} | {"properties":{"a":NULL},"required":["a"]}
{"$schema":"http://json-schema.org/draft-04/schema#","minimum":1,"exclusiveMinimum":true} | {"exclusiveMinimum":1}
"##;

fn written(text: &str) -> JsonSchema {
    let text =
        text.replace("CLOSED", r#""additionalProperties":false"#).replace("NULL", r#"{"type":"null"}"#);
    let text = text.replace("NO_MORE", r#""additionalItems":false"#);
    parse_text(&text.replace("OTHERS", r#""additionalProperties":{"type":"string"}"#))
}

fn compare(writer: &str, reader: &str, policy: Policy) -> String {
    problems(&written(reader), &written(writer), policy).join(", ")
}

#[test]
fn each_rule_is_named_with_its_path() {
    for line in RULES.trim().lines() {
        let columns: Vec<_> = line.trim_end_matches(" !").split(" | ").collect();
        assert_eq!(compare(columns[0], columns[1], Policy::Strict), columns[2], "{line}");
        assert_eq!(
            compare(columns[1], columns[0], Policy::Strict).is_empty(),
            !line.ends_with('!'),
            "{line}"
        );
    }
}

#[test]
fn compatible_changes_have_no_problems() {
    for (writer, reader) in COMPATIBLE.trim().lines().map(|it| it.split_once(" | ").unwrap()) {
        assert_eq!(compare(writer, reader, Policy::Strict), "", "{writer} {reader}");
    }
}

#[test]
fn lenient_policy_allows_adding_and_removing_optional_properties() {
    let lenient = |writer, reader| compare(writer, reader, Policy::Lenient);
    assert_eq!(lenient(r#"{"items":{}}"#, r#"{"items":{"properties":{"a":NULL}}}"#), "");
    assert_eq!(lenient(r#"{"properties":{"a":NULL},CLOSED}"#, "{CLOSED}"), "");
    assert_eq!(
        lenient("{}", r#"{"properties":{"a":NULL},"required":["a"]}"#),
        "REQUIRED_ATTRIBUTE_ADDED #/properties/a"
    );
    assert_ne!(lenient(r#"{"properties":{"a":NULL},"required":["a"],CLOSED}"#, "{CLOSED}"), "");
    for writer in [
        r#"{"allOf":[{"properties":{"a":NULL}},{"required":["b"]}]}"#,
        r#"{"anyOf":[{"properties":{"a":NULL}}]}"#,
    ] {
        assert_eq!(
            lenient(writer, r#"{"properties":{"a":{"type":"string"}}}"#),
            "TYPE_CHANGED #/properties/a"
        );
    }
}

#[test]
fn lenient_policy_allows_closing_an_object_and_constraining_an_open_one() {
    let open = r#"{"type":"object","properties":{"a":NULL}}"#;
    let with = |more: &str| {
        format!(r#"{{"$schema":"{DRAFT_2020}","type":"object","properties":{{"a":NULL}},{more}}}"#)
    };
    for (writer, reader) in [
        (open.to_owned(), with("CLOSED")),
        (open.to_owned(), with("OTHERS")),
        (with("OTHERS"), with("CLOSED")),
        (open.to_owned(), with(r#""allOf":[{}],"unevaluatedProperties":false"#)),
        (open.to_owned(), with(r#""allOf":[{}],"unevaluatedProperties":NULL"#)),
    ] {
        assert_eq!(compare(&writer, &reader, Policy::Lenient), "", "{writer} {reader}");
        assert_ne!(compare(&writer, &reader, Policy::Strict), "", "{writer} {reader}");
    }
}

#[test]
fn lenient_policy_still_compares_a_property_with_the_schema_for_undeclared_ones() {
    for (writer, reader) in [
        ("{OTHERS}", r#"{"properties":{"a":NULL},OTHERS}"#),
        (r#"{"patternProperties":{"^a":{"type":"string"}}}"#, r#"{"properties":{"a":NULL}}"#),
        (r#"{"properties":{"a":NULL},CLOSED}"#, "{OTHERS}"),
        ("{OTHERS}", r#"{"additionalProperties":NULL}"#),
    ] {
        assert_ne!(compare(writer, reader, Policy::Lenient), "", "{writer} {reader}");
        assert_eq!(compare(writer, reader, Policy::Lenient), compare(writer, reader, Policy::Strict));
    }
}

#[test]
fn unevaluated_keywords_are_compared_if_it_is_known_what_they_leave() {
    let with = |keywords: &str| format!(r#"{{"$schema":"{DRAFT_2020}",{keywords}}}"#);
    let object =
        |members| with(&format!(r#""allOf":[{{"properties":{{{members}}}}}],"unevaluatedProperties":false"#));
    let (one, two) = (object(r#""a":{}"#), object(r#""a":{},"b":NULL"#));
    assert_eq!(compare(&one, &two, Policy::Strict), "");
    assert_eq!(
        compare(&two, &one, Policy::Strict),
        "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL #/properties/b"
    );
    let choice = with(r#""anyOf":[{"properties":{"a":{}}},{}],"unevaluatedProperties":false"#);
    assert_eq!(compare(&choice, &two, Policy::Strict), "");
    assert_eq!(compare(&two, &choice, Policy::Strict), "COMPATIBILITY_UNKNOWN #/unevaluatedProperties");
    let tuple = |items| with(&format!(r#""prefixItems":[{items}],"unevaluatedItems":NULL"#));
    assert_eq!(compare(&tuple("{}"), &tuple("{},NULL"), Policy::Strict), "");
    assert_ne!(compare(&tuple("{},{}"), &tuple("{}"), Policy::Strict), "");
}

#[test]
fn recursive_schemas_are_compared() {
    let tree = |title: &str, name: &str| {
        let children = json!({"items": {"oneOf": [{"$ref": "#"}, {"not": {"$ref": "#"}, "type": "null"}]}});
        parse(
            &json!({"title": title, "type": "object", "properties": {"children": children, "value": {"type": name}}}),
        )
    };
    assert_eq!(problems(&tree("A", "integer"), &tree("B", "integer"), Policy::Strict), [""; 0]);
    let list = |name| parse(&json!({"properties": {"next": {"$ref": "#"}, "value": {"type": name}}}));
    assert_eq!(problems(&list("number"), &list("integer"), Policy::Strict), [""; 0]);
    assert_eq!(
        problems(&list("integer"), &list("number"), Policy::Strict),
        ["TYPE_NARROWED #/properties/value"]
    );
}

#[test]
fn result_that_assumed_a_failing_pair_is_forgotten() {
    // While `a` is compared, `b` seems compatible. The choice then succeeds without `a`, and `b` is needed again.
    let schema = |name: &str| {
        json!({
            "properties": {"x": {"anyOf": [{"$ref": "#/$defs/a"}, {"type": "object"}]}, "y": {"$ref": "#/$defs/b"}},
            "$defs": {
                "a": {"type": "object", "properties": {"b": {"$ref": "#/$defs/b"}, "value": {"type": name}}},
                "b": {"properties": {"a": {"$ref": "#/$defs/a"}}},
            },
        })
    };
    let reader = parse(&schema("integer"));
    let mut writer = schema("number");
    writer["properties"]["x"] = json!({"$ref": "#/$defs/a"});
    let expected = ["TYPE_NARROWED #/properties/y/properties/a/properties/value"];
    assert_eq!(problems(&reader, &parse(&writer), Policy::Strict), expected);
}

#[test]
fn change_in_an_import_is_found() {
    let order = |name: &str| {
        let imports = [("price.json", json!({"type": name}))];
        parse_with(&json!({"properties": {"price": {"$ref": "price.json"}}}), &imports, Origin::New).unwrap()
    };
    let found = order("integer").check_reads(&order("number"), Policy::Strict, &Budget::default()).unwrap();
    let expected = "TYPE_NARROWED at #/properties/price: the reader accepts integer, but the writer number";
    assert_eq!(found[0].to_string(), expected);
}

#[test]
fn undecided_comparison_is_incompatible_and_says_so() {
    let [reader, writer] = ["^(?=a)", "^(?=ab)"].map(|it| parse(&json!({"pattern": it})));
    let found = reader.check_reads(&writer, Policy::Strict, &Budget::default()).unwrap();
    assert!(found[0].description.ends_with("unknown counts as incompatible"), "{found:?}");
}

#[test]
fn number_of_problems_is_limited() {
    let properties: Value = (0..100).map(|n| (n.to_string(), json!({"type": "null"}))).collect();
    let found = problems(&parse(&json!({"properties": properties})), &parse(&json!({})), Policy::Strict);
    assert_eq!(found.len(), INCOMPATIBILITIES_MAX);
}
