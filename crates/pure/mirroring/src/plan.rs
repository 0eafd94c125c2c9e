//! Compares the two clusters and returns the changes. It has no I/O and no clock.
//!
//! No plan deletes a topic, a partition or an ACL, or touches a topic that is paused or stopped.

mod acls;
mod configs;
mod offsets;

use std::collections::BTreeMap;

use ottla_auth::acl::AclBinding;
use ottla_metadata::mirrors::{self, MirrorState};
use ottla_model::{Millis, TopicPartition};

use crate::patterns::{Patterns, Selection};
use crate::snapshot::{Destination, GroupOffset, LocalTopic, Reading, Source, SourceTopic};
use crate::status::Finding;

/// The time after which unchanged offsets are committed again, so that they do not expire.
const RECOMMIT_INTERVAL_MS: i64 = 24 * 60 * 60 * 1000;
/// The least time between two alignments of a topic without an operator. An alignment does not fix every failure.
const REALIGN_INTERVAL_MS: i64 = 10_000;

/// What a loop remembers between rounds. Losing it only repeats work.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    /// When all offsets were last committed, including the unchanged ones.
    pub recommitted_at: Option<Millis>,
    /// When topics were last aligned without an operator.
    pub realigned_at: BTreeMap<String, Millis>,
}

/// The changes of one round, in the order in which to apply them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// The topics to create, with the destination's default replication factor.
    pub new_topics: Vec<NewTopic>,
    /// The new partition counts of topics.
    pub new_partitions: BTreeMap<String, i32>,
    /// The ACLs to create.
    pub new_acls: Vec<AclBinding>,
    /// The offsets to commit, without a leader epoch.
    pub commits: Vec<Commit>,
    /// The changes of topics' configs. A topic must not leave `LOG_ALIGNMENT` if one of its commits has failed.
    pub changes: BTreeMap<String, TopicChange>,
    /// What operators should know.
    pub findings: BTreeMap<Finding, Vec<String>>,
    /// Whether `commits` includes the unchanged offsets.
    pub is_recommit: bool,
    /// The shortest interval at which a topic needs a new `mirror.caught.up.timestamp`.
    pub timestamp_interval_ms: Option<i64>,
}

/// A mirror topic to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    /// The name, which is the same in both clusters.
    pub name: String,
    /// The number of partitions.
    pub partition_count: i32,
    /// All its configs, including the mirror's.
    pub configs: BTreeMap<String, String>,
}

/// Offsets for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// The group id.
    pub group: String,
    /// Whether the offsets are the start offsets of a share group.
    pub is_share: bool,
    /// The offsets.
    pub offsets: BTreeMap<TopicPartition, GroupOffset>,
}

/// A change of one topic's configs. It is void if the topic is no longer in the state `from`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicChange {
    /// The state for which the change was planned.
    pub from: MirrorState,
    /// The next `mirror.state`, if that changes.
    pub to: Option<MirrorState>,
    /// The other configs to set, or with `None` to remove.
    pub configs: BTreeMap<String, Option<String>>,
}

/// Returns the changes for the mirror `name`. `source` is `None` if the source has not responded. `inspected` selects
/// further local topics to report on, because an operator is about to adopt them.
pub fn plan(
    name: &str,
    (selection, inspected): (&Selection, &Patterns),
    source: Option<&Source>,
    destination: &Destination,
    memory: &Memory,
    now: Millis,
) -> Plan {
    let mut planner = Planner { name, selection, destination, now, plan: Plan::default() };
    let mut copied = BTreeMap::new();
    for (topic, local) in &destination.topics {
        let Some(state) = local.state_in(name).filter(|it| it.is_read_only() && *it != MirrorState::Paused)
        else {
            continue;
        };
        let remote = source.and_then(|source| source.topics.get(topic));
        let mut own = OwnTopic { name: topic, state, local, remote };
        match source {
            Some(_) if remote.is_none() => planner.find(Finding::TopicsMissing, topic),
            Some(source) if is_loop(source, topic, Some(local)) => {
                planner.find(Finding::TopicsLooped, topic);
                own.remote = None;
            }
            _ if own.is_recreated() => planner.find(Finding::TopicsRecreated, topic),
            _ => {}
        }
        planner.update(&own, memory);
        if own.original().is_some() {
            copied.insert(&**topic, own);
        }
    }
    if let Some(source) = source {
        planner.discover(source, inspected);
        let is_due = |at: Millis| !(0..RECOMMIT_INTERVAL_MS).contains(&(now.0 - at.0));
        planner.plan.is_recommit = memory.recommitted_at.is_none_or(is_due);
        planner.copy_offsets(source, &copied);
        planner.copy_acls(source, &copied);
    }
    planner.plan
}

