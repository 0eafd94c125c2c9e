//! The checker for order and loss. It reads the events of all members in the order in which they happened.
//!
//! Besides the events of `clients/groups/README.md`, it takes these:
//!
//! - `a OFFSET KEY VALUE_BYTES`, or `r`: `ottla consume` has received a record, and accepts or releases it.
//! - `order OFFSET`: until the next such event, the records from this offset on are delivered in key order.
//! - `failover`: the leader has ended. A slow member may report one of its deliveries at any later time, so from here
//!   on a delivery is late only if a successor preceded this event.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};

/// The default of `share.delivery.count.limit`.
const DELIVERY_LIMIT: usize = 5;

/// A record that may be delivered.
struct Entry {
    key: usize,
    value_bytes: usize,
    releases: usize,
}

#[derive(Default)]
struct Key {
    /// The offsets that no member has accepted, and that have not reached the delivery limit.
    incomplete: BTreeSet<i64>,
    /// The highest offset that was delivered in order. The completion of all earlier ones must have been stored.
    reached: i64,
    /// The value of `reached` at the last failover.
    reached_at_failover: Option<i64>,
}

/// The records of one partition, and their deliveries.
#[derive(Default)]
pub struct Ledger {
    records: BTreeMap<i64, Entry>,
    keys: BTreeMap<usize, Key>,
    ordered_from: i64,
    /// How often members were killed. Each time, a record can use up a delivery without an event.
    pub kills: usize,
    pub incomplete: usize,
    pub deliveries: usize,
    pub releases: usize,
    /// The offsets that were delivered while a predecessor was incomplete, each with that predecessor.
    pub early: Vec<(i64, i64)>,
    /// The offsets that were delivered after a successor, each with that successor.
    pub late: Vec<(i64, i64)>,
}

impl Ledger {
    /// Adds a record that must be delivered. The delivery of any other is an error.
    pub fn expect(&mut self, offset: i64, key: usize, value_bytes: usize) {
        self.records.insert(offset, Entry { key, value_bytes, releases: 0 });
        self.keys.entry(key).or_default().incomplete.insert(offset);
        self.incomplete += 1;
    }

    /// Stops waiting for the records that are no longer in the log. Returns how many of them were incomplete.
    pub fn retain(&mut self, offsets: &BTreeSet<i64>) -> usize {
        let before = self.incomplete;
        self.keys.values_mut().for_each(|key| key.incomplete.retain(|offset| offsets.contains(offset)));
        self.incomplete = self.keys.values().map(|key| key.incomplete.len()).sum();
        before - self.incomplete
    }

    pub fn apply(&mut self, event: &str) -> Result<()> {
        match event.split(' ').collect::<Vec<_>>()[..] {
            ["receive", offset, key, bytes] => self.receive(offset.parse()?, key.parse()?, bytes.parse()?)?,
            ["accept", offset] => self.complete(offset.parse()?)?,
            ["release", offset] => self.release(offset.parse()?)?,
            [ack @ ("a" | "r"), offset, key, bytes] => {
                let offset = offset.parse()?;
                self.receive(offset, key.parse()?, bytes.parse()?)?;
                if ack == "a" { self.complete(offset)? } else { self.release(offset)? }
            }
            ["order", offset] => self.ordered_from = offset.parse()?,
            ["failover"] => {
                self.keys.values_mut().for_each(|key| key.reached_at_failover = Some(key.reached))
            }
            _ => bail!("the event is unknown"),
        }
        Ok(())
    }

    fn receive(&mut self, offset: i64, key: usize, value_bytes: usize) -> Result<()> {
        let entry = self.records.get(&offset).context("the record is unexpected")?;
        let produced = (entry.key, entry.value_bytes);
        ensure!((key, value_bytes) == produced, "the key and size that were produced are {produced:?}");
        self.deliveries += 1;
        let key = self.keys.entry(key).or_default();
        let successor = key.reached_at_failover.unwrap_or(key.reached);
        self.late.extend((offset < successor).then_some((offset, successor)));
        if offset >= self.ordered_from {
            self.early.extend(key.incomplete.range(..offset).next().map(|first| (offset, *first)));
            key.reached = key.reached.max(offset);
        }
        Ok(())
    }

    fn release(&mut self, offset: i64) -> Result<()> {
        let entry = self.records.get_mut(&offset).context("the record is unexpected")?;
        entry.releases += 1;
        self.releases += 1;
        if entry.releases + self.kills >= DELIVERY_LIMIT { self.complete(offset) } else { Ok(()) }
    }

    fn complete(&mut self, offset: i64) -> Result<()> {
        let key = self.records.get(&offset).context("the record is unexpected")?.key;
        self.incomplete -= usize::from(self.keys.entry(key).or_default().incomplete.remove(&offset));
        Ok(())
    }

    /// Returns the lowest offsets that are incomplete.
    pub fn first_incomplete(&self) -> Vec<i64> {
        let offsets = self.keys.values().flat_map(|key| key.incomplete.iter().copied());
        BTreeSet::from_iter(offsets).into_iter().take(10).collect()
    }

    pub fn check_order(&self) -> Result<()> {
        for (pairs, fault) in
            [(&self.early, "before a predecessor was complete"), (&self.late, "after a successor")]
        {
            let first = &pairs[..pairs.len().min(10)];
            ensure!(pairs.is_empty(), "{} records were delivered {fault}, such as {first:?}", pairs.len());
        }
        Ok(())
    }
}
