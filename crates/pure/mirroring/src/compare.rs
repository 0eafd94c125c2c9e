//! The comparison of local batches with the source's. Each side may have been compacted differently.
//!
//! Compaction keeps the offsets and the producer of a batch, and removes records or the whole batch. A record that only
//! one side has is therefore no evidence, and a different record at the same offset is. Other bounds are no evidence
//! either, because some services build their batches at each fetch.

use ottla_model::Offset;
use ottla_record::{Batch, BatchBuilder, BatchError, BatchHeader};

use crate::ids::IdMask;

/// The most bytes to which a batch is decompressed. Any producer of the source decides that size, and the comparison
/// runs on a network thread, outside the memory budgets.
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// The result of comparing two batches whose offsets overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Equal,
    Different,
    /// They have no record in common, or were compacted and are too large to decompress.
    Unknown,
}

/// The result of comparing two runs of batches from one offset on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Findings {
    /// The end of the last equal batch before any different one.
    pub equal_end: Option<Offset>,
    /// The base offset of the first local batch that differs.
    pub different: Option<Offset>,
    /// The offset up to which both runs reach. [`Offset::MAX`] if a log has no more batches.
    pub compared_end: Offset,
}

/// Compares a local batch with those of the source's unchanged batches that overlap it. It is not `Equal` unless they
/// reach its end.
pub fn batch(local: &Batch, source: &[Batch], mask: IdMask) -> Verdict {
    let ours = &local.header;
    let from = source.partition_point(|it| it.header.last_offset() < ours.base_offset);
    let overlapping = &source[from..source.partition_point(|it| it.header.base_offset <= ours.last_offset())];
    let bounds = |it: &BatchHeader| (it.base_offset, it.last_offset_delta);
    let verdict = match overlapping {
        [] => Verdict::Unknown,
        [theirs] if bounds(ours) == bounds(&theirs.header) => with_same_bounds(local, theirs, mask),
        _ => {
            // No service builds an empty batch, so that one has kept the bounds with which it was written.
            let contradicts = |it: &BatchHeader| {
                let has_ids = ours.has_producer_id() && it.has_producer_id();
                it.record_count == 0
                    || ours.is_control() != it.is_control()
                    || has_ids && ours.producer_id != mask.map(it.producer_id)
            };
            match overlapping.iter().any(|it| contradicts(&it.header)) {
                true => Verdict::Different,
                false => match records(local, overlapping) {
                    Err(BatchError::TooLarge { .. }) => Verdict::Unknown,
                    verdict => verdict.unwrap_or(Verdict::Different),
                },
            }
        }
    };
    let is_reached = source.last().is_some_and(|it| it.header.last_offset() >= ours.last_offset());
    if verdict == Verdict::Equal && !is_reached { Verdict::Unknown } else { verdict }
}

fn with_same_bounds(local: &Batch, source: &Batch, mask: IdMask) -> Verdict {
    let identity =
        |it: &BatchHeader| (it.producer_epoch, it.base_sequence, it.is_transactional(), it.is_control());
    let content = |it: &BatchHeader| (it.attributes, it.base_timestamp, it.max_timestamp, it.record_count);
    let (ours, theirs) = (&local.header, &source.header);
    if identity(ours) != identity(theirs) || ours.producer_id != mask.map(theirs.producer_id) {
        Verdict::Different
    } else if ours.record_count == 0 || theirs.record_count == 0 {
        // A producer's sequence number identifies a batch that the cleaner has emptied.
        if content(ours) == content(theirs) || ours.base_sequence >= 0 {
            Verdict::Equal
        } else {
            Verdict::Unknown
        }
    } else if content(ours) == content(theirs) && local.payload() == source.payload() {
        Verdict::Equal
    } else {
        // The cleaner rewrites a batch only to remove records, or to add a delete horizon.
        let is_cleaned =
            |it: &BatchHeader| it.record_count <= it.last_offset_delta || it.delete_horizon().is_some();
        match records(local, std::slice::from_ref(source)) {
            Err(BatchError::TooLarge { .. }) if is_cleaned(ours) || is_cleaned(theirs) => Verdict::Unknown,
            verdict => verdict.unwrap_or(Verdict::Different),
        }
    }
}

