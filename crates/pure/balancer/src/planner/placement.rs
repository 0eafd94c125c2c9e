//! Goals 1 to 3: replicas leave retiring and dead brokers and full directories, and spread over the racks.

use std::cmp::Reverse;

use super::model::{Mobility, Model, Slot};
use crate::history::Cause;
use crate::plan::EVACUATION_DISK_PERCENT_MAX;

/// Why a replica cannot leave its retiring or dead broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    TooFewBrokers,
    NoRoom,
    Leaderless,
    Busy,
    Excluded,
}

/// Pursues goal 1, and returns the partitions that keep a replica that should leave.
pub fn evacuate(model: &mut Model<'_>) -> Vec<(usize, Obstacle)> {
    let is_leaving = |model: &Model<'_>, slot: &Slot| model.nodes[slot.node].is_leaving;
    let mut parts: Vec<usize> = (0..model.parts.len())
        .filter(|part| model.slots(*part).iter().any(|it| is_leaving(model, it)))
        .collect();
    // The largest first, while there is most room.
    parts.sort_by_key(|part| (Reverse(model.parts[*part].bytes), model.parts[*part].id));
    let limit = model.disk_limit().max(f64::from(EVACUATION_DISK_PERCENT_MAX) / 100.0);
    parts.into_iter().filter_map(|part| Some((part, evacuate_partition(model, part, limit).err()?))).collect()
}

fn evacuate_partition(model: &mut Model<'_>, part: usize, limit: f64) -> Result<(), Obstacle> {
    let mobility = model.parts[part].mobility;
    match mobility {
        Mobility::Leaderless => return Err(Obstacle::Leaderless),
        Mobility::Busy => return Err(Obstacle::Busy),
        _ => {}
    }
    let may_leave = |node: usize| match mobility {
        Mobility::Excluded => model.config.retiring_brokers.contains(&model.nodes[node].id),
        _ => model.nodes[node].is_leaving,
    };
    let nodes = || model.slots(part).iter().map(|slot| slot.node);
    if !nodes().any(may_leave) {
        return Err(Obstacle::Excluded);
    }
    // The controller rejects a target with a cordoned broker, so those replicas leave too, and first.
    let mut sources: Vec<usize> =
        nodes().filter(|node| may_leave(*node) || model.nodes[*node].is_barred).collect();
    sources.sort_by_key(|node| !model.nodes[*node].is_barred);
    let (steps, mut has_helped) = (model.steps, false);
    for from in sources {
        let Some(to) = best_arrival(model, part, from, limit, |_| true) else {
            let has_broker = model.receivers().any(|node| model.slot_on(part, node).is_none());
            if model.nodes[from].is_barred || !has_helped {
                model.restore(part);
                model.steps = steps;
            }
            return Err(if has_broker { Obstacle::NoRoom } else { Obstacle::TooFewBrokers });
        };
        replace(model, part, from, to, Cause::Evacuation);
        has_helped |= model.nodes[from].is_leaving;
    }
    let stays = model.slots(part).iter().any(|slot| model.nodes[slot.node].is_leaving);
    if stays { Err(Obstacle::Excluded) } else { Ok(()) }
}

/// Pursues goal 2. A directory first fills the other directories of its broker.
pub fn relieve_dirs(model: &mut Model<'_>) {
    let (percent, limit) = (model.config.disk_max_percent, model.disk_limit());
    let mut contents: Vec<Vec<(u64, usize)>> = vec![Vec::new(); model.dirs.len()];
    let is_full: Vec<bool> = model.dirs.iter().map(|dir| dir.excess_bytes(percent) > 0).collect();
    for part in (0..model.parts.len()).filter(|part| model.parts[*part].mobility >= Mobility::UnderReplicated)
    {
        for slot in model.slots(part).iter().filter(|slot| slot.bytes > 0) {
            if let Some(dir) = slot.dir.filter(|dir| is_full[*dir] && !model.nodes[slot.node].is_leaving) {
                contents[dir].push((slot.bytes, part));
            }
        }
    }
    for (dir, mut replicas) in contents.into_iter().enumerate().filter(|(_, replicas)| !replicas.is_empty()) {
        let node = model.dirs[dir].node;
        replicas.sort_unstable();
        relieve(model, dir, &mut replicas, |model, part, bytes| {
            let other =
                model.emptiest_dir(node, bytes).filter(|it| model.dirs[*it].use_with(bytes) <= limit)?;
            model.slot_on(part, node).map(|slot| Slot { dir: Some(other), ..slot }).filter(|_| other != dir)
        });
        // A replica that keeps its racks goes before one that does not.
        for rack_gain_min in [0, -1] {
            relieve(model, dir, &mut replicas, |model, part, _| {
                let keeps_racks = |to| model.rack_gain(part, node, to) >= rack_gain_min;
                (!model.is_barred_without(part, node))
                    .then(|| best_arrival(model, part, node, limit, keeps_racks))?
            });
        }
    }
}

