//! The log directories of a broker, and which of them have failed.
//!
//! As in Apache Kafka, a directory fails as a whole and until the next start: after one disk error it is unknown what
//! else in the directory was lost.

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_commit_log::{Journal, JournalConfig, LogDir, StorageError, claim};
use ottla_metadata::{PartitionRegistration, broker_key, full_directory};
use ottla_model::{TopicPartition, Uuid};
use ottla_runtime::random;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tracing::error;

use super::assignments::DirAssignments;
use super::requested::RequestedDirs;
use crate::broker::context::BrokerContext;
use crate::broker::leadership::{LeadershipListeners, ReplicaRole};
use crate::broker::partition::{Committer, DirSync, Partition, PartitionHandle, Partitions};

/// One log directory that was opened at the start.
pub struct BrokerDir {
    /// `directory.id`
    pub id: Uuid,
    pub dir: LogDir,
    pub sync: DirSync,
}

impl BrokerDir {
    /// Returns a directory whose fsync topics use a journal, if `journal` is set. Must be called inside a runtime.
    pub fn new(id: Uuid, dir: LogDir, journal: Option<JournalConfig>) -> Self {
        let committer = journal.map(|config| Committer::new(dir.enable_journal(id, config, random::u64)));
        Self { id, dir, sync: DirSync::new(committer) }
    }

    /// Returns the directory's journal, unless `log.journal` is `off`.
    pub fn journal(&self) -> Option<&Journal> {
        self.sync.committer.as_ref().map(|committer| committer.journal())
    }

    /// Returns whether a replica's directory in the metadata stands for this one.
    pub fn is_assigned(&self, assigned: Option<Uuid>) -> bool {
        assigned.is_some_and(|id| id == self.id || id == full_directory::id_of(self.id))
    }
}

/// All directories of `log.dirs`.
pub struct LogDirs {
    broker: Arc<BrokerContext>,
    partitions: Arc<Partitions>,
    listeners: LeadershipListeners,
    opened: Vec<BrokerDir>,
    /// Directories that could not be opened at the start. They are not part of the broker's registration.
    unopened: Vec<PathBuf>,
    failed: Mutex<Vec<Uuid>>,
    /// Notified when a directory fails, fills up or is cordoned, so that the next heartbeat is sent at once.
    pub changed: Notify,
    /// Why the broker cannot continue.
    fault: watch::Sender<Option<String>>,
    assignments: Arc<DirAssignments>,
    /// Where replicas that this broker does not have yet should be created.
    pub requested: Mutex<RequestedDirs>,
}

impl LogDirs {
    /// Must be called inside a runtime.
    pub fn new(
        broker: Arc<BrokerContext>,
        partitions: Arc<Partitions>,
        listeners: LeadershipListeners,
        opened: Vec<BrokerDir>,
        unopened: Vec<PathBuf>,
    ) -> Arc<Self> {
        Arc::new(Self {
            assignments: DirAssignments::new(Arc::clone(&broker)),
            broker,
            partitions,
            listeners,
            opened,
            unopened,
            failed: Mutex::default(),
            changed: Notify::new(),
            fault: watch::Sender::default(),
            requested: Mutex::default(),
        })
    }

    /// Returns the directories that were opened at the start, including those that have failed since.
    pub fn opened(&self) -> &[BrokerDir] {
        &self.opened
    }

    /// Returns the paths that could not be opened at the start.
    pub fn unopened(&self) -> &[PathBuf] {
        &self.unopened
    }

    /// Returns the opened directories that have not failed.
    pub fn online(&self) -> impl Iterator<Item = &BrokerDir> {
        self.opened.iter().filter(|dir| !self.has_failed(dir.id))
    }

    pub fn by_id(&self, id: Uuid) -> Option<&BrokerDir> {
        self.opened.iter().find(|dir| dir.id == id)
    }

    /// Returns the ids of the opened directories that have failed.
    pub fn failed(&self) -> Vec<Uuid> {
        self.failed.lock().clone()
    }

    /// Returns the ids of the online directories that lack blocks or inodes.
    pub fn full(&self) -> Vec<Uuid> {
        self.online().filter(|dir| dir.dir.is_full()).map(|dir| dir.id).collect()
    }

    pub fn has_failed(&self, id: Uuid) -> bool {
        self.failed.lock().contains(&id)
    }

    /// Returns the directories that get no new replicas: `cordoned.log.dirs` (KIP-1066).
    pub fn cordoned(&self) -> Vec<Uuid> {
        let names = self.broker.layers().get(broker_key!("cordoned.log.dirs"));
        let is_cordoned = |dir: &&BrokerDir| {
            names.iter().any(|name| name == "*" || dir.dir.path().as_os_str() == name.as_str())
        };
        self.opened.iter().filter(is_cordoned).map(|dir| dir.id).collect()
    }

