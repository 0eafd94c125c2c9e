//! The requests with which the commands control a mirror.
//!
//! Configs go straight to the controller, and the client waits for each response however long it takes. A request that
//! arrived late could otherwise repeat a change of state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_metadata::configs::mirrors::{self, MirrorState};
use ottla_mirroring::patterns::TOPICS_INCLUDE;
use ottla_mirroring::status::{HELD, OFFSETS_PENDING_PREFIX, REQUEST, VERIFIED, VERIFY, Verification};
use ottla_model::ConfigResourceType;
use ottla_protocol::api::mirrors::{MirrorPartition, MirrorsRequest, MirrorsResponse};

use super::requests::{Edits, alter_configs, describe, preview};
use super::state::Actor;
use crate::cluster::layout::BROKERS;
use crate::cluster::session::{Partition, error_code};
use crate::node::CONTROLLER_PORT;

pub const CONTROLLER: i32 = BROKERS + 1;
const POLL_MS_MAX: i64 = 150;

/// The destination's side of a mirror, which has the name of the source's site.
pub struct Link {
    pub actor: Actor,
    /// The client without a timeout.
    admin: Actor,
    /// The value of `topics.include`.
    included: BTreeSet<&'static str>,
    /// The number of the last request for a round.
    requests: i64,
}

/// What a leader has reported about a partition.
#[derive(Debug)]
pub struct Status {
    pub partition: Partition,
    pub state: Option<MirrorState>,
    /// Whether the topic is stopped, and a group's offset may still be outside its log.
    pub has_pending_offsets: bool,
    pub leader: MirrorPartition,
}

impl Status {
    /// Returns whether the leader fetches, and has found its log to be a prefix of the source's.
    pub fn is_copying(&self) -> bool {
        let leader = &self.leader;
        self.state == Some(MirrorState::Mirroring) && !leader.is_failed && leader.source_end_offset >= 0
    }
}

impl Link {
    pub fn new(mut actor: Actor) -> Self {
        let mut admin = actor.fork();
        admin.session.client.request_timeout = Duration::from_secs(3600);
        Self { actor, admin, included: BTreeSet::new(), requests: 0 }
    }

