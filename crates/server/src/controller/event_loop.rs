//! The thread that owns the quorum, the controller and the metadata loader. Every node has one; on a broker it only
//! observes the quorum and publishes images.
//!
//! Each pass drains the inbox: controller requests are decided one by one and their records appended, and quorum
//! messages go through the state machine. The thread then sends outgoing messages, syncs once for all appends,
//! publishes committed records and releases the responses that waited for them. Many requests therefore share one sync,
//! followers write concurrently with the leader, and a client sees its change once it has the response. A broker's
//! request never waits for another node to apply the change to its disks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI16, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use bytes::Bytes;
use ottla_controller::{ControllerConfig, ExitDetector, ProbeTicket};
use ottla_metadata::ReplayError;
use ottla_metadata::features::MetadataVersion;
use ottla_metadata::joining::Obstacle;
use ottla_model::{LeaderEpoch, Millis, Monotonic, NodeId, Now, Offset};
use ottla_protocol::EncodeError;
use ottla_protocol::records::metadata::MetadataRecord;
use ottla_raft::{Endpoint, Outgoing, ReplicaKey, Role, Token};
use tokio::sync::{mpsc, oneshot};

use super::events::RetainedLog;
use super::full_disk;
use super::handle::{
    Atomicity, ControllerError, Decision, Message, QuorumInfo, QuorumLeader, Recipient, Release,
};
use super::known_controllers::KnownControllers;
use super::leadership::{Active, Intervals};
use super::status::QuorumMeter;
use super::syncer::Syncer;
use crate::metadata::MetadataLoader;
use crate::quorum::snapshots::Snapshots;
use crate::quorum::wire::Reply;
use crate::quorum::{Driver, QuorumError, batches};
use ottla_rpc::NodeAddress;
use ottla_runtime::clock;
use ottla_runtime::loops;
use ottla_runtime::watch;

/// Messages handled before a sync; more wait for the next.
const MESSAGES_PER_SYNC_MAX: usize = 1000;
const BROKER_SYNC_INTERVAL_MS: i64 = 5000;

/// How long no-op records may stay unsynced if nothing else is appended. Every sync of a growing file makes the file
/// system's journal delay all other writers.
const NO_OP_SYNC_DELAY_MS: i64 = 5_000;

