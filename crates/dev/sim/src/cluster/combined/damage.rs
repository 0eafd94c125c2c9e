//! Damages the files of running and stopped replicas, and restores them as an operator would.
//!
//! The damage stays within the limits of `docs/durability.md`:
//!
//! - It strikes only below a replica's checkpoints, because a damaged end passes for a torn write.
//! - No base offset of a compacted log moves within a gap.
//! - A first or compacted segment vanishes only after a clean shutdown.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_commit_log::checkpoint::{
    CLEAN_SHUTDOWN, RECOVERY_POINT_CHECKPOINT, REPLICATION_CHECKPOINT, parse_offsets,
};
use ottla_commit_log::disk::SimDamage;
use ottla_commit_log::{Disk, OpenMode, SimDisk, names};
use ottla_model::TopicPartition;

use super::configs::POWER_FAILURES;
use super::copies::{Copy, SegmentFile, StoredBatch};
use super::harms::{Harm, Mark, Replaced};
use super::plan::Part;
use super::state::Combined;
use crate::cluster::findings::Event;
use crate::cluster::history::Cause;
use crate::cluster::host::Host;
use crate::cluster::session::Partition;
use crate::cluster::world::World;
use crate::random::Random;

/// After these, as after a power failure, a broker takes damage to unsynced batches for a torn write.
const DISK_FAILURES: [Part; 7] = [
    Part::Interruption,
    Part::FailedWrite,
    Part::FailedSync,
    Part::FullDisk,
    Part::NoInodes,
    Part::NoDescriptors,
    Part::FailedDir,
];
const SECTOR_BYTES: u64 = 512;
/// Linux fails the read of a whole page if one of its sectors is unreadable, so a broker tries nothing smaller.
const PAGE_BYTES: u64 = 4096;
/// The base offset, the length, the leader epoch and the format, which the checksum does not cover.
const UNCHECKED_BYTES: u64 = 17;
/// A change of these bytes of a base offset may keep it within its segment.
const LOW_OFFSET_BYTES: Range<u64> = 6..8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Flip,
    HeaderFlip,
    FlipBelowCache,
    ZeroedSector,
    UnreadableSector,
    LostSegment,
    Index,
}

/// The offsets up to which a replica's checkpoints show its log as synced, and as committed.
#[derive(Clone, Copy)]
struct Checkpoints {
    synced: i64,
    committed: i64,
}

/// Damages up to `count` replicas of one partition at the same offset.
pub fn strike(world: &mut World, state: &mut Combined, random: &mut Random, count: usize) {
    let partitions = if random.chance(800) { state.data.clone() } else { state.all_partitions() };
    let Some(partition) = random.choose(partitions) else { return };
    let mut replicas = state.replicas(partition);
    let first = random.below(replicas.len() as i64) as usize;
    replicas.rotate_left(first);
    if let Some(image) = &state.image {
        state.harms.expire(world, image);
    }
    let mut offset = None;
    for id in replicas.into_iter().take(count) {
        let host = &mut world.hosts[id as usize - 1];
        if let Some(line) = damage(host, state, partition, &mut offset, random) {
            host.may_find_damage = true;
            state.doubtful.insert(id);
            state.harms.touch(id, partition, Cause::Damage);
            if !host.is_up() && (state.plan.has_any(&POWER_FAILURES) || state.plan.has_any(&DISK_FAILURES)) {
                extend_past_synced_ends(host, state);
            }
            world.note(format!("{partition} on host {id} is damaged: {line}"));
        }
    }
    state.reassess(world, partition);
}

