//! Flipped bits and missing files, which a node must find and repair during the other faults.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_e2e::artifacts;
use ottla_e2e::cluster::{self, TIMEOUT, eventually_within};
use ottla_e2e::node::Node;

use super::feeder::EVENTS;
use crate::repair::damage::{self, Fault};

/// The least age of a damaged batch. Reads check those of half that age, so no consumer gets one.
pub const AGE: Duration = Duration::from_secs(20);
pub const PROPERTIES: &str = "log.scrub.interval.ms=20000\nlog.fetch.verify.age.ms=10000\n";

/// The extensions of the files that a node can rebuild from its segments.
const DERIVED: [&str; 4] = ["index", "timeindex", "txnindex", "snapshot"];

/// A batch that was changed or removed in one replica.
pub struct Damage {
    log: PathBuf,
    offset: i64,
    original: Vec<u8>,
}

impl Damage {
    /// Damages the batch that has this offset.
    pub fn cause(node: &Node, partition: i32, offset: i64) -> Result<Damage> {
        let log = node.log_of(&format!("{EVENTS}-{partition}"));
        // Retention may delete a segment while it is read.
        let batches = eventually_within(TIMEOUT, || cluster::batches(&log))?;
        let batch = batches.into_iter().rfind(|(base, _)| *base <= offset);
        let (offset, original) = batch.with_context(|| format!("{} lacks offset {offset}", log.display()))?;
        damage::batch(&log, offset, Fault::Bit)?;
        Ok(Damage { log, offset, original })
    }

    /// Deletes files of a node that is down, which `turn` selects. Returns a description, and a batch that has to
    /// return, unless no segment was deleted or the batches may not have been committed.
    pub fn remove_files(node: &Node, partition: i32, turn: u32) -> Result<(String, Option<Damage>)> {
        let (log, id) = (node.log_of(&format!("{EVENTS}-{partition}")), node.id());
        if turn % 4 == 1 {
            for log in fs::read_dir(node.data())? {
                let log = log?.path();
                for extension in DERIVED.iter().filter(|_| log.is_dir()) {
                    artifacts::sorted(&log, extension)?.iter().try_for_each(fs::remove_file)?;
                }
            }
            return Ok((format!("deleted the indexes and producer snapshots of node {id}"), None));
        }
        let mut batches = cluster::batches(&log)?;
        let newest = damage::segment_of(&log, i64::MAX)?;
        let base: i64 = newest.file_stem().unwrap_or_default().to_string_lossy().parse()?;
        batches.split_off(&base);
        let closed =
            batches.pop_last().map(|(offset, original)| Damage { log: log.clone(), offset, original });
        let (what, damage) = match (turn % 4, closed) {
            (0, Some(closed)) => {
                damage::remove_segment(&log, closed.offset)?;
                ("the last closed segment", Some(closed))
            }
            (3, closed) => {
                fs::remove_dir_all(&log)?;
                ("the directory", closed)
            }
            _ => {
                fs::remove_file(newest)?;
                ("the active segment", None)
            }
        };
        Ok((format!("deleted {what} of partition {partition} on node {id}"), damage))
    }

    /// Waits until the replica has the original batch again.
    pub fn await_repair(self) -> Result<()> {
        let Damage { log, offset, original } = self;
        eventually_within(TIMEOUT, || {
            let is_repaired = cluster::batches(&log)?.get(&offset) == Some(&original);
            ensure!(is_repaired, "the batch at offset {offset} of {} is not repaired", log.display());
            Ok(())
        })
    }
}
