//! The limits that a server sets on decoding and encoding, and the response with which it reports them.

use bytes::Bytes;
use ottla_model::ErrorCode;
use ottla_protocol::api::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use ottla_protocol::api::update_features::UpdateFeaturesRequest;
use ottla_protocol::error_response::top_level_error;
use ottla_protocol::{ApiKey, DecodeErrorKind, Decoder, EncodeErrorKind, Encoder, Message, decode_response};

fn request(topics: &[(usize, usize)]) -> ElectLeadersRequest {
    let topic = |&(name_len, partitions): &(usize, usize)| TopicPartitions {
        topic: "t".repeat(name_len).into(),
        partitions: vec![0; partitions],
    };
    ElectLeadersRequest { topic_partitions: Some(topics.iter().map(topic).collect()), ..Default::default() }
}

/// Returns the entries that were counted, and the error if decoding failed.
fn decode(body: Bytes, entries_max: usize) -> (usize, Option<DecodeErrorKind>) {
    let mut d = Decoder::new(body);
    d.limit_entries(entries_max);
    let error = ElectLeadersRequest::decode(&mut d, 2).err().map(|error| error.kind());
    (d.entries(), error)
}

#[test]
fn limit_applies_to_the_sum_of_nested_arrays() {
    let body = request(&[(249, 4), (1, 4)]).encode_to_bytes(2).unwrap();
    assert_eq!(decode(body.clone(), 10), (10, None));
    assert_eq!(decode(body, 9), (10, Some(DecodeErrorKind::TooManyElements)));
}

#[test]
fn long_name_counts_for_each_of_its_own_partitions() {
    let body = request(&[(512, 10), (1, 10)]).encode_to_bytes(2).unwrap();
    assert_eq!(decode(body, 100), (2 + 2 + 10 * 3 + 10, None));
}

#[test]
fn invalid_utf8_counts_with_the_length_of_its_replacement() {
    let body = request(&[(512, 0)]).encode_to_bytes(2).unwrap();
    let invalid = body.iter().map(|byte| if *byte == b't' { 0xff } else { *byte });
    assert_eq!(decode(invalid.collect(), 100), (1 + 6, None));
}

#[test]
fn unknown_tagged_fields_count() {
    let body = request(&[]).encode_to_bytes(2).unwrap();
    let tagged = Bytes::from([&body[..body.len() - 1], &[3, 7, 0, 8, 0, 9, 0]].concat());
    assert_eq!(decode(tagged.clone(), 3), (3, None));
    assert_eq!(decode(tagged, 2), (3, Some(DecodeErrorKind::TooManyElements)));
}

#[test]
fn rejected_array_is_not_allocated_and_can_be_decoded_after_a_rewind() {
    let large = request(&[(1, 100_000)]);
    let mut d = Decoder::new(large.encode_to_bytes(2).unwrap());
    d.limit_entries(100);
    let allocated = allocation_counter::measure(|| assert!(ElectLeadersRequest::decode(&mut d, 2).is_err()));
    assert!(allocated.bytes_total < 1024, "{allocated:?}");
    d.rewind(0);
    assert_eq!(ElectLeadersRequest::decode(&mut d, 2).unwrap(), large);
}

#[test]
fn encoding_stops_after_the_element_that_exceeds_the_buffer_limit() {
    let mut e = Encoder::new();
    e.limit_buffer(1000);
    assert_eq!(request(&[(100, 0); 1000]).encode(&mut e, 2).unwrap_err().kind(), EncodeErrorKind::TooLong);
    assert!(e.len() < 1200, "{}", e.len());
}

#[test]
fn top_level_error_exists_only_in_responses_with_a_top_level_error_code() {
    let error = |key, version| top_level_error(key, version, 7, ErrorCode::InvalidRequest, "too large");
    let (correlation_id, response) =
        decode_response::<UpdateFeaturesRequest>(error(ApiKey::UpdateFeatures, 2).unwrap(), 2).unwrap();
    assert_eq!((correlation_id, response.error_code), (7, ErrorCode::InvalidRequest.code()));
    assert_eq!(response.error_message.as_deref(), Some("too large"));
    assert!(error(ApiKey::ElectLeaders, 1).is_some());
    assert_eq!((error(ApiKey::ElectLeaders, 0), error(ApiKey::CreateTopics, 7)), (None, None));
}
