//! Destroys every copy of some batches. The brokers must report and give up exactly their offsets, and all other
//! records must keep their outcomes, even if their markers are among the lost batches.

use std::collections::BTreeSet;
use std::ops::Range;

use ottla_model::ErrorCode;
use ottla_protocol::api::scrub::{ACTION_ACCEPT_LOSS, STATE_LOST, ScrubOffsets, ScrubRequest, ScrubTopic};

use super::counts::Event;
use super::history::History;
use super::{PLAIN, SYNCED, any_broker, clients, damage, files};
use crate::cluster::layout::BROKERS;
use crate::cluster::run::Run;
use crate::cluster::session::Partition;

const LOST_BATCHES_MAX: i64 = 4;

impl Run<'_, History> {
    pub(super) fn lose_batches(&mut self) -> Result<(), String> {
        let partition = self.session.pick(&[PLAIN, SYNCED]);
        let lost = self.destroy(partition)?;
        let statuses = self
            .scrub((1..=BROKERS).collect(), |status| status.damage.iter().all(|it| it.state == STATE_LOST))?;
        for (id, status) in (1..).zip(statuses) {
            if !status.damage.iter().flat_map(|it| it.first_offset..=it.last_offset).eq(lost.clone()) {
                return Err(format!("host {id} reports {:?} for the loss of {lost:?}", status.damage));
            }
        }
        let first = lost.start;
        self.perform("the wait for CORRUPT_MESSAGE", |mut session| async move {
            loop {
                match clients::fetch(&mut session, partition, first).await {
                    Err(ErrorCode::CorruptMessage) => return Ok(()),
                    Err(error) => session.back_off(partition, error).await,
                    Ok(data) => return Err(format!("a fetch of the lost offset {first} returns {data:?}")),
                }
            }
        })?;
        self.give_up(partition, lost)?;
        self.audit_all_records()?;
        (1..=BROKERS).for_each(|id| self.world.kill(id));
        (1..=BROKERS).for_each(|id| self.world.start(id));
        self.audit_repairs(&[])?;
        self.audit_all_records()
    }

    /// Damages some batches on all replicas, and their neighbours on all but one. Returns the lost offsets.
    fn destroy(&mut self, partition: Partition) -> Result<Range<i64>, String> {
        let batches = files::batches(&self.world.hosts[0], partition)?;
        let end = batches.last().ok_or("the log is empty")?.1.offsets.end;
        self.wait(|world, _| {
            (files::stored_end(world, partition) < end).then(|| format!("{partition} is not checkpointed"))
        })?;
        let first = self.world.random.below(batches.len() as i64) as usize;
        let last = (first + self.world.random.below(LOST_BATCHES_MAX) as usize).min(batches.len() - 1);
        let (has_previous, has_next) = (any_broker(self.world), any_broker(self.world));
        for id in 1..=BROKERS {
            let own = files::batches(&self.world.hosts[id as usize - 1], partition)?;
            let damaged = own.iter().take(last + 1 + usize::from(id != has_next));
            for batch in damaged.skip(first.saturating_sub(usize::from(id != has_previous))) {
                damage::invert(self.world, id, batch)?;
            }
        }
        let lost = batches[first].1.offsets.start.0..batches[last].1.offsets.end.0;
        self.shared.lock().lost.extend(lost.clone().map(|offset| (partition, offset)));
        self.world.note(format!("the offsets {lost:?} of {partition} are lost"));
        Ok(lost)
    }

    fn give_up(&mut self, partition: Partition, lost: Range<i64>) -> Result<(), String> {
        let first = any_broker(self.world);
        if !self.accept_loss(first, partition, lost.end..lost.end + 100)?.is_empty() {
            return Err(format!("host {first} gives up offsets that the operator has not confirmed"));
        }
        // A replica copies the markers that the earlier ones have written in place of lost offsets.
        let mut markers = BTreeSet::new();
        for id in (first..=BROKERS).chain(1..first) {
            let given_up = self.accept_loss(id, partition, lost.clone())?;

            if !lost.clone().filter(|it| !markers.contains(it)).eq(given_up.iter().copied()) {
                return Err(format!("host {id} gives up {given_up:?} instead of {lost:?}"));
            }
            markers.extend(self.markers(id, partition)?);
            self.shared.lock().counts.count(Event::OffsetGivenUp, given_up.len());
        }
        Ok(())
    }

    fn markers(&self, id: i32, partition: Partition) -> Result<BTreeSet<i64>, String> {
        let batches = files::batches(&self.world.hosts[id as usize - 1], partition)?;
        Ok(batches.iter().filter(|(_, it)| it.is_control).map(|(_, it)| it.offsets.start.0).collect())
    }

    /// Returns the offsets that the broker has given up. Fails unless it has kept their bytes in a file.
    fn accept_loss(
        &mut self,
        id: i32,
        partition: Partition,
        confirmed: Range<i64>,
    ) -> Result<BTreeSet<i64>, String> {
        let request = ScrubRequest {
            action: ACTION_ACCEPT_LOSS,
            topics: Some(vec![ScrubTopic {
                name: partition.topic.into(),
                partitions: Some(vec![partition.index]),
            }]),
            force: false,
            confirmed: vec![ScrubOffsets { first_offset: confirmed.start, last_offset: confirmed.end - 1 }],
        };
        let losses = self.perform("the acceptance of a loss", |mut session| async move {
            match session.client.ask_private(id, &request).await {
                Some(response) if response.error_code == 0 => Ok(response.losses),
                response => Err(format!("host {id} responds to the acceptance of a loss with {response:?}")),
            }
        })?;
        let is_kept = |path: &str| {
            files::read(&self.world.hosts[id as usize - 1], path.as_ref()).is_ok_and(|it| !it.is_empty())
        };
        match losses.iter().find(|loss| !is_kept(&loss.kept_file)) {
            Some(loss) => Err(format!("host {id} has not kept the bytes of {loss:?}")),
            None => Ok(losses.iter().flat_map(|it| it.first_offset..=it.last_offset).collect()),
        }
    }
}
