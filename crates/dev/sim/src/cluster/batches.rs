//! Reads batches as a consumer does, from a response or from a replica.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_commit_log::{FirstBatch, LogView};
use ottla_model::Offset;
use ottla_protocol::api::fetch::AbortedTransaction;
use ottla_record::Batches;
use ottla_record::control::ControlType;

pub const READ_COMMITTED: i8 = 1;
/// The header in which a tombstone has its number. Any other record has it at the start of its value.
pub const NUMBER_HEADER: &[u8] = b"number";
/// The bytes of a batch up to the end of its length field.
const LENGTH_END: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Committed,
    Aborted,
}

/// A record in a fetch response, with the outcome that a read-committed consumer derives for it.
#[derive(Clone, Copy, Debug)]
pub struct Fetched {
    pub offset: i64,
    /// The number that its producer gave it.
    pub record: usize,
    pub timestamp: i64,
    pub outcome: Outcome,
}

/// Interprets fetched bytes as a read-committed consumer does. Returns the records from offset `from` on, and the next
/// offset to fetch. Only the last batch may be incomplete.
pub fn read_committed(
    bytes: Bytes,
    mut aborted: Vec<AbortedTransaction>,
    from: i64,
) -> Result<(Vec<Fetched>, i64), String> {
    let (mut fetched, mut aborting, mut rest) = (Vec::new(), BTreeSet::new(), &bytes[..]);
    let mut end = None;
    for batch in Batches::new(bytes.clone()).map_while(Result::ok) {
        let (header, producer_id) = (&batch.header, batch.header.producer_id.0);
        batch.verify_crc().map_err(|error| format!("at offset {}: {error}", header.base_offset))?;
        if let Some(end) = end.filter(|end| header.base_offset.0 < *end) {
            return Err(format!("a batch at offset {} follows offset {end}", header.base_offset));
        }
        (end, rest) = (Some(header.next_offset().0), &rest[batch.bytes.len()..]);
        let begun = aborted.extract_if(.., |transaction| transaction.first_offset <= header.last_offset().0);
        aborting.extend(begun.map(|transaction| transaction.producer_id));
        for record in batch.records().map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            if header.is_control() {
                if record.key.as_deref().and_then(ControlType::from_key) == Some(ControlType::Abort) {
                    aborting.remove(&producer_id);
                }
            } else if record.offset.0 >= from {
                let of_header = || record.headers.iter().find(|(name, _)| *name == NUMBER_HEADER)?.1;
                let number = record.value.as_deref().or_else(of_header).and_then(|value| value.first_chunk());
                let number = u64::from_be_bytes(*number.ok_or("a record has a value that no producer sent")?);
                let is_aborted = header.is_transactional() && aborting.contains(&producer_id);
                let outcome = if is_aborted { Outcome::Aborted } else { Outcome::Committed };
                let (offset, timestamp) = (record.offset.0, record.timestamp.0);
                fetched.push(Fetched { offset, record: number as usize, timestamp, outcome });
            }
        }
    }
    let next = end.map_or(from, |end| end.max(from));
    let length = rest.get(LENGTH_END - 4..).and_then(|it| it.first_chunk()).map(|it| i32::from_be_bytes(*it));
    match length.is_some_and(|length| i64::from(length) <= (rest.len() - LENGTH_END) as i64) {
        true => Err(format!("the bytes after offset {next} are no batch")),
        false => Ok((fetched, next)),
    }
}

/// Returns the batches of a log from offset `from` and below `bound`, with the aborted transactions that overlap them.
pub fn read(
    view: &LogView,
    from: i64,
    bound: Offset,
    max_bytes: i32,
) -> Result<(Bytes, Vec<AbortedTransaction>), String> {
    let plan = view.read(Offset(from), bound, max_bytes as usize, FirstBatch::Whole);
    let plan = plan.map_err(|error| error.to_string())?;
    let aborted =
        view.aborted_transactions(Offset(from), plan.upper_bound).map_err(|error| error.to_string())?;
    let aborted = aborted.iter().map(|transaction| AbortedTransaction {
        producer_id: transaction.producer_id.0,
        first_offset: transaction.first_offset.0,
    });
    Ok((plan.to_bytes().map_err(|error| error.to_string())?, aborted.collect()))
}

/// Returns the offset and the value of each key's last record, which is all that a cleaner leaves unchanged.
pub fn latest_by_key(log: Bytes) -> BTreeMap<Option<Bytes>, (Offset, Option<Bytes>)> {
    let batches = Vec::from_iter(Batches::new(log).flatten());
    let records = batches.iter().filter_map(|batch| batch.records().ok()).flatten().flatten();
    records.map(|record| (record.key, (record.offset, record.value))).collect()
}
