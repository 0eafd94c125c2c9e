//! Applies a plan to the destination.
//!
//! An operator can change a topic's state while a round runs. Each step therefore checks the broker's metadata first,
//! and skips the topics that have left the state for which it was planned.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_client::admin::{self, AclBinding, Committed};
use ottla_client::{Admin, Error, Target};
use ottla_metadata::configs::mirrors::{PATTERN_KEYS, UNKNOWN_CONFIGS, is_topic_config};
use ottla_mirroring::receipts::{self, Receipt};
use ottla_mirroring::snapshot::GroupOffset;
use ottla_mirroring::status::{Finding, HELD};
use ottla_mirroring::{Commit, NewTopic, Plan, TopicChange};
use ottla_model::{ErrorCode, LeaderEpoch, Offset, TopicPartition};
use ottla_protocol::api::mirrors::{MirrorPartitionCount, MirrorsRequest};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::info;

use super::node::{Node, Orders, all_mirrors, state_of};
use super::steps::{Findings, REQUEST_TIMEOUT, run_all};
use crate::MirrorState;
use crate::changes::{TopicEdit, edit_topics};
use crate::configs::BOOTSTRAP_SERVERS;

/// The most ACLs in one request.
const ACLS_PER_REQUEST_MAX: usize = 1000;

pub struct Applier<'a, N> {
    pub node: &'a N,
    pub admin: &'a Admin,
    pub mirror: &'a str,
    /// The orders from which the plan follows.
    pub orders: &'a Orders,
    /// When the round began to read.
    pub began: Instant,
    pub findings: &'a Findings,
}