/// Records that a host which has lost its page cache ends each log at damage to its last synced batch. No checkpoint
/// shows where that batch has ended, so recovery keeps the later ones aside.
pub fn extend_past_synced_ends(host: &Host, state: &mut Combined) {
    let damaged = state.harms.damaged_files().filter(|(harm, _)| harm.host == host.id);
    for (partition, offsets) in
        Vec::from_iter(damaged.map(|(harm, _)| (harm.partition, harm.offsets.clone())))
    {
        if let Some(copy) = Copy::of(host, partition)
            && offsets.end >= checkpoints(host, &copy, partition).synced
        {
            state.harms.add(Harm {
                host: host.id,
                partition,
                offsets: offsets.start..copy.end() + 1,
                cause: Cause::Damage,
                epochs: copy.epochs(),
                tiered_end: 0,
                mark: Mark::End { has_started: false },
            });
        }
    }
}

/// Damages a replica at `offset`, which it chooses if there is none. Describes the damage, unless it has done nothing.
fn damage(
    host: &Host,
    state: &mut Combined,
    partition: Partition,
    offset: &mut Option<i64>,
    random: &mut Random,
) -> Option<String> {
    let copy = Copy::of(host, partition).filter(|copy| !copy.is_future && !copy.is_swapping)?;
    let Checkpoints { synced, committed } = checkpoints(host, &copy, partition);
    let kind = random.pick(&[
        Kind::Flip,
        Kind::Flip,
        Kind::Flip,
        Kind::HeaderFlip,
        Kind::HeaderFlip,
        Kind::FlipBelowCache,
        Kind::ZeroedSector,
        Kind::UnreadableSector,
        Kind::LostSegment,
        Kind::Index,
        Kind::Index,
    ]);
    let may_be_unsynced =
        kind == Kind::Flip && !state.plan.has_any(&POWER_FAILURES) && !state.plan.has_any(&DISK_FAILURES);
    let limit = if may_be_unsynced { committed } else { committed.min(synced) };
    let stored = Vec::from_iter(copy.batches().filter(|batch| batch.offsets.end <= limit));
    // Recovery, the journal and retries touch the last batches.
    let skipped = if random.chance(400) { stored.len().saturating_sub(4) } else { 0 };
    let offset = *offset.get_or_insert(random.choose(&stored[skipped..])?.offsets.start);
    let index = copy.segments.iter().rposition(|segment| segment.base_offset <= offset)?;
    let (segment, next) = (&copy.segments[index], copy.segments.get(index + 1).map(|it| it.base_offset));
    let is_compacted =
        state.history.causes.policy(partition).is_compacted || partition.topic.starts_with("__");
    let whole = next.filter(|next| *next < limit).map(|next| segment.base_offset..next);
    if state.harms.damaged_files().any(|(harm, path)| harm.host == host.id && *path == segment.path) {
        return None;
    }
    let (offsets, mark) = match kind {
        Kind::Index => {
            let line = whole.and_then(|_| damage_index(&host.disk, &segment.path, random))?;
            state.history.count(Event::DamagedIndex);
            return Some(line);
        }
        Kind::LostSegment => {
            let is_listed =
                !host.is_up() && host.disk.inspect(&copy.dir.with_file_name(CLEAN_SHUTDOWN)).is_ok();
            let offsets = whole.filter(|_| is_listed || index > 0 && !is_compacted)?;
            let suffixes = [names::LOG, names::INDEX, names::TIME_INDEX, names::TXN_INDEX];
            remove(&host.disk, &segment.path).ok()?;
            suffixes
                .iter()
                .take(random.pick(&[1, 4]))
                .for_each(|it| _ = remove(&host.disk, &sibling(&segment.path, it)));
            (offsets.clone(), Mark::Segment(offsets))
        }
        Kind::UnreadableSector if whole.is_none() => return None,
        _ => damage_batch(&host.disk, segment, (offset, limit), (kind, is_compacted), random)?,
    };
    // A damaged range can include the neighbours whose offsets nothing confirms.
    let previous =
        copy.batches().filter(|it| it.offsets.end <= offsets.start).last().map(|it| it.offsets.start);
    let following =
        copy.batches().filter(|it| it.offsets.start >= offsets.end).nth(1).map(|it| it.offsets.start);
    let widened = previous.unwrap_or(segment.base_offset)..following.unwrap_or(copy.end() + 1);
    state.history.count(Event::Damage);

    let (cause, epochs) = (Cause::Damage, copy.epochs());
    state.harms.add(Harm { host: host.id, partition, offsets: widened, cause, epochs, tiered_end: 0, mark });
    let place = if let Some(Mark::Bytes { position, .. }) =
        state.harms.of(host.id, partition).last().map(|it| &it.mark)
    {
        format!(" at position {position}")
    } else {
        String::new()
    };
    Some(format!("{kind:?} of {offsets:?} in {}{place}", segment.path.display()))
}