struct Planner<'a> {
    name: &'a str,
    selection: &'a Selection,
    destination: &'a Destination,
    now: Millis,
    plan: Plan,
}

/// A topic of the mirror that is neither paused nor stopped.
struct OwnTopic<'a> {
    name: &'a str,
    state: MirrorState,
    local: &'a LocalTopic,
    remote: Option<&'a SourceTopic>,
}

impl<'a> OwnTopic<'a> {
    /// Returns whether the source's topic has the id that the local one has stored. Both may have none.
    fn has_same_id(&self) -> bool {
        let id = self.remote.and_then(|remote| remote.id).map(|id| id.to_string());
        id.is_none() || id.as_deref() == self.local.get(mirrors::SOURCE_TOPIC_ID)
    }

    fn is_recreated(&self) -> bool {
        self.local.get(mirrors::SOURCE_TOPIC_ID).is_some() && !self.has_same_id()
    }

    /// Returns the source's topic if the local one is, or is becoming, its copy. A re-created topic is another one.
    fn original(&self) -> Option<&'a SourceTopic> {
        let is_copy = match self.state {
            MirrorState::LogAlignment => !self.is_recreated(),
            _ if self.has_same_id() => true,
            // The source may have been upgraded to a release with topic ids.
            MirrorState::Mirroring => {
                self.local.get(mirrors::SOURCE_TOPIC_ID).is_none() && !self.local.has_failed()
            }
            _ => false,
        };
        self.remote.filter(|_| is_copy)
    }
}

/// Returns whether the source's topic is itself a read-only copy of the destination's.
fn is_loop(source: &Source, name: &str, local: Option<&LocalTopic>) -> bool {
    let copied_id = source.topics.get(name).and_then(|topic| {
        let Reading::Known(configs) = &topic.configs else { return None };
        MirrorState::parse(&configs.get(mirrors::STATE)?.0).filter(|state| state.is_read_only())?;
        Some(&configs.get(mirrors::SOURCE_TOPIC_ID)?.0)
    });
    source.looped.contains(name)
        || copied_id.zip(local).is_some_and(|(id, local)| *id == local.id.to_string())
}