    fn name(&self) -> &'static str {
        self.actor.site.other().name()
    }

    /// Stores the configs of the mirror.
    pub async fn create(&mut self) {
        let source = self.actor.site.other();
        let servers: Vec<String> = (1..=BROKERS).map(|broker| source.address(broker)).collect();
        self.set(&[("bootstrap.servers", &servers.join(",")), ("source.cluster.id", source.cluster_id())])
            .await;
    }

    /// Adds topics to the mirror. The sync loop creates those that do not exist.
    pub async fn start(&mut self, topics: &[&'static str]) {
        self.included.extend(topics);
        let all = Vec::from_iter(self.included.iter().copied()).join(",");
        self.set(&[(TOPICS_INCLUDE, &all)]).await;
    }

    /// Makes ordinary topics mirror topics, which begins with their alignment.
    pub async fn start_truncating(&mut self, topics: &[&'static str]) {
        let edits = vec![
            (mirrors::NAME.to_owned(), Some(self.name().to_owned())),
            (mirrors::SOURCE_TOPIC_ID.to_owned(), None),
            (mirrors::STATE.to_owned(), Some(MirrorState::LogAlignment.to_string())),
        ];
        self.edit_topics(topics, edits).await;
        self.start(topics).await;
    }

    /// Begins to stop topics that are `MIRRORING`.
    pub async fn stop(&mut self, topics: &[&str]) {
        self.set(&[(HELD, &topics.join(","))]).await;
        self.change_state(topics, MirrorState::Mirroring, MirrorState::Stopping).await;
    }

    pub async fn change_state(&mut self, topics: &[&str], from: MirrorState, to: MirrorState) {
        self.edit_topics(topics, vec![(mirrors::STATE.to_owned(), Some(from.conditional_change(to)))]).await;
    }

    /// Requests a round of the sync loop that verifies these topics, and returns its result.
    pub async fn verify(&mut self, topics: &[&str]) -> Verification {
        self.requests += 1;
        let number = self.requests;
        self.set(&[(VERIFY, &topics.join(",")), (REQUEST, &number.to_string())]).await;
        self.actor.begin_step(format!("the sync loop in the {} has not run a round", self.actor.site.name()));
        loop {
            let responses = self.describe().await;
            let verified = responses.iter().find_map(|it| Verification::parse(value(it, VERIFIED)?, number));
            if let Some(verification) = verified {
                self.actor.note(format!("the sync loop reports {verification:?}"));
                return verification;
            }
        }
    }

    /// Returns for each partition what its leader reports about an alignment, without changing a log.
    pub async fn preview(&mut self, partitions: &[Partition]) -> BTreeMap<Partition, MirrorPartition> {
        self.actor.begin_step(format!("the {} has no preview", self.actor.site.name()));
        let request = preview(self.name(), partitions.iter().map(|partition| partition.topic));
        loop {
            self.actor.pause(POLL_MS_MAX).await;
            let responses = describe(&self.admin, &Vec::from_iter(1..=BROKERS), &request).await;
            let mut found = statuses(&responses, partitions);
            found.sort_by_key(|status| status.leader.leader_epoch);
            let newest = BTreeMap::from_iter(found.into_iter().map(|it| (it.partition, it.leader)));
            if newest.len() == partitions.len() && newest.values().all(|it| it.alignment_offset >= 0) {
                return newest;
            }
            let errors = newest.iter().filter_map(|(of, it)| Some(format!("{of}: {}", it.error.as_ref()?)));
            self.actor.note(format!("the preview is incomplete: {:?}", Vec::from_iter(errors)));
        }
    }

    /// Sets keys of the mirror.
    async fn set(&mut self, configs: &[(&str, &str)]) {
        let edit =
            |(key, value): &(&str, &str)| (mirrors::config_name(self.name(), key), Some((*value).into()));
        let edits = configs.iter().map(edit).collect();
        self.alter(ConfigResourceType::Broker, vec![("", edits)]).await;
    }

    pub async fn edit_topics(&mut self, topics: &[&str], edits: Edits) {
        let all = topics.iter().map(|topic| (*topic, edits.clone())).collect();
        self.alter(ConfigResourceType::Topic, all).await;
    }

    async fn alter(&mut self, kind: ConfigResourceType, edits: Vec<(&str, Edits)>) {
        self.actor.begin_step(format!("the controller has not applied {edits:?}"));
        let request = [alter_configs(kind, &edits)];
        loop {
            let response =
                self.admin.session.client.ask_all(CONTROLLER, CONTROLLER_PORT, &request, None).await.pop();
            match response.map(|response| response.responses.into_iter().find(|it| it.error_code != 0)) {
                Some(None) => return,
                Some(Some(result)) if !error_code(result.error_code).is_retriable() => {
                    return self.actor.fail(format!("the controller rejects {edits:?}: {result:?}"));
                }
                _ => self.actor.pause(POLL_MS_MAX).await,
            }
        }
    }

    async fn describe(&mut self) -> Vec<MirrorsResponse> {
        self.actor.pause(POLL_MS_MAX).await;
        describe(&self.actor, &Vec::from_iter(1..=BROKERS), &MirrorsRequest::default()).await
    }

    /// Returns what the brokers that respond report about these partitions. A partition may have no leader, or several.
    pub async fn poll(&mut self, partitions: &[Partition]) -> Vec<Status> {
        statuses(&self.describe().await, partitions)
    }

    /// Polls until each partition has a status that satisfies `is_reached`, and returns those.
    pub async fn wait(
        &mut self,
        partitions: &[Partition],
        obstacle: &str,
        is_reached: impl Fn(&Status) -> bool,
    ) -> Vec<Status> {
        self.actor.begin_step(format!("the mirror in the {} {obstacle}", self.actor.site.name()));
        loop {
            let mut found = self.poll(partitions).await;
            found.retain(&is_reached);
            if partitions.iter().all(|partition| found.iter().any(|status| status.partition == *partition)) {
                return found;
            }
        }
    }
}

/// Returns the value of a key of the site's only mirror.
fn value<'a>(response: &'a MirrorsResponse, key: &str) -> Option<&'a str> {
    response.mirrors.iter().flat_map(|mirror| &mirror.configs).find(|it| it.key == key)?.value.as_deref()
}

fn statuses(responses: &[MirrorsResponse], partitions: &[Partition]) -> Vec<Status> {
    let mut found = Vec::new();
    for (response, topic) in responses.iter().flat_map(|it| it.topics.iter().map(move |topic| (it, topic))) {
        let state = topic.state.as_deref().and_then(MirrorState::parse);
        let has_pending_offsets =
            value(response, &format!("{OFFSETS_PENDING_PREFIX}{}", topic.name)).is_some();
        for leader in &topic.partitions {
            let is_same = |it: &&Partition| topic.name == it.topic && it.index == leader.partition_index;
            if let Some(&partition) = partitions.iter().find(is_same) {
                found.push(Status { partition, state, has_pending_offsets, leader: leader.clone() });
            }
        }
    }
    found
}
