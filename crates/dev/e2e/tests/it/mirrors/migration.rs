//! The scenario that every source runs: mirror, follow changes, stop, and continue at the destination.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use ottla_e2e::security::{Configs, configs};

use super::site::{COMMITTED, Records, Site, UNCOMMITTED, eventually, same};
use crate::harness::fails_with;

/// The lines of a source's server.properties. Its default retention must reach the destination as a topic config.
pub const SOURCE_CONFIGS: &str = "log.cleaner.enable=true
log.cleaner.backoff.ms=100
log.cleaner.dedupe.buffer.size=2097152
log.retention.ms=987654321
offsets.topic.num.partitions=1
transaction.state.log.num.partitions=1
auto.create.topics.enable=false";
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
const MIRROR: &str = "way-in";
/// The topics that are moved. `orders-later` is created while the mirror runs.
const TOPICS: [&str; 4] = ["orders", "orders-later", "prices", "trimmed"];

pub struct Migration {
    pub old: Site,
    pub new: Site,
    /// The configs with which the mirror logs in to the old cluster.
    pub login: Configs,
    /// The committed records of the topic `orders`.
    orders: Records,
    /// Those that the group `billing` has read.
    consumed: Records,
}

impl Migration {
    pub fn new(old: Site, new: Site) -> Self {
        Self { old, new, login: Configs::new(), orders: Records::new(), consumed: Records::new() }
    }

    pub fn run(&mut self) -> Result<()> {
        self.fill().context("fill the source")?;
        self.create_mirror()?;
        self.new.ottla(&format!("mirrors start {MIRROR}"))?;
        self.check_copy().context("check the first copy")?;
        self.change_source().context("follow the source")?;
        self.recreate_topic().context("re-create a topic at the source")?;
        self.switch().context("switch to the destination")
    }

    pub fn create_mirror(&self) -> Result<()> {
        let topics = configs([("topics.include", "orders.*,prices,trimmed,recreated,audit")]);
        self.new.create_mirror(MIRROR, &self.old, &[self.login.clone(), topics].concat())
    }

    fn fill(&mut self) -> Result<()> {
        let compacted =
            "--config cleanup.policy=compact --config segment.ms=50 --config min.cleanable.dirty.ratio=0.01";
        for topic in [
            "orders -p 2",
            "trimmed -p 1",
            "recreated -p 1",
            "private -p 1",
            &format!("prices -p 1 {compacted}"),
        ] {
            self.old.ottla(&format!("topics create {topic} -r 1"))?;
        }
        for codec in CODECS {
            self.orders.extend(self.old.write_round("orders", codec)?);
        }
        resume(&self.old, &self.orders, &mut self.consumed)?;
        self.old.java("send trimmed 20 lz4")?;
        self.old.java("trim trimmed 3")?;
        self.old.java("send recreated 5 none")?;
        // The cleaner leaves gaps, and batches without their first records or without any.
        let first = self.old.write_round("prices", "lz4")?.pop_first().context("nothing was written")?;
        eventually(|| {
            self.old.write_round("prices", "none")?;
            ensure!(
                !self.old.dump("prices", UNCOMMITTED)?.records.contains(&first),
                "the source has not compacted"
            );
            Ok(())
        })
    }

    fn check_copy(&self) -> Result<()> {
        self.new.await_rows(MIRROR, "orders", |row| row["state"] == "MIRRORING" && row["lag"] == 0)?;
        self.await_equal(&["orders", "prices", "trimmed"])?;
        self.new.await_committed("orders", &self.orders)?;
        self.new.prints("configs describe topic prices", "compact")?;
        self.new.prints("configs describe topic orders", "987654321")?;
        ensure!(
            !self.new.ottla("topics list")?.contains("private"),
            "a topic outside topics.include is mirrored"
        );
        fails_with(self.new.java("send orders 1 none").map(drop), "PolicyViolationException")
    }

    fn change_source(&mut self) -> Result<()> {
        self.old.ottla("topics grow orders --partitions 3")?;
        self.old.ottla("topics create orders-later -p 1 -r 1")?;
        self.old.java("send orders-later 3 gzip")?;
        // The new start is inside a batch, and no record follows the change.
        self.old.java("trim trimmed 11")?;
        self.old.write_round("prices", "zstd")?;
        // An open transaction holds back read-committed consumers at the same offset, until the next round aborts it.
        self.old.java("send orders 2 none orders-writer open")?;
        self.orders.extend(self.old.java("send orders 2 none")?.records);
        self.await_equal(&TOPICS)?;
        let [stable, all] = [COMMITTED, UNCOMMITTED].map(|level| self.new.dump("orders", level));
        ensure!(stable?.offsets != all?.offsets, "the transaction is not open");
        self.orders.extend(self.old.write_round("orders", "none")?);
        self.new.await_committed("orders", &self.orders)?;
        resume(&self.old, &self.orders, &mut self.consumed)?;
        self.orders.extend(self.old.write_round("orders", "snappy")?);
        Ok(())
    }

