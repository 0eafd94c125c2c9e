//! One change to a partition: its ISR, its leader, and the completion of a reassignment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::{LeaderRecoveryState, PartitionRegistration, TopicImage};
use ottla_model::{ErrorCode, NodeId, Uuid};
use ottla_protocol::records::metadata::{MetadataRecord, PartitionChangeRecord};

use crate::State;
use crate::balancer_configs::BrokerList;

/// How a leader may be chosen. In each kind, a broker in maintenance ranks after all other replicas that can lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Election {
    /// The first replica if it can be, even where another one leads.
    Preferred,
    /// The current leader if it can stay, else the first replica that can lead without loss.
    Online,
    /// As `Online`, and if there is none, any living replica, whatever it misses. The best report is preferred.
    Unclean,
    /// For a partition without ISR and ELR: the replica with the best reported log.
    BestLog(Awaited),
}

/// The reports without which the best log is not elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    AllReplicas,
    /// All replicas, if the partition has no last known leader.
    LastKnownLeader,
    /// The last known leader is elected if it can lead and has not reported.
    Nothing,
}

/// The desired state of a partition. [`Self::build`] elects a leader and returns a record of the differences.
pub(crate) struct PartitionChange<'a> {
    state: State<'a>,
    topic: &'a str,
    topic_id: Uuid,
    index: i32,
    partition: &'a PartitionRegistration,
    pub election: Election,
    /// A broker that is leaving, regardless of its registration.
    gone: Option<NodeId>,
    /// About to be unfenced.
    back: Option<NodeId>,
    pub isr: Vec<NodeId>,
    pub replicas: Vec<NodeId>,
    pub removing: Vec<NodeId>,
    pub adding: Vec<NodeId>,
    pub recovery_state: LeaderRecoveryState,
    /// A replica that may have lost records.
    lost: Option<NodeId>,
    /// A replica, and the log directory that its broker has reported for it.
    reported: Option<(NodeId, Uuid)>,
}

impl<'a> PartitionChange<'a> {
    pub fn new(
        state: State<'a>,
        topic: &'a str,
        topic_id: Uuid,
        index: i32,
        partition: &'a PartitionRegistration,
    ) -> Self {
        Self {
            state,
            topic,
            topic_id,
            index,
            partition,
            election: Election::Online,
            gone: None,
            back: None,
            isr: partition.isr.clone(),
            replicas: partition.replicas.clone(),
            removing: partition.removing_replicas.clone(),
            adding: partition.adding_replicas.clone(),
            recovery_state: partition.leader_recovery_state,
            lost: None,
            reported: None,
        }
    }

    /// Elects uncleanly if the topic allows it.
    pub fn with_topics_election(mut self) -> Self {
        if self.state.unclean_election_enabled(self.topic) {
            self.election = Election::Unclean;
        }
        self
    }

    /// Takes a broker out of the in-sync replicas, and out of the election.
    pub fn without(mut self, gone: NodeId) -> Self {
        self.gone = Some(gone);
        self.isr.retain(|&replica| replica != gone);
        self
    }

    /// Like [`Self::without`], for a broker that may have lost records and must also leave the ELR.
    pub fn without_lost(self, lost: NodeId) -> Self {
        Self { lost: Some(lost), ..self.without(lost) }
    }

    /// Like [`Self::without`]. If the broker is the last member of the ISR, it becomes the [`doubted`] one.
    pub fn doubting(mut self, id: NodeId) -> Self {
        if self.isr == [id] && self.replicas.len() > 1 {
            self.recovery_state = LeaderRecoveryState::Recovering;
        }
        self.without(id)
    }

    /// Removes a replica from the ELR, because its broker may have recreated it empty. Without the ELR feature, the
    /// last member of the ISR becomes the [`doubted`] one instead.
    pub fn recreated(self, replica: NodeId) -> Self {
        let is_last = self.isr == [replica] && self.replicas.len() > 1 && !self.partition.has_leader();
        if is_last && !self.state.elr_enabled() {
            return self.doubting(replica);
        }
        Self { lost: Some(replica), ..self }
    }

