//! Four members of a share group consume one partition, and accept every record.
//!
//! The requests are those of the Java share consumer with default configs: each fetch acquires about 500 records and
//! acknowledges the previous ones. The partition is filled once, and one group after the other reads it.

use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ottla_model::{ConfigResourceType, ErrorCode, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::share_acknowledge::{
    self, AcknowledgePartition, AcknowledgeTopic, ShareAcknowledgeRequest,
};
use ottla_protocol::api::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, PartitionData, ShareFetchRequest,
};
use ottla_protocol::api::share_group_heartbeat::ShareGroupHeartbeatRequest;
use ottla_record::{Batch, Batches, Codec};

use crate::Options;
use crate::cluster::Cluster;
use crate::connection::{Connection, Topic, retry};
use crate::load::joined;
use crate::payload::{self, Size};
use crate::produce::Load;
use crate::subject::Subject;

const VERSION: i16 = 2;
const ACCEPT: i8 = 1;

const CONSUMERS: usize = 4;
const VALUE_BYTES: usize = 1024;
/// The records that fit into the default `batch.size`.
const BATCH_RECORDS: usize = 15;
/// The default `max.poll.records`.
const FETCH_RECORDS: i32 = 500;
/// The number of records after which the members of a group stop.
const RECORDS: usize = 256 * 1024;
/// The records after those, so that no fetch waits at the end of the log.
const SPARE_RECORDS: usize = 8 * 1024;
const GROUPS_PER_RUN: usize = 3;
const GROUP_TIMEOUT: Duration = Duration::from_secs(120);

/// The result of one run, per acknowledged record and in microseconds.
pub struct Run {
    pub cpu_us: f64,
    pub wall_us: f64,
}

/// A partition that consists of copies of one batch.
pub struct Queue {
    topic: Topic,
    batch: Batch,
    records: i64,
}

impl Queue {
    pub fn fill(cluster: &mut Cluster, options: &Options) -> Result<Self> {
        let batch = payload::build_with_values(BATCH_RECORDS, VALUE_BYTES, Codec::None);
        let records = options.amount(RECORDS);
        let requests = (records + SPARE_RECORDS) / BATCH_RECORDS;
        let load = Load { batch: batch.clone(), requests, ..Load::new(Size::Usual, 1, Codec::None, options) };
        let (_, topic) = load.fill(cluster)?;
        Ok(Self { topic, batch: Batch::parse(&batch)?, records: records as i64 })
    }

    /// Lets new groups consume the partition, one after the other.
    pub fn consume(&self, subject: &Subject, run: usize, options: &Options) -> Result<Run> {
        let groups = (0..options.amount(GROUPS_PER_RUN)).map(|n| format!("share-{run}-{n}").into());
        let groups: Vec<Str> = groups.collect();
        join(&mut Connection::open(subject.address)?, &self.topic, &groups, CONSUMERS, &[])?;
        let (mut cpu, mut wall, mut acknowledged) = (Duration::ZERO, Duration::ZERO, 0);
        for group_id in &groups {
            let session = |member| Session::open(subject, &self.topic, group_id, member);
            let sessions = (0..CONSUMERS).map(session).collect::<Result<Vec<_>>>()?;
            let (total, mut ranges) = (&AtomicI64::new(0), Vec::new());
            cpu += subject.cpu_during(|| {
                let begun = Instant::now();
                let consumed = thread::scope(|scope| {
                    let threads: Vec<_> = sessions
                        .into_iter()
                        .map(|session| scope.spawn(move || self.accept(session, total)))
                        .collect();
                    threads.into_iter().map(joined).collect::<Result<Vec<_>>>()
                });
                wall += begun.elapsed();
                consumed.map(|consumed| ranges = consumed.concat())
            })?;
            acknowledged +=
                check_accepted(self, ranges, session(0)?).with_context(|| format!("group {group_id}"))?;
        }
        let per_record = |time: Duration| time.as_secs_f64() * 1e6 / acknowledged as f64;
        Ok(Run { cpu_us: per_record(cpu), wall_us: per_record(wall) })
    }

