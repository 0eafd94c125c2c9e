//! Every API passes the authorizer and the test hook, on both kinds of listener and inside an Envelope.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use ottla_model::ErrorCode;
use ottla_protocol::api::api_versions::ApiVersionsRequest;
use ottla_protocol::api::create_topics::{CreatableTopic, CreateTopicsRequest};
use ottla_protocol::api::envelope::EnvelopeRequest;
use ottla_protocol::api::metadata::MetadataRequest;
use ottla_protocol::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::{ApiKey, Encoder, Message, RequestHeader, Segment, decode_response};
use ottla_server::api::{Authorizer, Intervention, Permission, RequestContext, RequestHook, ResourceType};
use ottla_server::environment::Environment;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::node::{TestNode, frame_of};

/// Denies everything on topics, or everything at all, and records what it sees.
#[derive(Debug, Default)]
struct Guard {
    denies_all: AtomicBool,
    /// The key, principal name and `is_forwarded` of each request that was denied.
    denied: Mutex<Vec<(ApiKey, String, bool)>>,
    hooked: Mutex<Vec<(ApiKey, bool)>>,
}

impl Authorizer for Guard {
    fn allows_all(&self, request: &RequestContext, permission: Permission) -> bool {
        let allows = !self.denies_all.load(Ordering::Relaxed) && permission.resource != ResourceType::Topic;
        if !allows {
            self.denied.lock().push((
                request.api_key,
                request.principal.name.to_string(),
                request.is_forwarded,
            ));
        }
        allows
    }
}

impl RequestHook for Guard {
    fn intervene(&self, request: &RequestContext, _: Bytes) -> Option<Intervention> {
        self.hooked.lock().push((request.api_key, request.is_forwarded));
        None
    }
}

async fn guarded_node() -> (TestNode, Arc<Guard>) {
    let guard = Arc::<Guard>::default();
    let environment =
        Environment { authorizer: guard.clone(), hook: Some(guard.clone()), ..Environment::default() };
    (TestNode::start_in(environment, "").await, guard)
}

fn create_topic() -> CreateTopicsRequest {
    let topic =
        CreatableTopic { name: "t".into(), num_partitions: 1, replication_factor: 1, ..Default::default() };
    CreateTopicsRequest { topics: vec![topic], ..Default::default() }
}

/// Returns a request frame without a body.
fn header_only(key: ApiKey, version: i16) -> Vec<u8> {
    let mut encoder = Encoder::frame();
    let header =
        RequestHeader { request_api_key: key as i16, request_api_version: version, ..Default::default() };
    header.encode(&mut encoder, key.request_header_version(version)).unwrap();
    let bytes = encoder.finish_frame().unwrap().into_iter().map(|segment| match segment {
        Segment::Bytes(bytes) => bytes,
        Segment::External { .. } => unreachable!(),
    });
    bytes.collect::<Vec<_>>().concat()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_advertised_api_reaches_the_hook_and_the_authorizer() {
    let open =
        [ApiKey::ApiVersions, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate, ApiKey::DescribeCluster];
    let (node, guard) = guarded_node().await;
    guard.denies_all.store(true, Ordering::Relaxed);
    for listener in ["PLAINTEXT", "CONTROLLER"] {
        let advertised =
            node.client_of(listener).await.send(&ApiVersionsRequest::default(), 0).await.api_keys;
        assert!(advertised.len() > 30);
        for api in advertised {
            let key = ApiKey::from_i16(api.api_key).unwrap();
            let mut client = node.client_of(listener).await;
            client.stream().write_all(&header_only(key, api.max_version)).await.unwrap();
            // The node responds or closes the connection; either way it has processed the request.
            let _ = client.stream().read_u8().await;
            assert_eq!(guard.hooked.lock().pop(), Some((key, false)));
            let denied = guard.denied.lock().pop().map(|(key, ..)| key);
            assert_eq!(denied, Some(key).filter(|key| !open.contains(key)), "{key:?} on {listener}");
        }
    }
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denied_request_gets_an_authorization_error_and_has_no_effect() {
    let denied = ErrorCode::TopicAuthorizationFailed.code();
    let (node, _) = guarded_node().await;
    let mut client = node.client().await;
    let created = client.send(&create_topic(), 7).await;
    assert_eq!((&*created.topics[0].name, created.topics[0].error_code), ("t", denied));
    assert!(node.running.node.image().topics.by_name("t").is_none());
    assert_eq!(client.send(&MetadataRequest::default(), 13).await.error_code, denied);

    let partition_data = vec![PartitionProduceData { index: 3, records: None }];
    let topic_data = vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
    let produce = ProduceRequest { acks: 1, topic_data, ..Default::default() };
    let partition = client.send(&produce, 9).await.responses.remove(0).partition_responses.remove(0);
    assert_eq!((partition.index, partition.error_code), (3, denied));

    client.stream().write_all(&frame_of(&ProduceRequest { acks: 0, ..produce }, 9)).await.unwrap();
    assert!(client.stream().read_u8().await.is_err(), "with acks=0 the connection is closed");
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_in_an_envelope_is_authorized_as_the_original_principal() {
    let (node, guard) = guarded_node().await;
    let envelope = EnvelopeRequest {
        request_data: Bytes::from(frame_of(&create_topic(), 7)).split_off(4),
        request_principal: Some(Bytes::from_static(b"\0\0\x05User\x06alice\0\0")),
        client_host_address: Bytes::from_static(&[127, 0, 0, 1]),
    };
    let response = node.client_of("CONTROLLER").await.send(&envelope, 0).await;
    let (_, created) = decode_response::<CreateTopicsRequest>(response.response_data.unwrap(), 7).unwrap();
    assert_eq!(created.topics[0].error_code, ErrorCode::TopicAuthorizationFailed.code());
    assert_eq!(*guard.denied.lock(), [(ApiKey::CreateTopics, "alice".to_owned(), true)]);
    assert_eq!(*guard.hooked.lock(), [(ApiKey::Envelope, false), (ApiKey::CreateTopics, true)]);
    node.running.stop().await;
}
