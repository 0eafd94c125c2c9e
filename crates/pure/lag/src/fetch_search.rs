//! Finds next records with Fetch requests to one leader, which need not be Ottla.
//!
//! A request can name a partition only once, and a response may lack a batch that exceeds the partition's limit unless
//! it comes first. The search therefore takes several rounds. Each ends or advances the query that it sends first, or
//! uses up one of its attempts, so the search ends.

use std::collections::BTreeMap;

use ottla_model::{ErrorCode, Offset, Uuid};
use ottla_protocol::api::fetch::{FetchPartition, FetchResponse, FetchTopic, PartitionData};
use ottla_protocol::api::fetch_references::ExtendedFetchRequest;
use ottla_protocol::{Records, Str};

use crate::scan::{FirstRecord, Scan, Scanner};

/// The size that a query fetches at first, and after that was not enough for a batch.
const SMALL_BYTES: i32 = 32 << 10;
const LARGE_BYTES: i32 = 1 << 20;
const REQUEST_BYTES_MAX: i32 = 8 << 20;
/// The size of decoded records after which the rest of a response is left to the next round.
const DECODED_BYTES_MAX: usize = 32 << 20;
/// How often a query may come first in a request and get no batch.
const ATTEMPTS_MAX: u8 = 3;
/// The leader has the records, so it waits only for those that it loads from a tier.
const WAIT_MS: i32 = 500;

/// An offset in a partition at which to find the next record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Query {
    /// The topic's name.
    pub topic: Str,
    /// The topic's id. It may be zero if the requests are sent in a version before 13.
    pub topic_id: Uuid,
    /// The partition's index.
    pub partition: i32,
    /// At least the log start offset.
    pub offset: Offset,
    /// The high watermark. Later records are ignored.
    pub end: Offset,
}

/// The record that a [`Query`] has found, or `None` if only markers follow.
pub type Outcome = Result<Option<FirstRecord>, ErrorCode>;

/// The state of a search. The caller alternates [`Self::request`] and [`Self::receive`], and may stop at any time.
pub struct FetchSearch<'a> {
    queries: &'a [Query],
    outcomes: Vec<Outcome>,
    /// The unfinished queries of each partition. The last one is sent next.
    pending: BTreeMap<(Str, i32), Vec<Pending>>,
}

struct Pending {
    index: usize,
    offset: Offset,
    max_bytes: i32,
    attempts: u8,
}

impl<'a> FetchSearch<'a> {
    /// Begins a search.
    pub fn new(queries: &'a [Query]) -> Self {
        let mut search = Self { queries, outcomes: vec![Ok(None); queries.len()], pending: BTreeMap::new() };
        for (index, query) in queries.iter().enumerate().filter(|(_, query)| query.offset < query.end) {
            search.outcomes[index] = Err(ErrorCode::RequestTimedOut);
            let pending = Pending { index, offset: query.offset, max_bytes: SMALL_BYTES, attempts: 0 };
            search.pending.entry((query.topic.clone(), query.partition)).or_default().push(pending);
        }
        search
    }

    /// Returns the next request, or `None` if the search has ended.
    pub fn request(&self) -> Option<ExtendedFetchRequest> {
        let (mut topics, mut bytes) = (Vec::<FetchTopic>::new(), 0);
        for pending in self.pending.values().filter_map(|of_partition| of_partition.last()) {
            bytes += pending.max_bytes;
            if bytes > REQUEST_BYTES_MAX {
                break;
            }
            let Query { topic, topic_id, partition, .. } = self.queries[pending.index].clone();
            let (fetch_offset, partition_max_bytes) = (pending.offset.0, pending.max_bytes);
            let entry = FetchPartition { partition, fetch_offset, partition_max_bytes, ..Default::default() };
            match topics.last_mut().filter(|last| last.topic == topic) {
                Some(last) => last.partitions.push(entry),
                None => topics.push(FetchTopic { topic, topic_id, partitions: vec![entry] }),
            }
        }
        (!topics.is_empty()).then(|| ExtendedFetchRequest {
            max_wait_ms: WAIT_MS,
            min_bytes: 1,
            max_bytes: REQUEST_BYTES_MAX,
            topics,
            include_delayed: true,
            ..Default::default()
        })
    }

    /// Applies the response to `request`, which is the last one that [`Self::request`] has returned.
    pub fn receive(&mut self, request: &ExtendedFetchRequest, response: &FetchResponse) {
        let (mut scanner, mut is_first) = (Scanner::default(), true);
        for topic in &request.topics {
            let returned = response.responses.iter().filter(|it| match it.topic_id.is_zero() {
                true => it.topic == topic.topic,
                false => it.topic_id == topic.topic_id,
            });
            let returned: BTreeMap<_, _> =
                returned.flat_map(|it| &it.partitions).map(|it| (it.partition_index, it)).collect();
            for &FetchPartition { partition, .. } in &topic.partitions {
                let key = (topic.topic.clone(), partition);
                let Some(of_partition) = self.pending.get_mut(&key) else { continue };
                let Some(pending) = of_partition.last_mut() else { continue };
                pending.attempts += u8::from(std::mem::take(&mut is_first));
                let end = self.queries[pending.index].end;
                let outcome = checked(response.error_code)
                    .and_then(|()| pending.advance(returned.get(&partition).copied(), end, &mut scanner));
                if let Some(outcome) = outcome.transpose() {
                    self.outcomes[pending.index] = outcome;
                    of_partition.pop();
                    if of_partition.is_empty() {
                        self.pending.remove(&key);
                    }
                }
                if scanner.decoded_bytes > DECODED_BYTES_MAX {
                    return;
                }
            }
        }
    }