    /// Returns the directory for a new log: the one that was requested for it, the one that the controller assigned, or
    /// else the uncordoned one with the fewest logs. A full directory is chosen last.
    pub fn choose(&self, partition: &TopicPartition, registration: &PartitionRegistration) -> &BrokerDir {
        let assigned = registration.directory(self.broker.node_id);
        let requested = self.requested.lock().take(partition).filter(|id| !self.cordoned().contains(id));
        self.online()
            .find(|dir| Some(dir.id) == requested && !dir.dir.is_full())
            .or_else(|| self.online().find(|dir| dir.is_assigned(assigned)))
            .or_else(|| {
                let cordoned = self.cordoned();
                let open = self.online().filter(|dir| !cordoned.contains(&dir.id));
                open.min_by_key(|dir| (dir.dir.is_full(), dir.dir.log_count()))
            })
            .or_else(|| self.online().next())
            .or(self.opened.first())
            .expect("a broker has a log directory")
    }

    /// Returns whether any directory could not be opened or has failed.
    pub fn any_offline(&self) -> bool {
        !self.unopened.is_empty() || !self.failed.lock().is_empty()
    }

    /// Returns whether this broker's replica may be stored in an offline directory: some directory is offline, and the
    /// metadata names one that is not online. A replica without an assigned directory (`Uuid::ONE`) is not.
    pub fn may_be_offline(&self, registration: &PartitionRegistration) -> bool {
        self.any_offline()
            && registration
                .directory(self.broker.node_id)
                .is_some_and(|id| id != Uuid::ONE && !self.online().any(|dir| dir.is_assigned(Some(id))))
    }

    /// Marks a directory whose logs cannot be loaded as failed.
    pub fn fail_at_load(&self, dir: &BrokerDir, error: &StorageError) {
        error!(dir = %dir.dir.path().display(), %error, "the log directory is offline: its logs cannot be loaded");
        self.failed.lock().push(dir.id);
        self.changed.notify_one();
    }

    /// Returns a channel that receives a reason when all directories have failed.
    pub fn fault(&self) -> watch::Receiver<Option<String>> {
        self.fault.subscribe()
    }

    /// Fails the directory of every journal and log that has had a disk error.
    pub fn check(&self) {
        for dir in &self.opened {
            if let Some(reason) = dir.journal().and_then(Journal::failure) {
                self.fail(dir.id, &reason);
            }
        }
        let failed = self.failed();
        for handle in self.partitions.table().partitions() {
            if handle.view().is_offline() {
                self.fail(handle.dir_id, &format_args!("the log of {} is offline", handle.name));
            } else if failed.contains(&handle.dir_id) {
                // The log was opened while its directory was failing.
                self.retire(handle);
            }
        }
    }

    /// Takes a directory and all of its replicas offline.
    pub fn fail(&self, id: Uuid, reason: &dyn Display) {
        let Some(dir) = self.by_id(id) else { return };
        let all_failed = {
            let mut failed = self.failed.lock();
            if failed.contains(&id) {
                return;
            }
            failed.push(id);
            failed.len() == self.opened.len()
        };
        error!(dir = %dir.dir.path().display(), %reason, "the log directory has failed");
        if let Some(journal) = dir.journal() {
            journal.fail(reason);
        }
        let table = self.partitions.table();
        table.partitions().filter(|known| known.dir_id == id).for_each(|lost| self.retire(lost));
        self.changed.notify_one();
        claim::revoke(&*dir.dir.shared_disk(), dir.dir.path());
        if all_failed {
            self.fault.send_replace(Some("all log directories have failed".to_owned()));
        }
    }

    /// Takes a replica offline. New requests fail at once, and pending ones when the shard runs the task.
    fn retire(&self, lost: &Arc<PartitionHandle>) {
        lost.view().retire();
        self.listeners.notify_role(lost, ReplicaRole::Unavailable);
        lost.submit(Partition::lose_storage);
    }

    /// Reports a replica's directory to the controller, in the background.
    pub fn assign(&self, topic_id: Uuid, partition: i32, dir: Uuid) {
        self.assignments.submit(topic_id, partition, dir);
    }

    /// Waits until the controller has accepted all reports of [`Self::assign`], or until one fails.
    pub async fn flush_assignments(&self) {
        self.assignments.flush().await;
    }

    /// Reports the directories of all online replicas, after `metadata.version` has begun to track them.
    pub fn assign_all(&self) {
        for handle in self.partitions.table().partitions().filter(|handle| !handle.view().is_offline()) {
            self.assign(handle.topic_id, handle.name.partition, handle.dir_id);
        }
    }
}
