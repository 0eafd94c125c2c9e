//! `LOG_ALIGNMENT` and its preview: the requests and reads with which a leader finds where to cut its log. In
//! `MIRRORING`, the same search checks a log whose last batch the source no longer has.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::configs::mirrors::MirrorState;
use ottla_mirroring::compare;
use ottla_mirroring::failure::Failure;
use ottla_mirroring::search::{Alignment, Cut, Search};
use ottla_model::{Millis, Offset};
use ottla_protocol::api::mirrors::MirrorPartition;
use ottla_record::Batch;
use ottla_rpc::NodeAddress;
use ottla_timers::Timer;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::warn;

use super::led::{Comparison, LedPartition, Problem, Returns, offsets_of};
use super::local::{self, Compaction};
use super::position::write;
use super::source::{Link, Route, Source, SourceConfigs, Wanted, batches_of, rejected};
use crate::broker::partition::PartitionHandle;
use crate::broker::producer::checked;

/// The bytes that one probe reads of each log.
const PROBE_BYTES: usize = 256 << 10;
/// The most bytes of a stale partition's backlog that are searched for a gap. A longer one counts as having a gap.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// How long a read may wait for a tier, here or in the source.
const TIER_WAIT_MAX: Duration = Duration::from_secs(10);
const TIER_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a fetch from a compacted topic, which has no tier, waits for records below the high watermark.
const COMPACTED_WAIT_MAX: Duration = Duration::from_secs(1);

/// The result of comparing one log with its source.
#[derive(Clone)]
struct Plan {
    cut: Cut,
    source: Range<Offset>,
    /// The end of the log that was compared.
    end: Offset,
    /// The offset of a local batch that differs.
    different: Option<Offset>,
}

/// Aligns the partitions that arrive in `inbox`, which the source's broker at `address` leads.
pub async fn run(
    source: Arc<Source>,
    address: NodeAddress,
    mut inbox: UnboundedReceiver<(Arc<LedPartition>, Route)>,
    returns: Returns,
) {
    let mut queued = Vec::new();
    while inbox.recv_many(&mut queued, usize::MAX).await > 0 {
        queued.retain(|(led, _)| led.is_current());
        let logs: Vec<_> = queued.iter().map(|(led, route)| (&*led.handle, route)).collect();
        let plans = plan_all(&source, &address, &logs).await;
        for ((led, route), plan) in queued.drain(..).zip(plans) {
            let is_aligning = led.mirror.state == MirrorState::LogAlignment;
            match async { if is_aligning { apply(&led, plan?).await } else { check(&led, &route, plan) } }
                .await
            {
                Err(problem) => returns.retry(led, problem),
                Ok(()) if is_aligning => {}
                Ok(()) => returns.add(led, Duration::ZERO),
            }
        }
    }
}

/// Lets a partition in `MIRRORING` continue, unless one of its batches differs.
fn check(led: &LedPartition, route: &Route, plan: Result<Plan, Problem>) -> Result<(), Problem> {
    led.status().comparison = Comparison::None;
    let Plan { source, end, different, .. } = plan?;
    if let Some(offset) = different {
        led.note_source_end(source.end);
        return Err(Failure::Diverged(offset).into());
    }
    led.status().comparison = Comparison::Passed(end, route.leader_epoch);
    Ok(())
}

async fn apply(led: &Arc<LedPartition>, Plan { cut, source, .. }: Plan) -> Result<(), Problem> {
    let (epoch, start, end) = (led.epoch, led.handle.log_start_offset(), led.handle.view().log_end_offset());
    write(led, move |partition| partition.align(epoch, cut)).await?;
    let from = first_removed(cut, start);
    if from < end {
        let (partition, mirror) = (&led.handle.name, &*led.mirror.name);
        warn!(%partition, mirror, %from, to = %end, "deleted records to align the log with its source");
    }
    led.confirm(source.end, None);
    led.status().is_aligned = true;
    Ok(())
}

fn first_removed(cut: Cut, log_start: Offset) -> Offset {
    match cut {
        Cut::At(offset) => offset,
        Cut::Restart(_) => log_start,
    }
}

