//! Decodes arbitrary bytes as a request frame of any API and version.
//!
//! Decoding must not panic or allocate much more than the frame. A request that decodes must encode, and those bytes
//! must decode and encode to themselves. They may differ from the input, which can have unknown tagged fields.

use bytes::Bytes;
use ottla_protocol::{Decoder, RequestHeader};

use crate::round_trip::assert_round_trip;

pub fn check(frame: &[u8]) {
    let mut decoder = Decoder::new(Bytes::copy_from_slice(frame));
    let Ok((key, header)) = RequestHeader::decode_any_frame(&mut decoder) else { return };
    let (schema, version) = (key.request_schema(), header.request_api_version);
    if !schema.versions.contains(version) {
        return;
    }
    let Ok(request) = schema.decode(&mut decoder, version) else { return };
    assert_round_trip(schema, &request, version);
}
