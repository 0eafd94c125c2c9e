//! Continuous checks of the metadata, the replicas, the disks and the store.
//!
//! - No log start offset passes a record that has no cause to be missing, and the store has what local logs have
//!   deleted.
//! - No false alarm: a directory is offline, a range is damaged or lost, and a replica is no longer eligible only if a
//!   fault explains that.
//! - A file that was kept aside stays.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_commit_log::{Damage, RepairState, names};
use ottla_metadata::{MetadataImage, PartitionRegistration};
use ottla_model::{NodeId, Offset};
use ottla_rpc::RpcNetwork;
use ottla_server::broker::partition::PartitionHandle;

use super::copies::parse_dir;
use super::plan::Part;
use super::state::Combined;
use super::{balancer, disks};
use crate::cluster::allowances::Allowance;
use crate::cluster::client::Client;
use crate::cluster::findings::Event;
use crate::cluster::history::Cause;
use crate::cluster::host::{BEGIN_MS, Host};
use crate::cluster::life::lock;
use crate::cluster::session::Partition;
use crate::cluster::world::World;

/// Less than a host stays down.
const REPLICAS_EVERY_MS: u64 = 10;
const DISKS_EVERY_MS: u64 = 250;

/// Runs after each step.
pub fn observe(world: &mut World, state: &mut Combined) {
    let now_ms = BEGIN_MS + world.now_ms as i64;
    state.history.causes.clock_max = now_ms + state.skew_ms_max;
    let crashes = world.crashes - state.history.findings.events.get(Event::Crash);
    state.history.findings.events.count(Event::Crash, crashes);
    follow_starts(world, state);
    disks::follow_replaced_files(world, state);
    follow_metadata(world, state);
    // After a kill, the disk does not show what a replaced file has had.
    if world.now_ms.is_multiple_of(REPLICAS_EVERY_MS) || !state.replaced.is_empty() {
        observe_replicas(world, state);
        close_elections(world, state);
        host_balancer(world, state);
    }
    allow_shorter_replicas(world, state, now_ms);
    if world.now_ms.is_multiple_of(DISKS_EVERY_MS) {
        if let Some(image) = &state.image {
            state.harms.expire(world, image);
        }

        check_kept_files(world, state);
        check_store(world, state);
    }
}

/// A broker that crashes between its registration and the end of its start has no claim (ADR 28).
fn follow_starts(world: &World, state: &mut Combined) {
    for host in &world.hosts {
        if host.is_up() && host.live_node().is_none() {
            state.starting.insert(host.id);
        } else if state.starting.remove(&host.id) && !host.is_up() {
            state.doubtful.insert(host.id);
        }
    }
}

fn follow_metadata(world: &World, state: &mut Combined) {
    let known = state.image.as_ref().map(|image| image.provenance.offset);
    let images = world.hosts.iter().filter_map(Host::live_node).map(|node| Arc::clone(&node.image()));
    let Some(image) =
        images.filter(|it| Some(it.provenance.offset) > known).max_by_key(|it| it.provenance.offset)
    else {
        return;
    };
    let Some(former) = state.image.replace(Arc::clone(&image)) else { return };
    for partition in state.all_partitions() {
        let of = |image: &MetadataImage| {
            image.topics.by_name(partition.topic)?.partitions.get(&partition.index).cloned()
        };
        if let Some((old, new)) = of(&former).zip(of(&image)).filter(|(old, new)| !Arc::ptr_eq(old, new)) {
            observe_change(world, state, partition, &old, &new);
        }
    }
}

fn observe_change(
    world: &World,
    state: &mut Combined,
    partition: Partition,
    old: &PartitionRegistration,
    new: &PartitionRegistration,
) {
    let ids = |ids: &[NodeId]| Vec::from_iter(ids.iter().map(|id| id.0));
    state.history.note(format!(
        "{partition} is led by {} in epoch {}, with replicas {:?}, ISR {:?} and ELR {:?}",
        new.leader,
        new.leader_epoch,
        ids(&new.replicas),
        ids(&new.isr),
        ids(&new.elr)
    ));
    if old.replicas.iter().any(|id| !new.replicas.contains(id)) {
        state.reassess(world, partition);
    }
    let may_be_unclean = state.has_feature(partition, Part::UncleanConfig)
        || state.unclean_until.get(&partition).is_some_and(|until| BEGIN_MS + (world.now_ms as i64) < *until);
    // One image can have both the registration that ends an eligibility and the election.
    let was_eligible = old.isr.contains(&new.leader) || old.elr.contains(&new.leader);
    let is_clean = old.leader == new.leader && old.leader_epoch == new.leader_epoch
        || was_eligible
            && (new.isr.len() > 1 || !new.elr.is_empty() || !state.doubtful.contains(&new.leader.0));
    if new.has_leader() && may_be_unclean && !is_clean {
        state.history.count(Event::UncleanElection);
        state.open_elections.push((state.history.causes.losses.len(), new.leader_epoch.0));
        state.history.add_loss(partition, 0..i64::MAX, Cause::UncleanElection);
    }
    let is_dropped = |id: &&_| !new.has_leader() && !new.elr.contains(id) && new.replicas.contains(id);
    if let Some(id) =
        old.elr.iter().filter(is_dropped).find(|id| !state.doubtful.contains(&id.0) && !old.has_leader())
    {
        state
            .history
            .fail(format!("broker {id} has lost nothing, but is no longer eligible to lead {partition}"));
    }
    let factor = |it: &PartitionRegistration| it.replicas.len() - it.removing_replicas.len();
    if state.plan.has(Part::Balancer) && factor(old) != factor(new) {
        state.history.fail(format!("the replication factor of {partition} has changed: {new:?}"));
    }
}

