//! What the faults have taken from single replicas, and the offsets of which that has left no copy.
//!
//! This judges by the disks alone, and not by what the brokers report. A loss counts as explained only if a fault has
//! destroyed the last copy: while any replica has a record, the cluster must keep it, or an operator must consent.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;

use ottla_metadata::MetadataImage;
use ottla_model::{LeaderEpoch, NodeId};

use super::copies::{Copy, SegmentFile, StoredBatch};
use crate::cluster::findings::Event;
use crate::cluster::history::{Cause, History};
use crate::cluster::host::Host;
use crate::cluster::session::Partition;
use crate::cluster::world::World;

#[derive(Debug, Default)]
pub struct Harms {
    /// Those that have not healed.
    active: Vec<Harm>,
    /// The ranges without a copy, including those after the last committed record.
    destroyed: Vec<(Partition, Range<i64>, Cause)>,
    /// The replicas whose files a fault has changed, each with the worst cause.
    pub touched: BTreeMap<(i32, Partition), Cause>,
    /// The highest high watermark of each partition.
    pub committed: BTreeMap<Partition, i64>,
    /// The start of each running replica's local log.
    pub local_starts: BTreeMap<(i32, Partition), i64>,
}

/// Offsets for which a replica is no source.
#[derive(Debug)]
pub struct Harm {
    pub host: i32,
    pub partition: Partition,
    pub offsets: Range<i64>,
    pub cause: Cause,
    /// The leader epochs that the replica had, as [`Copy::epochs`] returns them.
    pub epochs: BTreeMap<i64, i32>,
    /// The offset below which the tier had the records.
    pub tiered_end: i64,
    pub mark: Mark,
}

/// A segment whose file has been replaced while its broker may append to it.
#[derive(Clone, Copy, Debug)]
pub struct Replaced {
    pub partition: Partition,
    /// The offset after the last batch of the new file.
    pub end: i64,
}

/// The offsets that a kill has taken from a [`Replaced`] segment, with the leader epoch at that time.
#[derive(Debug)]
pub struct Unnoticed {
    pub host: i32,
    pub partition: Partition,
    pub offsets: Range<i64>,
    pub epoch: LeaderEpoch,
}

/// How to tell that a harm has not healed.
#[derive(Debug)]
pub enum Mark {
    /// The file has the `damaged` bytes at this position.
    Bytes { path: PathBuf, position: usize, damaged: Vec<u8>, original: Vec<u8> },
    /// No batch has these offsets.
    Segment(Range<i64>),
    /// The replica has not been in sync since. Until its broker has started, it may have batches after a hole.
    End { has_started: bool },
}

impl Harms {
    pub fn add(&mut self, harm: Harm) {
        self.touch(harm.host, harm.partition, harm.cause);
        self.active.push(harm);
    }

    pub fn touch(&mut self, host: i32, partition: Partition, cause: Cause) {
        self.touched.entry((host, partition)).and_modify(|worst| *worst = cause.max(*worst)).or_insert(cause);
    }

    pub fn of(&self, host: i32, partition: Partition) -> impl Iterator<Item = &Harm> {
        self.active.iter().filter(move |harm| (harm.host, harm.partition) == (host, partition))
    }

    /// Returns the damage to bytes that has not healed.
    pub fn damaged_files(&self) -> impl Iterator<Item = (&Harm, &PathBuf)> {
        self.active.iter().filter_map(|harm| match &harm.mark {
            Mark::Bytes { path, .. } => Some((harm, path)),
            _ => None,
        })
    }

    /// Returns whether a fault other than a power failure has changed any replica of a partition.
    pub fn is_touched(&self, partition: Partition) -> bool {
        self.touched.iter().any(|((_, of), cause)| *of == partition && *cause > Cause::PowerFailure)
    }

    pub fn local_start(&self, host: i32, partition: Partition) -> i64 {
        self.local_starts.get(&(host, partition)).copied().unwrap_or(0)
    }

    /// Returns whether a fault has left no copy of one of these offsets.
    pub fn is_destroyed(&self, partition: Partition, offsets: &Range<i64>) -> bool {
        self.destroyed.iter().any(|(of, range, _)| *of == partition && overlap(range, offsets))
    }

    pub fn destroy(&mut self, partition: Partition, offsets: Range<i64>, cause: Cause) {
        self.destroyed.push((partition, offsets, cause));
    }

    /// Forgets the harms that have healed.
    pub fn expire(&mut self, world: &World, image: &MetadataImage) {
        self.active.retain_mut(|harm| {
            let (host, Partition { topic, index }) = (&world.hosts[harm.host as usize - 1], harm.partition);
            match &mut harm.mark {
                Mark::Bytes { path, position, damaged, .. } => host
                    .disk
                    .inspect(path)
                    .is_ok_and(|bytes| bytes.get(*position..).is_some_and(|it| it.starts_with(damaged))),
                Mark::Segment(offsets) => Copy::of(host, harm.partition)
                    .is_some_and(|copy| !copy.batches().any(|batch| overlap(&batch.offsets, offsets))),
                Mark::End { has_started } => {
                    let Some(node) = host.node() else { return true };
                    *has_started = true;
                    let known = image.topics.by_name(topic).and_then(|topic| topic.partitions.get(&index));
                    let is_registered = image
                        .cluster
                        .broker(node.id())
                        .is_some_and(|it| it.epoch == node.broker().context.epoch());
                    let is_in_sync =
                        known.is_none_or(|it| it.has_leader() && it.isr.contains(&NodeId(harm.host)));
                    !(is_registered && is_in_sync) || has_damage(host, harm.partition)
                }
            }
        });
    }

