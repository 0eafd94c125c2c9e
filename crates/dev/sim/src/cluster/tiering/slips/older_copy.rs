//! The return of all nodes from a copy that lacks tiered records. Leader epochs and producer ids then repeat.
//!
//! The partition must reject writes through all faults, until the operator keeps one log. The audit then reads it.

use ottla_commit_log::disk::CrashImage;
use ottla_model::{ErrorCode, Offset};
use ottla_protocol::api::rebuild_tier::{KEEP_LOG, KEEP_TIER, PREVIEW};

use super::Exit;
use crate::cluster::host::Host;
use crate::cluster::layout::BROKERS;
use crate::cluster::run::Run;
use crate::cluster::tiering::counts::Event;
use crate::cluster::tiering::state::{Sequence, Session, Tiering, partition};
use crate::cluster::tiering::{audit, rebuild};
use crate::cluster::topics::{TIER_METADATA_PARTITIONS, TRIMMED_TOPIC as TOPIC};

/// The batches that each of the two logs gets at most. They fill several segments.
const BATCHES_MAX: i64 = 20;
const CONFLICT_MS: u64 = 2_000;

impl Run<'_, Tiering> {
    /// Runs in a settled cluster without clients.
    pub(in crate::cluster::tiering) fn return_to_older_copy(&mut self) -> Result<(), String> {
        let hosts = self.all_hosts();
        let is_live = self.world.random.chance(500);
        if !is_live {
            self.take_down(&hosts, Exit::Shutdown)?;
        }
        let disks: Vec<_> =
            self.world.hosts.iter().map(|host| host.disk.crash(CrashImage::ProcessKilled)).collect();
        let positions: Vec<_> =
            (0..TIER_METADATA_PARTITIONS).map(|it| self.shared.lock().segments.position(it)).collect();
        let end = self.shared.lock().history.committed_end(TOPIC);
        if is_live {
            // Without a restart no producer id would repeat, and the leader could continue by itself.
            let restarted = self.any_broker();
            self.take_down(&[restarted], Exit::Shutdown)?;
        }
        self.world.held_down.clear();
        let id = self.produce_batches(None)?;
        self.wait(|world, state| audit::unsettled(world, state))?;

        let exit = if self.world.random.chance(500) { Exit::Shutdown } else { Exit::Kill };
        self.take_down(&hosts, exit)?;
        self.world.note(format!("all nodes return to the copy, in which {TOPIC} ends at offset {end}"));
        self.world.hosts.iter_mut().zip(disks).for_each(|(host, disk)| host.disk = disk);
        self.world.invariants = Some(Default::default());
        let writes_first = self.world.random.chance(500);
        let later = {
            let mut state = self.shared.lock();
            for (index, position) in (0..).zip(positions) {
                state.segments.lose(index, position..Offset::MAX);
                state.segments.rewind(index, position);
            }
            state.is_store_down = writes_first;
            state.history.take_from(TOPIC, end)
        };
        self.session.forget_leaders();
        self.world.held_down.clear();
        // Without the store, nothing shows that the nodes are old.
        let mut producer = id;
        if writes_first {
            producer = self.produce_batches(Some(id.rewound(0)))?;
            self.shared.lock().is_store_down = false;
            self.await_conflict()?;
        }
        self.complete(move |session| expect_rejection(session, producer))?;
        self.await_conflict()?;
        self.inject_tiering_faults(CONFLICT_MS)?;
        self.world.heal();
        self.complete(move |session| expect_rejection(session, producer))?;
        self.wait(|world, _| {
            (!world.is_calm()).then(|| "replicas are not in sync in a conflict".to_owned())
        })?;

        // The backup is of the later state too, and its message says to move it away.
        self.world
            .store
            .keys()
            .iter()
            .filter(|key| key.starts_with("_backup/"))
            .for_each(|key| _ = self.world.store.remove(key));
        let step = if self.world.random.chance(500) { KEEP_LOG } else { KEEP_TIER };
        if step == KEEP_TIER {
            let history = &mut self.shared.lock().history;
            history.take_from(TOPIC, end);
            later.into_iter().try_for_each(|(offset, number)| history.place(TOPIC, offset, number))?;
            self.world.invariants = None;
        }
        self.complete(move |session| decide(session, step))?;
        self.rebuild()?;
        // A new owner of the id repeats the sequence that the store's last batch has, on another replica.
        self.complete(async |mut session| {
            let former = session.leader(partition(TOPIC)).node;
            while [former, -1].contains(&session.leader(partition(TOPIC)).node) {
                session.change_leader(partition(TOPIC)).await;
            }
            session.state().unsettled = None;
        })?;
        self.produce_batches(Some(if step == KEEP_LOG && writes_first {
            producer
        } else {
            id.rewound(id.next - 1)
        }))?;
        self.wait(|world, _| {
            (!world.is_calm()).then(|| "replicas are not in sync after a conflict".to_owned())
        })?;
        self.world.invariants = Some(Default::default());
        let event = if step == KEEP_LOG { Event::KeptLog } else { Event::KeptTier };
        self.shared.lock().history.count(event);
        self.wait(|world, state| audit::unsettled(world, state))
    }

    /// Sends some batches, and returns the producer's state after them.
    fn produce_batches(&mut self, producer: Option<Sequence>) -> Result<Sequence, String> {
        let count = 1 + self.world.random.below(BATCHES_MAX);
        self.complete(async move |mut session| {
            let mut producer = match producer {
                Some(producer) => producer,
                None => Sequence::new(&mut session).await,
            };
            for _ in 0..count {
                producer.send_one(&mut session, TOPIC).await;
            }
            let mut state = session.state();
            (state.producer, state.unsettled) = (Some(producer), None);
        })?;
        self.shared.lock().producer.ok_or_else(|| "the producer has not ended".to_owned())
    }

    fn await_conflict(&mut self) -> Result<(), String> {
        self.wait(|world, _| {
            let knows = |host: &Host| {
                let image = host.node()?.image().clone();
                Some(image.configs.has_tier_conflict(image.topics.id(TOPIC)?, 0))
            };
            let unaware = world.hosts[..BROKERS as usize].iter().find(|host| knows(host) != Some(true))?;
            Some(format!("host {} knows of no conflict", unaware.id))
        })
    }
}

/// Sends a batch until a leader rejects it for the conflict.
async fn expect_rejection(mut session: Session, producer: Sequence) {
    loop {
        match producer.try_one(&mut session, TOPIC).await {
            Ok(()) => session.fail(format!("{TOPIC} accepts a write although the store has another log")),
            Err(ErrorCode::KafkaStorageError) => break,
            Err(_) => {}
        }
    }
    session.state().unsettled = None;
}

/// Previews the conflict and ends it, until that has worked.
async fn decide(mut session: Session, step: i8) {
    loop {
        let outcome = match rebuild::request(&mut session, TOPIC, PREVIEW, None).await {
            Ok(plan) if plan.conflict.is_none() => break,
            Ok(plan) => rebuild::request(&mut session, TOPIC, step, plan.conflict).await.map(drop),
            Err(error) => Err(error),
        };
        if let Err(error) = outcome {
            session.state().unsettled = Some(format!("the decision fails with {}", error.name()));
            session.back_off(partition(TOPIC), error).await;
        }
    }
    session.state().unsettled = None;
}
