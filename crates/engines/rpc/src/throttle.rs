//! Reads the throttle time from a response of any API (KIP-219).
//!
//! A broker that enforces a quota responds at once, and then reads nothing from the connection for `throttle_time_ms`.

use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::{ApiKey, Decoder, Message, RequestKey, ResponseHeader, Tree};

const FIELD: &str = "ThrottleTimeMs";

/// Returns how long the sender must pause after this response, which starts with its header. Returns `None` if there
/// is no pause, or if the response is malformed; the caller reports that when it decodes the response.
pub(crate) fn pause_after(key: RequestKey, version: i16, frame: &Bytes) -> Option<Duration> {
    if version < key.kafka().map_or(0, first_pausing_version) {
        return None;
    }
    let ms = u64::try_from(throttle_time_ms(key, version, frame)?).ok()?;
    (ms > 0).then(|| Duration::from_millis(ms))
}

/// Returns the first version in which the pause follows the response. In older ones, it has delayed the response.
fn first_pausing_version(key: ApiKey) -> i16 {
    use ApiKey::*;
    match key {
        Fetch => 8,
        Produce | Metadata => 6,
        OffsetCommit | OffsetFetch => 4,
        ListOffsets | JoinGroup | CreateTopics => 3,
        FindCoordinator | Heartbeat | LeaveGroup | SyncGroup | DescribeGroups | ListGroups | ApiVersions
        | DeleteTopics | DescribeConfigs | OffsetForLeaderEpoch => 2,
        // The other APIs of Apache Kafka 2.0, which introduced the pause. DeleteGroups was its last.
        _ if key <= DeleteGroups => 1,
        _ => 0,
    }
}

/// Reads the field. Only rare responses are decoded in full for that.
fn throttle_time_ms(key: RequestKey, version: i16, frame: &Bytes) -> Option<i64> {
    if key == ApiKey::Produce {
        // The field comes last, except for the count of tagged fields in flexible versions.
        let tail_len = 4 + usize::from(ApiKey::Produce.is_flexible(version));
        if frame.ends_with(&[0; 5][..tail_len]) {
            return Some(0);
        }
    }
    let schema = key.response_schema();
    let mut fields = schema.body.fields.iter().filter(|field| field.versions.contains(version));
    let position = fields.position(|field| field.name == FIELD)?;
    let mut response = Decoder::new(frame.clone());
    ResponseHeader::decode(&mut response, key.response_header_version(version)).ok()?;
    if position == 0 {
        return response.i32().ok().map(i64::from);
    }
    match schema.decode(&mut response, version).ok()?.tree(version).field(FIELD) {
        Some(Tree::Int(ms)) => Some(*ms),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::Encoder;
    use ottla_protocol::api::api_versions::ApiVersionsResponse;
    use ottla_protocol::api::describe_cluster::DescribeClusterResponse;
    use ottla_protocol::api::envelope::EnvelopeResponse;
    use ottla_protocol::api::fetch::FetchResponse;
    use ottla_protocol::api::init_producer_id::InitProducerIdResponse;
    use ottla_protocol::api::offset_delete::OffsetDeleteResponse;
    use ottla_protocol::api::produce::{NodeEndpoint, ProduceResponse};

    use super::*;

    fn pause_ms<M: Message>(response: &M, version: i16) -> Option<u128> {
        let key = M::SCHEMA.api_key.and_then(ApiKey::from_i16).unwrap();
        let mut e = Encoder::new();
        ResponseHeader { correlation_id: 9 }.encode(&mut e, key.response_header_version(version)).unwrap();
        response.encode(&mut e, version).unwrap();
        pause_after(key.into(), version, &e.finish_bytes().unwrap()).map(|pause| pause.as_millis())
    }

    /// Checks that a positive throttle time pauses in exactly the versions from `first` on, and no other time does.
    fn assert_pauses_from<M: Message>(first: i16, response: impl Fn(i32) -> M) {
        for version in M::VERSIONS.iter() {
            // 256 ends with a zero byte.
            let found = [256, 0, -1].map(|ms| pause_ms(&response(ms), version));
            let expected = [(version >= first).then_some(256), None, None];
            assert_eq!(found, expected, "{} version {version}", M::SCHEMA.name());
        }
    }

    #[test]
    fn throttle_time_is_found_at_any_position_in_the_versions_that_pause() {
        assert_pauses_from(8, |throttle_time_ms| FetchResponse { throttle_time_ms, ..Default::default() });
        assert_pauses_from(6, |throttle_time_ms| ProduceResponse { throttle_time_ms, ..Default::default() });
        assert_pauses_from(2, |throttle_time_ms| ApiVersionsResponse {
            throttle_time_ms,
            ..Default::default()
        });
        assert_pauses_from(1, |throttle_time_ms| InitProducerIdResponse {
            throttle_time_ms,
            ..Default::default()
        });
        assert_pauses_from(0, |throttle_time_ms| OffsetDeleteResponse {
            throttle_time_ms,
            ..Default::default()
        });
        assert_pauses_from(0, |throttle_time_ms| DescribeClusterResponse {
            throttle_time_ms,
            ..Default::default()
        });
    }

    #[test]
    fn throttle_time_of_produce_is_found_before_tagged_fields() {
        for (throttle_time_ms, expected) in [(70, Some(70)), (0, None)] {
            let node_endpoints = vec![NodeEndpoint { node_id: 2, host: "h".into(), port: 256, rack: None }];
            let response = ProduceResponse { throttle_time_ms, node_endpoints, ..Default::default() };
            assert_eq!(pause_ms(&response, 10), expected);
        }
    }

    #[test]
    fn response_without_a_readable_throttle_time_causes_no_pause() {
        assert_eq!(pause_ms(&EnvelopeResponse { error_code: 41, ..Default::default() }, 0), None);
        for key in [ApiKey::Produce, ApiKey::Fetch] {
            assert_eq!(pause_after(key.into(), 9, &vec![1; 5].into()), None);
        }
    }
}