    /// Finds the harmed offsets of a partition that none of its `replicas` has, and adds the committed ones as losses.
    pub fn reassess(&mut self, world: &World, partition: Partition, replicas: &[i32], history: &mut History) {
        let harms = Vec::from_iter(self.active.iter().filter(|harm| harm.partition == partition));
        if harms.is_empty() {
            return;
        }
        let hosts = replicas.iter().map(|id| &world.hosts[*id as usize - 1]);
        let copies = Vec::from_iter(hosts.filter_map(|host| Some((host, Copy::of(host, partition)?))));
        let is_compacted = history.causes.policy(partition).is_compacted || partition.topic.starts_with("__");
        let committed = self.committed.get(&partition).copied().unwrap_or(0).max(history.end(partition));
        let mut found = Vec::new();
        for harm in harms {
            let mut left = vec![harm.offsets.clone()];
            for (host, copy) in
                copies.iter().filter(|(_, copy)| !copy.is_future || harm.cause == Cause::LostDisk)
            {
                for intact in self.intact(host, copy, harm, is_compacted) {
                    left = subtract(left, &intact);
                }
            }
            found.extend(left.into_iter().map(|offsets| (offsets, harm.cause, harm.tiered_end)));
        }
        for (offsets, cause, tiered_end) in found {
            let lost = offsets.start.max(tiered_end)..offsets.end;
            let is_known = history.causes.losses_of(partition).any(|it| {
                (&it.offsets, it.cause) == (&lost, cause)
                    && (cause == Cause::Damage || it.records_before == history.next_number())
            });
            if lost.start < committed.min(lost.end) && !is_known {
                history.count(Event::Destruction);
                history.add_loss(partition, lost, cause);
            }
            self.destroy(partition, offsets, cause);
        }
    }

    /// Returns the offsets for which a copy can replace what `harm` has taken. Those before its first segment count,
    /// because they are deleted or in the tier.
    fn intact(&self, host: &Host, copy: &Copy, harm: &Harm, is_compacted: bool) -> Vec<Range<i64>> {
        let has_diverged = |it: &&StoredBatch| {
            harm.epochs
                .range(it.offsets.end..)
                .next()
                .is_some_and(|(end, epoch)| it.epoch < *epoch && (*end == it.offsets.end || !is_compacted))
        };
        let common = 0..copy.batches().find(has_diverged).map_or(copy.end(), |it| it.offsets.start);
        let mut intact = vec![common];
        if let Some(from) = overtaken_from(copy, harm).filter(|_| is_compacted) {
            intact = subtract(intact, &(from..i64::MAX));
        }
        // An unfinished copy is not synced, and counts only up to the first segment that has lost its end.
        let end_of = |it: &SegmentFile| it.batches.last().map_or(it.base_offset, |batch| batch.offsets.end);
        let short = copy.segments.array_windows().find(|[segment, next]| end_of(segment) < next.base_offset);
        if let Some([segment, _]) = short.filter(|_| copy.is_future) {
            intact = subtract(intact, &(end_of(segment)..i64::MAX));
        }
        for own in self.of(host.id, harm.partition) {
            match own.mark {
                Mark::End { has_started: true } if !has_damage(host, harm.partition) => {}
                Mark::End { .. } if own.cause == Cause::LostDisk => {}
                // The replicas of a compacted log differ, so only a whole one is a source.
                Mark::Bytes { .. } | Mark::Segment(_) if is_compacted => return Vec::new(),
                _ => intact = subtract(intact, &own.offsets),
            }
        }
        intact
    }
}

/// Returns the offset from which the harmed replica had a later epoch than `copy` has there or afterwards. The copy has
/// then diverged, even if compaction has left the two no batch at the same offsets.
fn overtaken_from(copy: &Copy, harm: &Harm) -> Option<i64> {
    let is_overtaken = |end, epoch| copy.batches().any(|it| it.offsets.end >= end && it.epoch < epoch);
    let (end, _) = harm.epochs.iter().find(|(end, epoch)| is_overtaken(**end, **epoch))?;
    Some(harm.epochs.range(..end).next_back().map_or(0, |(previous_end, _)| *previous_end))
}

fn has_damage(host: &Host, partition: Partition) -> bool {
    let handle = host
        .live_node()
        .and_then(|node| node.broker().partitions.by_name(partition.topic, partition.index).ok());
    handle.is_none_or(|handle| handle.view().needs_repair() || handle.view().unconfirmed_gap().is_some())
}

pub fn overlap(one: &Range<i64>, other: &Range<i64>) -> bool {
    one.start < other.end && other.start < one.end
}

fn subtract(ranges: Vec<Range<i64>>, hole: &Range<i64>) -> Vec<Range<i64>> {
    let sides =
        |it: Range<i64>| [it.start..it.end.min(hole.start), it.start.max(hole.end.max(hole.start))..it.end];
    ranges.into_iter().flat_map(sides).filter(|range| !range.is_empty()).collect()
}
