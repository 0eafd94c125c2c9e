//! The comparison of local batches with the source's. Each side may have been compacted differently.
//!
//! Compaction keeps the offsets and the producer of a batch, and removes records or the whole batch. A record that only
//! one side has is therefore no evidence, and a different record at the same offset is.

use ottla_model::Offset;
use ottla_record::{Batch, BatchError, BatchHeader, Record};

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

/// Compares a local batch with an unchanged batch of the source.
pub fn batches(local: &Batch, source: &Batch, mask: IdMask) -> Verdict {
    let identity = |it: &BatchHeader| {
        let kind = (it.is_transactional(), it.is_control());
        (it.base_offset, it.last_offset_delta, it.producer_epoch, it.base_sequence, kind)
    };
    let content = |it: &BatchHeader| (it.attributes, it.base_timestamp, it.max_timestamp, it.record_count);
    let (ours, theirs) = (&local.header, &source.header);
    if identity(ours) != identity(theirs) || ours.producer_id != mask.map(theirs.producer_id) {
        Verdict::Different
    } else if ours.record_count == 0 || theirs.record_count == 0 {
        if content(ours) == content(theirs) { Verdict::Equal } else { Verdict::Unknown }
    } else if content(ours) == content(theirs) && local.payload() == source.payload() {
        Verdict::Equal
    } else {
        // The cleaner rewrites a batch only to remove records, or to add a delete horizon.
        let is_cleaned =
            |it: &BatchHeader| it.record_count <= it.last_offset_delta || it.delete_horizon().is_some();
        match records(local, source) {
            Err(BatchError::TooLarge { .. }) if is_cleaned(ours) || is_cleaned(theirs) => Verdict::Unknown,
            verdict => verdict.unwrap_or(Verdict::Different),
        }
    }
}

/// Compares the records that both batches have.
fn records(local: &Batch, source: &Batch) -> Result<Verdict, BatchError> {
    let (mut theirs, mut verdict) = (source.records_within(DECOMPRESSED_BYTES_MAX)?, Verdict::Unknown);
    let mut next: Option<Record> = theirs.next().transpose()?;
    for ours in local.records_within(DECOMPRESSED_BYTES_MAX)? {
        let ours = ours?;
        while next.as_ref().is_some_and(|it| it.offset < ours.offset) {
            next = theirs.next().transpose()?;
        }
        if let Some(other) = next.as_ref().filter(|it| it.offset == ours.offset) {
            let is_equal =
                (ours.timestamp, &ours.key, &ours.value) == (other.timestamp, &other.key, &other.value);
            if !is_equal || !ours.headers.iter().eq(other.headers.iter()) {
                return Ok(Verdict::Different);
            }
            verdict = Verdict::Equal;
        }
    }
    Ok(verdict)
}

/// Compares the local batches that begin below `end` with the source's. Both runs were read from the same offset.
pub fn runs(local: &[Batch], source: &[Batch], end: Offset, mask: IdMask) -> Findings {
    let reach = |run: &[Batch]| run.last().map_or(Offset::MAX, |last| last.header.next_offset());
    let compared_end =
        if local.is_empty() || source.is_empty() { Offset::MAX } else { reach(local).min(reach(source)) };
    let mut findings = Findings { equal_end: None, different: None, compared_end };
    for ours in local.iter().take_while(|it| it.header.base_offset < end) {
        let theirs =
            source.get(source.partition_point(|it| it.header.last_offset() < ours.header.base_offset));
        let overlapping = theirs.filter(|it| it.header.base_offset <= ours.header.last_offset());
        match overlapping.map_or(Verdict::Unknown, |theirs| batches(ours, theirs, mask)) {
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
            ("abc", "ab", Verdict::Different),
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
