//! The JSON that the proxy stores.

use ottla_registry::internals::compact;

#[test]
fn compact_json_keeps_numbers_and_order_and_normalizes_escapes() {
    let json = r#"{ "z \\" : [ 1.10 , 1E+400, -0 ],
        "a": "\u00e9\/ \" \u000a", "": "\ud800" }"#;
    let compact = compact(serde_json::from_str(json).unwrap());
    assert_eq!(str::from_utf8(&compact), Ok(r#"{"z \\":[1.10,1E+400,-0],"a":"é/ \" \n","":"\ud800"}"#));
}