impl<N: Node> Applier<'_, N> {
    /// Fails if a plan changes anything, and another broker may have run a round since this one began. A stale plan
    /// could restore a revoked grant, an old cleanup policy or an old offset.
    pub fn check_fresh(&self, plan: &Plan) -> Result<(), Error> {
        let has_acls = !plan.new_denials.is_empty() || !plan.new_grants.is_empty();
        let has_topics = !plan.new_topics.is_empty() || !plan.changes.is_empty();
        if has_acls || has_topics || !plan.commits.is_empty() { self.check_designated() } else { Ok(()) }
    }

    /// Applies all that it can, and reports the rest. Returns the topics that have a new state.
    pub async fn apply(&self, plan: &Plan) -> BTreeSet<String> {
        let has_denials = self.add_acls(&plan.new_denials).await;
        let mut creations = Vec::new();
        for topic in &plan.new_topics {
            creations.push(self.create(topic));
        }
        run_all(creations).await;
        self.add_partitions(&plan.new_partitions).await;
        // A grant must not be in force without the denials that limit it.
        if has_denials {
            self.add_acls(&plan.new_grants).await;
        }
        let was_refused = AtomicBool::new(false);
        let (uncorrected, mut commits) = (Mutex::new(BTreeSet::new()), Vec::new());
        for commit in &plan.commits {
            let (uncorrected, was_refused) = (&uncorrected, &was_refused);
            commits.push(async move {
                let (group, mut result) =
                    (&commit.group, self.commit_receipts(&commit.group, &commit.receipts).await);
                match result {
                    Ok(()) => result = self.commit(commit).await,
                    Err(_) => uncorrected.lock().extend(commit.receipts.keys().map(|of| of.topic.clone())),
                }
                if let Err(error) = result {
                    was_refused
                        .fetch_or(error.code() == Some(ErrorCode::BrokerNotAvailable), Ordering::Relaxed);
                    self.findings.failed(format_args!("commit the offsets of group {group}"), error);
                    uncorrected.lock().extend(commit.confirmations.keys().map(|of| of.topic.clone()));
                }
            });
        }
        run_all(commits).await;
        // A stop must not pass the last copy of the offsets, which the next round repeats.
        if was_refused.into_inner() {
            return BTreeSet::new();
        }
        // An offset that stays past the cut would make its group skip the records that are copied next. Every lowering
        // has a confirmation.
        let uncorrected = uncorrected.into_inner();
        let is_due = |(topic, change): &(&String, &TopicChange)| {
            change.from != MirrorState::LogAlignment || !uncorrected.contains(topic.as_str())
        };
        self.change(plan.changes.iter().filter(is_due).collect()).await
    }

    fn is_current(&self, topic: &str) -> bool {
        state_of(&self.node.configs(), self.mirror, topic).as_ref() == self.orders.states.get(topic)
    }

    /// Checks that no other broker can have taken over during the round. A commit has no condition, so a late one would
    /// replace that broker's, and then pass for a commit of the group's consumers.
    fn check_designated(&self) -> Result<(), Error> {
        if self.node.is_surely_designated(self.began) {
            return Ok(());
        }
        let message = "this broker may have lost its session with the controller";
        Error::check(ErrorCode::BrokerNotAvailable.code(), Some(message))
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

    /// Returns whether all ACLs have been created.
    async fn add_acls(&self, all: &[AclBinding]) -> bool {
        let mut has_all = true;
        for acls in all.chunks(ACLS_PER_REQUEST_MAX) {
            if !self.has_same_configs() {
                return false;
            }
            let results = self.admin.create_acls(acls).await;
            let Ok(results) = results.map_err(|error| self.findings.failed("create ACLs", error)) else {
                return false;
            };
            for (acl, result) in acls.iter().zip(results) {
                has_all &= result.is_ok();
                match result {
                    Ok(()) => {
                        info!(mirror = self.mirror, "copied the ACL {}", acl.to_string().escape_debug())
                    }
                    Err(error) => self.findings.failed(format_args!("create the ACL {acl}"), error),
                }
            }
        }
        has_all
    }

    async fn commit_receipts(
        &self,
        group: &str,
        all: &BTreeMap<TopicPartition, Receipt>,
    ) -> Result<(), Error> {
        let encoded = all.iter().map(|(of, it)| (of.clone(), it.encode())).collect();
        self.commit_offsets(&receipts::group_of(group), encoded).await
    }

    /// Commits the offsets, and then their confirmations.
    async fn commit(&self, commit: &Commit) -> Result<(), Error> {
        use ErrorCode::{
            IllegalGeneration, NonEmptyGroup, RebalanceInProgress, StaleMemberEpoch, UnknownMemberId,
        };
        let Commit { group, is_share, offsets, confirmations, .. } = commit;
        let committed = match is_share {
            true => {
                let current = offsets.iter().filter(|(of, _)| self.is_current(&of.topic));
                match BTreeMap::from_iter(current.map(|(of, it)| (of.clone(), Offset(it.offset)))) {
                    starts if starts.is_empty() => Ok(()),
                    starts => {
                        self.check_designated()?;
                        let results = self.admin.alter_share_offsets(group, &starts).await;
                        results.and_then(|it| it.into_values().collect())
                    }
                }
            }
            false => self.commit_offsets(group, offsets.clone()).await,
        };
        match committed.as_ref().err().and_then(Error::code) {
            // A member has joined since the group was read. The receipts keep the commit pending.
            Some(
                UnknownMemberId | NonEmptyGroup | RebalanceInProgress | IllegalGeneration | StaleMemberEpoch,
            ) => Ok(()),
            _ if committed.is_err() => committed,
            _ => self.commit_receipts(group, confirmations).await,
        }
    }

    async fn commit_offsets(
        &self,
        group: &str,
        offsets: BTreeMap<TopicPartition, GroupOffset>,
    ) -> Result<(), Error> {
        // A Java consumer stalls on a committed epoch above the partition's.
        let leader_epoch = LeaderEpoch::NONE;
        let committed =
            |it: GroupOffset| Committed { offset: Offset(it.offset), leader_epoch, metadata: it.metadata };
        let current = offsets.into_iter().filter(|(of, _)| self.is_current(&of.topic));
        match BTreeMap::from_iter(current.map(|(of, it)| (of, committed(it)))) {
            offsets if offsets.is_empty() => Ok(()),
            offsets => {
                self.check_designated()?;
                self.admin.commit_offsets(group, &offsets).await
            }
        }
    }

    /// Returns the topics that have a new state.
    async fn change(&self, mut changes: BTreeMap<&String, &TopicChange>) -> BTreeSet<String> {
        changes.retain(|topic, _| self.is_current(topic));
        let (metadata, mut copies, mut steps) = (self.admin.client().metadata(), Vec::new(), Vec::new());
        for (topic, TopicChange { from, to, configs, .. }) in &changes {
            // The source's configs may not suit this cluster, which must not keep the topic from changing its state.
            // Those of a stop are not the source's, and keep its records.
            let is_stopping = *from == MirrorState::Stopping;
            let (own, copied) = configs
                .clone()
                .into_iter()
                .partition(|(name, _)| is_stopping || is_topic_config(name) && name != UNKNOWN_CONFIGS);
            copies.push(TopicEdit::new(topic, 0, copied));
            let step = TopicEdit::new(topic, metadata.topic(topic).map_or(1, |it| it.partitions.len()), own);
            steps.push(match to.or(is_stopping.then_some(*from)) {
                Some(to) => step.with_state(Some(*from), to),
                None => step,
            });
        }
        let (copied, mut marks, mut timings) =
            (edit_topics(self.admin, copies).await, Vec::new(), Vec::new());
        for (topic, change) in &changes {
            if matches!(copied.get(*topic), Some(Err(it)) if it.code() == Some(ErrorCode::PolicyViolation)) {
                // The policy may reject the timing too.
                let (mark, timing) =
                    change.if_rejected.clone().into_iter().partition(|(name, _)| name == UNKNOWN_CONFIGS);
                marks.push(TopicEdit::new(topic, 0, mark));
                timings.push(TopicEdit::new(topic, 0, timing));
            }
        }
        let (marked, timed) = (edit_topics(self.admin, marks).await, edit_topics(self.admin, timings).await);
        let stepped = edit_topics(self.admin, steps).await;
        for (topic, result) in copied.iter().chain(&marked).chain(&timed).chain(&stepped) {
            if let Some(error) = result.as_ref().err().filter(|_| self.is_current(topic)) {
                self.findings.failed(format_args!("change the configs of topic {topic}"), error);
            }
        }
        let moved = changes.iter().filter_map(|(topic, change)| {
            let to = change.to.filter(|_| stepped.get(*topic).is_some_and(Result::is_ok))?;
            info!(mirror = self.mirror, topic, "the mirror topic is now {to}");
            Some((*topic).clone())
        });
        moved.collect()
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::time::Duration;

    use futures_util::FutureExt;
    use ottla_client::ClientConfig;
    use ottla_metadata::ConfigsImage;
    use ottla_metadata::configs::mirrors::MirrorConfigs;
    use ottla_mirroring::receipts::Origin;

    use super::*;
    use crate::sync::round::connect;

    #[derive(Clone)]
    struct Broker {
        designated_at: Instant,
    }

    impl Node for Broker {
        fn configs(&self) -> ConfigsImage {
            ConfigsImage::default()
        }

        async fn changed(&mut self) {
            std::future::pending::<()>().await;
        }

        fn is_surely_designated(&self, began: Instant) -> bool {
            self.designated_at <= began
        }

        fn refresh_interval(&self) -> Duration {
            Duration::ZERO
        }

        fn is_fsync_default(&self) -> bool {
            false
        }

        fn client(&self) -> ClientConfig {
            unreachable!("the applier is given its client")
        }

        fn source_client(&self, _: &MirrorConfigs) -> Result<ClientConfig, String> {
            unreachable!("the applier does not use the source")
        }

        fn check_source_id(&self, _: &str) -> Result<(), String> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn changes_and_commits_are_sent_only_if_the_broker_was_designated_throughout_the_round() {
        // It never responds, so a commit that is sent stays pending.
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let admin = connect(ClientConfig::new(&listener.local_addr().unwrap().to_string())).unwrap();
        let (orders, findings, of) = (Orders::default(), Findings::default(), TopicPartition::new("t", 0));
        let receipts =
            BTreeMap::from([(of.clone(), Receipt { offset: 1, replaces: None, origin: Origin::Source })]);
        let offsets = BTreeMap::from([(of, GroupOffset::default())]);
        let began = Instant::now();
        for (later_s, expected) in [(0, None), (1, Some(Some(ErrorCode::BrokerNotAvailable)))] {
            let node = Broker { designated_at: began + Duration::from_secs(later_s) };
            let applier = Applier {
                node: &node,
                admin: &admin,
                mirror: "m",
                orders: &orders,
                began,
                findings: &findings,
            };
            let code = |result: Result<(), Error>| result.err().and_then(|error| error.code());
            assert_eq!(applier.commit_receipts("g", &receipts).now_or_never().map(code), expected);
            for is_share in [false, true] {
                let commit =
                    Commit { group: "g".to_owned(), is_share, offsets: offsets.clone(), ..Commit::default() };
                assert_eq!(applier.commit(&commit).now_or_never().map(code), expected, "{is_share}");
            }
            let topic = NewTopic { name: "t".to_owned(), partition_count: 1, configs: Default::default() };
            let plan = Plan { new_topics: vec![topic], ..Plan::default() };
            assert_eq!(code(applier.check_fresh(&plan)), expected.flatten());
            assert!(applier.check_fresh(&Plan::default()).is_ok());
        }
    }
}
