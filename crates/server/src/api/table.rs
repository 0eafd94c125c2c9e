//! The API table: for each API key, its required ACLs, its limits, and how each kind of listener serves it.
//!
//! A row reads `Key: ACLs, limits, route on a broker listener, route on a controller listener;`. The rows after
//! `@private` are the APIs that only Ottla has; `api_versions.rs` decides when a listener advertises them.
//!
//! The ACLs are one of the following, or `{on a broker listener, on a controller listener}` if these differ. A row
//! without them does not compile.
//!
//! | ACLs | meaning |
//! |---|---|
//! | `open` | Every principal may use the API. |
//! | `[Alter Cluster]` | The pipeline requires this operation on the cluster for the whole request. |
//! | `filtered` | The handler checks each resource through `Access`. `tests/it/authorization.rs` proves that it does. |
//! | `owner` | A principal may act on its own delegation tokens, and the handler checks the ACLs for those of others. |
//!
//! The limits are `inline(entries, bytes)` or `offloaded(entries, bytes)`; see [`Limits`]. Choose `inline` only if a
//! small request always takes little time: its work must not grow with the cluster or wait for a disk. Choose limits
//! well above real use at which a request takes about a second, and state them in `docs/api-limits.md`.
//!
//! The routes are:
//!
//! | route | meaning |
//! |---|---|
//! | `none` | The listener does not advertise the API, and closes a connection that uses it. |
//! | `local(handler)` | This node handles it. The future is boxed, so that it does not enlarge every connection. |
//! | `encoded(handler)` | As `local`, for a handler that encodes its response itself. |
//! | `unboxed(handler)` | As `encoded`, without the allocation. |
//! | `forward` | The active controller handles it, with the handler of the controller route. |
//! | `pipelined` | Produce: the connection reads on while the response is pending. |
//! | `envelope` | Envelope: the request inside passes the pipeline again. |

use ottla_auth::acl::Operation;
use ottla_protocol::api::add_raft_voter::AddRaftVoterRequest;
use ottla_protocol::api::begin_quorum_epoch::BeginQuorumEpochRequest;
use ottla_protocol::api::end_quorum_epoch::EndQuorumEpochRequest;
use ottla_protocol::api::fetch::FetchRequest;
use ottla_protocol::api::fetch_snapshot::FetchSnapshotRequest;
use ottla_protocol::api::remove_raft_voter::RemoveRaftVoterRequest;
use ottla_protocol::api::update_raft_voter::UpdateRaftVoterRequest;
use ottla_protocol::api::vote::VoteRequest;
use ottla_protocol::{ApiKey, Decoder, Listener, PrivateKey, RequestKey};

use super::access::Acl;
use super::context::RequestContext;
use super::handlers::{
    cluster::*, configs::*, groups::*, records::*, security::*, share_groups::*, topics::*, transactions::*,
};
use super::limits::{Limits, Placement};
use super::listener::{ListenerContext, Role};
use super::response::{EncodedResponse, IntoReply, Rejected, Unhandled};
use super::{config_descriptions, stages};

pub const MIB: usize = 1 << 20;
/// No limit besides `socket.request.max.bytes`.
pub const ANY_SIZE: usize = usize::MAX;

/// One row of the table.
pub struct Api {
    /// On a broker listener, and on a controller listener.
    pub acls: (Acl, Acl),
    pub limits: Limits,
    pub on_broker: Option<Route>,
    pub on_controller: Option<Route>,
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
    /// Returns how a listener of this kind authorizes the API.
    pub fn acl(&self, listener: Listener) -> Acl {
        match listener {
            Listener::Broker => self.acls.0,
            Listener::Controller => self.acls.1,
        }
    }

    /// Returns the route on a listener of this kind, or `None` if it does not serve the API.
    pub fn route(&self, listener: Listener) -> Option<Route> {
        match listener {
            Listener::Broker => self.on_broker,
            Listener::Controller => self.on_controller,
        }
    }
}

/// Returns the keys that a listener of this kind serves, in ascending order.
pub fn advertised(listener: Listener) -> Vec<RequestKey> {
    RequestKey::all().filter(|key| required_acl(*key, listener).is_some()).collect()
}

/// Returns how a listener of this kind authorizes an API, or `None` if it does not serve the API.
pub fn required_acl(key: impl Into<RequestKey>, listener: Listener) -> Option<Acl> {
    row(key.into()).filter(|api| api.route(listener).is_some()).map(|api| api.acl(listener))
}

