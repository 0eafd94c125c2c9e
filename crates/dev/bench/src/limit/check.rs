//! Finds the batches in a produce request and verifies their checksums, without allocating.

use anyhow::{Context, Result, bail, ensure};
use bytes::Buf;
use ottla_protocol::ApiKey;
use ottla_record::{BatchHeader, crc};

use crate::connection::PRODUCE_VERSION;

/// The position in a batch from which the checksum covers it.
pub const CRC_START: usize = 21;

/// Verifies each batch of a request without tagged fields, and passes it to `visit`. Returns the correlation id.
pub fn produce_request(
    mut frame: &[u8],
    mut visit: impl FnMut(&BatchHeader, &[u8]) -> Result<()>,
) -> Result<i32> {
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
    for _ in 0..compact_length(input)? {
        let _topic_id = input.try_get_u128()?;
        for _ in 0..compact_length(input)? {
            let (_partition, records_bytes) = (input.try_get_i32()?, compact_length(input)?);
            let mut records = take(input, records_bytes)?;
            while !records.is_empty() {
                let header = BatchHeader::parse(records)?;
                let batch = take(&mut records, header.size_bytes())?;
                ensure!(crc::crc32c(&batch[CRC_START..]) == header.crc, "a batch has a wrong checksum");
                visit(&header, batch)?;
            }
            take(input, 1)?;
        }
        take(input, 1)?;
    }
    ensure!(*input == [0], "the request has tagged fields");
    Ok(correlation_id)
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
    fn every_batch_of_a_request_with_several_topics_and_partitions_is_visited() {
        let (topic, batch) = (Topic::unnamed(1), payload::build(3, Codec::None));
        let mut request = connection::produce_request(&topic, 0, &[&batch[..], &batch].concat().into());
        request.transactional_id = Some("id".into());
        request.topic_data[0].partition_data.extend_from_within(..);
        request.topic_data.extend_from_within(..);
        let frame = connection::frame(&request, PRODUCE_VERSION).unwrap().concat();
        let mut visited = Vec::new();
        let visit = |_: &BatchHeader, batch: &[u8]| {
            visited.push(batch.to_vec());
            Ok(())
        };
        produce_request(&frame[4..], visit).unwrap();
        assert_eq!(visited, vec![batch.to_vec(); 8]);
    }
}
