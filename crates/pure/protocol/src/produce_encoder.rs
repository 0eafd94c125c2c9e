//! Encodes a [`ProduceResponse`] without errors, so that a broker need not build the message first.
//!
//! The result has the same bytes as the encoded message.

use ottla_model::Uuid;

use crate::api::produce::ProduceResponse;
use crate::{EncodeError, Encoder, Message, Str};

/// The fields of a [`PartitionProduceResponse`](crate::api::produce::PartitionProduceResponse) without an error.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledgement {
    pub index: i32,
    pub base_offset: i64,
    pub log_append_time_ms: i64,
    pub log_start_offset: i64,
}

/// Encodes the body of a response from the name, the id and the partitions of each topic.
#[inline]
pub fn encode_acknowledgements<'a>(
    e: &mut Encoder,
    version: i16,
    topics: impl ExactSizeIterator<Item = (&'a Str, Uuid, impl ExactSizeIterator<Item = Acknowledgement>)>,
    throttle_time_ms: i32,
) -> Result<(), EncodeError> {
    e.set_flexible(ProduceResponse::FLEXIBLE.contains(version));
    e.put_len(topics.len())?;
    for (name, id, partitions) in topics {
        match version {
            ..=12 => e.field("Name", name, version)?,
            _ => e.raw(&id.0),
        }
        e.put_len(partitions.len())?;
        for partition in partitions {
            e.partition_head(partition.index, [partition.base_offset, partition.log_append_time_ms]);
            if version >= 5 {
                e.i64(partition.log_start_offset);
            }
            // No record errors, a null message and, in a flexible version, no tags.
            match version {
                ..=7 => {}
                8 => e.raw(&[0, 0, 0, 0, 0xff, 0xff]),
                _ => e.raw(&[1, 0, 0]),
            }
        }
        e.no_tags();
    }
    e.i32(throttle_time_ms);
    e.no_tags();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::produce::{PartitionProduceResponse, TopicProduceResponse};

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
        let response = ProduceResponse {
            responses: [1, 200].map(topic).into(),
            throttle_time_ms: 7,
            ..Default::default()
        };
        for version in (0..100).filter(|version| ProduceResponse::VERSIONS.contains(*version)) {
            let acknowledge = |it: &PartitionProduceResponse| Acknowledgement {
                index: it.index,
                base_offset,
                log_append_time_ms,
                log_start_offset,
            };
            let topics = response.responses.iter();
            let topics =
                topics.map(|it| (&it.name, it.topic_id, it.partition_responses.iter().map(acknowledge)));
            let mut e = Encoder::new();
            encode_acknowledgements(&mut e, version, topics, 7).unwrap();
            assert_eq!(e.finish_bytes(), response.encode_to_bytes(version), "version {version}");
        }
    }
}