/// Defines [`row`] and [`call_handler`] from the rows of the table.
macro_rules! api_table {
    (@rows $(
        [$key:pat] $acls:tt, $placement:ident($entries_max:expr, $bytes_max:expr),
        $broker:ident $(($on_broker:expr))?, $controller:ident $(($on_controller:expr))?;
    )*) => {
        /// Returns the row of `key`, or `None` if the API is not implemented.
        pub fn row(key: RequestKey) -> Option<&'static Api> {
            match key {
                $($key => Some(const { &Api {
                    acls: api_table!(@acls $acls),
                    limits: Limits {
                        entries_max: $entries_max,
                        bytes_max: $bytes_max,
                        placement: api_table!(@placement $placement),
                    },
                    on_broker: api_table!(@route $broker),
                    on_controller: api_table!(@route $controller),
                } }),)*
                _ => None,
            }
        }

        /// Decodes the body, calls the handler in the column for `kind`, and runs the stages that follow it.
        pub async fn call_handler(
            listener: &ListenerContext,
            kind: Listener,
            context: &RequestContext,
            body: Decoder,
            placement: Placement,
        ) -> Result<EncodedResponse, Unhandled> {
            match (context.api_key, kind) {
                $(
                    $(($key, Listener::Broker) => {
                        api_table!(@call $broker $on_broker, listener, context, body, placement)
                    })?
                    $(($key, Listener::Controller) => {
                        api_table!(@call $controller $on_controller, listener, context, body, placement)
                    })?
                )*
                (key, _) => Err(Rejected::NotServed { key, version: context.api_version }.into()),
            }
        }
    };
    (@acls {$broker:tt, $controller:tt}) => { (api_table!(@acl $broker), api_table!(@acl $controller)) };
    (@acls $both:tt) => { (api_table!(@acl $both), api_table!(@acl $both)) };
    (@acl open) => { Acl::Open };
    (@acl [$operation:ident Cluster]) => { Acl::Cluster(Operation::$operation) };
    (@acl filtered) => { Acl::Filtered };
    (@acl owner) => { Acl::Owner };
    (@placement inline) => { Placement::Inline };
    (@placement offloaded) => { Placement::Offloaded };
    (@route none) => { None };
    (@route local) => { Some(Route::Local) };
    (@route unboxed) => { Some(Route::Local) };
    (@route encoded) => { Some(Route::Local) };
    (@route forward) => { Some(Route::Forward) };
    (@route pipelined) => { Some(Route::Pipelined) };
    (@route envelope) => { Some(Route::Envelope) };
    (@call local $handler:expr, $($argument:ident),+) => {
        Box::pin(async move { api_table!(@call replying $handler, $($argument),+) }).await
    };
    (@call unboxed $handler:expr, $listener:ident, $context:ident, $body:ident, $placement:ident) => {{
        let request = stages::decode($listener, $context, $body, $placement)?;
        $handler(Role::of($listener), $context, request).await.map_err(Unhandled::Rejected)
    }};
    (@call replying $handler:expr, $listener:ident, $context:ident, $body:ident, $placement:ident) => {{
        let request = stages::decode($listener, $context, $body, $placement)?;
        let reply = $handler(Role::of($listener), $context, request).await;
        stages::respond($context, reply.into_reply()).map_err(Unhandled::Rejected)
    }};
    (@call encoded $handler:expr, $listener:ident, $context:ident, $body:ident, $placement:ident) => {{
        let request = stages::decode($listener, $context, $body, $placement)?;
        let response = Box::pin($handler(Role::of($listener), $context, request)).await;
        response.map_err(Unhandled::Rejected)
    }};
    (
        $($key:ident: $acls:tt, $placement:ident $limits:tt,
            $broker:ident $(($on_broker:expr))?, $controller:ident $(($on_controller:expr))?;)*
        @private
        $($own:ident: $own_acls:tt, $own_placement:ident $own_limits:tt,
            $own_broker:ident $(($own_on_broker:expr))?, $own_controller:ident $(($own_on_controller:expr))?;)*
    ) => {
        api_table! { @rows
            $([RequestKey::Kafka(ApiKey::$key)] $acls, $placement $limits,
                $broker $(($on_broker))?, $controller $(($on_controller))?;)*
            $([RequestKey::Private(PrivateKey::$own)] $own_acls, $own_placement $own_limits,
                $own_broker $(($own_on_broker))?, $own_controller $(($own_on_controller))?;)*
        }
    };
}