impl Planner<'_> {
    fn find(&mut self, finding: Finding, item: impl ToString) {
        self.plan.findings.entry(finding).or_default().push(item.to_string());
    }

    /// Plans the partitions, the configs and the next state of one of the mirror's topics.
    fn update(&mut self, own: &OwnTopic<'_>, memory: &Memory) {
        let OwnTopic { name, state, local, .. } = *own;
        let (mut change, original) =
            (TopicChange { from: state, to: None, configs: BTreeMap::new() }, own.original());
        if let Some(remote) = original.filter(|_| state != MirrorState::Stopping) {
            if remote.partition_count as usize > local.partitions.len() {
                self.plan.new_partitions.insert(name.to_owned(), remote.partition_count);
            }
            // A failed topic may hold the only copy of its records, which another cleanup policy could delete.
            if !local.has_failed() {
                change.configs = self.copy_configs(name, remote, &local.configs);
            }
        }
        let has_same_id = own.has_same_id();
        let is_rested = |at: &Millis| !(0..REALIGN_INTERVAL_MS).contains(&(self.now.0 - at.0));
        change.to = match state {
            MirrorState::Stopping if local.is_step_done() => Some(MirrorState::Stopped),
            // This is the only round that may lower offsets, so it needs all local groups. A source that cannot list
            // its own must not keep its records from being copied.
            MirrorState::LogAlignment if local.is_step_done() && original.is_some() => {
                self.destination.has_all_groups.then_some(MirrorState::Mirroring)
            }
            MirrorState::Mirroring if local.has_failed() && original.is_some() && has_same_id => {
                let is_allowed =
                    local.get(mirrors::UNCLEAN_ELECTION).is_some_and(|it| it.eq_ignore_ascii_case("true"));
                (is_allowed && memory.realigned_at.get(name).is_none_or(is_rested))
                    .then_some(MirrorState::LogAlignment)
            }
            _ => None,
        };
        let is_copying = change.to.unwrap_or(state) == MirrorState::Mirroring;
        if let Some(id) = original.and_then(|remote| remote.id).filter(|_| is_copying && !has_same_id) {
            change.configs.insert(mirrors::SOURCE_TOPIC_ID.to_owned(), Some(id.to_string()));
        }
        self.stamp(local, &mut change);
        if change.to.is_some() || !change.configs.is_empty() {
            self.plan.changes.insert(name.to_owned(), change);
        }
    }

    /// Plans the topics that the source has and the destination lacks, and reports those that cannot be mirrored.
    fn discover(&mut self, source: &Source, inspected: &Patterns) {
        let (selection, destination, mirror) = (self.selection, self.destination, self.name);
        let is_active = |name: &str| {
            destination
                .topics
                .get(name)
                .and_then(|it| it.state_in(mirror))
                .is_some_and(MirrorState::is_read_only)
        };
        for (name, remote) in source.topics.iter().filter(|(name, _)| !is_active(name)) {
            let (local, is_started) = (destination.topics.get(name), selection.started.matches(name));
            match local {
                _ if !(is_started || inspected.matches(name)) || selection.excludes_topic(name) => {}
                _ if is_loop(source, name, local) => self.find(Finding::TopicsLooped, name),
                Some(local) if is_started && local.state_in(mirror).is_none() => {
                    self.find(Finding::TopicsConflicting, name);
                }
                None if is_started && remote.partition_count > 0 => self.create(name, remote),
                _ => {}
            }
        }
        let named = selection.started.names().iter().filter(|name| !inspected.matches(name));
        let adoptable = destination.topics.keys().filter(|name| inspected.matches(name));
        for name in adoptable.chain(named) {
            if !source.topics.contains_key(name) && !is_active(name) && !selection.excludes_topic(name) {
                self.find(Finding::TopicsMissing, name);
            }
        }
    }

    fn create(&mut self, name: &str, remote: &SourceTopic) {
        if remote.configs == Reading::Unknown {
            return self
                .find(Finding::TopicsFailed, format!("{name}: the source has not described its configs"));
        }
        let copied = self.copy_configs(name, remote, &BTreeMap::new());
        let mut configs: BTreeMap<_, _> =
            copied.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        if configs::is_compacted(configs.get("cleanup.policy").map(String::as_str)) {
            // An empty log has no key whose tombstone it could have missed.
            configs.insert(mirrors::CAUGHT_UP_TIMESTAMP.to_owned(), self.now.0.to_string());
        }
        configs.insert(mirrors::NAME.to_owned(), self.name.to_owned());
        configs.insert(mirrors::STATE.to_owned(), MirrorState::Mirroring.name().to_owned());
        configs.extend(remote.id.map(|id| (mirrors::SOURCE_TOPIC_ID.to_owned(), id.to_string())));
        self.plan.new_topics.push(NewTopic {
            name: name.to_owned(),
            partition_count: remote.partition_count,
            configs,
        });
    }
}