/// Extends the loss of each unclean election to the new records, until no deposed leader can acknowledge any.
fn close_elections(world: &World, state: &mut Combined) {
    let records_before = state.history.next_number();
    state.open_elections.retain(|&(index, epoch)| {
        let loss = &mut state.history.causes.losses[index];
        loss.records_before = records_before;
        world.hosts.iter().filter_map(Host::live_node).any(|node| {
            let handle = node
                .image()
                .topics
                .by_name(loss.partition.topic)
                .and_then(|it| it.partitions.get(&loss.partition.index).cloned());
            handle.is_some_and(|known| known.leader == node.id() && known.leader_epoch.0 < epoch)
        })
    });
}

/// Exempts the partitions that may lose committed records from the invariant that no replica lacks any.
fn allow_shorter_replicas(world: &mut World, state: &mut Combined, now_ms: i64) {
    let lost = state
        .history
        .causes
        .losses
        .iter()
        .filter(|it| !matches!(it.cause, Cause::Deletion | Cause::LostObject));
    let requested =
        state.unclean_until.iter().filter(|(_, until)| now_ms < **until).map(|(partition, _)| *partition);
    let configured = state
        .data
        .iter()
        .copied()
        .filter(|it| state.plan.has(Part::UncleanConfig) && state.has_feature(*it, Part::UncleanConfig));
    let all = lost.map(|loss| loss.partition).chain(requested).chain(configured);
    let count = all.filter(|it| world.invariants.allow_shorter(it.topic, it.index)).count();
    if count > 0 {
        state.history.findings.allowances.count(Allowance::ShorterReplica, count);
    }
}

/// Checks the running replicas, and records their offsets.
pub fn observe_replicas(world: &World, state: &mut Combined) {
    state.damaged.clear();
    for host in &world.hosts[..world.brokers as usize] {
        let Some(node) = host.live_node() else {
            state.harms.local_starts.retain(|(id, _), _| *id != host.id);
            continue;
        };
        let broker = node.broker();
        if broker.log_dirs.any_offline() && !host.disk_is_broken && !host.dir_is_broken {
            state.history.fail(format!("host {} has an offline log directory, but no faulty disk", host.id));
        }
        let repairs: u64 =
            broker.repairs.counts.by_method.iter().map(|it| it.swap(0, Ordering::Relaxed)).sum();
        if repairs > 0 {
            state.history.count(Event::Repair);
        }
        for handle in broker.partitions.table().partitions() {
            let Some(partition) = Partition::named(&handle.name.topic, handle.name.partition) else {
                continue;
            };
            // A log may have committed records just before it went offline.
            let committed = state.harms.committed.entry(partition).or_default();
            *committed = handle.view().high_watermark().0.max(*committed);
            if !handle.view().is_offline() {
                observe_replica(state, host, partition, handle);
            }
        }
    }
}

fn observe_replica(state: &mut Combined, host: &Host, partition: Partition, handle: &PartitionHandle) {
    let (id, view) = (host.id, handle.view());
    let raise = |known: &mut i64, offset: Offset| *known = offset.0.max(*known);

    raise(state.history.causes.log_ends.entry(partition).or_default(), view.log_end_offset());
    let (start, local_start) = (view.log_start_offset().0, view.local_start_offset().0);
    state.see_log_start(id, partition, start);
    let before = state.harms.local_starts.insert((id, partition), local_start);
    if state.host_with_other_store == Some(id) && before.is_some_and(|before| local_start > before.max(start))
    {
        state
            .history
            .fail(format!("host {id} has another store, but deletes {partition} up to {local_start}"));
    }
    if !view.needs_repair() {
        return;
    }
    for damage in view.damage().into_iter().flat_map(|segment| segment.ranges) {
        state.damaged.insert(partition);
        if damage.repair.state == RepairState::Lost {
            raise(state.lost_ends.entry(partition).or_default(), damage.offsets.end);
        }
        match false_alarm(state, host, partition, &damage) {
            Some(_) if has_later_source(state, id, partition, &damage) => {
                state.history.allow(Allowance::LaterSource);
            }
            Some(alarm) => {
                state.history.fail(format!("false alarm: {partition} on host {id} {alarm}: {damage:?}"))
            }
            None => {}
        }
    }
}

