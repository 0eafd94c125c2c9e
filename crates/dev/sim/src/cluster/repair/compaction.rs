//! Compacts single replicas at the times that the run chooses, with pauses in which repairs and faults can interfere.
//!
//! With a short `delete.retention.ms`, a follower that is down misses tombstones and markers, as in Apache Kafka. So a
//! cleaning ends at an offset that all replicas have stored, which the broker's own cleaner cannot know.

use std::time::Duration;

use ottla_commit_log::CleanerLimits;
use ottla_model::Offset;
use ottla_runtime::clock;
use ottla_server::node::Node;
use tokio::time::sleep;

use super::counts::Event;
use super::history::History;
use super::{COMPACTED, files};
use crate::cluster::session::Shared;
use crate::cluster::world::World;

const PAUSE: Duration = Duration::from_millis(3);

/// Starts to compact the replica on a broker, unless that is down or is compacting it.
pub fn start(world: &World, id: i32, shared: Shared<History>) {
    let (host, end) = (&world.hosts[id as usize - 1], files::stored_end(world, COMPACTED));
    let turn = shared.lock().cleaners[id as usize - 1].clone().try_lock_owned();
    if let Some((node, turn)) = host.node().zip(turn.ok()) {
        host.spawn(async move {
            let is_complete = compact(&node, end).await.is_some();
            shared.lock().counts.count(Event::Compaction, is_complete.into());
            drop(turn);
        });
    }
}

/// Returns `None` if there is nothing to clean, or if damage, a repair or a fault stops the cleaning.
async fn compact(node: &Node, end: Offset) -> Option<()> {
    let handle = node.broker().partitions.by_name(COMPACTED.topic, COMPACTED.index).ok()?;
    let dir = node.broker().log_dirs.by_id(handle.dir_id).filter(|it| !it.dir.is_full())?.dir.clone();
    let (end, _) = handle.view().segment_sizes().into_iter().rfind(|(base_offset, _)| *base_offset <= end)?;
    let checkpoint = dir.cleaner_offset(&handle.name);
    let job = handle.run_blocking(move |it| {
        let mut cleanable = it.log.cleanable(checkpoint, clock::now()).ok()??;
        cleanable.first_uncleanable = cleanable.first_uncleanable.min(end);
        (cleanable.first_dirty < cleanable.first_uncleanable)
            .then(|| it.log.clean_job(cleanable, CleanerLimits::default(), clock::now()))
    });
    let mut cleaning = job??.start(&mut |_| {}).ok()?;
    while let Some(group) = cleaning.next_group(&mut |_| {}).ok()? {
        sleep(PAUSE).await;
        handle.run_blocking(|it| it.log.put_cleaned(group))?.ok()?.then_some(())?;
    }
    let name = handle.name.clone();
    handle.run_blocking(move |it| dir.set_cleaner_offset(&name, it.log.complete_clean(cleaning)?.0).ok())?
}
