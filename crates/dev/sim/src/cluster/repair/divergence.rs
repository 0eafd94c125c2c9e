//! A script in which the only readable batch for a damaged offset is on a replica that has diverged.
//!
//! A replica serves a repair only below its high watermark, so this takes an unclean election. The former leader
//! returns, but cannot reach its successor and does not truncate. The third replica must reject its batch.

use ottla_model::{NodeId, Offset};
use ottla_protocol::api::scrub::STATE_LOST;
use ottla_record::BatchBuilder;
use ottla_runtime::clock;

use super::history::History;
use super::{any_broker, clients, damage, files};
use crate::cluster::layout::{BROKERS, Workload};
use crate::cluster::run::Run;
use crate::cluster::session::Partition;
use crate::cluster::transactions::view;
use crate::cluster::world::{World, simulate};
use crate::planted_bug::PlantedBug;
use crate::world::Failure;

const UNCLEAN: Partition = Partition::new("unclean", 0);
/// How many batches, of one record each, the script writes at a time.
const BATCHES: i64 = 4;

/// Runs the script. The seed determines the roles, the damaged batch and the timing.
pub fn run_divergence(seed: u64, planted_bug: Option<PlantedBug>) -> Result<(), Failure> {
    simulate(seed, planted_bug, Workload::Repair, |world| {
        let mut run = Run::<History>::new(world);
        let (leader, follower) = run.diverge()?;
        let at = (BATCHES + run.world.random.below(BATCHES)) as usize;
        let batch = |world: &World, id: i32| {
            files::batches(&world.hosts[id as usize - 1], UNCLEAN).map(|mut all| all.swap_remove(at))
        };
        let (of_leader, of_follower) = (batch(run.world, leader)?, batch(run.world, follower)?);
        damage::invert(run.world, leader, &of_leader)?;
        damage::invert(run.world, follower, &of_follower)?;
        // The state shows that both other replicas have responded.
        let status =
            run.scrub(vec![follower], |status| status.damage.iter().all(|it| it.state == STATE_LOST))?;
        if status[0].damage.is_empty() {
            return Err(match batch(run.world, follower)?.1.bytes == of_follower.1.bytes {
                true => "the script missed: the follower has found the right batch".to_owned(),
                false => format!("host {follower} has a batch of the diverged replica at offset {at}"),
            });
        }
        // The operator restores the leader's file.
        damage::invert(run.world, leader, &of_leader)?;
        run.world.heal();
        run.audit_repairs(&[UNCLEAN])?;
        for id in 1..=BROKERS {
            if batch(run.world, id)?.1.bytes != of_leader.1.bytes {
                return Err(format!("host {id} ends with another batch at offset {at}"));
            }
        }
        Ok(())
    })
}

impl Run<'_, History> {
    /// Leaves one running replica diverged below its high watermark. Returns the leader and the other follower.
    fn diverge(&mut self) -> Result<(i32, i32), String> {
        self.perform("the setup", |mut session| async move {
            let configs = [("min.insync.replicas", "1"), ("unclean.leader.election.enable", "true")];
            session.client.create_with(UNCLEAN.topic, 1, &configs).await;
            clients::find_leader(&mut session, UNCLEAN).await;
            Ok(())
        })?;
        self.write_to(&Vec::from_iter(1..=BROKERS), b"common")?;
        let diverged = any_broker(self.world);
        let others = Vec::from_iter((1..=BROKERS).filter(|id| *id != diverged));
        others.iter().for_each(|id| self.world.kill(*id));
        self.write_to(&[diverged], b"former")?;
        // The broker checkpoints its high watermark.
        self.advance(2_000)?;
        self.world.kill(diverged);
        others.iter().for_each(|id| self.world.start(*id));
        let leader = self.write_to(&others, b"latter")?;
        self.world.net.cut(diverged, leader);
        self.world.start(diverged);
        self.wait(|world, _| {
            let is_ready =
                view(world, diverged, UNCLEAN).is_ok_and(|it| it.high_watermark() >= Offset(2 * BATCHES));
            (!is_ready).then(|| format!("the script missed: host {diverged} serves no diverged batches"))
        })?;
        Ok((leader, others[usize::from(others[0] == leader)]))
    }

    /// Writes batches once the ISR is `ids`, and returns the leader.
    fn write_to(&mut self, ids: &[i32], value: &'static [u8]) -> Result<i32, String> {
        let knows_isr = |world: &World, id: i32| {
            let image = world.hosts[id as usize - 1].node()?.image().clone();
            let isr = &image.topics.by_name(UNCLEAN.topic)?.partitions.get(&UNCLEAN.index)?.isr;
            Some(isr.len() == ids.len() && ids.iter().all(|id| isr.contains(&NodeId(*id))))
        };
        self.wait(|world, _| {
            ids.iter()
                .any(|id| knows_isr(world, *id) != Some(true))
                .then(|| format!("the ISR is not {ids:?}"))
        })?;
        self.perform("a producer", |mut session| async move {
            for _ in 0..BATCHES {
                let mut batch = BatchBuilder::default();
                batch.append(clock::now(), None, Some(value));
                clients::produce(&mut session, UNCLEAN, None, batch.build()).await?;
            }
            Ok(session.leader(UNCLEAN).node)
        })
    }
}
