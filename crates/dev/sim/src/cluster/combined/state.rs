//! The state that the clients, the faults and the observer of the combined world share.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::{MetadataImage, PartitionRegistration};
use ottla_model::{ConfigResourceType, ErrorCode, NodeId};
use ottla_protocol::{Request, Str};
use ottla_runtime::clock;
use tokio::time::{Instant, sleep_until};

use super::balancer::SharedLog;
use super::configs::OFFSET_EXPIRY_MS;
use super::deliveries::Deliveries;
use super::harms::{Harms, Replaced, Unnoticed};
use super::manifests::Manifests;
use super::ownership::{ConsumerStatus, Ownership};
use super::plan::{Part, Plan};
use crate::cluster::allowances::Allowance;
use crate::cluster::batches::Fetched;
use crate::cluster::client::Change;
use crate::cluster::findings::Event;
use crate::cluster::history::{Cause, History};
use crate::cluster::host::{BEGIN_MS, Host};
use crate::cluster::journal::Journal;
use crate::cluster::run::Run;
use crate::cluster::session::{self, Checker, Partition, Phase};
use crate::cluster::topics::{PASSING_TOPIC, STATE_TOPIC, TOPIC};
use crate::cluster::world::World;

const LATE_MS_MAX: i64 = 300;
const PHASE_POLL: Duration = Duration::from_millis(100);

pub type Session = session::Session<Combined>;

#[derive(Debug, Default)]
pub struct Combined {
    pub plan: Plan,
    pub history: History,
    pub harms: Harms,

    /// The newest metadata that any node has had.
    pub image: Option<Arc<MetadataImage>>,
    /// The highest log start offset that each partition has shown.
    pub log_starts: BTreeMap<Partition, i64>,
    /// The partitions of which a running replica has a damaged range.
    pub damaged: BTreeSet<Partition>,
    /// The end of the last range that a replica has reported as lost.
    pub lost_ends: BTreeMap<Partition, i64>,
    /// The partitions that the cluster's health has named.
    pub named: BTreeSet<Partition>,
    /// The time until which an operator's request can cause an unclean election.
    pub unclean_until: BTreeMap<Partition, i64>,
    /// The elections whose deposed leaders may still acknowledge records: the index of each loss, and the new epoch.
    pub open_elections: Vec<(usize, i32)>,
    /// The hosts that may have lost the claim to have all their records.
    pub doubtful: BTreeSet<i32>,
    /// Whether a log directory has been replaced or given up.
    pub has_lost_disk: bool,
    /// The hosts whose nodes have not completed their start.
    pub starting: BTreeSet<i32>,
    /// The files that are kept aside, by host and inode, each with its partition and its last offset.
    pub kept_files: BTreeMap<(i32, u64), (Partition, i64)>,
    /// The segments that have been replaced under a running broker and not synced since, by host and path.
    pub replaced: BTreeMap<(i32, PathBuf), Replaced>,
    /// What kills have taken from such segments, until their replicas are in sync again.
    pub unnoticed: Vec<Unnoticed>,
    /// How far the clients' wall clock is ahead.
    pub clock_shift_ms: i64,
    /// The most that any host's wall clock has been ahead.
    pub skew_ms_max: i64,

    /// The partitions that producers write and consumers read.
    pub data: Vec<Partition>,
    /// The keys of each compacted partition that have no tombstone. Using the others again would hide their return.
    pub live_keys: BTreeMap<Partition, Vec<u32>>,
    /// The number of acknowledged batches.
    pub acknowledged: BTreeMap<Partition, usize>,
    /// The positions of the consumer that follows the ends.
    pub positions: BTreeMap<Partition, i64>,
    /// What the audit has read from each leader.
    pub final_logs: BTreeMap<Partition, Vec<Fetched>>,
    /// A counter of the requests after which a fault does the most harm.
    pub triggers: usize,
    /// Whether the producers must exit.
    pub is_draining: bool,
    /// Whether the audit has ended, so that the operator must apply no more remedies.
    pub is_audited: bool,
    /// The number of tasks that may still add records or change the topics.
    pub changing: usize,

