//! Withdraws the replicas of a full log directory from their ISRs, and brings them back when it has space.
//!
//! A replica withdraws by reporting the [full id](full_directory) of its directory, and returns by reporting the real
//! one. It withdraws only while enough other replicas are in sync. It keeps fetching, because following the leader's
//! log start offset frees space. Each check compares the metadata with the wanted state, so a lost or rejected report
//! is repeated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::{PartitionRegistration, full_directory};
use ottla_model::{NodeId, Uuid};
use tokio::time::Instant;

use super::states::LogDirs;
use crate::broker::context::BrokerContext;
use crate::broker::partition::{Partitions, TopicSettings};

/// How long a directory must have had space before its replicas return. They catch up meanwhile, which fills a small
/// margin again without changing any ISR.
const RETURN_AFTER: Duration = Duration::from_secs(2);

/// The periodic check. It does no I/O, and reads the metadata only while a directory is full or has been.
pub struct Withdrawals {
    broker: Arc<BrokerContext>,
    partitions: Arc<Partitions>,
    log_dirs: Arc<LogDirs>,
    /// The directories that were full at the last check.
    full: Vec<Uuid>,
    /// When each directory was last seen full, for [`RETURN_AFTER`].
    recently_full: BTreeMap<Uuid, Instant>,
    /// Whether the last check has sent a report, whose effect the next one must verify.
    has_reported: bool,
}

impl Withdrawals {
    pub fn new(broker: Arc<BrokerContext>, partitions: Arc<Partitions>, log_dirs: Arc<LogDirs>) -> Self {
        Self {
            broker,
            partitions,
            log_dirs,
            full: Vec::new(),
            recently_full: BTreeMap::new(),
            has_reported: false,
        }
    }

    pub fn check(&mut self, now: Instant) {
        let full = self.log_dirs.full();
        self.recently_full.retain(|_, seen| now - *seen <= RETURN_AFTER);
        self.recently_full.extend(full.iter().map(|id| (*id, now)));
        if full != self.full {
            self.full = full;
            self.log_dirs.changed.notify_one();
        }
        let is_due = std::mem::take(&mut self.has_reported)
            || !self.recently_full.is_empty()
            || self.partitions.table().partitions().any(|handle| handle.is_withdrawn());
        if is_due && self.broker.image().metadata_version().supports_directories() {
            self.report();
        }
    }

    fn report(&mut self) {
        let (id, image, table) = (self.broker.node_id, self.broker.image().clone(), self.partitions.table());
        let layers = self.broker.layers_of(&image);
        let online: Vec<Uuid> = self.log_dirs.online().map(|dir| dir.id).collect();
        for topic in image.topics.iter() {
            for (&index, partition) in &topic.partitions {
                let Some(assigned) = partition.directory(id) else { continue };
                // A replica whose log has found no space has no handle yet.
                let handle = table.by_id(topic.id, index).ok();
                let stores = |dir: &&Uuid| match &handle {
                    Some(handle) => handle.dir_id == **dir,
                    None => [**dir, full_directory::id_of(**dir)].contains(&assigned),
                };
                let Some(&dir) = online.iter().find(stores) else { continue };
                let configured = || TopicSettings::resolve(&layers, &image, &topic.name).min_insync_replicas;
                let replica = Replica {
                    id,
                    dir,
                    is_full: self.full.contains(&dir)
                        || full_directory::is_id(assigned) && self.recently_full.contains_key(&dir),
                    is_starved: handle.as_ref().is_none_or(|handle| handle.is_starved()),
                    min_in_sync: handle.as_ref().map_or_else(configured, |handle| handle.min_in_sync()),
                };
                if let Some(directory) = replica.directory_to_report(partition) {
                    self.log_dirs.assign(topic.id, index, directory);
                    self.has_reported = true;
                }
            }
        }
    }
}

/// This broker's replica of a partition.
pub struct Replica {
    pub id: NodeId,
    pub dir: Uuid,
    pub is_full: bool,
    /// Whether the leader has records for which the replica has no space.
    pub is_starved: bool,
    pub min_in_sync: usize,
}

impl Replica {
    pub fn directory_to_report(&self, partition: &PartitionRegistration) -> Option<Uuid> {
        let is_withdrawn = |id: NodeId| partition.directory(id).is_some_and(full_directory::is_id);
        let is_in_sync = partition.isr.contains(&self.id);
        let others = partition.isr.iter().filter(|id| **id != self.id && !is_withdrawn(**id)).count();
        let is_dispensable =
            partition.has_leader() && others >= self.min_in_sync.min(partition.replicas.len());
        if self.is_full && is_dispensable {
            // Apache Kafka adds a withdrawn replica to the ISR again while it is caught up.
            (!is_withdrawn(self.id) || is_in_sync && self.is_starved).then(|| full_directory::id_of(self.dir))
        } else {
            // Apache Kafka's controller lets all replicas withdraw at once, and elects one only at its second report.
            let may_lead = !partition.has_leader() && (is_in_sync || partition.elr.contains(&self.id));
            (is_withdrawn(self.id) || may_lead).then_some(self.dir)
        }
    }
}
