//! The replica fetchers of this broker, with one connection for each leader and fetcher number.
//!
//! Owns the assignment of partitions to fetchers, which follows their leadership. The fetch loop is in `fetcher`.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use ottla_model::{LeaderEpoch, NodeId};
use ottla_rpc::RpcNetwork;
use parking_lot::Mutex;

use super::fetcher::Fetcher;
use super::fetcher_inbox::{Command, Inbox, PartitionKey};
use super::quota::ReplicationQuotas;
use super::tiered_topics::TieredTopics;
use crate::broker::context::BrokerContext;
use crate::broker::leadership::{LeadershipListener, ReplicaRole};
use crate::broker::partition::PartitionHandle;

type FetcherKey = (NodeId, u32);

/// All fetchers of a broker.
pub struct ReplicaFetchers {
    broker: Arc<BrokerContext>,
    quotas: Arc<ReplicationQuotas>,
    network: Arc<RpcNetwork>,
    pub tiered_topics: Arc<TieredTopics>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Ordered, so that the fetchers are stopped in a deterministic order.
    fetchers: BTreeMap<FetcherKey, Arc<Inbox>>,
    assigned: HashMap<PartitionKey, (FetcherKey, LeaderEpoch)>,
}

impl ReplicaFetchers {
    pub fn new(
        broker: Arc<BrokerContext>,
        quotas: Arc<ReplicationQuotas>,
        network: Arc<RpcNetwork>,
    ) -> Arc<Self> {
        Arc::new(Self { broker, quotas, network, tiered_topics: Arc::default(), state: Mutex::default() })
    }

    /// Starts to replicate a partition from `leader` in `epoch`. The partition must already be a follower. Must also be
    /// called when `num.replica.fetchers` may have changed.
    fn follow(self: &Arc<Self>, partition: &Arc<PartitionHandle>, leader: NodeId, epoch: LeaderEpoch) {
        let key = (partition.topic_id, partition.name.partition);
        let fetcher = (leader, fetcher_number(&self.broker, partition));
        let mut state = self.state.lock();
        match state.assigned.insert(key, (fetcher, epoch)) {
            Some(known) if known == (fetcher, epoch) => return,
            Some((former, known)) if known == epoch => {
                let (fetchers, partition) = (Arc::downgrade(self), Arc::clone(partition));
                let resume = Box::new(move || {
                    if let Some(fetchers) = fetchers.upgrade() {
                        fetchers.handed_over(&partition, epoch);
                    }
                });
                return state.send(former, Command::HandOver(key, resume));
            }
            Some((former, _)) if former != fetcher => state.send(former, Command::Forget(key)),
            _ => {}
        }
        self.begin(&mut state, fetcher, partition, epoch);
    }

    /// Starts the new fetcher after the previous fetcher has released the partition in `epoch`.
    fn handed_over(&self, partition: &Arc<PartitionHandle>, epoch: LeaderEpoch) {
        let mut state = self.state.lock();
        // If the epoch has changed, the new fetcher has started without waiting. A removed partition has no fetcher.
        if let Some(&(fetcher, wanted)) = state.assigned.get(&(partition.topic_id, partition.name.partition))
            && wanted == epoch
            // Another log may have replaced this one. The fetcher then receives the new log's handle instead.
            && partition.leadership().epoch == epoch
        {
            self.begin(&mut state, fetcher, partition, epoch);
        }
    }

    fn begin(
        &self,
        state: &mut State,
        fetcher: FetcherKey,
        partition: &Arc<PartitionHandle>,
        epoch: LeaderEpoch,
    ) {
        let inbox = state.fetchers.entry(fetcher).or_insert_with(|| {
            let inbox = Arc::<Inbox>::default();
            let (broker, quotas) = (Arc::clone(&self.broker), Arc::clone(&self.quotas));
            let task =
                Fetcher::new(fetcher.0, broker, quotas, Arc::clone(&self.tiered_topics), Arc::clone(&inbox));
            let task = Box::pin(task.run(fetcher.1, Arc::clone(&self.network)));
            self.broker.network_threads.threads.spawn(inbox.seat.clone(), task);
            inbox
        });
        inbox.send(Command::Follow(Arc::clone(partition), epoch));
    }

    /// Stops replicating a partition.
    fn forget(&self, partition: &PartitionHandle) {
        let key = (partition.topic_id, partition.name.partition);
        let mut state = self.state.lock();
        if let Some((fetcher, _)) = state.assigned.remove(&key) {
            state.send(fetcher, Command::Forget(key));
        }
    }

    /// Stops all fetchers when the broker shuts down.
    pub fn stop(&self) {
        let mut state = self.state.lock();
        state.assigned.clear();
        for inbox in std::mem::take(&mut state.fetchers).into_values() {
            inbox.stop();
        }
    }
}

impl LeadershipListener for ReplicaFetchers {
    fn on_role(self: Arc<Self>, partition: &Arc<PartitionHandle>, role: ReplicaRole) {
        match role {
            ReplicaRole::Follower(leader, epoch) => self.follow(partition, leader, epoch),
            ReplicaRole::Leader(_) | ReplicaRole::Lost | ReplicaRole::Unavailable => self.forget(partition),
        }
    }
}

impl State {
    fn send(&self, fetcher: FetcherKey, command: Command) {
        if let Some(inbox) = self.fetchers.get(&fetcher) {
            inbox.send(command);
        }
    }
}

/// Returns which of the leader's `num.replica.fetchers` fetchers handles a partition.
fn fetcher_number(broker: &BrokerContext, partition: &PartitionHandle) -> u32 {
    let count = broker.layers().broker("num.replica.fetchers").and_then(|value| value.as_i64());
    let count = count.unwrap_or(1).max(1) as u32;
    if count == 1 {
        return 0;
    }
    let name = &partition.name;
    let hash = name.topic.bytes().fold(0u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
    hash.wrapping_mul(31).wrapping_add(name.partition as u32) % count
}