    /// Records the log directory of a replica. The election already uses it.
    pub fn in_directory(self, replica: NodeId, directory: Uuid) -> Self {
        Self { reported: Some((replica, directory)), ..self }
    }

    /// Treats a broker that is about to be unfenced as active.
    pub fn with(self, back: NodeId) -> Self {
        Self { back: Some(back), ..self }
    }

    /// The record for this change; `None` if nothing changes.
    pub fn build(mut self) -> Option<MetadataRecord> {
        let partition = self.partition;
        let elr_enabled = self.state.elr_enabled();
        let mut record =
            PartitionChangeRecord { topic_id: self.topic_id, partition_id: self.index, ..Default::default() };
        self.complete_reassignment();
        let mut elr = match elr_enabled {
            true => self.eligible_leader_replicas(),
            // An ELR from before the feature was disabled can still supply a leader for a leaderless partition.
            false if partition.isr.is_empty() && self.isr.is_empty() => self.eligible_leader_replicas(),
            false => Vec::new(),
        };

        let elected = self.elect(&elr);
        self.debug_assert_election(&elected, &elr);
        if elected.leader != partition.leader {
            if elr.contains(&elected.leader) {
                self.isr = vec![elected.leader];
                elr.retain(|&replica| elr_enabled && replica != elected.leader);
            }
            record.leader = elected.leader.0;
            if elected.unclean {
                if self.replicas.len() > 1 {
                    self.log_unclean_election(elected.leader);
                }
                record.isr = Some(vec![elected.leader.0]);
                elr.clear();
                if partition.leader_recovery_state != LeaderRecoveryState::Recovering {
                    record.leader_recovery_state = LeaderRecoveryState::Recovering as i8;
                }
            }
        }
        if record.leader == NO_CHANGE
            && !partition.replicas.iter().all(|replica| self.replicas.contains(replica))
        {
            // Setting the leader increments the leader epoch, which the removed replicas must notice.
            record.leader = partition.leader.0;
        }
        if elr != partition.elr {
            record.eligible_leader_replicas = Some(ids(&elr));
        }
        if record.isr.is_none() && (!self.isr.is_empty() || elr_enabled) && self.isr != partition.isr {
            record.isr = Some(ids(&self.isr));
        }
        self.bump_on_shrink_where_needed(&mut record);
        if elr_enabled {
            self.update_last_known_leader(&mut record);
        }
        self.set_assignment(&mut record);
        if self.recovery_state != partition.leader_recovery_state {
            record.leader_recovery_state = self.recovery_state as i8;
        }
        let unchanged =
            PartitionChangeRecord { topic_id: self.topic_id, partition_id: self.index, ..Default::default() };
        if record == unchanged {
            return None;
        }
        self.assert_invariants(&record);
        Some(MetadataRecord::PartitionChange(record))
    }

    /// Asserts that the new leader can lead, and that it has all committed records unless the election is unclean.
    fn debug_assert_election(&self, elected: &Elected, elr: &[NodeId]) {
        let Self { topic, index, isr, .. } = self;
        let leader = elected.leader;
        debug_assert!(
            self.lost.is_none_or(|lost| !elr.contains(&lost)),
            "{topic}-{index}: a replica that may have lost records stays in the ELR {elr:?}",
        );
        debug_assert!(
            leader == NodeId::NONE || self.is_acceptable(leader),
            "{topic}-{index}: broker {leader} is elected, but is not active or has no online log directory",
        );
        debug_assert!(
            leader == NodeId::NONE || elected.unclean || isr.contains(&leader) || elr.contains(&leader),
            "{topic}-{index}: broker {leader} is elected cleanly from outside the ISR {isr:?} and the ELR {elr:?}",
        );
    }

