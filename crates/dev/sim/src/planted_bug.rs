//! Planted bugs. The simulator must find each of them; otherwise a passing run proves nothing.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;

use ottla_commit_log::disk::{DirEntry, FileIdentity};
use ottla_commit_log::{
    Disk, DiskFile, FileCache, LogContext, LogDir, OnDamage, OpenMode, SimDisk, TailBudget, names,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum PlantedBug {
    /// No sync of a file does anything.
    ForgetSync,
    /// No sync of a partition's log does anything, though its topic waits for it.
    ForgetRecords,
    /// `quorum-state` stays as it was first written: epochs and votes are forgotten at every start.
    ForgetVote,
    /// No sync of a directory does anything: new files and names may be gone after a power loss.
    ForgetNames,
    /// Every vote request is granted.
    GrantEveryVote,
    /// A leader takes a log that is as long as its own for the same, whatever epoch it ends with.
    SkipEpochOfLog,
    /// A change is acknowledged before it is committed, a record before the followers have it.
    AnswerEarly,
    /// A block of producer ids is given out again.
    RepeatAnswers,
    /// A follower does not learn where its log diverges from the leader's, and appends without truncating.
    SkipDivergence,
    /// A leader serves requests with any leader epoch.
    SkipLeaderEpoch,
    /// Requests of a broker's earlier incarnations are taken for the present one's.
    SkipBrokerEpoch,
    /// A broker that comes back after a crash is taken for one that stopped cleanly.
    TakeCrashForStop,
    /// A broker claims to have all its records if its machine has not rebooted, even after a remount.
    ClaimByBootId,
    /// A leader treats its ISR change as committed, but the controller never receives it. The high watermark then
    /// advances without replicas that may be elected.
    AssumeInSync,
    /// When a leader requests an ISR change, the controller adds every running replica, even one that lags.
    LetAllIn,
    /// Some commits of offsets are acknowledged and forgotten.
    ForgetCommits,
    /// A group coordinator responds from empty state while it loads its partition.
    AnswerWhileLoading,
    /// A group takes commits of earlier generations for the present one's.
    SkipGeneration,
    /// A member of fixed identity is taken for the one that has its place now.
    SkipFencing,
    /// Every member of a group receives the first member's assignment.
    MixAssignments,
    /// A coordinator applies an EndTxn with an old epoch to the producer's current transaction (KAFKA-17754).
    AcceptLateEndTxn,
    /// A coordinator fails a retried commit with TRANSACTION_ABORTABLE, although the first attempt may have committed.
    ReportRetriedCommitAborted,
    /// A repeated marker of transaction version 2 ends the producer's next transaction, which has the marker's epoch.
    AcceptLateMarker,
    /// A leader rejects a marker that it has received before, so its transaction stays prepared (KAFKA-19999).
    RejectRepeatedMarker,
    /// The verification of a producer stays valid after its transaction has ended.
    ReuseVerification,
    /// The transaction of a dead producer does not time out.
    ForgetTimeout,
    /// A fetch that starts in the middle of an aborted transaction does not list that transaction.
    OmitEarlierAborts,
    /// A new leader's last stable offset ignores the transactions that were open when it took over.
    ForgetOpenTransactions,
    /// A fetch that exceeds its size limit loses its first batch instead of its last.
    CutFetchAtStart,
    /// A group coordinator that has loaded pending offsets reports the committed ones as stable.
    ForgetPendingOffsets,
    /// A consumer group reassigns a partition without waiting for its revocation.
    AssumeRevoked,
    /// A consumer group accepts a member's commit with any earlier epoch.
    SkipMemberEpoch,
    /// A share coordinator stores only the start offset of a write from another broker.
    ForgetStateBatches,
    /// A released record is archived instead of being delivered again.
    ArchiveReleased,
    /// A rejected record is archived without a dead letter.
    SkipDeadLetters,
    /// A new leader's size retention counts the segments that are both local and tiered twice (KAFKA-20732).
    CountSegmentsTwice,
    /// After a restart, the first local segment of a tiered log becomes its log start offset (KAFKA-15351).
    StartAtLocalStart,
    /// A mirror leaves the producer ids of its source unchanged, so a new local producer is taken for a mirrored one.
    KeepProducerIds,
    /// A planned stop goes ahead after one round of the sync loop, whatever that round has found.
    IgnoreVerification,
    /// The stored failure of a mirror partition is lost before its next leader epoch.
    ForgetFailure,
    /// A leader judges a follower that gets references by the log end, which that follower never reaches under load.
    CompareWithLogEnd,
    /// A damaged range of a compacted log gets the batches that another replica has for its offsets.
    SpliceCompacted,
    /// A repair takes batches from a replica outside the ISR without comparing their leader epochs.
    AcceptDivergedSource,
    /// A member of an ensemble forwards a write twice.
    RepeatForward,
    /// A member of an ensemble forwards two writes in the wrong order.
    ReorderForwards,
    /// A watch event arrives after the next frame.
    DelayEvent,
    /// A watch event is never sent.
    DropEvent,
}

impl PlantedBug {
    /// Those that quorums of controllers show.
    pub const OF_QUORUMS: [Self; 7] = [
        Self::ForgetSync,
        Self::ForgetVote,
        Self::ForgetNames,
        Self::GrantEveryVote,
        Self::SkipEpochOfLog,
        Self::AnswerEarly,
        Self::RepeatAnswers,
    ];

    /// Those that clusters of whole nodes show.
    pub const OF_CLUSTERS: [Self; 15] = [
        Self::ForgetSync,
        Self::ForgetRecords,
        Self::AnswerEarly,
        Self::ForgetVote,
        Self::SkipDivergence,
        Self::SkipLeaderEpoch,
        Self::SkipBrokerEpoch,
        Self::TakeCrashForStop,
        Self::AssumeInSync,
        Self::LetAllIn,
        Self::ForgetCommits,
        Self::AnswerWhileLoading,
        Self::SkipGeneration,
        Self::SkipFencing,
        Self::MixAssignments,
    ];

    /// Those that the scripted scenarios show.
    pub const OF_SCENARIOS: [Self; 1] = [Self::ClaimByBootId];

    /// Those in the handling of transactions.
    pub const OF_TRANSACTIONS: [Self; 10] = [
        Self::AcceptLateEndTxn,
        Self::ReportRetriedCommitAborted,
        Self::AcceptLateMarker,
        Self::RejectRepeatedMarker,
        Self::ReuseVerification,
        Self::ForgetTimeout,
        Self::OmitEarlierAborts,
        Self::ForgetOpenTransactions,
        Self::CutFetchAtStart,
        Self::ForgetPendingOffsets,
    ];

    /// Those in the handling of consumer groups and share groups.
    pub const OF_GROUPS: [Self; 5] = [
        Self::AssumeRevoked,
        Self::SkipMemberEpoch,
        Self::ForgetStateBatches,
        Self::ArchiveReleased,
        Self::SkipDeadLetters,
    ];

    /// Those of storage that the combined world shows. It also shows those of transactions and of groups.
    pub const OF_STORAGE: [Self; 5] = [
        Self::CountSegmentsTwice,
        Self::StartAtLocalStart,
        Self::CompareWithLogEnd,
        Self::SpliceCompacted,
        Self::AcceptDivergedSource,
    ];

    /// Those that two clusters with a mirror show.
    pub const OF_MIRRORING: [Self; 3] =
        [Self::KeepProducerIds, Self::IgnoreVerification, Self::ForgetFailure];

    pub const OF_ENSEMBLES: [Self; 5] =
        [Self::ForgetSync, Self::RepeatForward, Self::ReorderForwards, Self::DelayEvent, Self::DropEvent];

    fn is_of_disk(self) -> bool {
        matches!(
            self,
            Self::ForgetSync
                | Self::ForgetRecords
                | Self::ForgetVote
                | Self::ForgetNames
                | Self::ClaimByBootId
        )
    }
}

/// A node's disk, as honest as the fault lets it be.
pub fn disk(disk: &SimDisk, planted_bug: Option<PlantedBug>) -> Arc<dyn Disk> {
    match planted_bug {
        Some(planted_bug) if planted_bug.is_of_disk() => {
            Arc::new(LyingDisk { disk: disk.clone(), planted_bug })
        }
        _ => Arc::new(disk.clone()),
    }
}

/// Does what `ottla journal replay --discard` does. A journal whose syncs were forgotten would otherwise keep its node
/// from starting, and end the run before the checks could find lost records.
pub fn discard_damaged_journal(disk: &Arc<dyn Disk>, dir: &Path) {
    let context = LogContext { files: FileCache::new(Arc::clone(disk), 100), tails: TailBudget::new(0) };
    // The node's start reports any error.
    if let Ok(dir) = LogDir::open(context, dir) {
        let _ = dir.replay_journal(OnDamage::Discard);
    }
}

/// A disk that does not do what it says.
#[derive(Debug)]
struct LyingDisk {
    disk: SimDisk,
    planted_bug: PlantedBug,
}

impl Disk for LyingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let is_records = path.extension().is_some_and(|extension| extension == "log")
            && !path.components().any(|part| part.as_os_str() == "__cluster_metadata-0");
        let is_journal = path.file_name().and_then(|name| name.to_str()).is_some_and(names::is_journal_file);
        let forgets_sync = match self.planted_bug {
            PlantedBug::ForgetSync => true,
            PlantedBug::ForgetRecords => is_records || is_journal,
            _ => false,
        };
        Ok(Arc::new(LyingFile { file: self.disk.open(path, mode)?, forgets_sync }))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.list(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.create_dir(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        if self.planted_bug == PlantedBug::ForgetVote && to.ends_with("quorum-state") {
            return self.disk.remove_file(from);
        }
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.remove_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        if self.planted_bug == PlantedBug::ForgetNames { Ok(()) } else { self.disk.sync_dir(dir) }
    }

    fn sync_all(&self, dir: &Path) -> io::Result<()> {
        if self.planted_bug == PlantedBug::ForgetNames { Ok(()) } else { self.disk.sync_all(dir) }
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Send + Sync + std::fmt::Debug>>> {
        self.disk.lock(path)
    }

    fn modified_ms(&self, path: &Path) -> io::Result<i64> {
        self.disk.modified_ms(path)
    }

    fn set_modified_ms(&self, path: &Path, ms: i64) -> io::Result<()> {
        self.disk.set_modified_ms(path, ms)
    }

    fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.disk.space(path)
    }

    fn free_inodes(&self, path: &Path) -> io::Result<Option<u64>> {
        self.disk.free_inodes(path)
    }

    fn identity(&self, path: &Path) -> io::Result<Option<FileIdentity>> {
        Ok(self.disk.identity(path)?.map(|identity| match self.planted_bug {
            PlantedBug::ClaimByBootId => FileIdentity { mount_id: 0, inode: 0, ..identity },
            _ => identity,
        }))
    }
}

#[derive(Debug)]
struct LyingFile {
    file: Arc<dyn DiskFile>,
    forgets_sync: bool,
}

impl DiskFile for LyingFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at(buf, position)
    }

    fn write_all_vectored_at(&self, bufs: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.file.write_all_vectored_at(bufs, position)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        if self.forgets_sync { Ok(()) } else { self.file.sync() }
    }

    fn allocate(&self, position: u64, len: u64) {
        self.file.allocate(position, len);
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.as_fd()
    }
}
