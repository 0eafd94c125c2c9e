//! The health of a cluster: its metadata quorum, the nodes that respond, partitions that lack a leader or replicas,
//! damaged replicas, tiered storage and certificates.
//!
//! Brokers keep serving their last metadata when the quorum is lost, so that metadata alone looks healthy. The check
//! therefore contacts every node and the active controller. It sends each request once, and ends within its timeout.

mod nodes;
pub(crate) mod recovery;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{join, join_all, join4, join5};
use ottla_client::admin::ConfigResourceType;
use ottla_client::metadata::Metadata;
use ottla_client::{Admin, CallOptions, Client, Error, Lane, Peers, Result, Target};
use ottla_model::lists::abridged;
use ottla_model::{ErrorCode, NodeId, TopicPartition};
use ottla_protocol::api::describe_backup::DescribeBackupRequest;
use ottla_protocol::api::describe_cluster::DescribeClusterRequest;
use ottla_protocol::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::api::describe_tiering::ExtendedDescribeTieringRequest;
use ottla_protocol::api::diagnose::{DiagnoseRequest, ExtendedDiagnoseRequest, NodeFinding};
use ottla_protocol::{PrivateKey, Request};

pub use self::nodes::{NodeProblem, STORE, TIER_COPIES, TIER_READS};
use crate::certificates::ExpiringCertificate;
use crate::internal_topics::TIER_METADATA;
use crate::load::diagnose;
use crate::quorum::{self, QuorumView};
use crate::scrub::{self, Reports, State};
use crate::tiering::{self, Tiers};
use crate::units::plural;
use crate::utc::Timestamp;

/// A separate connection, because a broker that cannot forward DescribeQuorum delays all later requests on it.
pub(crate) const QUORUM_LANE: Lane = Lane::named("quorum");
/// The number of brokers that are asked for the state of the quorum and the cluster.
const WITNESSES_MAX: usize = 3;
/// The number of partitions or objects that a kind of problem names.
const NAMED_MAX: usize = 5;

/// The result of [`Health::check`].
#[derive(Clone, Debug)]
pub struct Health {
    /// Whether `nodes` are brokers or controllers. Controllers report no partitions.
    pub peers: Peers,
    /// The metadata from which the partitions were judged.
    pub metadata: Arc<Metadata>,
    /// The state of the metadata quorum.
    pub quorum: Quorum,
    /// The nodes by id, including fenced brokers from Apache Kafka 4.0 on.
    pub nodes: BTreeMap<NodeId, NodeHealth>,
    /// The partitions without a leader, sorted.
    pub offline: Vec<TopicPartition>,
    /// The partitions with a leader whose ISR is smaller than their replica set, sorted.
    pub under_replicated: Vec<TopicPartition>,
    /// Those of `under_replicated` that reject `acks=all`, as far as this client may read `min.insync.replicas`.
    pub under_min_isr: Vec<TopicPartition>,
    /// The stores of the brokers that tier, and the replicas with a problem.
    pub tiers: Tiers,
    /// The certificates of `nodes` with less than 30 days left, by node.
    pub certificates: Vec<ExpiringCertificate>,
    /// The scrub and the damage of the nodes that respond.
    pub scrub: Reports,
    /// What the nodes have found themselves, without repetitions.
    pub findings: Vec<NodeFinding>,
    /// Those of `findings` that are problems, with the nodes that have reported them.
    pub reported: Vec<NodeProblem>,
    /// Those of `offline` whose ISR and ELR are both empty.
    pub recovering: Vec<(TopicPartition, Vec<NodeId>)>,
    /// The brokers without tiered storage, each with a tiered topic of which it has a replica.
    pub untiering: BTreeMap<NodeId, String>,
    /// The number of brokers that tier and have not reported on that.
    pub tiers_pending: usize,
    /// Whether `metadata` is from an earlier call, because no node has sent any in time.
    pub is_metadata_old: bool,
    /// Whether the request for the fenced brokers has had no response.
    pub lacks_fenced: bool,
}