    /// Asserts that `record` keeps a consistent partition consistent, and increments its epochs.
    ///
    /// Input must never abort the controller, so partitions that are already odd are exempt: another controller may
    /// have written anything, and a broker can register with a negative id, which has a special meaning as a leader.
    fn assert_invariants(&self, record: &PartitionChangeRecord) {
        let before = self.partition;
        let is_regular = is_consistent(before)
            && before.replicas.iter().chain(&self.replicas).all(|id| id.is_some())
            && before.replicas.iter().any(|id| !before.adding_replicas.contains(id));
        if !is_regular {
            return;
        }
        let (topic, index) = (self.topic, self.index);
        let after = before
            .merge(record)
            .unwrap_or_else(|error| panic!("{topic}-{index}: change {record:?} cannot be replayed: {error}"));
        assert!(
            is_consistent(&after) && !after.elr.iter().any(|id| after.isr.contains(id)),
            "{topic}-{index}: change leaves leader, ISR, ELR and replicas inconsistent: {before:?} becomes {after:?}",
        );
        let leader_epochs = after.leader_epoch.0.wrapping_sub(before.leader_epoch.0);
        let needs_new_epoch =
            after.leader != before.leader || before.replicas.iter().any(|id| !after.replicas.contains(id));
        assert!(
            after.partition_epoch.0.wrapping_sub(before.partition_epoch.0) == 1
                && (leader_epochs == 1 || leader_epochs == 0 && !needs_new_epoch),
            "{topic}-{index}: change does not increment the epochs: {before:?} becomes {after:?}",
        );
    }

    fn complete_reassignment(&mut self) {
        if self.removing.is_empty() && self.adding.is_empty() {
            return;
        }
        let kept = |list: &[NodeId]| -> Vec<NodeId> {
            list.iter().copied().filter(|replica| !self.removing.contains(replica)).collect()
        };
        let (isr, replicas, adding) = (kept(&self.isr), kept(&self.replicas), kept(&self.adding));
        let done = !isr.is_empty()
            && !replicas.is_empty()
            && adding.iter().all(|replica| isr.contains(replica))
            && (adding.len() >= self.removing.len() || replicas.iter().all(|replica| isr.contains(replica)));
        if done {
            (self.isr, self.replicas) = (isr, replicas);
            self.removing.clear();
            self.adding.clear();
        }
    }

    /// Replicas outside the ISR that hold everything committed, while the ISR is too small (KIP-966).
    /// One that was moved away holds nothing when it comes back; Apache Kafka keeps it, and elects it then.
    fn eligible_leader_replicas(&self) -> Vec<NodeId> {
        if self.isr.len() >= self.state.effective_min_isr(self.topic, self.partition.replicas.len()) {
            return Vec::new();
        }
        let candidates = self.partition.elr.iter().chain(&self.partition.isr).copied();
        let holds_all = |replica: &NodeId| {
            self.replicas.contains(replica) && !self.isr.contains(replica) && self.lost != Some(*replica)
        };
        let mut elr: Vec<NodeId> = candidates.filter(holds_all).collect();
        elr.sort_unstable();
        elr.dedup();
        elr
    }

