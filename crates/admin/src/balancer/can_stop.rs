//! Whether a node can be stopped without an outage.
//!
//! The metadata lists a dead broker as in sync until it is fenced, and the quorum's leader remembers a dead voter as
//! caught up. The check therefore counts only the nodes that prove to be alive while it runs.
//!
//! A broker in maintenance may be stopped at any moment, so it counts as down. The exception is one whose maintenance
//! began after that of the checked node: it waits for this node, and the two must not wait for each other.
//!
//! A damaged replica stays in the ISR, but is no full copy. The node must stay while it may be the only source for the
//! repair.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_client::Admin;
use ottla_client::admin::ConfigResourceType;
use ottla_client::metadata::{PartitionMetadata, TopicMetadata};
use ottla_model::{ErrorCode, NodeId, TopicPartition};
use ottla_timers::Timer;
use tokio::time::{Instant, sleep};

use super::requests::{self, is_transient};
use super::settings::{MAINTENANCE, Settings};
use super::snapshot;
use crate::error::list;
use crate::health::{Health, NodeState, Quorum};
use crate::quorum::{self, QuorumView, ReplicaState};
use crate::scrub::{self, Reports, State};
use crate::selection;
use crate::units::plural;
use crate::{Error, Result};

/// The number of topics that the text of a finding names.
const NAMED_MAX: usize = 10;
/// The time within which a running voter fetches twice. An idle one does so twice a second.
const FETCH_TIMEOUT: Duration = Duration::from_secs(4);
const FETCH_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// What must change first. The check has passed if there is none.
    pub obstacles: Vec<Finding>,
    /// What no waiting can change.
    pub warnings: Vec<Finding>,
}

impl Verdict {
    /// Returns whether waiting cannot make the check pass.
    pub fn is_final(&self) -> bool {
        self.obstacles.iter().any(|obstacle| obstacle.is_permanent)
    }
}

/// An obstacle or a warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// One line, which names the first topics.
    pub text: String,
    /// All topics concerned, the internal ones last.
    pub topics: Vec<Arc<str>>,
    /// Whether this obstacle stays until an operator changes the voters, the replicas, the permissions or the like.
    /// A node that is down or in maintenance is expected back.
    pub is_permanent: bool,
}

impl Finding {
    /// Returns a finding about no topic, which waiting may remove.
    pub fn new(text: String) -> Self {
        Self { text, topics: Vec::new(), is_permanent: false }
    }

    fn permanent(text: String) -> Self {
        Self { is_permanent: true, ..Self::new(text) }
    }

    /// Adds that the finding counts these brokers in maintenance as down.
    fn counting(mut self, in_maintenance: &BTreeSet<NodeId>) -> Self {
        for id in in_maintenance {
            self.text += &format!("; {}", counts_as_down(*id));
        }
        self
    }

    /// Returns a finding about partitions, given as the topic of each, unless there is none. `condition` follows
    /// their number.
    pub(super) fn of(partitions: &[&TopicMetadata], condition: &str) -> Option<Self> {
        let topics: BTreeSet<_> =
            partitions.iter().map(|it| (selection::is_internal(it), &it.name)).collect();
        let topics: Vec<_> = topics.into_iter().map(|(_, name)| name.clone()).collect();
        let named = topics[..topics.len().min(NAMED_MAX)].join(", ");
        let more = match topics.len().saturating_sub(NAMED_MAX) {
            0 => String::new(),
            more => format!(" and {}", plural(more, "more topic")),
        };
        let text = format!("{} {condition}: {named}{more}", plural(partitions.len(), "partition"));
        (!topics.is_empty()).then_some(Self { topics, ..Self::new(text) })
    }
}

/// What stopping a broker does to a partition, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// It needs a replica on this broker, which is not registered.
    NeedsUnregistered(NodeId),
    /// No other replica can become its leader.
    LosesLeader,
    /// Its ISR falls below `min.insync.replicas`.
    FallsBelowMinimum,
    /// The other in-sync replicas may all be damaged.
    LosesIntactCopy,
    /// The caller may not read its `min.insync.replicas`.
    DeniedMinimum,
    /// Its `min.insync.replicas` is unknown.
    UnknownMinimum,
    /// It has no other replica.
    OnlyReplica,
    /// Its `min.insync.replicas` needs every replica.
    NoSpareReplica,
    /// It has no leader, and no replica on this broker.
    OfflineAnyway,
}

