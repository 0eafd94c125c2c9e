//! The ACLs that producers and consumers need, and the decision that a cluster's ACLs yield for a request.

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use ottla_auth::acl::{AclIndex, Decision, GROUP_PREFIX, Policy, Requester, WILDCARD};
use ottla_client::admin::{
    AclBinding, AclFilter, ConfigEntry, ConfigResourceType, Operation, PatternType, Resource, ResourceType,
};
use ottla_client::{Admin, Target};
use ottla_model::ErrorCode;
use ottla_protocol::api::diagnose::ExtendedDiagnoseRequest;

use crate::Result;

const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const GROUPS_CLAIM: &str = "sasl.oauthbearer.groups.claim.name";
/// The node's config that lists the principals which need no ACL.
pub const SUPER_USERS: &str = "super.users";
/// The node's config that opens the resources which have no ACL.
pub const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

/// A kind of client, which stands for the operations that it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Writes to topics, which it may create, with or without a transactional id.
    Producer,
    /// Reads topics as a member of a group.
    Consumer,
}

impl Role {
    /// Returns the operations that the role needs on a resource of this type, as `kafka-acls` grants them.
    pub fn operations(self, resource_type: ResourceType) -> &'static [Operation] {
        use Operation::*;
        match (self, resource_type) {
            (Self::Producer, ResourceType::Topic) => &[Write, Describe, Create],
            (Self::Producer, ResourceType::TransactionalId) => &[Write, Describe],
            (Self::Consumer, ResourceType::Topic) => &[Read, Describe],
            (Self::Consumer, ResourceType::Group) => &[Read],
            _ => &[],
        }
    }
}

/// Returns a sentence for each part of an ACL that brokers accept, but that does not match what it seems to.
pub fn doubts(acl: &AclBinding) -> Vec<String> {
    let AclBinding { principal, host, resource_name: name, .. } = acl;
    let is_miscased = |prefix: &str| {
        principal.get(..prefix.len()).is_some_and(|it| it.eq_ignore_ascii_case(prefix) && it != prefix)
    };
    let host_doubt = match host.split('%').next().unwrap_or_default().parse() {
        Ok(IpAddr::V6(address)) => {
            let as_java = address.segments().map(|segment| format!("{segment:x}")).join(":");
            (!host.starts_with(&as_java)).then_some(as_java)
        }
        Err(_) if **host != *WILDCARD && !host.contains('/') => {
            Some("an IP address or a CIDR range".to_owned())
        }
        _ => None,
    };
    let is_wildcard = **name == *WILDCARD && acl.pattern_type == PatternType::Literal;
    let doubts = [
        (principal.strip_prefix(GROUP_PREFIX) == Some(WILDCARD))
            .then(|| "Group:* matches no request; User:* stands for everyone".to_owned()),
        is_miscased(GROUP_PREFIX)
            .then(|| format!("{principal} matches no group of a token; write {GROUP_PREFIX}")),
        is_miscased("User:").then(|| format!("{principal} matches no user; write User:")),
        host_doubt.map(|right| format!("the host {host} matches no client; write {right}")),
        (name.contains(WILDCARD) && !is_wildcard).then(|| {
            format!("the * in the name {name} is no wildcard; use a prefix without it, or the literal name *")
        }),
    ];
    doubts.into_iter().flatten().collect()
}

/// Returns the filter that matches only this ACL.
pub fn filter_of(acl: &AclBinding) -> AclFilter {
    AclFilter {
        resource_type: acl.resource_type,
        resource_name: Some(acl.resource_name.clone()),
        pattern_type: acl.pattern_type,
        principal: Some(acl.principal.clone()),
        host: Some(acl.host.clone()),
        operation: acl.operation,
        permission_type: acl.permission_type,
    }
}

/// A request whose authorization [`check`] predicts, with what the caller knows of the nodes' configs.
#[derive(Clone, Debug)]
pub struct Question {
    /// The client's principal, such as `User:alice`.
    pub principal: String,
    /// The groups of the client's token, with the listener's prefix and without `Group:`.
    pub groups: Vec<String>,
    /// The client's address. Without one, only the ACLs for all hosts apply.
    pub host: Option<IpAddr>,
    /// The requested operation.
    pub operation: Operation,
    /// The type of the resource.
    pub resource_type: ResourceType,
    /// The name of the resource.
    pub resource_name: String,
    /// The value of `super.users`, which brokers do not disclose.
    pub super_users: Option<Vec<String>>,
    /// The value of `allow.everyone.if.no.acl.found`, which brokers do not disclose.
    pub allows_everyone: Option<bool>,
}

/// The result of [`check`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// Whether the request is allowed. `None` if a config that cannot be read decides.
    pub is_allowed: Option<bool>,
    /// The reason, as a clause.
    pub reason: String,
    /// The ACL that decides, if one does.
    pub acl: Option<AclBinding>,
    /// What could not be determined and may change the result, as one clause each.
    pub caveats: Vec<String>,
}