    fn elect(&self, elr: &[NodeId]) -> Elected {
        let acceptable = |replica: NodeId| self.is_acceptable(replica);
        let valid = |replica: NodeId| {
            (self.isr.contains(&replica) || self.isr.is_empty() && elr.contains(&replica))
                && acceptable(replica)
                && doubted(self.partition).is_none()
        };
        let clean = |leader| Elected { leader, unclean: false };
        let unclean = |leader| Elected { leader, unclean: true };
        let preferred = self.replicas.first().copied().filter(|_| self.election == Election::Preferred);
        let current = Some(self.partition.leader);
        let first_choices = preferred.into_iter().chain(current);
        let candidates = first_choices.chain(self.replicas.iter().copied()).filter(|&replica| valid(replica));
        let in_maintenance = self.state.listed(BrokerList::Maintenance);
        if let Some(leader) = candidates.min_by_key(|replica| in_maintenance.contains(replica)) {
            return clean(leader);
        }
        let has_lost_all = self.state.elr_enabled() && elr.is_empty() && self.isr.is_empty()
            || doubted(self.partition).is_some();
        // A cancelled reassignment may have removed its replica since it led.
        let last_known = match self.partition.last_known_elr[..] {
            [id] if has_lost_all && self.replicas.contains(&id) => Some(id),
            _ => doubted(self.partition),
        };
        let best_log = |awaited| self.best_log(awaited, last_known, &in_maintenance);
        let leader = match (self.election, &self.replicas[..]) {
            (_, &[only]) if has_lost_all => acceptable(only).then_some(only),
            (Election::Unclean, _) => {
                best_log(Awaited::Nothing).or_else(|| self.likely_to_have_most(&in_maintenance))
            }
            // Unlike an operator's election, this one never does without the last known leader.
            (Election::BestLog(Awaited::Nothing), _) if last_known.is_some_and(acceptable) => {
                best_log(Awaited::Nothing)
            }
            (Election::BestLog(Awaited::AllReplicas), _) if has_lost_all => best_log(Awaited::AllReplicas),
            (Election::BestLog(_), _) if has_lost_all => best_log(Awaited::LastKnownLeader),
            _ => None,
        };
        let leader = leader.filter(|leader| !self.needs_consent(*leader));
        leader.map_or(clean(NodeId::NONE), unclean)
    }

    /// Returns whether electing `leader` by the best log would lose committed records according to the reports. Only an
    /// unclean election may accept that.
    ///
    /// A candidate that has itself lost records reports that loss. It may therefore be elected while another replica
    /// has not reported yet.
    fn needs_consent(&self, leader: NodeId) -> bool {
        let (reports, key) = (self.state.reports, (self.topic_id, self.index));
        let is_complete = self.replicas.iter().all(|id| reports.get(key, *id).is_some());
        let reuses_offsets = (is_complete || !reports.has_lost_records(key, leader))
            && reports.reuses_offsets(key, leader, self.state.is_tiered(self.topic));
        matches!(self.election, Election::BestLog(_)) && (reuses_offsets || self.has_lost_eligible_logs())
    }

    /// Returns whether one of the last eligible replicas has lost its log, and none of those that kept their logs can
    /// lead. No report then shows where the committed records ended.
    fn has_lost_eligible_logs(&self) -> bool {
        let (reports, key) = (self.state.reports, (self.topic_id, self.index));
        let eligible = self.replicas.iter().copied().filter(|id| self.partition.was_last_eligible(*id));
        let (lost, kept): (Vec<_>, Vec<_>) = eligible.partition(|id| reports.has_lost_log(key, *id));
        !lost.is_empty() && !kept.iter().any(|id| reports.get(key, *id).is_some() && self.is_acceptable(*id))
    }

    /// Returns the acceptable replica with the best reported log, unless an awaited replica may have a better one.
    fn best_log(
        &self,
        awaited: Awaited,
        last_known: Option<NodeId>,
        in_maintenance: &BTreeSet<NodeId>,
    ) -> Option<NodeId> {
        let (reports, key) = (self.state.reports, (self.topic_id, self.index));
        let has_reported = |replica: &NodeId| reports.get(key, *replica).is_some();
        let awaited: &[NodeId] = match (awaited, last_known) {
            // No other log is known to be better than that of the last known leader.
            (Awaited::Nothing, Some(id)) if self.is_acceptable(id) && !has_reported(&id) => return Some(id),
            (Awaited::Nothing, _) => &[],
            (Awaited::LastKnownLeader, Some(_)) => last_known.as_slice(),
            (Awaited::LastKnownLeader, None) | (Awaited::AllReplicas, _) => &self.replicas,
        };
        if !awaited.iter().all(has_reported) {
            return None;
        }
        let mut ranked = self.replicas.clone();
        ranked.retain(|id| self.is_acceptable(*id) || awaited.contains(id));
        // A replica that is being added probably has less than one that does not report.
        if ranked.iter().any(|id| !has_reported(id) && !self.adding.contains(id))
            && !last_known.is_some_and(|id| ranked.contains(&id))
        {
            ranked.retain(|id| !self.adding.contains(id));
        }
        ranked.sort_by_key(|id| {
            let has_lost_log = reports.has_lost_log(key, *id);
            (!self.is_acceptable(*id), has_lost_log, Some(*id) != last_known, in_maintenance.contains(id))
        });
        reports.best(key, &ranked).filter(|best| self.is_acceptable(*best))
    }

