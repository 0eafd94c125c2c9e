//! Converts requests to the API version that a broker supports, from Apache Kafka 2.1 on, and their responses back.
//!
//! The rest of the client writes each request, and reads each response, as in the newest version. Every API that it
//! uses has an implementation of [`Portable`] here, which says what differs in the older ones. A field that Kafka's
//! schema marks as ignorable needs no code: the encoder drops it.

use ottla_model::ErrorCode;
use ottla_protocol::api::add_partitions_to_txn::AddPartitionsToTxnRequest;
use ottla_protocol::api::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use ottla_protocol::api::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use ottla_protocol::api::create_topics::{CreatableTopic, CreateTopicsRequest};
use ottla_protocol::api::delete_topics::DeleteTopicsRequest;
use ottla_protocol::api::describe_cluster::DescribeClusterRequest;
use ottla_protocol::api::describe_delegation_token::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
};
use ottla_protocol::api::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
use ottla_protocol::api::describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use ottla_protocol::api::elect_leaders::ElectLeadersRequest;
use ottla_protocol::api::find_coordinator::{Coordinator, FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_protocol::api::heartbeat::HeartbeatRequest;
use ottla_protocol::api::init_producer_id::InitProducerIdRequest;
use ottla_protocol::api::join_group::JoinGroupRequest;
use ottla_protocol::api::leave_group::LeaveGroupRequest;
use ottla_protocol::api::list_config_resources::ListConfigResourcesRequest;
use ottla_protocol::api::list_offsets::ListOffsetsRequest;
use ottla_protocol::api::list_transactions::ListTransactionsRequest;
use ottla_protocol::api::metadata::{MetadataRequest, MetadataResponse};
use ottla_protocol::api::offset_commit::OffsetCommitRequest;
use ottla_protocol::api::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestTopic, OffsetFetchRequestTopics, OffsetFetchResponse,
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use ottla_protocol::api::offset_for_leader_epoch::OffsetForLeaderEpochRequest;
use ottla_protocol::api::sync_group::SyncGroupRequest;
use ottla_protocol::api::txn_offset_commit::TxnOffsetCommitRequest;
use ottla_protocol::api::update_features::UpdateFeaturesRequest;
use ottla_protocol::{Request, api};

use crate::error::Error;

/// A request that the client can send in every version that a supported broker may choose.
pub(crate) trait Portable: Request {
    /// The highest version that the client writes.
    const VERSION_MAX: i16 = i16::MAX;

    /// Rewrites the request for `version`. Fails if the request uses a feature that this version lacks, so that the
    /// broker would reject or misread it.
    fn downgrade(&mut self, _version: i16) -> Result<(), Feature> {
        Ok(())
    }

    /// Rewrites a response of `version` so that it has the form and the meaning of the newest version.
    fn upgrade(_response: &mut Self::Response, _version: i16) {}
}

/// A feature of the protocol that some supported brokers lack.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Feature {
    pub name: &'static str,
    /// The Apache Kafka release that introduced it.
    pub release: &'static str,
}

impl Feature {
    /// Returns the UNSUPPORTED_VERSION error for a node that lacks this feature.
    pub fn missing_at(self, node: &str) -> Error {
        let Self { name, release } = self;
        let message = format!("{node} does not support {name}, which needs Apache Kafka {release} or later");
        Error::broker(ErrorCode::UnsupportedVersion, Some(message))
    }
}

/// Fails with the named feature if `is_missing`.
fn reject_if(is_missing: bool, name: &'static str, release: &'static str) -> Result<(), Feature> {
    if is_missing { Err(Feature { name, release }) } else { Ok(()) }
}

fn reject_static_member_if(is_missing: bool) -> Result<(), Feature> {
    reject_if(is_missing, "static membership (group.instance.id)", "2.3")
}

/// The last version of OffsetCommit and OffsetFetch that identifies topics by name. Later ones only use ids instead.
pub(crate) const OFFSETS_BY_NAME_MAX: i16 = 9;

