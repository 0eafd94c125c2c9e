//! Decodes arbitrary bytes as a request frame of any API and version.
//!
//! Decoding must not panic or allocate much more than the frame. A request that decodes must encode, and those bytes
//! must decode and encode to themselves. They may differ from the input, which can have unknown tagged fields.

use bytes::Bytes;
use ottla_protocol::{AnyMessage, Decoder, Encoder, RequestHeader};

pub fn check(frame: &[u8]) {
    let mut decoder = Decoder::new(Bytes::copy_from_slice(frame));
    let Ok((key, header)) = RequestHeader::decode_frame(&mut decoder) else { return };
    let (schema, version) = (key.request_schema(), header.request_api_version);
    if !key.versions().contains(version) {
        return;
    }
    let Ok(request) = schema.decode(&mut decoder, version) else { return };

    let encoded = encode(&request, version);
    let mut decoder = Decoder::new(encoded.clone());
    let decoded = schema.decode(&mut decoder, version).expect("an encoded request decodes");
    decoder.finish().expect("an encoded request has no trailing bytes");
    assert_eq!(encode(&decoded, version), encoded, "{request:?} changes in a round trip");
}

fn encode(request: &AnyMessage, version: i16) -> Bytes {
    let mut encoder = Encoder::new();
    request.encode(&mut encoder, version).expect("a decoded request encodes");
    encoder.finish_bytes().expect("a decoded request holds no file ranges")
}
