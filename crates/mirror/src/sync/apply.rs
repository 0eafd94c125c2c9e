//! Applies a plan to the destination.
//!
//! An operator can change a topic's state while a round runs. Each step therefore checks the broker's metadata first,
//! and skips the topics that have left the state for which it was planned.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::admin::{self, Committed};
use ottla_client::{Admin, Error, Target};
use ottla_metadata::mirrors::{PATTERN_KEYS, is_topic_config};
use ottla_mirroring::status::{Finding, HELD};
use ottla_mirroring::{Commit, NewTopic, Plan, TopicChange};
use ottla_model::{ErrorCode, LeaderEpoch, Offset};
use ottla_protocol::api::mirrors::{MirrorPartitionCount, MirrorsRequest};
use parking_lot::Mutex;
use tracing::info;

use super::node::{Node, Orders, all_mirrors, state_of};
use super::read::{Findings, REQUEST_TIMEOUT, run_all};
use crate::MirrorState;
use crate::changes::{change_state, set_topic_configs};
use crate::configs::BOOTSTRAP_SERVERS;

/// The most ACLs in one request.
const ACLS_PER_REQUEST_MAX: usize = 1000;

pub struct Applier<'a, N> {
    pub node: &'a N,
    pub admin: &'a Admin,
    pub mirror: &'a str,
    /// The orders from which the plan follows.
    pub orders: &'a Orders,
    pub findings: &'a Findings,
}

