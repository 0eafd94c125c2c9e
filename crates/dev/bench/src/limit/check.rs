//! Finds the batches in a produce request and verifies their checksums, without allocating.

use anyhow::{Context, Result, bail, ensure};
use bytes::Buf;
use ottla_protocol::ApiKey;
use ottla_record::{BatchHeader, crc};

use crate::connection::PRODUCE_VERSION;

/// The position in a batch from which the checksum covers it.
pub const CRC_START: usize = 21;

/// Verifies each batch of a request for one partition, without tagged fields, and passes it to `visit`. Returns the
/// correlation id and the partition.
pub fn produce_request(
    mut frame: &[u8],
    mut visit: impl FnMut(&BatchHeader, &[u8]) -> Result<()>,
) -> Result<(i32, usize)> {
    let input = &mut frame;
    let (key, version, correlation_id) = (input.try_get_i16()?, input.try_get_i16()?, input.try_get_i32()?);
    ensure!(
        (key, version) == (ApiKey::Produce as i16, PRODUCE_VERSION),
        "unexpected API {key}, version {version}"
    );
    let client_id_bytes = input.try_get_i16()?.max(0) as usize;
    // Each struct ends with an empty list of tagged fields, which is one byte.
    take(input, client_id_bytes + 1)?;
    let transactional_id_bytes = compact_length(input)?;
    // `acks` and the timeout follow the transactional id.
    take(input, transactional_id_bytes + 6)?;
    let (topics, _topic_id, partitions) =
        (compact_length(input)?, input.try_get_u128()?, compact_length(input)?);
    ensure!((topics, partitions) == (1, 1), "the request is not for exactly one partition");
    let (partition, records_bytes) = (input.try_get_u32()?, compact_length(input)?);
    let mut records = take(input, records_bytes)?;
    while !records.is_empty() {
        let header = BatchHeader::parse(records)?;
        let batch = take(&mut records, header.size_bytes())?;
        ensure!(crc::crc32c(&batch[CRC_START..]) == header.crc, "a batch has a wrong checksum");
        visit(&header, batch)?;
    }
    ensure!(*input == [0; 3], "the request has tagged fields");
    Ok((correlation_id, partition as usize))
}

fn take<'a>(input: &mut &'a [u8], bytes: usize) -> Result<&'a [u8]> {
    input.split_off(..bytes).context("the request is truncated")
}

/// Reads the length of a compact string or array. Null counts as empty.
fn compact_length(input: &mut &[u8]) -> Result<usize> {
    let mut value = 0;
    for shift in [0, 7, 14, 21] {
        let byte = input.try_get_u8()?;
        value |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value.saturating_sub(1));
        }
    }
    bail!("a length in the request is too large")
}

#[cfg(test)]
mod tests {
    use ottla_record::Codec;

    use super::*;
    use crate::connection::{self, Topic};
    use crate::payload;

    #[test]
    fn every_batch_of_a_partition_is_visited_and_a_second_partition_is_rejected() {
        let (topic, batch) = (Topic::unnamed(8), payload::build(3, Codec::None));
        let mut request = connection::produce_request(&topic, 7, &[&batch[..], &batch].concat().into());
        request.transactional_id = Some("id".into());
        let frame = connection::frame(&request, PRODUCE_VERSION).unwrap().concat();
        let mut visited = Vec::new();
        let visit = |_: &BatchHeader, batch: &[u8]| {
            visited.push(batch.to_vec());
            Ok(())
        };
        assert_eq!(produce_request(&frame[4..], visit).unwrap(), (1, 7));
        assert_eq!(visited, vec![batch.to_vec(); 2]);
        request.topic_data[0].partition_data.extend_from_within(..);
        let frame = connection::frame(&request, PRODUCE_VERSION).unwrap().concat();
        assert!(produce_request(&frame[4..], |_, _| Ok(())).is_err());
    }
}
