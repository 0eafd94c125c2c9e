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
