//! Injects random faults, one at a time, within the limits that Apache Kafka promises to survive.
//!
//! Acknowledged bytes are in the page caches of the ISR, so only one host loses power at a time, and the next only
//! after all replicas are in sync again. Any number of processes may crash, but not while a host that lost power is out
//! of sync, because Apache Kafka cannot distinguish the two cases. If every record is synced before it is acknowledged,
//! any number of hosts may lose power at any time, even all at once. A volume that is mounted again counts as a power
//! loss.
//!
//! Nodes also shut down on request, and disks fail writes and syncs until the next start. A failed sync counts as a
//! power loss. One of two log directories may fail on its own, but not while its node starts. A disk may also run full
//! for a while, which its node must survive.

use ottla_commit_log::disk::{CrashImage, SimFault};

use super::world::World;

pub fn inject(world: &mut World) {
    if let Some(id) = world.last_in_sync.filter(|_| world.is_whole()) {
        world.last_in_sync = None;
        return world.lose_last_in_sync(id);
    }
    let count = world.hosts.len() as i64;
    let (id, other) = (1 + world.random.below(count) as i32, 1 + world.random.below(count) as i32);
    let is_up = world.hosts[id as usize - 1].is_up();
    match world.random.below(21) {
        0 | 1 if is_up && !world.has_lost_power() => world.crash(id, CrashImage::ProcessKilled),
        2 if is_up && world.may_lose_power() => world.crash(id, CrashImage::LoseUnsynced),
        4 if is_up && world.may_lose_power() => {
            let image = CrashImage::Torn(world.random.number());
            world.remount(id, image);
        }
        3 if is_up && world.may_lose_power() => {
            let image = CrashImage::Torn(world.random.number());
            world.crash(id, image);
        }
        5 if !world.has_lost_power() => {
            let power_fails = world.synced && world.random.chance(500);
            for id in 1..=count as i32 {
                let image = match power_fails {
                    true => CrashImage::Torn(world.random.number()),
                    false => CrashImage::ProcessKilled,
                };
                world.crash(id, image);
            }
        }
        6 | 7 => {
            let ms = world.duration(100, 8000);
            world.note(format!("host {id} pauses for {ms} ms"));
            world.hosts[id as usize - 1].paused_until = world.now_ms + ms;
        }
        8 if id != other => {
            world.note(format!("cut from {id} to {other}"));
            world.net.cut(id, other);
        }
        9 => {
            world.note(format!("host {id} is isolated"));
            for other in (1..=count as i32).filter(|other| *other != id) {
                world.net.cut(id, other);
                world.net.cut(other, id);
            }
        }
        10 => {
            let delay = [3, 30, 150][world.random.below(3) as usize] / world.speedup;
            world.note(format!("delays to {delay} ms"));
            world.net.set_delay(delay);
        }
        11 => {
            let skew = (world.random.below(20_000) - 10_000) / world.speedup;
            world.note(format!("the wall clock of host {id} is set to be {skew} ms ahead"));
            world.hosts[id as usize - 1].skew_ms = skew;
        }
        12 | 13 if world.hosts[id as usize - 1].node().is_some() => world.stop(id),
        14 if is_up && !world.has_lost_power() => {
            let fault = match world.random.below(4) {
                0 => SimFault::FailWrite(world.random.below(21) as u64),
                1 => SimFault::Full(0),
                _ => return world.fill_disk(id),
            };
            world.break_disk(id, fault);
        }
        15 if is_up && world.is_whole() => {
            let at = world.random.below(6) as u64;
            world.break_disk(id, SimFault::FailSync(at));
        }
        16 if world.is_whole() => world.lose_last_in_sync(id),
        17 if world.hosts[id as usize - 1].runs_on_two_dirs() && !world.has_lost_power() => {
            world.break_dir(id);
        }
        18 => {
            world.note(format!("all traffic from host {id} is dropped"));
            for other in (1..=count as i32).filter(|other| *other != id) {
                world.net.cut(id, other);
            }
        }
        _ => {
            world.note("links heal".to_owned());
            world.net.heal();
        }
    }
}