    /// The highest `transaction.version` that is known to be finalized.
    pub version: i16,
    /// The transactional ids that have been initialized.
    pub transactional_ids: Vec<Str>,
    /// The number of acknowledged commits of each slot.
    pub commits: BTreeMap<usize, usize>,

    pub ownership: Ownership,
    /// The last leader epoch in which each group's coordinator has shown that it has loaded its partition.
    pub loaded_epochs: BTreeMap<String, i32>,
    pub deliveries: Deliveries,
    /// The running members of consumer groups, by group and slot.
    pub consumers: BTreeMap<(&'static str, usize), ConsumerStatus>,
    /// The number of members of the migrating group that should use the classic protocol.
    pub classic_slots: usize,
    /// `None` if no group has a dead-letter topic.
    pub dead_letter_min_isr: Option<usize>,
    /// The number of members that have started.
    pub members: usize,

    pub manifests: Manifests,
    pub store: StoreState,
    pub host_with_other_store: Option<i32>,
    /// Whether the tier or the remote replication of a topic may be switched off.
    pub is_switching: bool,
    /// The number of topics without clients whose creation has been requested.
    pub idle_topics: usize,

    pub balancer: SharedLog,
    /// The hosts whose present node has the balancer's loop.
    pub hosting: BTreeSet<i32>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StoreState {
    #[default]
    Fast,
    /// A call takes several intervals of remote replication, but less than its timeout.
    Slow,
    Faulty,
    Down,
}

impl Checker for Combined {
    fn journal(&mut self) -> &mut Journal {
        &mut self.history.findings.journal
    }
}

impl Combined {
    /// Returns whether a partition's topic has a feature.
    pub fn has_feature(&self, partition: Partition, feature: Part) -> bool {
        let like = if partition.topic == PASSING_TOPIC { TOPIC } else { partition.topic };
        self.plan.topics.get(like).is_some_and(|features| features.contains(&feature))
    }

    pub fn registration(&self, partition: Partition) -> Option<&PartitionRegistration> {
        self.image.as_ref()?.topics.by_name(partition.topic)?.partitions.get(&partition.index).map(|it| &**it)
    }

    /// Returns all partitions in the newest metadata.
    pub fn all_partitions(&self) -> Vec<Partition> {
        let topics = self.image.iter().flat_map(|image| image.topics.iter());
        let of_topics = topics.flat_map(|topic| topic.partitions.keys().map(|index| (&*topic.name, *index)));
        let mut all = Vec::from_iter(of_topics.filter_map(|(topic, index)| Partition::named(topic, index)));
        all.sort_unstable();
        all
    }

    pub fn replicas(&self, partition: Partition) -> Vec<i32> {
        self.registration(partition).iter().flat_map(|known| &known.replicas).map(|id| id.0).collect()
    }

    pub fn tiered(&self) -> Vec<Partition> {
        self.data.iter().copied().filter(|partition| self.has_feature(*partition, Part::Tier)).collect()
    }

    /// Checks a log start offset that `host` has shown.
    pub fn see_log_start(&mut self, host: i32, partition: Partition, start: i64) {
        let known = self.log_starts.entry(partition).or_default();
        if start > *known {
            let deleted = std::mem::replace(known, start)..start;
            self.history.check_absent(
                partition,
                deleted,
                format_args!("on host {host}, which starts at {start}"),
            );
        }
    }

    /// Returns whether a damaged range may have no source: after a fault, a deletion or an unclean election.
    pub fn has_no_copy(&self, partition: Partition, offsets: &Range<i64>) -> bool {
        self.harms.is_destroyed(partition, offsets)
            || self.may_seem_lost(partition)
            || self.log_starts.get(&partition).is_some_and(|start| offsets.start < *start)
            || self.history.causes.losses_of(partition).any(|loss| loss.cause == Cause::UncleanElection)
    }

    /// Returns whether a partition has had no records, which a broker with a new disk cannot know.
    pub fn may_seem_lost(&self, partition: Partition) -> bool {
        // The offset that stands for the unknown records counts as committed. A crash can add a second one.
        let is_unused = || !partition.topic.starts_with("__") && !self.history.has_records(partition);
        let end = self.history.causes.log_end(partition);
        self.has_lost_disk && self.history.end(partition) == 0 && (end <= 1 || end == 2 && is_unused())
    }

    /// Records the offsets of a partition whose last copy is gone.
    pub fn reassess(&mut self, world: &World, partition: Partition) {
        let replicas = self.replicas(partition);
        self.harms.reassess(world, partition, &replicas, &mut self.history);
    }
}

/// Returns the monotonic time, in milliseconds.
pub fn now() -> i64 {
    clock::steady().0
}

impl Session {
    pub fn has(&self, part: Part) -> bool {
        self.state().plan.has(part)
    }

    pub fn count(&self, event: Event) {
        self.state().history.count(event);
    }

    pub fn fail(&self, violation: String) {
        self.state().history.fail(violation);
    }

    pub fn note(&self, line: String) {
        self.state().history.note(line);
    }

    /// Returns true with the given chance, and never after the faults have ended.
    pub fn misbehaves(&mut self, per_thousand: i64) -> bool {
        self.phase() == Phase::Faults && self.chance(per_thousand)
    }

    /// Returns whether the brokers' clocks have advanced enough for committed offsets to expire, and counts that.
    pub fn may_expire_offsets(&self) -> bool {
        let mut state = self.state();
        let may_expire =
            state.plan.has(Part::Expiry) && state.history.causes.age_max(BEGIN_MS) >= OFFSET_EXPIRY_MS;
        state.history.findings.allowances.count(Allowance::Expiry, may_expire.into());
        may_expire
    }

    /// Returns whether a coordinator may have forgotten a transactional id, which explains `symptom`.
    pub fn may_forget_ids(&self, symptom: &str) -> bool {
        let mut state = self.state();
        let expires = state.plan.has(Part::Expiry);
        state.history.findings.allowances.count(Allowance::Expiry, expires.into());
        expires || state.history.excuses(&[STATE_TOPIC], symptom)
    }

    /// Names the obstacle of an audit, and waits before the next attempt.
    pub async fn wait_while(&mut self, obstacle: String) {
        self.state().unsettled = Some(obstacle);
        self.client.pause(300).await;
    }

    pub fn pick_data(&mut self) -> Partition {
        let data = self.state().data.clone();
        self.pick(&data)
    }

    /// Returns whether a partition has producers. That ends when the deletion of its topic is requested.
    pub fn exists(&self, partition: Partition) -> bool {
        self.state().data.contains(&partition)
    }

    /// Waits for a random time, or until the faults end. Returns whether they continue.
    pub async fn pause_during_faults(&mut self, ms_max: i64) -> bool {
        let end = Instant::now() + Duration::from_millis(self.client.random.below(ms_max) as u64);
        while self.phase() == Phase::Faults && Instant::now() < end {
            sleep_until(end.min(Instant::now() + PHASE_POLL)).await;
        }
        self.phase() == Phase::Faults
    }

    /// Waits until the leader of a partition is known.
    pub async fn discover(&mut self, partition: Partition) {
        self.refresh(partition.topic).await;
        while self.leader(partition).node <= 0 {
            self.client.pause(50).await;
            self.refresh(partition.topic).await;
        }
    }

    /// Sends a request after a random delay on a connection of its own, and ignores the response.
    pub fn send_late<R: Request>(&mut self, to: Partition, request: R) {
        self.add_stray(R::KEY);
        self.count(Event::LateRequest);
        self.spawn(|mut session| async move {
            session.client.pause(LATE_MS_MAX).await;
            session.send(to, &[request]).await;
        });
    }

    /// Tries once to move the leadership of a partition to another of its replicas.
    pub async fn rotate_leader(&mut self, partition: Partition) {
        let Some(known) = self.state().registration(partition).cloned() else { return };
        let target = known.replicas.iter().filter(|id| !known.removing_replicas.contains(id));
        let mut replicas = Vec::from_iter(target.map(|id| id.0));
        let leader = replicas.iter().position(|id| *id == known.leader.0).unwrap_or(0);
        replicas.rotate_left(leader + 1);
        self.note(format!("{partition} is reordered to {replicas:?}"));
        self.client.reassign(partition.topic, partition.index, replicas).await;
        self.client.elect(partition.topic, partition.index).await;
        self.refresh(partition.topic).await;
    }

    /// Changes configs until that is acknowledged. Returns whether no attempt can still arrive.
    pub async fn configure(&mut self, resource: (ConfigResourceType, &str), changes: &[Change<'_>]) -> bool {
        let mut is_settled = true;
        loop {
            let node = 1 + self.client.random.below(self.client.nodes.into()) as i32;
            match self.client.alter_configs(node, resource, changes).await {
                Ok(()) => return is_settled,
                Err(error) if error.is_retriable() => is_settled &= error == ErrorCode::NotController,
                Err(error) => self.fail(format!("cannot configure {}: {}", resource.1, error.name())),
            }
            self.client.pause(200).await;
        }
    }
}

impl Run<'_, Combined> {
    /// Runs a task that may add records or change the topics.
    pub fn change<F: Future<Output = ()> + Send + 'static>(&mut self, task: impl FnOnce(Session) -> F) {
        let (shared, task) = (self.shared.clone(), task(self.session.fork()));
        shared.lock().changing += 1;
        self.world.clients.spawn(async move {
            task.await;
            shared.lock().changing -= 1;
        });
    }

    /// Runs the simulation until a client task has ended. Meanwhile its obstacle is in `unsettled`.
    pub fn complete<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        task: impl FnOnce(Session) -> F,
    ) -> Result<(), String> {
        let (shared, task) = (self.shared.clone(), task(self.session.fork()));
        shared.lock().unsettled = Some("a request has no response".to_owned());
        self.world.clients.spawn(async move {
            task.await;
            shared.lock().unsettled = None;
        });
        self.wait(|_, state| state.unsettled.clone())
    }

