//! An operator's slips: mistakes with the metadata topic, the store, a log directory or a copy of the nodes
//! that must not cost tiered records.
//!
//! A slip begins in a cluster whose replicas are all in sync, so that it is clear which records it may cost. The random
//! faults resume before the cluster has recovered from it.
//!
//! The seed modulo 11 selects the slips. The checks then allow or add this:
//!
//! - Lost metadata (1, 5, 7): reads may fail until the operator has rebuilt it. Objects that it no longer lists may
//!   stay. If the loss hides a deletion, the operator deletes those offsets again.
//! - Another store (2): that broker's reads may fail. It must not change that store, and must keep its local segments.
//! - A wipe of all replicas or of the only one (3, 6): records that were not tiered are lost, which the operator
//!   accepts. The topic with transactions and the one that may be untiered keep a replica. An unfinished copy stays
//!   until the new log has passed it. Offsets that were deleted without a copy become a hole, which the operator
//!   deletes again. A wipe of one replica of three (9) costs nothing.
//! - A clone (4): it must change no object.
//! - An older copy, with or without the store (8): the partition must reject writes until the operator keeps one log.
//!
//! At 10, the slips of 3, 2 and 1 follow each other.

mod clone;
mod disks;
mod metadata;
mod older_copy;
mod wipe;

use ottla_commit_log::disk::CrashImage;

pub use self::wipe::accept_losses;
use super::state::{Placement, Tiering};
use super::store::other_store;
use crate::cluster::layout::BROKERS;
use crate::cluster::run::Run;
use crate::cluster::session::Partition;
use crate::cluster::world::World;

/// How long a stopped host stays down at least. Its last responses arrive meanwhile.
const DOWN_MS: u64 = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slip {
    /// All replicas of `__remote_log_metadata` lose the same records.
    LostMetadata(Records),
    /// One broker runs with another, empty store for a while.
    OtherStore,
    /// The directories of tiered partitions are removed from stopped hosts.
    Wipe(Replicas),
    /// A copy of all nodes runs beside them with the same store, and deletes its topics.
    Clone,
    /// All nodes come back from an older copy. It happens once the clients have stopped.
    OlderCopy,
}

/// The records that a partition loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Records {
    All,
    /// As through retention or DeleteRecords. The brokers keep running, and notice it at their next start.
    First,
    /// As through an unclean election.
    Last,
}

/// The replicas of a partition that a slip affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replicas {
    OneOfThree,
    /// The partition is first reassigned to one broker. The other brokers keep running.
    Only,
    All,
}

/// How the hosts go down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Exit {
    Shutdown,
    Kill,
}

impl Slip {
    /// Returns the slips of a seed, in their order.
    pub fn of_seed(seed: u64) -> &'static [Self] {
        // The length shares no factor with the period of the seed's other choices.
        const CYCLE: [&[Slip]; 11] = [
            &[],
            &[Slip::LostMetadata(Records::All)],
            &[Slip::OtherStore],
            &[Slip::Wipe(Replicas::All)],
            &[Slip::Clone],
            &[Slip::LostMetadata(Records::First)],
            &[Slip::Wipe(Replicas::Only)],
            &[Slip::LostMetadata(Records::Last)],
            &[Slip::OlderCopy],
            &[Slip::Wipe(Replicas::OneOfThree)],
            &[Slip::Wipe(Replicas::All), Slip::OtherStore, Slip::LostMetadata(Records::All)],
        ];
        CYCLE[(seed % CYCLE.len() as u64) as usize]
    }
}

