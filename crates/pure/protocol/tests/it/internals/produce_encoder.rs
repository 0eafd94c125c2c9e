use ottla_model::Uuid;
use ottla_protocol::api::produce::{PartitionProduceResponse, ProduceResponse, TopicProduceResponse};
use ottla_protocol::{Acknowledgement, Encoder, Message, encode_acknowledgements};

#[test]
fn bytes_equal_those_of_the_message_in_every_version() {
    let (base_offset, log_append_time_ms, log_start_offset) = (30, 20, 10);
    let partition = |index| PartitionProduceResponse {
        index,
        base_offset,
        log_append_time_ms,
        log_start_offset,
        ..Default::default()
    };
    let topic = |count: i32| TopicProduceResponse {
        name: format!("topic-{count}").into(),
        topic_id: Uuid::from_u128(count as u128),
        partition_responses: (0..count).map(partition).collect(),
    };
    let response =
        ProduceResponse { responses: [1, 200].map(topic).into(), throttle_time_ms: 7, ..Default::default() };
    for version in (0..100).filter(|version| ProduceResponse::VERSIONS.contains(*version)) {
        let acknowledge = |it: &PartitionProduceResponse| Acknowledgement {
            index: it.index,
            base_offset,
            log_append_time_ms,
            log_start_offset,
        };
        let topics = response.responses.iter();
        let topics = topics.map(|it| (&it.name, it.topic_id, it.partition_responses.iter().map(acknowledge)));
        let mut e = Encoder::new();
        encode_acknowledgements(&mut e, version, topics, 7).unwrap();
        assert_eq!(e.finish_bytes(), response.encode_to_bytes(version), "version {version}");
    }
}
