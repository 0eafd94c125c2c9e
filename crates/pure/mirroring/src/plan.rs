//! Compares the two clusters and returns the changes. It has no I/O and no clock.
//!
//! No plan deletes a topic, a partition or an ACL, or touches a paused topic. In a stopped one, it only finishes the
//! correction of offsets.

mod acls;
mod configs;
mod offsets;

use std::collections::{BTreeMap, BTreeSet};

use ottla_auth::acl::AclBinding;
use ottla_metadata::configs::mirrors::{self, MirrorConfigs, MirrorState, PartitionSet};
use ottla_model::{Millis, TopicPartition};

use crate::configs::{if_rejected, without_defaults};
use crate::patterns::{self, Patterns, Selection};
use crate::receipts::Receipt;
use crate::snapshot::{Destination, GroupOffset, LocalTopic, Reading, Source, SourceTopic};
use crate::status::{Finding, REQUEST, SyncRequest, VERIFY, Verification};

/// The time after which unchanged offsets are committed again, so that they do not expire.
const RECOMMIT_INTERVAL_MS: i64 = 24 * 60 * 60 * 1000;
/// The least time between two alignments of a topic without an operator. An alignment does not fix every failure.
const REALIGN_INTERVAL_MS: i64 = 10_000;

/// What a round looks at.
#[derive(Clone, Debug)]
pub struct Scope {
    pub selection: Selection,
    /// Further local topics to report on, because an operator is about to adopt them.
    pub inspected: Patterns,
    /// The topics that an operator is about to stop, for which the plan has a [`Verification`].
    pub verified: Patterns,
    /// The names of stopped topics that have left the mirror. No expression starts them again.
    pub stopped: BTreeSet<String>,
}

impl Scope {
    /// Reads the scope from a mirror's configs, or returns a message that names an invalid expression.
    pub fn new(configs: &MirrorConfigs) -> Result<Self, String> {
        let stopped = configs.0.keys().filter_map(|key| key.strip_prefix(mirrors::STOPPED_PREFIX));
        Ok(Self {
            selection: Selection::new(|key| configs.get(key))?,
            inspected: Patterns::new(patterns::split(&SyncRequest::parse(configs.get(REQUEST)).inspected))?,
            verified: Patterns::new(patterns::split(configs.get(VERIFY).unwrap_or_default()))?,
            stopped: stopped.map(str::to_owned).collect(),
        })
    }

    /// Returns whether the mirror creates this topic if the source has it.
    pub fn starts(&self, topic: &str) -> bool {
        self.selection.started.matches(topic) && !self.stopped.contains(topic)
    }

    fn verifies(&self, topic: &str, state: MirrorState) -> bool {
        !matches!(state, MirrorState::Stopping | MirrorState::Stopped) && self.verified.may_match(topic)
    }
}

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
    /// The ACLs to create before the topics that they protect.
    pub new_denials: Vec<AclBinding>,
    /// The topics to create, with the destination's default replication factor.
    pub new_topics: Vec<NewTopic>,
    /// The new partition counts of topics.
    pub new_partitions: BTreeMap<String, i32>,
    /// The ACLs to create, but only if all denials have been created.
    pub new_grants: Vec<AclBinding>,
    /// The offsets to commit, without a leader epoch.
    pub commits: Vec<Commit>,
    /// The changes of topics' configs. A topic must not leave `LOG_ALIGNMENT` if one of its commits has failed.
    pub changes: BTreeMap<String, TopicChange>,
    /// What operators should know.
    pub findings: BTreeMap<Finding, Vec<String>>,
    /// What keeps the topics of [`Scope::verified`] from a planned switch.
    pub verification: Verification,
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

/// The commits for one group. Each is sent only if the earlier ones have succeeded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Commit {
    /// The group id.
    pub group: String,
    /// Whether the offsets are the start offsets of a share group.
    pub is_share: bool,
    /// The receipts to commit first.
    pub receipts: BTreeMap<TopicPartition, Receipt>,
    /// The offsets.
    pub offsets: BTreeMap<TopicPartition, GroupOffset>,
    /// The receipts to commit last.
    pub confirmations: BTreeMap<TopicPartition, Receipt>,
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
    /// The edits to make if a topic policy rejects the source's configs.
    pub if_rejected: BTreeMap<String, Option<String>>,
}

