//! The removal of the directories of tiered partitions.

use ottla_protocol::api::scrub::{
    ACTION_ACCEPT_LOSS, ACTION_STATUS, STATE_LOST, ScrubOffsets, ScrubRequest, ScrubTopic,
};

use super::{Exit, Replicas, disks};
use crate::cluster::layout::BROKERS;
use crate::cluster::run::Run;
use crate::cluster::session::Phase;
use crate::cluster::tiering::TOPICS;
use crate::cluster::tiering::counts::Event;
use crate::cluster::tiering::observer::deletable_offset;
use crate::cluster::tiering::state::{Session, Tiering, partition};
use crate::cluster::topics::{PASSING_TOPIC, SIZED_TOPIC, TIMED_TOPIC, TRIMMED_TOPIC};

/// The topics that may lose all their replicas. Of the others, one would lose transaction markers, which changes the
/// outcome of tiered records, and one may have no tier.
const LOSABLE_TOPICS: [&str; 4] = [SIZED_TOPIC, TIMED_TOPIC, TRIMMED_TOPIC, PASSING_TOPIC];
const BETWEEN_CHECKS_MS_MAX: i64 = 500;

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
                self.world.hosts[id as usize - 1].may_find_damage = true;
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
                let are_listed =
                    replicas == Replicas::Only && exit == Exit::Shutdown && kept_end == tiered_end;
                state.history.lose_from(partition.topic, kept_end, are_listed);
                self.world.forget_committed(partition.topic, partition.index);
            }
        }
        self.world.held_down.clear();
        Ok(())
    }
}

/// Gives up the offsets that brokers report as lost after a wipe of all replicas, until the clients stop.
pub async fn accept_losses(mut session: Session) {
    while session.phase() != Phase::Stopping {
        session.client.pause(BETWEEN_CHECKS_MS_MAX).await;
        if TOPICS.iter().all(|topic| session.state().history.wipes(topic) == 0) {
            continue;
        }
        for host in 1..=BROKERS {
            let request = ScrubRequest { action: ACTION_STATUS, topics: None, ..Default::default() };
            let status = session.client.ask_private(host, &request).await.unwrap_or_default();
            for lost in status.damage.into_iter().filter(|it| it.state == STATE_LOST) {
                let (first_offset, last_offset) = (lost.first_offset, lost.last_offset);
                if first_offset < session.state().history.kept_end(&lost.topic)
                    || session.state().history.wipes(&lost.topic) == 0
                {
                    return session.fail(format!("host {host} reports {lost:?}, which no wipe has cost"));
                }
                let request = ScrubRequest {
                    action: ACTION_ACCEPT_LOSS,
                    topics: Some(vec![ScrubTopic { name: lost.topic, partitions: Some(vec![0]) }]),
                    confirmed: vec![ScrubOffsets { first_offset, last_offset }],
                    force: false,
                };
                if session.client.ask_private(host, &request).await.is_some_and(|it| it.error_code == 0) {
                    session.state().history.count(Event::AcceptedLoss);
                }
            }
        }
    }
}
