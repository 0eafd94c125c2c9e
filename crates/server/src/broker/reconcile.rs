//! Keeps the broker's partitions in step with the metadata image: creates and deletes them, changes their roles, and
//! applies config changes.
//!
//! Runs on the thread that publishes images, one image at a time, and may block on the disk. Invariant: after an image
//! has been applied, the table contains all of its topics and a handle for every partition that this broker hosts.

mod bulk;
mod futures;
mod missing;

use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use ottla_commit_log::{Disposition, Log, LogDir, StorageError};
use ottla_coordinator::ImageUpdate;
use ottla_metadata::configs::{self, BrokerTarget, Layers};
use ottla_metadata::{ConfigResource, MetadataImage, PartitionRegistration, TopicImage};
use ottla_metadata::{MetadataChanges, TopicChange, TopicChangeKind, broker_key, full_directory};
use ottla_model::{
    BrokerEpoch, ConfigResourceType, LeaderEpoch, Millis, NodeId, Offset, TopicPartition, Uuid,
};
use ottla_protocol::Str;
use ottla_replication::Registration;
use tracing::{error, info, warn};

use super::context::BrokerContext;
use super::context::internal_topics;
use super::leadership::{LeadershipListeners, ReplicaRole};
use super::log_dirs::{self, BrokerDir, LogDirMoves, LogDirs, LogReplacer};
use super::partition::{
    Durability, Partition, PartitionHandle, PartitionTable, Partitions, ReplicaContext, TopicPartitions,
    TopicSettings,
};
use super::replication::{IsrChanges, TieredTopics};
use crate::config::dynamic::overridden;
use ottla_runtime::clock;
use parking_lot::Mutex;

/// Applies images to a broker.
pub struct Reconciler {
    broker: Arc<BrokerContext>,
    partitions: Arc<Partitions>,
    log_dirs: Arc<LogDirs>,
    moves: Arc<LogDirMoves>,
    tiered_topics: Arc<TieredTopics>,
    listeners: LeadershipListeners,
    replica_context: Arc<ReplicaContext>,
    /// Logs that were found on disk or created in bulk, and have no partition yet, with the index of their directory.
    loaded: BTreeMap<TopicPartition, (usize, Log)>,
    /// The future logs of moves that were in progress at the last shutdown, with the index of their directory.
    futures: Vec<(usize, Log)>,
    /// Partitions (topic id, index) whose log could not be created or loaded. As in Kafka, they are not retried in
    /// another directory until the next start.
    failed_creations: HashSet<(Uuid, i32)>,
    /// Partitions whose log will be created when the disk has space, with the directory that may hold a part of it.
    postponed: BTreeMap<(Uuid, i32), Uuid>,
    /// Whether the broker has reported an unclean shutdown, after which any log may lack committed records.
    pub may_have_lost_records: bool,
    /// When the broker's previous process has registered, if that is known.
    pub previous_start: Option<Millis>,
    /// The log directories of the previous process's registration.
    pub previous_dirs: Vec<Uuid>,
}

/// A summary of loading the log directories.
#[derive(Clone, Copy, Debug)]
pub struct Loaded {
    pub logs: usize,
    pub bytes_scanned: u64,
    pub clean: bool,
    /// The logs that are missing, or lack records which the exit of a process cannot have lost.
    pub incomplete: usize,
}

impl Reconciler {
    /// Returns a reconciler that has loaded nothing. Must be called inside a runtime.
    pub fn new(
        broker: Arc<BrokerContext>,
        partitions: Arc<Partitions>,
        log_dirs: Arc<LogDirs>,
        moves: Arc<LogDirMoves>,
        tiered_topics: Arc<TieredTopics>,
        listeners: LeadershipListeners,
    ) -> Self {
        let replica_context = Arc::new(ReplicaContext {
            node_id: broker.node_id,
            lag_ms_max: broker.config.replication.lag_time_ms_max,
            followers_are_read: broker.config.replication.selector_class.is_some(),
            isr_changes: Box::new(IsrChanges::new(Arc::clone(&broker))),
            image: broker.shared_image(),
            counters: broker.counters.clone(),
            traffic: Arc::clone(&broker.load.traffic),
        });
        Self {
            broker,
            partitions,
            log_dirs,
            moves,
            tiered_topics,
            listeners,
            replica_context,
            loaded: BTreeMap::new(),
            futures: Vec::new(),
            failed_creations: HashSet::new(),
            postponed: BTreeMap::new(),
            may_have_lost_records: false,
            previous_start: None,
            previous_dirs: Vec::new(),
        }
    }

