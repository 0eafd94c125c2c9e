//! Splits arbitrary text into the tokens with which the console shows a record's JSON.
//!
//! The tokens must differ from the text only in white space, and those of valid JSON must spell the same value.

// Depending on the console would add the client and a web framework to every fuzzing build.
#[path = "../../../console/src/ui/json.rs"]
mod json;

use serde_json::Value;

pub fn check(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let shown: String = json::tokens(&text).into_iter().map(|(_, text)| text).collect();
    let visible = |text: &str| text.split_whitespace().collect::<String>();
    assert_eq!(visible(&shown), visible(&text));
    if let Ok(value) = serde_json::from_str::<Value>(&text) {
        assert_eq!(serde_json::from_str::<Value>(&shown).ok(), Some(value));
    }
}