impl Run<'_, Tiering> {
    /// Injects random faults for `ms`, and the slips between them.
    pub(super) fn inject_faults_and_slips(&mut self, ms: u64, slips: &[Slip]) -> Result<(), String> {
        let share_ms = ms / (slips.len() as u64 + 1);
        self.inject_tiering_faults(share_ms)?;
        for &slip in slips {
            self.world.note(format!("the operator's next slip is {slip:?}"));
            match slip {
                Slip::LostMetadata(records) => self.lose_metadata(records)?,
                Slip::Wipe(replicas) => self.wipe(replicas)?,
                Slip::OtherStore => self.use_other_store(share_ms)?,
                Slip::Clone => self.run_clone()?,
                Slip::OlderCopy => {}
            }
            self.shared.lock().placement = Placement::Moving;
            self.inject_tiering_faults(if slip == Slip::OtherStore { share_ms / 4 } else { share_ms })?;
        }
        Ok(())
    }

    fn inject_tiering_faults(&mut self, ms: u64) -> Result<(), String> {
        // A fault does the most harm while a segment is being copied or deleted.
        self.inject_faults(ms, |state| state.store_changes)
    }

    /// Runs one broker with another store during `ms` of faults.
    fn use_other_store(&mut self, ms: u64) -> Result<(), String> {
        let id = self.any_broker();
        let stores = [(other_store(id, self.shared.clone()), Some(id)), (self.world.store.clone(), None)];
        for (store, misconfigured) in stores {
            self.world.heal();
            self.take_down(&[id], Exit::Shutdown)?;
            self.world.hosts[id as usize - 1].store = store;
            self.shared.lock().host_with_other_store = misconfigured;
            self.world.held_down.clear();
            if misconfigured.is_some() {
                self.world.note(format!("host {id} has another store"));
                self.inject_tiering_faults(ms)?;
            }
        }
        self.world.note(format!("host {id} has the cluster's store again"));
        Ok(())
    }

    fn all_hosts(&self) -> Vec<i32> {
        self.world.hosts.iter().map(|host| host.id).collect()
    }

    fn any_broker(&mut self) -> i32 {
        1 + self.world.random.below(BROKERS.into()) as i32
    }

    /// Ends the faults of hosts and network, and waits until all replicas are in sync. Returns the hosts that have
    /// these `replicas` of the partitions.
    fn prepare(&mut self, partitions: &[Partition], replicas: Replicas) -> Result<Vec<i32>, String> {
        self.world.heal();
        self.shared.lock().placement = Placement::Requested;
        self.wait(|world, state| {
            let is_ready = state.placement == Placement::Everywhere && world.is_calm();
            (!is_ready).then(|| "replicas are not in sync before a slip".to_owned())
        })?;
        let id = self.any_broker();
        if replicas == Replicas::Only {
            self.shared.lock().placement = Placement::OnlyOn(id, partitions.to_vec());
            self.wait(|world, _| {
                let spread = partitions.iter().find(|partition| !is_only_on(world, **partition, id))?;
                Some(format!("{spread} is not only on host {id}"))
            })?;
        }
        Ok(if replicas == Replicas::All { (1..=BROKERS).collect() } else { vec![id] })
    }

    /// Takes hosts down, and keeps them down until [`World::held_down`] is cleared.
    fn take_down(&mut self, ids: &[i32], exit: Exit) -> Result<(), String> {
        for &id in ids {
            self.world.held_down.insert(id);
            match exit {
                Exit::Shutdown if self.world.hosts[id as usize - 1].is_up() => self.world.stop(id),
                Exit::Shutdown => {}
                Exit::Kill => self.world.crash(id, CrashImage::ProcessKilled),
            }
        }
        self.wait(|world, _| {
            let running = ids.iter().find(|id| world.hosts[**id as usize - 1].is_up())?;
            Some(format!("host {running} has not stopped"))
        })?;
        self.advance(DOWN_MS)
    }
}

/// Returns whether every broker knows that `id` has the only replica, and no other has a directory. That also holds for
/// a deleted topic.
fn is_only_on(world: &World, partition: Partition, id: i32) -> bool {
    world.hosts[..BROKERS as usize].iter().all(|host| {
        let Some(node) = host.node() else { return false };
        let image = node.image();
        let known = image.topics.by_name(partition.topic).and_then(|it| it.partitions.get(&partition.index));
        known.is_none_or(|known| known.replicas.iter().all(|replica| replica.0 == id))
            && (host.id == id || host.directory(partition).is_none())
    })
}