    /// Loads the logs that the image assigns to this broker from every directory, and marks other logs as strays. A
    /// directory with a disk error goes offline. If all directories are offline, returns the last error.
    pub fn load(&mut self, image: &MetadataImage) -> Result<Loaded, StorageError> {
        let (broker, log_dirs) = (Arc::clone(&self.broker), Arc::clone(&self.log_dirs));
        let layers = broker.layers_of(image);
        let threads = broker.layers().get(broker_key!("num.recovery.threads.per.data.dir")) as usize;
        let mut sum = Loaded { logs: 0, bytes_scanned: 0, clean: true, incomplete: 0 };
        let choose = |partition: &TopicPartition, topic_id: Option<Uuid>| {
            disposition(image, &layers, broker.node_id, partition, topic_id)
        };
        let (mut last_fault, lost) = (None, self.find_lost_logs(image, &layers));
        for ((index, dir), substitutes) in log_dirs.opened().iter().enumerate().zip(&lost.by_dir) {
            let found = match substitutes
                .create(&dir.dir)
                .and_then(|()| dir.dir.load_all(threads, &choose, clock::now()))
            {
                Err(error @ StorageError::Foreign { .. }) => return Err(error),
                Err(error) => {
                    log_dirs.fail_at_load(dir, &error);
                    last_fault = Some(error);
                    continue;
                }
                Ok(found) => found,
            };
            sum.bytes_scanned += found.report.bytes_scanned;
            sum.clean &= found.clean;
            sum.incomplete += found.report.logs_shortened.max(substitutes.count());
            if !found.deleted_dirs.is_empty() {
                let (partitions, dir) = (found.deleted_dirs.len(), &dir.dir);
                info!(dir = %dir.path().display(), partitions, "removing leftover directories of deleted partitions");
                // If the disk is nearly full, delete now because the next steps may need the space.
                match dir.space().is_ok_and(|(total, usable)| usable < total / 20) {
                    true => log_dirs::remove(dir, &found.deleted_dirs),
                    false => log_dirs::remove_later(dir.clone(), found.deleted_dirs, 0),
                }
            }
            self.futures.extend(found.future_logs.into_iter().map(|log| (index, log)));
            for log in found.logs {
                sum.logs += 1;
                self.register_log(image, index, log)?;
            }
        }
        if let Some(error) = last_fault.filter(|_| log_dirs.online().next().is_none()) {
            return Err(error);
        }
        self.promote_abandoned_futures(image, &lost.futures)?;
        self.report_unloaded_logs(image, &lost);
        self.record_dirs();
        sum.incomplete += lost.eligible;
        Ok(sum)
    }

    /// Registers a log that was found on disk.
    ///
    /// A move that was interrupted before its last step, by a crash or a disk error, leaves two logs for one partition.
    /// The more advanced log is kept, because the controller may not know its directory yet, and the other becomes a
    /// stray. If the controller knows neither directory, the duplicate is not from a move and an operator must resolve
    /// it.
    fn register_log(&mut self, image: &MetadataImage, index: usize, log: Log) -> Result<(), StorageError> {
        let (dirs, name) = (self.log_dirs.opened(), log.partition().clone());
        let Some(other) = self.loaded.remove(&name) else {
            self.loaded.insert(name, (index, log));
            return Ok(());
        };
        let topic = image.topics.by_name(&name.topic);
        let registration = topic.and_then(|topic| topic.partitions.get(&name.partition));
        let known = registration.and_then(|known| known.directory(self.broker.node_id));
        let mut copies = [(index, log), other];
        if !copies.iter().any(|(index, _)| dirs[*index].is_assigned(known)) {
            return Err(StorageError::Foreign {
                path: copies[0].1.path().to_owned(),
                reason: format!("the partition is also stored in {}", dirs[copies[1].0].dir.path().display()),
            });
        }
        // An empty log has no last epoch, so epochs are compared only if both logs have one.
        let have_epochs = copies.iter().all(|(_, log)| last_record(log).0.is_some());
        copies.sort_by_key(|(index, log)| {
            let (epoch, end) = last_record(log);
            // An only replica continues after an end that it has lost.
            let lost = log.damage().into_iter().flat_map(|it| it.ranges).find(|it| it.offsets.end == end);
            let end = lost.map_or(end, |lost| lost.offsets.start);
            (epoch.filter(|_| have_epochs), end, dirs[*index].is_assigned(known))
        });
        let [(from, aside), kept] = copies;
        let aside = dirs[from].dir.stray_log(aside)?;
        warn!(kept = %kept.1.path().display(), aside = %aside.display(), "duplicate log marked as stray");
        self.loaded.insert(name, kept);
        Ok(())
    }

