//! The replica fetchers of this broker, with one connection for each leader and fetcher number.
//!
//! Owns the assignment of partitions to fetchers, which follows their leadership. The fetch loop is in `fetcher`.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::broker_key;
use ottla_model::{LeaderEpoch, NodeId};
use ottla_rpc::RpcNetwork;
use ottla_runtime::threads::Placement;
use parking_lot::Mutex;
use tracing::debug;

use super::fetcher::{Downloads, Fetcher};
use super::fetcher_count::FetcherCount;
use super::fetcher_inbox::{Command, Inbox, PartitionKey};
use super::quota::ReplicationQuotas;
use super::tiered_topics::TieredTopics;
use crate::broker::context::BrokerContext;
use crate::broker::leadership::{LeadershipListener, ReplicaRole};
use crate::broker::partition::PartitionHandle;
use crate::broker::remote_replication::RemoteReplication;
use crate::broker::tiering::Tiering;

type FetcherKey = (NodeId, u32);

/// The number of the fetcher for the partitions with remote replication, whose downloads must not delay other topics.
const REMOTE_FETCHER: u32 = u32::MAX;

/// All fetchers of a broker.
pub struct ReplicaFetchers {
    broker: Arc<BrokerContext>,
    quotas: Arc<ReplicationQuotas>,
    network: Arc<RpcNetwork>,
    pub tiered_topics: Arc<TieredTopics>,
    tiering: Option<Arc<Tiering>>,
    remote: Option<Arc<RemoteReplication>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Ordered, so that the fetchers are stopped in a deterministic order.
    fetchers: BTreeMap<FetcherKey, Arc<Inbox>>,
    assigned: HashMap<PartitionKey, (FetcherKey, LeaderEpoch, Arc<PartitionHandle>)>,
    /// For each leader, unless `num.replica.fetchers` is set.
    counts: BTreeMap<NodeId, FetcherCount>,
}

impl ReplicaFetchers {
    pub fn new(
        broker: Arc<BrokerContext>,
        quotas: Arc<ReplicationQuotas>,
        network: Arc<RpcNetwork>,
        tiering: Option<Arc<Tiering>>,
        remote: Option<Arc<RemoteReplication>>,
    ) -> Arc<Self> {
        let tiered_topics = Arc::new(TieredTopics::new(tiering.is_some()));
        Arc::new(Self { broker, quotas, network, tiered_topics, tiering, remote, state: Mutex::default() })
    }

    /// Starts to replicate a partition from `leader` in `epoch`. The partition must already be a follower. Must also be
    /// called when `num.replica.fetchers` or `remote.replication.enable` may have changed.
    fn follow(self: &Arc<Self>, partition: &Arc<PartitionHandle>, leader: NodeId, epoch: LeaderEpoch) {
        let (configured, mut state) = (self.configured_count(), self.state.lock());
        let count = configured.unwrap_or_else(|| state.counts.entry(leader).or_default().count);
        self.assign(&mut state, partition, (leader, self.number(partition, count)), epoch);
    }

    /// Adapts the number of fetchers to their load in the time `elapsed` since the previous call.
    pub fn adapt(self: &Arc<Self>, elapsed: Duration) {
        let (threads, state) = (&self.broker.network_threads.threads, &mut *self.state.lock());
        if state.counts.is_empty() || self.configured_count().is_some() {
            return;
        }
        let mut moved = Vec::new();
        for (&leader, fetchers) in &mut state.counts {
            let busy = state
                .fetchers
                .range((leader, 0)..(leader, REMOTE_FETCHER))
                .map(|(_, it)| it.seat.busy())
                .sum();
            let (before, count_max) = (fetchers.count, threads.count() as u32);
            match threads.placement() {
                Placement::Moving => fetchers.count = before % count_max + 1,
                Placement::ByLoad | Placement::InTurn => fetchers.sample(busy, elapsed, count_max),
            }
            if fetchers.count != before {
                debug!(leader = leader.0, "changing the number of replica fetchers to {}", fetchers.count);
                let led = state.assigned.values().filter(|(fetcher, ..)| fetcher.0 == leader);
                moved.extend(
                    led.map(|(_, epoch, it)| (it.clone(), (leader, self.number(it, fetchers.count)), *epoch)),
                );
            }
        }
        moved
            .into_iter()
            .for_each(|(partition, fetcher, epoch)| self.assign(state, &partition, fetcher, epoch));
    }

    fn number(&self, partition: &PartitionHandle, count: u32) -> u32 {
        match self.remote.is_some() && partition.is_replicated_remotely() {
            true => REMOTE_FETCHER,
            false => fetcher_number(partition, count),
        }
    }

    fn configured_count(&self) -> Option<u32> {
        let count = self.broker.layers().get_if_set(broker_key!("num.replica.fetchers"))?;
        Some(count.max(1) as u32)
    }

    fn assign(
        self: &Arc<Self>,
        state: &mut State,
        partition: &Arc<PartitionHandle>,
        fetcher: FetcherKey,
        epoch: LeaderEpoch,
    ) {
        let key = (partition.topic_id, partition.name.partition);
        let before = state.assigned.insert(key, (fetcher, epoch, partition.clone()));
        match before.map(|(fetcher, epoch, _)| (fetcher, epoch)) {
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
        self.begin(state, fetcher, partition, epoch);
    }

    /// Starts the new fetcher after the previous fetcher has released the partition in `epoch`.
    fn handed_over(&self, partition: &Arc<PartitionHandle>, epoch: LeaderEpoch) {
        let mut state = self.state.lock();
        // If the epoch has changed, the new fetcher has started without waiting. A removed partition has no fetcher.
        if let Some(&(fetcher, wanted, _)) = state.assigned.get(&(partition.topic_id, partition.name.partition))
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
            let tiering = self.tiering.clone().ok_or_else(|| Arc::clone(&self.tiered_topics));
            let task = Fetcher::new(fetcher.0, broker, quotas, tiering, Arc::clone(&inbox));
            let remote = self.remote.as_ref().filter(|_| fetcher.1 == REMOTE_FETCHER);
            let downloads = remote.map(|remote| Box::new(Downloads::new(remote.shared.clone())));
            let task = Box::pin(task.run(fetcher.1, Arc::clone(&self.network), downloads));
            self.broker.network_threads.threads.spawn(inbox.seat.clone(), task);
            inbox
        });
        inbox.send(Command::Follow(Arc::clone(partition), epoch));
    }

    /// Stops replicating a partition.
    fn forget(&self, partition: &PartitionHandle) {
        let key = (partition.topic_id, partition.name.partition);
        let mut state = self.state.lock();
        if let Some((fetcher, ..)) = state.assigned.remove(&key) {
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

/// Returns which of the leader's `count` fetchers handles a partition.
fn fetcher_number(partition: &PartitionHandle, count: u32) -> u32 {
    let name = &partition.name;
    let hash = name.topic.bytes().fold(0u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
    hash.wrapping_mul(31).wrapping_add(name.partition as u32) % count
}
