//! Encodes a [`FetchResponse`] one partition at a time, so that a broker need not build the message first.
//!
//! The result has the same bytes as the encoded message.

use ottla_model::Uuid;

use crate::api::fetch::{FetchResponse, NodeEndpoint};
use crate::wire::WireStruct;
use crate::wire::encoder::OpenArray;
use crate::{EncodeError, Encoder, Message, Str};

/// A response without a top-level error. Its throttle time is 0.
pub struct FetchEncoder {
    e: Encoder,
    version: i16,
    topics: OpenArray,
    /// The partitions of the last topic, if there is one.
    partitions: Option<OpenArray>,
}

/// The fields of a [`PartitionData`](crate::api::fetch::PartitionData) that has records and nothing else to report.
#[derive(Clone, Copy, Debug)]
pub struct FetchedRecords<'a> {
    pub partition_index: i32,
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    pub log_start_offset: i64,
    /// Whether the list of aborted transactions is empty. Otherwise it is null.
    pub is_read_committed: bool,
    /// The records in two parts.
    pub records: [&'a [u8]; 2],
}

impl FetchEncoder {
    /// Starts the body of a response in `e`.
    #[inline]
    pub fn new(mut e: Encoder, version: i16, session_id: i32) -> Self {
        e.set_flexible(FetchResponse::FLEXIBLE.contains(version));
        e.i32(0);
        if version >= 7 {
            e.i16(0);
            e.i32(session_id);
        }
        Self { topics: e.begin_array(), e, version, partitions: None }
    }

    /// Starts a topic, to which the following partitions belong. The version decides between name and id.
    #[inline]
    pub fn topic(&mut self, name: &Str, id: Uuid) -> Result<(), EncodeError> {
        self.end_topic()?;
        match self.version {
            ..=12 => self.e.field("Topic", name, self.version)?,
            _ => self.e.raw(&id.0),
        }
        self.topics.len += 1;
        self.partitions = Some(self.e.begin_array());
        Ok(())
    }

    /// Adds a partition: a [`PartitionData`](crate::api::fetch::PartitionData), or its tagged twin.
    pub fn partition(&mut self, data: &impl WireStruct) -> Result<(), EncodeError> {
        self.count_partition();
        self.e.field("Partitions", data, self.version)?;
        self.e.check_buffer()
    }

    /// Adds a partition and copies its records, which do not count against [`Encoder::limit_buffer`].
    #[inline]
    pub fn records(&mut self, fetched: FetchedRecords<'_>) -> Result<(), EncodeError> {
        self.count_partition();
        let (e, [first, second]) = (&mut self.e, fetched.records);
        e.partition_head(fetched.partition_index, [fetched.high_watermark, fetched.last_stable_offset]);
        if self.version >= 5 {
            e.i64(fetched.log_start_offset);
        }
        match fetched.is_read_committed {
            true => e.put_len(0)?,
            false => e.null_len(),
        }
        if self.version >= 11 {
            e.i32(-1);
        }
        e.put_len(first.len() + second.len())?;
        e.raw_beyond_limit(first);
        if !second.is_empty() {
            e.raw_beyond_limit(second);
        }
        e.no_tags();
        Ok(())
    }

    /// Ends the body. `node_endpoints` must be empty before version 16.
    #[inline]
    pub fn finish(mut self, node_endpoints: Vec<NodeEndpoint>) -> Result<Encoder, EncodeError> {
        self.end_topic()?;
        self.e.end_array(self.topics)?;
        if node_endpoints.is_empty() {
            self.e.no_tags();
        } else if self.version < 16 {
            return Err(EncodeError::absent("NodeEndpoints", self.version));
        } else {
            self.e.uvarint(1);
            self.e.tagged_field(0, "NodeEndpoints", &node_endpoints, self.version)?;
        }
        self.e.release_spare();
        Ok(self.e)
    }

    #[inline]
    fn count_partition(&mut self) {
        self.partitions.as_mut().expect("invariant: a topic precedes its partitions").len += 1;
    }

    #[inline]
    fn end_topic(&mut self) -> Result<(), EncodeError> {
        if let Some(partitions) = self.partitions.take() {
            self.e.end_array(partitions)?;
            self.e.no_tags();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::api::fetch::{FetchableTopicResponse, PartitionData};
    use crate::{EncodeErrorKind, Records, Segment};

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
        let results =
            [295, 4, 4, 4].map(|index| add(&mut encoder, &partition(index)).map_err(|it| it.kind()));
        assert_eq!(results, [Ok(()), Ok(()), Ok(()), Err(EncodeErrorKind::TooLong)]);
    }
}
