use bytes::Bytes;
use ottla_protocol::api::api_versions::ApiVersionsResponse;
use ottla_protocol::api::describe_delegation_token::DescribeDelegationTokenResponse;
use ottla_protocol::api::fetch::FetchResponse;
use ottla_protocol::api::offset_delete::OffsetDeleteResponse;
use ottla_protocol::api::produce::ProduceResponse;
use ottla_protocol::{ApiKey, Decoder, Message, RequestKey, Segment, Tree};
use ottla_server::internals::{FIELD, body_offset, field_index, in_memory, read_leading, write};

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
            assert_eq!(response.tree(version).field(FIELD), Some(&Tree::Int(70_000)), "{key:?} {version}");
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
