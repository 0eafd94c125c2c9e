//! The sender's handling of produce responses: it completes, retries or splits each batch.

use std::sync::Arc;

use ottla_model::{ErrorCode, LeaderEpoch, Millis, NodeId, Offset};
use ottla_protocol::api::produce::{PartitionProduceResponse, ProduceResponse};

use super::{Active, ProducerIdState, Sender};
use crate::client::random;
use crate::error::{Error, Result};
use crate::producer::batch::Batch;
use crate::producer::request::{Completed, Sent};
use crate::producer::topics::Partition;
use crate::state::delivery::Appended;
use crate::state::metadata::{Broker, LeaderHint};
use crate::state::window::Verdict;

impl Sender {
    /// Handles the result of a request for each of its batches.
    pub(super) fn settle(&mut self, completed: Completed) {
        let count = self.in_flight.entry(completed.node).or_default();
        *count = count.saturating_sub(1);
        if completed.response.is_ok() {
            self.shared.availability.lock().on_response(completed.node, self.shared.now_ms(), *count > 0);
        }
        match completed.response {
            Ok(Some(response)) => self.settle_response(completed.node, completed.sent, response),
            Ok(None) => {
                let appended = Appended { base_offset: Offset::NONE, log_append_time: Millis::NONE };
                for sent in completed.sent {
                    self.acknowledge(sent, appended);
                }
            }
            Err(error) => {
                self.client.refresh_metadata();
                // Map non-retriable failures to a code that the window does not retry.
                let code = (!error.is_retriable()).then_some(ErrorCode::UnsupportedVersion);
                for sent in completed.sent {
                    if let Some(active) = self.partitions.get_mut(&sent.partition)
                        && !completed.has_left
                    {
                        active.window.not_sent(sent.slot);
                    }
                    self.on_error(completed.node, sent, code, error.clone());
                }
            }
        }
    }

    fn settle_response(&mut self, node: NodeId, mut sent: Vec<Sent>, response: ProduceResponse) {
        let mut moved = false;
        for topic in &response.responses {
            for outcome in &topic.partition_responses {
                // Match the topic as it was identified in the request: by id, or by name in older versions.
                let is_its = |sent: &Sent, partition: &Partition| match topic.topic_id.is_zero() {
                    true => *partition.topic == *topic.name,
                    false => sent.topic_id == topic.topic_id,
                };
                let mine = |sent: &Sent| {
                    self.partitions.get(&sent.partition).is_some_and(|active| {
                        active.partition.index == outcome.index && is_its(sent, &active.partition)
                    })
                };
                let Some(at) = sent.iter().position(mine) else { continue };
                moved |= self.settle_partition(node, sent.remove(at), outcome, &response);
            }
        }
        // A batch that is missing from the response may or may not have been appended.
        for sent in sent {
            self.on_error(node, sent, None, Error::from(ErrorCode::UnknownServerError));
        }
        if moved {
            self.client.refresh_metadata();
        }
    }

    /// Handles one partition of a response. Returns whether the metadata is stale.
    fn settle_partition(
        &mut self,
        node: NodeId,
        sent: Sent,
        outcome: &PartitionProduceResponse,
        response: &ProduceResponse,
    ) -> bool {
        use ErrorCode::*;
        let code = ErrorCode::from_wire(outcome.error_code);
        if code == None {
            let base_offset = Offset(outcome.base_offset);
            self.acknowledge(
                sent,
                Appended { base_offset, log_append_time: Millis(outcome.log_append_time_ms) },
            );
            return false;
        }
        let leader = &outcome.current_leader;
        if let Some(active) = self.partitions.get(&sent.partition).filter(|_| leader.leader_id >= 0) {
            let endpoint = response.node_endpoints.iter().find(|node| node.node_id == leader.leader_id);
            let endpoint = endpoint.map(|node| Broker {
                id: NodeId(node.node_id),
                host: node.host.as_str().into(),
                port: node.port as u16,
                rack: node.rack.as_ref().map(|rack| rack.as_str().into()),
            });
            let (leader, epoch) = (NodeId(leader.leader_id), LeaderEpoch(leader.leader_epoch));
            self.client.leader_hint(&LeaderHint {
                topic: &active.partition.topic,
                partition: outcome.index,
                leader,
                epoch,
                endpoint,
            });
        }
        if code == InvalidRecord
            && let Some(slot) = self.partitions.get(&sent.partition).and_then(|it| it.window.slot(sent.slot))
        {
            let reasons = outcome.record_errors.iter().filter_map(|it| {
                Some((u32::try_from(it.batch_index).ok()?, it.batch_index_error_message.as_deref()?.into()))
            });
            slot.batch.decider.name_invalid(reasons.collect());
        }
        let error = Error::broker(code, outcome.error_message.as_deref());
        self.on_error(node, sent, Some(code), error);
        let outdated = [
            NotLeaderOrFollower,
            UnknownTopicOrPartition,
            UnknownTopicId,
            InconsistentTopicId,
            LeaderNotAvailable,
            KafkaStorageError,
            FencedLeaderEpoch,
        ];
        outdated.contains(&code)
    }