/// The state of the metadata quorum.
#[derive(Clone, Debug)]
pub enum Quorum {
    /// There is an active controller.
    Active(QuorumView),
    /// No active controller has responded.
    Missing,
    /// The cluster does not report its quorum to this client, for this reason.
    Unknown(&'static str),
}

/// A broker or controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeHealth {
    /// The advertised `host:port`.
    pub address: String,
    /// The broker's rack.
    pub rack: Option<String>,
    /// The result of contacting the node.
    pub state: NodeState,
}

/// The result of contacting a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeState {
    /// The node responds.
    Up,
    /// The node is in the metadata but does not respond, for this reason.
    Unreachable(String),
    /// The broker is registered but fenced.
    Fenced,
}

/// The summary of a cluster's health, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// No problem was found.
    Healthy,
    /// Clients are served, with less redundancy than configured or without tiering.
    Degraded,
    /// Some reads, writes or metadata changes fail.
    Unavailable,
}

impl Status {
    /// Returns the status as a word in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
        }
    }
}

/// What the concurrent requests of one check have found so far.
struct Probe<'a> {
    client: &'a Client,
    timeout: Duration,
    health: Mutex<Health>,
}

impl Health {
    /// Checks a cluster, in at most `timeout`.
    ///
    /// # Errors
    /// Fails if the client is not authenticated, or has never received metadata.
    pub async fn check(admin: &Admin, timeout: Duration) -> Result<Self> {
        let client = admin.client();
        let (metadata, is_metadata_old) = match client.updated_metadata_within(timeout / 3).await {
            // The last known nodes show which of them are down.
            Err(Error::TimedOut { .. }) if !client.metadata().brokers.is_empty() => (client.metadata(), true),
            metadata => (metadata?, false),
        };
        let timeout = timeout - timeout / 3;
        let health = Self { is_metadata_old, ..Self::of(metadata.clone(), client.peers(), timeout) };
        let probe = Probe { client, timeout, health: Mutex::new(health) };
        let contacts: Vec<_> = metadata.brokers.keys().map(|id| probe.contact(*id)).collect();
        let all = async {
            // A controller that has never reached a quorum knows no nodes.
            if contacts.is_empty() {
                probe.findings(Target::Any).await;
            }
            Ok(join_all(contacts).await)
        };
        // A request that is still pending leaves the pessimistic initial state.
        let _ = client.within(timeout, "the health check", all).await;
        Ok(probe.health.into_inner().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the state that applies if no node responds.
    pub fn of(metadata: Arc<Metadata>, peers: Peers, timeout: Duration) -> Self {
        let state = NodeState::Unreachable(format!("no response within {} ms", timeout.as_millis()));
        let nodes = metadata.brokers.values().map(|broker| {
            let (address, rack) = (address(&broker.host, broker.port.into()), broker.rack.as_deref());
            (broker.id, NodeHealth { address, rack: rack.map(str::to_owned), state: state.clone() })
        });
        let nodes = nodes.collect();
        let (mut offline, mut under_replicated) = (Vec::new(), Vec::new());
        for topic in metadata.topics.values() {
            for (index, partition) in (0..).zip(&topic.partitions) {
                if partition.leader.is_none() {
                    offline.push(TopicPartition::new(topic.name.clone(), index));
                } else if partition.isr.len() < partition.replicas.len() {
                    under_replicated.push(TopicPartition::new(topic.name.clone(), index));
                }
            }
        }
        offline.sort();
        under_replicated.sort();
        let (quorum, under_min_isr) = (Quorum::Missing, Vec::new());
        Self {
            peers,
            metadata,
            quorum,
            nodes,
            offline,
            under_replicated,
            under_min_isr,
            tiers: Tiers::default(),
            certificates: Vec::new(),
            scrub: Reports::new(peers),
            findings: Vec::new(),
            reported: Vec::new(),
            recovering: Vec::new(),
            untiering: BTreeMap::new(),
            tiers_pending: 0,
            is_metadata_old: true,
            lacks_fenced: peers == Peers::Brokers,
        }
    }

    /// Returns whether a broker has just responded at the bootstrap address, but none at its advertised address.
    /// Nothing is known about the quorum then.
    pub fn has_wrong_addresses(&self) -> bool {
        let is_unreachable = |node: &NodeHealth| matches!(node.state, NodeState::Unreachable(_));
        self.peers == Peers::Brokers
            && !self.is_metadata_old
            && matches!(self.quorum, Quorum::Missing)
            && self.nodes_up() == 0
            && self.nodes.values().any(is_unreachable)
    }

    /// Describes each advertised address that cannot be reached, although the cluster responds at `bootstrap`.
    pub fn wrong_addresses(&self, bootstrap: &str) -> Vec<String> {
        let line = |(id, node): (&NodeId, &NodeHealth)| match &node.state {
            NodeState::Unreachable(reason) => Some(format!(
                "the cluster responds at {bootstrap}, but broker {id} advertises {}, which cannot be reached: \
                 {reason}; check its advertised.listeners",
                node.address
            )),
            NodeState::Up | NodeState::Fenced => None,
        };
        self.nodes.iter().filter_map(line).collect()
    }

    /// Returns the number of nodes that respond.
    pub fn nodes_up(&self) -> usize {
        self.nodes.values().filter(|node| node.state == NodeState::Up).count()
    }

    /// Returns the metadata without the brokers that have not responded, so that a survey does not wait for them.
    pub fn reachable(&self) -> Metadata {
        let mut metadata = (*self.metadata).clone();
        metadata.brokers.retain(|id, _| self.nodes.get(id).is_some_and(|node| node.state == NodeState::Up));
        metadata
    }

    /// Returns `broker` or `controller`, whichever the nodes are.
    pub fn node_kind(&self) -> &'static str {
        if self.peers == Peers::Brokers { "broker" } else { "controller" }
    }

    /// Returns the number of partitions.
    pub fn partitions(&self) -> usize {
        self.metadata.topics.values().map(|topic| topic.partitions.len()).sum()
    }

    /// Returns the status of the worst problem.
    pub fn status(&self) -> Status {
        self.problems().iter().map(|(status, _)| *status).max().unwrap_or(Status::Healthy)
    }

    /// Describes each problem in one line, the most serious first.
    pub fn problems(&self) -> Vec<(Status, String)> {
        if self.has_wrong_addresses() {
            let lines = self.wrong_addresses("the bootstrap address").into_iter();
            return lines.map(|line| (Status::Unavailable, line)).collect();
        }
        let (kind, mut problems) = (self.node_kind(), Vec::new());
        match &self.quorum {
            Quorum::Missing => {
                let (up, all) = (self.nodes_up(), self.nodes.len());
                let text = format!("no active controller; {up} of {all} {kind}s can be reached");
                problems.push((Status::Unavailable, text));
            }
            Quorum::Active(view) => problems.extend(
                self.cut_off(view)
                    .map(|node| (Status::Degraded, format!("{node} does not replicate the metadata log"))),
            ),
            Quorum::Unknown(_) => {}
        }
        for (id, NodeHealth { address, state, .. }) in &self.nodes {
            match state {
                NodeState::Up => {}
                NodeState::Fenced => {
                    problems.push((Status::Degraded, format!("broker {id} at {address} is fenced")))
                }
                NodeState::Unreachable(reason) => {
                    let mut partitions = self.metadata.topics.values().flat_map(|topic| &topic.partitions);
                    let leads = partitions.any(|partition| partition.leader == Some(*id));
                    let status = if leads { Status::Unavailable } else { Status::Degraded };
                    problems.push((status, format!("{kind} {id} at {address} cannot be reached: {reason}")));
                }
            }
        }
        for (status, partitions, condition) in [
            (Status::Unavailable, &self.offline, "without a leader"),
            (Status::Unavailable, &self.under_min_isr, "below min.insync.replicas"),
            (Status::Degraded, &self.under_replicated, "under-replicated"),
        ] {
            let count = partitions.len();
            let is_internal = |of: &&TopicPartition| {
                self.metadata.topics.get(&of.topic).is_some_and(|it| crate::selection::is_internal(it))
            };
            let users_first =
                partitions.iter().filter(|of| !is_internal(of)).chain(partitions.iter().filter(is_internal));
            let named = abridged(users_first, NAMED_MAX);
            let subject = if count == 1 { "partition is" } else { "partitions are" };
            if count > 0 {
                problems.push((status, format!("{count} {subject} {condition}: {named}")));
            }
        }
        let blocking = recovery::problems(self).into_iter().chain(self.scrub.describe(State::Lost));
        problems.extend(blocking.map(|line| (Status::Unavailable, line)));
        let waiting = self.scrub.describe(State::Waiting).into_iter().chain(self.scrub.describe_hidden());
        problems.extend(waiting.map(|line| (Status::Degraded, line)));
        problems.extend(self.tier_problems());
        let found = self.findings.iter().filter(|it| it.is_problem);
        problems.extend(found.map(|it| (Status::Degraded, it.message.to_string())));
        let expired = self.certificates.iter().filter(|certificate| certificate.has_expired);
        problems.extend(expired.map(|certificate| (Status::Degraded, certificate.to_string())));
        for (is_unknown, what) in [
            (self.is_metadata_old, "current metadata"),
            (self.lacks_fenced, "list of fenced brokers"),
            (self.tiers_pending > 0, "state of tiered storage"),
            (!self.scrub.failures.values().all(scrub::is_denied), "list of damaged replicas"),
        ] {
            // Any other problem is the likely cause.
            if is_unknown && problems.is_empty() {
                problems.push((
                    Status::Degraded,
                    format!("the check is incomplete: the {what} did not arrive in time"),
                ));
            }
        }
        problems.sort_by_key(|(status, _)| std::cmp::Reverse(*status));
        problems
    }

    /// Describes the outages of the store, failing backups, damaged objects, and the replicas that cannot be tiered.
    fn tier_problems(&self) -> Vec<(Status, String)> {
        let Tiers { stores, problems: replicas, .. } = &self.tiers;
        let mut problems =
            Vec::from_iter(self.store_problems().into_iter().map(|it| (Status::Degraded, it.text)));
        let damages: BTreeSet<_> =
            stores.values().flat_map(|store| &store.damages).map(|it| it.as_str()).collect();
        let damages = damages.into_iter().map(nodes::damage);
        // Every replica of a partition reports the same missing objects, so keep one line for each partition and cause.
        let mut reported = BTreeSet::new();
        let replicas = replicas.iter().filter(|((of, _), cause)| reported.insert((of, *cause)));
        let replicas = replicas.map(|((of, id), cause)| nodes::untiered(of, *id, cause));
        for (status, mut lines, noun, condition) in [
            (Status::Unavailable, damages.collect::<Vec<_>>(), "more object", "cannot be read from the tier"),
            (Status::Degraded, replicas.collect(), "more replica", "cannot be tiered"),
        ] {
            if lines.len() > NAMED_MAX {
                let more = lines.split_off(NAMED_MAX).len();
                lines.push(format!("{} {condition}", plural(more, noun)));
            }
            problems.extend(lines.into_iter().map(|line| (status, line)));
        }
        problems
    }

    /// Names the voters and the responding brokers that do not fetch from the active controller. Such a broker serves
    /// old metadata, in which it is not fenced and all may look well.
    fn cut_off(&self, view: &QuorumView) -> impl Iterator<Item = String> {
        let voters = &view.quorum.current_voters;
        let observers = view.quorum.observers.iter().filter(|observer| view.replicates(observer));
        let covered: BTreeSet<_> = voters.iter().chain(observers).map(|replica| replica.replica_id).collect();
        let brokers = self.nodes.iter().filter(move |(id, node)| {
            self.peers == Peers::Brokers && node.state == NodeState::Up && !covered.contains(&id.0)
        });
        let voters = voters.iter().filter(|voter| !view.replicates(voter));
        voters
            .map(|voter| format!("voter {}", voter.replica_id))
            .chain(brokers.map(|(id, _)| format!("broker {id}")))
    }
}

impl Probe<'_> {
    fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn call<R: Request>(&self, node: NodeId, lane: Lane, request: R) -> Result<R::Response> {
        // A timeout closes the connection, which only the quorum's lane does not share with other requests.
        let timeout = (lane == QUORUM_LANE).then_some(self.timeout);
        self.client
            .call_with(Target::Node(node), request, CallOptions { lane, timeout, version_max: None })
            .await
    }

