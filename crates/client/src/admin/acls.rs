//! Access control lists, and the operations that they allow this client.

use ottla_auth::acl::{AclBinding, AclFilter, Operation, ResourceType};
use ottla_model::ErrorCode;
use ottla_protocol::api::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
};
use ottla_protocol::api::create_acls::{AclCreation, CreateAclsRequest, CreateAclsResponse};
use ottla_protocol::api::delete_acls::{
    DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse,
};
use ottla_protocol::api::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
use ottla_protocol::api::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::api::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
use ottla_protocol::api::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};

use super::{Admin, missing};
use crate::client::{CoordinatorKey, Peers, Target};
use crate::error::{Error, Result};

impl Admin {
    /// Creates ACLs, and returns the result for each in order. Creating an ACL that exists succeeds.
    ///
    /// # Errors
    /// SECURITY_DISABLED if the cluster has no authorizer. CLUSTER_AUTHORIZATION_FAILED without ALTER on the cluster.
    pub async fn create_acls(&self, acls: &[AclBinding]) -> Result<Vec<Result<()>>> {
        let creations = acls.iter().map(|acl| AclCreation {
            resource_type: acl.resource_type.id(),
            resource_name: (&*acl.resource_name).into(),
            resource_pattern_type: acl.pattern_type.id(),
            principal: (&*acl.principal).into(),
            host: (&*acl.host).into(),
            operation: acl.operation.id(),
            permission_type: acl.permission_type.id(),
        });
        let results = |response: &CreateAclsResponse| -> Vec<_> {
            let results = response.results.iter();
            results.map(|result| Error::check(result.error_code, result.error_message.as_deref())).collect()
        };
        let request = CreateAclsRequest { creations: creations.collect() };
        let check = |response: &CreateAclsResponse| check_request(&results(response), acls.len());
        Ok(results(&self.request(Target::Controller, request, check).await?))
    }

    /// Returns the ACLs that match `filter`, sorted. The default filter matches all.
    ///
    /// # Errors
    /// SECURITY_DISABLED if the cluster has no authorizer. CLUSTER_AUTHORIZATION_FAILED without DESCRIBE on the
    /// cluster.
    pub async fn describe_acls(&self, filter: &AclFilter) -> Result<Vec<AclBinding>> {
        let filter = wire_filter(filter);
        let request = DescribeAclsRequest {
            resource_type_filter: filter.resource_type_filter,
            resource_name_filter: filter.resource_name_filter,
            pattern_type_filter: filter.pattern_type_filter,
            principal_filter: filter.principal_filter,
            host_filter: filter.host_filter,
            operation: filter.operation,
            permission_type: filter.permission_type,
        };
        let check = |response: &DescribeAclsResponse| {
            Error::check(response.error_code, response.error_message.as_deref())
        };
        let response = self.request(Target::Any, request, check).await?;
        let mut acls = Vec::new();
        for resource in &response.resources {
            acls.extend(resource.acls.iter().map(|acl| {
                AclBinding::from_ids(
                    resource.resource_type,
                    resource.resource_name.as_str(),
                    resource.pattern_type,
                    acl.principal.as_str(),
                    acl.host.as_str(),
                    acl.operation,
                    acl.permission_type,
                )
            }));
        }
        acls.sort();
        Ok(acls)
    }

    /// Deletes the ACLs that match any of the filters, and returns the deleted ACLs for each filter in order.
    ///
    /// # Errors
    /// Fails like [`Self::create_acls`].
    pub async fn delete_acls(&self, filters: &[AclFilter]) -> Result<Vec<Result<Vec<AclBinding>>>> {
        let results = |response: &DeleteAclsResponse| -> Vec<_> {
            response.filter_results.iter().map(deleted_acls).collect()
        };
        let request = DeleteAclsRequest { filters: filters.iter().map(wire_filter).collect() };
        let check = |response: &DeleteAclsResponse| check_request(&results(response), filters.len());
        Ok(results(&self.request(Target::Controller, request, check).await?))
    }