// These requests are the same in all versions, as far as the client fills them in.
impl Portable for api::add_offsets_to_txn::AddOffsetsToTxnRequest {}
impl Portable for api::add_raft_voter::AddRaftVoterRequest {}
impl Portable for api::alter_client_quotas::AlterClientQuotasRequest {}
impl Portable for api::alter_replica_log_dirs::AlterReplicaLogDirsRequest {}
impl Portable for api::alter_share_group_offsets::AlterShareGroupOffsetsRequest {}
impl Portable for api::alter_user_scram_credentials::AlterUserScramCredentialsRequest {}
impl Portable for api::api_versions::ApiVersionsRequest {}
impl Portable for api::consumer_group_describe::ConsumerGroupDescribeRequest {}
impl Portable for api::create_acls::CreateAclsRequest {}
impl Portable for api::create_partitions::CreatePartitionsRequest {}
impl Portable for api::delete_acls::DeleteAclsRequest {}
impl Portable for api::delete_groups::DeleteGroupsRequest {}
impl Portable for api::delete_records::DeleteRecordsRequest {}
impl Portable for api::delete_share_group_offsets::DeleteShareGroupOffsetsRequest {}
impl Portable for api::describe_acls::DescribeAclsRequest {}
impl Portable for api::describe_client_quotas::DescribeClientQuotasRequest {}
impl Portable for api::describe_configs::DescribeConfigsRequest {}
impl Portable for api::describe_producers::DescribeProducersRequest {}
impl Portable for api::describe_quorum::DescribeQuorumRequest {}
impl Portable for api::describe_share_group_offsets::DescribeShareGroupOffsetsRequest {}
impl Portable for api::describe_transactions::DescribeTransactionsRequest {}
impl Portable for api::describe_user_scram_credentials::DescribeUserScramCredentialsRequest {}
impl Portable for api::end_txn::EndTxnRequest {}
impl Portable for api::expire_delegation_token::ExpireDelegationTokenRequest {}
impl Portable for api::fetch_references::ExtendedFetchRequest {}
impl Portable for api::incremental_alter_configs::IncrementalAlterConfigsRequest {}
impl Portable for api::list_partition_reassignments::ListPartitionReassignmentsRequest {}
impl Portable for api::offset_delete::OffsetDeleteRequest {}
impl Portable for api::remove_raft_voter::RemoveRaftVoterRequest {}
impl Portable for api::renew_delegation_token::RenewDelegationTokenRequest {}
impl Portable for api::share_group_describe::ShareGroupDescribeRequest {}
impl Portable for api::share_group_heartbeat::ShareGroupHeartbeatRequest {}
impl Portable for api::streams_group_describe::StreamsGroupDescribeRequest {}
impl Portable for api::unregister_broker::UnregisterBrokerRequest {}
impl Portable for api::write_txn_markers::WriteTxnMarkersRequest {}

impl Portable for MetadataRequest {
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        reject_if(version < 8 && self.include_topic_authorized_operations, "authorized operations", "2.3")
    }

    fn upgrade(response: &mut MetadataResponse, version: i16) {
        // Brokers before 2.4 report stale leader epochs during a reassignment, and would reject fetches that use them.
        if version < 9 {
            let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
            partitions.for_each(|partition| partition.leader_epoch = -1);
        }
    }
}

impl Portable for ListOffsetsRequest {
    /// Rejects the special timestamps that `version` lacks. The broker would take them for points in time.
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        let mut partitions = self.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.try_for_each(|partition| match partition.timestamp {
            -3 => reject_if(version < 7, "looking up the offset with the highest timestamp", "3.0"),
            -4 => reject_if(version < 8, "looking up the earliest local offset", "3.5"),
            -5 => reject_if(version < 9, "looking up the latest tiered offset", "3.9"),
            -6 => reject_if(version < 11, "looking up the earliest offset that is pending upload", "4.2"),
            _ => Ok(()),
        })
    }
}

