//! The round trip of a request, a response or a stored record.

use bytes::Bytes;
use ottla_protocol::MessageSchema;
use ottla_protocol::{AnyMessage, Decoder, Encoder};

/// Asserts that a decoded message encodes, and that those bytes decode and encode to themselves.
pub fn assert_round_trip(schema: &MessageSchema, message: &AnyMessage, version: i16) {
    let encoded = encode(message, version);
    let mut decoder = Decoder::new(encoded.clone());
    let decoded = schema.decode(&mut decoder, version).expect("an encoded message decodes");
    decoder.finish().expect("an encoded message has no trailing bytes");
    assert_eq!(encode(&decoded, version), encoded, "{message:?} changes in a round trip");
}

fn encode(message: &AnyMessage, version: i16) -> Bytes {
    let mut encoder = Encoder::new();
    message.encode(&mut encoder, version).expect("a decoded message encodes");
    encoder.finish_bytes().expect("a decoded message holds no file ranges")
}
