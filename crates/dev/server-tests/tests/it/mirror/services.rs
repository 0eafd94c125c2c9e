//! Sources that do not behave like Apache Kafka with its defaults.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use ottla_model::{Millis, Offset};
use ottla_protocol::api::fetch::{FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData};
use ottla_protocol::{ApiKey, Decoder, Message, Records, Segment, encode_response};
use ottla_record::BatchBuilder;
use ottla_server::api::{Intervention, RequestContext, RequestHook};
use ottla_server::environment::Environment;
use ottla_timers::Timer;

use super::{Pair, large};
use crate::node::TestNode;
use crate::quotas::set_quota;
use crate::timers::with_timer;

/// A service that builds one batch for each fetch, with a record for each of its letters from the offset on.
#[derive(Debug, Default)]
struct Service {
    letters: Mutex<&'static str>,
    /// Whether it refers a consumer to another replica wherever the protocol allows that.
    redirects: bool,
}

impl RequestHook for Service {
    fn intervene(&self, context: &RequestContext, body: Bytes) -> Option<Intervention> {
        context
            .client_id
            .as_ref()
            .filter(|id| id.starts_with("mirror-") && context.api_key == ApiKey::Fetch)?;
        let topic =
            FetchRequest::decode(&mut Decoder::new(body), context.api_version).unwrap().topics.remove(0);
        let (offset, letters) = (topic.partitions[0].fetch_offset, *self.letters.lock().unwrap());
        let mut builder = BatchBuilder::default().base_offset(Offset(offset));
        letters
            .bytes()
            .skip(offset as usize)
            .for_each(|letter| builder.append(Millis(1), None, Some(&[letter])));
        let mut data =
            PartitionData { high_watermark: letters.len() as i64, log_start_offset: 0, ..Default::default() };
        if self.redirects && context.api_version >= 11 {
            data.preferred_read_replica = 2;
        } else if offset < data.high_watermark {
            data.records = Some(Records::Bytes(builder.build()));
        }
        let responses = vec![FetchableTopicResponse {
            topic: topic.topic,
            topic_id: topic.topic_id,
            partitions: vec![data],
        }];
        let response = FetchResponse { responses, ..Default::default() };
        let segments =
            encode_response(ApiKey::Fetch, context.api_version, context.correlation_id, &response).unwrap();
        let bytes = segments
            .into_iter()
            .filter_map(|it| if let Segment::Bytes(bytes) = it { Some(bytes) } else { None });
        Some(Intervention::Respond(Bytes::from(Vec::from_iter(bytes).concat()).slice(4..)))
    }
}

async fn mirror_of(service: &Arc<Service>) -> Pair {
    let environment = Environment { hook: Some(service.clone()), ..Environment::default() };
    let (source, destination) = tokio::join!(TestNode::start_in(environment, ""), TestNode::start(""));
    let pair = Pair::of([source, destination]).await;
    pair.mirror(&[]).await;
    pair
}

#[tokio::test(flavor = "multi_thread")]
async fn rebuilt_batches_are_no_divergence_unless_a_record_differs() {
    let service = Arc::new(Service { letters: Mutex::new("abcde"), redirects: false });
    let Pair { destination, nodes: _nodes, .. } = mirror_of(&service).await;
    destination.await_end(5).await;
    for (letters, is_failed) in [("abcde", false), ("abcdefg", false), ("abcdefxh", true)] {
        destination.enter("PAUSED").await;
        *service.letters.lock().unwrap() = letters;
        destination.enter("MIRRORING").await;
        let report = destination.await_report(|it| it.is_failed || it.source_end_offset >= 0).await;
        assert_eq!(report.is_failed, is_failed, "{letters}");
    }
    assert_eq!(destination.words(0).await, "abcde fg");
}

#[tokio::test(flavor = "multi_thread")]
async fn source_that_prefers_another_replica_is_read_from_its_leader() {
    let pair = mirror_of(&Arc::new(Service { letters: Mutex::new("ab"), redirects: true })).await;
    pair.destination.await_end(2).await;
}

#[test]
fn quota_of_the_source_is_named_and_leaves_the_lag_known() {
    with_timer(Timer::MirrorResponseAge, 1000, async {
        let Pair { source, destination, nodes: _nodes } = Pair::start("").await;
        source.create(&[]).await.unwrap();
        for _ in 0..4 {
            source.produce(large(20_000)).await.unwrap();
        }
        set_quota(&mut source.client().await, ("user", None), "consumer_byte_rate", Some(1000.0)).await;
        destination.create_mirrored().await;
        destination.await_error("throttles the mirror's user").await;
        // The throttle is reported before its response is handled.
        let first = destination.await_report(|it| it.last_response_time_ms > 0).await;
        // Without a throttle, a response of this age would make the lag unknown.
        let report = destination
            .await_report(|_| ottla_runtime::clock::now().0 > first.last_response_time_ms + 1500)
            .await;
        assert_eq!((report.source_end_offset, report.is_failed), (4, false));
        assert!(report.high_watermark < 4 && report.lag_ms > 0, "{report:?}");
    });
}
