//! The writers of a log's `leader-epoch-checkpoint`.
//!
//! A sync job writes the file on another thread. A log that restarts after the tier replaces it at once, even while a
//! job is in progress. Both use one temporary file, and the job's epochs are then stale, so its remaining steps are
//! skipped.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::checkpoint::{EpochEntry, format_epochs};
use crate::disk::{Disk, OpenMode, temporary_path, write_file_atomically};
use crate::error::{IoContext, StorageError};
use crate::names::LEADER_EPOCH_CHECKPOINT;
use crate::segment::remove_if_there;

/// The number of times that the file was replaced outside a job. Its lock guards the temporary file.
#[derive(Clone, Debug, Default)]
pub(super) struct EpochsFile(Arc<Mutex<u64>>);

/// The epochs that a sync job writes.
#[derive(Debug)]
pub(super) struct PendingEpochs {
    file: EpochsFile,
    replacements: u64,
    path: PathBuf,
    text: String,
}

impl EpochsFile {
    /// Durably replaces the file in the log's directory `dir`.
    pub fn replace(&self, disk: &dyn Disk, dir: &Path, epochs: &[EpochEntry]) -> Result<(), StorageError> {
        let (mut replacements, path) = (self.0.lock(), dir.join(LEADER_EPOCH_CHECKPOINT));
        *replacements += 1;
        write_file_atomically(disk, &path, format_epochs(epochs).as_bytes()).during("write", || path)
    }

    /// Returns the part of a sync job that writes `epochs`.
    pub fn pending(&self, dir: &Path, epochs: &[EpochEntry]) -> PendingEpochs {
        let (path, text) = (dir.join(LEADER_EPOCH_CHECKPOINT), format_epochs(epochs));
        PendingEpochs { file: self.clone(), replacements: *self.0.lock(), path, text }
    }
}

impl PendingEpochs {
    /// Returns the file that must be synced between [`Self::write`] and [`Self::install`]. It may no longer exist.
    pub fn temporary(&self) -> PathBuf {
        temporary_path(&self.path)
    }

    pub fn write(&self, disk: &dyn Disk) -> Result<(), StorageError> {
        self.unless_stale(|temporary| {
            let file = disk.open(temporary, OpenMode::CreateEmpty);
            file.and_then(|file| file.write_all_at(self.text.as_bytes(), 0))
                .during("write", || temporary.into())
        })
    }

    pub fn install(&self, disk: &dyn Disk) -> Result<(), StorageError> {
        self.unless_stale(|temporary| {
            disk.rename(temporary, &self.path).during("rename", || self.path.clone())
        })
    }

    /// Removes what a failed [`Self::write`] has left.
    pub fn abandon(self, disk: &dyn Disk) -> Result<(), StorageError> {
        self.unless_stale(|temporary| remove_if_there(disk, temporary))
    }

    fn unless_stale(&self, step: impl FnOnce(&Path) -> Result<(), StorageError>) -> Result<(), StorageError> {
        let replacements = self.file.0.lock();
        if *replacements == self.replacements { step(&self.temporary()) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use ottla_model::{LeaderEpoch, Offset};

    use super::*;
    use crate::disk::{SimDisk, read_file};

    #[test]
    fn replacement_between_the_steps_of_a_job_stays_and_fails_nothing() {
        let (disk, dir, file) = (SimDisk::default(), Path::new("/log"), EpochsFile::default());
        let epochs = |epoch| [EpochEntry { epoch: LeaderEpoch(epoch), start_offset: Offset::ZERO }];
        disk.create_dir(dir).unwrap();
        let job = file.pending(dir, &epochs(1));
        job.write(&disk).unwrap();
        file.replace(&disk, dir, &epochs(2)).unwrap();
        job.install(&disk).unwrap();
        assert_eq!(read_file(&disk, &job.path).unwrap(), format_epochs(&epochs(2)).as_bytes());
    }
}
