//! The counts that `ottla dump --verify` prints for each path: what it checked, and what it found.

use serde_json::{Value, json};

/// Numbers of directories, files and items.
#[derive(Default)]
pub struct Summary {
    pub log_directories: u64,
    pub partitions: u64,
    pub segments: u64,
    pub batches: u64,
    pub offset_indexes: u64,
    pub time_indexes: u64,
    pub transaction_indexes: u64,
    pub index_entries: u64,
    pub producer_snapshots: u64,
    pub metadata_snapshots: u64,
    pub leader_epoch_checkpoints: u64,
    pub partition_metadata_files: u64,
    pub offset_checkpoints: u64,
    /// `meta.properties`, `quorum-state` and the clean shutdown marker.
    pub other_files: u64,
    pub bytes: u64,
    pub skipped: u64,
    pub warnings: u64,
    pub faults: u64,
}

impl Summary {
    /// Returns the number of files that were read.
    pub fn files(&self) -> u64 {
        let indexes = self.offset_indexes + self.time_indexes + self.transaction_indexes;
        let snapshots = self.producer_snapshots + self.metadata_snapshots;
        let checkpoints = self.leader_epoch_checkpoints + self.offset_checkpoints;
        self.segments + indexes + snapshots + checkpoints + self.partition_metadata_files + self.other_files
    }

    pub fn fields(&self) -> Value {
        json!({
            "logDirectories": self.log_directories,
            "partitions": self.partitions,
            "segments": self.segments,
            "batches": self.batches,
            "offsetIndexes": self.offset_indexes,
            "timeIndexes": self.time_indexes,
            "transactionIndexes": self.transaction_indexes,
            "indexEntries": self.index_entries,
            "producerSnapshots": self.producer_snapshots,
            "metadataSnapshots": self.metadata_snapshots,
            "leaderEpochCheckpoints": self.leader_epoch_checkpoints,
            "partitionMetadataFiles": self.partition_metadata_files,
            "offsetCheckpoints": self.offset_checkpoints,
            "otherFiles": self.other_files,
            "bytes": self.bytes,
            "skipped": self.skipped,
            "warnings": self.warnings,
            "faults": self.faults,
        })
    }
}