/// Returns the changes for the mirror `name`. `source` is `None` if the source has not responded.
pub fn plan(
    name: &str,
    scope: &Scope,
    source: Option<&Source>,
    destination: &Destination,
    memory: &Memory,
    now: Millis,
) -> Plan {
    let mut planner = Planner { name, scope, destination, now, plan: Plan::default() };
    let mut topics = BTreeMap::new();
    for (topic, local) in &destination.topics {
        let Some(state) = local.state_in(name) else { continue };
        let mut own = OwnTopic { name: topic, state, local, remote: None };
        match state {
            MirrorState::Stopped if local.get(mirrors::OFFSETS_PENDING).is_some() => {}
            MirrorState::Stopped => continue,
            MirrorState::Paused => {
                if scope.verifies(topic, state) {
                    planner.plan.verification.differences.push(format!("topic {topic} was not synced"));
                }
                continue;
            }
            _ => {
                own.remote = source.and_then(|source| planner.find_remote(source, &own));
                planner.update(&own, memory);
            }
        }
        topics.insert(&**topic, own);
    }
    let is_due = |at: Millis| !(0..RECOMMIT_INTERVAL_MS).contains(&(now.0 - at.0));
    planner.plan.is_recommit = memory.recommitted_at.is_none_or(is_due);
    planner.copy_offsets(source, &topics);
    match source {
        Some(source) => {
            planner.discover(source);
            planner.copy_acls(source, &topics);
        }
        None if scope.verified.is_empty() => {}
        None => planner.plan.verification.differences.push("the source has not responded".to_owned()),
    }
    planner.plan
}

struct Planner<'a> {
    name: &'a str,
    scope: &'a Scope,
    destination: &'a Destination,
    now: Millis,
    plan: Plan,
}