impl Effect {
    /// Returns whether the broker must keep running.
    pub fn is_obstacle(self) -> bool {
        self <= Self::UnknownMinimum
    }

    /// Returns the finding about the partitions with this effect, given as the topic of each.
    fn finding(self, partitions: &[&TopicMetadata]) -> Option<Finding> {
        let condition = match self {
            Self::NeedsUnregistered(id) => &format!(
                "would lack replicas until `ottla cluster retire {id}` replaces those of the unregistered broker {id}"
            ),
            Self::LosesLeader => "would have no leader",
            Self::FallsBelowMinimum => "would have fewer in-sync replicas than min.insync.replicas",
            Self::LosesIntactCopy => {
                "would have no in-sync replica that `ottla scrub status` reports as intact"
            }
            Self::DeniedMinimum | Self::UnknownMinimum => {
                "cannot be checked, because min.insync.replicas cannot be read"
            }
            Self::OnlyReplica => "with replication factor 1 will be offline while the broker is down",
            Self::NoSpareReplica => {
                "with a replication factor of at most min.insync.replicas may reject writes with acks=all while the \
                 broker is down"
            }
            Self::OfflineAnyway => "on other brokers cannot be served, for lack of a leader",
        };
        let mut finding = Finding::of(partitions, condition)?;
        if self == Self::DeniedMinimum {
            finding.text += "; that needs the DESCRIBE_CONFIGS permission on the topics";
        }
        Some(Finding {
            is_permanent: matches!(self, Self::NeedsUnregistered(_) | Self::DeniedMinimum),
            ..finding
        })
    }
}

/// Checks whether stopping a broker or controller leaves every partition a leader and `min.insync.replicas`, and the
/// quorum a majority that has caught up. It sees only the topics that this client may describe.
pub async fn check(admin: &Admin, node: NodeId, timeout: Duration) -> Result<Verdict> {
    // In this order, a broker that stops and then leaves the list is down in one of the two.
    let settings = Settings::read(admin, timeout).await;
    let health = Health::check(admin, timeout).await?;
    let listed = settings.as_ref().map(|it| it.listed_in_order(MAINTENANCE)).unwrap_or_default();
    let mut verdict = check_against(admin, &health, node, &listed, timeout).await?;
    match settings {
        Err(error) => verdict.obstacles.push(Finding {
            is_permanent: !is_transient(&error),
            ..Finding::new(format!("the brokers in maintenance cannot be read: {error}"))
        }),
        // Maintenance cannot start without an Ottla broker, so this is a leftover, or that broker is down already.
        Ok(settings) if settings.hidden.iter().any(|name| name == MAINTENANCE) => {
            let text = format!("{MAINTENANCE} is set, but Apache Kafka hides its value, so it is ignored");
            verdict.warnings.push(Finding::new(text));
        }
        Ok(_) => {}
    }
    Ok(verdict)
}

/// Returns the obstacle if the quorum has too few voters ever to spare `node`. Unlike [`check`], this does not wait for
/// the voters' fetches, and finds nothing if the quorum cannot be described.
pub async fn check_voter_count(admin: &Admin, node: NodeId, timeout: Duration) -> Option<Finding> {
    let brokers = requests::live_brokers(admin, timeout).await.ok()?;
    let view = describe_quorum(admin, &brokers, timeout).await?;
    too_few_voters(&view.quorum.current_voters, node, &[])
}