/// Reports for each log what mirroring it would delete, or why that is unknown at `deadline`. Also returns the configs
/// of their topics in the source.
pub async fn preview(
    source: &Source,
    handles: &[Arc<PartitionHandle>],
    deadline: Instant,
) -> (Vec<MirrorPartition>, SourceConfigs) {
    let mut configs = SourceConfigs::new();
    if handles.is_empty() {
        return (Vec::new(), configs);
    }
    let mut plans = vec![Err(Problem::of("the source has not responded in time")); handles.len()];
    let compare = async {
        let names: Vec<_> = handles.iter().map(|handle| &handle.name).collect();
        let routes = async {
            let mut link = source.connect_any().await?;
            let routes = source.locate(&mut link, &names).await?;
            configs =
                link.deleting_configs(names.iter().map(|it| &*it.topic).collect()).await.unwrap_or_default();
            Ok::<_, Problem>(routes)
        };
        let routes = routes.await.unwrap_or_else(|problem| vec![Err(problem); names.len()]);
        let mut by_leader = BTreeMap::<String, (Vec<usize>, Vec<_>)>::new();
        for (index, route) in routes.iter().enumerate() {
            match route {
                Ok(route) => by_leader
                    .entry(route.leader.to_string())
                    .or_default()
                    .extend([(index, (&*handles[index], route))]),
                Err(problem) => plans[index] = Err(problem.clone()),
            }
        }
        for (indexes, logs) in by_leader.into_values() {
            let found = plan_all(source, &logs[0].1.leader, &logs).await;
            indexes.into_iter().zip(found).for_each(|(index, plan)| plans[index] = plan);
        }
    };
    // Each plan starts as the error that the source has not responded, so a timeout needs no handling.
    let _ = timeout_at(deadline, compare).await;
    let report = |(handle, plan): (&Arc<PartitionHandle>, Result<Plan, Problem>)| {
        let offsets = offsets_of(handle, handle.leader_epoch());
        match plan {
            Ok(Plan { cut, source, .. }) => {
                let (start, from) =
                    (handle.log_start_offset(), first_removed(cut, handle.log_start_offset()));
                MirrorPartition {
                    alignment_offset: from.0,
                    // The first fetch adopts the source's log start offset.
                    skipped_offsets: (source.start.min(from) - start).max(0),
                    log_start_offset: start.0,
                    source_end_offset: source.end.0,
                    last_known_source_end_offset: source.end.0,
                    ..offsets
                }
            }
            Err(problem) => MirrorPartition { error: Some(problem.to_string().into()), ..offsets },
        }
    };
    (handles.iter().zip(plans).map(report).collect(), configs)
}

/// Compares logs with the partitions of one broker of the source.
async fn plan_all(
    source: &Source,
    address: &NodeAddress,
    logs: &[(&PartitionHandle, &Route)],
) -> Vec<Result<Plan, Problem>> {
    let compare = async {
        let mut prober = Prober { link: source.connect(address).await?, broken: None };
        let routes: Vec<_> = logs.iter().map(|(_, route)| *route).collect();
        let ends: Vec<_> = logs.iter().map(|(handle, _)| handle.view().log_end_offset()).collect();
        let mut plans = Vec::new();
        for ((handle, route), range) in
            logs.iter().zip(source.ranges(&mut prober.link, &routes, &ends).await?)
        {
            let compaction = Compaction::known(&source.broker, &route.name);
            plans.push(async { prober.plan(handle, route, range?, compaction).await }.await);
            prober.broken.take().map_or(Ok(()), Err)?;
        }
        // Before Apache Kafka 3.1, a fetch could have read a re-created topic.
        let unchanged = source.check_unchanged(&mut prober.link, &routes).await?;
        Ok(unchanged.into_iter().zip(plans).map(|(unchanged, plan)| unchanged.and(plan)).collect())
    };
    compare.await.unwrap_or_else(|problem: Problem| vec![Err(problem); logs.len()])
}

struct Prober {
    link: Link,
    /// Why the connection cannot be used any more.
    broken: Option<Problem>,
}