impl Portable for OffsetForLeaderEpochRequest {
    /// Rejects the versions that only brokers are authorized to send.
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        reject_if(version < 3, "the detection of log truncation by consumers", "2.3")
    }
}

impl Portable for FindCoordinatorRequest {
    /// Moves the key to the field of the versions without batching. The client looks up one key at a time.
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        if version < 4 {
            self.key = self.coordinator_keys.pop().unwrap_or_default();
        }
        Ok(())
    }

    fn upgrade(response: &mut FindCoordinatorResponse, version: i16) {
        if version < 4 {
            let FindCoordinatorResponse { node_id, host, port, error_code, error_message, .. } =
                response.clone();
            let found = Coordinator { node_id, host, port, error_code, error_message, ..Default::default() };
            response.coordinators = vec![found];
        }
    }
}

impl Portable for JoinGroupRequest {
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        reject_static_member_if(version < 5 && self.group_instance_id.is_some())
    }
}

impl Portable for SyncGroupRequest {
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        reject_static_member_if(version < 3 && self.group_instance_id.is_some())
    }
}

impl Portable for HeartbeatRequest {
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        reject_static_member_if(version < 3 && self.group_instance_id.is_some())
    }
}

impl Portable for LeaveGroupRequest {
    /// Moves the member to the field of the versions without batching. A consumer only ever names itself.
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        if version < 3 {
            let is_by_instance = self
                .members
                .iter()
                .any(|member| member.member_id.is_empty() && member.group_instance_id.is_some());
            let name = "removing several members at once, or one by its instance id";
            reject_if(self.members.len() > 1 || is_by_instance, name, "2.4")?;
            self.member_id = self.members.pop().unwrap_or_default().member_id;
        }
        Ok(())
    }
}

impl Portable for api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        let regex = self.subscribed_topic_regex.take_if(|_| version < 1);
        reject_if(
            regex.is_some_and(|regex| !regex.is_empty()),
            "regular expressions evaluated by the broker",
            "4.0",
        )
    }
}

impl Portable for api::share_fetch::ShareFetchRequest {
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        reject_if(version < 2 && self.share_acquire_mode != 0, "share.acquire.mode=record_limit", "4.2")
    }
}

impl Portable for api::share_acknowledge::ShareAcknowledgeRequest {
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        reject_if(version < 2 && self.is_renew_ack, "renewing an acquisition lock", "4.2")
    }
}

impl Portable for OffsetCommitRequest {
    const VERSION_MAX: i16 = OFFSETS_BY_NAME_MAX;

    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        reject_static_member_if(version < 7 && self.group_instance_id.is_some())
    }
}

impl Portable for OffsetFetchRequest {
    const VERSION_MAX: i16 = OFFSETS_BY_NAME_MAX;

    /// Moves the group to the fields of the versions without batching. The client requests one group at a time.
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        // Brokers before 2.5 cannot wait for the offsets of open transactions, and return the last committed ones.
        self.require_stable &= version >= 7;
        if version < 8 {
            let group = self.groups.pop().unwrap_or_default();
            let topic = |topic: OffsetFetchRequestTopics| OffsetFetchRequestTopic {
                name: topic.name,
                partition_indexes: topic.partition_indexes,
            };
            self.group_id = group.group_id;
            self.topics = group.topics.map(|topics| topics.into_iter().map(topic).collect());
        }
        Ok(())
    }

    fn upgrade(response: &mut OffsetFetchResponse, version: i16) {
        if version >= 8 {
            return;
        }
        let topics = response.topics.drain(..).map(|topic| {
            let partitions = topic.partitions.into_iter().map(|partition| OffsetFetchResponsePartitions {
                partition_index: partition.partition_index,
                committed_offset: partition.committed_offset,
                committed_leader_epoch: partition.committed_leader_epoch,
                metadata: partition.metadata,
                error_code: partition.error_code,
            });
            OffsetFetchResponseTopics {
                name: topic.name,
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
        let (topics, error_code) = (topics.collect(), response.error_code);
        response.groups = vec![OffsetFetchResponseGroup { topics, error_code, ..Default::default() }];
    }
}

impl Portable for InitProducerIdRequest {
    /// Rejects an epoch bump. Without the current id and epoch, the request would fence a newer producer.
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        reject_if(version < 3 && self.producer_id >= 0, "bumping the epoch of a producer", "2.5")
    }
}

impl Portable for AddPartitionsToTxnRequest {
    /// Only brokers are authorized to send later versions.
    const VERSION_MAX: i16 = 3;
}

impl Portable for TxnOffsetCommitRequest {
    /// The last version that identifies topics by name.
    const VERSION_MAX: i16 = 5;

    /// Rejects a member's identity. Dropping it would silently disable the fencing that the caller relies on.
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        let is_member = self.generation_id_or_member_epoch != -1
            || !self.member_id.is_empty()
            || self.group_instance_id.is_some();
        reject_if(version < 3 && is_member, "sending offsets to a transaction as a group member", "2.5")
    }
}

