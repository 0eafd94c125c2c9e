//! The fetcher of partitions with remote replication, which receives extents and downloads them.
//!
//! It keeps fetching while it downloads, so that the next object need not wait for the previous one. The leader sends
//! each extent once, and all of them again whenever a request names the partition. An extent that is dropped here
//! therefore requires that its partition is named again.
//!
//! A response with extents proves that the follower's log is a prefix of the leader's, which only grows in its epoch.
//! The bytes of an extent may thus be appended later, if the epoch is the same and the extent contains the log end. The
//! leader of a mirror also removes records, but never puts others at their offsets in the same epoch.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_model::{LeaderEpoch, Millis, Monotonic, Offset};
use ottla_protocol::Records;
use ottla_protocol::api::fetch_references::{FetchExtent, TaggedFetchRequest, TaggedFetchResponse};
use ottla_replication::{Extent, ObjectName, Phase};
use ottla_rpc::{NodeClient, RpcError, RpcNetwork};
use ottla_runtime::clock;
use smallvec::SmallVec;
use tracing::warn;

use super::{Fetcher, Round, RoundError, batches, sleep_until};
use crate::broker::partition::{FollowerTask, Replicated, Side};
use crate::broker::remote_replication::{Download, DownloadError, Shared};
use crate::broker::replication::fetcher_inbox::PartitionKey;

/// How long a follower fetches directly after a download has failed.
const PAUSE_MS: i64 = 30_000;
/// The most objects that one fetcher downloads at a time, so that all of them arrive within the timeout.
const OBJECTS_MAX: usize = 64;

/// The downloads of one fetcher.
pub struct Downloads {
    shared: Arc<Shared>,
    /// In the order of the responses, which is that of each partition's offsets.
    queue: VecDeque<Queued>,
    /// For each partition in `queue`, the leader epoch and the end of its last extent.
    ends: BTreeMap<PartitionKey, (LeaderEpoch, Offset)>,
    /// The partitions whose extents were dropped for lack of room. They are named again after the next download.
    deferred: BTreeSet<PartitionKey>,
    /// Until this monotonic time, requests have no hash.
    paused_until: Monotonic,
}

struct Queued {
    download: Download,
    /// The partition, the leader epoch and the offsets of each extent.
    runs: Vec<(PartitionKey, LeaderEpoch, Range<Offset>)>,
    objects: usize,
}

/// What ends the wait of a round.
enum Event {
    Response(Result<TaggedFetchResponse, RpcError>),
    Downloaded(Result<Vec<Bytes>, DownloadError>),
    /// A command has arrived, or a delayed partition is due.
    Changed,
}

impl Downloads {
    pub fn new(shared: Arc<Shared>) -> Self {
        let (queue, ends, deferred) = Default::default();
        Self { shared, queue, ends, deferred, paused_until: Monotonic::NONE }
    }

    async fn next(&mut self) -> Result<Vec<Bytes>, DownloadError> {
        match self.queue.front_mut() {
            Some(first) => first.download.finished().await,
            None => std::future::pending().await,
        }
    }
}

impl Fetcher {
    /// Sends requests and appends finished downloads until a response has been processed.
    pub(super) async fn round_with_references(
        &mut self,
        downloads: &mut Downloads,
        network: &RpcNetwork,
    ) -> Result<Round, RoundError> {
        while !self.inbox.is_stopped() {
            self.take();
            // Without a session, the leader would repeat its extents at once.
            let may_send = |fetcher: &Self, downloads: &Downloads| match fetcher.in_flight() {
                0 => fetcher.session.is_open() || downloads.queue.is_empty(),
                count => count == 1 && fetcher.session.is_open(),
            };
            let request = match self.in_flight() {
                _ if !may_send(self, downloads) => None,
                0 => self.next_request(),
                _ => self.pipelined_request(),
            };
            if let Some(request) = request {
                let hash =
                    if clock::steady() < downloads.paused_until { 0 } else { downloads.shared.store_hash };
                self.send(network, request, |request| TaggedFetchRequest::new(request, hash)).await?;
            } else if self.in_flight() == 0 && downloads.queue.is_empty() {
                return Ok(Round::Idle);
            }
            let due = self.session.next_due().filter(|_| may_send(self, downloads));
            let event = tokio::select! {
                biased;
                downloaded = downloads.next() => Event::Downloaded(downloaded),
                response = receive(&mut self.client) => Event::Response(response),
                () = self.inbox.changed.notified() => Event::Changed,
                () = sleep_until(due), if due.is_some() => Event::Changed,
            };
            match event {
                Event::Response(response) => return self.apply_tagged(downloads, response?).await,
                Event::Downloaded(result) => self.apply_download(downloads, result).await,
                Event::Changed => {}
            }
        }
        Ok(Round::Fetched)
    }