/// A fatal error of the controller thread.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    #[error("cannot start the thread that publishes metadata: {0}")]
    Thread(std::io::Error),
    #[error("cannot replay a metadata record: {0}")]
    Replay(#[from] ReplayError),
    #[error("cannot encode a metadata record: {0}")]
    Encode(#[from] ottla_protocol::EncodeError),
}

/// Slow work that runs off the controller thread. Its argument is the current time.
pub(super) type BackgroundJob = Box<dyn FnOnce(Millis) + Send>;
pub(super) type RunInBackground = Box<dyn FnMut(BackgroundJob) -> std::io::Result<()> + Send>;

/// The state of the controller thread.
pub struct ControllerThread {
    pub driver: Driver,
    pub loader: MetadataLoader,
    /// Sends a request to another quorum node.
    pub send_request: Box<dyn FnMut(Outgoing) + Send>,
    pub run_in_background: RunInBackground,
    /// Starts a probe of a broker's port, whose outcome arrives in the inbox.
    pub start_probe: Box<dyn FnMut(ProbeTicket) + Send>,
    pub exits: ExitDetector,
    pub known_controllers: KnownControllers,
    /// Set while this node is the active controller.
    pub active: Option<Active>,
    pub controller_config: ControllerConfig,
    pub seed: [u64; 2],
    /// Records of the snapshot that formatting wrote, for a leader that finds no others.
    pub bootstrap: Vec<MetadataRecord>,
    /// Offsets of the brokers' registration records.
    pub registered_at: BTreeMap<NodeId, Offset>,
    /// Pending quorum requests from other nodes.
    pub waiting: BTreeMap<Token, oneshot::Sender<Reply>>,
    pub next_token: u64,
    pub inbox: mpsc::UnboundedReceiver<Message>,
    pub self_sender: mpsc::UnboundedSender<Message>,
    /// For ApiVersions.
    pub kraft_version: Arc<AtomicI16>,
    pub leader: watch::Sender<QuorumLeader>,
    /// The voter with this node's id and another directory id that the last warning was about.
    pub conflicting_voter: Option<ReplicaKey>,
    /// `None` before the thread runs and while it stops; syncs are then synchronous.
    pub syncer: Option<Syncer>,
    pub snapshots: Snapshots,
    pub intervals: Intervals,
    pub is_controller: bool,
    /// When a node that is only a broker syncs next. It does not vote, but the listing of its directory can only say up
    /// to where the synced records are committed, and that protects them from a leader with an older history.
    pub next_broker_sync: Monotonic,
    /// Set while only no-op records are unsynced: their start and end offsets, and when the sync is due.
    pub deferred_sync: Option<(Offset, Offset, Monotonic)>,
    pub listener: String,
    /// Notified when this node has given up leadership before a stop.
    pub handing_over: Option<oneshot::Sender<()>>,
    pub meter: QuorumMeter,
    /// Whether the loss of the quorum has been logged, and its return has not.
    pub has_lost_quorum: bool,
}

impl ControllerThread {
    pub async fn run(mut self) -> Result<(), Fault> {
        loop {
            let deadline = self.next_deadline();
            let timeout = Duration::from_millis((deadline - clock::steady()).max(0) as u64);
            let next = match loops::receive(&mut self.inbox, timeout).await {
                Ok(message) => Some(message),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return Ok(self.close(clock::read()).await?),
            };
            let now = clock::read();
            if let Some(active) = &mut self.active {
                active.controller.was_paused(now.steady - deadline);
            }
            if let Some(stopped) = self.pass(now, next)? {
                if let Some(syncer) = self.syncer.take() {
                    syncer.end().await;
                }
                self.settle(now)?;
                self.close(now).await?;
                // Release the directory first, because the caller may reopen it.
                drop(self);
                let _ = stopped.send(());
                return Ok(());
            }
        }
    }

    /// Handles `first` and the messages in the inbox, then the timers. On a stop request, returns early with the sender
    /// to notify once the thread has stopped.
    pub fn pass(&mut self, now: Now, first: Option<Message>) -> Result<Option<oneshot::Sender<()>>, Fault> {
        let (mut next, mut handled) = (first, 0);
        while let Some(message) = next.take() {
            if let Some(stopped) = self.handle(now, message)? {
                return Ok(Some(stopped));
            }
            handled += 1;
            if handled < MESSAGES_PER_SYNC_MAX {
                next = self.inbox.try_recv().ok();
            }
        }
        self.driver.tick(now)?;
        self.tick(now)?;
        self.settle(now)?;
        if let Some(Active { controller, .. }) = &self.active {
            let probes =
                self.exits.take_probes(now.steady, |watch| controller.is_unfenced(watch.broker, watch.epoch));
            probes.into_iter().for_each(&mut self.start_probe);
        }
        Ok(None)
    }

    fn handle(&mut self, now: Now, message: Message) -> Result<Option<oneshot::Sender<()>>, Fault> {
        match message {
            Message::Limited(message, _place) => return self.handle(now, *message),
            Message::Decide(decide) => {
                let raft = self.driver.raft();
                let leads = |active: &&mut Active| raft.is_leader() && active.epoch == raft.epoch();
                let active = self.active.as_mut().filter(leads);
                let controller = active.map(|active| &mut active.controller);
                let decision = decide(now.steady, controller.ok_or(ControllerError::NotController), raft);
                self.perform(now, decision)?;
            }
            Message::Lost(broker, epoch) => {
                if let Some(active) = &mut self.active {
                    active.controller.lost(now.steady, broker, epoch);
                }
            }
            Message::Watch(event) => {
                let (exited, raft) = (self.exits.observe(now.steady, event), self.driver.raft());
                let active = self.active.as_ref().filter(|it| raft.is_leader() && it.epoch == raft.epoch());
                if let Some((watch, active)) = exited.zip(active) {
                    let records = active.controller.fence_exited_broker(watch.broker, watch.epoch);
                    self.perform_unrequested(now, records)?;
                }
            }
            Message::DescribeQuorum(reply) => {
                let _ = reply.send(self.describe(now));
            }
            Message::Status(reply) => {
                let _ = reply.send(self.meter.status(self.driver.raft()));
            }
            Message::RetainedLog(reply) => {
                let _ = reply.send(RetainedLog::of(&self.driver));
            }
            Message::Quorum(request, reply) => {
                let token = Token(self.next_token);
                self.next_token += 1;
                self.waiting.insert(token, reply);
                self.driver.request(now, token, request)?;
            }
            Message::Answered(id, result) => self.driver.answered(now, id, result)?,
            Message::AddPublisher(publisher, added) => {
                let sender = self.self_sender.clone();
                // The send fails only if the thread has already stopped.
                let published = move |offset| drop(sender.send(Message::Published(offset)));
                self.loader.add_publisher(publisher, added, published).map_err(Fault::Thread)?;
            }
            Message::Published(offset) => {
                self.loader.published(offset);
                self.release();
            }
            Message::SnapshotWritten(id) => {
                self.snapshots.written(id);
                self.driver.snapshots_changed(now)?;
            }
            Message::Synced(outcome) => {
                if let Some(syncer) = &mut self.syncer {
                    syncer.is_idle = true;
                }
                self.driver.synced(now, outcome)?;
            }
            Message::HandOver(done) => {
                self.handing_over = Some(done);
                self.driver.shutdown(now)?;
            }
            Message::Stop(stopped) => return Ok(Some(stopped)),
        }
        Ok(None)
    }

    /// Sends, syncs and publishes the effects of the messages handled so far, until nothing is left to do.
    pub fn settle(&mut self, now: Now) -> Result<(), Fault> {
        loop {
            self.send();
            if self.is_sync_due(now) {
                self.sync(now)?;
            }
            // Publish the version before the response to the request that raised it.
            let kraft_version = self.driver.raft().history().kraft_version();
            self.kraft_version.store(kraft_version, Ordering::Relaxed);
            self.deliver(now)?;
            self.follow_leadership(now)?;
            if !self.is_sync_due(now) {
                break;
            }
            if self.syncer.is_some() {
                self.sync(now)?;
                break;
            }
        }
        self.meter.observe(now.steady, self.driver.raft(), self.effective_end());
        self.warn_of_lost_quorum();
        self.warn_of_conflicting_voter();
        // Also release the responses that depend on no new record.
        self.release();
        self.send();
        if self.driver.raft().may_stop()
            && let Some(done) = self.handing_over.take()
        {
            let _ = done.send(());
        }
        Ok(())
    }

    fn is_sync_due(&self, now: Now) -> bool {
        (self.is_controller || now.steady >= self.next_broker_sync)
            && self.driver.is_dirty()
            && self.deferred_sync_deadline().is_none_or(|until| now.steady >= until)
    }

    /// Starts a sync in the background, so that this thread can keep handling requests. Only one sync runs at a time.
    fn sync(&mut self, now: Now) -> Result<(), Fault> {
        self.next_broker_sync = now.steady + BROKER_SYNC_INTERVAL_MS;
        match &mut self.syncer {
            None => self.driver.flush(now)?,
            Some(syncer) if syncer.is_idle => {
                if let Some(job) = self.driver.sync_job() {
                    syncer.start(job);
                }
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn deferred_sync_deadline(&self) -> Option<Monotonic> {
        let (_, end, until) = self.deferred_sync?;
        (end == self.driver.raft().end().offset).then_some(until)
    }

    /// Returns the offset after the last record that is not a no-op. Responses wait for this offset to be committed.
    fn effective_end(&self) -> Offset {
        let end = self.driver.raft().end().offset;
        self.deferred_sync.filter(|(_, until, _)| *until == end).map_or(end, |(begin, ..)| begin)
    }

    fn send(&mut self) {
        for (token, reply) in self.driver.take_replies() {
            if let Some(waiting) = self.waiting.remove(&token) {
                // The requester may have disconnected.
                let _ = waiting.send(reply);
            }
        }
        for outgoing in self.driver.take_requests() {
            (self.send_request)(outgoing);
        }
    }

    pub fn perform(&mut self, now: Now, decision: Decision) -> Result<(), Fault> {
        let Decision { recipient, mut records, atomicity, kraft_version, release } = decision;
        let Some(active) = &self.active else {
            release(Err(ControllerError::NotController));
            return Ok(());
        };
        let mut values = encode(active.controller.image().metadata_version(), &records)?;
        let batches = batches::batch_lengths(&values);
        let Some(batches) = batches.filter(|all| all.len() <= 1 || atomicity == Atomicity::Splittable) else {
            release(Err(ControllerError::TooManyRecords));
            return Ok(());
        };
        if recipient == Recipient::Client && !full_disk::has_room(&self.driver, &records, &values) {
            release(Err(ControllerError::DiskFull));
            return Ok(());
        }
        for length in batches {
            let rest = (records.split_off(length), values.split_off(length));
            self.append(now, records, &values)?;
            (records, values) = rest;
        }
        if let Some(version) = kraft_version {
            self.driver.set_kraft_version(now, version)?;
        }
        let end = self.driver.raft().end().offset;
        let rests_on = self.effective_end();
        match &mut self.active {
            Some(active) => {
                active.controller.advance(end);
                active.pending(recipient).push_back((rests_on, release));
            }
            None => release(Err(ControllerError::NotController)),
        }
        Ok(())
    }

    /// Appends records for which no response waits.
    fn perform_unrequested(&mut self, now: Now, records: Vec<MetadataRecord>) -> Result<(), Fault> {
        let (recipient, atomicity) = (Recipient::Broker, Atomicity::Splittable);
        let release: Release = Box::new(|_| ());
        self.perform(now, Decision { recipient, records, atomicity, kraft_version: None, release })
    }

    /// Appends the records, encoded as `values`, as one batch and replays them in the controller immediately.
    fn append(&mut self, now: Now, records: Vec<MetadataRecord>, values: &[Bytes]) -> Result<(), Fault> {
        let Some(active) = self.active.as_mut().filter(|_| !records.is_empty()) else { return Ok(()) };
        active.controller.replay(now.steady, self.driver.raft().end().offset, &records)?;
        active.last_append = now.steady;
        self.meter.decided(&records);
        let is_no_op = records.iter().all(|record| matches!(record, MetadataRecord::NoOp(_)));
        let begin = self.effective_end();
        let until = match self.driver.is_dirty() {
            false => Some(now + NO_OP_SYNC_DELAY_MS),
            true => self.deferred_sync_deadline(),
        };
        if self.driver.append(now, records, values)?.is_err() {
            self.deactivate();
            return Ok(());
        }
        let end = self.driver.raft().end().offset;
        self.deferred_sync = until.filter(|_| is_no_op).map(|until| (begin, end, until));
        Ok(())
    }

    fn tick(&mut self, now: Now) -> Result<(), Fault> {
        while let Some(active) = &mut self.active {
            let records = active.due(now.steady, &self.intervals);
            if records.is_empty() {
                break;
            }
            // No-op records would use up the space that is reserved for the metadata log.
            if self.driver.is_disk_full() && matches!(records[..], [MetadataRecord::NoOp(_)]) {
                active.last_append = now.steady;
                break;
            }
            self.perform_unrequested(now, records)?;
        }
        if self.snapshots.clean(now, &mut self.driver)? {
            self.driver.snapshots_changed(now)?;
        }
        Ok(())
    }

    pub fn next_deadline(&self) -> Monotonic {
        let active = self
            .active
            .as_ref()
            .map_or(Monotonic::MAX, |active| active.deadline(&self.intervals).min(self.exits.deadline()));
        let is_waiting = self.driver.is_dirty() && self.syncer.as_ref().is_none_or(|syncer| syncer.is_idle);
        let sync = self.deferred_sync_deadline().filter(|_| is_waiting).unwrap_or(Monotonic::MAX);
        active.min(self.driver.deadline()).min(self.snapshots.next_clean()).min(sync)
    }

    /// Releases the responses whose records are committed and, for clients, published.
    fn release(&mut self) {
        let high_watermark = self.driver.raft().high_watermark().unwrap_or(Offset::ZERO);
        if let Some(active) = &mut self.active {
            active.release(high_watermark, self.loader.published_end(high_watermark));
        }
    }

    /// Publishes committed records and releases the responses that waited for them.
    fn deliver(&mut self, now: Now) -> Result<(), Fault> {
        let Some(delivery) = self.driver.deliver() else { return Ok(()) };
        if let Some(snapshot) = delivery.snapshot {
            self.note_snapshot(snapshot.id.end, &snapshot.records);
            self.loader.load_snapshot(snapshot.id, snapshot.timestamp, &snapshot.records)?;
            self.snapshots.installed(now, snapshot.id, snapshot.timestamp);
        }
        for batch in &delivery.batches {
            self.snapshots.delivered(batch.size_bytes);
            for (record, offset) in batch.records.iter().zip(batch.base.0..) {
                self.note_registration(Offset(offset), record);
            }
        }
        self.loader.load(&delivery.batches)?;
        if self.driver.raft().has_caught_up() {
            self.loader.caught_up();
        }
        self.release();
        if let Some(last) = delivery.batches.last() {
            self.snapshot_if_due(now, last.end)?;
        }
        Ok(())
    }

    /// Replaces the known broker registrations with those of a snapshot.
    pub fn note_snapshot(&mut self, end: Offset, records: &[MetadataRecord]) {
        self.registered_at.clear();
        for record in records {
            self.note_registration(Offset(end.0 - 1), record);
        }
    }

    fn note_registration(&mut self, offset: Offset, record: &MetadataRecord) {
        match record {
            MetadataRecord::RegisterBroker(record) => {
                self.registered_at.insert(NodeId(record.broker_id), offset);
            }
            MetadataRecord::UnregisterBroker(record) => {
                self.registered_at.remove(&NodeId(record.broker_id));
                self.exits.remove(NodeId(record.broker_id));
            }
            _ => {}
        }
    }

    /// Activates or deactivates the controller to match the quorum's leadership, and publishes the current leader.
    fn follow_leadership(&mut self, now: Now) -> Result<(), Fault> {
        let raft = self.driver.raft();
        let (epoch, leads) = (raft.epoch(), raft.is_leader());
        // Everything of earlier leaders is in the image as soon as something of this epoch is committed.
        let has_begun = leads && raft.high_watermark() > raft.epoch_start();
        if self.active.as_ref().is_some_and(|active| !leads || active.epoch != epoch) {
            self.deactivate();
        }
        if has_begun && self.active.is_none() {
            self.activate(now)?;
        }
        let raft = self.driver.raft();
        let address = |endpoints: &[Endpoint]| {
            let endpoint = endpoints.iter().find(|endpoint| endpoint.listener == self.listener)?;
            Some(NodeAddress { host: endpoint.host.clone(), port: endpoint.port })
        };
        let voters =
            raft.voters().iter().filter_map(|voter| Some((voter.key.id, address(&voter.endpoints)?)));
        let other_controllers =
            self.known_controllers.others(voters, raft.leader().zip(address(raft.leader_endpoints())));
        let leader = QuorumLeader {
            epoch,
            leader: raft.leader(),
            // A resigned leader still has its own endpoints, and must not forward requests to itself.
            address: address(raft.leader_endpoints()).filter(|_| raft.role() != Role::Resigned),
            is_active: self.active.is_some(),
            is_cut_off: raft.is_cut_off(),
            other_controllers,
        };
        self.leader.send_if_modified(|known| {
            let changed = *known != leader;
            *known = leader;
            changed
        });
        Ok(())
    }

    fn warn_of_lost_quorum(&mut self) {
        let raft = self.driver.raft();
        if raft.has_live_leader() {
            if std::mem::take(&mut self.has_lost_quorum) {
                tracing::info!(
                    leader = raft.leader().map(|id| id.0),
                    "the metadata quorum has a leader again"
                );
            }
        } else if raft.has_caught_up()
            && raft.is_cut_off()
            && !std::mem::replace(&mut self.has_lost_quorum, true)
        {
            let (needed, voters) = (raft.voters().majority(), raft.voters().len());
            tracing::warn!(
                "lost the metadata quorum: fewer than {needed} of {voters} voters are reachable, so there is no active \
                 controller"
            );
        }
    }

    fn warn_of_conflicting_voter(&mut self) {
        let conflicting_voter = self.driver.raft().voter_with_other_directory();
        if let Some(voter) = conflicting_voter.filter(|_| conflicting_voter != self.conflicting_voter) {
            tracing::warn!(
                directory = %voter.directory,
                "this controller has no vote, because the voter with its node id has a different directory id; restore \
                 that metadata directory, or replace the voter with kafka-metadata-quorum remove-controller and \
                 add-controller"
            );
        }
        self.conflicting_voter = conflicting_voter;
    }

    fn activate(&mut self, now: Now) -> Result<(), Fault> {
        let epoch = self.driver.raft().epoch();
        let end = self.driver.raft().end().offset;
        let image = self.loader.loaded_image();
        // The bootstrap records would give an existing cluster a level that its other nodes cannot read.
        if image.features.metadata_version().is_none() && image.cluster.brokers().next().is_some() {
            return Err(ReplayError::Unsupported(Obstacle::Unversioned).into());
        }
        let open_transaction = self.loader.in_transaction();
        let seed = [self.seed[0], self.seed[1] ^ epoch.0 as u64];
        let active = Active::new(
            now.steady,
            epoch,
            self.controller_config.clone(),
            image,
            end,
            self.registered_at.clone(),
            seed,
            &self.intervals,
        );
        self.exits.activate();
        let records = active.controller.activate(&self.bootstrap, open_transaction);
        tracing::info!(
            epoch = epoch.0,
            offset = end.0,
            "leading the metadata quorum as the active controller"
        );
        let values = encode(active.controller.image().metadata_version(), &records)?;
        if open_transaction {
            // The controller's image predates the transaction; only the loaders need the record that ends it.
            if self.driver.append(now, records, &values)?.is_ok() {
                self.active = Some(active);
            }
            return Ok(());
        }
        self.active = Some(active);
        self.append(now, records, &values)
    }

    /// Fails the pending requests, so that their senders find the new controller. This node becomes a follower, which
    /// requires a synced log.
    fn deactivate(&mut self) {
        self.deferred_sync = None;
        if let Some(active) = self.active.take() {
            match self.handing_over {
                Some(_) => tracing::info!(epoch = active.epoch.0, "handing over as the active controller"),
                None => tracing::warn!(epoch = active.epoch.0, "no longer the active controller"),
            }
            // Publish the change first, so that callers do not mistake the failures for the controller's decisions.
            self.leader.send_if_modified(|known| std::mem::take(&mut known.is_active));
            active.abandon(ControllerError::NotController);
        }
    }

    /// Writes a snapshot on a thread of its own: the image does not change under it.
    fn snapshot_if_due(&mut self, now: Now, end: Offset) -> Result<(), Fault> {
        let image = self.loader.image();
        let provenance = image.provenance;
        // In the middle of a metadata transaction the image is older than the log.
        if provenance.offset.0 + 1 != end.0 {
            return Ok(());
        }
        let epoch = LeaderEpoch(provenance.epoch);
        let Some(job) = self.snapshots.due(now, &self.driver, end, epoch, provenance.time) else {
            return Ok(());
        };
        let (image, sender) = (image.clone(), self.self_sender.clone());
        let write = Box::new(move |now| {
            let version = image.metadata_version();
            let records = image.write(version);
            let written = encode(version, &records)
                .map_err(crate::quorum::snapshot::SnapshotError::from)
                .and_then(|values| job.run(now, values.into_iter()));
            match &written {
                Ok(id) => tracing::info!(snapshot = id.file_name(), "wrote a metadata snapshot"),
                Err(error) => tracing::error!(%error, "cannot write a metadata snapshot"),
            }
            let _ = sender.send(Message::SnapshotWritten(written.ok()));
        });
        if let Err(error) = (self.run_in_background)(write) {
            tracing::error!(%error, "cannot start the thread that writes a metadata snapshot");
            self.snapshots.written(None);
        }
        Ok(())
    }

    fn describe(&self, now: Now) -> QuorumInfo {
        let raft = self.driver.raft();
        QuorumInfo {
            leader: raft.leader(),
            epoch: raft.epoch(),
            high_watermark: raft.high_watermark().unwrap_or(Offset::NONE),
            replicas: self.driver.replicas(now),
            voters: raft.voters().clone(),
            kraft_version: raft.history().kraft_version(),
        }
    }

    pub async fn close(&mut self, now: Now) -> Result<(), QuorumError> {
        if let Some(active) = self.active.take() {
            active.abandon(ControllerError::Stopping);
        }
        self.loader.close().await;
        self.driver.close(now)
    }
}

/// Encodes records for the metadata log at `version`.
fn encode(version: MetadataVersion, records: &[MetadataRecord]) -> Result<Vec<Bytes>, EncodeError> {
    records.iter().map(|record| record.encode(version.record_version(record))).collect()
}