/// `listed` are the brokers in maintenance, the earliest first.
pub(super) async fn check_against(
    admin: &Admin,
    health: &Health,
    node: NodeId,
    listed: &[NodeId],
    timeout: Duration,
) -> Result<Verdict> {
    let (earlier, later) = match listed.iter().position(|id| *id == node) {
        Some(at) => (&listed[..at], &listed[at + 1..]),
        None => (listed, &[][..]),
    };
    let topics = selection::all_topics(&health.metadata);
    let hosts = |topic: &&TopicMetadata| topic.partitions.iter().any(|it| it.replicas.contains(&node));
    let hosted: Vec<&str> = topics.iter().copied().filter(hosts).map(|topic| &*topic.name).collect();
    let quorum = match &health.quorum {
        Quorum::Missing if health.has_wrong_addresses() => {
            Some(Finding::new("no broker can be reached at its advertised address".to_owned()))
        }
        Quorum::Missing => Some(Finding::new("there is no active controller".to_owned())),
        Quorum::Unknown(reason) => {
            Some(Finding::permanent(format!("the quorum cannot be checked: {reason}")))
        }
        Quorum::Active(view) => {
            let is_member = view.replicas().any(|(_, replica)| replica.replica_id == node.0);
            if !is_member && !health.nodes.contains_key(&node) && hosted.is_empty() {
                return Err(Error::UnknownNode(node.0));
            }
            check_quorum(admin, health, view, (node, earlier), timeout).await
        }
    };
    let mut verdict = Verdict { obstacles: Vec::from_iter(quorum), warnings: Vec::new() };
    let up = responding(health);
    let (minimums, denied) = minimums(admin, &up, &hosted, timeout).await?;
    let unregistered = unregistered(admin, health, &topics, timeout).await;
    let staying: Vec<_> = up.into_iter().filter(|id| !earlier.contains(id)).collect();
    let mut effects = BTreeMap::<Effect, (Vec<&TopicMetadata>, BTreeSet<NodeId>)>::new();
    let suspects = Suspects::of(&health.scrub);
    for topic in topics {
        let minimum = minimums.get(&*topic.name).copied();
        for (of, partition) in selection::partitions_of(topic).zip(&topic.partitions) {
            let both =
                [effect(partition, minimum, node, &staying), suspects.effect(&of, partition, node, &staying)];
            let Some(mut effect) = both.into_iter().flatten().min() else { continue };
            if effect == Effect::UnknownMinimum && denied.contains(&*topic.name) {
                effect = Effect::DeniedMinimum;
            } else if effect.is_obstacle()
                && let Some(id) = needed_of(&unregistered, partition, minimum, node)
            {
                effect = Effect::NeedsUnregistered(id);
            }
            let (partitions, in_maintenance) = effects.entry(effect).or_default();
            partitions.push(topic);
            if matches!(effect, Effect::LosesLeader | Effect::FallsBelowMinimum | Effect::LosesIntactCopy) {
                in_maintenance.extend(earlier.iter().filter(|id| partition.replicas.contains(id)));
            }
        }
    }
    for (effect, (partitions, in_maintenance)) in effects {
        let findings = if effect.is_obstacle() { &mut verdict.obstacles } else { &mut verdict.warnings };
        findings.extend(effect.finding(&partitions).map(|finding| finding.counting(&in_maintenance)));
    }
    if health.scrub.damage().iter().any(|it| it.node == node && it.is_in_metadata_log()) {
        let text = format!(
            "the metadata log of node {node} is damaged, and may need a repair before the next start"
        );
        verdict.warnings.push(Finding::new(text));
    }
    if verdict.obstacles.is_empty() {
        verdict.warnings.extend(earlier.iter().map(|id| Finding::new(counts_as_down(*id))));
    }
    verdict.warnings.extend(later.iter().map(|id| {
        Finding::new(format!("broker {id} is in maintenance too; check again if it is stopped first"))
    }));
    Ok(verdict)
}

fn counts_as_down(broker: NodeId) -> String {
    format!("broker {broker} is in maintenance and counts as down")
}

/// Returns the brokers that have replicas and are known not to be registered.
async fn unregistered(
    admin: &Admin,
    health: &Health,
    topics: &[&TopicMetadata],
    timeout: Duration,
) -> BTreeSet<NodeId> {
    let replicas = topics.iter().flat_map(|topic| &topic.partitions).flat_map(|it| &it.replicas);
    let mut missing: BTreeSet<_> = replicas.copied().filter(|id| !health.nodes.contains_key(id)).collect();
    let registered = match responding(health).first() {
        Some(witness) if !missing.is_empty() => snapshot::registered(admin, *witness, timeout).await,
        _ => None,
    };
    missing.retain(|id| registered.as_ref().is_some_and(|all| !all.contains(id)));
    missing
}