    /// The new topic grows past the old one, so only its id or its records show the difference.
    fn recreate_topic(&self) -> Result<()> {
        self.await_equal(&["recreated"])?;
        let before = self.new.dump("recreated", UNCOMMITTED)?;
        self.old.ottla("topics delete recreated --yes")?;
        eventually(|| self.old.ottla("topics create recreated -p 1 -r 1"))?;
        self.old.java("send recreated 9 none")?;
        self.new
            .await_rows(MIRROR, "recreated", |row| row["state"] == "FAILED" && row["error"].is_string())?;
        self.new.ottla(&format!("mirrors stop {MIRROR} recreated --force --yes"))?;
        ensure!(self.new.dump("recreated", UNCOMMITTED)? == before, "the failed topic has changed");
        Ok(())
    }

    fn switch(&mut self) -> Result<()> {
        self.new.ottla(&format!("mirrors stop {MIRROR} --yes"))?;
        self.new.await_rows(MIRROR, "orders", |row| row["state"] == "STOPPED")?;
        self.await_equal(&TOPICS)?;
        // Both clusters count producer ids from 0, and these batches have the sequence numbers of the first ones there.
        for codec in CODECS {
            self.orders.extend(self.new.write_round("orders", codec)?);
        }
        self.new.write_round("prices", "none")?;
        self.new.await_committed("orders", &self.orders)?;
        resume(&self.new, &self.orders, &mut self.consumed)
    }

    /// Mirrors the new cluster to the old one, which must run Ottla by now, and switches back.
    pub fn reverse(&mut self) -> Result<()> {
        // A producer has missed the switch.
        self.old.write_round("orders", "none")?;
        self.orders.extend(self.new.write_round("orders", "gzip")?);
        self.old.create_mirror("way-back", &self.new, &[])?;
        let start = format!("mirrors start way-back {}", TOPICS.join(" "));
        fails_with(self.old.ottla(&start).map(drop), "--truncate")?;
        self.old.ottla(&format!("{start} --truncate --yes"))?;
        self.await_equal(&TOPICS)?;
        self.old.ottla("mirrors stop way-back --yes")?;
        let mut orders = self.orders.clone();
        orders.extend(self.old.write_round("orders", "none")?);
        self.old.await_committed("orders", &orders)?;
        resume(&self.old, &orders, &mut self.consumed.clone())
    }

    /// Checks the new cluster after Apache Kafka has taken over its directory.
    pub fn check_rollback(&mut self) -> Result<()> {
        self.await_equal(&["orders-later", "prices", "trimmed"])?;
        self.orders.extend(self.new.write_round("orders", "none")?);
        self.new.await_committed("orders", &self.orders)?;
        resume(&self.new, &self.orders, &mut self.consumed)
    }

    fn await_equal(&self, topics: &[&str]) -> Result<()> {
        topics.iter().try_for_each(|topic| match *topic {
            "prices" => eventually(|| {
                let (found, expected) = (latest_prices(&self.new)?, latest_prices(&self.old)?);
                ensure!(found.0 == expected.0, "prices ends at {:?} instead of {:?}", found.0, expected.0);
                same(&found.1, &expected.1)
            }),
            _ => self.new.await_equal(&self.old, topic),
        })
    }
}

/// Returns the end offset of the compacted topic, and the last record of each key. Each cleaner has its own pace.
fn latest_prices(site: &Site) -> Result<(Option<i64>, Records)> {
    let dump = site.dump("prices", COMMITTED)?;
    let latest: BTreeMap<_, _> =
        dump.records.into_iter().map(|record| (record.key.clone(), record)).collect();
    Ok((dump.offsets.get(&0).map(|(_, end)| *end), BTreeSet::from_iter(latest.into_values())))
}

/// Runs the group `billing`, which must read exactly the committed records of `orders` that it has not read yet.
pub fn resume(site: &Site, committed: &Records, consumed: &mut Records) -> Result<()> {
    site.await_committed("orders", committed)?;
    let read = site.java("resume orders billing")?.records;
    ensure!(!read.is_empty(), "the group has read nothing");
    same(&read, &(committed - consumed)).context("resume the group")?;
    consumed.extend(read);
    Ok(())
}
