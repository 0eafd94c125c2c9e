//! The faults that take whole files from a host that is down: power failures, and an operator's changes to its disks.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_commit_log::disk::CrashImage;
use ottla_model::NodeId;

use super::copies::Copy;
use super::harms::{Harm, Mark, Replaced, Unnoticed};
use super::plan::Part;
use super::state::Combined;
use crate::cluster::allowances::Allowance;
use crate::cluster::history::Cause;
use crate::cluster::host::Host;
use crate::cluster::session::Partition;
use crate::cluster::world::World;

/// What happens to the disk of a host that is down.
#[derive(Clone, Copy, Debug)]
pub enum Change {
    /// The machine boots again, with what this image keeps of the unsynced writes.
    PowerFailure(CrashImage),
    Remount(CrashImage),
    /// The log directory with this index is replaced by an empty one, or else all are.
    Replace(Option<usize>),
    GiveUp(usize),
    RemoveReplica(Partition),
}

/// Applies a change to hosts that are down, and records what that has taken from the replicas.
pub fn change(world: &mut World, state: &mut Combined, changes: &[(i32, Change)]) {
    if let Some(image) = &state.image {
        state.harms.expire(world, image);
    }
    for &(id, change) in changes {
        world.note(format!("the disk of host {id}: {change:?}"));
        let host = &mut world.hosts[id as usize - 1];
        let before = Copy::all(host, |_| true);
        apply(host, change);
        let after = Copy::all(host, |_| true);
        let cause = match change {
            Change::PowerFailure(_) | Change::Remount(_) => Cause::PowerFailure,
            _ => Cause::LostDisk,
        };
        state.doubtful.insert(id);
        state.kept_files.retain(|(of, _), _| *of != id);
        if matches!(change, Change::Replace(_) | Change::GiveUp(_)) {
            state.has_lost_disk = true;
            // Even an empty directory may have had a log, for all that its broker knows. The observer checks each gap.
            host.may_find_damage = true;
        }
        record(host, state, cause, before, &after);
        if cause == Cause::PowerFailure {
            super::damage::extend_past_synced_ends(host, state);
            record_unlisted_logs(host, state);
        }
    }
    for partition in state.all_partitions() {
        state.reassess(world, partition);
    }
}

/// Records what the exit of a broker has taken from the active segments that were replaced under it. Until their next
/// sync, later appends are in a file without a name, which an exit takes as a power failure would.
pub fn follow_replaced_files(world: &mut World, state: &mut Combined) {
    for ((id, path), Replaced { partition, end }) in state.replaced.clone() {
        let host = &mut world.hosts[id as usize - 1];
        if host.is_up() {
            let handle = host
                .node()
                .and_then(|it| it.broker().partitions.by_name(partition.topic, partition.index).ok());
            if handle.is_some_and(|it| it.view().recovery_point().0 > end) {
                state.replaced.remove(&(id, path));
            }
            continue;
        }
        state.replaced.remove(&(id, path.clone()));
        let Some(copy) = Copy::of(host, partition).filter(|_| !is_fsync(state, partition)) else { continue };
        let Some(at) = copy.segments.iter().position(|it| it.path == path) else { continue };
        let stored = copy.segments[at].batches.last().map_or(end, |batch| batch.offsets.end);
        let committed = state.harms.committed.get(&partition).copied().unwrap_or(0);
        let written = state.history.causes.log_end(partition).max(committed) + 1;
        if copy.segments.get(at + 1).is_some_and(|next| next.base_offset == stored) {
            continue;
        }
        host.may_find_damage = true;
        let offsets = stored..written.max(copy.end());
        let was_killed = host.disk.inspect(&copy.dir.with_file_name(".kafka_cleanshutdown")).is_err();
        if let Some(known) = state.registration(partition).filter(|_| was_killed && stored < committed) {
            let epoch = known.leader_epoch;
            state.unnoticed.push(Unnoticed { host: id, partition, offsets: offsets.clone(), epoch });
        }
        state.harms.add(Harm {
            host: id,
            partition,
            offsets,
            cause: Cause::PowerFailure,
            epochs: copy.epochs(),
            tiered_end: 0,
            mark: Mark::End { has_started: false },
        });
        state.reassess(world, partition);
    }
    follow_unnoticed_losses(world, state);
}

/// A broker cannot know what a kill has taken from a replaced segment. It may stay eligible, and be elected without
/// those records although another replica has them.
fn follow_unnoticed_losses(world: &mut World, state: &mut Combined) {
    for Unnoticed { host, partition, offsets, epoch } in std::mem::take(&mut state.unnoticed) {
        let (mut stays_eligible, mut is_elected) = (false, false);
        for node in world.hosts.iter().filter_map(Host::node) {
            let (image, id) = (node.image(), NodeId(host));
            let known =
                image.topics.by_name(partition.topic).and_then(|it| it.partitions.get(&partition.index));
            let is_fenced = image.cluster.broker(id).is_some_and(|it| it.fenced);
            stays_eligible |= is_fenced && known.is_some_and(|it| it.is_eligible(id));
            is_elected |= known.is_some_and(|it| it.leader == id && it.leader_epoch > epoch);
        }
        if stays_eligible && world.invariants.allow_shorter(partition.topic, partition.index) {
            state.history.allow(Allowance::ShorterReplica);
        }
        if is_elected {
            state.history.add_loss(partition, offsets.clone(), Cause::PowerFailure);
            state.harms.destroy(partition, offsets, Cause::PowerFailure);
        } else if state.harms.of(host, partition).any(|it| it.offsets == offsets) {
            state.unnoticed.push(Unnoticed { host, partition, offsets, epoch });
        }
    }
    let replica = |it: &Unnoticed| (NodeId(it.host), it.partition.topic, it.partition.index);
    world.invariants.unaware = state.unnoticed.iter().map(replica).collect();
}

