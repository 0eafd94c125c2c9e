//! The scrub of stored replicas: its progress, the damage that it has found, and requests for a pass.
//!
//! Every node reports only on its own replicas. Those of a node without a report are unknown, never intact.

mod damage;
mod findings;
mod loss;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::metadata::Metadata;
use ottla_client::{Client, Error, Peers, Result, Target};
use ottla_model::{ErrorCode, NodeId, TopicPartition};
use ottla_protocol::api::scrub::{
    ACTION_LIST_KEPT, ACTION_LIST_TIER, ACTION_RUN, ACTION_STATUS, ACTION_TIER_STATUS, ScrubDirectory,
    ScrubRequest, ScrubResponse, ScrubTopic,
};
use tokio::time::{Instant, sleep};

pub use self::damage::{Damage, State, describe_offsets};
pub use self::loss::{Loss, LossOutcome, LossPlan, Scope};

/// The first pause between two polls of a pass. It doubles up to [`POLL_INTERVAL_MAX`].
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(25);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// How long a wait for a pass tolerates a node that does not respond. The pass continues after a restart.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// The replicas that a request concerns, and the nodes that receive it.
#[derive(Clone, Debug)]
pub struct Replicas {
    topics: Option<Vec<ScrubTopic>>,
    nodes: BTreeSet<NodeId>,
}

impl Replicas {
    /// Selects all replicas and metadata logs, including those on brokers that are down.
    pub fn all(metadata: &Metadata) -> Self {
        let partitions = metadata.topics.values().flat_map(|topic| &topic.partitions);
        let nodes = partitions.flat_map(|it| &it.replicas).chain(metadata.brokers.keys());
        Self { topics: None, nodes: nodes.copied().collect() }
    }

    /// Selects the replicas of these partitions.
    pub fn of(metadata: &Metadata, partitions: &[TopicPartition]) -> Self {
        let (mut topics, mut nodes) = (BTreeMap::<&str, Vec<i32>>::new(), BTreeSet::new());
        for of in partitions {
            topics.entry(&of.topic).or_default().push(of.partition);
            nodes.extend(metadata.partition(&of.topic, of.partition).into_iter().flat_map(|it| &it.replicas));
        }
        let topics =
            topics.into_iter().map(|(name, all)| ScrubTopic { name: name.into(), partitions: Some(all) });
        Self { topics: Some(topics.collect()), nodes }
    }

    /// Adds the live nodes without a selected replica, which then report only their directories.
    pub fn on_all_nodes(mut self, metadata: &Metadata) -> Self {
        self.nodes.extend(metadata.brokers.keys());
        self
    }

    /// Leaves out the nodes that are fenced or not registered.
    pub fn on_live_nodes(mut self, metadata: &Metadata) -> Self {
        self.nodes.retain(|id| metadata.brokers.contains_key(id));
        self
    }

    fn request(&self, action: i8) -> ScrubRequest {
        ScrubRequest { action, topics: self.topics.clone(), ..Default::default() }
    }
}

/// The state of the scrub on several nodes.
#[derive(Clone, Debug)]
pub struct Reports {
    peers: Peers,
    /// The successful responses.
    pub responses: BTreeMap<NodeId, ScrubResponse>,
    /// The nodes that do not scrub: Apache Kafka, or an older Ottla.
    pub unsupported: BTreeSet<NodeId>,
    /// The nodes that are down, have denied the request or have not responded in time.
    pub failures: BTreeMap<NodeId, Error>,
}

impl Reports {
    /// Returns an empty set of reports.
    pub fn new(peers: Peers) -> Self {
        Self { peers, responses: BTreeMap::new(), unsupported: BTreeSet::new(), failures: BTreeMap::new() }
    }

    /// Fetches the state of these replicas. Each node has `timeout` to respond.
    ///
    /// # Errors
    /// CLUSTER_AUTHORIZATION_FAILED without DESCRIBE on the cluster. Other errors are in [`Self::failures`].
    pub async fn fetch(client: &Client, replicas: &Replicas, timeout: Duration) -> Result<Self> {
        Self::collect(client, &replicas.nodes, &replicas.request(ACTION_STATUS), timeout).await
    }

    /// Makes a pass over these replicas due, and returns their state like [`Self::fetch`]. It needs ALTER.
    pub async fn start(client: &Client, replicas: &Replicas, timeout: Duration) -> Result<Self> {
        Self::collect(client, &replicas.nodes, &replicas.request(ACTION_RUN), timeout).await
    }

    /// Polls the nodes that have accepted [`Self::start`] until their passes and one attempt at each repair have ended.
    /// `progress` receives each state before the last.
    pub async fn wait(
        mut self,
        client: &Client,
        replicas: &Replicas,
        timeout: Duration,
        mut progress: impl FnMut(&Self),
    ) -> Result<Self> {
        let (request, mut pause) = (replicas.request(ACTION_STATUS), POLL_INTERVAL_MIN);
        let mut failing_since = BTreeMap::new();
        while self.pending_replicas() > 0 {
            progress(&self);
            sleep(pause).await;
            pause = POLL_INTERVAL_MAX.min(2 * pause);
            let nodes = self.responses.keys().copied().collect();
            let mut polled = Self::collect(client, &nodes, &request, timeout).await?;
            // A node that has been downgraded never finishes its pass.
            let downgraded = polled.unsupported.iter().map(|id| (*id, ErrorCode::UnsupportedVersion.into()));
            polled.failures.extend(downgraded);
            failing_since.retain(|id, _| polled.failures.contains_key(id));
            self.responses.extend(polled.responses);
            for (id, error) in polled.failures {
                if failing_since.entry(id).or_insert_with(Instant::now).elapsed() >= OUTAGE_MAX {
                    self.responses.remove(&id);
                    self.failures.insert(id, error);
                }
            }
        }
        Ok(self)
    }

