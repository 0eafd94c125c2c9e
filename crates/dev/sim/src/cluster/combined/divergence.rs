//! A script in which the only readable batch for a damaged offset is on a replica that has diverged.
//!
//! A replica serves a repair only below its high watermark, so this takes an unclean election. The former leader
//! returns, but cannot reach its successor and does not truncate. The third replica must reject its batch.

use std::collections::VecDeque;
use std::path::PathBuf;

use ottla_commit_log::disk::SimDamage;
use ottla_model::NodeId;
use ottla_protocol::api::scrub::{ACTION_RUN, STATE_LOST};

use super::copies::Copy;
use super::plan::Part;

use super::remedies::{scrub, scrub_all, scrub_status};
use super::state::{Combined, Session};
use crate::cluster::findings::Event;
use crate::cluster::history::Cause;
use crate::cluster::run::Run;
use crate::cluster::session::Partition;
use crate::cluster::topics::UNCLEAN_TOPIC;
use crate::cluster::world::view;

const PARTITION: Partition = Partition::new(UNCLEAN_TOPIC, 0);

impl Run<'_, Combined> {
    /// Runs in a settled cluster of three brokers without clients.
    pub(super) fn offer_diverged_source(&mut self) -> Result<(), String> {
        let diverged = 1 + (self.shared.lock().plan.stream(Part::Divergence).number() % 3) as i32;
        let (leader, follower, offset) = self.diverge(diverged)?;
        let damaged = [self.find_batch(leader, offset)?, self.find_batch(follower, offset)?];
        self.flip(leader, &damaged[0])?;
        self.flip(follower, &damaged[1])?;
        self.complete(|session| expect_loss(session, follower))?;
        self.shared.lock().history.count(Event::DivergedSource);

        // The operator restores the leader's file.
        self.flip(leader, &damaged[0])?;
        self.world.heal();
        self.complete(scrub_all)?;
        self.await_sync()
    }

    /// Leaves a running replica diverged below its high watermark. Returns the leader, the other follower, and the
    /// first offset at which the logs differ.
    fn diverge(&mut self, diverged: i32) -> Result<(i32, i32, i64), String> {
        self.complete(|mut session| async move {
            let configs = [("min.insync.replicas", "1"), ("unclean.leader.election.enable", "true")];
            session.client.create_with(UNCLEAN_TOPIC, 1, &configs).await;
            session.discover(PARTITION).await;
        })?;
        self.shared.lock().unclean_until.insert(PARTITION, i64::MAX);
        let offset = self.write_to(&[1, 2, 3])?;
        let others = Vec::from_iter((1..=3).filter(|id| *id != diverged));
        others.iter().for_each(|id| self.world.kill(*id));
        self.write_to(&[diverged])?;
        // The broker checkpoints its high watermark.
        self.advance(6_000)?;
        self.world.kill(diverged);
        others.iter().for_each(|id| self.world.start(*id));
        self.write_to(&others)?;
        let leader = self.shared.lock().registration(PARTITION).map_or(0, |it| it.leader.0);
        self.world.net.cut(diverged, leader);
        self.world.start(diverged);
        self.wait(|world, _| {
            let is_ready = view(world, diverged, PARTITION).is_ok_and(|it| it.high_watermark().0 > offset);
            (!is_ready).then(|| format!("the script missed: host {diverged} serves no diverged batch"))
        })?;
        Ok((leader, others[usize::from(others[0] == leader)], offset))
    }

    /// Writes a few batches once the ISR is `ids`, and returns the end of the log.
    fn write_to(&mut self, ids: &[i32]) -> Result<i64, String> {
        self.wait(|_, state| {
            let isr = state.registration(PARTITION).map_or(&[][..], |it| &it.isr);
            let is_ready = isr.len() == ids.len() && ids.iter().all(|id| isr.contains(&NodeId(*id)));
            (!is_ready).then(|| format!("the ISR of {PARTITION} is not {ids:?}"))
        })?;
        self.complete(|mut session| async move {
            for _ in 0..4 {
                let mut queue = VecDeque::from([session.batch(PARTITION, None)]);
                while let Err(error) = session.send_batches(&mut queue).await {
                    session.back_off(PARTITION, error).await;
                }
            }
        })?;
        Ok(self.shared.lock().history.end(PARTITION))
    }

    /// Returns the file and the last position of the batch that starts at `offset`.
    fn find_batch(&self, id: i32, offset: i64) -> Result<(PathBuf, u64), String> {
        let segments = Copy::of(&self.world.hosts[id as usize - 1], PARTITION).map(|copy| copy.segments);
        let found = segments.into_iter().flatten().find_map(|segment| {
            let batch = segment.batches.iter().find(|batch| batch.offsets.start == offset)?;
            Some((segment.path.clone(), batch.positions.end - 1))
        });
        found.ok_or_else(|| format!("the script missed: host {id} has no batch at offset {offset}"))
    }

    fn flip(&mut self, id: i32, (path, position): &(PathBuf, u64)) -> Result<(), String> {
        let (host, mut state) = (&mut self.world.hosts[id as usize - 1], self.shared.lock());
        host.may_find_damage = true;
        state.harms.touch(id, PARTITION, Cause::Damage);
        host.disk
            .damage(path, SimDamage::Flip { position: *position, mask: 1 })
            .map_err(|error| error.to_string())
    }
}

/// Scrubs a broker, and waits until both other replicas have responded to its repair.
async fn expect_loss(mut session: Session, id: i32) {
    while scrub(&mut session, id, ACTION_RUN).await.is_none() {
        session.wait_while(format!("host {id} starts no scrub")).await;
    }
    loop {
        match scrub_status(&mut session, id).await.filter(|status| status.pending_replicas == 0) {
            Some(status) if status.damage.is_empty() => {
                return session.fail(format!("host {id} has repaired {PARTITION} from a diverged replica"));
            }
            Some(status) if status.damage.iter().all(|it| it.state == STATE_LOST) => return,
            _ => session.wait_while(format!("host {id} does not report {PARTITION} as lost")).await,
        }
    }
}