/// Returns one of the `unregistered` brokers if a partition cannot spare `node` even with all other replicas in sync.
fn needed_of(
    unregistered: &BTreeSet<NodeId>,
    partition: &PartitionMetadata,
    minimum: Option<usize>,
    node: NodeId,
) -> Option<NodeId> {
    let others = partition.replicas.iter().copied().filter(|id| *id != node);
    let (gone, left): (Vec<_>, Vec<_>) = others.partition(|id| unregistered.contains(id));
    gone.first().copied().filter(|_| left.len() < minimum.unwrap_or(1))
}

/// Returns what stopping `node` does to a partition while the brokers `up` run, apart from damage.
pub fn effect(
    partition: &PartitionMetadata,
    minimum: Option<usize>,
    node: NodeId,
    up: &[NodeId],
) -> Option<Effect> {
    if !partition.replicas.contains(&node) {
        return (partition.leader.is_none() && !partition.replicas.is_empty())
            .then_some(Effect::OfflineAnyway);
    }
    let stays = |id: &&NodeId| **id != node && up.contains(id) && !partition.offline.contains(id);
    let (left, others) = (partition.isr.iter().filter(stays).count(), partition.replicas.len() - 1);
    match minimum {
        _ if others == 0 => Some(Effect::OnlyReplica),
        _ if left == 0 => Some(Effect::LosesLeader),
        None => Some(Effect::UnknownMinimum),
        Some(minimum) if left >= minimum => None,
        // Waiting helps as long as another replica can still catch up.
        Some(_) if left < others => Some(Effect::FallsBelowMinimum),
        Some(_) => Some(Effect::NoSpareReplica),
    }
}

/// The replicas that may need another one for a repair. Lost offsets do not count, because no replica has them.
pub struct Suspects {
    /// The replicas that have reported damage.
    pub damaged: BTreeSet<(TopicPartition, NodeId)>,
    /// The brokers that have not reported their damage. A denial is already an obstacle of the quorum's check.
    pub unknown: BTreeSet<NodeId>,
}

impl Suspects {
    fn of(reports: &Reports) -> Self {
        let damaged = reports.damage().into_iter().filter(|it| it.state != State::Lost);
        let unknown = reports.failures.iter().filter(|(_, error)| !scrub::is_denied(error));
        Self {
            damaged: damaged.map(|it| (it.partition, it.node)).collect(),
            unknown: unknown.map(|(id, _)| *id).collect(),
        }
    }

    /// Returns [`Effect::LosesIntactCopy`] if every in-sync replica that remains after stopping `node` is damaged, or
    /// is on a broker whose damage is unknown.
    pub fn effect(
        &self,
        of: &TopicPartition,
        partition: &PartitionMetadata,
        node: NodeId,
        up: &[NodeId],
    ) -> Option<Effect> {
        let mut left = partition.isr.iter().filter(|id| **id != node && up.contains(id)).peekable();
        let is_suspect = |id: &NodeId| self.unknown.contains(id) || self.damaged.contains(&(of.clone(), *id));
        let is_source = partition.replicas.contains(&node) && up.contains(&node);
        (is_source && left.peek().is_some() && left.all(is_suspect)).then_some(Effect::LosesIntactCopy)
    }
}

/// Returns `min.insync.replicas` of the topics, and those topics whose configs this client may not read.
async fn minimums(
    admin: &Admin,
    brokers: &[NodeId],
    topics: &[&str],
    timeout: Duration,
) -> Result<(BTreeMap<String, usize>, BTreeSet<String>)> {
    if brokers.is_empty() {
        return Ok(Default::default());
    }
    let describe = |id| {
        requests::describe(admin, id, (ConfigResourceType::Topic, topics), &["min.insync.replicas"], timeout)
    };
    let results = requests::with_any(admin, brokers, timeout, "DescribeConfigs", describe).await?;
    let minimums = results.iter().filter_map(|result| {
        Some((
            result.resource_name.as_str().to_owned(),
            result.configs.first()?.value.as_ref()?.parse().ok()?,
        ))
    });
    let denied = results.iter().filter(|it| it.error_code == ErrorCode::TopicAuthorizationFailed.code());
    Ok((minimums.collect(), denied.map(|it| it.resource_name.as_str().to_owned()).collect()))
}