    fn log_unclean_election(&self, leader: NodeId) {
        let describe = |replica: &NodeId| match self.state.reports.get((self.topic_id, self.index), *replica)
        {
            Some(report) => report.to_string(),
            None => format!("broker {replica} has not reported"),
        };
        let reports = self.replicas.iter().map(describe).collect::<Vec<_>>().join(", ");
        tracing::warn!("electing broker {leader} for {}-{} uncleanly: {reports}", self.topic, self.index);
    }

    /// Returns the first acceptable replica, preferring those that no reassignment is adding, since a new replica may
    /// have copied nothing yet. Apache Kafka takes the first of all.
    fn likely_to_have_most(&self, in_maintenance: &BTreeSet<NodeId>) -> Option<NodeId> {
        let living = self.replicas.iter().copied().filter(|&replica| self.is_acceptable(replica));
        living.min_by_key(|replica| (self.adding.contains(replica), in_maintenance.contains(replica)))
    }

    fn is_acceptable(&self, replica: NodeId) -> bool {
        if self.gone == Some(replica) {
            return false;
        }
        self.state.broker(replica).is_some_and(|broker| {
            (self.back == Some(replica) || broker.is_active())
                && self.directory(replica).is_none_or(|directory| broker.has_online_directory(directory))
        })
    }

    /// Returns the log directory of a replica after this change, or `None` if the replica is being added.
    fn directory(&self, replica: NodeId) -> Option<Uuid> {
        let reported = self.reported.filter(|(id, _)| *id == replica);
        reported.map(|(_, directory)| directory).or_else(|| self.partition.directory(replica))
    }

    /// Before 3.6 brokers only noticed a smaller ISR by a new leader epoch.
    fn bump_on_shrink_where_needed(&self, record: &mut PartitionChangeRecord) {
        let shrinks = record
            .isr
            .as_ref()
            .is_some_and(|isr| !self.partition.isr.iter().all(|replica| isr.contains(&replica.0)));
        if record.leader == NO_CHANGE
            && shrinks
            && !self.state.metadata_version().keeps_leader_epoch_on_isr_shrink()
        {
            record.leader = self.partition.leader.0;
        }
    }

    /// Stores the last leader in the last known ELR while the partition has none. If the ISR had no leader when it
    /// emptied, stores its first member; Apache Kafka writes -1 there and then cannot elect a returning replica.
    fn update_last_known_leader(&self, record: &mut PartitionChangeRecord) {
        let partition = self.partition;
        let last = match partition.isr[..] {
            [first, ..] if !partition.leader.is_some() => first,
            _ => partition.leader,
        };
        let becomes_leaderless = record.isr.as_ref().is_some_and(Vec::is_empty);
        let will_have_leader =
            record.leader >= 0 || partition.leader.is_some() && record.leader != NodeId::NONE.0;
        if becomes_leaderless && partition.last_known_elr != [last] {
            record.last_known_elr = Some(vec![last.0]);
        } else if will_have_leader && !partition.last_known_elr.is_empty() {
            record.last_known_elr = Some(Vec::new());
        }
    }

    fn set_assignment(&self, record: &mut PartitionChangeRecord) {
        let partition = self.partition;
        if self.state.has_directories() {
            let directory = |&replica: &NodeId| {
                self.directory(replica).unwrap_or_else(|| self.state.default_directory(replica))
            };
            let directories: Vec<Uuid> = self.replicas.iter().map(directory).collect();
            if directories != partition.directories {
                record.directories = Some(directories);
            }
        }
        if self.replicas != partition.replicas {
            record.replicas = Some(ids(&self.replicas));
        }
        if self.removing != partition.removing_replicas {
            record.removing_replicas = Some(ids(&self.removing));
        }
        if self.adding != partition.adding_replicas {
            record.adding_replicas = Some(ids(&self.adding));
        }
    }
}

