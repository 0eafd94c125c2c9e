//! The fetch of a follower that accepts references. For a topic with remote replication, it gets extents where there
//! are some, and records elsewhere. While it is in the ISR, it gets nothing that has not been released.
//!
//! Outside the ISR of a compacted topic, it gets only records. It may have missed tombstones, and must then stay below
//! the high watermark, which a download does not carry.
//!
//! The follower keeps fetching from the same offset while it downloads. With one download at a time, each record would
//! also wait for the rest of the previous one, on the slower of two followers. Its session therefore remembers which
//! extents it has been sent, until a request names the partition again.
//!
//! A direct read that finds no batch below the next extent continues past it. Compaction may have removed them all, and
//! the follower would never advance.

use std::sync::Arc;

use ottla_commit_log::ReadLimit;
use ottla_model::{ErrorCode, NodeId, Offset};
use ottla_protocol::api::fetch::FetchRequest;
use ottla_protocol::api::fetch_references::{FetchExtent, TaggedPartitionData};
use ottla_replication::{DirectCause, Extent, Offer};
use ottla_runtime::clock;

use super::{Follower, Position};
use crate::api::context::RequestContext;
use crate::api::handlers::records::fetch::passes::{Found, Passes, Reader};
use crate::api::handlers::records::fetch::responses::FetchError;
use crate::api::long_poll::Wait;
use crate::api::response::EncodedResponse;
use crate::broker::Broker;
use crate::broker::fetch_session::{Report, Reread, SessionPartition};
use crate::broker::partition::{PartitionHandle, SharedReleases, Side, Waiter};

/// The limit on the bytes that one response refers to. `replica.fetch.max.bytes` does not apply: a partition could
/// then replicate only that much for each download.
const REFERENCED_BYTES_MAX: usize = 64 << 20;
/// The most extents of a partition from its fetch offset on that a follower is sent.
const EXTENTS_MAX: usize = 64;

/// Returns why a follower whose request has `store_hash` gets only records, or `None` if it may get extents.
pub fn direct_cause(broker: &Broker, follower: NodeId, store_hash: i64) -> Option<DirectCause> {
    let (rack, image) = (broker.context.config.rack.as_deref(), broker.image());
    if rack.is_some() && image.cluster.broker(follower).and_then(|it| it.rack.as_deref()) == rack {
        return Some(DirectCause::SameRack);
    }
    match &broker.remote_replication {
        None => Some(DirectCause::NoStore),
        Some(_) if store_hash == 0 => Some(DirectCause::FollowerDeclined),
        Some(remote) => (remote.shared.store_hash != store_hash).then_some(DirectCause::OtherStore),
    }
}

/// Counts the `bytes` that an ordinary read of a topic with remote replication has returned.
#[cold]
pub(super) fn sent_directly(follower: &Follower<'_>, handle: &PartitionHandle, bytes: usize) {
    let cause = direct_cause(follower.broker, follower.id, follower.store_hash);
    if let Some(releases) = handle.releases().filter(|_| cause.is_some()) {
        releases.lock().declined(follower.id);
    }
    follower.broker.replication.routes.add_direct(cause.unwrap_or(DirectCause::CatchUp), bytes as u64);
}

pub async fn fetch(
    broker: &Broker,
    context: &RequestContext,
    request: FetchRequest,
    (id, store_hash): (NodeId, i64),
) -> Result<EncodedResponse, FetchError> {
    let mut follower = Follower::new(broker, &request, id, store_hash);
    let budget = broker.read_budget(request.min_bytes, request.max_bytes, None);
    let wait = Wait::new(context.long_poll.as_deref(), request.max_wait_ms);
    let session =
        broker.follower_sessions.begin(request, context.api_version, wait.now(), |partition, waiter| {
            follower.note_progress(partition, waiter)
        });
    follower.end_pass();
    let session = session?;
    session.waiter.record_fetch(clock::steady());
    let mut passes =
        Passes::new((broker, context), session, wait, budget, ReferenceReader { follower, bytes: 0 });
    passes.read().await?;
    passes.complete().await?;
    passes.session.lock()?.sent(|_, _| ());
    Ok(passes.found.response.finish(Vec::new())?)
}

struct ReferenceReader<'a> {
    follower: Follower<'a>,
    /// The total length of the extents in the response. The first pass that finds any is the last.
    bytes: usize,
}

