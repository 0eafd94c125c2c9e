//! Decodes arbitrary bytes as a response frame, and as the subscription and the assignment that a consumer receives
//! from the other members of its group. The first two bytes are the API key and the version.
//!
//! Whatever decodes must survive a round trip.

use bytes::Bytes;
use ottla_protocol::records::embedded::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use ottla_protocol::{ApiKey, Decoder, Message, decode_any_response};

use crate::round_trip::assert_round_trip;

pub fn check(input: &[u8]) {
    let [key, version, frame @ ..] = input else { return };
    let (version, frame) = (i16::from(*version), Bytes::copy_from_slice(frame));
    for schema in [ConsumerProtocolSubscription::SCHEMA, ConsumerProtocolAssignment::SCHEMA] {
        if let Ok(message) = schema.decode(&mut Decoder::new(frame.clone()), version) {
            assert_round_trip(schema, &message, version);
        }
    }
    if let Some(key) = ApiKey::from_i16((*key).into()).filter(|key| key.versions().contains(version))
        && let Ok((_, response)) = decode_any_response(key, frame, version)
    {
        assert_round_trip(key.response_schema(), &response, version);
    }
}