/// Evaluates the cluster's ACLs for a request, with the code that Ottla's brokers use.
///
/// The authorizer's configs are those of one node. The nodes of a cluster normally agree on them.
pub async fn check(admin: &Admin, question: &Question) -> Result<Verdict> {
    let filter = AclFilter {
        resource_type: question.resource_type,
        resource_name: Some(question.resource_name.as_str().into()),
        pattern_type: PatternType::Match,
        ..AclFilter::default()
    };
    let acls = match admin.describe_acls(&filter).await {
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {
            let reason = "the cluster has no authorizer".to_owned();
            return Ok(Verdict { is_allowed: Some(true), reason, acl: None, caveats: Vec::new() });
        }
        acls => acls?,
    };
    let node = admin.metadata().await?.brokers.keys().next().map(ToString::to_string).unwrap_or_default();
    let configs =
        match admin.describe_configs(&Resource { kind: ConfigResourceType::Broker, name: node }).await {
            Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => None,
            configs => Some(configs?),
        };
    decide(question, &acls, configs.as_deref())
}

/// Decides a question, given the ACLs of its resource and, if they could be read, the configs of a node.
pub fn decide(question: &Question, acls: &[AclBinding], configs: Option<&[ConfigEntry]>) -> Result<Verdict> {
    // A node lists the authorizer's configs if they are set, but hides their values.
    let config = |name: &str| configs?.iter().find(|config| config.name == name);
    let is_unset = |name: &str| configs.is_some() && config(name).is_none();
    let allows_everyone = question.allows_everyone.or(is_unset(ALLOW_EVERYONE).then_some(false));
    let mut index = AclIndex::new(&Policy {
        super_users: question.super_users.clone().unwrap_or_default(),
        allow_everyone_if_no_acl_found: allows_everyone.unwrap_or(false),
    });
    index.extend(acls.iter().cloned());

    let principal = &question.principal;
    let requester = Requester::parse(principal, question.host.unwrap_or(Ipv6Addr::UNSPECIFIED.into()))
        .ok_or_else(|| ottla_client::Error::invalid(format!("{principal} is not a principal")))?;
    let requester = Requester { groups: &question.groups, ..requester };
    let decision =
        index.decide(&requester, question.operation, question.resource_type, &question.resource_name);
    let mut verdict = Verdict {
        is_allowed: Some(decision.is_allowed()),
        reason: decision.to_string(),
        acl: if let Decision::Acl(acl) = decision { Some(acl.clone()) } else { None },
        caveats: Vec::new(),
    };
    if decision == Decision::NoAclDenied && allows_everyone.is_none() {
        verdict.is_allowed = None;
        verdict.reason = format!("the resource has no ACL, and the value of {ALLOW_EVERYONE} cannot be read");
    }
    if !decision.is_allowed() && question.super_users.is_none() && !is_unset(SUPER_USERS) {
        verdict
            .caveats
            .push(format!("{principal} is allowed if it is in {SUPER_USERS}, which cannot be read"));
    }
    let names_host = |acl: &AclBinding| {
        &*acl.host != WILDCARD
            && ([principal.as_str(), "User:*"].contains(&&*acl.principal)
                || requester.is_member_of(&acl.principal))
    };
    if question.host.is_none() && decision != Decision::SuperUser && acls.iter().any(names_host) {
        verdict
            .caveats
            .push("the resource has ACLs for single hosts or ranges, which were not applied".into());
    }
    let names_group = |acl: &AclBinding| acl.principal.starts_with(GROUP_PREFIX);
    if decision != Decision::SuperUser && acls.iter().any(names_group) {
        // Apache Kafka hides the value of a config that it does not know.
        let reads_groups = |it: &ConfigEntry| {
            it.name.ends_with(GROUPS_CLAIM) && it.value.as_ref().is_some_and(|it| !it.is_empty())
        };
        match (question.groups.is_empty(), configs.is_none_or(|all| all.iter().any(reads_groups))) {
            (true, true) => verdict
                .caveats
                .push("the resource has ACLs for groups of users, which were not applied".into()),
            (false, false) => {
                verdict.caveats.push(format!("no login has groups on a node without {GROUPS_CLAIM}"))
            }
            _ => {}
        }
    }
    let class = config("authorizer.class.name").and_then(|config| config.value.as_deref());
    if let Some(class) = class.filter(|class| *class != STANDARD_AUTHORIZER) {
        verdict.caveats.push(format!("the cluster's authorizer is {class}, which may decide differently"));
    }
    Ok(verdict)
}

/// Returns a warning if the denials of groups have no effect on a broker.
pub async fn ineffective_group_denials(client: &ottla_client::Client) -> Option<String> {
    let request = ExtendedDiagnoseRequest { findings: true, ..Default::default() };
    let brokers = Vec::from_iter(client.metadata().brokers.keys().copied());
    let calls = brokers.iter().map(|id| {
        let call = client.call_private(Target::Node(*id), request.clone());
        client.within(Duration::from_secs(2), "Diagnose", call)
    });
    let responses = futures_util::future::join_all(Vec::from_iter(calls)).await.into_iter().flatten();
    responses
        .flat_map(|it| it.findings)
        .find(|it| *it.kind == *"group_denials")
        .map(|it| it.message.to_string())
}
