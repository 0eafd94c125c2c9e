//! Flipped bits in the segments of the feeder's topic, which the scrub must find and repair during the other faults.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_e2e::cluster::{self, TIMEOUT, eventually_within};
use ottla_e2e::node::Node;

use super::feeder::EVENTS;
use crate::repair::damage::{self, Fault};

/// The least age of a damaged batch. Reads check those of half that age, so no consumer gets one.
pub const AGE: Duration = Duration::from_secs(20);
pub const PROPERTIES: &str = "log.scrub.interval.ms=20000\nlog.fetch.verify.age.ms=10000\n";

/// A batch that was changed in one replica.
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