    /// Checks that a node responds. The first to do so are asked about the rest of the cluster.
    async fn contact(&self, id: NodeId) {
        let response = self.call(id, Lane::Main, crate::survey::api_versions_request()).await;
        let [has_tiering, has_backup, has_diagnose, has_scrub] = [
            PrivateKey::DescribeTiering,
            PrivateKey::DescribeBackup,
            PrivateKey::Diagnose,
            PrivateKey::Scrub,
        ]
        .map(|key| response.as_ref().is_ok_and(|it| key.is_listed_in(&it.api_keys)));
        let state = match response {
            Ok(_) => NodeState::Up,
            Err(Error::Disconnected { reason, .. }) => NodeState::Unreachable(reason.to_string()),
            Err(error) => NodeState::Unreachable(error.to_string()),
        };
        let is_up = state == NodeState::Up;
        let rank = {
            let mut health = self.health();
            health.nodes.entry(id).and_modify(|node| node.state = state);
            health.nodes_up()
        };
        let cluster = async {
            match self.client.peers() {
                // Only the active controller describes the quorum.
                Peers::Controllers if is_up => self.quorum(id).await,
                Peers::Brokers if is_up && rank == 1 => {
                    join4(self.quorum(id), self.fenced(id), self.min_isr(id), self.recovering(id)).await;
                }
                Peers::Brokers if is_up && rank <= WITNESSES_MAX => self.quorum(id).await,
                _ => {}
            }
        };
        let tiering = async {
            if has_tiering {
                self.tiering(id).await;
            } else if has_diagnose {
                self.tiered_replicas(id).await;
            }
        };
        let certificates = async {
            if has_diagnose {
                join(self.certificates(id), self.findings(Target::Node(id))).await;
            }
        };
        let backup = async {
            if has_backup {
                self.backup(id).await;
            }
        };
        let scrub = async {
            if has_scrub {
                self.scrub(id).await;
            } else if is_up {
                self.health().scrub.unsupported.insert(id);
            }
        };
        join5(tiering, backup, certificates, cluster, scrub).await;
    }

