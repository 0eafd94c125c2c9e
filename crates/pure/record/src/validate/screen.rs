//! A quick pass over the records of a batch, which accepts the usual ones and identifies no defect.

use super::schemas::SchemaCheck;
use crate::record::Headers;
use crate::varint;

/// The properties of a batch whose records are well formed and have the offset deltas 0, 1, 2, …
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Summary {
    pub timestamp_delta_min: i64,
    pub timestamp_delta_max: i64,
    pub has_null_key: bool,
}

/// Returns the summary of `data` if it consists of exactly `count` such records, and `schemas` accepts them. It also
/// returns `None` for a valid batch with a record of 1 MiB or with a million records.
pub(super) fn screen(mut data: &[u8], count: i32, schemas: &mut impl SchemaCheck) -> Option<Summary> {
    let (mut timestamp_delta_min, mut timestamp_delta_max, mut has_null_key) = (i64::MAX, i64::MIN, false);
    for index in 0..usize::try_from(count).ok()? {
        let [_attributes, ref fields @ ..] = *nullable_bytes(&mut data)?? else { return None };
        let mut fields = fields;
        let timestamp_delta = match zigzag(&mut fields) {
            Some(raw) => (raw >> 1) as i64 ^ -((raw & 1) as i64),
            None => {
                let (delta, rest) = long_delta(fields)?;
                fields = rest;
                delta
            }
        };
        timestamp_delta_min = timestamp_delta_min.min(timestamp_delta);
        timestamp_delta_max = timestamp_delta_max.max(timestamp_delta);
        if zigzag(&mut fields)? != 2 * index {
            return None;
        }
        let key = nullable_bytes(&mut fields)?;
        has_null_key |= key.is_none();
        let value = nullable_bytes(&mut fields)?;
        let headers = if matches!(fields, [0]) { Headers::default() } else { checked_headers(fields)? };
        schemas.check(key, value, headers).ok()?;
    }
    data.is_empty().then_some(Summary { timestamp_delta_min, timestamp_delta_max, has_null_key })
}

/// Takes a varint of up to three bytes, and returns it still encoded: twice its value, or an odd number if negative.
#[inline(always)]
fn zigzag(bytes: &mut &[u8]) -> Option<usize> {
    let low = |byte: u8| usize::from(byte & 0x7f);
    let (raw, rest) = match **bytes {
        [a @ ..0x80, ref rest @ ..] => (usize::from(a), rest),
        [a, b @ ..0x80, ref rest @ ..] => (low(a) | usize::from(b) << 7, rest),
        [a, b, c @ ..0x80, ref rest @ ..] => (low(a) | low(b) << 7 | usize::from(c) << 14, rest),
        _ => return None,
    };
    *bytes = rest;
    Some(raw)
}

/// Takes a length and that many bytes. The inner `None` stands for a negative length.
#[inline(always)]
fn nullable_bytes<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let raw = zigzag(bytes)?;
    if raw & 1 == 1 {
        return Some(None);
    }
    let (taken, rest) = bytes.split_at_checked(raw / 2)?;
    *bytes = rest;
    Some(Some(taken))
}

#[cold]
fn long_delta(fields: &[u8]) -> Option<(i64, &[u8])> {
    let mut at = 0;
    Some((varint::read_i64(fields, &mut at)?, &fields[at..]))
}

#[inline(never)]
fn checked_headers(mut headers: &[u8]) -> Option<Headers<&[u8]>> {
    let count = zigzag(&mut headers).filter(|raw| raw & 1 == 0)? / 2;
    let bytes = headers;
    for _ in 0..count {
        nullable_bytes(&mut headers)??;
        nullable_bytes(&mut headers)?;
    }
    headers.is_empty().then_some(Headers { count: count as i32, bytes })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::option;
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::*;
    use crate::encode::write_header;
    use crate::record::RecordView;
    use crate::validate::schemas::Unchecked;

    fn screen(data: &[u8], count: i32) -> Option<Summary> {
        super::screen(data, count, &mut Unchecked)
    }

    /// Computes the summary with the general decoder.
    fn decode(data: &[u8], count: i32) -> Option<Summary> {
        let mut at = 0;
        let records = (0..count).map(|_| RecordView::read(data, &mut at).ok()).collect::<Option<Vec<_>>>()?;
        let deltas = records.iter().map(|record| record.timestamp_delta);
        let summary = Summary {
            timestamp_delta_min: deltas.clone().min()?,
            timestamp_delta_max: deltas.max()?,
            has_null_key: records.iter().any(|record| record.key.is_none()),
        };
        (at == data.len() && records.iter().map(|record| record.offset_delta).eq(0..count)).then_some(summary)
    }

    /// Generates valid records, and their number.
    fn records() -> impl Strategy<Value = (Vec<u8>, i32)> {
        let field = || option::of(prop_oneof![8 => 0..3usize, 2 => 60..70usize, 1 => 8185..8200usize]);
        let delta = (any::<i64>(), 0..64).prop_map(|(delta, shift)| delta >> shift);
        vec((delta, field(), field(), vec(field(), 0..3)), 1..5).prop_map(|records| {
            let mut data = Vec::new();
            for (index, (delta, key, value, headers)) in records.iter().enumerate() {
                let mut body = vec![0];
                varint::write_i64(&mut body, *delta);
                varint::write_i32(&mut body, index as i32);
                for len in [key, value] {
                    varint::write_i32(&mut body, len.map_or(-1, |len| len as i32));
                    body.resize(body.len() + len.unwrap_or(0), 0);
                }
                varint::write_i32(&mut body, headers.len() as i32);
                for len in headers {
                    write_header(&mut body, b"k", len.map(|len| vec![0; len]).as_deref());
                }
                varint::write_i32(&mut data, body.len() as i32);
                data.extend(body);
            }
            (data, records.len() as i32)
        })
    }

    proptest! {
        #[test]
        fn valid_records_pass((data, count) in records()) {
            prop_assert!(screen(&data, count).is_some());
            prop_assert_eq!(screen(&data, count), decode(&data, count));
            prop_assert_eq!([count - 1, count + 1].map(|count| screen(&data, count)), [None, None]);
        }

        #[test]
        fn damaged_records_pass_only_if_the_decoder_agrees((data, count) in records(), start: Index, byte: u8) {
            for at in (0..data.len()).cycle().skip(start.index(data.len())).take(40) {
                for byte in [byte, data[at] ^ 1, data[at] ^ 2, data[at] ^ 0x80] {
                    let mut damaged = data.clone();
                    damaged[at] = byte;
                    let screened = screen(&damaged, count);
                    prop_assert!(screened.is_none() || screened == decode(&damaged, count));
                }
            }
        }
    }
}
