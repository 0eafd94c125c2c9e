//! Sends ISR changes to the controller. Changes that arrive while a request is in flight are batched into the next one.
//!
//! This module owns the queue; the partition interprets the response. A request is retried until it gets a response,
//! because a leader with a pending change cannot propose another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_model::{BrokerEpoch, ErrorCode, LeaderEpoch, NodeId, PartitionEpoch, Uuid};
use ottla_protocol::api::alter_partition::{
    AlterPartitionRequest, AlterPartitionRequestPartitionData, AlterPartitionRequestTopicData,
    AlterPartitionResponse, AlterPartitionResponsePartitionData, BrokerState,
};
use ottla_replication::{AlterIsr, AlterOutcome};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tracing::{debug, info, warn};

use crate::broker::context::BrokerContext;
use crate::broker::partition::{IsrChangeSink, PartitionHandle, id_list};
use crate::controller::ControllerError;
use ottla_runtime::clock;

/// The delay before a failed request is retried.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The only leader recovery state that is ever reported, because recovery completes before a replica becomes the
/// leader.
const RECOVERED: i8 = 0;

/// Keyed by topic id and partition. A newer change replaces the previous one, because a response has only one result
/// per partition.
type Changes = BTreeMap<(Uuid, i32), (Arc<PartitionHandle>, AlterIsr)>;

/// Sends the ISR changes of all partitions that this broker leads, one AlterPartition request at a time.
#[derive(Clone)]
pub struct IsrChanges {
    broker: Arc<BrokerContext>,
    runtime: Handle,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub struct State {
    pub waiting: Changes,
    /// Whether a task is sending the waiting changes.
    sending: bool,
}

impl State {
    pub fn queue(&mut self, partition: &Arc<PartitionHandle>, change: AlterIsr) {
        self.waiting.insert((partition.topic_id, partition.name.partition), (Arc::clone(partition), change));
    }
}

impl IsrChangeSink for IsrChanges {
    fn submit(&self, partition: &Arc<PartitionHandle>, change: AlterIsr) {
        let mut state = self.state.lock();
        state.queue(partition, change);
        if !std::mem::replace(&mut state.sending, true) {
            let changes = self.clone();
            self.runtime.spawn(async move { changes.send_all().await });
        }
    }
}

impl IsrChanges {
    /// Must be called inside a runtime.
    pub fn new(broker: Arc<BrokerContext>) -> Self {
        Self { broker, runtime: Handle::current(), state: Arc::default() }
    }

    async fn send_all(&self) {
        loop {
            let changes = {
                let mut state = self.state.lock();
                if state.waiting.is_empty() {
                    state.sending = false;
                    return;
                }
                std::mem::take(&mut state.waiting)
            };
            let result = self.broker.controller.alter_partition(request(&self.broker, &changes)).await;
            match result {
                Ok(response) if response.error_code == 0 => {
                    if report_results(changes, &response) == Outcome::SomeRejected {
                        // Some partitions resubmit a rejected change immediately.
                        tokio::time::sleep(RETRY_AFTER).await;
                    }
                }
                Ok(response) => {
                    let error = ErrorCode::from_wire(response.error_code);
                    warn!(%error, "the controller rejected an AlterPartition request");
                    self.requeue(changes).await;
                }
                Err(ControllerError::Stopping) => return self.state.lock().waiting.clear(),
                Err(error) => {
                    debug!(%error, "AlterPartition request failed: retrying");
                    self.requeue(changes).await;
                }
            }
        }
    }

    /// Requeues changes after a delay, except where a newer change is already queued.
    async fn requeue(&self, mut changes: Changes) {
        tokio::time::sleep(RETRY_AFTER).await;
        // A change that the metadata log has superseded either has another leader epoch or will be rejected as stale.
        changes.retain(|_, (partition, change)| partition.leader_epoch() == change.leader_epoch);
        let mut state = self.state.lock();
        changes.append(&mut state.waiting);
        state.waiting = changes;
    }
}

fn request(broker: &BrokerContext, changes: &Changes) -> AlterPartitionRequest {
    let (node_id, epoch) = (broker.node_id, broker.epoch());
    let mut topics: Vec<AlterPartitionRequestTopicData> = Vec::new();
    for (partition, change) in changes.values() {
        let state = |&(id, known): &(NodeId, BrokerEpoch)| BrokerState {
            broker_id: id.0,
            broker_epoch: if id == node_id { epoch.0 } else { known.0 },
        };
        let data = AlterPartitionRequestPartitionData {
            partition_index: partition.name.partition,
            leader_epoch: change.leader_epoch.0,
            new_isr: Vec::new(),
            new_isr_with_epochs: change.isr.iter().map(state).collect(),
            leader_recovery_state: RECOVERED,
            partition_epoch: change.partition_epoch.0,
        };
        match topics.last_mut() {
            Some(topic) if topic.topic_id == partition.topic_id => topic.partitions.push(data),
            _ => topics.push(AlterPartitionRequestTopicData {
                topic_id: partition.topic_id,
                partitions: vec![data],
            }),
        }
    }
    AlterPartitionRequest { broker_id: node_id.0, broker_epoch: epoch.0, topics }
}

#[derive(PartialEq, Eq)]
enum Outcome {
    AllAccepted,
    SomeRejected,
}

fn report_results(changes: Changes, response: &AlterPartitionResponse) -> Outcome {
    let mut outcome = Outcome::AllAccepted;
    let mut results = BTreeMap::new();
    for topic in &response.topics {
        results.extend(topic.partitions.iter().map(|data| ((topic.topic_id, data.partition_index), data)));
    }
    for (key, (partition, change)) in changes {
        let result = match results.get(&key) {
            Some(data) => result_of(data),
            None => AlterOutcome::Rejected(ErrorCode::UnknownServerError),
        };
        match &result {
            AlterOutcome::Accepted { isr, .. } => {
                info!(partition = %partition.name, isr = %id_list(isr), "ISR changed");
            }
            AlterOutcome::Rejected(error) => {
                outcome = Outcome::SomeRejected;
                info!(partition = %partition.name, %error, "the controller rejected the ISR change");
            }
        }
        partition.submit(move |partition| {
            partition.isr_change_completed(&change, result, clock::steady());
        });
    }
    outcome
}

fn result_of(data: &AlterPartitionResponsePartitionData) -> AlterOutcome {
    match ErrorCode::from_wire(data.error_code) {
        ErrorCode::None => AlterOutcome::Accepted {
            leader_epoch: LeaderEpoch(data.leader_epoch),
            partition_epoch: PartitionEpoch(data.partition_epoch),
            isr: data.isr.iter().map(|id| NodeId(*id)).collect(),
        },
        code => AlterOutcome::Rejected(code),
    }
}
