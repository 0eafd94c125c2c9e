//! Damages the files of replicas, within the limits in which a repair must succeed without an operator.
//!
//! - Only batches that all replicas have checkpointed are damaged, and each of them stays intact on one replica.
//! - A compacted partition keeps one intact replica, and none of its base offsets moves within a gap.
//! - A first or compacted segment vanishes only after a clean shutdown.
//! - No two replicas lose segments with the same offsets, because they would confirm each other's gap.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_commit_log::checkpoint::CLEAN_SHUTDOWN;
use ottla_commit_log::disk::SimDamage;
use ottla_commit_log::{Disk, SimDisk, names};
use ottla_model::Offset;

use super::counts::{Counts, Event};
use super::files::{self, SegmentFile};
use super::{COMPACTED, COORDINATOR, PARTITIONS, PLAIN, SYNCED, any_broker, is_compacted};
use crate::cluster::host::Host;
use crate::cluster::layout::BROKERS;
use crate::cluster::session::Partition;
use crate::cluster::world::World;
use crate::random::Random;

const SECTOR_BYTES: u64 = 512;
/// The base offset, the length, the leader epoch and the format, which the checksum does not cover.
const UNCHECKED_BYTES: Range<u64> = 0..17;
/// A change of these bytes of a base offset may keep it within its segment.
const LOW_OFFSET_BYTES: Range<u64> = 6..8;

const KINDS: [Event; 11] = [
    Event::FlippedBit,
    Event::FlippedBit,
    Event::FlippedHeaderBit,
    Event::FlippedHeaderBit,
    Event::FlippedBitBelowCache,
    Event::ZeroedSector,
    Event::UnreadableSector,
    Event::LostSegment,
    Event::LostSegment,
    Event::DamagedIndex,
    Event::DamagedTxnIndex,
];

/// The damage since all replicas were last intact.
pub struct Round {
    /// The broker whose compacted logs keep their batches.
    spared: i32,
    hits: Vec<Hit>,
}

/// Offsets for which a replica may be no source.
struct Hit {
    host: i32,
    partition: Partition,
    offsets: Range<Offset>,
    kind: Event,
}

/// A change to a file.
#[derive(Debug)]
pub enum Change {
    Damage(SimDamage),
    Zero(Range<u64>),
    Remove,
    RemoveWithIndexes,
}

impl Round {
    pub fn new(world: &mut World) -> Self {
        Self { spared: any_broker(world), hits: Vec::new() }
    }

    /// Damages a random file, unless the choice is outside the limits.
    pub fn strike(&mut self, world: &mut World, counts: &mut Counts) -> Result<(), String> {
        let (id, kind) = (any_broker(world), *pick(&mut world.random, &KINDS));
        let partition = *pick(
            &mut world.random,
            &[PLAIN, PLAIN, SYNCED, SYNCED, COMPACTED, COMPACTED, COMPACTED, COORDINATOR],
        );
        let (end, host) = (files::stored_end(world, partition), &world.hosts[id as usize - 1]);
        let mut hit = Hit { host: id, partition, offsets: Offset::ZERO..end, kind };
        let Some((path, change)) = self.plan(host, &mut hit, &mut world.random) else { return Ok(()) };
        if !matches!(kind, Event::DamagedIndex | Event::DamagedTxnIndex) {
            if !self.leaves_a_copy(&hit) {
                return Ok(());
            }
            self.hits.push(hit);
        }
        counts.count(kind, 1);
        counts.count(Event::DamageWhileDown, usize::from(!host.is_up()));
        apply(world, id, &path, change)
    }

    pub fn partitions_damaged_everywhere(&self) -> usize {
        let is_hit =
            |partition, host| self.hits.iter().any(|it| (it.partition, it.host) == (partition, host));
        PARTITIONS.into_iter().filter(|partition| (1..=BROKERS).all(|host| is_hit(*partition, host))).count()
    }

    /// Chooses a change within the offsets of `hit`, and replaces those with the offsets that it may hide.
    fn plan(&self, host: &Host, hit: &mut Hit, random: &mut Random) -> Option<(PathBuf, Change)> {
        let (mut segments, end) = (files::segments(host, hit.partition).ok()?, hit.offsets.end);
        let first = segments.first()?.offsets.start;
        segments.retain(|it| it.offsets.start < end);
        if segments.is_empty() || host.disk_is_broken || host.dir_is_broken {
            return None;
        }
        // Recovery and the journal touch the last segments, and hits on several replicas should meet.
        let skipped = if random.chance(400) { segments.len().saturating_sub(2) } else { 0 };
        let segment = pick(random, &segments[skipped..]);
        hit.offsets = segment.offsets.clone();
        let (is_stored, is_first_hit) =
            (segment.offsets.end < end, self.overlapping(hit).all(|it| it.host != host.id));
        let path = match hit.kind {
            Event::DamagedIndex => {
                sibling(&segment.path, pick::<&str>(random, &[names::INDEX, names::TIME_INDEX]))
            }
            Event::DamagedTxnIndex => sibling(&segment.path, names::TXN_INDEX),
            _ => segment.path.clone(),
        };
        let len = Some(files::read(host, &path).ok()?.len() as u64).filter(|len| *len > 0)?;
        let (position, mask) = (within(random, 0..len), 1 << random.below(8));
        let change = match hit.kind {
            Event::FlippedBit
            | Event::FlippedHeaderBit
            | Event::FlippedBitBelowCache
            | Event::ZeroedSector
                if is_first_hit =>
            {
                plan_in_batch(host, segment, end, hit, random)?
            }
            _ if !is_stored => return None,
            Event::FlippedBit if !is_compacted(hit.partition) => {
                Change::Damage(SimDamage::Flip { position, mask })
            }
            Event::ZeroedSector if !is_compacted(hit.partition) => Change::Zero(sector(position, len)),
            Event::UnreadableSector => Change::Damage(SimDamage::Unreadable(sector(position, len))),
            Event::LostSegment => {
                let marker = path.parent()?.with_file_name(CLEAN_SHUTDOWN);
                let is_listed = !host.is_up() && files::read(host, &marker).is_ok();
                if !is_listed && (is_compacted(hit.partition) || segment.offsets.start == first) {
                    return None;
                }
                if random.chance(500) { Change::Remove } else { Change::RemoveWithIndexes }
            }
            Event::DamagedIndex | Event::DamagedTxnIndex => match random.below(4) {
                0 => Change::Remove,
                1 => Change::Zero(sector(position, len)),
                2 => Change::Damage(SimDamage::Unreadable(sector(position, len))),
                _ => Change::Damage(SimDamage::Flip { position, mask }),
            },
            _ => return None,
        };
        Some((path, change))
    }