impl Prober {
    async fn plan(
        &mut self,
        handle: &PartitionHandle,
        route: &Route,
        source: Range<Offset>,
        compaction: Option<Compaction>,
    ) -> Result<Plan, Problem> {
        let local = handle.log_start_offset()..handle.view().log_end_offset();
        let (mut search, mut last_timestamp) = (Search::new(&local, &source), Millis::NONE);
        while let Some(wanted) = search.wanted() {
            let ours = await_tier(|| local::read(handle, wanted.start, PROBE_BYTES)).await?;
            let theirs = self.fetch(route, wanted.start, compaction).await?;
            last_timestamp = ours.iter().map(|it| it.header.max_timestamp).fold(last_timestamp, Millis::max);
            search.record(compare::runs(&ours, &theirs, wanted.end, self.link.mask));
        }
        let (end, equal_end) = (local.end, search.equal_end());
        let tiered_end = match equal_end {
            Some(end) if end < local.end => await_tier(|| Ok(handle.tiered_end())).await?,
            _ => Offset::ZERO,
        };
        // A topic that has never been mirrored was last up to date when its last record was written.
        let has_expired =
            compaction.is_some_and(|it| it.has_expired(it.caught_up_at.unwrap_or(last_timestamp)));
        let is_stale =
            has_expired && equal_end == Some(end) && self.has_gap(route, end..source.end, compaction).await?;
        let is_compacted = compaction.is_some_and(|it| it.is_local);
        let alignment =
            Alignment { local, source: source.clone(), equal_end, tiered_end, is_compacted, is_stale };
        let cut = alignment.cut();
        if equal_end.is_some() && matches!(cut, Cut::Restart(_)) {
            // Shared records are deleted only if they can be copied again. The oldest may be in a store that is down.
            self.fetch(route, source.start, compaction).await?;
        }
        Ok(Plan { cut, source, end, different: search.different() })
    }

    /// Returns whether the source may have removed a record in these offsets.
    async fn has_gap(
        &mut self,
        route: &Route,
        Range { start: mut next, end }: Range<Offset>,
        compaction: Option<Compaction>,
    ) -> Result<bool, Problem> {
        let mut bytes = 0;
        while next < end {
            let batches = self.fetch(route, next, compaction).await?;
            match batches.last().filter(|_| bytes < BACKLOG_BYTES_MAX && !compare::has_gaps(&batches, next)) {
                Some(last) => next = last.header.next_offset(),
                None => return Ok(true),
            }
            bytes += batches.iter().map(|it| it.header.size_bytes()).sum::<usize>();
        }
        Ok(false)
    }

    /// Fetches from an offset below the source's end. Only a compacted topic may have no batch from there on.
    async fn fetch(
        &mut self,
        route: &Route,
        offset: Offset,
        compaction: Option<Compaction>,
    ) -> Result<Vec<Batch>, Problem> {
        let is_compacted = compaction.is_some();
        let wait = if compaction.is_some_and(|it| it.is_local) {
            COMPACTED_WAIT_MAX
        } else {
            Timer::MirrorTierRead.or(TIER_WAIT_MAX)
        };
        let deadline = Instant::now() + wait;
        loop {
            let wanted = [Wanted { route, offset, max_bytes: PROBE_BYTES }];
            let fetched = async {
                let sent = self.link.send_fetch(&wanted, PROBE_BYTES, COMPACTED_WAIT_MAX).await?;
                self.link.receive_fetch(&sent).await
            };
            let mut response =
                fetched.await.inspect_err(|problem| self.broken = Some(problem.clone()))?.partitions;
            let is_late = Instant::now() >= deadline;
            if let Some(data) = response.pop().flatten() {
                checked(data.error_code).map_err(rejected)?;
                let batches = batches_of(data.records, offset)?;
                if !batches.is_empty() || is_late && is_compacted {
                    return Ok(batches);
                }
            }
            if is_late {
                return Err(Problem::of(format_args!(
                    "the source has returned no records for offset {offset}"
                )));
            }
            sleep(TIER_POLL_INTERVAL).await;
        }
    }
}

/// Repeats a read until the local tier has supplied its result.
async fn await_tier<T>(read: impl Fn() -> Result<Option<T>, Problem>) -> Result<T, Problem> {
    let deadline = Instant::now() + Timer::MirrorTierRead.or(TIER_WAIT_MAX);
    loop {
        match read()? {
            Some(found) => return Ok(found),
            None if Instant::now() >= deadline => return Err(Problem::of("the local tier cannot be read")),
            None => sleep(TIER_POLL_INTERVAL).await,
        }
    }
}