    /// Waits until every broker has confirmed that the store is the cluster's.
    pub fn await_store(&mut self) -> Result<(), String> {
        self.wait(|world, _| {
            let is_confirmed =
                |host: &Host| Some(host.node()?.broker().tiering.as_ref()?.is_store_confirmed());
            let waiting =
                world.hosts[..world.brokers as usize].iter().find(|host| is_confirmed(host) != Some(true))?;
            Some(format!("host {} has not confirmed the store", waiting.id))
        })
    }

    /// Stops all hosts, and keeps them down until [`World::held_down`] is cleared.
    pub fn shut_down_all(&mut self) -> Result<(), String> {
        for id in 1..=self.world.hosts.len() as i32 {
            self.world.held_down.insert(id);
            self.world.stop(id);
        }
        self.wait(|world, _| {
            Some(format!("host {} has not stopped", world.hosts.iter().find(|host| host.is_up())?.id))
        })
    }

    /// Waits until every host runs, and every partition has a leader and all its replicas in sync.
    pub fn await_sync(&mut self) -> Result<(), String> {
        self.wait(|world, state| out_of_sync(world, state))
    }
}

/// Describes a host or a replica that is not in sync, if there is one.
pub fn out_of_sync(world: &World, state: &Combined) -> Option<String> {
    let is_unfit = |host: &&Host| {
        let is_fenced =
            |image: &Arc<MetadataImage>| host.id <= world.brokers && !image.cluster.is_alive(NodeId(host.id));
        host.node().is_none()
            || host.disk_is_broken
            || host.dir_is_broken
            || state.image.as_ref().is_none_or(is_fenced)
    };
    if let Some(host) = world.hosts.iter().find(is_unfit) {
        return Some(format!("host {} is down, faulty or fenced", host.id));
    }
    state.all_partitions().into_iter().find_map(|partition| {
        let known = state.registration(partition)?;
        let is_in_sync = known.has_leader()
            && known.isr.len() == known.replicas.len()
            && known.removing_replicas.is_empty();
        (!is_in_sync).then(|| {
            format!(
                "{partition} has the leader {} and the ISR {:?} of {:?}",
                known.leader, known.isr, known.replicas
            )
        })
    })
}
