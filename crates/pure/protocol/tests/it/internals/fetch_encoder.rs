use bytes::Bytes;
use ottla_model::Uuid;
use ottla_protocol::api::fetch::{FetchResponse, FetchableTopicResponse, NodeEndpoint, PartitionData};
use ottla_protocol::{
    EncodeError, EncodeErrorKind, Encoder, FetchEncoder, FetchedRecords, Message, Records, Segment, Str,
};

/// Returns a partition whose records are, by its index, small, large, in a file, or absent because of an error.
fn partition(index: i32) -> PartitionData {
    let records = match index % 5 {
        0 | 1 => Some(Records::Bytes(vec![index as u8; 1 + index as usize % 300].into())),
        2 => Some(Records::Bytes(Bytes::from_static(&[7; 600]))),
        3 => Some(Records::External { len: 9, id: index as u32 }),
        _ => None,
    };
    PartitionData {
        partition_index: index,
        error_code: records.is_none().into(),
        high_watermark: 30,
        last_stable_offset: 20,
        log_start_offset: 10,
        aborted_transactions: (index % 2 == 0).then(Vec::new),
        records,
        ..Default::default()
    }
}

fn add(encoder: &mut FetchEncoder, data: &PartitionData) -> Result<(), EncodeError> {
    let (Some(Records::Bytes(bytes)), 0 | 1) = (&data.records, data.partition_index % 5) else {
        return encoder.partition(data);
    };
    encoder.records(FetchedRecords {
        partition_index: data.partition_index,
        high_watermark: data.high_watermark,
        last_stable_offset: data.last_stable_offset,
        log_start_offset: data.log_start_offset,
        is_read_committed: data.aborted_transactions.is_some(),
        records: bytes.split_at(bytes.len().min(100)).into(),
    })
}

fn flatten(e: Encoder) -> Vec<u8> {
    let bytes = |segment| match segment {
        Segment::Bytes(bytes) => bytes.to_vec(),
        Segment::External { len, id } => format!("<{len} of {id}>").into_bytes(),
    };
    e.finish_frame().unwrap().into_iter().flat_map(bytes).collect()
}

#[test]
fn bytes_equal_those_of_the_message_in_every_version() {
    // The lengths of compact arrays take one byte more from 127 elements on, and again from 16,383.
    let shapes = [vec![], vec![1], vec![126, 0, 127, 4], vec![4; 127], vec![3, 16_383, 200]];
    let versions = (0..100).filter(|version| FetchResponse::VERSIONS.contains(*version));
    for (version, shape) in versions.flat_map(|version| shapes.iter().map(move |it| (version, it))) {
        let topic = |(at, count): (usize, &i32)| FetchableTopicResponse {
            topic: format!("topic-{at}").into(),
            topic_id: Uuid::from_u128(at as u128),
            partitions: (0..*count).map(partition).collect(),
        };
        let endpoint = NodeEndpoint { host: "leader".into(), ..Default::default() };
        let response = FetchResponse {
            session_id: if version >= 7 { 77 } else { 0 },
            responses: shape.iter().enumerate().map(topic).collect(),
            node_endpoints: Vec::from_iter((version >= 16 && shape.len() > 1).then_some(endpoint)),
            ..Default::default()
        };
        let (mut expected, mut encoder) =
            (Encoder::frame(), FetchEncoder::new(Encoder::frame(), version, response.session_id));
        response.encode(&mut expected, version).unwrap();
        for topic in &response.responses {
            encoder.topic(&topic.topic, topic.topic_id).unwrap();
            topic.partitions.iter().for_each(|data| add(&mut encoder, data).unwrap());
        }
        let actual = encoder.finish(response.node_endpoints).unwrap();
        assert!(flatten(actual) == flatten(expected), "version {version}, {} topics", shape.len());
    }
}

#[test]
fn copied_records_do_not_count_against_the_limit() {
    let mut e = Encoder::frame();
    e.limit_buffer(150);
    let mut encoder = FetchEncoder::new(e, 18, 0);
    encoder.topic(&Str::EMPTY, Uuid::ZERO).unwrap();
    let results = [295, 4, 4, 4].map(|index| add(&mut encoder, &partition(index)).map_err(|it| it.kind()));
    assert_eq!(results, [Ok(()), Ok(()), Ok(()), Err(EncodeErrorKind::TooLong)]);
}