    /// Fetches until the `total` of all members is enough, and returns the offsets that this one has accepted.
    fn accept(&self, mut session: Session, total: &AtomicI64) -> Result<Vec<Range<i64>>> {
        let (mut accepted, mut acquired) = (Vec::new(), Vec::new());
        while accepted.is_empty() || total.load(Ordering::Relaxed) < self.records {
            acquired = self.fetch(&mut session, &acquired)?;
            total.fetch_add(acquired.iter().map(|range| range.end - range.start).sum(), Ordering::Relaxed);
            accepted.extend_from_slice(&acquired);
        }
        session.close(&acquired).map(|()| accepted)
    }

    /// Accepts records, and fetches until it has acquired more.
    fn fetch(&self, session: &mut Session, mut accepted: &[Range<i64>]) -> Result<Vec<Range<i64>>> {
        loop {
            let partition = session.fetch_once(std::mem::take(&mut accepted))?;
            let acquired = partition.map(|partition| self.check(&partition)).transpose()?;
            if let Some(acquired) = acquired.filter(|acquired| !acquired.is_empty()) {
                return Ok(acquired);
            }
        }
    }

    /// Checks that a response has the batches of the records that it acquires, and returns their offsets.
    fn check(&self, partition: &PartitionData) -> Result<Vec<Range<i64>>> {
        let mut received: Option<Range<i64>> = None;
        for batch in Batches::new(partition.records.to_bytes().unwrap_or_default()) {
            let batch = batch?;
            let first = batch.header.base_offset.0;
            ensure!(batch.payload() == self.batch.payload(), "the batch at offset {first} has other records");
            let received = received.get_or_insert(first..first);
            ensure!(received.end == first, "the batch at offset {} is missing", received.end);
            received.end = batch.header.next_offset().0;
        }
        let received = received.unwrap_or_default();
        let acquired = partition.acquired_records.iter().map(|it| {
            let is_received = received.contains(&it.first_offset) && received.contains(&it.last_offset);
            ensure!(is_received && it.delivery_count == 1, "acquired {it:?}, and received {received:?}");
            Ok(it.first_offset..it.last_offset + 1)
        });
        acquired.collect()
    }
}

/// Creates groups with these configs, and waits until all of their members are assigned the partition. The members send
/// no further heartbeats, because fetches do not depend on them.
pub fn join(
    connection: &mut Connection,
    topic: &Topic,
    groups: &[Str],
    members: usize,
    configs: &[(&str, &str)],
) -> Result<()> {
    let configs = [configs, &[("share.auto.offset.reset", "earliest")]].concat();
    for group_id in groups {
        connection.set_configs(ConfigResourceType::Group, group_id, &configs)?;
    }

    let members = groups.iter().flat_map(|group_id| (0..members).map(move |member| (group_id, member)));
    let mut waiting: Vec<_> = members
        .map(|(group_id, member)| ShareGroupHeartbeatRequest {
            group_id: group_id.clone(),
            member_id: member_id(member),
            subscribed_topic_names: Some(vec![topic.name.as_str().into()]),
            ..Default::default()
        })
        .collect();
    retry("waiting for the assignment of share groups", || {
        for mut request in std::mem::take(&mut waiting) {
            let response = connection.call(&request, 1)?;
            let is_retriable = ErrorCode::from_code(response.error_code).is_some_and(ErrorCode::is_retriable);
            ensure!(response.error_code == 0 || is_retriable, "ShareGroupHeartbeat: {response:?}");
            request.member_epoch = request.member_epoch.max(response.member_epoch);
            if response.assignment.is_none_or(|it| it.topic_partitions.is_empty()) {
                waiting.push(request);
            }
        }
        Ok((if waiting.is_empty() { 0 } else { ErrorCode::CoordinatorLoadInProgress.code() }, ()))
    })
}

