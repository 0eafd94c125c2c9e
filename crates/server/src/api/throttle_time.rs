//! Reads and raises `ThrottleTimeMs` in a response that is already encoded.
//!
//! A handler's response is encoded before the connection knows how much time the request took, and a forwarded one
//! arrives encoded. Only throttled responses are rewritten.

use bytes::{Bytes, BytesMut};
use ottla_protocol::api::api_versions::ApiVersionsResponse;
use ottla_protocol::api::create_delegation_token::CreateDelegationTokenResponse;
use ottla_protocol::api::describe_delegation_token::DescribeDelegationTokenResponse;
use ottla_protocol::api::expire_delegation_token::ExpireDelegationTokenResponse;
use ottla_protocol::api::offset_delete::OffsetDeleteResponse;
use ottla_protocol::api::produce::ProduceResponse;
use ottla_protocol::api::renew_delegation_token::RenewDelegationTokenResponse;
use ottla_protocol::{ApiKey, Message, RequestKey, Segment};

pub const FIELD: &str = "ThrottleTimeMs";
/// The frame length and the correlation id.
const PREFIX_BYTES: usize = 8;

/// Returns the position of the field among those of a response, if this version has it.
pub fn field_index(key: RequestKey, version: i16) -> Option<usize> {
    let mut fields =
        key.response_schema().body.fields.iter().filter(|field| field.versions.contains(version));
    fields.position(|field| field.name == FIELD)
}

/// Returns the offset of the body in a frame. Nodes send no tagged fields in response headers.
pub fn body_offset(key: RequestKey, version: i16) -> usize {
    PREFIX_BYTES + usize::from(key.response_header_version(version) > 0)
}

/// Returns the throttle time of a response that starts with it, and 0 for any other.
pub fn read_leading(segments: &[Segment], key: RequestKey, version: i16) -> i32 {
    if field_index(key, version) != Some(0) {
        return 0;
    }
    let mut bytes = in_memory(segments).flatten().skip(body_offset(key, version));
    i32::from_be_bytes([(); 4].map(|()| bytes.next().copied().unwrap_or(0)))
}

/// Sets the throttle time of a response, if this version has one.
pub fn write(segments: &mut Vec<Segment>, key: RequestKey, version: i16, ms: i32) {
    let start = body_offset(key, version);
    match field_index(key, version) {
        None => {}
        Some(0) => overwrite(segments, start, &ms.to_be_bytes()),
        Some(_) => {
            let frame = Bytes::from(in_memory(segments).collect::<Vec<_>>().concat());
            if frame.len() > start
                && let Some(body) = encode_again(key, version, frame.slice(start..), ms)
            {
                overwrite(segments, start, &body);
            }
        }
    }
}

pub fn in_memory(segments: &[Segment]) -> impl Iterator<Item = &[u8]> {
    segments.iter().map_while(|segment| match segment {
        Segment::Bytes(bytes) => Some(&bytes[..]),
        Segment::External { .. } => None,
    })
}

/// Replaces the bytes from `offset` on. Only the replaced bytes are copied.
fn overwrite(segments: &mut Vec<Segment>, offset: usize, new: &[u8]) {
    let mut head = BytesMut::new();
    let end = offset + new.len();
    while head.len() < end {
        let Some(Segment::Bytes(first)) = segments.first_mut() else { break };
        head.extend_from_slice(&first.split_to(first.len().min(end - head.len())));
        if first.is_empty() {
            segments.remove(0);
        }
    }
    if let Some(old) = head.get_mut(offset..end) {
        old.copy_from_slice(new);
    }
    if !head.is_empty() {
        segments.insert(0, Segment::Bytes(head.freeze()));
    }
}

/// Returns a body with another throttle time, for the responses in which other fields precede it.
fn encode_again(key: RequestKey, version: i16, body: Bytes, ms: i32) -> Option<Bytes> {
    macro_rules! by_key {
        ($($key:ident: $response:ident),+) => {
            match key.kafka()? {
                $(ApiKey::$key => {
                    let response = $response::decode_all(body, version).ok()?;
                    $response { throttle_time_ms: ms, ..response }.encode_to_bytes(version).ok()
                })+
                _ => None,
            }
        };
    }
    by_key!(
        Produce: ProduceResponse,
        ApiVersions: ApiVersionsResponse,
        OffsetDelete: OffsetDeleteResponse,
        CreateDelegationToken: CreateDelegationTokenResponse,
        RenewDelegationToken: RenewDelegationTokenResponse,
        ExpireDelegationToken: ExpireDelegationTokenResponse,
        DescribeDelegationToken: DescribeDelegationTokenResponse
    )
}
