//! Scripted faults that random injection is unlikely to produce.
//!
//! The producers keep five batches in flight, and their timestamps make segments roll often. A seed still determines
//! the timing, and the invariants and the final audit are those of every run. Each script fails if the situation that
//! it is meant to test does not arise.
//!
//! A leader restarts while acknowledgements wait for dead followers, a broker loses the end of an inactive segment,
//! disks fill up, or brokers die or only seem to. `cargo test` runs one seed of each script.

use std::path::Path;

use ottla_commit_log::disk::{CrashImage, read_file};
use ottla_commit_log::{Disk, OpenMode, SimDisk, names};
use ottla_record::Batches;

use super::layout::Scenario;
use super::topics::{PARTITIONS, TOPIC};
use super::world::World;
use super::{failover, full_disks, outages};

/// How long a script waits for the cluster to reach a state.
const WAIT_MS_MAX: u64 = 30_000;
/// How long a full disk may interrupt writes. It is well below `replica.lag.time.max.ms`.
const FULL_DISK_MS_MAX: u64 = 10_000;
/// How often a script tries to reach a state that depends on the producer's timing.
const ATTEMPTS_MAX: u32 = 4;

impl Scenario {
    /// Injects the scenario's faults into a new cluster.
    pub(super) fn play(self, world: &mut World) -> Result<(), String> {
        world.wait(WAIT_MS_MAX, "every partition has three segments", |world| {
            world.is_whole()
                && (0..PARTITIONS).all(|partition| segments(&world.hosts[0].disk, partition).len() >= 3)
        })?;
        let partition = world.random.below(PARTITIONS.into()) as i32;
        let image = world.hosts[0].node().ok_or("host 1 is down")?.image().clone();
        let leader =
            image.topics.by_name(TOPIC).ok_or("the topic is missing")?.partitions[&partition].leader.0;
        match self {
            Self::LeaderStopsWithPendingAcks | Self::LeaderCrashesWithPendingAcks => {
                self.restart_with_pending_acks(world, leader, partition)
            }
            Self::SegmentTailIsLost | Self::SegmentTailIsLostWithoutMarkers => self.lose_tails(world, leader),
            Self::OneDiskIsFull => full_disks::fill_one(world, FULL_DISK_MS_MAX),
            Self::AllDisksAreFull => full_disks::fill_all(world, FULL_DISK_MS_MAX),
            Self::ProcessesAreKilled => failover::kill_processes(world),
            Self::ConnectionsAreRejected => failover::reject_connections(world),
            Self::AllProcessesDie => outages::kill_all(world),
            Self::AllReplicasLosePower => outages::lose_page_caches(world, SimDisk::crash),
            Self::AllVolumesAreRemounted => outages::lose_page_caches(world, SimDisk::remount),
            Self::LastSegmentsAreDeleted => outages::delete_last_segments(world),
        }
    }

    fn restart_with_pending_acks(self, world: &mut World, leader: i32, partition: i32) -> Result<(), String> {
        let followers = || (1..=3).filter(move |id| *id != leader);
        // The producer's last request may have had a single record.
        for attempt in 1.. {
            followers().for_each(|id| world.kill(id));
            // The controller fences the followers. The producer's requests time out, and it retries them in vain.
            world.advance(5_000)?;
            match self.check_pending_acks(world, leader, partition) {
                Err(_) if attempt < ATTEMPTS_MAX => followers().for_each(|id| world.start(id)),
                checked => {
                    checked?;
                    break;
                }
            }
            world.wait(WAIT_MS_MAX, "the followers are back", |world| world.is_whole())?;
            world.advance(2_000)?;
        }
        match self {
            Self::LeaderCrashesWithPendingAcks => world.crash(leader, CrashImage::ProcessKilled),
            _ => world.stop(leader),
        }
        world.wait(WAIT_MS_MAX, "the leader is back", |world| {
            world.hosts[leader as usize - 1].node().is_some()
        })?;
        followers().for_each(|id| world.start(id));
        Ok(())
    }

    /// Checks that the leader has several records that wait for the followers.
    fn check_pending_acks(self, world: &World, leader: i32, partition: i32) -> Result<(), String> {
        let node = world.hosts[leader as usize - 1].node().ok_or("the leader is down")?;
        let handle =
            node.broker().partitions.by_name(TOPIC, partition).map_err(|code| code.name().to_owned())?;
        let (committed, end) = (handle.view().high_watermark(), handle.view().log_end_offset());
        let is_checkpointed = handle.view().recovery_point() == end;
        if end - committed < 2 || self == Self::LeaderCrashesWithPendingAcks && !is_checkpointed {
            return Err(format!(
                "the scenario missed: the leader ends at {end} and has committed {committed}"
            ));
        }
        Ok(())
    }

    /// The broker leads one partition and follows the others, and loses a tail of each.
    fn lose_tails(self, world: &mut World, id: i32) -> Result<(), String> {
        world.kill(id);
        // The machine boots again, with all that the process wrote except for the tails.
        let disk = world.hosts[id as usize - 1].disk.crash(CrashImage::LoseUnsynced);
        world.hosts[id as usize - 1].disk = disk.clone();
        for partition in 0..PARTITIONS {
            let dir = Path::new("/data").join(format!("{TOPIC}-{partition}"));
            let segments = segments(&disk, partition);
            let segment = dir.join(&segments[world.random.below(segments.len() as i64 - 1) as usize]);
            let bytes = read_file(&disk, &segment).map_err(|error| error.to_string())?;
            let sizes: Vec<usize> =
                Batches::new(bytes.into()).flatten().map(|batch| batch.bytes.len()).collect();
            let kept: usize = sizes[..world.random.below(sizes.len() as i64) as usize].iter().sum();
            world.note(format!("{} of host {id} is cut to {kept} bytes", segment.display()));
            let lose = || {
                disk.open(&segment, OpenMode::ReadWrite)?.set_len(kept as u64)?;
                let markers =
                    disk.list(&dir)?.into_iter().filter(|file| file.name.ends_with(names::UNSYNCED));
                let mut removed = markers.filter(|_| self == Self::SegmentTailIsLostWithoutMarkers);
                removed.try_for_each(|marker| disk.remove_file(&dir.join(marker.name)))
            };
            lose().map_err(|error| error.to_string())?;
        }
        let down_ms = world.random.below(5_000) as u64;
        world.advance(down_ms)?;
        world.start(id);
        Ok(())
    }
}

/// Returns the names of a partition's segments.
fn segments(disk: &SimDisk, partition: i32) -> Vec<String> {
    let files = disk.list(&Path::new("/data").join(format!("{TOPIC}-{partition}"))).unwrap_or_default();
    files.into_iter().map(|file| file.name).filter(|name| name.ends_with(names::LOG)).collect()
}
