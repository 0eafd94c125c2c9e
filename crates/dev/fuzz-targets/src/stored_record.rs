//! Decodes arbitrary bytes as any record of the metadata log or of an internal topic. The first two bytes select the
//! schema and the version.
//!
//! Whatever decodes must survive a round trip. The `metadata` and `coordinator` targets replay such records.

use bytes::Bytes;
use ottla_protocol::{Decoder, records};

use crate::round_trip::assert_round_trip;

pub fn check(input: &[u8]) {
    let [choice, version, body @ ..] = input else { return };
    let Some(schema) = records::schemas().nth((*choice).into()) else { return };
    let version = i16::from(*version);
    if schema.versions.contains(version)
        && let Ok(record) = schema.decode(&mut Decoder::new(Bytes::copy_from_slice(body)), version)
    {
        assert_round_trip(schema, &record, version);
    }
}