fn is_fsync(state: &Combined, partition: Partition) -> bool {
    state.plan.has(Part::NodeFsync) || state.has_feature(partition, Part::Fsync)
}

fn apply(host: &mut Host, change: Change) {
    let dirs = host.log_dirs().to_vec();
    match change {
        Change::PowerFailure(image) => host.disk = host.disk.crash(image),
        Change::Remount(image) => host.disk = host.disk.remount(image),
        Change::Replace(None) => host.replace_dirs(&dirs),
        Change::Replace(Some(index)) => host.replace_dirs(&dirs[index % dirs.len()..][..1]),
        // A controller would lose its metadata log, and a broker would have to format another directory for it.
        Change::GiveUp(index) if dirs.len() > 1 && dirs[index] != host.metadata_dir() => {
            host.give_up_dir(&dirs[index])
        }
        Change::GiveUp(_) => {}
        Change::RemoveReplica(partition) => {
            Copy::of(host, partition).into_iter().for_each(|it| host.remove_dir(&it.dir))
        }
    }
}

fn record(
    host: &mut Host,
    state: &mut Combined,
    cause: Cause,
    before: BTreeMap<Partition, Copy>,
    after: &BTreeMap<Partition, Copy>,
) {
    for (partition, before) in before {
        let after = after.get(&partition);
        let lost_from = match after.filter(|after| after.is_future == before.is_future) {
            None => 0,
            Some(_) if cause == Cause::LostDisk => continue,
            Some(after) => {
                let Some(from) = first_difference(&before, after) else { continue };
                from
            }
        };
        host.may_find_damage = true;
        // Nothing shows that a log has existed if a power failure came before it was listed.
        let had_power_failure = state.harms.of(host.id, partition).any(|it| it.cause == Cause::PowerFailure);
        let cause = if had_power_failure
            && before.dir.parent().is_some_and(|dir| is_unlisted(host, dir, partition))
        {
            Cause::PowerFailure
        } else {
            cause
        };
        if cause == Cause::PowerFailure && is_fsync(state, partition) {
            continue;
        }
        // The journal may have had more than the segments.
        let end = before.end().max(state.harms.committed.get(&partition).copied().unwrap_or(0));
        state.harms.add(Harm {
            host: host.id,
            partition,
            offsets: lost_from..end + 1,
            cause,
            epochs: before.epochs(),
            tiered_end: if state.has_feature(partition, Part::Tier) {
                before.start().min(end - 1)
            } else {
                0
            },
            mark: Mark::End { has_started: false },
        });
    }
}

/// Attributes to a power failure the logs that were removed before it, and were never listed. It could have taken them
/// by itself, and leaves the same disk.
fn record_unlisted_logs(host: &Host, state: &mut Combined) {
    for partition in state.all_partitions() {
        if is_fsync(state, partition) || !host.log_dirs().iter().all(|dir| is_unlisted(host, dir, partition))
        {
            continue;
        }
        let removed = state.harms.of(host.id, partition).find(|harm| {
            harm.cause == Cause::LostDisk && matches!(harm.mark, Mark::End { has_started: false })
        });
        let Some(removed) = removed else { continue };
        let harm = Harm {
            offsets: removed.offsets.clone(),
            cause: Cause::PowerFailure,
            epochs: removed.epochs.clone(),
            mark: Mark::End { has_started: false },
            ..*removed
        };
        state.harms.add(harm);
    }
}

/// Returns whether a log directory has a listing without the partition.
fn is_unlisted(host: &Host, dir: &Path, Partition { topic, index }: Partition) -> bool {
    let listing = host.disk.inspect(&dir.join(".ottla-checks"));
    listing.is_ok_and(|it| !String::from_utf8_lossy(&it).contains(&format!("log {topic} {index} ")))
}

/// Returns the first offset that a power failure has taken, or behind bytes that it has changed. Recovery ends there,
/// also if those bytes are the return of a tail whose truncation was not synced.
fn first_difference(before: &Copy, after: &Copy) -> Option<i64> {
    let changed = before.segments.iter().find_map(|old| {
        let new = after.segments.iter().find(|it| it.path == old.path).map_or(&[][..], |it| &it.bytes);
        let common = old.bytes.iter().zip(new).take_while(|(old, new)| old == new).count() as u64;
        let intact = old.batches.iter().take_while(|batch| batch.positions.end <= common).last();
        (old.bytes != new).then(|| intact.map_or(old.base_offset, |batch| batch.offsets.end))
    });
    changed.into_iter().chain(Some(after.end()).filter(|end| *end < before.end())).min()
}
