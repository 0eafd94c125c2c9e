use bytes::Bytes;
use ottla_protocol::api::begin_quorum_epoch::BeginQuorumEpochRequest;
use ottla_protocol::api::end_quorum_epoch::EndQuorumEpochRequest;
use ottla_protocol::api::fetch_snapshot::FetchSnapshotRequest;
use ottla_protocol::api::vote::VoteRequest;
use ottla_protocol::{Decoder, Message, RequestHeader, ResponseHeader};
use ottla_quorum::Reply;
use ottla_raft::Request;
use ottla_server::quorum::wire::ask::{RequestError, Requester};
use ottla_server::quorum::wire::serve::QuorumRequest;
use serde_json::Value;

/// Exchanges captured between Apache Kafka 4.4.0 nodes, and between them and a client; see testdata/golden.
const FRAMES: &str = include_str!("../../../../../../../../testdata/golden/frames/frames.jsonl");

fn bytes(frame: &Value) -> Bytes {
    let hex = frame.as_str().unwrap();
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

/// Checks that the request and response of every captured exchange of `R` about the metadata partition decode and
/// re-encode to the same bytes. Returns the number of exchanges.
fn exchanges<R: QuorumRequest>(
    write: impl Fn(&Requester, Request) -> Option<R>,
    read: impl Fn(&Requester, R::Response) -> Result<Reply, RequestError>,
) -> usize {
    let mut count = 0;
    for frame in FRAMES.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
        let version = frame["version"].as_i64().unwrap() as i16;
        if frame["api"] != R::KEY as i16 {
            continue;
        }
        let mut d = Decoder::new(bytes(&frame["request"]));
        RequestHeader::decode_frame(&mut d).unwrap();
        let captured = R::decode(&mut d, version).unwrap();
        let Some(request) = captured.read() else { continue };
        let cluster_id = captured.cluster_id().unwrap_or_default().into();
        let requester = Requester { cluster_id, listener: "CONTROLLER".into(), timeout_ms: 2000 };
        // The schema-driven client omits fields that nodes always set.
        if frame["from"].as_str().unwrap().starts_with("broker/controller") {
            let again = write(&requester, request).expect("a request of its own kind");
            assert_eq!(again.encode_to_bytes(version), captured.encode_to_bytes(version), "{:?}", R::KEY);
        }
        let mut d = Decoder::new(bytes(&frame["response"]));
        ResponseHeader::decode(&mut d, R::KEY.response_header_version(version)).unwrap();
        let response = R::Response::decode(&mut d, version).unwrap();
        let again = R::response(read(&requester, response.clone()).unwrap(), "CONTROLLER", version);
        assert_eq!(again.encode_to_bytes(version), response.encode_to_bytes(version), "{:?}", R::KEY);
        count += 1;
    }
    count
}

#[test]
fn captured_kafka_exchanges_round_trip() {
    let vote = |requester: &Requester, request| match request {
        Request::Vote(vote) => Some(requester.vote(&vote)),
        _ => None,
    };
    assert_eq!(exchanges::<VoteRequest>(vote, Requester::voted), 4);
    let begin = |requester: &Requester, request| match request {
        Request::BeginQuorumEpoch(begin) => Some(requester.begin_quorum_epoch(&begin)),
        _ => None,
    };
    assert_eq!(exchanges::<BeginQuorumEpochRequest>(begin, Requester::begun_quorum_epoch), 4);
    let end = |requester: &Requester, request| match request {
        Request::EndQuorumEpoch(end) => Some(requester.end_quorum_epoch(&end)),
        _ => None,
    };
    assert_eq!(exchanges::<EndQuorumEpochRequest>(end, Requester::ended_quorum_epoch), 4);
    let fetch_snapshot = |requester: &Requester, request| match request {
        Request::FetchSnapshot(fetch) => Some(requester.fetch_snapshot(&fetch)),
        _ => None,
    };
    assert_eq!(exchanges::<FetchSnapshotRequest>(fetch_snapshot, Requester::fetched_snapshot), 1);
}
