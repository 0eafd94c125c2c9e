//! The removal of the directories of tiered partitions.

use super::{Exit, Replicas, disks};
use crate::cluster::run::Run;
use crate::cluster::tiering::TOPICS;
use crate::cluster::tiering::counts::Event;
use crate::cluster::tiering::observer::deletable_offset;
use crate::cluster::tiering::state::{Tiering, partition};
use crate::cluster::topics::{PASSING_TOPIC, SIZED_TOPIC, TIMED_TOPIC, TRIMMED_TOPIC};

/// The topics that may lose all their replicas. Of the others, one would lose transaction markers, which changes the
/// outcome of tiered records, and one may have no tier.
const LOSABLE_TOPICS: [&str; 4] = [SIZED_TOPIC, TIMED_TOPIC, TRIMMED_TOPIC, PASSING_TOPIC];

impl Run<'_, Tiering> {
    pub(super) fn wipe(&mut self, replicas: Replicas) -> Result<(), String> {
        let topics = if replicas == Replicas::OneOfThree { &TOPICS[..] } else { &LOSABLE_TOPICS };
        let partitions: Vec<_> = topics.iter().map(|topic| partition(topic)).collect();
        let hosts = self.prepare(&partitions, replicas)?;
        let exit = if self.world.random.chance(500) { Exit::Shutdown } else { Exit::Kill };
        self.take_down(&hosts, exit)?;
        for partition in partitions {
            let mut was_there = false;
            for &id in &hosts {
                let removed = disks::remove(&self.world.hosts[id as usize - 1], partition);
                was_there |= removed.map_err(|error| format!("cannot remove {partition}: {error}"))?;
            }
            let mut state = self.shared.lock();
            // An expired tier may be gone before the next leader looks for it.
            let tiered_end = state.segments.finished_end(partition.topic);
            let kept_end =
                if tiered_end > deletable_offset(&state, partition.topic) { tiered_end } else { 0 };
            self.world.note(format!("{partition} is wiped on {hosts:?}, and tiered up to {kept_end}"));
            let event = match replicas {
                Replicas::OneOfThree => Event::WipedOneReplica,
                Replicas::Only => Event::WipedOnlyReplica,
                Replicas::All => Event::WipedAllReplicas,
            };
            state.history.counts.count(event, usize::from(was_there && kept_end > 0));
            if replicas == Replicas::OneOfThree {
                self.world.expect_lost_records(hosts[0]);
            } else {
                // A host is not observed while it shuts down, so only the history has its last appends.
                state.sized_end = state.sized_end.max(state.history.committed_end(SIZED_TOPIC));
                state.history.lose_from(partition.topic, kept_end);
                self.world.forget_committed(partition.topic, partition.index);
            }
        }
        self.world.held_down.clear();
        Ok(())
    }
}