impl<N: Node> Applier<'_, N> {
    /// Applies all that it can, and reports the rest. Returns the topics that have a new state.
    pub async fn apply(&self, plan: &Plan) -> BTreeSet<String> {
        let mut creations = Vec::new();
        for topic in &plan.new_topics {
            creations.push(self.create(topic));
        }
        run_all(creations).await;
        self.add_partitions(&plan.new_partitions).await;
        self.add_acls(plan).await;
        let (uncommitted, mut commits) = (Mutex::new(BTreeSet::new()), Vec::new());
        for commit in &plan.commits {
            let uncommitted = &uncommitted;
            commits.push(async move {
                if let Err(error) = self.commit(commit).await {
                    self.findings.failed(format_args!("commit the offsets of group {}", commit.group), error);
                    uncommitted.lock().extend(commit.offsets.keys().map(|of| of.topic.clone()));
                }
            });
        }
        run_all(commits).await;
        let (uncommitted, moved, mut changes) =
            (uncommitted.into_inner(), Mutex::new(BTreeSet::new()), Vec::new());
        for (topic, change) in &plan.changes {
            let moved = &moved;
            // An offset that stays past the cut would make its group skip the records that are copied next.
            if change.from != MirrorState::LogAlignment || !uncommitted.contains(&**topic) {
                changes.push(async move {
                    match self.change(topic, change).await {
                        Ok(true) => drop(moved.lock().insert(topic.clone())),
                        Err(error) if self.is_current(topic) => {
                            self.findings.failed(format_args!("change the configs of topic {topic}"), error);
                        }
                        _ => {}
                    }
                });
            }
        }
        run_all(changes).await;
        moved.into_inner()
    }

    fn is_current(&self, topic: &str) -> bool {
        state_of(&self.node.configs(), self.mirror, topic).as_ref() == self.orders.states.get(topic)
    }

    /// Returns whether the mirror still selects what it did.
    fn has_same_configs(&self) -> bool {
        let now = all_mirrors(&self.node.configs()).remove(self.mirror).unwrap_or_default();
        let mut keys = PATTERN_KEYS.into_iter().chain([HELD, BOOTSTRAP_SERVERS]);
        keys.all(|key| now.get(key) == self.orders.configs.get(key))
    }

    async fn create(&self, topic: &NewTopic) {
        if !self.has_same_configs() {
            return;
        }
        let (name, configs) = (topic.name.clone(), topic.configs.clone().into_iter().collect());
        let new =
            admin::NewTopic { name, partitions: Some(topic.partition_count), configs, ..Default::default() };
        match self.admin.create_topic(&new).await {
            Ok(()) => info!(mirror = self.mirror, topic = topic.name, "created a mirror topic"),
            Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {}
            Err(error) => self.findings.add(Finding::TopicsFailed, format!("{}: {error}", topic.name)),
        }
    }

    async fn add_partitions(&self, counts: &BTreeMap<String, i32>) {
        for (topic, count) in counts {
            let add_partitions = vec![MirrorPartitionCount { topic: topic.as_str().into(), count: *count }];
            let mirror = Some(self.mirror.into());
            let request =
                MirrorsRequest { mirror, topics: Some(Vec::new()), preview_alignment: false, add_partitions };
            let attempt = |_| async {
                if !self.is_current(topic) {
                    return Ok(());
                }
                let response = self.admin.client().call_private(Target::Any, request.clone()).await?;
                Error::check(response.error_code, response.error_message.as_deref())?;
                let mut results = response.added_partitions.iter();
                results.try_for_each(|it| Error::check(it.error_code, it.error_message.as_deref()))
            };
            if let Err(error) = self.admin.client().retry(REQUEST_TIMEOUT, "adding partitions", attempt).await
            {
                self.findings.add(Finding::TopicsFailed, format!("{topic}: {error}"));
            }
        }
    }

    async fn add_acls(&self, plan: &Plan) {
        for acls in plan.new_acls.chunks(ACLS_PER_REQUEST_MAX) {
            if !self.has_same_configs() {
                return;
            }
            let results = match self.admin.create_acls(acls).await {
                Ok(results) => results,
                Err(error) => return self.findings.failed("create ACLs", error),
            };
            for (acl, result) in acls.iter().zip(results) {
                match result {
                    Ok(()) => {
                        info!(mirror = self.mirror, "copied the ACL {}", acl.to_string().escape_debug())
                    }
                    Err(error) => self.findings.add(Finding::AclsSkipped, format!("{acl}: {error}")),
                }
            }
        }
    }

    async fn commit(&self, Commit { group, is_share, offsets }: &Commit) -> Result<(), Error> {
        use ErrorCode::{
            IllegalGeneration, NonEmptyGroup, RebalanceInProgress, StaleMemberEpoch, UnknownMemberId,
        };
        let mut offsets = offsets.clone();
        offsets.retain(|of, _| self.is_current(&of.topic));
        let committed = if offsets.is_empty() {
            Ok(())
        } else if *is_share {
            let starts = offsets.into_iter().map(|(of, it)| (of, Offset(it.offset))).collect();
            self.admin.alter_share_offsets(group, &starts).await.and_then(|all| all.into_values().collect())
        } else {
            // A Java consumer stalls on a committed epoch above the partition's.
            let leader_epoch = LeaderEpoch::NONE;
            let committed = offsets
                .into_iter()
                .map(|(of, it)| {
                    (of, Committed { offset: Offset(it.offset), leader_epoch, metadata: it.metadata })
                })
                .collect();
            self.admin.commit_offsets(group, &committed).await
        };
        match committed.as_ref().err().and_then(Error::code) {
            // A member has joined since the group was read.
            Some(
                UnknownMemberId | NonEmptyGroup | RebalanceInProgress | IllegalGeneration | StaleMemberEpoch,
            ) => Ok(()),
            _ => committed,
        }
    }

    /// Returns whether the topic has a new state.
    async fn change(
        &self,
        topic: &str,
        TopicChange { from, to, configs }: &TopicChange,
    ) -> Result<bool, Error> {
        if !self.is_current(topic) {
            return Ok(false);
        }
        // The source's configs may not suit this cluster, which must not keep the topic from changing its state.
        let (own, copied): (Vec<_>, Vec<_>) =
            configs.clone().into_iter().partition(|(name, _)| is_topic_config(name));
        let copied = set_topic_configs(self.admin, topic, copied).await;
        match to {
            Some(to) => {
                change_state(self.admin, topic, (Some(*from), *to), own).await?;
                info!(mirror = self.mirror, topic, "the mirror topic is now {to}");
            }
            None => set_topic_configs(self.admin, topic, own).await?,
        }
        copied.map(|()| to.is_some())
    }
}
