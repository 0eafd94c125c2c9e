//! The cluster's recent events, read from this node's metadata log.
//!
//! Nothing is read or kept until the first request. That request reads the whole retained log, so the events survive a
//! restart. Later ones read only what has been committed since.

mod mirrors;
pub(crate) mod replay;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_commit_log::{Disk, FirstBatch, LogView, ReadError};
use ottla_metadata::MetadataImage;
use ottla_model::Offset;
use ottla_raft::ControlRecord;
use ottla_record::{Batch, Batches};

pub use self::replay::Event;
use self::replay::Replay;
use crate::quorum::batches::{self, BatchData, BatchDataError, ControlData};
use crate::quorum::{Driver, snapshot};

const READ_BYTES_MAX: usize = 256 << 10;

/// The files of the metadata log.
pub struct RetainedLog {
    view: LogView,
    disk: Arc<dyn Disk>,
    directory: PathBuf,
}

impl RetainedLog {
    pub(super) fn of(driver: &Driver) -> Self {
        Self { view: driver.view(), disk: Arc::clone(driver.disk()), directory: driver.directory().into() }
    }
}

/// The reason why the metadata log could not be read.
#[derive(Debug, thiserror::Error)]
pub enum EventError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Batch(#[from] BatchDataError),
}

/// The events up to some offset of the metadata log.
#[derive(Default)]
pub struct EventLog {
    /// The first offset that has not been read.
    next: i64,
    replay: Replay,
}

impl EventLog {
    /// Returns the last events, oldest first.
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.replay.events()
    }

    /// Reads the log up to the last record of `image`. Blocks on the disk.
    pub fn catch_up(&mut self, log: &RetainedLog, image: &MetadataImage) -> Result<(), EventError> {
        let end = (image.provenance.offset + 1).min(log.view.log_end_offset());
        while self.next < end.0 {
            let start = log.view.log_start_offset();
            if self.next < start.0 {
                self.skip_to(start, log, image);
                continue;
            }
            let from = self.next;
            match self.read_some(log, end) {
                // Retention has just deleted the segment.
                Err(_) if self.next < log.view.log_start_offset().0 => {}
                Err(error) => return Err(error),
                Ok(()) if self.next == from => break,
                Ok(()) => {}
            }
        }
        Ok(())
    }

    /// Continues after records that are no longer retained. They are known only from a snapshot and from the image.
    fn skip_to(&mut self, start: Offset, log: &RetainedLog, image: &MetadataImage) {
        self.next = start.0;
        self.replay.forget_state();
        image.topics.iter().for_each(|topic| self.replay.name_topic(topic.id, &topic.name));
        // Without a snapshot, the topics that have been deleted since appear by their ids.
        let ids = snapshot::list(&*log.disk, &log.directory).unwrap_or_default();
        if let Some(id) = ids.into_iter().find(|id| id.end >= start)
            && let Ok(content) = snapshot::read(&*log.disk, &log.directory.join(id.file_name()))
        {
            match id.end == start {
                true => self.replay.restore(&content.records),
                false => self.replay.name_topics(&content.records),
            }
        }
    }

    fn read_some(&mut self, log: &RetainedLog, end: Offset) -> Result<(), EventError> {
        // `LogView::read_bytes` would take the log offline if the segment is deleted between these two steps.
        let bytes = log.view.read(Offset(self.next), end, READ_BYTES_MAX, FirstBatch::Whole)?.to_bytes()?;
        for batch in Batches::new(bytes) {
            self.read_batch(&batch.map_err(BatchDataError::from)?)?;
        }
        Ok(())
    }

    fn read_batch(&mut self, batch: &Batch) -> Result<(), BatchDataError> {
        batch.verify_crc()?;
        let time = batch.header.max_timestamp;
        match batches::read_batch(batch)? {
            BatchData::Metadata(records) => self.replay.batch(time, records.iter().map(|(_, record)| record)),
            BatchData::Control(records) => {
                for (_, record) in records {
                    if let ControlData::Quorum(ControlRecord::LeaderChange { leader, .. }) = record {
                        self.replay.controller_changed(time, leader, batch.header.leader_epoch);
                    }
                }
            }
        }
        self.next = batch.header.last_offset().0 + 1;
        Ok(())
    }
}
