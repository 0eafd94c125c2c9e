//! Reads batches from the other replicas and from the tier.
//!
//! A replica gets a consumer's Fetch, which both implementations serve on leaders and followers up to their high
//! watermarks. It changes no ISR. Ottla recognises the client id, and names the end of its own damage.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ottla_commit_log::SourceBatch;
use ottla_model::{ErrorCode, NodeId, Offset};
use ottla_protocol::api::fetch::{FetchPartition, FetchTopic, PartitionData};
use ottla_protocol::api::fetch_references::ExtendedFetchRequest;
use ottla_protocol::{Records, Str};
use ottla_remote_log::RemoteRead;
use ottla_replication::repair::{Content, Reply, Rule, Source};
use tokio::time::{Instant, sleep};

use super::{READ_TIMEOUT, Repairs};
use crate::broker::partition::PartitionHandle;

/// The reads for a range grow from the first size to the second, because a segment can have many small ranges.
pub(super) const READ_BYTES_MIN: usize = 16 << 10;
const READ_BYTES_MAX: usize = 1 << 20;
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The cause for a source whose ACLs reject the reads.
pub(super) const DENIED: &str = "denies this broker READ on the topic";

/// The sources of one attempt.
pub(super) struct Sources<'a> {
    repairs: &'a Repairs,
    handle: &'a PartitionHandle,
    /// Until then, a replica that is only behind is asked again. A follower learns the high watermark late.
    pub grace_end: Instant,
    pub read_bytes: usize,
    /// Why each source that has not responded is not asked again.
    pub causes: BTreeMap<Source, String>,
}

/// The batches of one response that have not been offered yet.
pub(super) type Batches = VecDeque<(SourceBatch, Content)>;

/// A read that has returned no batch.
enum Miss {
    Reply(Reply),
    /// The source is loading the records from the tier.
    Loading,
    Behind(String),
    Failed(String),
}

impl<'a> Sources<'a> {
    pub fn new(repairs: &'a Repairs, handle: &'a PartitionHandle) -> Self {
        Self {
            repairs,
            handle,
            grace_end: Instant::now(),
            read_bytes: READ_BYTES_MIN,
            causes: BTreeMap::new(),
        }
    }

    /// Returns at least one batch that ends after `offset`, or the reason why the source has none. `end` is the end of
    /// the wanted offsets.
    pub async fn read(
        &mut self,
        source: Source,
        (offset, end): (Offset, Offset),
        rule: Rule,
    ) -> Result<Batches, Reply> {
        let deadline = Instant::now() + READ_TIMEOUT;
        while !self.causes.contains_key(&source) {
            let read = match source.replica() {
                Some(replica) => self.read_replica(replica, (offset, end), rule).await,
                None => self.read_tier(offset),
            };
            match read {
                Ok(batches) => {
                    self.read_bytes = READ_BYTES_MAX.min(8 * self.read_bytes);
                    return Ok(batches);
                }
                Err(Miss::Reply(reply)) => return Err(reply),
                Err(Miss::Loading) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                Err(Miss::Behind(_)) if Instant::now() < self.grace_end => sleep(POLL_INTERVAL).await,
                Err(Miss::Loading) => {
                    _ = self.causes.insert(source, "has not returned the records in time".to_owned())
                }
                Err(Miss::Behind(cause) | Miss::Failed(cause)) => _ = self.causes.insert(source, cause),
            }
        }
        Err(Reply::Silent)
    }

    fn read_tier(&self, offset: Offset) -> Result<Batches, Miss> {
        let remote = self
            .handle
            .remote()
            .ok_or_else(|| Miss::Failed("is not configured on this broker".to_owned()))?;
        match remote.read_copy(offset, READ_BYTES_MAX) {
            Ok(RemoteRead::Ready(records)) => {
                split(PartitionData { records: Some(Records::Bytes(records)), ..Default::default() }, offset)
            }
            Ok(RemoteRead::Pending) => Err(Miss::Loading),
            Ok(RemoteRead::Local(until)) => Err(Miss::Reply(Reply::Outside { until })),
            Err(_) => Err(Miss::Reply(Reply::Damaged { until: offset + 1 })),
        }
    }