/// A topic of the mirror for which a round has work.
#[derive(Clone, Copy)]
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

    /// Returns whether the source's topic has fewer partitions, which only a re-creation can cause.
    fn has_shrunk(&self) -> bool {
        self.remote.is_some_and(|remote| self.local.is_larger_than(remote))
    }

    /// Returns the source's topic if the local one is, or is becoming, its copy. A re-created topic is another one.
    fn original(&self) -> Option<&'a SourceTopic> {
        let is_copy = match self.state {
            _ if self.has_shrunk() => false,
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

/// Returns the edit that lets the finished partitions of a `STOPPING` topic accept writes, while others cannot finish.
fn writable_edit(local: &LocalTopic) -> Option<(String, Option<String>)> {
    let known = local.writable();
    let all: PartitionSet =
        (0..local.partitions.len() as i32).filter(|it| local.has_finished(*it, &known)).collect();
    (all != known && !local.is_step_done()).then(|| (mirrors::WRITABLE.to_owned(), Some(all.to_string())))
}

impl Planner<'_> {
    fn find(&mut self, finding: Finding, item: impl ToString) {
        self.plan.findings.entry(finding).or_default().push(item.to_string());
    }

    fn verifies(&self, topic: &str) -> bool {
        let state = self.destination.topics.get(topic).and_then(|it| it.state_in(self.name));
        state.is_some_and(|state| self.scope.verifies(topic, state))
    }

    /// Returns the source's topic with the name of `own`, and reports why it cannot be copied.
    fn find_remote<'s>(&mut self, source: &'s Source, own: &OwnTopic<'_>) -> Option<&'s SourceTopic> {
        let remote = source.topics.get(own.name);
        let own = OwnTopic { remote, ..*own };
        if remote.is_none() {
            self.find(Finding::TopicsMissing, own.name);
        } else if is_loop(source, own.name, Some(own.local)) {
            self.find(Finding::TopicsLooped, own.name);
            return None;
        } else if own.has_shrunk() {
            self.find(Finding::TopicsShrunk, own.name);
        } else if own.is_recreated() {
            self.find(Finding::TopicsRecreated, own.name);
        }
        remote
    }

    /// Plans the partitions, the configs and the next state of one of the mirror's topics.
    fn update(&mut self, own: &OwnTopic<'_>, memory: &Memory) {
        let OwnTopic { name, state, local, .. } = *own;
        let (mut change, original) = (
            TopicChange { from: state, to: None, configs: BTreeMap::new(), if_rejected: BTreeMap::new() },
            own.original(),
        );
        let mut followed = None;
        if let Some(remote) = original.filter(|_| state != MirrorState::Stopping) {
            if remote.partition_count as usize > local.partitions.len() {
                self.plan.new_partitions.insert(name.to_owned(), remote.partition_count);
            }
            // A failed topic may hold the only copy of its records, which another cleanup policy could delete.
            if !local.has_failed() {
                followed = self.copy_configs(name, remote, &local.configs);
            }
        }
        let may_be_compacted = followed.as_ref().map(|it| it.may_be_compacted);
        if let Some(followed) = followed {
            change.if_rejected = if_rejected(&followed.edits, &local.configs);
            change.configs = followed.edits;
        }
        if self.scope.verifies(name, state) && (may_be_compacted.is_none() || !change.configs.is_empty()) {
            self.plan.verification.differences.push(format!("the configs of {name} differ or are unknown"));
        }
        if state == MirrorState::Stopping {
            // The retention is about to take effect.
            change.configs = without_defaults(&self.scope.selection, &local.configs);
            change.configs.extend(writable_edit(local));
        }
        let has_same_id = own.has_same_id();
        let is_rested = |at: &Millis| !(0..REALIGN_INTERVAL_MS).contains(&(self.now.0 - at.0));
        change.to = match state {
            MirrorState::Stopping if local.is_step_done() => Some(MirrorState::Stopped),
            // Only this round sees which offsets are past the cut, so it needs all local groups. A source that cannot
            // list its own must not keep its records from being copied.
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
        self.stamp(local, may_be_compacted, &mut change);
        if change.to.is_some() || !change.configs.is_empty() {
            self.plan.changes.insert(name.to_owned(), change);
        }
    }

    /// Plans the topics that the source has and the destination lacks, and reports those that cannot be mirrored.
    fn discover(&mut self, source: &Source) {
        let (scope @ Scope { selection, inspected, .. }, destination, mirror) =
            (self.scope, self.destination, self.name);
        let is_active = |name: &str| {
            destination
                .topics
                .get(name)
                .and_then(|it| it.state_in(mirror))
                .is_some_and(MirrorState::is_read_only)
        };
        for (name, remote) in source.topics.iter().filter(|(name, _)| !is_active(name)) {
            let (local, is_started) = (destination.topics.get(name), scope.starts(name));
            let is_wanted = is_started && local.is_none_or(|it| it.state_in(mirror).is_none());
            let is_verified = is_wanted && scope.verified.may_match(name);
            match local {
                _ if !(is_started || inspected.matches(name)) || selection.excludes_topic(name) => {}
                // The records of such a topic come from this cluster.
                _ if is_loop(source, name, local) => self.find(Finding::TopicsLooped, name),
                Some(local) if inspected.matches(name) && local.is_larger_than(remote) => {
                    self.find(Finding::TopicsShrunk, name);
                }
                Some(_) if is_wanted => {
                    self.find(Finding::TopicsConflicting, name);
                    let obstacle = format!("topic {name} is not copied, because it already exists here");
                    self.plan.verification.obstacles.extend(is_verified.then_some(obstacle));
                }
                None if is_wanted => {
                    self.create(name, remote);
                    let difference = format!("topic {name} has not been created here");
                    self.plan.verification.differences.extend(is_verified.then_some(difference));
                }
                _ => {}
            }
        }
        let named =
            selection.started.names().iter().filter(|name| !inspected.matches(name) && scope.starts(name));
        let adoptable = destination.topics.keys().filter(|name| inspected.matches(name));
        for name in adoptable.chain(named) {
            if !source.topics.contains_key(name) && !is_active(name) && !selection.excludes_topic(name) {
                self.find(Finding::TopicsMissing, name);
            }
        }
    }

    fn create(&mut self, name: &str, remote: &SourceTopic) {
        if remote.partition_count == 0 {
            return;
        }
        let Some(followed) = self.copy_configs(name, remote, &BTreeMap::new()) else {
            return self
                .find(Finding::TopicsFailed, format!("{name}: the source has not described its configs"));
        };
        let mut configs: BTreeMap<_, _> =
            followed.edits.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        if followed.may_be_compacted {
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
