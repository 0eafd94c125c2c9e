//! The checks after the faults of a round: all damage heals, and every replica has the right records.

use ottla_commit_log::DamageKind;

use super::history::{Fetched, History};
use super::{COMPACTED, DATA, clients, files, is_compacted};
use crate::cluster::layout::BROKERS;
use crate::cluster::run::Run;
use crate::cluster::session::Partition;
use crate::cluster::transactions::{read, view};
use crate::cluster::world::World;

const READ_BYTES: i32 = 1 << 20;

impl Run<'_, History> {
    /// Checks that one scrub leads to intact files, that a second one finds nothing, and that the replicas without
    /// compaction have the same batches.
    pub(super) fn audit_repairs(&mut self, partitions: &[Partition]) -> Result<(), String> {
        self.await_calm()?;
        self.scrub((1..=BROKERS).collect(), |status| status.damage.is_empty())?;
        let before = findings(self.world);
        self.scrub((1..=BROKERS).collect(), |status| status.damage.is_empty())?;
        let after = findings(self.world);
        if after != before {
            return Err(format!("a second scrub raises the findings from {before:?} to {after:?}"));
        }
        partitions.iter().try_for_each(|partition| compare_files(self.world, *partition))
    }

    pub(super) fn await_calm(&mut self) -> Result<(), String> {
        self.wait(|world, _| (!world.is_calm()).then(|| "replicas are not in sync".to_owned()))
    }

    /// Reads every replica as a read-committed consumer would if that replica became the leader.
    pub(super) fn read_replicas(&mut self) -> Result<(), String> {
        for (id, partition) in replicas() {
            read_replica(self.world, id, partition, &mut self.shared.lock())
                .map_err(|error| format!("{partition} on host {id}: {error}"))?;
        }
        Ok(())
    }

    /// Checks, after the producers have exited, that all replicas and a consumer reach every record.
    pub(super) fn audit_all_records(&mut self) -> Result<(), String> {
        self.wait(|world, history| {
            let (id, partition) = replicas().find(|&(id, partition)| {
                !view(world, id, partition).is_ok_and(|it| {
                    it.last_stable_offset().0 >= it.log_end_offset().0.max(history.end(partition))
                })
            })?;
            Some(format!("the last stable offset of {partition} is stuck on host {id}"))
        })?;
        self.read_replicas()?;
        DATA.into_iter().try_for_each(|partition| {
            self.perform(&format!("a consumer of {partition}"), |mut session| async move {
                let (mut position, end) = (0, session.state().end(partition));
                while position < end {
                    position = clients::read(&mut session, partition, position).await?;
                }
                Ok(())
            })
        })
    }
}

fn replicas() -> impl Iterator<Item = (i32, Partition)> {
    (1..=BROKERS).flat_map(|id| DATA.map(|partition| (id, partition)))
}

/// Returns the number of findings of each running node.
fn findings(world: &World) -> Vec<u64> {
    let dirs = world.hosts.iter().filter_map(|host| host.node()?.broker().scrubs.dirs().pop());
    dirs.map(|dir| DamageKind::ALL.iter().map(|kind| dir.findings().count(*kind)).sum()).collect()
}

fn compare_files(world: &World, partition: Partition) -> Result<(), String> {
    let (end, first) = (files::stored_end(world, partition), files::batches(&world.hosts[0], partition)?);
    for host in &world.hosts[1..BROKERS as usize] {
        let batches = files::batches(host, partition)?;
        let mut stored = first.iter().map(|(_, it)| it).take_while(|it| it.offsets.start < end).enumerate();
        if !is_compacted(partition)
            && let Some((_, batch)) =
                stored.find(|(at, batch)| batches.get(*at).is_none_or(|(_, it)| it.bytes != batch.bytes))
        {
            return Err(format!(
                "{partition} differs on hosts 1 and {} at offset {}",
                host.id, batch.offsets.start
            ));
        }
    }
    Ok(())
}

fn read_replica(world: &World, id: i32, partition: Partition, history: &mut History) -> Result<(), String> {
    let view = view(world, id, partition)?;
    let (mut log, mut position, end) = (Fetched::new(), 0, view.last_stable_offset());
    while position < end.0 {
        let (bytes, aborted) = read(&view, position, end, READ_BYTES)?;
        let (fetched, next) = history.check_fetch(partition, position, bytes, aborted)?;
        if next == position {
            return Err(format!("reads end at offset {position}, below the last stable offset {end}"));
        }
        log.extend(fetched);
        position = next;
    }
    if partition == COMPACTED { history.check_keys(&log, end.0) } else { Ok(()) }
}
