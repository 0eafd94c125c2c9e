//! The scripts in which all brokers go down. A replica that has kept its records must lead, and no other. The
//! partitions must wait for it, also across a restart of the controller.
//!
//! The broker that is fenced first leaves the ISR for good. The other two stay eligible, and one of them is the last
//! known leader. Where records are lost, it is those two that lose them.

use std::path::Path;
use std::sync::Arc;

use ottla_commit_log::checkpoint::CLEAN_SHUTDOWN;
use ottla_commit_log::disk::{CrashImage, read_file};
use ottla_commit_log::{Disk, SimDisk, names};
use ottla_metadata::{PartitionRegistration, TopicImage};
use ottla_model::NodeId;

use super::client::lock;
use super::host::Host;
use super::layout::BROKERS;
use super::topics::{PARTITIONS, TOPIC};
use super::world::World;

const CONTROLLER: i32 = BROKERS + 1;
const DIR: &str = "/data";
/// Far below `unclean.recovery.timeout.ms`.
const WAIT_MS_MAX: u64 = 30_000;
/// Longer than a session.
const LATE_MS: u64 = 4_000;

/// The brokers, by their state after all have been fenced.
struct Fenced {
    ineligible: i32,
    eligible: i32,
    last_leader: i32,
}

/// Kills all brokers. One eligible replica must then lead alone.
pub(super) fn kill_all(world: &mut World) -> Result<(), String> {
    (1..=BROKERS).for_each(|id| world.kill(id));
    let Fenced { ineligible, eligible, last_leader } = await_fencing(world)?;
    start_leader(world, eligible)?;
    [ineligible, last_leader].into_iter().for_each(|id| world.start(id));
    Ok(())
}

/// Drops the page caches of all brokers with `lose`. Only the ineligible one has just been written back.
pub(super) fn lose_page_caches(
    world: &mut World,
    lose: fn(&SimDisk, CrashImage) -> SimDisk,
) -> Result<(), String> {
    for id in 1..=BROKERS {
        host(world, id).disk.sync_all(Path::new(DIR)).map_err(|error| error.to_string())?;
        let ms = world.duration(100, 100);
        world.advance(ms)?;
    }
    let shorter: Vec<_> =
        (1..=BROKERS).map(|id| lose(&host(world, id).disk, CrashImage::LoseUnsynced)).collect();
    (1..=BROKERS).for_each(|id| world.kill(id));
    let fenced = await_fencing(world)?;
    for (host, shorter) in world.hosts.iter_mut().zip(shorter) {
        // The image of a killed process has nothing unsynced.
        host.disk =
            if host.id == fenced.ineligible { lose(&host.disk, CrashImage::LoseUnsynced) } else { shorter };
    }
    elect_late_replica(world, &fenced)
}

/// Deletes the last segments of both eligible replicas after a clean shutdown. One of them is then killed as soon as it
/// has loaded its logs, before it can know that the controller has the withdrawal of its claim.
pub(super) fn delete_last_segments(world: &mut World) -> Result<(), String> {
    // With the leaders gone at the same time, the ineligible broker has all committed records.
    (1..=BROKERS).for_each(|id| world.kill(id));
    let fenced = await_fencing(world)?;
    for id in [fenced.eligible, fenced.last_leader] {
        start_leader(world, id)?;
        world.held_down.insert(id);
        world.stop(id);
        world.wait(WAIT_MS_MAX, "the broker has stopped", |world| !host(world, id).is_up())?;
        world.kill(id);
        world.held_down.clear();
        world.hosts[id as usize - 1].may_find_damage = true;
        for partition in 0..PARTITIONS {
            keep_first_segment(&host(world, id).disk, partition).map_err(|error| error.to_string())?;
        }
    }
    let marker = Path::new(DIR).join(CLEAN_SHUTDOWN);
    let has_marker = |world: &World| read_file(&host(world, fenced.eligible).disk, &marker).is_ok();
    if !has_marker(world) {
        return Err("the scenario missed: the shutdown was not clean".to_owned());
    }
    world.start(fenced.eligible);
    let deadline = world.now_ms + WAIT_MS_MAX;
    while has_marker(world) {
        if world.now_ms >= deadline {
            return Err(format!("broker {} does not load its logs", fenced.eligible));
        }
        world.step()?;
    }
    world.net.crash(fenced.eligible, false);
    world.kill(fenced.eligible);
    elect_late_replica(world, &fenced)
}