impl Portable for api::list_groups::ListGroupsRequest {
    /// Drops the filters that `version` lacks. The admin client also applies them to the response.
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        if version < 4 {
            self.states_filter.clear();
        }
        if version < 5 {
            self.types_filter.clear();
        }
        Ok(())
    }
}

impl Portable for DescribeGroupsRequest {
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        reject_if(version < 3 && self.include_authorized_operations, "authorized operations", "2.3")
    }

    /// Reports a missing group with an error code. Brokers before 4.0 describe it as a group in the state `Dead`.
    fn upgrade(response: &mut DescribeGroupsResponse, version: i16) {
        for group in &mut response.groups {
            if version < 6 && group.error_code == 0 && group.group_state == "Dead" {
                group.error_code = ErrorCode::GroupIdNotFound.code();
                group.error_message = Some(format!("Group {} not found.", group.group_id).into());
            }
        }
    }
}

impl Portable for CreateTopicsRequest {
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        let uses_defaults = |topic: &CreatableTopic| {
            topic.assignments.is_empty() && (topic.num_partitions == -1 || topic.replication_factor == -1)
        };
        let name = "creating a topic without both a partition count and a replication factor";
        reject_if(version < 4 && self.topics.iter().any(uses_defaults), name, "2.4")
    }
}

impl Portable for DeleteTopicsRequest {
    /// Moves the names to the field of the versions without topic ids. The client deletes topics only by name.
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        if version < 6 {
            self.topic_names = self.topics.drain(..).filter_map(|topic| topic.name).collect();
        }
        Ok(())
    }
}

impl Portable for DescribeClusterRequest {
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        // Brokers before 4.0 list only the unfenced brokers.
        self.include_fenced_brokers &= version >= 2;
        reject_if(version < 1 && self.endpoint_type != 1, "bootstrap.controllers", "3.7")
    }
}

impl Portable for DescribeLogDirsRequest {
    /// Reports a denied request with an error code. The versions without that field return no directories instead.
    fn upgrade(response: &mut DescribeLogDirsResponse, version: i16) {
        if version < 3 && response.results.is_empty() {
            response.error_code = ErrorCode::ClusterAuthorizationFailed.code();
        }
    }
}

impl Portable for ElectLeadersRequest {
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        reject_if(version < 1 && self.election_type != 0, "unclean leader elections on request", "2.4")
    }
}

impl Portable for AlterPartitionReassignmentsRequest {
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        let name = "disallowing a change of the replication factor";
        reject_if(version < 1 && !self.allow_replication_factor_change, name, "4.1")
    }
}

impl Portable for ListConfigResourcesRequest {
    /// Version 0 has no filter, and lists exactly the client metrics subscriptions.
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        if version >= 1 {
            return Ok(());
        }
        let types = std::mem::take(&mut self.resource_types);
        let name = "listing config resources other than client metrics";
        reject_if(types != [ottla_model::ConfigResourceType::ClientMetrics as i8], name, "4.1")
    }
}

