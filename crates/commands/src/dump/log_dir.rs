//! `ottla dump --verify`: compares the partitions of a log directory with its checkpoints and its metadata log.
//!
//! The checkpoints and `partition.metadata` have no checksum, so these comparisons are the only check of their values.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use ottla_commit_log::checkpoint::{
    CLEAN_SHUTDOWN, CLEANER_CHECKPOINT, LOG_START_CHECKPOINT, META_PROPERTIES, MetaProperties,
    OffsetCheckpoint, RECOVERY_POINT_CHECKPOINT, REPLICATION_CHECKPOINT, parse_offsets,
};
use ottla_model::{Offset, TopicPartition, Uuid};

use super::output::Output;

const CHECKPOINTS: [&str; 4] =
    [LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT, REPLICATION_CHECKPOINT, CLEANER_CHECKPOINT];

/// Topic names, each with an id that the metadata log has given it.
pub type TopicIds = BTreeSet<(String, Uuid)>;

/// The state of the check of one log directory.
pub struct LogDirCheck {
    path: PathBuf,
    is_clean: bool,
    /// The checkpoints by file name. One that cannot be parsed is reported when its file is printed.
    checkpoints: BTreeMap<&'static str, OffsetCheckpoint>,
    /// The partitions that have been checked, each with the path and the id of its `partition.metadata`.
    partitions: BTreeMap<TopicPartition, Option<(PathBuf, Uuid)>>,
    pub topic_ids: TopicIds,
}

impl LogDirCheck {
    /// Returns `None` if `path` is not a log directory. The checkpoints are read before any log, so that they cannot
    /// be ahead of the logs of a running node.
    pub fn open(path: &Path) -> Option<Self> {
        if !CHECKPOINTS.iter().chain([&META_PROPERTIES]).any(|name| path.join(name).exists()) {
            return None;
        }
        let read = |name| Some((name, parse_offsets(&fs::read_to_string(path.join(name)).ok()?).ok()?));
        Some(Self {
            path: path.to_owned(),
            is_clean: path.join(CLEAN_SHUTDOWN).exists(),
            checkpoints: CHECKPOINTS.into_iter().filter_map(read).collect(),
            partitions: BTreeMap::new(),
            topic_ids: TopicIds::new(),
        })
    }

    /// Returns whether the broker has shut down cleanly.
    pub fn is_clean(&self) -> bool {
        self.is_clean
    }

    /// Returns the offset of `partition` in the checkpoint file `name`.
    pub fn offset(&self, name: &str, partition: &TopicPartition) -> Option<Offset> {
        self.checkpoints.get(name)?.get(partition).copied()
    }

    /// Records a partition, and checks its checkpointed offsets against its log end offset, if that is known.
    pub fn add_partition(
        &mut self,
        partition: &TopicPartition,
        end: Option<Offset>,
        topic_id: Option<(PathBuf, Uuid)>,
        output: &mut Output,
    ) -> Result<()> {
        self.partitions.insert(partition.clone(), topic_id);
        let Some(end) = end else { return Ok(()) };
        for (name, meaning) in CHECKPOINTS.into_iter().zip([
            "log start offset",
            "recovery point",
            "high watermark",
            "first dirty offset",
        ]) {
            let Some(offset) = self.offset(name, partition).filter(|offset| *offset > end) else { continue };
            let reason = format!("the {meaning} {offset} of {partition} is past its log end offset {end}");
            output.select(&self.path.join(name));
            match name {
                // A power loss may take committed records that were not synced. The cleaner resets a wrong offset.
                REPLICATION_CHECKPOINT if !self.is_clean => output.warning(reason)?,
                CLEANER_CHECKPOINT => output.warning(reason)?,
                _ => output.fault(1, reason)?,
            }
        }
        Ok(())
    }

    /// Runs the checks that need all partitions.
    pub fn finish(&self, output: &mut Output) -> Result<()> {
        let meta = self.path.join(META_PROPERTIES);
        if fs::read_to_string(&meta).is_ok_and(|text| MetaProperties::has_journal_mark(&text)) {
            output.select(&meta);
            output.warning(
                "the directory has a journal, which is not checked; after a power failure, logs are incomplete \
                 until the node starts or `ottla journal replay` runs".to_owned(),
            )?;
        }
        for (partition, file) in &self.partitions {
            let Some((path, id)) = file else { continue };
            let name = partition.topic.to_string();
            let known =
                self.topic_ids.range((name.clone(), Uuid::ZERO)..).take_while(|(topic, _)| *topic == name);
            let known: Vec<_> = known.map(|(_, id)| id.to_string()).collect();
            if !known.is_empty() && !known.contains(&id.to_string()) {
                output.select(path);
                let known = known.join(" or ");
                output.fault(
                    1,
                    format!("the topic id is {id}, but the metadata log gives {name} the id {known}"),
                )?;
            }
        }
        for (name, offsets) in &self.checkpoints {
            for partition in offsets.keys().filter(|partition| !self.partitions.contains_key(partition)) {
                output.select(&self.path.join(name));
                output.warning(format!("{partition} has no log in this directory"))?;
            }
        }
        Ok(())
    }
}