/// Returns the obstacle if the voters other than `node` and those `in_maintenance` are no majority.
fn too_few_voters(voters: &[ReplicaState], node: NodeId, in_maintenance: &[NodeId]) -> Option<Finding> {
    let ids = || voters.iter().map(|voter| NodeId(voter.replica_id));
    let lacks_majority = |down: &[NodeId]| ids().filter(|id| !down.contains(id)).count() <= voters.len() / 2;
    let text = |down: &[NodeId]| {
        let down = down.iter().filter(|id| ids().any(|voter| voter == **id)).map(|id| format!("voter {id}"));
        let down = down.collect::<Vec<_>>().join(" and ");
        format!("the quorum has {}, and no majority without {down}", plural(voters.len(), "voter"))
    };
    if lacks_majority(&[node]) {
        return Some(Finding::permanent(text(&[node])));
    }
    let down = [&[node], in_maintenance].concat();
    lacks_majority(&down).then(|| Finding::new(text(&down)).counting(&voters_of(in_maintenance, voters)))
}

fn voters_of(brokers: &[NodeId], voters: &[ReplicaState]) -> BTreeSet<NodeId> {
    voters.iter().map(|voter| NodeId(voter.replica_id)).filter(|id| brokers.contains(id)).collect()
}

/// Returns why the quorum would lack a majority without `node` and the brokers `in_maintenance`, if it would.
async fn check_quorum(
    admin: &Admin,
    health: &Health,
    before: &QuorumView,
    (node, in_maintenance): (NodeId, &[NodeId]),
    timeout: Duration,
) -> Option<Finding> {
    let (deadline, mut now, mut fetches) = (
        Instant::now() + Timer::QuorumFetch.or(FETCH_TIMEOUT),
        before.clone(),
        BTreeMap::<i32, usize>::new(),
    );
    loop {
        let counts = |voter: &&ReplicaState| {
            let fetches = fetches.get(&voter.replica_id).copied().unwrap_or(0);
            let is_alive = match health.nodes.get(&NodeId(voter.replica_id)) {
                Some(broker) => broker.state == NodeState::Up && fetches >= 1,
                // The leader may still complete one fetch of a dead voter.
                None => fetches >= 2,
            };
            voter.replica_id == now.leader.replica_id
                || (is_alive && voter.log_end_offset >= before.quorum.high_watermark)
        };
        let voters = &now.quorum.current_voters;
        if let Some(obstacle) = too_few_voters(voters, node, in_maintenance) {
            return Some(obstacle);
        }
        let stays = |id| id != node && !in_maintenance.contains(&id);
        let others = voters.iter().filter(|voter| stays(NodeId(voter.replica_id)));
        let (left, behind): (Vec<_>, Vec<_>) = others.partition(counts);
        let majority = voters.len() / 2 + 1;
        if left.len() >= majority {
            return None;
        } else if Instant::now() >= deadline {
            let behind = list(&behind.iter().map(|voter| voter.replica_id).collect::<Vec<_>>());
            let left = left.len();
            let text = format!(
                "the quorum would have {left} of the {majority} voters that it needs; down or behind: voter {behind}"
            );
            return Some(Finding::new(text).counting(&voters_of(in_maintenance, voters)));
        }
        sleep(FETCH_POLL_INTERVAL).await;
        let Some(next) = describe_quorum(admin, &responding(health), timeout).await else {
            return Some(Finding::new("the active controller does not respond".to_owned()));
        };
        for voter in next.quorum.current_voters.iter().filter(|voter| voter.last_fetch_timestamp >= 0) {
            let is_same = |it: &ReplicaState| {
                (it.replica_id, it.last_fetch_timestamp) == (voter.replica_id, voter.last_fetch_timestamp)
            };
            *fetches.entry(voter.replica_id).or_insert(0) += usize::from(!voters.iter().any(is_same));
        }
        now = next;
    }
}

/// Describes the quorum through a broker that responds. The admin client might choose a dead one.
async fn describe_quorum(admin: &Admin, brokers: &[NodeId], timeout: Duration) -> Option<QuorumView> {
    let response = requests::call(admin, *brokers.first()?, quorum::request(), timeout).await.ok()?;
    let mut partitions = response.topics.into_iter().flat_map(|topic| topic.partitions);
    QuorumView::new(partitions.find(|partition| partition.error_code == 0)?).ok()
}

fn responding(health: &Health) -> Vec<NodeId> {
    health.nodes.iter().filter(|(_, node)| node.state == NodeState::Up).map(|(id, _)| *id).collect()
}