impl Portable for ListTransactionsRequest {
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        reject_if(version < 1 && self.duration_filter != -1, "filtering transactions by duration", "3.8")?;
        let has_pattern = self.transactional_id_pattern.is_some();
        reject_if(version < 2 && has_pattern, "filtering transactions by an id pattern", "4.1")
    }
}

impl Portable for UpdateFeaturesRequest {
    /// Version 0 has a flag that allows safe downgrades instead of the upgrade type.
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        const UPGRADE: i8 = 1;
        const SAFE_DOWNGRADE: i8 = 2;
        if version >= 1 {
            return Ok(());
        }
        reject_if(self.validate_only, "validating a feature update without applying it", "3.3")?;
        for update in &mut self.feature_updates {
            reject_if(update.upgrade_type > SAFE_DOWNGRADE, "unsafe feature downgrades", "3.3")?;
            update.allow_downgrade = std::mem::replace(&mut update.upgrade_type, UPGRADE) == SAFE_DOWNGRADE;
        }
        Ok(())
    }
}

impl Portable for CreateDelegationTokenRequest {
    fn downgrade(&mut self, version: i16) -> Result<(), Feature> {
        let has_owner = self.owner_principal_name.as_ref().is_some_and(|name| !name.is_empty());
        reject_if(version < 3 && has_owner, "creating a delegation token for another owner", "3.3")
    }

    /// Names the owner as the requester, which it always is before version 3.
    fn upgrade(response: &mut CreateDelegationTokenResponse, version: i16) {
        if version < 3 {
            response.token_requester_principal_type = response.principal_type.clone();
            response.token_requester_principal_name = response.principal_name.clone();
        }
    }
}

