//! Reads JSON that a person has written or pasted.

use serde_json::{Deserializer, Value};

/// Parses the first JSON document of `text`, and returns it with the text after it. Apache Kafka's tools ignore that
/// rest, which is often copied along from a terminal.
pub fn first_document(text: &[u8]) -> serde_json::Result<(Value, &[u8])> {
    let mut documents = Deserializer::from_slice(text).into_iter();
    // Without any document, parsing the whole text produces the error.
    let value = documents.next().unwrap_or_else(|| serde_json::from_slice(text))?;
    Ok((value, &text[documents.byte_offset()..]))
}
