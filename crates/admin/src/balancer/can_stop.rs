//! Whether a node can be stopped without an outage.
//!
//! The metadata lists a dead broker as in sync until it is fenced, and the quorum's leader remembers a dead voter as
//! caught up. The check therefore counts only the nodes that prove to be alive while it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_client::Admin;
use ottla_client::admin::ConfigResourceType;
use ottla_client::metadata::{PartitionMetadata, TopicMetadata};
use ottla_model::NodeId;
use tokio::time::{Instant, sleep};

use super::requests;
use crate::error::list;
use crate::health::{Health, NodeState, Quorum};
use crate::quorum::{self, QuorumView, ReplicaState};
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

/// An obstacle or a warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// One line, which names the first topics.
    pub text: String,
    /// All topics concerned, the internal ones last.
    pub topics: Vec<Arc<str>>,
}

impl Finding {
    pub(super) fn new(text: String) -> Self {
        Self { text, topics: Vec::new() }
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
        (!topics.is_empty()).then_some(Self { text, topics })
    }
}

/// What stopping a broker does to a partition, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    LosesLeader,
    FallsBelowMinimum,
    UnknownMinimum,
    OnlyReplica,
    NoSpareReplica,
    OfflineAnyway,
}

/// Checks whether stopping a broker or controller leaves every partition a leader and `min.insync.replicas`, and the
/// quorum a majority that has caught up. It sees only the topics that this client may describe.
pub async fn check(admin: &Admin, node: NodeId, timeout: Duration) -> Result<Verdict> {
    check_against(admin, &Health::check(admin, timeout).await?, node, timeout).await
}

pub(super) async fn check_against(
    admin: &Admin,
    health: &Health,
    node: NodeId,
    timeout: Duration,
) -> Result<Verdict> {
    let topics = selection::all_topics(&health.metadata);
    let hosts = |topic: &&TopicMetadata| topic.partitions.iter().any(|it| it.replicas.contains(&node));
    let hosted: Vec<&str> = topics.iter().copied().filter(hosts).map(|topic| &*topic.name).collect();
    let mut verdict = Verdict::default();
    let quorum = match &health.quorum {
        Quorum::Missing => Some("there is no active controller".to_owned()),
        Quorum::Unknown(reason) => Some(format!("the quorum cannot be checked: {reason}")),
        Quorum::Active(view) => {
            let is_member = view.replicas().any(|(_, replica)| replica.replica_id == node.0);
            if !is_member && !health.nodes.contains_key(&node) && hosted.is_empty() {
                return Err(Error::UnknownNode(node.0));
            }
            check_quorum(admin, health, view, node, timeout).await
        }
    };
    verdict.obstacles.extend(quorum.map(Finding::new));
    let up = responding(health);
    let minimums = minimums(admin, &up, &hosted, timeout).await?;
    let mut effects = BTreeMap::<Effect, Vec<&TopicMetadata>>::new();
    for topic in topics {
        let minimum = minimums.get(&*topic.name).copied();
        for effect in topic.partitions.iter().filter_map(|partition| effect(partition, minimum, node, &up)) {
            effects.entry(effect).or_default().push(topic);
        }
    }
    for (effect, partitions) in effects {
        let Verdict { obstacles, warnings } = &mut verdict;
        let (findings, condition) = match effect {
            Effect::LosesLeader => (obstacles, "would have no leader"),
            Effect::FallsBelowMinimum => {
                (obstacles, "would have fewer in-sync replicas than min.insync.replicas")
            }
            Effect::UnknownMinimum => {
                (obstacles, "cannot be checked, because min.insync.replicas cannot be read")
            }
            Effect::OnlyReplica => {
                (warnings, "with replication factor 1 will be offline while the broker is down")
            }
            Effect::NoSpareReplica => (
                warnings,
                "with a replication factor of at most min.insync.replicas may reject writes with acks=all while the \
                 broker is down",
            ),
            Effect::OfflineAnyway => (warnings, "on other brokers cannot be served, for lack of a leader"),
        };
        findings.extend(Finding::of(&partitions, condition));
    }
    Ok(verdict)
}

fn effect(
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

/// Returns `min.insync.replicas` for those of the topics whose configs this client may read.
async fn minimums(
    admin: &Admin,
    brokers: &[NodeId],
    topics: &[&str],
    timeout: Duration,
) -> Result<BTreeMap<String, usize>> {
    if brokers.is_empty() {
        return Ok(BTreeMap::new());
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
    Ok(minimums.collect())
}

/// Returns why the quorum would lack a majority without `node`, if it would.
async fn check_quorum(
    admin: &Admin,
    health: &Health,
    before: &QuorumView,
    node: NodeId,
    timeout: Duration,
) -> Option<String> {
    let (deadline, mut now, mut fetches) =
        (Instant::now() + FETCH_TIMEOUT, before.clone(), BTreeMap::<i32, usize>::new());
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
        let others = voters.iter().filter(|voter| voter.replica_id != node.0);
        let (left, behind): (Vec<_>, Vec<_>) = others.partition(counts);
        let majority = voters.len() / 2 + 1;
        if left.len() >= majority {
            return None;
        } else if left.len() + behind.len() < majority {
            return Some(format!(
                "the quorum has {}, and no majority without voter {node}",
                plural(voters.len(), "voter")
            ));
        } else if Instant::now() >= deadline {
            let behind = list(&behind.iter().map(|voter| voter.replica_id).collect::<Vec<_>>());
            let left = left.len();
            return Some(format!(
                "the quorum would have {left} of the {majority} voters that it needs; down or behind: voter {behind}"
            ));
        }
        sleep(FETCH_POLL_INTERVAL).await;
        let Some(next) = describe_quorum(admin, &responding(health), timeout).await else {
            return Some("the active controller does not respond".to_owned());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_is_an_obstacle_only_while_waiting_can_help() {
        let ids = |ids: &[i32]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        // Broker 1 is to be stopped, and broker 4 does not respond.
        for (replicas, isr, minimum, expected) in [
            (&[1, 2, 3][..], &[1, 2, 3][..], Some(2), None),
            (&[1, 2, 3], &[2, 3], Some(2), None),
            (&[1, 2, 3], &[1, 2], Some(2), Some(Effect::FallsBelowMinimum)),
            (&[1, 2, 4], &[1, 2, 4], Some(2), Some(Effect::FallsBelowMinimum)),
            (&[1, 2, 3], &[1, 2, 3], None, Some(Effect::UnknownMinimum)),
            (&[1, 2], &[1], Some(2), Some(Effect::LosesLeader)),
            (&[1, 2], &[1, 2], Some(2), Some(Effect::NoSpareReplica)),
            (&[1], &[1], Some(1), Some(Effect::OnlyReplica)),
            (&[2, 3], &[2], Some(2), None),
        ] {
            let (replicas, isr) = (ids(replicas), ids(isr));
            let partition =
                PartitionMetadata { leader: isr.first().copied(), replicas, isr, ..Default::default() };
            assert_eq!(effect(&partition, minimum, NodeId(1), &ids(&[1, 2, 3])), expected, "{partition:?}");
        }
    }
}
