//! The return of all nodes from a copy that lacks tiered records. Leader epochs and producer ids then repeat.
//!
//! The partition must reject writes until the operator keeps one log, and must then serve that log.

use std::collections::VecDeque;

use ottla_commit_log::disk::CrashImage;
use ottla_model::ErrorCode;
use ottla_protocol::api::rebuild_tier::{KEEP_LOG, KEEP_TIER, PREVIEW, REGISTER};

use super::audit;
use super::plan::Part;
use super::producer::{Sender, deliver};
use super::remedies::rebuild_step;
use super::state::{Combined, Session};
use crate::cluster::findings::Event;
use crate::cluster::history::Cause;
use crate::cluster::run::Run;
use crate::cluster::session::Partition;

impl Run<'_, Combined> {
    /// Runs in a settled cluster without clients.
    pub(super) fn return_to_older_copy(&mut self, partition: Partition) -> Result<(), String> {
        let mut random = self.shared.lock().plan.stream(Part::OlderCopy);
        let (count, step) = (1 + random.number() % 20, random.pick(&[KEEP_LOG, KEEP_TIER]));
        let losses = self.shared.lock().history.causes.losses.len();
        self.shut_down_all()?;
        let disks =
            Vec::from_iter(self.world.hosts.iter().map(|host| host.disk.crash(CrashImage::ProcessKilled)));
        let end = self.shared.lock().history.causes.log_end(partition);
        self.world.held_down.clear();
        self.complete(|session| produce(session, partition, count))?;
        self.await_sync()?;
        self.wait(|world, state| audit::garbage(world, state))?;
        // After a loss, such as an unclean election in this restart, nothing shows that the new records are tiered.
        if self.shared.lock().history.causes.losses.len() > losses {
            return Ok(());
        }

        self.shut_down_all()?;
        self.world.note(format!("all nodes return to the copy, in which {partition} ends at offset {end}"));
        self.world.hosts.iter_mut().zip(disks).for_each(|(host, disk)| host.disk = disk);
        self.world.invariants = Default::default();
        self.world.invariants.allow_shorter(partition.topic, partition.index);
        self.shared.lock().image = None;
        self.session.forget_leaders();
        self.world.held_down.clear();
        self.complete(|session| expect_rejection(session, partition))?;

        // The backup is of the later state too, and its message says to move it away.
        let store = &self.world.store;
        store.keys().iter().filter(|key| key.starts_with("_backup/")).for_each(|key| _ = store.remove(key));
        if step == KEEP_LOG {
            self.shared.lock().history.add_loss(partition, end..i64::MAX, Cause::AcceptedLoss);
        }
        self.complete(|session| decide(session, partition, step))?;
        self.shared.lock().history.count(Event::DecidedConflict);
        self.complete(|session| produce(session, partition, count))?;
        self.await_sync()?;
        self.complete(audit::read_leaders)
    }
}

async fn produce(mut session: Session, partition: Partition, count: u64) {
    let mut sender = Sender { id: session.client.producer_id().await, sequence: 0, transaction: None };
    for _ in 0..count {
        let batch = session.batch(partition, Some(sender));
        sender.sequence += batch.records.len() as i32;
        deliver(&mut session, &mut VecDeque::from([batch])).await;
    }
}

/// Sends a batch until a leader rejects it for the conflict.
async fn expect_rejection(mut session: Session, partition: Partition) {
    let mut queue = VecDeque::from([session.batch(partition, None)]);
    loop {
        match session.send_batches(&mut queue).await {
            Ok(_) => {
                return session
                    .fail(format!("{partition} accepts a write although the store has another log"));
            }
            Err(ErrorCode::KafkaStorageError) => return,
            Err(error) => session.back_off(partition, error).await,
        }
    }
}

/// Waits for the conflict, ends it, and lists the segments that only the store knows.
async fn decide(mut session: Session, partition: Partition, step: i8) {
    let mut has_seen = false;
    loop {
        match rebuild_step(&mut session, partition, PREVIEW, None).await.map(|plan| plan.conflict) {
            Some(None)
                if has_seen && rebuild_step(&mut session, partition, REGISTER, None).await.is_some() =>
            {
                return;
            }
            Some(conflict @ Some(_)) => {
                has_seen = true;
                rebuild_step(&mut session, partition, step, conflict).await;
            }
            _ => {}
        }
        session.wait_while(format!("the conflict of {partition} is not decided")).await;
    }
}