    /// Returns the outcome of each query. That of an unfinished one is REQUEST_TIMED_OUT.
    pub fn finish(self) -> Vec<Outcome> {
        self.outcomes
    }
}

impl Pending {
    /// Returns the query's result, or `None` if it needs another round. A throttled response has no `data`.
    fn advance(
        &mut self,
        data: Option<&PartitionData>,
        end: Offset,
        scanner: &mut Scanner,
    ) -> Result<Option<Option<FirstRecord>>, ErrorCode> {
        checked(data.map_or(0, |data| data.error_code))?;
        let scan = match data.and_then(|data| data.records.as_ref()) {
            Some(Records::Bytes(batches)) => {
                scanner.scan(batches.clone(), self.offset).map_err(|error| error.error_code())?
            }
            _ => Scan::ContinueAt(self.offset),
        };
        match scan {
            Scan::Found(record) => return Ok(Some((record.offset < end).then_some(record))),
            Scan::ContinueAt(offset) if offset >= end => return Ok(Some(None)),
            Scan::ContinueAt(offset) if offset > self.offset => (self.offset, self.attempts) = (offset, 0),
            Scan::ContinueAt(_) if self.attempts >= ATTEMPTS_MAX => return Err(ErrorCode::RequestTimedOut),
            Scan::ContinueAt(_) => self.max_bytes = LARGE_BYTES,
        }
        Ok(None)
    }
}

fn checked(error_code: i16) -> Result<(), ErrorCode> {
    let error = ErrorCode::from_wire(error_code);
    if error.is_ok() { Ok(()) } else { Err(error) }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_protocol::api::fetch::FetchableTopicResponse;

    use super::*;
    use crate::scan::tests::{batch, marker};

    /// Searches at `(partition, offset)` in logs that end at 3, and returns the timestamps and the number of requests.
    fn search(
        positions: &[(i32, i64)],
        read: impl Fn(&FetchPartition) -> Result<Bytes, ErrorCode>,
    ) -> (Vec<Result<Option<i64>, ErrorCode>>, usize) {
        let query = |&(partition, offset): &(i32, i64)| Query {
            topic: "t".into(),
            topic_id: Uuid::ZERO,
            partition,
            offset: Offset(offset),
            end: Offset(3),
        };
        let queries: Vec<_> = positions.iter().map(query).collect();
        let (mut search, mut requests) = (FetchSearch::new(&queries), 0);
        while let Some(request) = search.request() {
            let partitions = request.topics[0].partitions.iter().map(|wanted| PartitionData {
                partition_index: wanted.partition,
                error_code: read(wanted).err().unwrap_or_default().code(),
                records: read(wanted).ok().map(Records::Bytes),
                ..Default::default()
            });
            let topic = FetchableTopicResponse {
                topic: "t".into(),
                partitions: partitions.collect(),
                ..Default::default()
            };
            search.receive(&request, &FetchResponse { responses: vec![topic], ..Default::default() });
            requests += 1;
        }
        let timestamp = |outcome: Outcome| Ok(outcome?.map(|record| record.timestamp.0));
        (search.finish().into_iter().map(timestamp).collect(), requests)
    }

    #[test]
    fn offsets_of_one_partition_take_turns_and_markers_are_skipped() {
        let log = [marker(0), batch(1, &[10], 1), marker(2)];
        let found = search(&[(0, 0), (0, 2), (0, 3), (1, 1)], |it| Ok(log[it.fetch_offset as usize].clone()));
        assert_eq!(found, (vec![Ok(Some(10)), Ok(None), Ok(None), Ok(Some(10))], 3));
    }

    #[test]
    fn partition_without_records_or_with_an_error_does_not_block_the_others() {
        let (found, requests) = search(&[(0, 0), (1, 0), (2, 0)], |it| match it.partition {
            1 => Err(ErrorCode::TopicAuthorizationFailed),
            2 if it.partition_max_bytes == LARGE_BYTES => Ok(batch(0, &[7], 1)),
            _ => Ok(Bytes::new()),
        });
        assert_eq!(
            found,
            [Err(ErrorCode::RequestTimedOut), Err(ErrorCode::TopicAuthorizationFailed), Ok(Some(7))]
        );
        assert_eq!(requests, usize::from(ATTEMPTS_MAX));
    }
}