    async fn scrub(&self, node: NodeId) {
        let pending = Error::TimedOut { what: "Scrub".into(), after: self.timeout, last: None };
        self.health().scrub.add(node, Err(pending));
        let result = scrub::status(self.client, node).await;
        self.health().scrub.add(node, result);
    }

    async fn recovering(&self, node: NodeId) {
        let topics = recovery::candidates(&self.health());
        let recovering = recovery::fetch(self.client, node, topics).await;
        self.health().recovering = recovering;
    }

    /// Without DESCRIBE on the cluster the backup is not checked, as the store is not.
    async fn backup(&self, node: NodeId) {
        self.health().tiers_pending += 1;
        if let Ok(response) = self.client.call_private(Target::Node(node), DescribeBackupRequest {}).await {
            let mut health = self.health();
            health.tiers_pending -= 1;
            health.tiers.backups.extend((response.error_code == 0).then_some((node, response)));
        }
    }

    async fn findings(&self, node: Target) {
        let request = ExtendedDiagnoseRequest { findings: true, ..Default::default() };
        if let Ok(response) = self.client.call_private(node.clone(), request).await {
            let Health { findings, reported, .. } = &mut *self.health();
            if let Target::Node(node) = node {
                let problems = response.findings.iter().filter(|it| it.is_problem);
                reported.extend(problems.map(|it| NodeProblem::new(node, &it.kind, it.message.to_string())));
            }
            findings.extend(response.findings);
            findings.sort_by(|a, b| a.message.cmp(&b.message));
            findings.dedup();
        }
    }

