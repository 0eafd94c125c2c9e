//! The blocking admin client.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_model::{Millis, NodeId, Offset, ProducerId, TopicPartition, Uuid};
use ottla_protocol::api::api_versions::ApiVersion;

use super::block_on;
use crate::admin::*;
use crate::client::Client;
use crate::config::ClientConfig;
use crate::error::Result;
use crate::state::metadata::Metadata;

/// The blocking version of [`crate::Admin`], with the same timeouts and errors. Clones share the same connections.
#[derive(Clone, Debug)]
pub struct Admin {
    inner: crate::Admin,
}

impl Admin {
    /// Creates an admin client with its own connections. See [`crate::Admin::new`].
    pub fn new(config: &ClientConfig) -> Result<Self> {
        Ok(Self { inner: crate::Admin::new(config)? })
    }

    /// Creates an admin client that shares the connections of `client`. See [`crate::Admin::with_client`].
    pub fn with_client(client: Client) -> Self {
        Self { inner: crate::Admin::with_client(client) }
    }

    /// Returns the underlying async admin client.
    pub fn as_async(&self) -> &crate::Admin {
        &self.inner
    }
}

/// Defines blocking methods that each wait for the async method of the same name.
///
/// They are inline so that a program compiles only the futures of the methods that it calls.
macro_rules! calls {
    ($($name:ident($($argument:ident: $kind:ty),*) -> $output:ty;)*) => {
        impl Admin {
            $(
                #[doc = concat!("Calls [`crate::Admin::", stringify!($name), "`] and blocks until it completes.")]
                #[inline]
                pub fn $name(&self, $($argument: $kind),*) -> $output {
                    block_on(self.inner.$name($($argument),*))
                }
            )*
        }
    };
}

calls! {
    metadata() -> Result<Arc<Metadata>>;
    create_topic(topic: &NewTopic) -> Result<()>;
    validate_topic(topic: &NewTopic) -> Result<()>;
    delete_topic(name: &str) -> Result<()>;
    create_partitions(name: &str, count: i32) -> Result<()>;
    describe_configs(resource: &Resource) -> Result<Vec<ConfigEntry>>;
    list_config_resources(kinds: &[ConfigResourceType]) -> Result<Vec<Resource>>;
    validate_configs(resource: &Resource, changes: &[(String, ConfigChange)]) -> Result<()>;
    alter_configs(resource: &Resource, changes: &[(String, ConfigChange)]) -> Result<()>;
    list_groups() -> Result<Vec<GroupListing>>;
    list_groups_matching(filter: &GroupFilter) -> Result<Vec<GroupListing>>;
    describe_group(id: &str) -> Result<GroupDescription>;
    describe_share_group(id: &str) -> Result<GroupDescription>;
    describe_streams_group(id: &str) -> Result<StreamsGroupDescription>;
    remove_members(group: &str, members: &[MemberName]) -> Result<Vec<Result<()>>>;
    share_offsets(group: &str) -> Result<BTreeMap<TopicPartition, Result<ShareOffset>>>;
    alter_share_offsets(group: &str, offsets: &BTreeMap<TopicPartition, Offset>) -> Result<PartitionResults>;
    delete_share_offsets(group: &str, topics: &[&str]) -> Result<BTreeMap<String, Result<()>>>;
    committed_offsets(group: &str) -> Result<BTreeMap<TopicPartition, Committed>>;
    commit_offsets(group: &str, offsets: &BTreeMap<TopicPartition, Committed>) -> Result<()>;
    delete_offsets(group: &str, partitions: &[TopicPartition]) -> Result<PartitionResults>;
    delete_group(id: &str) -> Result<()>;
    list_offsets(partitions: &[TopicPartition], spec: OffsetSpec) -> BTreeMap<TopicPartition, Result<Option<OffsetAndTimestamp>>>;
    delete_records(partition: &TopicPartition, before: Option<Offset>) -> Result<Offset>;
    delete_records_of(before: &BTreeMap<TopicPartition, Offset>) -> BTreeMap<TopicPartition, Result<Offset>>;
    alter_partition_reassignments(changes: &BTreeMap<TopicPartition, Option<Vec<NodeId>>>, replication_factor: ReplicationFactorChange) -> Result<PartitionResults>;
    list_partition_reassignments(partitions: Option<&[TopicPartition]>) -> Result<BTreeMap<TopicPartition, OngoingReassignment>>;
    elect_leaders(kind: ElectionType, partitions: Option<&[TopicPartition]>) -> Result<PartitionResults>;
    alter_replica_log_dirs(broker: NodeId, paths: &BTreeMap<TopicPartition, String>) -> Result<PartitionResults>;
    describe_producers(partitions: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, Vec<ActiveProducer>>>;
    list_transactions(filter: &TransactionFilter) -> Result<Vec<TransactionListing>>;
    describe_transaction(id: &str) -> Result<TransactionDescription>;
    describe_producers_on(broker: NodeId, partitions: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, Vec<ActiveProducer>>>;
    list_transactions_by_broker(filter: &TransactionFilter) -> Result<BTreeMap<NodeId, Vec<TransactionListing>>>;
    transaction_coordinator(id: &str) -> Result<NodeId>;
    abort_transaction(transaction: &OpenTransaction) -> Result<()>;
    fence_producer(id: &str) -> Result<(ProducerId, i16)>;
    describe_client_quotas(filter: &[(String, QuotaMatch)], strict: bool) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>>;
    alter_client_quotas(entity: &QuotaEntity, changes: &[(String, Option<f64>)]) -> Result<()>;
    create_acls(acls: &[AclBinding]) -> Result<Vec<Result<()>>>;
    describe_acls(filter: &AclFilter) -> Result<Vec<AclBinding>>;
    delete_acls(filters: &[AclFilter]) -> Result<Vec<Result<Vec<AclBinding>>>>;
    authorized_operations(kind: ResourceType, name: &str) -> Result<Vec<Operation>>;
    describe_scram_credentials(users: &[&str]) -> Result<BTreeMap<String, ScramIterations>>;
    set_scram_credential(user: &str, mechanism: ScramMechanism, password: &str, iterations: i32) -> Result<()>;
    delete_scram_credential(user: &str, mechanism: ScramMechanism) -> Result<()>;
    create_delegation_token(token: &NewDelegationToken) -> Result<DelegationToken>;
    describe_delegation_tokens(principals: &[&str]) -> Result<Vec<DelegationToken>>;
    renew_delegation_token(hmac: &Secret, period: Option<Duration>) -> Result<Millis>;
    expire_delegation_token(hmac: &Secret, after: Option<Duration>) -> Result<Millis>;
    describe_features() -> Result<Features>;
    describe_features_of(node: NodeId) -> Result<Features>;
    api_versions(node: NodeId) -> Result<Vec<ApiVersion>>;
    update_features(updates: &[FeatureUpdate], validate_only: bool) -> Result<()>;
    describe_cluster() -> Result<ClusterDescription>;
    describe_quorum() -> Result<QuorumDescription>;
    describe_quorum_endpoints() -> Result<BTreeMap<NodeId, Vec<VoterEndpoint>>>;
    describe_log_dirs(broker: NodeId) -> Result<Vec<LogDir>>;
    add_raft_voter(id: NodeId, directory: Uuid, endpoints: &[VoterEndpoint]) -> Result<()>;
    remove_raft_voter(id: NodeId, directory: Uuid) -> Result<()>;
    unregister_broker(id: NodeId) -> Result<()>;
}
