//! Applies a plan in the order of the broker's own loop: new topics, commits, copied configs, and changes of state.
//!
//! Each step skips the topics that have left, in the broker's metadata, the state for which it was planned.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use ottla_metadata::configs::mirrors::{self, MirrorState};
use ottla_mirroring::receipts::{self, Receipt};
use ottla_mirroring::{Commit, NewTopic, Plan, TopicChange};
use ottla_model::{ConfigResourceType, ErrorCode, TopicPartition};
use ottla_protocol::api::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use ottla_server::node::Node;
use tokio::time::{Instant, timeout};

use super::peer::GROUP_TIMEOUT;
use super::{Orders, Rounds};
use crate::cluster::mirroring::requests::{Edits, NO_MEMBER, Offsets, alter_configs, commit_offsets};
use crate::cluster::mirroring::state::SiteState;
use crate::cluster::session::Session;

/// The orders from which a plan follows.
#[derive(Clone, Copy)]
struct Basis<'a> {
    node: &'a Node,
    mirror: &'a str,
    orders: &'a Orders,
    /// When the round began to read.
    began: Instant,
}

impl Basis<'_> {
    /// Returns the topics that are still in their planned state. There are none if another broker has taken over.
    fn current_topics(self) -> BTreeSet<String> {
        let now = Orders::read(&self.node.image(), self.node.id().0, self.mirror);
        let states = now.into_iter().flat_map(|now| now.states);
        states.filter(|(topic, state)| self.orders.states.get(topic) == Some(state)).map(|it| it.0).collect()
    }
}

impl Rounds {
    /// Applies all that it can. Returns whether every commit has succeeded.
    pub(super) async fn apply(&mut self, orders: &Orders, began: Instant, plan: &Plan) -> bool {
        if !plan.new_partitions.is_empty() || !plan.new_denials.is_empty() || !plan.new_grants.is_empty() {
            self.local.actor.fail(format!("a plan adds partitions or ACLs that no source has: {plan:?}"));
        }
        if !plan.new_topics.is_empty() && self.orders().is_some_and(|now| now.configs == orders.configs) {
            let topics = plan.new_topics.iter().map(creatable).collect();
            self.local.ask(&CreateTopicsRequest { topics, timeout_ms: 1_000, ..Default::default() }).await;
        }
        let (node, mut commits) = (self.node.clone(), Vec::new());
        let basis = Basis { node: &node, mirror: self.name, orders, began };
        for it in &plan.commits {
            self.note(format!("commits for {}: {}", it.group, summary(it)));
        }
        for (lane, it) in self.local.lanes(plan.commits.len()).iter_mut().zip(&plan.commits) {
            commits.push(commit(lane, basis, it));
        }
        let (mut is_complete, mut was_refused, mut uncorrected) = (true, false, BTreeSet::new());
        for ((has_receipts, result), it) in join_all(commits).await.into_iter().zip(&plan.commits) {
            if let Err(error) = result {
                self.note(format!("cannot commit for {}: {}", it.group, error.name()));
                is_complete = false;
                was_refused |= error == ErrorCode::BrokerNotAvailable;
            }
            uncorrected.extend(it.receipts.keys().filter(|_| !has_receipts).map(|of| of.topic.to_string()));
            uncorrected
                .extend(it.confirmations.keys().filter(|_| result.is_err()).map(|of| of.topic.to_string()));
        }
        if was_refused {
            return false;
        }
        let (current, mut copies, mut steps) = (basis.current_topics(), Vec::new(), Vec::new());
        for (topic, TopicChange { from, to, configs, .. }) in &plan.changes {
            if !current.contains(topic) || *from == MirrorState::LogAlignment && uncorrected.contains(topic) {
                continue;
            }
            let is_stopping = *from == MirrorState::Stopping;
            let (mut own, copied): (Edits, Edits) = configs.clone().into_iter().partition(|(name, _)| {
                is_stopping || mirrors::is_topic_config(name) && name != mirrors::UNKNOWN_CONFIGS
            });
            let to = to.or(is_stopping.then_some(*from));
            own.extend(to.map(|to| (mirrors::STATE.to_owned(), Some(from.conditional_change(to)))));
            copies.extend((!copied.is_empty()).then_some((topic.as_str(), copied)));
            steps.extend((!own.is_empty()).then_some((topic.as_str(), own)));
        }
        for edits in [copies, steps] {
            if !edits.is_empty() {
                let response = self.local.ask(&alter_configs(ConfigResourceType::Topic, &edits)).await;
                let codes = response.map(|it| Vec::from_iter(it.responses.iter().map(|it| it.error_code)));
                self.note(format!("has sent {edits:?}, with the error codes {codes:?}"));
            }
        }
        is_complete
    }
}

fn creatable(topic: &NewTopic) -> CreatableTopic {
    let config = |(name, value): (&String, &String)| CreatableTopicConfig {
        name: name.as_str().into(),
        value: Some(value.as_str().into()),
    };
    CreatableTopic {
        name: topic.name.as_str().into(),
        num_partitions: topic.partition_count,
        replication_factor: -1,
        configs: topic.configs.iter().map(config).collect(),
        ..Default::default()
    }
}

/// Describes a commit for the event log.
fn summary(commit: &Commit) -> String {
    let offsets = commit.offsets.iter().map(|(of, it)| format!("{of} at {}", it.offset));
    let receipts = commit.receipts.iter().map(|(of, it)| format!("{of} with {it:?}"));
    Vec::from_iter(offsets.chain(receipts)).join(", ")
}

/// Returns whether the receipts are stored, and the result of the whole commit.
async fn commit(
    session: &mut Session<SiteState>,
    basis: Basis<'_>,
    it: &Commit,
) -> (bool, Result<(), ErrorCode>) {
    use ErrorCode::{
        IllegalGeneration, NonEmptyGroup, RebalanceInProgress, StaleMemberEpoch, UnknownMemberId,
    };
    let receipts_group = receipts::group_of(&it.group);
    if let Err(error) = commit_current(session, basis, &receipts_group, encoded(&it.receipts)).await {
        return (false, Err(error));
    }
    let result = match commit_current(session, basis, &it.group, it.offsets.clone()).await {
        // A member has joined since the group was read. The receipts keep the commit pending.
        Err(UnknownMemberId | NonEmptyGroup | RebalanceInProgress | IllegalGeneration | StaleMemberEpoch) => {
            Ok(())
        }
        Err(error) => Err(error),
        Ok(()) => commit_current(session, basis, &receipts_group, encoded(&it.confirmations)).await,
    };
    (true, result)
}

fn encoded(receipts: &BTreeMap<TopicPartition, Receipt>) -> Offsets {
    receipts.iter().map(|(of, it)| (of.clone(), it.encode())).collect()
}

async fn commit_current(
    session: &mut Session<SiteState>,
    basis: Basis<'_>,
    group: &str,
    mut offsets: Offsets,
) -> Result<(), ErrorCode> {
    let current = basis.current_topics();
    offsets.retain(|of, _| current.contains(&*of.topic));
    if offsets.is_empty() {
        return Ok(());
    }
    if !basis.node.broker().session.is_alive_since(basis.began, Instant::now()) {
        return Err(ErrorCode::BrokerNotAvailable);
    }
    let result = timeout(GROUP_TIMEOUT, commit_offsets(session, group, NO_MEMBER, &offsets)).await;
    result.unwrap_or(Err(ErrorCode::RequestTimedOut))
}
