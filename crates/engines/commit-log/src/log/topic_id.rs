//! Writes `partition.metadata`. After a crash the file is complete or missing, because Apache Kafka cannot load a log
//! directory that has a partial one. It is durable before the first append: a log without an id is taken for that of
//! the current topic with its name, so the records of a deleted topic would reappear in a recreated one.

use std::io;
use std::path::Path;

use ottla_model::Uuid;

use super::Log;
use crate::disk::{Disk, OpenMode, temporary_path, write_file_atomically};
use crate::error::{IoContext, StorageError, unless_disk_full};
use crate::{checkpoint, names};

impl Log {
    /// Durably writes the topic's id into `partition.metadata`, once.
    ///
    /// Errors: [`StorageError::Foreign`] if the log is another topic's, and faults.
    pub fn set_topic_id(&mut self, topic_id: Uuid) -> Result<(), StorageError> {
        let path = self.path.join(names::PARTITION_METADATA);
        match self.topic_id {
            Some(known) if known == topic_id => return Ok(()),
            Some(known) => {
                return Err(StorageError::Foreign {
                    path,
                    reason: format!("belongs to topic id {known}, but the expected topic id is {topic_id}"),
                });
            }
            None => {}
        }
        let mut written = self.write_topic_id(topic_id);
        if self.size_bytes() > 0 {
            tracing::warn!(path = %path.display(), %topic_id, "rebuilding a missing or damaged partition.metadata");
            written = unless_disk_full(written);
        }
        self.or_offline(written)?;
        self.publish_topic_id(topic_id);
        Ok(())
    }

    fn publish_topic_id(&mut self, topic_id: Uuid) {
        self.topic_id = Some(topic_id);
        self.integrity.state.lock().topic_id = Some(topic_id);
    }

    pub(super) fn write_topic_id(&mut self, topic_id: Uuid) -> Result<(), StorageError> {
        let path = self.path.join(names::PARTITION_METADATA);
        let text = checkpoint::format_partition_metadata(topic_id);
        let written = write_file_atomically(self.dir.context.files.disk(), &path, text.as_bytes());
        self.topic_id_dirty = written.is_err();
        written.during("write", || path)
    }

    /// Stores the topic ids of new logs in the directory `dir`, with two syncs of its file system. After an error, the
    /// logs remain without an id.
    pub(crate) fn set_topic_ids(logs: &mut [(Self, Uuid)], disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let path_of = |log: &Self| log.path.join(names::PARTITION_METADATA);
        let mut new: Vec<_> = logs.iter_mut().filter(|(log, _)| log.topic_id.is_none()).collect();
        for (log, topic_id) in &new {
            let text = checkpoint::format_partition_metadata(*topic_id);
            disk.open(&temporary_path(&path_of(log)), OpenMode::CreateEmpty)?
                .write_all_at(text.as_bytes(), 0)?;
        }
        disk.sync_all(dir)?;
        for (log, _) in &new {
            let path = path_of(log);
            disk.rename(&temporary_path(&path), &path)?;
        }
        disk.sync_all(dir)?;
        for (log, topic_id) in &mut new {
            log.publish_topic_id(*topic_id);
        }
        Ok(())
    }
}
