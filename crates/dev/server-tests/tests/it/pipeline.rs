//! Every API passes the authorize stage and the test hook, on both kinds of listener and inside an Envelope.

use std::sync::Arc;

use bytes::Bytes;
use ottla_model::ErrorCode;
use ottla_protocol::api::api_versions::ApiVersionsRequest;
use ottla_protocol::api::create_topics::CreateTopicsRequest;
use ottla_protocol::{
    ApiKey, Encoder, Listener, Message, RequestHeader, RequestKey, Segment, decode_response,
};
use ottla_server::api::{Acl, Intervention, RequestContext, RequestHook, required_acl};
use ottla_server::environment::Environment;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::audit_log::AuditLog;
use crate::authorization::AUTHORIZER;
use crate::node::{TestNode, frame_of};
use crate::requests::{create, envelope_of};

/// Records the key of each request, and whether it was forwarded.
#[derive(Debug, Default)]
pub struct Recorder(pub Mutex<Vec<(ApiKey, bool)>>);

impl RequestHook for Recorder {
    fn intervene(&self, request: &RequestContext, _: Bytes) -> Option<Intervention> {
        self.0.lock().push((request.api_key.kafka()?, request.is_forwarded));
        None
    }
}

async fn recorded_node(extra: &str) -> (TestNode, Arc<Recorder>) {
    let recorder = Arc::<Recorder>::default();
    let environment = Environment { hook: Some(recorder.clone()), ..Environment::default() };
    (TestNode::start_in(environment, &format!("{AUTHORIZER}{extra}")).await, recorder)
}

/// Records the key of each request, including the private ones.
#[derive(Debug, Default)]
struct KeyRecorder(Mutex<Vec<(RequestKey, bool)>>);

impl RequestHook for KeyRecorder {
    fn intervene(&self, request: &RequestContext, _: Bytes) -> Option<Intervention> {
        self.0.lock().push((request.api_key, request.is_forwarded));
        None
    }
}

/// Returns a request frame without a body.
fn header_only(key: RequestKey, version: i16) -> Vec<u8> {
    let mut encoder = Encoder::frame();
    let header =
        RequestHeader { request_api_key: key.number(), request_api_version: version, ..Default::default() };
    header.encode(&mut encoder, key.request_header_version(version)).unwrap();
    let bytes = encoder.finish_frame().unwrap().into_iter().map(|segment| match segment {
        Segment::Bytes(bytes) => bytes,
        Segment::External { .. } => unreachable!(),
    });
    bytes.collect::<Vec<_>>().concat()
}

/// The requests have no body, so a denial must precede decoding. A forwarded API is checked on the controller listener.
#[tokio::test]
async fn every_advertised_api_reaches_the_hook_and_the_authorize_stage() {
    let log = AuditLog::capture();
    let recorder = Arc::<KeyRecorder>::default();
    let environment = Environment { hook: Some(recorder.clone()), ..Environment::default() };
    let node = TestNode::start_in(environment, AUTHORIZER).await;
    for (kind, listener) in [(Listener::Broker, "PLAINTEXT"), (Listener::Controller, "CONTROLLER")] {
        let advertised =
            node.client_of(listener).await.send(&ApiVersionsRequest::default(), 0).await.api_keys;
        assert!(advertised.len() > 30);
        for api in advertised {
            let key = RequestKey::from_i16(api.api_key).unwrap();
            let mut client = node.client_of(listener).await;
            client.stream().write_all(&header_only(key, api.max_version)).await.unwrap();
            // The node responds or closes the connection; either way it has processed the request.
            let _ = client.stream().read_u8().await;
            assert_eq!(recorder.0.lock().pop(), Some((key, false)));
            let denials = log.take();
            match required_acl(key, kind).unwrap() {
                Acl::Cluster(_)
                    if kind == Listener::Broker && key.kafka().is_some_and(ApiKey::is_forwarded) => {}
                Acl::Cluster(operation) => {
                    let expected =
                        format!("api={} listener={listener} operation=\"{operation}\"", key.name());
                    assert!(denials.len() == 1 && denials[0].contains(&expected), "{expected}: {denials:?}");
                }
                _ => assert!(denials.is_empty(), "{key:?} on {listener}: {denials:?}"),
            }
        }
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_in_an_envelope_is_authorized_as_the_original_principal() {
    let (node, recorder) = recorded_node("super.users=User:ANONYMOUS;User:root").await;
    let mut broker = node.client_of("CONTROLLER").await;
    for (user, expected) in [("alice", ErrorCode::TopicAuthorizationFailed), ("root", ErrorCode::None)] {
        let response = broker.send(&envelope_of(frame_of(&create("t", 1), 7), user, [10, 0, 0, 1]), 0).await;
        let (_, created) =
            decode_response::<CreateTopicsRequest>(response.response_data.unwrap(), 7).unwrap();
        assert_eq!(created.topics[0].error_code, expected.code());
        assert_eq!(node.running.node.image().topics.by_name("t").is_some(), expected.is_ok());
    }
    assert_eq!(recorder.0.lock()[..2], [(ApiKey::Envelope, false), (ApiKey::CreateTopics, true)]);
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn envelope_needs_cluster_action_even_if_it_names_a_super_user() {
    let (node, _) = recorded_node("super.users=User:root").await;
    let envelope = envelope_of(frame_of(&create("t", 1), 7), "root", [10, 0, 0, 1]);
    let response = node.client_of("CONTROLLER").await.send(&envelope, 0).await;
    assert_eq!(response.error_code, ErrorCode::ClusterAuthorizationFailed.code());
    assert!(node.running.node.image().topics.by_name("t").is_none());
    node.running.stop().await;
}