    fn in_flight(&self) -> usize {
        self.client.as_ref().map_or(0, NodeClient::in_flight)
    }

    /// Starts the download of a response's extents, and applies the rest of it as any other response.
    async fn apply_tagged(
        &mut self,
        downloads: &mut Downloads,
        response: TaggedFetchResponse,
    ) -> Result<Round, RoundError> {
        let mut offered = Vec::new();
        let response = response.split(|topic_id, data| {
            let (data, extents) = data.split();
            if !extents.is_empty() && data.error_code == 0 && data.diverging_epoch.end_offset < 0 {
                offered.push(((topic_id, data.partition_index), extents));
            }
            data
        });
        self.session.on_response(response.error_code, response.session_id).map_err(RoundError::Rejected)?;
        self.start_download(downloads, offered);
        self.apply_response(response).await.map(|()| Round::Fetched)
    }

    /// Downloads the extents that continue each partition, as far as there is room for them.
    fn start_download(&mut self, downloads: &mut Downloads, offered: Vec<(PartitionKey, Vec<FetchExtent>)>) {
        let (used, limit) = downloads.shared.download_usage();
        // An idle fetcher always gets room for an object, so that other leaders cannot starve it.
        let floor = if downloads.queue.is_empty() { downloads.shared.settings().object_bytes_max } else { 0 };
        let mut room = limit.saturating_sub(used).max(floor);
        let objects_max = OBJECTS_MAX.saturating_sub(downloads.queue.iter().map(|it| it.objects).sum());
        let (mut runs, mut extents, mut objects) = (Vec::new(), Vec::new(), BTreeSet::new());
        for (key, offered) in offered {
            let Some(followed) = self.session.find_if_current(&key) else { continue };
            let (epoch, offset) = (followed.state.leader_epoch(), followed.state.offset());
            if followed.asked != (epoch, offset) || followed.state.phase() != Phase::Fetching {
                continue;
            }
            let queued = downloads.ends.get(&key).filter(|(known, _)| *known == epoch);
            let mut end = queued.map_or(offset, |(_, end)| offset.max(*end));
            for extent in offered.iter().map(extent_of) {
                if extent.offsets.end <= end {
                    continue;
                }
                let is_first = downloads.queue.is_empty() && extents.is_empty();
                let fits = extent.length as usize <= room
                    && (objects.len() < objects_max || objects.contains(&extent.object));
                if extent.offsets.start > end || !(fits || is_first) {
                    downloads.deferred.insert(key);
                    break;
                }
                if followed.handle.is_throttled(Side::Follower) {
                    self.quotas.record(Side::Follower, extent.length.into(), clock::steady());
                }
                (end, room) = (extent.offsets.end, room.saturating_sub(extent.length as usize));
                downloads.ends.insert(key, (epoch, end));
                objects.insert(extent.object);
                runs.push((key, epoch, extent.offsets.clone()));
                extents.push(extent);
            }
        }
        if !extents.is_empty() {
            let download = Download::start(&downloads.shared, self.leader, extents);
            downloads.queue.push_back(Queued { download, runs, objects: objects.len() });
        } else if downloads.queue.is_empty() {
            // No download will end the wait of these partitions.
            for key in std::mem::take(&mut downloads.deferred) {
                let Some(slot) = self.session.find(&key).map(|it| it.slot) else { continue };
                self.back_off(slot);
                self.session.touch(slot);
            }
        }
    }