    async fn collect(
        client: &Client,
        nodes: &BTreeSet<NodeId>,
        request: &ScrubRequest,
        timeout: Duration,
    ) -> Result<Self> {
        let mut calls = Vec::new();
        for id in nodes {
            calls.push(client.within(timeout, "Scrub", call(client, *id, request.clone())));
        }
        let (results, mut reports) = (join_all(calls).await, Self::new(client.peers()));
        nodes.iter().zip(results).for_each(|(id, result)| reports.add(*id, result));
        match reports.failures.values().find(|error| is_denied(error)) {
            Some(error) => Err(error.clone()),
            None => Ok(reports),
        }
    }

    /// Fetches the files that the responding nodes keep aside. Earlier releases keep none, and reject the request.
    pub async fn kept_files(&self, client: &Client, replicas: &Replicas, timeout: Duration) -> Vec<Damage> {
        let (nodes, request) = (self.responses.keys().copied().collect(), replicas.request(ACTION_LIST_KEPT));
        Self::collect(client, &nodes, &request, timeout).await.map(|kept| kept.damage()).unwrap_or_default()
    }

    /// Records the result of a node, in place of its earlier failure.
    pub fn add(&mut self, node: NodeId, result: Result<ScrubResponse>) {
        self.failures.remove(&node);
        match result {
            Ok(response) => drop(self.responses.insert(node, response)),
            Err(error) if error.is_unsupported() => drop(self.unsupported.insert(node)),
            Err(error) => drop(self.failures.insert(node, error)),
        }
    }

    /// Returns the online log directories, by node.
    pub fn directories(&self) -> impl Iterator<Item = (NodeId, &ScrubDirectory)> {
        self.responses.iter().flat_map(|(id, it)| it.directories.iter().map(|directory| (*id, directory)))
    }

    /// Returns the damaged ranges, sorted by partition, node and offset.
    pub fn damage(&self) -> Vec<Damage> {
        let ranges =
            self.responses.iter().flat_map(|(id, it)| it.damage.iter().map(|it| Damage::new(*id, it)));
        let mut ranges: Vec<_> = ranges.collect();
        ranges.sort_by_key(|it| (it.partition.clone(), it.node, *it.offsets.start()));
        ranges
    }

    /// Returns the number of replicas that are known to be damaged, or `None` if no node has reported.
    pub fn damaged_replicas(&self) -> Option<usize> {
        let named: BTreeSet<_> = self.damage().into_iter().map(|it| (it.partition, it.node)).collect();
        (!self.responses.is_empty()).then(|| named.len() + self.sum(|it| it.hidden_damaged_replicas))
    }

    /// Returns the number of replicas that the responses cover.
    pub fn replicas(&self) -> usize {
        self.sum(|it| it.replicas)
    }

    /// Returns the number of replicas whose requested pass has not ended.
    pub fn pending_replicas(&self) -> usize {
        self.sum(|it| it.pending_replicas)
    }

    fn sum(&self, count: fn(&ScrubResponse) -> i32) -> usize {
        self.responses.values().map(|it| usize::try_from(count(it)).unwrap_or(0)).sum()
    }
}

/// Returns the state of all replicas of one node.
pub(crate) async fn status(client: &Client, node: NodeId) -> Result<ScrubResponse> {
    call(client, node, ScrubRequest { action: ACTION_STATUS, topics: None, ..Default::default() }).await
}

/// How far a broker has compared the tier's catalog with its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierListing {
    /// The replicas whose listing has not ended.
    pub pending: i32,
    /// The replicas whose listing has failed.
    pub failed: i32,
    /// The number of offsets in the segments that the store lacks.
    pub missing_offsets: i64,
}

impl TierListing {
    /// Makes a broker list the objects of its replicas again. Releases before 0.6.0 respond with INVALID_REQUEST.
    pub async fn start(client: &Client, node: NodeId) -> Result<Self> {
        Self::request(client, node, ACTION_LIST_TIER).await
    }

    /// Returns the state of the listings that were last started.
    pub async fn fetch(client: &Client, node: NodeId) -> Result<Self> {
        Self::request(client, node, ACTION_TIER_STATUS).await
    }

    async fn request(client: &Client, node: NodeId, action: i8) -> Result<Self> {
        let response =
            call(client, node, ScrubRequest { action, topics: None, ..Default::default() }).await?;
        Ok(Self {
            pending: response.pending_replicas,
            failed: response.offline_replicas,
            missing_offsets: response.damage.iter().map(|it| it.last_offset - it.first_offset + 1).sum(),
        })
    }
}

async fn call(client: &Client, node: NodeId, request: ScrubRequest) -> Result<ScrubResponse> {
    match client.call_private(Target::Node(node), request).await {
        Ok(response) => {
            Error::check(response.error_code, response.error_message.as_deref()).map(|()| response)
        }
        Err(_) if client.metadata().broker(node).is_none() => {
            Err(Error::broker(ErrorCode::BrokerNotAvailable, Some("it is fenced or not registered")))
        }
        Err(error) => Err(error),
    }
}

pub(crate) fn is_denied(error: &Error) -> bool {
    matches!(error.code(), Some(ErrorCode::ClusterAuthorizationFailed | ErrorCode::TopicAuthorizationFailed))
}
