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

const FIELD: &str = "ThrottleTimeMs";
/// The frame length and the correlation id.
const PREFIX_BYTES: usize = 8;

/// Returns the position of the field among those of a response, if this version has it.
fn field_index(key: RequestKey, version: i16) -> Option<usize> {
    let mut fields =
        key.response_schema().body.fields.iter().filter(|field| field.versions.contains(version));
    fields.position(|field| field.name == FIELD)
}

/// Returns the offset of the body in a frame. Nodes send no tagged fields in response headers.
fn body_offset(key: RequestKey, version: i16) -> usize {
    PREFIX_BYTES + usize::from(key.response_header_version(version) > 0)
}

/// Returns the throttle time of a response that starts with it, and 0 for any other.
pub(super) fn read_leading(segments: &[Segment], key: RequestKey, version: i16) -> i32 {
    if field_index(key, version) != Some(0) {
        return 0;
    }
    let mut bytes = in_memory(segments).flatten().skip(body_offset(key, version));
    i32::from_be_bytes([(); 4].map(|()| bytes.next().copied().unwrap_or(0)))
}

/// Sets the throttle time of a response, if this version has one.
pub(super) fn write(segments: &mut Vec<Segment>, key: RequestKey, version: i16, ms: i32) {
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

fn in_memory(segments: &[Segment]) -> impl Iterator<Item = &[u8]> {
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

#[cfg(test)]
mod tests {
    use ottla_protocol::api::fetch::FetchResponse;
    use ottla_protocol::{Decoder, Tree};

    use super::*;

    #[test]
    fn throttle_time_is_set_in_every_version_however_the_frame_is_split() {
        fn check<M: Message>(key: ApiKey) {
            let key = RequestKey::from(key);
            for version in M::VERSIONS.iter().filter(|version| field_index(key, *version).is_some()) {
                let start = body_offset(key, version);
                let frame = [&vec![7; start][..], &M::default().encode_to_bytes(version).unwrap()].concat();
                let mut segments =
                    frame.chunks(3).map(|chunk| Segment::Bytes(Bytes::copy_from_slice(chunk))).collect();
                write(&mut segments, key, version, 70_000);
                let written = Bytes::from(in_memory(&segments).collect::<Vec<_>>().concat());
                assert_eq!((written.len(), &written[..start]), (frame.len(), &frame[..start]));
                let response = M::decode(&mut Decoder::new(written.slice(start..)), version).unwrap();
                assert_eq!(
                    response.tree(version).field(FIELD),
                    Some(&Tree::Int(70_000)),
                    "{key:?} {version}"
                );
                let expected = if key == ApiKey::Fetch { 70_000 } else { 0 };
                assert_eq!(read_leading(&segments, key, version), expected);
            }
        }
        check::<FetchResponse>(ApiKey::Fetch);
        check::<ProduceResponse>(ApiKey::Produce);
        check::<ApiVersionsResponse>(ApiKey::ApiVersions);
        check::<OffsetDeleteResponse>(ApiKey::OffsetDelete);
        check::<DescribeDelegationTokenResponse>(ApiKey::DescribeDelegationToken);
    }

    #[test]
    fn every_response_has_the_field_first_or_can_be_encoded_again() {
        use ApiKey::*;
        let is_later = |key: &ApiKey| {
            key.stable_versions().iter().any(|version| field_index((*key).into(), version) > Some(0))
        };
        let later: Vec<ApiKey> = ApiKey::ALL.iter().copied().filter(is_later).collect();
        assert_eq!(
            later,
            [
                Produce,
                ApiVersions,
                CreateDelegationToken,
                RenewDelegationToken,
                ExpireDelegationToken,
                DescribeDelegationToken,
                OffsetDelete
            ]
        );
    }
}