    /// Appends the batches of the oldest download, or falls back to direct replication if it has failed.
    async fn apply_download(&mut self, downloads: &mut Downloads, result: Result<Vec<Bytes>, DownloadError>) {
        let queued = downloads.queue.pop_front().expect("invariant: only a queued download finishes");
        for key in std::mem::take(&mut downloads.deferred) {
            self.session.touch_key(&key);
        }
        let bytes = match result {
            Ok(bytes) => bytes,
            Err(error) => return self.pause(downloads, &queued, &error),
        };
        // The extents of a partition are adjacent.
        let mut rest = bytes.into_iter();
        for runs in queued.runs.chunk_by(|a, b| a.0 == b.0) {
            let (key, epoch, start) = (runs[0].0, runs[0].1, runs[0].2.start);
            let is_appended = self.append_runs((key, epoch, start), rest.by_ref().take(runs.len()).collect());
            if !is_appended || downloads.ends.get(&key) == Some(&(epoch, runs[runs.len() - 1].2.end)) {
                downloads.ends.remove(&key);
            }
            self.session.touch_key(&key);
        }
        self.write().await;
    }

    /// Queues the append of the batches in `runs` that the log lacks. The runs are consecutive and begin at `start`.
    /// Returns whether they continue the log.
    fn append_runs(
        &mut self,
        (key, epoch, start): (PartitionKey, LeaderEpoch, Offset),
        runs: Vec<Bytes>,
    ) -> bool {
        let (leader, backoff_ms) = (self.leader.0, self.backoff_ms());
        let Some(followed) = self.session.find(&key) else { return false };
        let (state, handle) = (&mut followed.state, &followed.handle);
        if state.leader_epoch() != epoch
            || state.offset() < start
            || !matches!(state.phase(), Phase::Fetching | Phase::Syncing)
        {
            return false;
        }
        let mut missing = SmallVec::new();
        for run in runs {
            match batches(Some(&Records::Bytes(run)), epoch) {
                Ok(all) => {
                    missing.extend(all.into_iter().filter(|it| it.header.next_offset() > state.offset()))
                }
                Err(error) => {
                    warn!(partition = %handle.name, leader, %error, "rejecting a corrupt batch from the leader");
                    state.fail(clock::steady(), backoff_ms);
                    return false;
                }
            }
        }
        // The leader's current offsets arrive with the next response.
        let (high_watermark, log_start) = (handle.view().high_watermark(), handle.log_start_offset());
        let replicated = Replicated { epoch, batches: missing, high_watermark, log_start };
        self.writes.push(handle, followed.slot, FollowerTask::Append(replicated));
        true
    }

    /// Cancels all downloads, and requests their partitions again without the hash.
    fn pause(&mut self, downloads: &mut Downloads, failed: &Queued, error: &DownloadError) {
        let now = clock::steady();
        if now >= downloads.paused_until {
            warn!(leader = self.leader.0, %error, "cannot download replicated records: fetching directly for 30 s");
        }
        downloads.paused_until = now + PAUSE_MS;
        downloads.ends.clear();
        for queued in std::mem::take(&mut downloads.queue).iter().chain([failed]) {
            queued.runs.iter().for_each(|(key, ..)| self.session.touch_key(key));
        }
    }
}

async fn receive(client: &mut Option<NodeClient>) -> Result<TaggedFetchResponse, RpcError> {
    match client.as_mut().filter(|client| client.in_flight() > 0) {
        Some(client) => client.receive::<TaggedFetchRequest>().await,
        None => std::future::pending().await,
    }
}

fn extent_of(extent: &FetchExtent) -> Extent {
    Extent {
        offsets: Offset(extent.base_offset)..Offset(extent.end_offset),
        object: ObjectName { time: Millis(extent.object_time_ms), id: extent.object_id as u64 },
        position: extent.position,
        length: extent.length,
        crc: extent.crc,
    }
}