    async fn certificates(&self, node: NodeId) {
        let request = DiagnoseRequest { certificates: true, ..Default::default() };
        if let Ok(response) = diagnose(self.client, node, &request, self.timeout).await {
            let mut health = self.health();
            health.certificates.extend(ExpiringCertificate::select(
                node,
                response.certificates,
                Timestamp::now(),
            ));
            health.certificates.sort_by_key(|certificate| certificate.node);
        }
    }

    async fn tiering(&self, node: NodeId) {
        self.health().tiers_pending += 1;
        let request = ExtendedDescribeTieringRequest { topics: None, problems_only: true };
        if let Ok(response) = tiering::describe(self.client, node, request).await {
            let mut health = self.health();
            health.tiers_pending -= 1;
            health.tiers.add(node, response);
        }
    }

    /// Looks for a tiered topic on an Ottla broker that cannot tier.
    async fn tiered_replicas(&self, node: NodeId) {
        let metadata = self.health().metadata.clone();
        if metadata.topic(TIER_METADATA).is_none() {
            return;
        }
        let held = metadata
            .topics
            .values()
            .filter(|topic| topic.partitions.iter().any(|it| it.replicas.contains(&node)));
        let request = topic_configs(held.map(|topic| &*topic.name), tiering::ENABLE);
        let Ok(response) = self.call(node, Lane::Main, request).await else { return };
        let tiered = response
            .results
            .iter()
            .filter(|it| it.configs.iter().any(|it| it.value.as_deref() == Some("true")));
        let first = tiered.map(|it| it.resource_name.as_str()).min();
        self.health().untiering.extend(first.map(|topic| (node, topic.to_owned())));
    }