/// The partition changes of one request.
///
/// A record holds only the differences from the state that it was built on. If a request names a partition twice, the
/// second entry must therefore be decided against the result of the first. Apache Kafka decides both against the old
/// state, which can leave the leader or the ISR outside the replicas.
#[derive(Default)]
pub(crate) struct ChangeBatch {
    pub records: Vec<MetadataRecord>,
    changed: BTreeMap<(Uuid, i32), Arc<PartitionRegistration>>,
}

impl ChangeBatch {
    /// Returns the state of a partition after the changes so far.
    pub fn partition(&self, topic: &TopicImage, index: i32) -> Option<Arc<PartitionRegistration>> {
        self.changed.get(&(topic.id, index)).or_else(|| topic.partitions.get(&index)).cloned()
    }

    /// Adds the result of [`PartitionChange::build`] for the state `before`, and returns the new state.
    pub fn push(
        &mut self,
        before: &Arc<PartitionRegistration>,
        record: Option<MetadataRecord>,
    ) -> Result<Arc<PartitionRegistration>, ErrorCode> {
        let Some(MetadataRecord::PartitionChange(change)) = record else { return Ok(Arc::clone(before)) };
        let after = Arc::new(before.merge(&change).map_err(|error| {
            tracing::error!(%error, "cannot apply the change of a partition");
            ErrorCode::UnknownServerError
        })?);
        self.changed.insert((change.topic_id, change.partition_id), Arc::clone(&after));
        self.records.push(change.into());
        Ok(after)
    }
}

/// Returns the last member of the ISR if it may have lost records, so that the partition waits for the best log.
///
/// The recovery state of a partition without a leader stores that. Other controllers ignore it, and elect that member.
pub(crate) fn doubted(partition: &PartitionRegistration) -> Option<NodeId> {
    let is_held =
        !partition.has_leader() && partition.leader_recovery_state == LeaderRecoveryState::Recovering;
    match partition.isr[..] {
        [last] if is_held && partition.replicas.len() > 1 => Some(last),
        _ => None,
    }
}

/// Returns whether the ISR is a subset of the replicas and contains the leader, if there is one.
fn is_consistent(partition: &PartitionRegistration) -> bool {
    partition.isr.iter().all(|id| partition.replicas.contains(id))
        && (partition.leader == NodeId::NONE || partition.isr.contains(&partition.leader))
}

struct Elected {
    leader: NodeId,
    unclean: bool,
}

/// `Leader` of a [`PartitionChangeRecord`] that does not touch it.
const NO_CHANGE: i32 = -2;

pub(crate) fn ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}

#[cfg(test)]
mod tests {
    use ottla_metadata::MetadataImage;
    use ottla_protocol::records::metadata::PartitionRecord;

    use super::*;
    use crate::ControllerConfig;

    #[test]
    #[should_panic(expected = "t-0: change leaves leader, ISR, ELR and replicas inconsistent")]
    fn change_with_an_isr_outside_the_replicas_panics() {
        let config = ControllerConfig {
            node_id: NodeId(100),
            incarnation: None,
            cluster_id: "cluster".into(),
            static_broker: Default::default(),
            default_partitions: 1,
            default_replication_factor: 1,
            session_timeout_ms: 9000,
            heartbeat_interval_ms: 2000,
            delete_topic_enable: true,
            tokens: Default::default(),
        };
        let state = State { image: &MetadataImage::default(), config: &config, reports: &Default::default() };
        let record = PartitionRecord { replicas: vec![1, 2], isr: vec![1], leader: 1, ..Default::default() };
        let partition = PartitionRegistration::from_record(&record).unwrap();
        let mut change = PartitionChange::new(state, "t", Uuid::ONE, 0, &partition);
        change.isr.push(NodeId(3));
        change.build();
    }
}
