//! Changes of in-sync sets on their way to the controller: gathered while one request is under way, then sent together.
//!
//! Owns what waits to be sent. What an answer means is the partition's to know. A request that is not answered is
//! made again until it is: a leader whose change is undecided makes no other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_model::{BrokerEpoch, ErrorCode, LeaderEpoch, NodeId, PartitionEpoch, Uuid};
use ottla_protocol::api::alter_partition::{
    AlterPartitionRequest, AlterPartitionRequestPartitionData, AlterPartitionRequestTopicData,
    AlterPartitionResponse, AlterPartitionResponsePartitionData, BrokerState,
};
use ottla_replication::{AlterAnswer, AlterIsr};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tracing::{debug, info, warn};

use crate::broker::context::BrokerContext;
use crate::broker::partition::{IsrChangeSink, PartitionHandle};
use crate::controller::ControllerError;
use ottla_runtime::clock;

/// How long to wait before a request that failed is made again.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// A clean recovery is all that a leader ever reports: it has finished before it leads.
const RECOVERED: i8 = 0;

/// By topic and partition: a newer change replaces the one before, and a response has one answer for each.
type Changes = BTreeMap<(Uuid, i32), (Arc<PartitionHandle>, AlterIsr)>;

/// Sends the ISR changes of all partitions that this broker leads, one AlterPartition request at a time.
#[derive(Clone)]
pub struct IsrChanges {
    broker: Arc<BrokerContext>,
    runtime: Handle,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    waiting: Changes,
    /// Whether a task is sending the waiting changes.
    sending: bool,
}

impl State {
    fn queue(&mut self, partition: &Arc<PartitionHandle>, change: AlterIsr) {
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
            let answer = self.broker.controller.alter_partition(request(&self.broker, &changes)).await;
            match answer {
                Ok(response) if response.error_code == 0 => {
                    if tell(changes, &response) == Outcome::SomeRefused {
                        // Some of them ask again at once.
                        tokio::time::sleep(RETRY_AFTER).await;
                    }
                }
                Ok(response) => {
                    let code = ErrorCode::from_code(response.error_code);
                    warn!(?code, "the controller refused to change in-sync sets");
                    self.again(changes).await;
                }
                Err(ControllerError::Stopping) => return self.state.lock().waiting.clear(),
                Err(error) => {
                    debug!(%error, "no answer to a change of in-sync sets");
                    self.again(changes).await;
                }
            }
        }
    }

    /// Puts changes back, unless there are newer ones.
    async fn again(&self, mut changes: Changes) {
        tokio::time::sleep(RETRY_AFTER).await;
        // What is settled by the metadata log meanwhile has another leader epoch, or is refused as outdated.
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
    SomeRefused,
}

fn tell(changes: Changes, response: &AlterPartitionResponse) -> Outcome {
    let mut outcome = Outcome::AllAccepted;
    for (partition, change) in changes.into_values() {
        let answer = match find(response, partition.topic_id, partition.name.partition) {
            Some(data) => answer_of(data),
            None => AlterAnswer::Refused(ErrorCode::UnknownServerError),
        };
        match &answer {
            AlterAnswer::Accepted { isr, .. } => {
                let isr: Vec<i32> = isr.iter().map(|id| id.0).collect();
                info!(partition = %partition.name, ?isr, "in-sync set changed");
            }
            AlterAnswer::Refused(error) => {
                outcome = Outcome::SomeRefused;
                info!(partition = %partition.name, %error, "the controller refused to change the in-sync set");
            }
        }
        partition.submit(move |partition| {
            partition.isr_change_completed(&change, answer, clock::steady());
        });
    }
    outcome
}

fn find(
    response: &AlterPartitionResponse,
    topic_id: Uuid,
    index: i32,
) -> Option<&AlterPartitionResponsePartitionData> {
    let topic = response.topics.iter().find(|topic| topic.topic_id == topic_id)?;
    topic.partitions.iter().find(|partition| partition.partition_index == index)
}

fn answer_of(data: &AlterPartitionResponsePartitionData) -> AlterAnswer {
    match ErrorCode::from_code(data.error_code) {
        Some(ErrorCode::None) => AlterAnswer::Accepted {
            leader_epoch: LeaderEpoch(data.leader_epoch),
            partition_epoch: PartitionEpoch(data.partition_epoch),
            isr: data.isr.iter().map(|id| NodeId(*id)).collect(),
        },
        code => AlterAnswer::Refused(code.unwrap_or(ErrorCode::UnknownServerError)),
    }
}

#[cfg(test)]
mod tests {
    use ottla_commit_log::SimDisk;

    use super::*;
    use crate::broker::partition::tests::durable_partition;

    /// Both in one request, the second would be given the first one's answer.
    #[tokio::test]
    async fn a_change_takes_the_place_of_the_one_before() {
        let (shard, slot) = durable_partition(&SimDisk::new()).await;
        let partition = shard.run(move |state| Arc::clone(&state.partition(slot).unwrap().handle)).await;
        let mut state = State::default();
        for epoch in [0, 1] {
            let (leader_epoch, partition_epoch) = (LeaderEpoch(0), PartitionEpoch(epoch));
            state.queue(&partition, AlterIsr { leader_epoch, partition_epoch, isr: Vec::new() });
        }
        let epochs: Vec<i32> = state.waiting.values().map(|(_, change)| change.partition_epoch.0).collect();
        assert_eq!(epochs, [1]);
    }
}