/// Moves replicas, which are sorted by size, to their `place` until the directory is within the limit. It prefers the
/// smallest that is enough, and otherwise the largest.
fn relieve(
    model: &mut Model<'_>,
    dir: usize,
    replicas: &mut Vec<(u64, usize)>,
    place: impl Fn(&Model<'_>, usize, u64) -> Option<Slot>,
) {
    let mut staying = Vec::new();
    while let excess @ 1.. = model.dirs[dir].excess_bytes(model.config.disk_max_percent)
        && let Some(last) = replicas.len().checked_sub(1)
    {
        let (bytes, part) = replicas.remove(replicas.partition_point(|it| it.0 < excess).min(last));
        match place(model, part, bytes) {
            Some(to) => replace(model, part, model.dirs[dir].node, to, Cause::DiskLimit),
            None => staying.push((bytes, part)),
        }
    }
    replicas.append(&mut staying);
    replicas.sort_unstable();
}

/// Pursues goal 3.
pub fn spread_over_racks(model: &mut Model<'_>) {
    let racks = model.rack_count();
    for part in (0..model.parts.len()).rev() {
        while model.parts[part].mobility >= Mobility::Resting && lacks_racks(model, part, racks) {
            let rack = |slot: &Slot| model.nodes[slot.node].rack;
            let slots = model.slots(part);
            let crowded =
                slots.iter().filter(|slot| slots.iter().filter(|it| rack(it) == rack(slot)).count() > 1);
            let sources = crowded.map(|slot| slot.node).filter(|node| !model.is_barred_without(part, *node));
            let Some(from) = sources.max_by_key(|node| later_loads(model, part, *node)) else { break };
            let gains_rack = |to| model.rack_gain(part, from, to) > 0;
            let Some(to) = best_arrival(model, part, from, model.disk_limit(), gains_rack) else { break };
            replace(model, part, from, to, Cause::Racks);
        }
    }
}

/// Returns whether a partition is in fewer racks than it could be.
pub fn lacks_racks(model: &Model<'_>, part: usize, racks: usize) -> bool {
    model.racks_of(part) < racks.min(model.slots(part).len())
}

/// Returns the new replica within `limit` that is best for goals 2 to 7, in their order.
fn best_arrival(
    model: &Model<'_>,
    part: usize,
    from: usize,
    limit: f64,
    accepts: impl Fn(usize) -> bool,
) -> Option<Slot> {
    let arrivals =
        model.receivers().filter(|node| accepts(*node)).filter_map(|node| model.arrival(part, node));
    let best = arrivals.filter(|(_, used)| *used <= limit).min_by_key(|(slot, used)| {
        let overflow_percent = ((used - model.disk_limit()).max(0.0) * 100.0).ceil() as u32;
        (overflow_percent, -model.rack_gain(part, from, slot.node), later_loads(model, part, slot.node))
    });
    best.map(|(slot, _)| slot)
}

/// Returns a broker's loads in the order of goals 5 to 7.
fn later_loads(model: &Model<'_>, part: usize, node: usize) -> (u32, usize, u64, u64) {
    let load = &model.nodes[node].load;
    let disk_use = load.bytes as f64 / model.nodes[node].capacity_bytes.unwrap_or(1) as f64;
    // Floats that are not negative have the order of their bits.
    (
        model.topic_count(model.parts[part].topic, node),
        load.replicas,
        disk_use.to_bits(),
        load.bytes_in_per_second,
    )
}

/// Replaces a replica. If that was the preferred leader, the replica whose broker has the fewest becomes it, because
/// goal 4 may be suspended or off.
fn replace(model: &mut Model<'_>, part: usize, from: usize, to: Slot, cause: Cause) {
    let was_leader = model.slots(part)[0].node == from && from != to.node;
    model.shift(part, from, to, cause);
    if was_leader && model.parts[part].cause.is_some() {
        let may_lead = |node: &usize| {
            let it = &model.nodes[*node];
            *node == to.node || (it.receives && model.parts[part].seen.isr.contains(&it.id))
        };
        let others = |node: &usize| model.nodes[*node].load.leaders - usize::from(*node == to.node);
        let leader = model.slots(part).iter().map(|slot| slot.node).filter(may_lead).min_by_key(others);
        if let Some(leader) = leader.filter(|leader| *leader != to.node) {
            model.lead(part, leader, Cause::LeaderCount);
        }
    }
}