/// Checks that the group has received each record once, and that a new session continues after them. Returns their
/// number.
fn check_accepted(queue: &Queue, mut ranges: Vec<Range<i64>>, mut session: Session) -> Result<i64> {
    ranges.sort_unstable_by_key(|range| range.start);
    let mut end = 0;
    for range in ranges {
        ensure!(range.start == end, "offset {} was acquired in place of {end}", range.start);
        end = range.end;
    }
    let next = queue.fetch(&mut session, &[])?;
    ensure!(next[0].start == end, "{end} records were accepted, but the next fetch acquired {next:?}");
    session.close(&next).map(|()| end)
}

fn member_id(member: usize) -> Str {
    Uuid::from_u128(u128::MAX - member as u128).to_string().into()
}

/// One member's share session.
pub struct Session {
    connection: Connection,
    /// The next request, without acknowledgements.
    request: ShareFetchRequest,
    deadline: Instant,
}

impl Session {
    pub fn open(subject: &Subject, topic: &Topic, group_id: &Str, member: usize) -> Result<Self> {
        let request = ShareFetchRequest {
            group_id: Some(group_id.clone()),
            member_id: Some(member_id(member)),
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 50 << 20,
            max_records: FETCH_RECORDS,
            batch_size: FETCH_RECORDS,
            topics: vec![FetchTopic { topic_id: topic.id, partitions: vec![FetchPartition::default()] }],
            ..Default::default()
        };
        let (connection, deadline) = (Connection::open(subject.address)?, Instant::now() + GROUP_TIMEOUT);
        Ok(Self { connection, request, deadline })
    }

    /// Makes the session known to the broker, while the partition is empty.
    pub fn register(&mut self) -> Result<()> {
        let max_wait_ms = std::mem::take(&mut self.request.max_wait_ms);
        self.fetch_once(&[])?;
        self.request.max_wait_ms = max_wait_ms;
        Ok(())
    }

    /// Accepts records, and returns the partition's part of the response.
    pub fn fetch_once(&mut self, accepted: &[Range<i64>]) -> Result<Option<PartitionData>> {
        ensure!(Instant::now() < self.deadline, "the group has not finished in {GROUP_TIMEOUT:?}");
        let batches = accepted.iter().map(|range| AcknowledgementBatch {
            first_offset: range.start,
            last_offset: range.end - 1,
            acknowledge_types: vec![ACCEPT],
        });
        self.request.topics[0].partitions[0].acknowledgement_batches = batches.collect();
        let response = self.connection.call(&self.request, VERSION)?;
        ensure!(response.error_code == 0, "ShareFetch: error {}", response.error_code);
        self.request.share_session_epoch += 1;
        let partition = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let errors = partition.as_ref().map_or([0, 0], |it| [it.error_code, it.acknowledge_error_code]);
        ensure!(errors == [0, 0], "ShareFetch: errors {errors:?}");
        Ok(partition)
    }

    /// Accepts the last records, and ends the session.
    pub fn close(mut self, accepted: &[Range<i64>]) -> Result<()> {
        let batches = accepted.iter().map(|range| share_acknowledge::AcknowledgementBatch {
            first_offset: range.start,
            last_offset: range.end - 1,
            acknowledge_types: vec![ACCEPT],
        });
        let partition =
            AcknowledgePartition { partition_index: 0, acknowledgement_batches: batches.collect() };
        let request = ShareAcknowledgeRequest {
            group_id: self.request.group_id,
            member_id: self.request.member_id,
            share_session_epoch: -1,
            is_renew_ack: false,
            topics: vec![AcknowledgeTopic {
                topic_id: self.request.topics[0].topic_id,
                partitions: vec![partition],
            }],
        };
        let response = self.connection.call(&request, VERSION)?;
        let partition = response.responses.first().and_then(|topic| topic.partitions.first());
        ensure!(partition.is_some_and(|it| it.error_code == 0), "ShareAcknowledge: {response:?}");
        Ok(())
    }
}