    async fn read_replica(
        &self,
        replica: NodeId,
        (offset, end): (Offset, Offset),
        rule: Rule,
    ) -> Result<Batches, Miss> {
        let data = self.fetch(replica, offset, self.read_bytes, rule).await?;
        let is_out_of_range = |data: &PartitionData| data.error_code == ErrorCode::OffsetOutOfRange.code();
        Err(match ErrorCode::from_wire(data.error_code) {
            ErrorCode::None if data.records.as_ref().is_some_and(|it| !it.is_empty()) => {
                return split(data, offset);
            }
            ErrorCode::None if data.high_watermark > offset.0 => Miss::Loading,
            // A replica whose log ends here can get the records only from this one, or from another source.
            ErrorCode::None | ErrorCode::OffsetNotAvailable => {
                match is_out_of_range(&self.fetch(replica, offset + 1, 1, rule).await?) {
                    true => Miss::Reply(Reply::Outside { until: Offset::MAX }),
                    false => Miss::Behind(format!("has a high watermark below offset {}", offset + 1)),
                }
            }
            ErrorCode::OffsetOutOfRange => {
                let last = self.fetch(replica, end + -1, 1, rule).await?;
                match Offset(last.log_start_offset) {
                    until if until > offset => Miss::Reply(Reply::Outside { until }),
                    _ if is_out_of_range(&last) => Miss::Reply(Reply::Outside { until: Offset::MAX }),
                    _ => Miss::Behind("is catching up".to_owned()),
                }
            }
            ErrorCode::CorruptMessage if data.high_watermark > offset.0 => {
                Miss::Reply(Reply::Gap { until: Offset(data.high_watermark) })
            }
            ErrorCode::CorruptMessage => {
                Miss::Reply(Reply::Damaged { until: Offset(data.last_stable_offset) })
            }
            ErrorCode::TopicAuthorizationFailed => Miss::Failed(DENIED.to_owned()),
            error => Miss::Behind(format!("returned {error}")),
        })
    }

    async fn fetch(
        &self,
        replica: NodeId,
        offset: Offset,
        max_bytes: usize,
        rule: Rule,
    ) -> Result<PartitionData, Miss> {
        if self.repairs.broker.image().cluster.broker(replica).is_none_or(|broker| broker.fenced) {
            return Err(Miss::Failed("is not running, or is fenced".to_owned()));
        }
        let partition = FetchPartition {
            partition: self.handle.name.partition,
            current_leader_epoch: self.handle.leadership().epoch.0,
            fetch_offset: offset.0,
            partition_max_bytes: max_bytes as i32,
            ..Default::default()
        };
        let (topic, topic_id) = (Str::from(&*self.handle.name.topic), self.handle.topic_id);
        let request = ExtendedFetchRequest {
            include_delayed: true,
            isolation_level: (rule == Rule::Salvage).into(),
            topics: vec![FetchTopic { topic, topic_id, partitions: vec![partition] }],
            ..Default::default()
        };
        let call = || self.repairs.peers.call(replica, request.clone(), |_| async { Default::default() });
        let response = match call().await {
            // The connection may be from before the replica's restart.
            Err(ErrorCode::NetworkException) => call().await,
            response => response,
        };
        let response = response.map_err(|error| Miss::Failed(format!("does not respond ({error})")))?;
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        // A client quota makes a broker respond without partitions.
        data.ok_or(Miss::Loading)
    }
}

/// Returns the good batches of a response that end after `offset`.
fn split(data: PartitionData, offset: Offset) -> Result<Batches, Miss> {
    let Some(Records::Bytes(records)) = data.records else { return Err(Miss::Loading) };
    let aborted = data.aborted_transactions.iter().flatten().map(|it| (it.first_offset, it.producer_id));
    let (mut upcoming, mut aborting) = (BTreeSet::from_iter(aborted), BTreeSet::new());
    let classify = |batch: SourceBatch| {
        let (header, producer) = (&batch.header, batch.header.producer_id.0);
        while upcoming.first().is_some_and(|(first, _)| *first <= header.last_offset().0) {
            aborting.extend(upcoming.pop_first().map(|(_, producer)| producer));
        }
        if header.is_control() {
            aborting.remove(&producer);
        }
        let content = match () {
            () if header.is_transactional() && aborting.contains(&producer) => Content::Aborted,
            () if batch.covers_loss() => Content::GivenUp,
            () if batch.lacks_records() => Content::Compacted,
            () => Content::Complete,
        };
        (batch, content)
    };
    let batches: Batches = SourceBatch::split(records)
        .into_iter()
        .map(classify)
        .filter(|(it, _)| it.offsets.end > offset)
        .collect();
    if batches.is_empty() { Err(Miss::Reply(Reply::Damaged { until: offset + 1 })) } else { Ok(batches) }
}