impl ReferenceReader<'_> {
    /// Reports how well the follower keeps up with the releases, and returns the route at its fetch offset.
    fn offer(
        &mut self,
        handle: &PartitionHandle,
        releases: &SharedReleases,
        offset: Offset,
        is_in_sync: bool,
    ) -> Offer {
        let remote = self.follower.broker.remote_replication.as_ref();
        let settings = remote.expect("invariant: a broker with releases has a store").shared.settings();
        let (id, now, mut releases) = (self.follower.id, clock::steady(), releases.lock());
        // The high watermark waits for a caught-up follower outside the ISR, so that one must be close.
        let is_close = |time: &_| is_in_sync || now - *time <= settings.download_timeout.as_millis() as i64;
        if let Some(time) = releases.fetched(id, offset, now).filter(is_close) {
            self.follower.shards.insert(handle.caught_up(id, releases.epoch(), time));
        }
        releases.forget_before(clock::steady() + -settings.offered_ms_max());
        match releases.offer(offset, EXTENTS_MAX) {
            // The high watermark may be past the releases, and a follower must reach it to join the ISR.
            Offer::Held if !is_in_sync => {
                Offer::Records { end: handle.view().log_end_offset(), cause: DirectCause::CatchUp }
            }
            offer => offer,
        }
    }

    /// Returns the extents past `sent_end` that fit into the response.
    fn admit(&mut self, mut extents: Vec<Extent>, sent_end: Offset) -> Vec<Extent> {
        extents.retain(|extent| extent.offsets.end > sent_end);
        let fitting = extents.iter().take_while(|extent| {
            let fits = self.bytes == 0 || self.bytes + extent.length as usize <= REFERENCED_BYTES_MAX;
            self.bytes += if fits { extent.length as usize } else { 0 };
            fits
        });
        let count = fitting.count();
        extents.truncate(count);
        extents
    }
}

impl Reader for ReferenceReader<'_> {
    fn read(
        &mut self,
        partition: &mut SessionPartition,
        waiter: &Arc<Waiter>,
        found: &mut Found<'_>,
    ) -> Result<(Report, Reread), ErrorCode> {
        let (broker, mut noted_by, mut sent_end) =
            (self.follower.broker, partition.noted_by, partition.referenced);
        let (resolved, handle) = partition.resolve(&broker.partitions, waiter)?;
        let request = &resolved.request;
        let (position @ (Position::InSync | Position::OutOfSync), Some(releases)) =
            (self.follower.check(handle, request)?, handle.releases())
        else {
            return self.follower.read(partition, waiter, found);
        };
        let (offset, is_in_sync) = (Offset(request.fetch_offset), matches!(position, Position::InSync));
        if !is_in_sync && handle.rules.load().compacted {
            return self.follower.read(partition, waiter, found);
        }
        let offer = self.offer(handle, &releases, offset, is_in_sync);
        if !is_in_sync || noted_by != Some((handle.slot, handle.leader_epoch())) {
            noted_by = Some(self.follower.push_progress(handle, request));
        }
        let throttle = handle.is_throttled(Side::Leader).then_some(&broker.replication.quotas);
        let is_throttled = !is_in_sync
            && throttle.is_some_and(|it| it.is_exceeded(&broker.context, Side::Leader, clock::steady()));
        let (mut read, mut extents) = (handle.read_offsets(ReadLimit::LogEnd), Vec::new());
        // Whether a limit has left out something that the follower could have had.
        let (mut is_cut, mut bytes) = (false, 0);
        match offer {
            _ if is_throttled => {}
            Offer::Held => {}
            Offer::Records { end, cause } => {
                let max_bytes = request.partition_max_bytes.max(0) as usize;
                read = handle
                    .read_below((offset, end), max_bytes, &mut found.budget)
                    .map_err(|it| it.error_code())?;
                (is_cut, bytes) = (read.records.size_bytes == 0, read.records.size_bytes as u64);
                broker.replication.routes.add_direct(cause, bytes);
            }
            Offer::Extents(all) => {
                let end = all.last().map_or(offset, |last| last.offsets.end);
                extents = self.admit(all, sent_end);
                sent_end = extents.last().map_or(sent_end, |last| last.offsets.end);
                (is_cut, bytes) = (sent_end < end, releases.lock().referenced(self.follower.id, &extents));
                broker.replication.routes.add_by_reference(bytes);
            }
        }
        if let Some(quotas) = throttle {
            quotas.record(Side::Leader, bytes, clock::steady());
        }
        // A release lists the partition. The rechecks report that a follower which waits for one is caught up.
        let reread = match is_cut || !is_in_sync {
            true => Reread::InNextPass,
            false if read.offsets.high_watermark < handle.view().log_end_offset() => Reread::AtRecheck,
            false => Reread::Never,
        };
        let report = if extents.is_empty() {
            found.add(resolved, read)
        } else {
            (found.budget.found_bytes, found.budget.is_urgent) = (found.budget.found_bytes + 1, true);
            let report = Report::included(read.offsets, extents.iter().map(|it| it.length as usize).sum());
            let data = found.response.data(request.partition, read);
            let tagged = TaggedPartitionData::new(data, extents.iter().map(to_wire).collect());
            found.response.add(&resolved.topic, &tagged);
            report
        };
        (partition.noted_by, partition.referenced) = (noted_by, sent_end);
        Ok((report, reread))
    }

    fn end_pass(&mut self) {
        self.follower.end_pass();
    }
}

fn to_wire(extent: &Extent) -> FetchExtent {
    FetchExtent {
        base_offset: extent.offsets.start.0,
        end_offset: extent.offsets.end.0,
        object_time_ms: extent.object.time.0,
        object_id: extent.object.id as i64,
        position: extent.position,
        length: extent.length,
        crc: extent.crc,
    }
}