fn checkpoints(host: &Host, copy: &Copy, partition: Partition) -> Checkpoints {
    let read = |name| {
        let bytes = host.disk.inspect(&copy.dir.with_file_name(name)).ok()?;
        parse_offsets(str::from_utf8(&bytes).ok()?)
            .ok()?
            .remove(&TopicPartition::new(partition.topic, partition.index))
    };
    let [synced, committed] =
        [RECOVERY_POINT_CHECKPOINT, REPLICATION_CHECKPOINT].map(|it| read(it).map_or(0, |it| it.0));
    Checkpoints { synced, committed }
}

/// Changes bytes in or around the batch at `offset`, and none at `limit` or later. Returns the offsets that it has hit.
fn damage_batch(
    disk: &SimDisk,
    segment: &SegmentFile,
    (offset, limit): (i64, i64),
    (kind, is_compacted): (Kind, bool),
    random: &mut Random,
) -> Option<(Range<i64>, Mark)> {
    let batches = Vec::from_iter(segment.batches.iter().take_while(|batch| batch.offsets.end <= limit));
    let batch = batches.iter().find(|batch| batch.offsets.end > offset)?;
    let field = if kind == Kind::HeaderFlip {
        0..UNCHECKED_BYTES
    } else {
        UNCHECKED_BYTES..batch.positions.end - batch.positions.start
    };
    let position =
        batch.positions.start + field.start + random.below((field.end - field.start) as i64) as u64;
    let is_sector = matches!(kind, Kind::ZeroedSector | Kind::UnreadableSector);
    let bytes =
        if is_sector { sector(position, batches.last()?.positions.end) } else { position..position + 1 };
    let hit = Vec::from_iter(
        batches.iter().copied().filter(|it| it.positions.start < bytes.end && bytes.start < it.positions.end),
    );
    if is_compacted && LOW_OFFSET_BYTES.contains(&(bytes.end - 1 - hit.last()?.positions.start)) {
        return None;
    }
    let (path, mask) = (&segment.path, 1 << random.below(8));
    let changed = match kind {
        Kind::ZeroedSector => zero(disk, path, bytes.clone()),
        Kind::UnreadableSector => disk.damage(path, SimDamage::Unreadable(bytes.clone())),
        Kind::FlipBelowCache => disk.damage(path, SimDamage::FlipBelowCache { position, mask }),
        _ => disk.damage(path, SimDamage::Flip { position, mask }),
    };
    changed.ok()?;
    let (position, end) = (bytes.start as usize, bytes.end as usize);
    let (damaged, original) =
        (disk.inspect(path).ok()?[position..end].to_vec(), segment.bytes[position..end].to_vec());
    let lost = if kind == Kind::UnreadableSector { batches_of_page(segment, bytes.start) } else { hit };
    let offsets = lost.first()?.offsets.start..lost.last()?.offsets.end;
    (damaged != original || kind == Kind::UnreadableSector)
        .then(|| (offsets, Mark::Bytes { path: path.clone(), position, damaged, original }))
}

/// Returns the batches that have a byte in the same page as `position`.
fn batches_of_page(segment: &SegmentFile, position: u64) -> Vec<&StoredBatch> {
    let start = position - position % PAGE_BYTES;
    let is_in_page = |it: &&StoredBatch| it.positions.start < start + PAGE_BYTES && start < it.positions.end;
    segment.batches.iter().filter(is_in_page).collect()
}