api_table! {
    Produce: filtered, inline(250_000, ANY_SIZE), pipelined, none;
    Fetch: {filtered, [ClusterAction Cluster]}, inline(500_000, 64 * MIB),
        unboxed(fetch::handle), local(quorum::handle::<FetchRequest>);
    ListOffsets: filtered, offloaded(500_000, 64 * MIB), local(list_offsets::handle), none;
    Metadata: filtered, offloaded(250_000, 32 * MIB), local(metadata::handle), none;
    OffsetCommit: filtered, inline(100_000, 32 * MIB), local(offset_commit::handle), none;
    OffsetFetch: filtered, offloaded(250_000, 32 * MIB), local(offset_fetch::handle), none;
    FindCoordinator: filtered, inline(250_000, 32 * MIB), local(find_coordinator::handle), none;
    JoinGroup: filtered, inline(1_000, 16 * MIB), local(join_group::handle), none;
    Heartbeat: filtered, inline(1_000, MIB), local(heartbeat::handle), none;
    LeaveGroup: filtered, inline(100_000, 32 * MIB), local(leave_group::handle), none;
    SyncGroup: filtered, inline(100_000, 32 * MIB), local(sync_group::handle), none;
    DescribeGroups: filtered, offloaded(250_000, 32 * MIB), local(describe_groups::handle), none;
    ListGroups: filtered, offloaded(100, MIB), local(list_groups::handle), none;
    SaslHandshake: open, inline(1_000, MIB), local(sasl_handshake::handle), local(sasl_handshake::handle);
    ApiVersions: open, inline(1_000, MIB), local(api_versions::handle), local(api_versions::handle);
    CreateTopics: filtered, offloaded(50_000, 16 * MIB), forward, local(create_topics::handle);
    DeleteTopics: filtered, offloaded(100_000, 32 * MIB), forward, local(delete_topics::handle);
    DeleteRecords: filtered, offloaded(250_000, 32 * MIB), local(delete_records::handle), none;
    InitProducerId: filtered, inline(1_000, MIB), local(init_producer_id::handle), none;
    OffsetForLeaderEpoch: filtered, inline(500_000, 64 * MIB), local(offset_for_leader_epoch::handle), none;
    AddPartitionsToTxn: filtered, inline(250_000, 32 * MIB), local(add_partitions_to_txn::handle), none;
    AddOffsetsToTxn: filtered, inline(1_000, MIB), local(add_offsets_to_txn::handle), none;
    EndTxn: filtered, inline(1_000, MIB), local(end_txn::handle), none;
    WriteTxnMarkers: filtered, inline(50_000, 16 * MIB), local(write_txn_markers::handle), none;
    TxnOffsetCommit: filtered, inline(100_000, 32 * MIB), local(txn_offset_commit::handle), none;
    DescribeAcls: [Describe Cluster], offloaded(1_000, MIB),
        local(describe_acls::handle), local(describe_acls::handle);
    CreateAcls: [Alter Cluster], offloaded(50_000, 16 * MIB), forward, local(create_acls::handle);
    DeleteAcls: [Alter Cluster], offloaded(50_000, 16 * MIB), forward, local(delete_acls::handle);
    DescribeConfigs: filtered, offloaded(250_000, 32 * MIB),
        encoded(config_descriptions::handle), encoded(config_descriptions::handle);
    AlterConfigs: filtered, offloaded(50_000, 16 * MIB),
        local(alter_configs::handle), local(alter_configs::at_controller::handle);
    AlterReplicaLogDirs: [Alter Cluster], offloaded(100_000, 32 * MIB),
        local(alter_replica_log_dirs::handle), none;
    DescribeLogDirs: [Describe Cluster], offloaded(500_000, 32 * MIB), local(describe_log_dirs::handle), none;
    SaslAuthenticate: open, inline(1_000, MIB),
        local(sasl_authenticate::handle), local(sasl_authenticate::handle);
    CreatePartitions: filtered, offloaded(100_000, 32 * MIB), forward, local(create_partitions::handle);
    CreateDelegationToken: owner, offloaded(1_000, MIB),
        local(delegation_tokens::create), local(delegation_tokens::create);
    RenewDelegationToken: owner, offloaded(1_000, MIB),
        local(delegation_tokens::renew), local(delegation_tokens::renew);
    ExpireDelegationToken: owner, offloaded(1_000, MIB),
        local(delegation_tokens::expire), local(delegation_tokens::expire);
    DescribeDelegationToken: owner, offloaded(10_000, MIB),
        local(delegation_tokens::describe), local(delegation_tokens::describe);
    DeleteGroups: filtered, offloaded(100_000, 32 * MIB), local(delete_groups::handle), none;
    ElectLeaders: [Alter Cluster], offloaded(250_000, 32 * MIB),
        forward, local(decisions::elect_leaders::handle);
    IncrementalAlterConfigs: filtered, offloaded(50_000, 16 * MIB),
        local(incremental_alter_configs::handle), local(incremental_alter_configs::at_controller::handle);
    AlterPartitionReassignments: [Alter Cluster], offloaded(100_000, 32 * MIB),
        forward, local(decisions::alter_partition_reassignments::handle);
    ListPartitionReassignments: [Describe Cluster], offloaded(500_000, 32 * MIB),
        forward, local(decisions::list_partition_reassignments::handle);
    OffsetDelete: filtered, offloaded(100_000, 32 * MIB), local(offset_delete::handle), none;
    DescribeClientQuotas: [DescribeConfigs Cluster], offloaded(1_000, MIB),
        local(describe_client_quotas::handle), none;
    AlterClientQuotas: [AlterConfigs Cluster], offloaded(50_000, 16 * MIB),
        forward, local(alter_client_quotas::handle);
    DescribeUserScramCredentials: [Describe Cluster], offloaded(100_000, 32 * MIB),
        local(describe_user_scram_credentials::handle), local(describe_user_scram_credentials::handle);
    AlterUserScramCredentials: [Alter Cluster], offloaded(50_000, 16 * MIB),
        forward, local(alter_user_scram_credentials::handle);
    Vote: [ClusterAction Cluster], inline(1_000, MIB), none, local(quorum::handle::<VoteRequest>);
    BeginQuorumEpoch: [ClusterAction Cluster], inline(1_000, MIB),
        none, local(quorum::handle::<BeginQuorumEpochRequest>);
    EndQuorumEpoch: [ClusterAction Cluster], inline(1_000, MIB),
        none, local(quorum::handle::<EndQuorumEpochRequest>);
    DescribeQuorum: [Describe Cluster], offloaded(1_000, MIB), forward, local(describe_quorum::handle);
    AlterPartition: [ClusterAction Cluster], inline(1_000_000, 32 * MIB),
        none, local(decisions::alter_partition::handle);
    UpdateFeatures: [Alter Cluster], offloaded(1_000, MIB),
        forward, local(decisions::update_features::handle);
    Envelope: [ClusterAction Cluster], offloaded(1_000, 33 * MIB), none, envelope;
    FetchSnapshot: [ClusterAction Cluster], inline(1_000, MIB),
        none, local(quorum::handle::<FetchSnapshotRequest>);
    DescribeCluster: {open, [Alter Cluster]}, inline(1_000, MIB),
        local(describe_cluster::handle), local(describe_cluster::at_controller);
    DescribeProducers: filtered, offloaded(250_000, 32 * MIB), local(describe_producers::handle), none;
    BrokerRegistration: [ClusterAction Cluster], inline(1_000, MIB),
        none, local(decisions::register_broker::handle);
    BrokerHeartbeat: [ClusterAction Cluster], inline(1_000, MIB), none, local(broker_heartbeat::handle);
    UnregisterBroker: [Alter Cluster], offloaded(1_000, MIB),
        forward, local(decisions::unregister_broker::handle);
    DescribeTransactions: filtered, offloaded(250_000, 32 * MIB), local(describe_transactions::handle), none;
    ListTransactions: filtered, offloaded(250_000, 32 * MIB), local(list_transactions::handle), none;
    AllocateProducerIds: [ClusterAction Cluster], inline(1_000, MIB),
        none, local(decisions::allocate_producer_ids::handle);
    ConsumerGroupHeartbeat: filtered, inline(250_000, 16 * MIB), local(consumer_group_heartbeat::handle), none;
    ConsumerGroupDescribe: filtered, offloaded(250_000, 16 * MIB), local(consumer_group_describe::handle), none;
    ControllerRegistration: [ClusterAction Cluster], inline(1_000, MIB),
        none, local(decisions::register_controller::handle);
    GetTelemetrySubscriptions: open, offloaded(1_000, MIB), local(telemetry::subscribe), none;
    PushTelemetry: open, offloaded(1_000, ANY_SIZE), local(telemetry::push), none;
    AssignReplicasToDirs: [ClusterAction Cluster], offloaded(500_000, 32 * MIB),
        none, local(decisions::assign_replicas_to_dirs::handle);
    ListConfigResources: [DescribeConfigs Cluster], offloaded(1_000, MIB),
        local(list_config_resources::handle), none;
    DescribeTopicPartitions: filtered, offloaded(250_000, 32 * MIB),
        local(describe_topic_partitions::handle), none;
    ShareGroupHeartbeat: filtered, inline(100_000, 16 * MIB), local(share_group_heartbeat::handle), none;
    ShareGroupDescribe: filtered, offloaded(250_000, 16 * MIB), local(share_group_describe::handle), none;
    ShareFetch: filtered, inline(500_000, 32 * MIB), local(share_fetch::handle), none;
    ShareAcknowledge: filtered, inline(500_000, 32 * MIB), local(share_acknowledge::handle), none;
    AddRaftVoter: [Alter Cluster], offloaded(1_000, MIB),
        forward, local(quorum::handle::<AddRaftVoterRequest>);
    RemoveRaftVoter: [Alter Cluster], offloaded(1_000, MIB),
        forward, local(quorum::handle::<RemoveRaftVoterRequest>);
    UpdateRaftVoter: [ClusterAction Cluster], inline(1_000, MIB),
        none, local(quorum::handle::<UpdateRaftVoterRequest>);
    InitializeShareGroupState: [ClusterAction Cluster], offloaded(100_000, 16 * MIB),
        local(share_state::initialize), none;
    ReadShareGroupState: [ClusterAction Cluster], offloaded(100_000, 16 * MIB), local(share_state::read), none;
    WriteShareGroupState: [ClusterAction Cluster], inline(250_000, 16 * MIB), local(share_state::write), none;
    DeleteShareGroupState: [ClusterAction Cluster], offloaded(100_000, 16 * MIB),
        local(share_state::delete), none;
    ReadShareGroupStateSummary: [ClusterAction Cluster], offloaded(100_000, 16 * MIB),
        local(share_state::read_summary), none;
    StreamsGroupHeartbeat: filtered, inline(250_000, 16 * MIB), local(streams_group_heartbeat::handle), none;
    StreamsGroupDescribe: filtered, offloaded(250_000, 16 * MIB), local(streams_group_describe::handle), none;
    DescribeShareGroupOffsets: filtered, offloaded(100_000, 32 * MIB),
        local(describe_share_group_offsets::handle), none;
    AlterShareGroupOffsets: filtered, offloaded(100_000, 32 * MIB),
        local(alter_share_group_offsets::handle), none;
    DeleteShareGroupOffsets: filtered, offloaded(100_000, 32 * MIB),
        local(delete_share_group_offsets::handle), none;
    StreamsGroupTopologyDescriptionUpdate: filtered, offloaded(250_000, 16 * MIB),
        local(streams_group_topology_description_update::handle), none;
    UnregisterController: [Alter Cluster], offloaded(1_000, MIB),
        forward, local(decisions::unregister_controller::handle);

    @private
    Mirrors: [Describe Cluster], offloaded(250_000, 32 * MIB), local(mirrors::handle), none;
    Diagnose: [Describe Cluster], offloaded(250_000, 32 * MIB), local(diagnose::handle), local(diagnose::handle);
    DescribeTiering: filtered, offloaded(250_000, 32 * MIB), local(describe_tiering::handle), none;
    Scrub: [Describe Cluster], offloaded(250_000, 32 * MIB), local(scrub::handle), local(scrub::handle);
    RebuildTier: [Alter Cluster], offloaded(1_000, MIB), local(rebuild_tier::handle), none;
    AdoptStore: [Alter Cluster], offloaded(1_000, MIB), local(adopt_store::handle), none;
    DescribeBackup: [Describe Cluster], offloaded(1_000, MIB), local(describe_backup::handle), none;
    DescribeDelivery: filtered, offloaded(250_000, 32 * MIB), local(describe_delivery::handle), none;
    CallerAddress: open, inline(1_000, MIB), local(caller_address::handle), none;
    ReportLogs: [ClusterAction Cluster], offloaded(100_000, 16 * MIB), none, local(report_logs::handle);
    WatchBroker: [ClusterAction Cluster], inline(1_000, MIB), none, local(watch_broker::handle);
}
