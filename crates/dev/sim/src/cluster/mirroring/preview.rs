//! The check that an alignment keeps the offsets that its preview has kept.
//!
//! The commands warn of one exception: a compacted partition is copied again if the source compacts its last batch
//! before the alignment.

use ottla_record::Batches;

use super::state::{COMPACTED, SiteState};
use crate::cluster::batches::read;
use crate::cluster::layout::BROKERS;
use crate::cluster::world::World;
use crate::cluster::world::view;

/// Checks the leaders in `mirror`, whose state is `state`.
pub fn check(mirror: &World, source: &World, state: &mut SiteState) -> Result<(), String> {
    for (partition, (epoch, kept)) in state.kept.clone() {
        for node in mirror.hosts[..BROKERS as usize].iter().filter_map(|host| host.node()) {
            let Ok(handle) = node.broker().partitions.by_name(partition.topic, partition.index) else {
                continue;
            };
            let log = handle.view().log_start_offset().0..handle.view().log_end_offset().0;
            let leads = handle.leadership().leads && handle.leader_epoch().0 >= epoch;
            if !leads || log.start <= kept.start && log.end >= kept.end {
                continue;
            }
            if partition != COMPACTED || (1..=BROKERS).all(|host| has_whole_batch(source, host, kept.end - 1))
            {
                return Err(format!(
                    "the preview has kept the offsets {kept:?} of {partition}, but its leader has only {log:?}"
                ));
            }
            state.kept.remove(&partition);
        }
    }
    Ok(())
}

/// Returns whether a replica of the compacted partition is known to have every record of the batch at an offset.
fn has_whole_batch(world: &World, host: i32, offset: i64) -> bool {
    let read = view(world, host, COMPACTED).and_then(|view| read(&view, offset, view.log_end_offset(), 1));
    let batch = read.ok().and_then(|(bytes, _)| Batches::new(bytes).next()?.ok());
    batch.is_some_and(|it| {
        it.header.base_offset.0 <= offset && it.header.record_count > it.header.last_offset_delta
    })
}
