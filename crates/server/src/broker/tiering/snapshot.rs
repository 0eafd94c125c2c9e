//! A replica's log and the catalog of its partition at one moment, from which every decision about the tier follows.

use std::sync::Arc;

use ottla_commit_log::LogConfig;
use ottla_metadata::configs::mirrors::MirrorState;
use ottla_model::{ErrorCode, LeaderEpoch, Offset};
use ottla_runtime::clock;
use ottla_tier::{
    CatalogEntry, DeletedEnd, Facts, LeaderLog, LocalLog, RemoteSegment, Retention, Tier, complete_epochs,
};

use super::shared::{Shared, TierError, partition_id};
use crate::broker::partition::{Partition, PartitionHandle};

/// What the shard knows of a replica.
pub struct Local {
    pub log: LocalLog,
    pub config: LogConfig,
    /// Changes with every truncation.
    pub generation: u64,
    /// The epoch in which this broker leads.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The log end offset at the start of that epoch, or else now.
    epoch_start: Offset,
    /// Whether a leader that has not begun to serve may lack records.
    pub is_suspect: bool,
    pub may_be_lost: bool,
    pub is_in_conflict: bool,
    high_watermark: Offset,
    expired: Offset,
    is_mirroring: bool,
}

/// What the catalog has of a partition.
#[derive(Clone)]
pub struct Listed {
    pub segments: Vec<CatalogEntry>,
    pub deleted_ends: Vec<DeletedEnd>,
}

pub struct Snapshot {
    pub local: Local,
    pub listed: Listed,
    pub tier: Arc<Tier>,
    /// Whether the catalog has added leader epochs to those of the log.
    pub has_recovered_epochs: bool,
}

impl Local {
    pub fn of(partition: &Partition) -> Result<Self, ErrorCode> {
        let (log, handle) = (&partition.log, &partition.handle);
        let leader_epoch = Some(handle.leader_epoch()).filter(|epoch| epoch.is_some());
        let expired = leader_epoch.map_or(Ok(Offset::ZERO), |_| log.expired_offset(clock::now()));
        Ok(Self {
            log: LocalLog {
                log_start: log.log_start_offset(),
                segments: log.segment_sizes(),
                log_end: log.log_end_offset(),
                epochs: log.epochs().entries().iter().map(|it| (it.epoch, it.start_offset)).collect(),
            },
            config: log.config().clone(),
            generation: log.generation(),
            leader_epoch,
            epoch_start: leader_epoch.map_or(log.log_end_offset(), |_| handle.epoch_start()),
            is_suspect: partition.is_log_suspect() && leader_epoch.is_none(),
            may_be_lost: partition.may_be_lost(),
            is_in_conflict: partition.is_in_conflict,
            high_watermark: log.high_watermark(),
            expired: expired.map_err(|error| error.error_code())?,
            // Until the alignment has ended, a replica that still needs the old segments can become the leader.
            is_mirroring: handle.mirror().is_some_and(|it| it.state == MirrorState::Mirroring),
        })
    }

    /// Returns the facts of this replica with another log and tier.
    pub fn facts<'a>(&self, log: &'a LocalLog, tier: &'a Tier) -> Facts<'a> {
        let config = &self.config;
        Facts {
            log,
            tier,
            high_watermark: self.high_watermark,
            local_expired: self.expired,
            retention: match config.cleanup_delete && config.tiering.is_some() {
                true => limits(config.retention_ms, config.retention_bytes),
                false => Retention::default(),
            },
            replaces_earlier_logs: self.is_mirroring,
            now: clock::now(),
        }
    }
}

impl Snapshot {
    /// Takes a snapshot, with the catalog as far as it has been read. The catalog is copied after the log, so it lists
    /// every segment that the log has already dropped.
    pub async fn take(shared: &Shared, handle: &PartitionHandle) -> Result<Self, TierError> {
        let (local, id) = (handle.run(|partition| Local::of(partition)).await?, partition_id(handle));
        let listed = shared.metadata.with_catalog(id, |catalog| Listed {
            segments: catalog.segments(id).cloned().collect(),
            deleted_ends: catalog.deleted_ends(id).to_vec(),
        });
        Ok(Self::new(local, listed))
    }

    pub fn new(mut local: Local, listed: Listed) -> Self {
        let recovered = complete_epochs(&listed.segments, &local.log);
        let has_recovered_epochs = recovered.is_some();
        if let Some(epochs) = recovered {
            local.log.epochs = epochs;
        }
        let tier = Tier::new(&listed.segments, &local.log).after_deletions(&listed.deleted_ends, &local.log);
        Self { local, listed, tier: Arc::new(tier), has_recovered_epochs }
    }

    pub fn facts(&self) -> Facts<'_> {
        self.local.facts(&self.local.log, &self.tier)
    }

    pub fn leader_log(&self, epoch: LeaderEpoch) -> LeaderLog<'_> {
        LeaderLog { log: &self.local.log, epoch, epoch_start: self.local.epoch_start }
    }

    /// Returns the epoch in which this broker leads, unless a conflict keeps it from deleting.
    pub fn deleting_epoch(&self) -> Option<LeaderEpoch> {
        self.local.leader_epoch.filter(|_| !self.local.is_in_conflict)
    }

    /// Returns the segments of the catalog, in any state.
    pub fn known(&self) -> Vec<Arc<RemoteSegment>> {
        self.listed.segments.iter().map(|it| it.segment.clone()).collect()
    }

    pub fn readable(&self) -> Vec<Arc<RemoteSegment>> {
        self.listed.segments.iter().filter(|it| it.is_readable()).map(|it| it.segment.clone()).collect()
    }
}

/// Converts limits for which -1 is unlimited.
pub fn limits(ms: i64, bytes: i64) -> Retention {
    Retention { ms: (ms >= 0).then_some(ms), bytes: u64::try_from(bytes).ok() }
}