fn keep_first_segment(disk: &SimDisk, partition: i32) -> std::io::Result<()> {
    let dir = Path::new(DIR).join(format!("{TOPIC}-{partition}"));
    let segments = disk.list(&dir)?.into_iter().filter(|file| file.name.ends_with(names::LOG));
    segments.skip(1).try_for_each(|segment| disk.remove_file(&dir.join(segment.name)))
}

/// Starts the brokers that have lost records, restarts the controller, and only then starts the complete replica.
fn elect_late_replica(world: &mut World, fenced: &Fenced) -> Result<(), String> {
    for id in [fenced.last_leader, fenced.eligible] {
        world.start(id);
        world.wait(WAIT_MS_MAX, "the broker is back", |world| host(world, id).node().is_some())?;
        if !lacks_records(world, id) {
            return Err(format!("the scenario missed: broker {id} has all acknowledged records"));
        }
    }
    world.advance(LATE_MS)?;
    if !all_partitions(world, |it| !it.has_leader() && it.elr.is_empty()) {
        return Err("a replica that has lost records leads or is eligible".to_owned());
    }
    world.kill(CONTROLLER);
    world.start(CONTROLLER);
    world.start(fenced.ineligible);
    // A partition whose logs are equal elects its last known leader. The invariants and the audit check the choice.
    world.wait(WAIT_MS_MAX, "all partitions have leaders", |world| {
        host(world, fenced.ineligible).node().is_some()
            && all_partitions(world, PartitionRegistration::has_leader)
    })
}

fn lacks_records(world: &World, id: i32) -> bool {
    host(world, id).node().is_some_and(|node| {
        node.broker().partitions.table().partitions().any(|handle| {
            let acknowledged = lock(&world.ledger).acknowledged_in((handle.topic_id, handle.name.partition));
            handle.view().fetch_position().0.0 < acknowledged
        })
    })
}

fn start_leader(world: &mut World, id: i32) -> Result<(), String> {
    world.start(id);
    world.wait(WAIT_MS_MAX, &format!("broker {id} leads"), |world| {
        host(world, id).node().is_some() && all_partitions(world, |it| it.leader == NodeId(id))
    })
}

fn await_fencing(world: &mut World) -> Result<Fenced, String> {
    world
        .wait(WAIT_MS_MAX, "all brokers are fenced", |world| all_partitions(world, |it| it.isr.is_empty()))?;
    let topic = topic(world).ok_or("the controller is down")?;
    let partition = &topic.partitions[&0];
    let find = |is_eligible, has_led| {
        let state = |id: &NodeId| (partition.elr.contains(id), partition.last_known_elr.contains(id));
        let found = partition.replicas.iter().find(|id| state(id) == (is_eligible, has_led));
        found.map(|id| id.0).ok_or_else(|| format!("the scenario missed: {partition:?}"))
    };
    Ok(Fenced {
        ineligible: find(false, false)?,
        eligible: find(true, false)?,
        last_leader: find(true, true)?,
    })
}

fn all_partitions(world: &World, holds: impl Fn(&PartitionRegistration) -> bool) -> bool {
    topic(world).is_some_and(|topic| topic.partitions.values().all(|partition| holds(partition)))
}

/// Returns the topic as the controller knows it.
fn topic(world: &World) -> Option<Arc<TopicImage>> {
    host(world, CONTROLLER).node()?.image().topics.by_name(TOPIC).cloned()
}

fn host(world: &World, id: i32) -> &Host {
    &world.hosts[id as usize - 1]
}