    fn acknowledge(&mut self, sent: Sent, appended: Appended) {
        let Some(active) = self.partitions.get_mut(&sent.partition) else { return };
        (active.failure, active.failed_at) = (None, None);
        if let Some(batch) = active.window.acknowledged(sent.slot) {
            self.finish(batch, Ok(appended));
        }
    }

    fn on_error(&mut self, node: NodeId, sent: Sent, code: Option<ErrorCode>, error: Error) {
        let now_ms = self.shared.now_ms();
        let settings = &self.shared.settings;
        self.is_blocked = true;
        let Some(active) = self.partitions.get_mut(&sent.partition) else { return };
        active.failed_at = Some(node);
        let Active { window, failure, .. } = active;
        // Without a response the backoff does not grow: the broker may recover or be replaced at any moment.
        let failures =
            code.and_then(|_| window.slot(sent.slot)).map_or(0, |slot| slot.attempts.saturating_sub(1));
        let backoff = self.client.retry_backoff().delay(failures, random());
        let retry_at = now_ms + backoff.as_millis() as u64;
        let verdict = window.on_error(sent.slot, code, retry_at, settings.retries);
        if settings.idempotence && window.producer().is_none() && self.shared.transactional.is_none() {
            self.producer = ProducerIdState::Unknown;
        }
        match verdict {
            Verdict::Retry => *failure = Some(Arc::new(error)),
            Verdict::Unknown => {}
            Verdict::Duplicate(batch) => {
                self.finish(batch, Ok(Appended { base_offset: Offset::NONE, log_append_time: Millis::NONE }));
            }
            Verdict::Failed(batch) => self.finish(batch, Err(error)),
            Verdict::Split => {
                let parts = window.slot(sent.slot).and_then(|whole| {
                    whole.batch.split(settings.batch_bytes, settings.compression, &self.shared.memory)
                });
                let Some(parts) = parts else { return };
                for _ in &parts {
                    self.shared.outstanding.lock().begin_part(parts[0].flush_epoch);
                }
                let parts = parts.into_iter().map(|part| (part.records(), part)).map(|(n, part)| (part, n));
                if let Some(whole) = window.replace(sent.slot, parts.collect(), now_ms) {
                    self.shared.outstanding.lock().end(whole.flush_epoch);
                }
            }
        }
    }

    /// Completes a batch. A failure also fails its transaction, before the commit can see that no batch is left.
    pub(super) fn finish(&self, batch: Batch, mut result: Result<Appended>) {
        if let (Err(error), Some(transactional)) = (&mut result, &self.shared.transactional) {
            *error = transactional.update(&self.shared, |state| state.batch_failed(error.clone()));
            // The next pass fails the unsent batches.
            self.shared.wake_now();
        }
        self.complete(batch, result);
    }

    /// Sets a batch's result and wakes its receipts and any flush.
    pub(super) fn complete(&self, batch: Batch, result: Result<Appended>) {
        if let Err(error) = &result {
            self.shared.failure.lock().get_or_insert_with(|| error.clone());
        }
        batch.decider.decide(result);
        let flushed = self.shared.outstanding.lock().end(batch.flush_epoch);
        // Release the memory first, so that it is free when a flush returns.
        drop(batch);
        if flushed {
            self.shared.drained.notify_waiters();
        }
    }
}
