//! Invariants across replicas, checked continuously. Each epoch has one leader, and every ISR member has all committed
//! records, even after a restart while the partition has no leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::MetadataImage;
use ottla_metadata::configs::mirrors::MirrorState;
use ottla_model::{LeaderEpoch, NodeId, Offset, Uuid};
use ottla_server::broker::partition::PartitionHandle;
use ottla_server::node::Node;

use super::host::Host;

#[derive(Debug, Default)]
pub struct Invariants {
    /// The leader of each partition in its latest epoch.
    leaders: BTreeMap<(Uuid, i32), (LeaderEpoch, NodeId)>,
    committed: HighWatermarks,
    /// What was committed when a host was down last.
    committed_before: BTreeMap<NodeId, HighWatermarks>,
    /// The partitions that may have lost committed records, by topic name. Only their present leaders count.
    shortened: BTreeSet<(String, i32)>,
    /// The replicas that cannot know of a loss, so that they stay eligible until they have caught up.
    pub unaware: Vec<(NodeId, &'static str, i32)>,
}

/// The highest that any leader has shown, by topic and partition.
type HighWatermarks = BTreeMap<(Uuid, i32), Offset>;

impl Invariants {
    pub fn check(&mut self, hosts: &[Host]) -> Result<(), String> {
        let nodes: Vec<(Arc<Node>, Arc<MetadataImage>)> = hosts
            .iter()
            .filter_map(Host::node)
            .map(|node| {
                let image = Arc::clone(&node.image());
                (node, image)
            })
            .collect();
        for host in hosts.iter().filter(|host| !host.is_up()) {
            self.committed_before.insert(NodeId(host.id), self.committed.clone());
        }
        for (node, image) in &nodes {
            for known in image.topics.iter() {
                let topic = (&*known.name, known.id);
                for &partition in known.partitions.keys() {
                    let is_shortened = self.shortened.iter().any(|it| (&*it.0, it.1) == (topic.0, partition));
                    self.check_leader(node, topic, partition)?;
                    let is_unaware = |id| self.unaware.contains(&(id, topic.0, partition));
                    check_in_sync(node, image, &nodes, topic, partition, is_shortened, is_unaware)?;
                    if !is_shortened {
                        self.check_returned(node, image, topic, partition)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Allows a partition to lose what earlier leaders have committed. Returns whether that is new.
    pub fn allow_shorter(&mut self, topic: &str, partition: i32) -> bool {
        self.shortened.insert((topic.to_owned(), partition))
    }

    fn check_leader(&mut self, node: &Node, (topic, id): (&str, Uuid), partition: i32) -> Result<(), String> {
        let Ok(handle) = node.broker().partitions.by_id(id, partition) else { return Ok(()) };
        let epoch = handle.leader_epoch();
        if !epoch.is_some() {
            return Ok(());
        }
        let committed = self.committed.entry((id, partition)).or_insert(Offset::ZERO);
        *committed = committed_end(&handle, false).max(*committed);
        let known = self.leaders.entry((id, partition)).or_insert((epoch, node.id()));
        if known.0 < epoch {
            *known = (epoch, node.id());
        }
        if known.0 == epoch && known.1 != node.id() {
            return Err(format!(
                "{topic}-{partition} has two leaders in epoch {epoch}: {} and {}",
                known.1,
                node.id()
            ));
        }
        Ok(())
    }

    /// A broker that has registered again and may become the leader must have everything that was committed before it
    /// started. This check needs no current leader, because the last leader may be the one that lost the records.
    fn check_returned(
        &self,
        node: &Node,
        image: &MetadataImage,
        (topic, topic_id): (&str, Uuid),
        partition: i32,
    ) -> Result<(), String> {
        let id = node.id();
        let known = image.topics.partition(topic_id, partition);
        if known.is_some_and(|known| known.isr.contains(&id) || known.elr.contains(&id))
            && is_registered(node, image)
            && let Some(committed) =
                self.committed_before.get(&id).and_then(|all| all.get(&(topic_id, partition)))
            && let Ok(replica) = node.broker().partitions.by_id(topic_id, partition)
            && let end = replica.view().log_end_offset()
            && !replica.view().is_offline()
            && end < *committed
        {
            return Err(format!(
                "{topic}-{partition} is committed up to {committed}, but {id} is back, may lead and ends at {end}"
            ));
        }
        Ok(())
    }
}

/// Every ISR member, according to both the leader and the metadata, must have what the leader reports as committed. So
/// must every eligible leader replica (KIP-966). This is checked only if the leader's metadata is as recent as the
/// follower's, regarding the follower's last start and replicas that were removed and added again.
fn check_in_sync(
    leader: &Node,
    image: &MetadataImage,
    nodes: &[(Arc<Node>, Arc<MetadataImage>)],
    (topic, topic_id): (&str, Uuid),
    partition: i32,
    is_shortened: bool,
    is_unaware: impl Fn(NodeId) -> bool,
) -> Result<(), String> {
    let Ok(handle) = leader.broker().partitions.by_id(topic_id, partition) else { return Ok(()) };
    let known = image.topics.partition(topic_id, partition);
    let Some(known) = known.filter(|known| known.leader_epoch == handle.leader_epoch()) else {
        return Ok(());
    };
    // An earlier leader may have begun the alignment, and removed committed records that this one has yet to remove.
    if handle.mirror().is_some_and(|it| it.state == MirrorState::LogAlignment) {
        return Ok(());
    }
    let committed = committed_end(&handle, is_shortened);
    let in_sync = handle.replicas.load();
    // The ISR can grow and shrink to the same set before the leader's metadata shows either change. The first change
    // has then replaced the ELR.
    let latest = nodes.iter().filter_map(|(_, image)| image.topics.partition(topic_id, partition));
    let latest = latest.max_by_key(|latest| latest.partition_epoch).unwrap_or(known);
    let is_eligible = |id| known.elr.contains(&id) && latest.elr.contains(&id) && !is_unaware(id);
    for (follower, follows) in nodes {
        let id = follower.id();
        let state = if known.isr.contains(&id) && in_sync.in_sync.contains(&id) {
            "in sync"
        } else if is_eligible(id) && known.isr == in_sync.in_sync && is_registered(follower, image) {
            "eligible to lead"
        } else {
            continue;
        };
        if image.provenance.offset < follows.provenance.offset {
            continue;
        }
        let Ok(replica) = follower.broker().partitions.by_id(topic_id, partition) else { continue };
        let end = replica.view().log_end_offset();
        if !replica.view().is_offline() && end < committed {
            return Err(format!(
                "{topic}-{partition} is committed up to {committed} on {}, its leader, but {id} is {state} and ends at {end}",
                leader.id()
            ));
        }
    }
    Ok(())
}

/// Returns the offset up to which the ISR must have a leader's log. A mirror's leader skips the offsets that its source
/// has deleted without waiting for its followers, so the high watermark of its empty log commits nothing. The same
/// holds for the leader of a shortened partition, which continues after its tier.
fn committed_end(leader: &PartitionHandle, is_shortened: bool) -> Offset {
    let view = leader.view();
    let has_skipped = leader.mirror().is_some() && view.high_watermark() == view.log_start_offset()
        || is_shortened && view.high_watermark() == view.local_start_offset();
    if has_skipped { Offset::ZERO } else { view.high_watermark() }
}

/// Since its last start.
fn is_registered(node: &Node, image: &MetadataImage) -> bool {
    image.cluster.broker(node.id()).is_some_and(|broker| broker.epoch == node.broker().context.epoch())
}