    async fn quorum(&self, node: NodeId) {
        let quorum = match self.call(node, QUORUM_LANE, quorum::request()).await {
            Err(error) if error.is_unsupported() => {
                Quorum::Unknown("the cluster does not support DescribeQuorum")
            }
            Err(_) => return,
            Ok(response) if response.error_code == ErrorCode::ClusterAuthorizationFailed.code() => {
                Quorum::Unknown("describing the quorum needs the DESCRIBE permission on the cluster")
            }
            Ok(response) => {
                let mut partitions = response.topics.into_iter().flat_map(|topic| topic.partitions);
                let described = partitions.find(|partition| partition.error_code == 0);
                let Some(Ok(view)) = described.map(QuorumView::new) else { return };
                Quorum::Active(view)
            }
        };
        self.health().quorum = quorum;
    }

    async fn fenced(&self, node: NodeId) {
        let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
        let described = self.call(node, Lane::Main, request).await;
        let mut health = self.health();
        // Brokers before 4.0 cannot list fenced brokers, which is not a retriable error.
        health.lacks_fenced = described.as_ref().is_err_and(Error::is_retriable);
        let Ok(cluster) = described else { return };
        for broker in cluster.brokers.iter().filter(|broker| broker.is_fenced) {
            let (address, rack) =
                (address(&broker.host, broker.port), broker.rack.as_deref().map(str::to_owned));
            let fenced = NodeHealth { address, rack, state: NodeState::Fenced };
            health.nodes.entry(NodeId(broker.broker_id)).or_insert(fenced);
        }
    }

    async fn min_isr(&self, node: NodeId) {
        let topics: BTreeSet<_> = self.health().under_replicated.iter().map(|of| of.topic.clone()).collect();
        if topics.is_empty() {
            return;
        }
        let request = topic_configs(topics.iter().map(|topic| &**topic), "min.insync.replicas");
        let Ok(response) = self.call(node, Lane::Main, request).await else { return };
        let minimums = response.results.iter().filter_map(|result| {
            Some((result.resource_name.as_str(), result.configs.first()?.value.as_ref()?.parse().ok()?))
        });
        let (minimums, mut health): (BTreeMap<&str, usize>, _) = (minimums.collect(), self.health());
        let is_under = |of: &&TopicPartition| {
            let isr = health.metadata.partition(&of.topic, of.partition).map_or(0, |known| known.isr.len());
            minimums.get(&*of.topic).is_some_and(|minimum| isr < *minimum)
        };
        let under_min_isr = health.under_replicated.iter().filter(is_under).cloned().collect();
        health.under_min_isr = under_min_isr;
    }
}

/// Returns the request for one config of each topic.
fn topic_configs<'a>(topics: impl Iterator<Item = &'a str>, name: &str) -> DescribeConfigsRequest {
    let resources = topics.map(|topic| DescribeConfigsResource {
        resource_type: ConfigResourceType::Topic as i8,
        resource_name: topic.into(),
        configuration_keys: Some(vec![name.into()]),
    });
    DescribeConfigsRequest { resources: resources.collect(), ..Default::default() }
}

fn address(host: &str, port: i32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
