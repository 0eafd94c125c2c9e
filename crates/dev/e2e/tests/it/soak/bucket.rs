//! The final check of the bucket. It must have exactly the objects of the complete copies that belong to an existing
//! topic, and that neither the log start offset nor the retention has passed.
//!
//! That excludes deleted topics, expired segments, abandoned copies, probes and the objects of remote replication.
//! Apart from segments, each cluster must have one marker and a backup.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use ottla_client::admin::OffsetSpec;
use ottla_client::blocking::{Admin, Consumer};
use ottla_client::model::{Offset, TopicPartition};
use ottla_e2e::cluster::{TIMEOUT, eventually_within};
use ottla_e2e::object_store::ObjectStore;
use ottla_tier::SegmentObject::{Indexes, Log, Manifest};
use ottla_tier::{Catalog, METADATA_TOPIC, ObjectKeys, SegmentState, TierRecord};

use super::groups::POLL;
use super::lake;
use super::run::PARTITIONS;
use super::site::Site;
use super::tiering::{RETENTION, TIERED};
use crate::tiering::Bucket;

/// A backup keeps 16 images, and a few objects of each broker. More would be a leak.
const BACKUP_OBJECTS: RangeInclusive<usize> = 4..=40;
/// One for each broker that has run.
const LEASES: RangeInclusive<usize> = 1..=4;
/// After repeated outages, remote replication pauses for up to 32 s, and then uploads the objects of a trial for 64 s.
const STORE_TRIAL_MAX: Duration = Duration::from_secs(32 + 64);

/// Waits until the bucket has no other objects than those that these clusters need.
pub fn check(store: &ObjectStore, sites: &[&Site]) -> Result<()> {
    let bucket = Bucket::open(&store.properties("soak"))?;
    let expired_ms = (SystemTime::now() - RETENTION).duration_since(UNIX_EPOCH)?.as_millis() as i64;
    let mut tiers = sites.iter().map(|site| Tier::open(site)).collect::<Result<Vec<_>>>()?;
    let count = eventually_within(STORE_TRIAL_MAX + TIMEOUT, || {
        let mut needed = BTreeSet::new();
        let mut found: BTreeSet<_> = bucket.keys("")?.into_iter().collect();
        found.retain(|key| !key.starts_with(lake::PREFIX));
        for tier in &mut tiers {
            needed.extend(tier.needed_keys(expired_ms, &found)?);
            for (name, expected) in [("_cluster-", 1..=1), ("_lease-", LEASES), ("_backup/", BACKUP_OBJECTS)]
            {
                let (prefix, before) = (format!("{}{name}", tier.prefix), found.len());
                found.retain(|key| !key.starts_with(&prefix));
                let count = before - found.len();
                ensure!(expected.contains(&count), "{count} keys start with {prefix}, not {expected:?}");
            }
        }
        compare(&found, &needed).map(|()| needed.len())
    })?;
    ensure!(count > 0, "the bucket is empty, although topics are tiered");
    eprintln!("soak: the bucket has exactly the {count} objects of the live segments");
    Ok(())
}

pub fn compare(found: &BTreeSet<String>, needed: &BTreeSet<String>) -> Result<()> {
    for (one, other, problem) in [(found, needed, "should be gone"), (needed, found, "are missing")] {
        let keys: Vec<_> = one.difference(other).collect();
        ensure!(
            keys.is_empty(),
            "{} objects {problem}, such as {:?}",
            keys.len(),
            &keys[..keys.len().min(12)]
        );
    }
    Ok(())
}

/// The segments that one cluster's `__remote_log_metadata` lists.
struct Tier {
    prefix: String,
    admin: Admin,
    consumer: Consumer,
    catalog: Catalog,
}

impl Tier {
    fn open(site: &Site) -> Result<Tier> {
        let mut consumer = Consumer::new(&site.config.clone().with("auto.offset.reset", "earliest")?)?;
        consumer.assign((0..PARTITIONS).map(|partition| TopicPartition::new(METADATA_TOPIC, partition)))?;
        let (prefix, admin) = (format!("{}/", site.name), Admin::new(&site.config)?);
        Ok(Tier { prefix, admin, consumer, catalog: Catalog::default() })
    }

    /// Returns the keys that must exist. The tiered topic's segments expire if they have no record after `expired_ms`.
    fn needed_keys(&mut self, expired_ms: i64, found: &BTreeSet<String>) -> Result<Vec<String>> {
        self.read_to_end()?;
        let (metadata, mut keys) = (self.admin.metadata()?, Vec::new());
        for (id, topic) in
            self.catalog.partitions().filter(|(id, _)| metadata.topic_by_id(id.topic_id).is_some())
        {
            let start = self.offset(TopicPartition::new(&**topic, id.index), OffsetSpec::Earliest)?;
            for entry in self.catalog.segments(id) {
                let objects = ObjectKeys::new(&self.prefix, &entry.segment);
                let is_complete = entry.state == SegmentState::CopyFinished
                    || entry.state == SegmentState::CopyStarted && found.contains(&objects.of(Manifest));
                let is_expired = &**topic == TIERED && entry.segment.max_timestamp.0 < expired_ms;
                if is_complete && entry.segment.end > start && !is_expired {
                    keys.extend([Log, Indexes, Manifest].map(|object| objects.of(object)));
                }
            }
        }
        Ok(keys)
    }

    fn read_to_end(&mut self) -> Result<()> {
        for partition in (0..PARTITIONS).map(|partition| TopicPartition::new(METADATA_TOPIC, partition)) {
            let end = self.offset(partition.clone(), OffsetSpec::Latest)?;
            eventually_within(TIMEOUT, || {
                for record in &self.consumer.poll(POLL)? {
                    let value = Bytes::copy_from_slice(record.value().unwrap_or_default());
                    TierRecord::decode(value)?.into_iter().for_each(|record| self.catalog.replay(record));
                }
                let position = self.consumer.positions().get(&partition).map_or(Offset(0), |it| it.offset);
                ensure!(position >= end, "{partition} is read up to {position} of {end}");
                Ok(())
            })?;
        }
        Ok(())
    }

    fn offset(&self, of: TopicPartition, spec: OffsetSpec) -> Result<Offset> {
        let found = self.admin.list_offsets(std::slice::from_ref(&of), spec).remove(&of).transpose()?;
        Ok(found.flatten().with_context(|| format!("find the offset {spec:?} of {of}"))?.offset)
    }
}