impl Portable for DescribeDelegationTokenRequest {
    /// Names the owner as the requester, which it always is before version 3.
    fn upgrade(response: &mut DescribeDelegationTokenResponse, version: i16) {
        for token in response.tokens.iter_mut().filter(|_| version < 3) {
            token.token_requester_principal_type = token.principal_type.clone();
            token.token_requester_principal_name = token.principal_name.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::api::metadata::{MetadataResponsePartition, MetadataResponseTopic};
    use ottla_protocol::api::update_features::FeatureUpdateKey;

    use super::*;

    /// Returns the first version that can carry the request. Checks that the request is encodable from that version on.
    fn first_version<R: Portable>(request: &R) -> i16 {
        let is_sent = |version: &i16| {
            let mut request = request.clone();
            let is_sent = request.downgrade(*version).is_ok();
            assert!(
                !is_sent || request.encode_to_bytes(*version).is_ok(),
                "{request:?} in version {version}"
            );
            is_sent
        };
        R::VERSIONS.iter().filter(is_sent).min().unwrap()
    }

    fn feature_update(upgrade_type: i8, validate_only: bool) -> UpdateFeaturesRequest {
        let feature_updates = vec![FeatureUpdateKey { upgrade_type, ..Default::default() }];
        UpdateFeaturesRequest { feature_updates, validate_only, ..Default::default() }
    }

    #[test]
    fn transaction_filters_need_the_versions_that_have_them() {
        let plain = ListTransactionsRequest::default();
        let by_duration = ListTransactionsRequest { duration_filter: 0, ..plain.clone() };
        let by_pattern =
            ListTransactionsRequest { transactional_id_pattern: Some("a".into()), ..plain.clone() };
        assert_eq!([plain, by_duration, by_pattern].each_ref().map(first_version), [0, 1, 2]);
    }

    #[test]
    fn static_member_needs_the_versions_that_have_an_instance_id() {
        let id = || Some("instance".into());
        assert_eq!(first_version(&JoinGroupRequest { group_instance_id: id(), ..Default::default() }), 5);
        assert_eq!(first_version(&SyncGroupRequest { group_instance_id: id(), ..Default::default() }), 3);
        assert_eq!(first_version(&HeartbeatRequest { group_instance_id: id(), ..Default::default() }), 3);
        assert_eq!(first_version(&OffsetCommitRequest { group_instance_id: id(), ..Default::default() }), 7);
    }

    #[test]
    fn regex_record_limit_and_renewal_need_the_versions_that_have_them() {
        let heartbeat = |regex: &str| api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
            subscribed_topic_regex: Some(regex.into()),
            ..Default::default()
        };
        assert_eq!([heartbeat(""), heartbeat("a.*")].each_ref().map(first_version), [0, 1]);
        let fetch = api::share_fetch::ShareFetchRequest { share_acquire_mode: 1, ..Default::default() };
        let renew =
            api::share_acknowledge::ShareAcknowledgeRequest { is_renew_ack: true, ..Default::default() };
        assert_eq!((first_version(&fetch), first_version(&renew)), (2, 2));
    }

    #[test]
    fn epoch_bump_and_group_member_need_the_transaction_versions_that_have_them() {
        let init = |producer_id| InitProducerIdRequest { producer_id, ..Default::default() };
        assert_eq!([init(-1), init(7)].each_ref().map(first_version), [0, 3]);
        let commit = |id: &str| TxnOffsetCommitRequest { member_id: id.into(), ..Default::default() };
        assert_eq!([commit(""), commit("m")].each_ref().map(first_version), [0, 3]);
    }

    #[test]
    fn token_for_another_owner_needs_version_3_and_older_tokens_are_requested_by_their_owner() {
        let request = |name: &str| CreateDelegationTokenRequest {
            owner_principal_name: Some(name.into()),
            ..Default::default()
        };
        assert_eq!([request(""), request("bob")].each_ref().map(first_version), [1, 3]);
        let mut response = CreateDelegationTokenResponse { principal_name: "a".into(), ..Default::default() };
        CreateDelegationTokenRequest::upgrade(&mut response, 2);
        assert_eq!(response.token_requester_principal_name, "a");
    }

    #[test]
    fn authorized_operations_need_the_versions_that_have_them() {
        let topics = MetadataRequest { include_topic_authorized_operations: true, ..Default::default() };
        let groups = DescribeGroupsRequest { include_authorized_operations: true, ..Default::default() };
        assert_eq!((first_version(&topics), first_version(&groups)), (8, 3));
    }

    #[test]
    fn feature_update_version_0_has_only_upgrades_and_safe_downgrades() {
        let updates = [(1, false), (2, false), (3, false), (1, true)];
        assert_eq!(
            updates.map(|(kind, validates)| first_version(&feature_update(kind, validates))),
            [0, 0, 1, 1]
        );
        for (upgrade_type, allow_downgrade) in [(1, false), (2, true)] {
            let mut request = feature_update(upgrade_type, false);
            request.downgrade(0).unwrap();
            assert_eq!(request.feature_updates[0].allow_downgrade, allow_downgrade);
        }
    }

    #[test]
    fn leader_epochs_are_dropped_from_metadata_before_version_9() {
        for (version, expected) in [(8, -1), (9, 4)] {
            let partitions = vec![MetadataResponsePartition { leader_epoch: 4, ..Default::default() }];
            let topics = vec![MetadataResponseTopic { partitions, ..Default::default() }];
            let mut response = MetadataResponse { topics, ..Default::default() };
            MetadataRequest::upgrade(&mut response, version);
            assert_eq!(response.topics[0].partitions[0].leader_epoch, expected);
        }
    }

    #[test]
    fn empty_log_dirs_mean_a_denied_request_before_version_3() {
        for (version, expected) in [(2, ErrorCode::ClusterAuthorizationFailed), (3, ErrorCode::None)] {
            let mut response = DescribeLogDirsResponse::default();
            DescribeLogDirsRequest::upgrade(&mut response, version);
            assert_eq!(response.error_code, expected.code());
        }
    }
}
