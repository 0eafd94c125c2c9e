//! Full disks in an otherwise healthy cluster, and checks of what they may cost.
//!
//! Random faults also fill disks, but overlap with other faults, so they can only check that nothing is lost.
//!
//! A partition must stay writable while two replicas have space, and readable when none has.

use ottla_commit_log::disk::SimFault;
use ottla_model::NodeId;
use ottla_server::node::Node;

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
    // Log directories share the disk, so the reserve that one releases can be all the space that another needs.
    let spare_from_ms = world.now_ms + ms_max / 2;
    world.wait(ms_max, "the full broker is unfenced and in no ISR", |world| {
        let spares_dirs_with_space = world.now_ms >= spare_from_ms;
        world.hosts[id as usize - 1]
            .node()
            .is_some_and(|node| has_withdrawn(&node, id, spares_dirs_with_space))
    })?;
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

/// Returns whether a broker has a full log directory, is unfenced, and has left its ISRs.
fn has_withdrawn(node: &Node, id: i32, spares_dirs_with_space: bool) -> bool {
    let (image, broker) = (node.image(), node.broker());
    let has_space = |dir| broker.log_dirs.by_id(dir).is_some_and(|it| !it.dir.is_full());
    let is_spared = |topic: &str, index: i32| {
        spares_dirs_with_space && broker.partitions.by_name(topic, index).is_ok_and(|it| has_space(it.dir_id))
    };
    let has_left = |name: &str| {
        let mut partitions = image.topics.by_name(name).into_iter().flat_map(|topic| &topic.partitions);
        partitions.all(|(index, it)| !it.isr.contains(&NodeId(id)) || is_spared(name, *index))
    };
    let is_full = broker.log_dirs.online().any(|it| it.dir.is_full());
    is_full && image.cluster.is_alive(NodeId(id)) && [TOPIC, OFFSETS_TOPIC].into_iter().all(has_left)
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