    /// Returns the operations that this client may perform on an existing topic or group, or on the cluster, whose
    /// `name` is ignored (KIP-430).
    ///
    /// # Errors
    /// TOPIC_AUTHORIZATION_FAILED or GROUP_AUTHORIZATION_FAILED without DESCRIBE on the resource, whether it exists or
    /// not. [`Error::Invalid`] for other resource types, for which brokers do not report the operations.
    pub async fn authorized_operations(&self, kind: ResourceType, name: &str) -> Result<Vec<Operation>> {
        let mask = match kind {
            ResourceType::Topic => self.topic_operations(name).await?,
            ResourceType::Group => self.group_operations(name).await?,
            ResourceType::Cluster => self.cluster_operations().await?,
            _ => return Err(Error::invalid(format!("brokers do not report the operations on a {kind}"))),
        };
        Ok(Operation::VALUES.iter().copied().filter(|operation| (mask >> operation.id()) & 1 == 1).collect())
    }

    async fn topic_operations(&self, name: &str) -> Result<i32> {
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic { name: Some(name.into()), ..Default::default() }]),
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: true,
            ..Default::default()
        };
        let mask = |response: &MetadataResponse| {
            let Some(topic) = response.topics.first() else { return missing() };
            Error::check(topic.error_code, Some(format!("topic {name}")))?;
            Ok(topic.topic_authorized_operations)
        };
        mask(&self.request(Target::Any, request, |response| mask(response).map(drop)).await?)
    }

    async fn group_operations(&self, id: &str) -> Result<i32> {
        let target = Target::Coordinator(CoordinatorKey::Group(id.into()));
        let request =
            ConsumerGroupDescribeRequest { group_ids: vec![id.into()], include_authorized_operations: true };
        let mask = |response: &ConsumerGroupDescribeResponse| {
            let Some(group) = response.groups.first() else { return missing() };
            Error::check(group.error_code, group.error_message.as_deref())?;
            Ok(group.authorized_operations)
        };
        match self.request(target.clone(), request, |response| mask(response).map(drop)).await {
            // If the group exists, it uses the classic protocol.
            Err(error) if error.is_unsupported() || error.code() == Some(ErrorCode::GroupIdNotFound) => {}
            response => return mask(&response?),
        }
        let request = DescribeGroupsRequest { groups: vec![id.into()], include_authorized_operations: true };
        let mask = |response: &DescribeGroupsResponse| {
            let Some(group) = response.groups.first() else { return missing() };
            Error::check(group.error_code, group.error_message.as_deref())?;
            Ok(group.authorized_operations)
        };
        mask(&self.request(target, request, |response| mask(response).map(drop)).await?)
    }

    async fn cluster_operations(&self) -> Result<i32> {
        let request = DescribeClusterRequest {
            endpoint_type: if self.client.peers() == Peers::Controllers { 2 } else { 1 },
            include_cluster_authorized_operations: true,
            ..Default::default()
        };
        let check = |response: &DescribeClusterResponse| {
            Error::check(response.error_code, response.error_message.as_deref())
        };
        Ok(self.request(Target::Any, request, check).await?.cluster_authorized_operations)
    }
}

/// Returns the error of the request as a whole. These responses have no field for one, and repeat it in each result.
fn check_request<T>(results: &[Result<T>], expected: usize) -> Result<()> {
    let is_of_request = |error: &&Error| {
        error.is_retriable()
            || matches!(
                error.code(),
                Some(ErrorCode::ClusterAuthorizationFailed | ErrorCode::SecurityDisabled)
            )
    };
    match results.iter().filter_map(|result| result.as_ref().err()).find(is_of_request) {
        Some(error) => Err(error.clone()),
        None if results.len() == expected => Ok(()),
        None => missing(),
    }
}

fn wire_filter(filter: &AclFilter) -> DeleteAclsFilter {
    DeleteAclsFilter {
        resource_type_filter: filter.resource_type.id(),
        resource_name_filter: filter.resource_name.as_deref().map(Into::into),
        pattern_type_filter: filter.pattern_type.id(),
        principal_filter: filter.principal.as_deref().map(Into::into),
        host_filter: filter.host.as_deref().map(Into::into),
        operation: filter.operation.id(),
        permission_type: filter.permission_type.id(),
    }
}

fn deleted_acls(result: &DeleteAclsFilterResult) -> Result<Vec<AclBinding>> {
    Error::check(result.error_code, result.error_message.as_deref())?;
    let acls = result.matching_acls.iter().map(|acl| {
        Error::check(acl.error_code, acl.error_message.as_deref())?;
        Ok(AclBinding::from_ids(
            acl.resource_type,
            acl.resource_name.as_str(),
            acl.pattern_type,
            acl.principal.as_str(),
            acl.host.as_str(),
            acl.operation,
            acl.permission_type,
        ))
    });
    acls.collect()
}