    fn overlapping(&self, hit: &Hit) -> impl Iterator<Item = &Hit> {
        self.hits.iter().filter(|it| it.partition == hit.partition && overlap(&it.offsets, &hit.offsets))
    }

    fn leaves_a_copy(&self, hit: &Hit) -> bool {
        if is_compacted(hit.partition) {
            return hit.host != self.spared;
        }
        let others = || self.overlapping(hit).filter(|it| it.host != hit.host);
        !others().any(|second| {
            [hit.kind, second.kind] == [Event::LostSegment; 2]
                || others().any(|third| third.host != second.host && overlap(&second.offsets, &third.offsets))
        })
    }
}

/// Chooses a change to the batches below `end` in an intact segment, and narrows the offsets of `hit`.
fn plan_in_batch(
    host: &Host,
    segment: &SegmentFile,
    end: Offset,
    hit: &mut Hit,
    random: &mut Random,
) -> Option<Change> {
    let mut batches = segment.batches(host).ok()?;
    batches.retain(|it| it.offsets.end <= end);
    let (len, batch) = (batches.last()?.end(), pick(random, &batches));
    let field =
        if hit.kind == Event::FlippedHeaderBit { UNCHECKED_BYTES } else { 0..batch.bytes.len() as u64 };
    let (position, mask) = (batch.position + within(random, field), 1 << random.below(8));
    let (bytes, change) = match hit.kind {
        Event::ZeroedSector => (sector(position, len), Change::Zero(sector(position, len))),
        Event::FlippedBitBelowCache => {
            (position..position + 1, Change::Damage(SimDamage::FlipBelowCache { position, mask }))
        }
        _ => (position..position + 1, Change::Damage(SimDamage::Flip { position, mask })),
    };
    let (first, last) = (
        batches.partition_point(|it| it.end() <= bytes.start),
        batches.partition_point(|it| it.end() < bytes.end),
    );
    if is_compacted(hit.partition) && LOW_OFFSET_BYTES.contains(&(bytes.end - 1 - batches[last].position)) {
        return None;
    }
    // A damaged range can include the neighbours whose offsets nothing confirms.
    hit.offsets.start = batches[first.saturating_sub(1)].offsets.start;
    hit.offsets.end = batches.get(last + 2).map_or(hit.offsets.end, |it| it.offsets.start);
    Some(change)
}

/// Changes a file of a host durably.
pub fn apply(world: &mut World, id: i32, path: &Path, change: Change) -> Result<(), String> {
    world.note(format!("{} of host {id}: {change:?}", path.display()));
    let host = &mut world.hosts[id as usize - 1];
    host.may_find_damage = true;
    let changed = match change {
        Change::Damage(damage) => host.disk.damage(path, damage),
        Change::Zero(mut positions) => files::read(host, path).and_then(|bytes| {
            positions.try_for_each(|position| {
                host.disk.damage(path, SimDamage::Flip { position, mask: bytes[position as usize] })
            })
        }),
        Change::Remove => remove(&host.disk, path),
        Change::RemoveWithIndexes => [names::LOG, names::INDEX, names::TIME_INDEX, names::TXN_INDEX]
            .into_iter()
            .try_for_each(|suffix| remove(&host.disk, &sibling(path, suffix))),
    };
    changed.map_err(|error| format!("cannot damage {} of host {id}: {error}", path.display()))
}

/// Inverts the last byte of a batch, whose checksum is then wrong. A second call restores it.
pub fn invert(
    world: &mut World,
    id: i32,
    (path, batch): &(PathBuf, files::StoredBatch),
) -> Result<(), String> {
    apply(world, id, path, Change::Damage(SimDamage::Flip { position: batch.end() - 1, mask: u8::MAX }))
}

fn remove(disk: &SimDisk, path: &Path) -> io::Result<()> {
    match disk.remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| disk.sync_dir(path.parent().unwrap_or(path))),
    }
}

fn sibling(segment: &Path, suffix: &str) -> PathBuf {
    segment.with_extension(suffix.trim_start_matches('.'))
}

/// Returns the sector with `position`, up to `len`.
fn sector(position: u64, len: u64) -> Range<u64> {
    let start = position - position % SECTOR_BYTES;
    start..len.min(start + SECTOR_BYTES)
}

fn overlap(one: &Range<Offset>, other: &Range<Offset>) -> bool {
    one.start < other.end && other.start < one.end
}

fn within(random: &mut Random, range: Range<u64>) -> u64 {
    range.start + random.below((range.end - range.start) as i64) as u64
}

fn pick<'a, T>(random: &mut Random, choices: &'a [T]) -> &'a T {
    &choices[random.below(choices.len() as i64) as usize]
}