fn damage_index(disk: &SimDisk, segment: &Path, random: &mut Random) -> Option<String> {
    let path = sibling(segment, random.pick(&[names::INDEX, names::TIME_INDEX, names::TXN_INDEX]));
    let len = Some(disk.inspect(&path).ok()?.len() as u64).filter(|len| *len > 0)?;
    let (position, mask) = (random.below(len as i64) as u64, 1 << random.below(8));
    let (how, changed) = match random.below(4) {
        0 => ("removed", remove(disk, &path)),
        1 => ("zeroed", zero(disk, &path, sector(position, len))),
        2 => ("unreadable", disk.damage(&path, SimDamage::Unreadable(sector(position, len)))),
        _ => ("flipped", disk.damage(&path, SimDamage::Flip { position, mask })),
    };
    changed.ok().map(|()| format!("{} is {how} at position {position}", path.display()))
}

/// Replaces a segment by an intact copy of itself, as `rsync` does. It prefers a damaged one.
pub fn restore(world: &mut World, state: &mut Combined, random: &mut Random) -> Option<()> {
    state.harms.expire(world, state.image.as_ref()?);
    let damaged = random
        .choose(state.harms.damaged_files())
        .map(|(harm, path)| (harm.host, harm.partition, path.clone()));
    let (id, partition, path) = damaged.or_else(|| {
        let partition = random.pick(&state.data);
        let id = random.choose(state.replicas(partition))?;
        let copy = Copy::of(&world.hosts[id as usize - 1], partition).filter(|copy| !copy.is_swapping)?;
        Some((id, partition, random.choose(copy.segments.into_iter().rev().take(3))?.path))
    })?;
    let host = &mut world.hosts[id as usize - 1];
    let mut bytes = host.disk.inspect(&path).ok()?;
    for harm in state.harms.of(id, partition) {
        if let Mark::Bytes { path: of, position, original, .. } = &harm.mark
            && *of == path
        {
            bytes[*position..][..original.len()].copy_from_slice(original);
        }
    }
    // The copy is made outside the log directories.
    let copy = Path::new("/restored");
    let file = host.disk.open(copy, OpenMode::CreateEmpty).ok()?;
    file.write_all_at(&bytes, 0)
        .and_then(|()| file.sync())
        .and_then(|()| host.disk.rename(copy, &path))
        .ok()?;
    host.may_find_damage = true;
    state.doubtful.insert(id);
    state.harms.touch(id, partition, Cause::Damage);
    if let Some(copy) = Copy::of(host, partition).filter(|_| host.is_up())
        && copy.segments.last().is_some_and(|active| active.path == path)
    {
        state.replaced.entry((id, path.clone())).or_insert(Replaced { partition, end: copy.end() });
    }
    let synced = host.disk.sync_dir(path.parent()?);
    world.note(format!("{} of host {id} is replaced by an intact copy", path.display()));
    synced.ok()
}

fn zero(disk: &SimDisk, path: &Path, mut positions: Range<u64>) -> io::Result<()> {
    let bytes = disk.inspect(path)?;
    positions.try_for_each(|position| {
        disk.damage(path, SimDamage::Flip { position, mask: bytes[position as usize] })
    })
}

/// Removes a file durably, unless the disk fails in between.
fn remove(disk: &SimDisk, path: &Path) -> io::Result<()> {
    disk.remove_file(path).inspect(|()| _ = disk.sync_dir(path.parent().unwrap_or(path)))
}

fn sibling(segment: &Path, suffix: &str) -> PathBuf {
    segment.with_extension(suffix.trim_start_matches('.'))
}

/// Returns the sector with `position`, up to `len`.
fn sector(position: u64, len: u64) -> Range<u64> {
    let start = position - position % SECTOR_BYTES;
    start..len.min(start + SECTOR_BYTES)
}
