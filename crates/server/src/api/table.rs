//! The API table: for each API key, its required ACLs and how each kind of listener serves it.
//!
//! A row reads `Key: ACLs, route on a broker listener, route on a controller listener;`.
//!
//! The ACLs are `open` or a non-empty list of every `Operation ResourceType` that a request of this API may need. A
//! row without them does not compile. The routes are:
//!
//! | route | meaning |
//! |---|---|
//! | `none` | The listener does not advertise the API, and closes a connection that uses it. |
//! | `local(handler)` | This node handles it. The future is boxed, so that it does not enlarge every connection. |
//! | `unboxed(handler)` | As `local`, without the allocation. |
//! | `forward` | The active controller handles it, with the handler of the controller route. |
//! | `pipelined` | Produce: the connection reads on while the response is pending. |
//! | `envelope` | Envelope: the request inside passes the pipeline again. |

use ottla_protocol::api::add_raft_voter::AddRaftVoterRequest;
use ottla_protocol::api::begin_quorum_epoch::BeginQuorumEpochRequest;
use ottla_protocol::api::end_quorum_epoch::EndQuorumEpochRequest;
use ottla_protocol::api::fetch::FetchRequest;
use ottla_protocol::api::fetch_snapshot::FetchSnapshotRequest;
use ottla_protocol::api::remove_raft_voter::RemoveRaftVoterRequest;
use ottla_protocol::api::update_raft_voter::UpdateRaftVoterRequest;
use ottla_protocol::api::vote::VoteRequest;
use ottla_protocol::{ApiKey, Decoder, Listener};

use super::authorizer::{Operation, Permission, ResourceType};
use super::context::RequestContext;
use super::handlers::*;
use super::listener::{ListenerContext, Role};
use super::response::{EncodedResponse, IntoReply, Rejected};
use super::stages;

/// One row of the table.
pub struct Api {
    /// The permissions that a request needs; none for an open API.
    pub acls: &'static [Permission],
    on_broker: Option<Route>,
    on_controller: Option<Route>,
}

/// How a listener serves an API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    Local,
    Forward,
    Pipelined,
    Envelope,
}

impl Api {
    /// Returns the route on a listener of this kind, or `None` if it does not serve the API.
    pub fn route(&self, listener: Listener) -> Option<Route> {
        match listener {
            Listener::Broker => self.on_broker,
            Listener::Controller => self.on_controller,
        }
    }
}

/// Returns the keys that a listener of this kind serves, in ascending order.
pub fn advertised(listener: Listener) -> Vec<ApiKey> {
    let is_served = |key: &ApiKey| row(*key).is_some_and(|api| api.route(listener).is_some());
    ApiKey::ALL.iter().copied().filter(is_served).collect()
}

/// Defines [`row`] and [`call_handler`] from the rows of the table.
macro_rules! api_table {
    ($($key:ident: $acls:tt, $broker:ident $(($on_broker:expr))?, $controller:ident $(($on_controller:expr))?;)*) => {
        /// Returns the row of `key`, or `None` if the API is not implemented.
        pub fn row(key: ApiKey) -> Option<&'static Api> {
            match key {
                $(ApiKey::$key => Some(&Api {
                    acls: api_table!(@acls $acls),
                    on_broker: api_table!(@route $broker),
                    on_controller: api_table!(@route $controller),
                }),)*
                _ => None,
            }
        }

        /// Decodes the body, calls the handler in the column for `kind`, and runs the stages that follow it.
        pub async fn call_handler(
            listener: &ListenerContext,
            kind: Listener,
            context: &RequestContext,
            body: Decoder,
        ) -> Result<EncodedResponse, Rejected> {
            match (context.api_key, kind) {
                $(
                    $((ApiKey::$key, Listener::Broker) => {
                        api_table!(@call $broker $on_broker, listener, context, body)
                    })?
                    $((ApiKey::$key, Listener::Controller) => {
                        api_table!(@call $controller $on_controller, listener, context, body)
                    })?
                )*
                (key, _) => Err(Rejected::NotServed { key, version: context.api_version }),
            }
        }
    };
    (@acls open) => { &[] };
    (@acls [$($operation:ident $resource:ident),+]) => {
        &[$(Permission { operation: Operation::$operation, resource: ResourceType::$resource }),+]
    };
    (@route none) => { None };
    (@route local) => { Some(Route::Local) };
    (@route unboxed) => { Some(Route::Local) };
    (@route forward) => { Some(Route::Forward) };
    (@route pipelined) => { Some(Route::Pipelined) };
    (@route envelope) => { Some(Route::Envelope) };
    (@call local $handler:expr, $listener:ident, $context:ident, $body:ident) => {
        Box::pin(async move { api_table!(@call unboxed $handler, $listener, $context, $body) }).await
    };
    (@call unboxed $handler:expr, $listener:ident, $context:ident, $body:ident) => {{
        let reply = $handler(Role::of($listener), $context, stages::decode($context, $body)?).await;
        stages::respond($context, reply.into_reply())
    }};
}

