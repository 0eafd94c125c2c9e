//! Full disks in an otherwise healthy cluster, and checks of what they may cost.
//!
//! Random faults also fill disks, but overlap with other faults, so they can only check that nothing is lost.
//!
//! A partition must stay writable while two replicas have space, and readable when none has.

use ottla_commit_log::disk::SimFault;
use ottla_model::NodeId;

use super::client::lock;
use super::layout::BROKERS;
use super::topics::{OFFSETS_TOPIC, PARTITIONS, TOPIC};
use super::world::World;

/// The number of acknowledged records that shows a partition to be writable. It exceeds the records in flight.
const RECORDS: i64 = 20;

/// Fills the disk of a random broker. Checks that every partition accepts writes within `ms_max`, that the broker
/// gives up its coordinators without being fenced, and that it is in sync again once it has space.
pub(super) fn fill_one(world: &mut World, ms_max: u64) -> Result<(), String> {
    let id = 1 + world.random.below(BROKERS.into()) as i32;
    fill(world, id);
    await_writes(world, ms_max)?;
    let has_withdrawn = |world: &World| {
        world.hosts[id as usize - 1].node().is_some_and(|node| {
            let image = node.image();
            let topics = [TOPIC, OFFSETS_TOPIC].into_iter().filter_map(|name| image.topics.by_name(name));
            let mut partitions = topics.flat_map(|topic| topic.partitions.values());
            image.cluster.is_alive(NodeId(id)) && partitions.all(|it| !it.isr.contains(&NodeId(id)))
        })
    };
    let (what, half_ms) = ("the full broker is unfenced and in no ISR", ms_max / 2);
    let refill_at = world.now_ms + half_ms;
    world.wait(half_ms, what, |world| has_withdrawn(world) || world.now_ms >= refill_at)?;
    // Log directories share the disk, so deletions in the first to fill up can free all the space that another needs.
    if !has_withdrawn(world) && world.hosts[id as usize - 1].log_dirs().len() > 1 {
        fill(world, id);
    }
    world.wait(half_ms, what, has_withdrawn)?;
    await_writes(world, ms_max)?;
    free(world, id);
    world.wait(ms_max, "the broker with space is in sync again", World::is_whole)
}

/// Fills the disks of all brokers at almost the same time. Checks that every partition keeps a leader that serves all
/// acknowledged records, and that it accepts writes within `ms_max` once two brokers have space.
pub(super) fn fill_all(world: &mut World, ms_max: u64) -> Result<(), String> {
    for id in 1..=BROKERS {
        fill(world, id);
        let gap_ms = world.random.below(30) as u64;
        world.advance(gap_ms)?;
    }
    world.advance(ms_max)?;
    for (partition, acknowledged) in (0..).zip(acknowledged(world)) {
        let nodes = world.hosts.iter().filter_map(|host| host.node());
        let mut replicas = nodes.filter_map(|node| node.broker().partitions.by_name(TOPIC, partition).ok());
        if !replicas.any(|it| {
            it.leadership().leads
                && it.is_high_watermark_current()
                && it.view().high_watermark().0 >= acknowledged
        }) {
            return Err(format!("{TOPIC}-{partition} is not readable while all disks are full"));
        }
    }
    let last = 1 + world.random.below(BROKERS.into()) as i32;
    (1..=BROKERS).filter(|id| *id != last).for_each(|id| free(world, id));
    await_writes(world, ms_max)?;
    free(world, last);
    Ok(())
}

fn fill(world: &mut World, id: i32) {
    world.note(format!("the disk of host {id} is full"));
    let disk = &world.hosts[id as usize - 1].disk;
    disk.inject(SimFault::Full(disk.used_bytes()));
}

fn free(world: &mut World, id: i32) {
    world.note(format!("the disk of host {id} has space"));
    world.hosts[id as usize - 1].disk.heal();
}

fn await_writes(world: &mut World, ms_max: u64) -> Result<(), String> {
    let before = acknowledged(world);
    world.wait(ms_max, "every partition is writable, with space on two replicas", |world| {
        acknowledged(world).iter().zip(&before).all(|(now, before)| now - before >= RECORDS)
    })
}

/// Returns the number of acknowledged records of each partition of [`TOPIC`].
fn acknowledged(world: &World) -> Vec<i64> {
    let topic = world.hosts.iter().find_map(|host| Some(host.node()?.image().topics.by_name(TOPIC)?.id));
    let ledger = lock(&world.ledger);
    (0..PARTITIONS).map(|index| topic.map_or(0, |topic| ledger.acknowledged_in((topic, index)))).collect()
}