/// Returns whether a fault has damaged a compacted log with `retention.bytes`, of which another replica starts later.
fn has_later_source(state: &Combined, id: i32, partition: Partition, damage: &Damage) -> bool {
    let start_of = |id| state.harms.local_start(id, partition);
    damage.repair.is_compacted
        && state.history.causes.policy(partition).retention_bytes.is_some()
        && state.harms.touched.contains_key(&(id, partition))
        && state.replicas(partition).into_iter().any(|other| start_of(other) > start_of(id))
}

fn false_alarm(state: &Combined, host: &Host, partition: Partition, damage: &Damage) -> Option<&'static str> {
    // Every read of a failed directory fails.
    if host.dir_is_broken || host.disk_is_broken || state.may_seem_lost(partition) {
        return None;
    } else if !state.harms.touched.contains_key(&(host.id, partition)) {
        return Some("is damaged, although no fault has changed it");
    }
    let has_no_copy =
        |it: &Range<Offset>| state.has_no_copy(partition, &(it.start.0..it.end.0.max(it.start.0 + 1)));
    let is_explained = damage.repair.missing.iter().chain([&damage.offsets]).any(has_no_copy);
    (damage.repair.state == RepairState::Lost && !is_explained)
        .then_some("is lost, although no fault has destroyed its last copy")
}

fn check_kept_files(world: &World, state: &mut Combined) {
    let mut present = BTreeSet::new();
    for host in world.hosts[..world.brokers as usize].iter().filter(|host| host.is_up()) {
        let is_kept = |(path, _, len): &(PathBuf, u64, u64)| {
            *len > 0 && path.to_str().is_some_and(|it| it.ends_with(names::DAMAGED))
        };
        for (path, inode, _) in host.disk.files().into_iter().filter(is_kept) {
            present.insert((host.id, inode));
            // The name begins with the first and the last offset.
            let last = path.file_name().and_then(|name| name.to_str()?.split('.').nth(1)?.parse().ok());
            if let Some(((partition, _), last)) = path.parent().and_then(parse_dir).zip(last)
                && state.kept_files.insert((host.id, inode), (partition, last)).is_none()
            {
                state.history.count(Event::KeptFile);
            }
        }
    }
    let is_gone =
        |key: &(i32, u64), _: &mut _| world.hosts[key.0 as usize - 1].is_up() && !present.contains(key);
    for ((id, _), (partition, last)) in Vec::from_iter(state.kept_files.extract_if(.., is_gone)) {
        // A node can exit before its last log start offset is observed.
        let has_expired =
            state.history.known(partition, last..i64::MAX).first().is_some_and(|&(offset, number)| {
                state.history.is_deletable(number, offset) == Some(Allowance::Retention)
            });
        let has_passed = has_expired || state.log_starts.get(&partition).is_some_and(|start| last < *start);
        if state.registration(partition).is_some() && !has_passed {
            state.history.fail(format!(
                "host {id} has deleted the kept file of {partition} that ends at offset {last}"
            ));
        }
    }
}

/// Checks that the store has every record that a local log has deleted.
fn check_store(world: &World, state: &mut Combined) {
    if !state.plan.has(Part::Tier) {
        return;
    } else if let Err(violation) = state.manifests.update(&world.store) {
        return state.history.fail(violation);
    }
    for partition in state.tiered() {
        let local_start =
            (1..=world.brokers).map(|id| state.harms.local_start(id, partition)).max().unwrap_or(0);
        let mut segments = state.manifests.complete(partition, &world.store);
        segments.sort_unstable_by_key(|segment| segment.start);
        let mut covered = state.log_starts.get(&partition).copied().unwrap_or(0);
        for segment in segments.into_iter().chain(std::iter::once(local_start..i64::MAX)) {
            if let Some(offset) =
                state.history.first_required(partition, covered..segment.start.min(local_start))
            {
                let violation = format!(
                    "offset {offset} of {partition} is in no complete segment in the store, but a local log starts at {local_start}"
                );
                return state.history.fail(violation);
            }
            covered = covered.max(segment.end);
        }
    }
}

/// Gives each new node the balancer's loop, and collects what the loops report.
fn host_balancer(world: &World, state: &mut Combined) {
    for host in world.hosts[..world.brokers as usize].iter().filter(|_| state.plan.has(Part::Balancer)) {
        let Some(node) = host.node() else {
            state.hosting.remove(&host.id);
            continue;
        };
        if state.hosting.insert(host.id) {
            let rpc = RpcNetwork::over(world.net.of(host.id));
            let client = Client::new(rpc, world.brokers, world.now_ms, world.ledger.clone(), -1);
            host.spawn(balancer::host(node, client, Arc::clone(&state.balancer)));
        }
    }
    let mut log = lock(&state.balancer);
    log.lines.drain(..).for_each(|line| state.history.note(line));
    log.events.drain(..).for_each(|event| state.history.count(event));
}