api_table! {
    Produce: [Write Topic, Write TransactionalId], pipelined, none;
    Fetch: [Read Topic, ClusterAction Cluster], unboxed(fetch::handle), local(quorum::handle::<FetchRequest>);
    ListOffsets: [Describe Topic], local(list_offsets::handle), none;
    Metadata: [Describe Topic, Create Topic], local(metadata::handle), none;
    OffsetCommit: [Read Group, Read Topic], local(offset_commit::handle), none;
    OffsetFetch: [Describe Group, Describe Topic], local(offset_fetch::handle), none;
    FindCoordinator: [Describe Group, Describe TransactionalId, ClusterAction Cluster],
        local(find_coordinator::handle), none;
    JoinGroup: [Read Group], local(join_group::handle), none;
    Heartbeat: [Read Group], local(heartbeat::handle), none;
    LeaveGroup: [Read Group], local(leave_group::handle), none;
    SyncGroup: [Read Group], local(sync_group::handle), none;
    DescribeGroups: [Describe Group], local(describe_groups::handle), none;
    ListGroups: [Describe Group], local(list_groups::handle), none;
    SaslHandshake: open, local(sasl_handshake::handle), none;
    ApiVersions: open, local(api_versions::handle), local(api_versions::handle);
    CreateTopics: [Create Topic, DescribeConfigs Topic], forward, local(create_topics::handle);
    DeleteTopics: [Delete Topic], forward, local(delete_topics::handle);
    DeleteRecords: [Delete Topic], local(delete_records::handle), none;
    InitProducerId: [IdempotentWrite Cluster, Write TransactionalId], local(init_producer_id::handle), none;
    OffsetForLeaderEpoch: [Describe Topic], local(offset_for_leader_epoch::handle), none;
    AddPartitionsToTxn: [Write TransactionalId, Write Topic, ClusterAction Cluster],
        local(add_partitions_to_txn::handle), none;
    WriteTxnMarkers: [ClusterAction Cluster], local(write_txn_markers::handle), none;
    DescribeConfigs: [DescribeConfigs Topic, DescribeConfigs Group, DescribeConfigs Cluster],
        local(describe_configs::handle), local(describe_configs::handle);
    AlterConfigs: [AlterConfigs Topic, AlterConfigs Group, AlterConfigs Cluster],
        local(alter_configs::handle), local(alter_configs::at_controller::handle);
    AlterReplicaLogDirs: [Alter Cluster], local(alter_replica_log_dirs::handle), none;
    DescribeLogDirs: [Describe Cluster], local(describe_log_dirs::handle), none;
    SaslAuthenticate: open, local(sasl_authenticate::handle), none;
    CreatePartitions: [Alter Topic], forward, local(create_partitions::handle);
    DeleteGroups: [Delete Group], local(delete_groups::handle), none;
    ElectLeaders: [Alter Cluster], forward, local(decisions::elect_leaders::handle);
    IncrementalAlterConfigs: [AlterConfigs Topic, AlterConfigs Group, AlterConfigs Cluster],
        local(incremental_alter_configs::handle), local(incremental_alter_configs::at_controller::handle);
    AlterPartitionReassignments: [Alter Cluster],
        forward, local(decisions::alter_partition_reassignments::handle);
    ListPartitionReassignments: [Describe Cluster],
        forward, local(decisions::list_partition_reassignments::handle);
    OffsetDelete: [Delete Group, Read Topic], local(offset_delete::handle), none;
    DescribeClientQuotas: [DescribeConfigs Cluster], local(describe_client_quotas::handle), none;
    AlterClientQuotas: [AlterConfigs Cluster], forward, local(alter_client_quotas::handle);
    Vote: [ClusterAction Cluster], none, local(quorum::handle::<VoteRequest>);
    BeginQuorumEpoch: [ClusterAction Cluster], none, local(quorum::handle::<BeginQuorumEpochRequest>);
    EndQuorumEpoch: [ClusterAction Cluster], none, local(quorum::handle::<EndQuorumEpochRequest>);
    DescribeQuorum: [Describe Cluster], forward, local(describe_quorum::handle);
    AlterPartition: [ClusterAction Cluster], none, local(decisions::alter_partition::handle);
    UpdateFeatures: [Alter Cluster], forward, local(decisions::update_features::handle);
    Envelope: [ClusterAction Cluster], none, envelope;
    FetchSnapshot: [ClusterAction Cluster], none, local(quorum::handle::<FetchSnapshotRequest>);
    DescribeCluster: open, local(describe_cluster::handle), local(describe_cluster::at_controller);
    DescribeProducers: [Read Topic], local(describe_producers::handle), none;
    BrokerRegistration: [ClusterAction Cluster], none, local(decisions::register_broker::handle);
    BrokerHeartbeat: [ClusterAction Cluster], none, local(broker_heartbeat::handle);
    UnregisterBroker: [Alter Cluster], forward, local(decisions::unregister_broker::handle);
    AllocateProducerIds: [ClusterAction Cluster], none, local(decisions::allocate_producer_ids::handle);
    ControllerRegistration: [ClusterAction Cluster], none, local(decisions::register_controller::handle);
    AssignReplicasToDirs: [ClusterAction Cluster], none, local(decisions::assign_replicas_to_dirs::handle);
    ListConfigResources: [DescribeConfigs Cluster], local(list_config_resources::handle), none;
    DescribeTopicPartitions: [Describe Topic], local(describe_topic_partitions::handle), none;
    AddRaftVoter: [Alter Cluster], forward, local(quorum::handle::<AddRaftVoterRequest>);
    RemoveRaftVoter: [Alter Cluster], forward, local(quorum::handle::<RemoveRaftVoterRequest>);
    UpdateRaftVoter: [ClusterAction Cluster], none, local(quorum::handle::<UpdateRaftVoterRequest>);
    UnregisterController: [Alter Cluster], forward, local(decisions::unregister_controller::handle);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows() -> impl Iterator<Item = (ApiKey, &'static Api)> {
        ApiKey::ALL.iter().filter_map(|key| Some((*key, row(*key)?)))
    }

    #[test]
    fn routes_agree_with_the_listeners_and_forwarding_of_the_protocol() {
        for (key, api) in rows() {
            for listener in [Listener::Broker, Listener::Controller] {
                assert!(
                    api.route(listener).is_none() || key.is_served_on(listener),
                    "{key:?} on {listener:?}"
                );
            }
            if api.on_broker == Some(Route::Forward) {
                assert!(key.is_forwarded() && api.on_controller == Some(Route::Local), "{key:?}");
            }
        }
    }

    #[test]
    fn only_the_apis_that_apache_kafka_leaves_open_need_no_acl() {
        let open: Vec<ApiKey> = rows().filter(|(_, api)| api.acls.is_empty()).map(|(key, _)| key).collect();
        assert_eq!(
            open,
            [ApiKey::SaslHandshake, ApiKey::ApiVersions, ApiKey::SaslAuthenticate, ApiKey::DescribeCluster]
        );
    }
}
