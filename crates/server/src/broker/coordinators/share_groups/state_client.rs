//! Initializes, deletes and summarizes share-partitions in their coordinators, on this broker or on others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::{GroupError, StartOffsets, StateChangeKind};
use ottla_model::{Backoff, ErrorCode, NodeId, Uuid};
use ottla_protocol::Str;
use ottla_protocol::api::delete_share_group_state::{self as delete, DeleteShareGroupStateRequest};
use ottla_protocol::api::initialize_share_group_state::{
    self as initialize, InitializeShareGroupStateRequest,
};
use ottla_protocol::api::read_share_group_state_summary::{
    self as summary, ReadShareGroupStateSummaryRequest,
};
use ottla_rpc::RpcNetwork;
use tokio::time::{Instant, sleep, timeout_at};

use crate::broker::context::BrokerContext;
use crate::broker::context::auto_topics::AutoTopics;
use crate::broker::context::internal_topics::SHARE_GROUP_STATE;
use crate::broker::coordinators::share_state::ShareState;
use crate::broker::peers::PeerClient;

/// The time for a call with all its retries. It is well below the default `group.share.initialize.retry.interval.ms`,
/// after which the group coordinator may begin another change.
const TIMEOUT: Duration = Duration::from_secs(15);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// The most partitions of a call that are in flight at a time.
const PARTITIONS_IN_FLIGHT_MAX: usize = 1_000;

/// The result for one partition. Only [`Call::ReadSummary`] fills in the state.
pub type Summary = summary::PartitionResult;

/// A topic id and a partition index, with the start offset for an initialization.
type Entry = ((Uuid, i32), i64);

/// The request that a call sends.
#[derive(Clone, Copy, Debug)]
pub(super) enum Call {
    Change(StateChangeKind),
    ReadSummary,
}

/// Finds the coordinators of share-partitions, creates their topic on first use, and retries requests.
pub struct StateClient {
    broker: Arc<BrokerContext>,
    local: Arc<ShareState>,
    /// Also requests the high watermarks for the lag of share groups.
    pub client: PeerClient,
    auto_topics: AutoTopics,
}

impl StateClient {
    pub fn new(
        broker: Arc<BrokerContext>,
        network: Arc<RpcNetwork>,
        local: Arc<ShareState>,
        auto_topics: AutoTopics,
    ) -> Arc<Self> {
        let client = PeerClient::for_purpose(&broker, network, "share-groups");
        Arc::new(Self { broker, local, client, auto_topics })
    }

    /// Returns an outcome for every partition. It is COORDINATOR_NOT_AVAILABLE if no coordinator has responded in time.
    pub(super) async fn call(
        self: &Arc<Self>,
        group_id: &Str,
        call: Call,
        topics: &StartOffsets,
    ) -> BTreeMap<(Uuid, i32), Result<Summary, GroupError>> {
        let mut entries: Vec<Entry> = Vec::new();
        for (topic_id, offsets) in topics {
            entries.extend(offsets.iter().map(|(index, offset)| ((*topic_id, *index), *offset)));
        }
        let mut outcomes = BTreeMap::new();
        let deadline = Instant::now() + TIMEOUT;
        for entries in entries.chunks(PARTITIONS_IN_FLIGHT_MAX) {
            let (mut pending, mut pauses) = (entries.to_vec(), BACKOFF.pauses());
            while Instant::now() < deadline && !self.local.coordinators.is_stopped() {
                outcomes.extend(self.attempt(group_id, call, &pending, deadline).await);
                pending.retain(|(partition, _)| !outcomes.contains_key(partition));
                if pending.is_empty() {
                    break;
                }
                sleep(pauses.after_failure()).await;
            }
        }
        let unavailable = || Err(ErrorCode::CoordinatorNotAvailable.into());
        entries
            .iter()
            .map(|(partition, _)| (*partition, outcomes.remove(partition).unwrap_or_else(unavailable)))
            .collect()
    }