/// Compares the records that both sides have.
fn records(local: &Batch, source: &[Batch]) -> Result<Verdict, BatchError> {
    let (mut ours, mut verdict) = (local.records_within(DECOMPRESSED_BYTES_MAX)?, Verdict::Unknown);
    let mut next = ours.next().transpose()?;
    for batch in source {
        for theirs in batch.records_within(DECOMPRESSED_BYTES_MAX)? {
            let theirs = theirs?;
            while next.as_ref().is_some_and(|it| it.offset < theirs.offset) {
                next = ours.next().transpose()?;
            }
            if let Some(own) = next.as_ref().filter(|it| it.offset == theirs.offset) {
                let is_equal =
                    (own.timestamp, &own.key, &own.value) == (theirs.timestamp, &theirs.key, &theirs.value);
                if !is_equal || !own.headers.iter().eq(theirs.headers.iter()) {
                    return Ok(Verdict::Different);
                }
                verdict = Verdict::Equal;
            }
        }
    }
    Ok(verdict)
}

/// Returns the part of a batch from `from` on, which is inside it.
pub fn tail(batch: &Batch, from: Offset) -> Result<Batch, BatchError> {
    let (mut header, dropped) = (batch.header, (from - batch.header.base_offset) as i32);
    (header.base_offset, header.last_offset_delta) = (from, header.last_offset_delta - dropped);
    if header.base_sequence >= 0 {
        header.base_sequence = header.base_sequence.wrapping_add(dropped) & i32::MAX;
    }
    let mut builder = BatchBuilder::like(&header);
    for record in batch.records_within(DECOMPRESSED_BYTES_MAX)? {
        let record = record?;
        if record.offset >= from {
            builder.append_record(&record);
        }
    }
    Batch::parse(&builder.build())
}

/// Compares the local batches that begin below `end` with the source's. Both runs were read from the same offset.
pub fn runs(local: &[Batch], source: &[Batch], end: Offset, mask: IdMask) -> Findings {
    let reach = |run: &[Batch]| run.last().map_or(Offset::MAX, |last| last.header.next_offset());
    let compared_end =
        if local.is_empty() || source.is_empty() { Offset::MAX } else { reach(local).min(reach(source)) };
    let mut findings = Findings { equal_end: None, different: None, compared_end };
    for ours in local.iter().take_while(|it| it.header.base_offset < end) {
        match batch(ours, source, mask) {
            Verdict::Equal => findings.equal_end = Some(ours.header.next_offset()),
            Verdict::Different => return Findings { different: Some(ours.header.base_offset), ..findings },
            Verdict::Unknown => {}
        }
    }
    findings
}

