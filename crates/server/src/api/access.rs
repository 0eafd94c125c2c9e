//! What the sender of a request may do. The pipeline and the handlers query the authorizer through [`Access`].
//!
//! Every query reads the current ACLs. Nothing is cached per connection or per fetch session.

use ottla_auth::acl::{CLUSTER_NAME, Decision, Operation, Requester, ResourceType};
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::Str;

use super::audit::{self, Purpose, Verdict};
use super::context::RequestContext;
use crate::authorizer::Authorizer;
use crate::broker::Broker;

/// How the requests of an API are authorized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acl {
    /// Every principal may use the API.
    Open,
    /// The pipeline rejects the whole request unless this operation on the cluster is allowed.
    Cluster(Operation),
    /// The handler checks the resources that the request or the response names.
    Filtered,
    /// A principal may act on its own delegation tokens. The handler checks the ACLs for those of others.
    Owner,
}

/// The rights of the sender of one request. Without an authorizer, everything is allowed.
#[derive(Clone, Copy)]
pub struct Access<'a> {
    authorizer: Option<&'a Authorizer>,
    context: &'a RequestContext,
    purpose: Purpose,
}

impl<'a> Access<'a> {
    pub fn new(broker: &'a Broker, context: &'a RequestContext) -> Self {
        Self { authorizer: broker.context.authorizer.as_deref(), context, purpose: Purpose::Request }
    }

    /// Returns the same rights for a filter or an alternative, whose denials the audit log omits.
    pub fn quiet(self) -> Self {
        Self { purpose: Purpose::Filter, ..self }
    }

    /// Returns whether the node has an authorizer.
    pub fn is_enabled(self) -> bool {
        self.authorizer.is_some()
    }

    /// Returns `false` if the ACLs are not loaded yet and the sender is not a super user.
    pub fn is_decidable(self) -> bool {
        self.authorizer.is_none_or(|it| it.is_loaded() || it.index().is_super_user(&self.requester()))
    }

    #[inline]
    pub fn allows(self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        self.authorizer.is_none_or(|authorizer| self.decide(authorizer, operation, resource_type, name))
    }

    /// As [`Self::allows`], with the resource type's error code for a denial.
    pub fn check(
        self,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> Result<(), ErrorCode> {
        self.allows(operation, resource_type, name).then_some(()).ok_or(resource_type.denied())
    }

    /// Returns whether an ACL denies the operation, which is more than a missing grant.
    pub fn is_denied(self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        self.authorizer.is_some_and(|it| {
            let (index, requester) = (it.index(), self.requester());
            matches!(index.decide(&requester, operation, resource_type, name), Decision::Acl(acl) if !acl.allows())
        })
    }

    pub fn allows_topic(self, operation: Operation, name: &str) -> bool {
        self.allows(operation, ResourceType::Topic, name)
    }

    pub fn allows_group(self, operation: Operation, id: &str) -> bool {
        self.allows(operation, ResourceType::Group, id)
    }

    pub fn allows_transactional_id(self, operation: Operation, id: &str) -> bool {
        self.allows(operation, ResourceType::TransactionalId, id)
    }

    pub fn allows_cluster(self, operation: Operation) -> bool {
        self.allows(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Returns whether the sender is another broker's [`PeerClient`](crate::broker::peers::PeerClient) for `purpose`.
    pub fn is_broker_client(self, purpose: &str) -> bool {
        self.names_broker_client(purpose) && self.quiet().allows_cluster(Operation::ClusterAction)
    }

    /// Returns whether the client id says so, which proves nothing.
    pub fn names_broker_client(self, purpose: &str) -> bool {
        let named =
            self.context.client_id.as_deref().and_then(|id| id.strip_prefix("broker-")?.split_once('-'));
        named.is_some_and(|(_, named)| named == purpose)
    }

    /// Checks an operation on a topic that a request identifies by id.
    ///
    /// Errors: TOPIC_AUTHORIZATION_FAILED, or UNKNOWN_TOPIC_ID if the id cannot be authorized because it has no name.
    #[inline]
    pub fn check_topic_id(self, broker: &Broker, operation: Operation, id: Uuid) -> Result<(), ErrorCode> {
        if !self.is_enabled() {
            return Ok(());
        }
        let checked =
            broker.partitions.with_topic_name(id, |name| self.check(operation, ResourceType::Topic, name));
        checked.unwrap_or(Err(ErrorCode::UnknownTopicId))
    }

    /// Returns whether the operation is allowed on any resource of the type.
    pub fn allows_any(self, operation: Operation, resource_type: ResourceType) -> bool {
        self.authorizer.is_none_or(|it| it.index().allows_any(&self.requester(), operation, resource_type))
    }

    /// Returns the value of an authorized operations field.
    pub fn operations(self, resource_type: ResourceType, name: &str) -> i32 {
        resource_type.operations_mask(|operation| self.quiet().allows(operation, resource_type, name))
    }

    /// Returns the authorized operations on the cluster, which only a sender with DESCRIBE may know.
    pub fn cluster_operations(self) -> i32 {
        match self.allows_cluster(Operation::Describe) {
            true => self.operations(ResourceType::Cluster, CLUSTER_NAME),
            false => 0,
        }
    }

    fn decide(
        self,
        authorizer: &Authorizer,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        let index = authorizer.index();
        let decision = index.decide(&self.requester(), operation, resource_type, name);
        let verdict =
            Verdict { is_allowed: decision.is_allowed(), operation, resource_type, name, reason: &decision };
        audit::decided(authorizer, self.context, self.purpose, &verdict);
        if !verdict.is_allowed && operation == Operation::ClusterAction && self.purpose == Purpose::Request {
            self.warn_of_denied_node();
        }
        verdict.is_allowed
    }

    /// Logs the remedy for a denied request that only nodes send. The sender cannot, because it does not know its
    /// principal.
    pub fn warn_of_denied_node(self) {
        let principal = audit::principal_of(self.context);
        let Some(authorizer) = self.authorizer.filter(|it| it.denied_nodes.is_due(principal.clone())) else {
            return;
        };
        let cause = match authorizer.is_loaded() {
            true => "its principal lacks CLUSTER_ACTION",
            false => "ACLs do not apply until this node has joined a quorum",
        };
        let RequestContext { peer, listener, api_key, .. } = self.context;
        tracing::warn!(
            principal, %peer, %listener, api = %api_key.name(),
            "denied a request between nodes: {cause}; if the peer is a node, add its principal to super.users"
        );
    }

    fn requester(self) -> Requester<'a> {
        let RequestContext { principal, peer, .. } = self.context;
        Requester {
            principal_type: &principal.r#type,
            principal_name: &principal.name,
            groups: &principal.groups,
            address: peer.ip(),
        }
    }
}

/// Returns Apache Kafka's message for an authorization error, or `None` for any other error.
pub fn denial_message(error: ErrorCode) -> Option<Str> {
    Some(Str::from_static(match error {
        ErrorCode::TopicAuthorizationFailed => "Topic authorization failed.",
        ErrorCode::GroupAuthorizationFailed => "Group authorization failed.",
        ErrorCode::ClusterAuthorizationFailed => "Cluster authorization failed.",
        ErrorCode::TransactionalIdAuthorizationFailed => "Transactional Id authorization failed.",
        _ => return None,
    }))
}
