//! The permissions that APIs require, and the interface of the authorizer that grants them.

use std::fmt::Debug;

use ottla_model::ErrorCode;

use super::context::RequestContext;

/// The operation of an ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    ClusterAction,
    DescribeConfigs,
    AlterConfigs,
    IdempotentWrite,
}

/// The resource type of an ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceType {
    Topic,
    Group,
    Cluster,
    TransactionalId,
}

impl ResourceType {
    /// Returns the error code for a denied operation on a resource of this type.
    pub fn denied(self) -> ErrorCode {
        match self {
            Self::Topic => ErrorCode::TopicAuthorizationFailed,
            Self::Group => ErrorCode::GroupAuthorizationFailed,
            Self::Cluster => ErrorCode::ClusterAuthorizationFailed,
            Self::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
        }
    }
}

/// An operation on resources of one type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permission {
    pub operation: Operation,
    pub resource: ResourceType,
}

/// Decides whether a request may proceed.
///
/// Handlers do not filter individual topics or groups. The pipeline therefore fails closed: it requires every
/// permission in the API's row, on all resources of the type.
pub trait Authorizer: Debug + Send + Sync {
    /// Returns whether the sender of `request` has `permission` on every resource of its type.
    fn allows_all(&self, request: &RequestContext, permission: Permission) -> bool;
}

/// The authorizer of a node without `authorizer.class.name`.
#[derive(Debug)]
pub struct AllowAll;

impl Authorizer for AllowAll {
    fn allows_all(&self, _: &RequestContext, _: Permission) -> bool {
        true
    }
}