/// Returns whether compaction has removed any record between `from` and the end of `batches`.
pub fn has_gaps(batches: &[Batch], from: Offset) -> bool {
    let mut expected = from;
    batches.iter().map(|it| &it.header).any(|header| {
        let is_after_gap = header.base_offset > std::mem::replace(&mut expected, header.next_offset());
        is_after_gap || header.record_count <= header.last_offset_delta
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use ottla_model::{Millis, ProducerId};
    use ottla_record::{BatchBuilder, Codec, Compression};

    use super::*;

    fn batches(local: &Batch, source: &Batch, mask: IdMask) -> Verdict {
        super::batch(local, std::slice::from_ref(source), mask)
    }

    /// Returns a batch from `base` on with one record for each letter. A dot is a record that compaction has removed.
    pub fn batch(base: i64, values: &str) -> Batch {
        let mut builder = BatchBuilder::default().base_offset(Offset(base));
        values.bytes().for_each(|value| builder.append(Millis(1), None, Some(&[value])));
        let whole = Batch::parse(&builder.build()).unwrap();
        let mut kept = BatchBuilder::like(&whole.header);
        let records = whole.records().unwrap().map(Result::unwrap);
        records.filter(|it| it.value.as_deref() != Some(b".")).for_each(|it| kept.append_record(&it));
        Batch::parse(&kept.build()).unwrap()
    }

    #[test]
    fn batches_are_compared_by_the_records_that_both_have() {
        for (local, source, verdict) in [
            ("abc", "abc", Verdict::Equal),
            ("abc", "abx", Verdict::Different),
            ("abc", "ab", Verdict::Unknown),
            ("abc", "ax", Verdict::Different),
            ("abc", "..", Verdict::Different),
            ("ab.", ".bc", Verdict::Equal),
            ("ab.", ".xc", Verdict::Different),
            ("a..", "..c", Verdict::Unknown),
            ("abc", "...", Verdict::Unknown),
        ] {
            assert_eq!(
                batches(&batch(5, local), &batch(5, source), IdMask::NONE),
                verdict,
                "{local} {source}"
            );
        }
    }

    #[test]
    fn emptied_batch_is_equal_if_it_has_the_same_sequence_number() {
        let [mut local, mut source] = [batch(5, "abc"), batch(5, "...")];
        (local.header.base_sequence, source.header.base_sequence) = (7, 7);
        assert_eq!(batches(&local, &source, IdMask::NONE), Verdict::Equal);
    }

    #[test]
    fn rebuilt_batches_are_compared_by_their_records() {
        for (source, verdict) in [
            (vec![batch(4, "e")], Verdict::Equal),
            (vec![batch(4, "efg")], Verdict::Equal),
            (vec![batch(0, "ab"), batch(2, "cdef")], Verdict::Equal),
            (vec![batch(0, "ab"), batch(2, "cxe")], Verdict::Different),
            (vec![batch(4, "x")], Verdict::Different),
        ] {
            assert_eq!(super::batch(&batch(0, "abcde"), &source, IdMask::NONE), verdict, "{source:?}");
        }
    }

    #[test]
    fn tail_has_the_later_records_with_their_offsets_and_sequence_numbers() {
        let mut whole = batch(4, "efg");
        whole.header.base_sequence = i32::MAX;
        let mut rest = tail(&whole, Offset(5)).unwrap();
        assert_eq!(std::mem::replace(&mut rest.header.base_sequence, -1), 0);
        assert_eq!((rest.header.base_offset, rest.header.record_count), (Offset(5), 2));
        assert_eq!(batches(&rest, &batch(5, "fg"), IdMask::NONE), Verdict::Equal);
    }

    #[test]
    fn large_batch_is_not_decompressed_and_differs_only_if_it_was_not_compacted() {
        let large = |letter| {
            let mut builder = BatchBuilder::new(Compression::of(Codec::Zstd));
            builder.append(Millis(1), None, Some(b"a"));
            builder.append(Millis(1), None, Some(&vec![letter; DECOMPRESSED_BYTES_MAX]));
            Batch::parse(&builder.build()).unwrap()
        };
        let source = large(b'x');
        let verdicts =
            [source.clone(), large(b'y'), batch(0, "a.")].map(|it| batches(&it, &source, IdMask::NONE));
        assert_eq!(verdicts, [Verdict::Equal, Verdict::Different, Verdict::Unknown]);
    }

    #[test]
    fn producer_ids_are_compared_after_their_mapping() {
        let (mask, mut source) = (IdMask::between("a", "b").unwrap(), batch(0, "a"));
        source.header.producer_id = ProducerId(3);
        let mut local = source.clone();
        assert_eq!(batches(&local, &source, mask), Verdict::Different);
        local.header.producer_id = mask.map(ProducerId(3));
        assert_eq!(batches(&local, &source, mask), Verdict::Equal);
    }

    #[test]
    fn equal_batch_after_a_different_one_does_not_count() {
        let (local, source) =
            ([batch(0, "a"), batch(1, "b"), batch(2, "c")], [batch(0, "a"), batch(1, "x"), batch(2, "c")]);
        let Findings { equal_end, different, .. } = runs(&local, &source, Offset(3), IdMask::NONE);
        assert_eq!((equal_end, different), (Some(Offset(1)), Some(Offset(1))));
    }

    #[test]
    fn gap_is_a_missing_batch_or_a_missing_record() {
        assert!(!has_gaps(&[batch(2, "ab"), batch(4, "c")], Offset(2)));
        assert!(has_gaps(&[batch(3, "ab")], Offset(2)));
        assert!(has_gaps(&[batch(2, "ab"), batch(5, "c")], Offset(2)));
        assert!(has_gaps(&[batch(2, "a.")], Offset(2)));
    }
}