    /// Closes all logs and writes the clean shutdown marker with the broker `epoch` to each directory. A failure in one
    /// directory does not prevent the others from closing.
    pub fn close(&mut self, epoch: BrokerEpoch) -> Result<(), StorageError> {
        let table = self.partitions.table();
        let mut first_error = None;
        // A failed directory gets no clean shutdown marker, so the next start recovers it.
        for dir in self.log_dirs.online() {
            let here = table.partitions().filter(|handle| handle.dir_id == dir.id);
            let closed = dir
                .dir
                .close_logs(here.filter_map(take_log).collect())
                .and_then(|()| dir.dir.close_clean(epoch));
            first_error = first_error.or(closed.err());
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Applies the changes between the previous image and `image`.
    pub fn apply(&mut self, image: &Arc<MetadataImage>, changes: &MetadataChanges) {
        self.broker.departures.follow(image);
        let deleted_topics = self.apply_to_partitions(image, changes);
        self.listeners.notify_image(&ImageUpdate { image, changes, deleted_topics: &deleted_topics });
    }

    /// Creates, updates and deletes partitions. Returns the names and ids of the deleted topics.
    fn apply_to_partitions(&mut self, image: &MetadataImage, changes: &MetadataChanges) -> Vec<(Str, Uuid)> {
        self.delete_found(image);
        if !changes.brokers.is_empty() {
            for handle in self.partitions.table().partitions().filter(|handle| handle.leadership().leads) {
                if handle.replicas.load().all.iter().any(|replica| changes.brokers.contains(replica)) {
                    handle.submit(|partition| partition.brokers_changed(clock::steady()));
                }
            }
        }
        if changes.topics.is_empty() && changes.configs.is_empty() {
            return Vec::new();
        }
        let mut deleted = Vec::new();
        let layers = self.broker.layers_of(image);
        if !changes.topics.is_empty() {
            let mut table = PartitionTable::clone(&self.partitions.table());
            // Delete first: a new topic with the same name would use the same directories.
            deleted = self.delete_unassigned(image, changes, &mut table);
            self.create_in_bulk(image, &layers, changes, &table);
            for (id, change) in &changes.topics {
                if let Some(topic) = image.topics.by_id(*id) {
                    self.apply_topic(image, &layers, (topic, change), &mut table);
                }
            }
            self.partitions.publish(table);
        }
        self.apply_configs(image, &layers, changes);
        deleted
    }

    /// Creates the logs that found no space earlier, in the directories that are no longer full.
    pub fn create_postponed(&mut self) {
        let has_space =
            |dir: Uuid| !self.log_dirs.online().any(|known| known.id == dir && known.dir.is_full());
        let due: Vec<_> =
            self.postponed.iter().filter(|(_, dir)| has_space(**dir)).map(|(key, _)| *key).collect();
        if due.is_empty() {
            return;
        }
        let image = self.broker.image().clone();
        let (layers, mut table) =
            (self.broker.layers_of(&image), PartitionTable::clone(&self.partitions.table()));
        for keys in due.chunk_by(|a, b| a.0 == b.0) {
            if let Some(topic) = image.topics.by_id(keys[0].0) {
                let partitions = keys.iter().map(|(_, index)| *index).collect();
                let change =
                    TopicChange { name: topic.name.clone(), kind: TopicChangeKind::Changed, partitions };
                self.apply_topic(&image, &layers, (topic, &change), &mut table);
            }
            // Forget the partitions that were deleted or moved away in the meantime.
            for key in keys {
                let known = image.topics.partition(key.0, key.1);
                if !known.is_some_and(|known| known.replicas.contains(&self.broker.node_id)) {
                    self.postponed.remove(key);
                }
            }
        }
        self.partitions.publish(table);
    }

    /// Deletes logs that were found on disk but whose partitions have since been removed from this broker.
    fn delete_found(&mut self, image: &MetadataImage) {
        let node_id = self.broker.node_id;
        for (index, dir) in self.log_dirs.opened().iter().enumerate() {
            let gone = self.loaded.extract_if(.., |name, (dir_index, log)| {
                *dir_index == index && !is_assigned_here(image, node_id, name, log.topic_id())
            });
            delete_logs(image, dir, gone.map(|(_, (_, log))| log).collect());
        }
    }

    /// Deletes the partitions that are no longer assigned to this broker. Returns the names and ids of the deleted
    /// topics.
    fn delete_unassigned(
        &self,
        image: &MetadataImage,
        changes: &MetadataChanges,
        table: &mut PartitionTable,
    ) -> Vec<(Str, Uuid)> {
        let (mut deleted, mut gone) = (Vec::new(), Vec::new());
        for (id, change) in &changes.topics {
            let topic = image.topics.by_id(*id);
            let is_assigned_here = |handle: &&Arc<PartitionHandle>| {
                let registration = topic.and_then(|topic| topic.partitions.get(&handle.name.partition));
                registration.is_some_and(|known| known.replicas.contains(&self.broker.node_id))
            };
            let Some(known) = table.topic_by_id(*id) else { continue };
            let changed = change.partitions.iter().filter_map(|index| known.partitions.get(*index as usize));
            gone.extend(changed.flatten().filter(|handle| !is_assigned_here(handle)).cloned());
            if topic.is_none() {
                deleted.push((Str::from(&*known.name), *id));
                table.remove(*id);
                self.tiered_topics.forget(*id);
            }
        }
        self.delete(gone);
        for (dir, (topic, _)) in
            self.log_dirs.online().flat_map(|dir| deleted.iter().map(move |it| (dir, it)))
        {
            if let Err(error) = dir.dir.delete_kept_files(topic) {
                warn!(%topic, %error, "cannot delete the files that were kept aside");
            }
        }
        deleted
    }

    /// Applies the partitions that `change` lists. Replaces the topic's entry in `table` only if its handles change.
    fn apply_topic(
        &mut self,
        image: &MetadataImage,
        layers: &Layers,
        (topic, change): (&TopicImage, &TopicChange),
        table: &mut PartitionTable,
    ) {
        let known = table.topic_by_id(topic.id).cloned();
        let settings = TopicSettings::resolve(layers, image, &topic.name);
        let count = topic.partitions.keys().next_back().map_or(0, |last| *last as usize + 1);
        let mut partitions = match &known {
            Some(known) => Cow::Borrowed(&known.partitions[..]),
            None => Cow::Owned(Vec::new()),
        };
        if partitions.len() < count {
            partitions.to_mut().resize(count, None);
        }
        for index in &change.partitions {
            let Some(registration) = topic.partitions.get(index) else { continue };
            let slot = *index as usize;
            let is_assigned_here = registration.replicas.contains(&self.broker.node_id);
            match &partitions[slot] {
                Some(handle) if is_assigned_here => self.apply_registration(handle, registration, &settings),
                Some(_) => partitions.to_mut()[slot] = None,
                None if self.may_create(topic.id, *index, registration) => {
                    let name = TopicPartition::new(Arc::clone(&topic.name), *index);
                    match self.create(&name, topic.id, registration, &settings) {
                        Ok(handle) => {
                            self.tiered_topics.check(&handle, &settings);
                            self.apply_registration(&handle, registration, &settings);
                            partitions.to_mut()[slot] = Some(handle);
                        }
                        Err(error) if error.is_full() => {
                            warn!(partition = %name, %error, "creating the partition's log when there is space");
                        }
                        Err(error) => {
                            error!(partition = %name, %error, "cannot open the partition's log");
                            self.failed_creations.insert((topic.id, *index));
                        }
                    }
                }
                None => {}
            }
        }
        if let Cow::Owned(partitions) = partitions {
            table.insert(TopicPartitions { name: Arc::clone(&topic.name), id: topic.id, partitions });
        }
    }

    /// Returns whether a partition without a handle should get one. There must be no second log if the first may be in
    /// an offline directory or partially created.
    fn may_create(&self, topic_id: Uuid, index: i32, registration: &PartitionRegistration) -> bool {
        registration.replicas.contains(&self.broker.node_id)
            && !self.log_dirs.may_be_offline(registration)
            && !self.failed_creations.contains(&(topic_id, index))
    }

    /// Creates a partition from a log that was found on disk, or from a new log. On failure, reports the replica to the
    /// controller as lost, so that it is not elected leader.
    fn create(
        &mut self,
        name: &TopicPartition,
        topic_id: Uuid,
        registration: &PartitionRegistration,
        settings: &TopicSettings,
    ) -> Result<Arc<PartitionHandle>, StorageError> {
        let log_dirs = Arc::clone(&self.log_dirs);
        let is_new = !self.loaded.contains_key(name);
        let (dir, log) = match self.loaded.remove(name) {
            Some((index, log)) => (&log_dirs.opened()[index], Ok(log)),
            None => {
                let earlier = self.postponed.remove(&(topic_id, name.partition));
                let earlier = earlier.and_then(|id| log_dirs.online().find(|dir| dir.id == id));
                let dir = earlier.unwrap_or_else(|| log_dirs.choose(name, registration));
                (dir, dir.dir.create_log(name, topic_id, settings.log.clone(), clock::now()))
            }
        };
        let named = log.and_then(|mut log| log.set_topic_id(topic_id).map(|()| log));
        let log = named.inspect_err(|error| {
            if error.is_full() {
                self.postponed.insert((topic_id, name.partition), dir.id);
                // The replica can withdraw once the metadata names its directory.
                self.report_directory((topic_id, name.partition), registration, dir.id);
                return;
            }
            if error.is_disk_fault() {
                log_dirs.fail(dir.id, error);
            }
            log_dirs.assign(topic_id, name.partition, Uuid::LOST_DIRECTORY);
        })?;
        let shard = Arc::clone(self.partitions.shard_of(name));
        let dir = (dir.id, dir.sync.clone());
        let is_internal = internal_topics::is_internal(&name.topic);
        let (settings, owner) = (settings.clone(), Arc::clone(&shard));
        // A clean shutdown covers only one process. If the replica has not been in sync since that process started, an
        // earlier shutdown may have been unclean.
        let departure = registration.departures.time(self.broker.node_id);
        let has_left_earlier = departure.zip(self.previous_start).is_some_and(|(left, start)| left <= start);
        let may_have_lost_records = self.may_have_lost_records || has_left_earlier;
        let context = Arc::clone(&self.replica_context);
        let handle = shard.run_blocking(move |state| {
            let slot = state.add(|slot| {
                let mut partition =
                    Partition::new(log, topic_id, is_internal, settings.rules, (owner, slot), dir, context);
                partition.is_new = is_new;
                partition.absence.has_lost_records = may_have_lost_records && !is_new;
                partition.set_settings(settings, clock::steady());
                partition
            });
            Arc::clone(&state.partition(slot).expect("the partition was just added").handle)
        });
        Ok(handle)
    }

    /// Replaces a partition's log with a caught-up future log in the directory `to`, and deletes the old log. Returns
    /// the future log if it no longer matches the current log. Readers get a retriable error, and pending
    /// acknowledgements carry over. After an error the partition keeps its old log.
    fn replace_log(
        &mut self,
        handle: &Arc<PartitionHandle>,
        mut log: Log,
        to: usize,
    ) -> Result<Option<Log>, StorageError> {
        let image = self.broker.image().clone();
        let mut table = PartitionTable::clone(&self.partitions.table());
        let (Some(topic), Some(known)) =
            (image.topics.by_id(handle.topic_id), table.topic_by_id(handle.topic_id).cloned())
        else {
            return Ok(Some(log));
        };
        let index = handle.name.partition;
        let Some(registration) = topic.partitions.get(&index) else { return Ok(Some(log)) };
        if self.log_dirs.has_failed(self.log_dirs.opened()[to].id) {
            return Ok(Some(log));
        }
        let from = self.log_dirs.opened().iter().position(|dir| dir.id == handle.dir_id);
        let from = from.expect("invariant: a partition is stored in one of the broker's directories");
        let (slot, last, epoch) = (handle.slot, last_record(&log), registration.partition_epoch);
        let removed = handle.shard.run_blocking(move |state| {
            let partition = state.partition(slot)?;
            let is_same = last_record(&partition.log) == last && partition.is_settled(epoch);
            let mut partition = if is_same { state.take(slot)? } else { return None };
            let waiting = partition.hand_over();
            Some((partition.log, waiting))
        });
        let Some((old, waiting)) = removed else { return Ok(Some(log)) };
        self.listeners.notify_role(handle, ReplicaRole::Unavailable);
        log.set_high_watermark(old.high_watermark());
        log.increment_log_start(old.log_start_offset());
        // Sync before deleting the old log, whose records may already be durable.
        let synced = log_dirs::sync(&mut log);
        let promoted = synced
            .and_then(|()| log.inherit_losses(&old))
            .and_then(|()| self.log_dirs.opened()[to].dir.promote_future_log(&mut log));
        let current = if promoted.is_ok() {
            let (dir, delay_ms) = (&self.log_dirs.opened()[from].dir, old.config().file_delete_delay_ms);
            detach_kept_files(dir, &handle.name);
            match dir.delete_log(old) {
                Ok(path) => log_dirs::remove_later(dir.clone(), vec![path], delay_ms),
                Err(error) => self.log_dirs.fail(handle.dir_id, &error),
            }
            (to, log)
        } else {
            (from, old)
        };
        self.loaded.insert(handle.name.clone(), current);
        let settings = TopicSettings::resolve(&self.broker.layers_of(&image), &image, &topic.name);
        let moved = match self.create(&handle.name, topic.id, registration, &settings) {
            Ok(moved) => moved,
            Err(error) => {
                waiting.into_iter().for_each(|written| written.reject(error.error_code()));
                return Err(error);
            }
        };
        moved.run_blocking(move |partition| partition.take_over(waiting, clock::steady()));
        self.apply_registration(&moved, registration, &settings);
        let mut partitions = known.partitions.clone();
        partitions[index as usize] = Some(Arc::clone(&moved));
        table.insert(TopicPartitions { name: Arc::clone(&known.name), id: known.id, partitions });
        self.partitions.publish(table);
        promoted.map(|()| None)
    }

    /// Applies the role that the metadata assigns to this broker for a partition.
    fn apply_registration(
        &self,
        handle: &Arc<PartitionHandle>,
        registration: &PartitionRegistration,
        settings: &TopicSettings,
    ) {
        self.apply_throttles(handle, registration, settings);
        self.note_unconsented_loss(handle, registration, settings);
        let known = Registration {
            replicas: registration.replicas.clone(),
            isr: registration.isr.clone(),
            leader: registration.leader,
            leader_epoch: registration.leader_epoch,
            partition_epoch: registration.partition_epoch,
        };
        let is_withdrawn = |id: &NodeId| registration.directory(*id).is_some_and(full_directory::is_id);
        let withdrawn = registration.replicas.iter().copied().filter(is_withdrawn).collect();
        let mirror = settings.mirror.as_ref().map(|it| Arc::new(it.of_partition(handle.name.partition)));
        let (recovery, elr) = (registration.leader_recovery_state, registration.elr.clone());
        let clean_elections = registration.clean_elections;
        let departure = registration.departures.time(self.broker.node_id);
        let is_added = registration.adding_replicas.contains(&self.broker.node_id);
        let adding_count =
            registration.adding_replicas.iter().filter(|id| !registration.is_eligible(**id)).count();
        handle.run_blocking(move |partition| {
            (partition.clean_elections, partition.adding_count) = (clean_elections, adding_count);
            partition.set_departure(departure, is_added);
            partition.set_mirror(mirror, &elr);
            partition.apply_or_await_tier(known, recovery, clock::steady());
            partition.set_withdrawn(withdrawn, clock::steady());
        });
        if !handle.view().is_offline() {
            self.report_directory((handle.topic_id, handle.name.partition), registration, handle.dir_id);
        }
        self.notify_role(handle, registration);
    }

    fn apply_throttles(
        &self,
        handle: &PartitionHandle,
        of: &PartitionRegistration,
        settings: &TopicSettings,
    ) {
        handle.set_throttled(settings.throttles(
            handle.name.partition,
            self.broker.node_id,
            &of.adding_replicas,
        ));
    }

    /// Reports a replica's directory to the controller, unless the metadata names it.
    fn report_directory(
        &self,
        (topic_id, index): (Uuid, i32),
        registration: &PartitionRegistration,
        dir: Uuid,
    ) {
        let assigned = registration.directory(self.broker.node_id);
        if !self.log_dirs.by_id(dir).is_some_and(|dir| dir.is_assigned(assigned))
            && self.broker.image().metadata_version().supports_directories()
        {
            self.log_dirs.assign(topic_id, index, dir);
        }
    }

    /// Notifies the listeners of the role that the metadata assigns to a replica.
    fn notify_role(&self, handle: &Arc<PartitionHandle>, registration: &PartitionRegistration) {
        let role = if registration.leader == self.broker.node_id {
            ReplicaRole::Leader(registration.leader_epoch)
        } else if registration.has_leader() && !handle.view().is_offline() {
            ReplicaRole::Follower(registration.leader, registration.leader_epoch)
        } else {
            ReplicaRole::Lost
        };
        self.listeners.notify_role(handle, role);
    }

    /// Stops partitions and renames their directories in one batch. The files are deleted after `file.delete.delay.ms`.
    fn delete(&self, handles: Vec<Arc<PartitionHandle>>) {
        for dir in self.log_dirs.opened() {
            let mut logs = Vec::new();
            for handle in handles.iter().filter(|handle| handle.dir_id == dir.id) {
                self.listeners.notify_role(handle, ReplicaRole::Lost);
                self.moves.cancel(&handle.name);
                logs.extend(take_log(handle));
            }
            // A replica of a topic that still exists may be assigned again, and must not pass for a lost one then.
            let may_return = |it: &Log| self.broker.image().topics.by_name(&it.partition().topic).is_some();
            let may_return = logs.iter().any(may_return);
            if may_return && self.log_dirs.has_failed(dir.id) {
                continue;
            }
            delete_logs(&self.broker.image(), dir, logs);
            if may_return && let Err(error) = dir.dir.checkpoint_checks() {
                warn!(dir = %dir.dir.path().display(), %error, "cannot write a checkpoint");
            }
        }
    }

    fn apply_configs(&self, image: &MetadataImage, layers: &Layers, changes: &MetadataChanges) {
        let is_broker = |resource: &ConfigResource| resource.kind == ConfigResourceType::Broker;
        let broker_changed = changes.configs.iter().any(is_broker);
        for (target, resource) in [
            (BrokerTarget::ThisBroker, ConfigResource::broker(self.broker.node_id)),
            (BrokerTarget::AllBrokers, ConfigResource::default_broker()),
        ] {
            let ignored = configs::ignored(target, &image.configs.of(&resource));
            if changes.configs.contains(&resource) && !ignored.is_empty() {
                warn!(broker = %resource.name, "ignoring invalid dynamic configs: {}", ignored.join(", "));
            }
            if changes.configs.contains(&resource) {
                overridden(layers, target, self.broker.node_id).iter().for_each(|text| warn!("{text}"));
            }
        }
        let topics: Vec<&Arc<TopicImage>> = if broker_changed {
            self.broker.ticks.configure(layers);
            image.topics.iter().collect()
        } else {
            let changed =
                changes.configs.iter().filter(|resource| resource.kind == ConfigResourceType::Topic);
            changed.filter_map(|resource| image.topics.by_name(&resource.name)).collect()
        };
        for topic in topics {
            let settings = TopicSettings::resolve(layers, image, &topic.name);
            let table = self.partitions.table();
            let Some(known) = table.topic_by_id(topic.id) else { continue };
            for handle in known.partitions.iter().flatten() {
                let (own, was_tiered) = (settings.clone(), handle.view().is_tiered());
                let is_switched = settings.is_replicated_remotely != handle.is_replicated_remotely();
                handle.run_blocking(move |partition| partition.set_settings(own, clock::steady()));
                self.tiered_topics.check(handle, &settings);
                let Some(registration) = topic.partitions.get(&handle.name.partition) else { continue };
                self.apply_throttles(handle, registration, &settings);
                // `num.replica.fetchers` or the tier's retention may have changed.
                if broker_changed || is_switched || was_tiered || handle.view().is_tiered() {
                    self.notify_role(handle, registration);
                }
            }
        }
    }
}

impl LogReplacer for Mutex<Reconciler> {
    fn replace_log(
        &self,
        handle: &Arc<PartitionHandle>,
        future: Log,
        to: usize,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<Option<Log>, StorageError> {
        let mut reconciler = self.lock();
        if is_wanted() { reconciler.replace_log(handle, future, to) } else { Ok(Some(future)) }
    }
}

/// Renames the logs' directories in one batch. The files are deleted after `file.delete.delay.ms`, except those that
/// are kept aside for a topic that still exists.
fn delete_logs(image: &MetadataImage, dir: &BrokerDir, mut logs: Vec<Log>) {
    let is_deleted = |log: &Log| log.topic_id().is_some_and(|id| image.topics.by_id(id).is_none());
    for log in logs.extract_if(.., |log| !is_deleted(log) && !detach_kept_files(&dir.dir, log.partition())) {
        if let Err(error) = dir.dir.stray_log(log) {
            warn!(%error, "cannot rename the directory of a removed replica");
        }
    }
    let Some(delay_ms) = logs.iter().map(|log| log.config().file_delete_delay_ms).max() else { return };
    logs.iter().for_each(|log| info!(partition = %log.partition(), "deleting the partition's log"));
    match dir.dir.delete_logs(logs) {
        Ok(paths) => log_dirs::remove_later(dir.dir.clone(), paths, delay_ms),
        Err(error) => warn!(%error, "cannot delete logs"),
    }
}

/// Moves the kept files out of a log that is leaving `dir`, and returns whether that has succeeded.
fn detach_kept_files(dir: &LogDir, partition: &TopicPartition) -> bool {
    let detached = dir.detach_kept_files(partition);
    detached
        .inspect_err(|error| warn!(%partition, %error, "cannot preserve the files that were kept aside"))
        .is_ok()
}

/// Returns the epoch of the log's last record and the log end offset. The log's latest epoch is not used, because a
/// leader may have started an epoch without writing a record.
fn last_record(log: &Log) -> (Option<LeaderEpoch>, Offset) {
    let end = log.log_end_offset();
    (log.view().epochs().epoch_of(end + -1), end)
}

/// Returns whether a log on disk belongs to a partition that is assigned to this broker.
fn is_assigned_here(
    image: &MetadataImage,
    node_id: NodeId,
    partition: &TopicPartition,
    topic_id: Option<Uuid>,
) -> bool {
    let topic =
        image.topics.by_name(&partition.topic).filter(|topic| topic_id.is_none_or(|id| id == topic.id));
    let registration = topic.and_then(|topic| topic.partitions.get(&partition.partition));
    registration.is_some_and(|registration| registration.replicas.contains(&node_id))
}

/// Decides whether a log on disk is loaded or marked as a stray.
fn disposition(
    image: &MetadataImage,
    layers: &Layers,
    node_id: NodeId,
    partition: &TopicPartition,
    topic_id: Option<Uuid>,
) -> Disposition {
    let topic = image.topics.by_name(&partition.topic);
    let registration = topic.and_then(|topic| topic.partitions.get(&partition.partition));
    if is_assigned_here(image, node_id, partition, topic_id) {
        let settings = TopicSettings::resolve(layers, image, &partition.topic);
        let has_source = missing::has_source(&partition.topic, &settings);
        let TopicSettings { log: config, durability, .. } = settings;
        let is_fsync = durability == Durability::Fsync;
        return match registration.filter(|_| !has_source) {
            Some(known) if known.replicas == [node_id] => Disposition::LoadOnlyReplica { config, is_fsync },
            Some(known) if is_fsync && !known.has_leader() && known.was_last_eligible(node_id) => {
                Disposition::LoadSynced(config)
            }
            _ => Disposition::Load(config),
        };
    }
    match topic.zip(topic_id).filter(|_| registration.is_some_and(|known| known.replicas == [node_id])) {
        Some((topic, found)) => error!(%partition, %found, expected = %topic.id,
            "replacing the only replica with an empty log: partition.metadata has another topic id; its directory is \
             renamed to -stray. Unless the topic was recreated, stop the broker and restore that directory"),
        None => {
            warn!(%partition, "partition is not assigned to this broker: renaming its directory to -stray")
        }
    }
    Disposition::Stray
}

/// Removes a partition from its shard and returns its log. Returns `None` if it was already removed.
fn take_log(handle: &Arc<PartitionHandle>) -> Option<Log> {
    let slot = handle.slot;
    handle.shard.run_blocking(move |state| {
        let mut partition = state.take(slot)?;
        partition.resign();
        Some(partition.log)
    })
}