    /// Sends one request to each coordinating broker concurrently, and returns the outcomes that are final.
    async fn attempt(
        self: &Arc<Self>,
        group_id: &Str,
        call: Call,
        entries: &[Entry],
        deadline: Instant,
    ) -> Vec<((Uuid, i32), Result<Summary, GroupError>)> {
        if self.broker.image().topics.by_name(SHARE_GROUP_STATE).is_none() {
            // No state exists yet. A group can therefore be deleted even if the topic cannot be created.
            if !matches!(call, Call::Change(StateChangeKind::Initialize { .. })) {
                let absent = Summary { start_offset: -1, ..Default::default() };
                return entries.iter().map(|(partition, _)| (*partition, Ok(absent.clone()))).collect();
            }
            self.auto_topics.create_in_background(vec![Str::from_static(SHARE_GROUP_STATE)]);
        }
        let mut by_broker: BTreeMap<NodeId, Vec<Entry>> = BTreeMap::new();
        for &entry @ ((topic_id, index), _) in entries {
            if let Some(broker) = self.local.coordinator_of(group_id, topic_id, index) {
                by_broker.entry(broker).or_default().push(entry);
            }
        }
        let mut tasks = Vec::new();
        for (broker, entries) in by_broker {
            let (this, group_id) = (Arc::clone(self), group_id.clone());
            tasks.push(tokio::spawn(timeout_at(deadline, async move {
                this.send(broker, group_id, call, &entries).await
            })));
        }
        let mut outcomes = Vec::new();
        for task in tasks {
            let Ok(Ok(Ok(results))) = task.await else { continue };
            for (topic_id, result) in results {
                let partition = (topic_id, result.partition);
                match ErrorCode::from_wire(result.error_code) {
                    ErrorCode::None => outcomes.push((partition, Ok(result))),
                    ErrorCode::CoordinatorLoadInProgress
                    | ErrorCode::CoordinatorNotAvailable
                    | ErrorCode::NotCoordinator => {}
                    // The other broker's metadata is older.
                    ErrorCode::UnknownTopicOrPartition
                        if self.broker.image().topics.by_id(topic_id).is_some() => {}
                    code => {
                        outcomes.push((partition, Err(GroupError { code, message: result.error_message })))
                    }
                }
            }
        }
        outcomes
    }

    /// Sends one request. A request to this broker does not pass through a socket.
    async fn send(
        &self,
        broker: NodeId,
        group_id: Str,
        call: Call,
        entries: &[Entry],
    ) -> Result<Vec<(Uuid, Summary)>, ErrorCode> {
        macro_rules! exchange {
            ($method:ident, $request:ident, $api:ident::$topic:ident, $partition:expr, $summary:expr) => {{
                let mut request = $request { group_id, topics: Vec::new() };
                for entries in entries.chunk_by(|a, b| a.0.0 == b.0.0) {
                    let partitions = entries.iter().map(|it| (it.0.1, it.1)).map($partition).collect();
                    request.topics.push($api::$topic { topic_id: entries[0].0.0, partitions });
                }
                let response = self.client.call(broker, request, |it| self.local.$method(it)).await?;
                let mut results = Vec::new();
                for topic in response.results {
                    results.extend(topic.partitions.into_iter().map($summary).map(|it| (topic.topic_id, it)));
                }
                results
            }};
        }
        let error_only = |partition, error_code, error_message| Summary {
            partition,
            error_code,
            error_message,
            ..Default::default()
        };
        Ok(match call {
            Call::Change(StateChangeKind::Initialize { state_epoch }) => exchange!(
                initialize,
                InitializeShareGroupStateRequest,
                initialize::InitializeStateData,
                |(partition, start_offset)| initialize::PartitionData {
                    partition,
                    state_epoch,
                    start_offset
                },
                |it: initialize::PartitionResult| error_only(it.partition, it.error_code, it.error_message)
            ),
            Call::Change(StateChangeKind::Delete) => exchange!(
                delete,
                DeleteShareGroupStateRequest,
                delete::DeleteStateData,
                |(partition, _)| delete::PartitionData { partition },
                |it: delete::PartitionResult| error_only(it.partition, it.error_code, it.error_message)
            ),
            Call::ReadSummary => exchange!(
                read_summary,
                ReadShareGroupStateSummaryRequest,
                summary::ReadStateSummaryData,
                |(partition, _)| summary::PartitionData { partition, leader_epoch: 0 },
                std::convert::identity
            ),
        })
    }
}
