//! The ACLs that name a mirrored topic or group. They are added, and never removed.

use std::collections::BTreeMap;

use ottla_admin::mirrors::status::Finding;
use ottla_client::admin::{AclBinding, Operation, PatternType, PermissionType, ResourceType};

use super::{OwnTopic, Planner};
use crate::snapshot::{Reading, Source};

impl Planner<'_> {
    pub(super) fn copy_acls(&mut self, source: &Source, topics: &BTreeMap<&str, OwnTopic<'_>>) {
        let created = self.plan.new_topics.iter().map(|topic| topic.name.as_str());
        let mut names: Vec<_> = topics.keys().copied().chain(created).map(str::to_owned).collect();
        names.sort();
        let theirs = match &source.acls {
            _ if names.is_empty() => return,
            Reading::Known(acls) => acls,
            Reading::Denied => {
                let cause = "the source denies DescribeAcls (DESCRIBE on the cluster)";
                return self.find(Finding::AclsUnavailable, cause);
            }
            Reading::Unknown => return,
        };
        let selection = self.selection;
        let groups: Vec<_> = source.groups.keys().filter(|id| selection.has_group(id)).cloned().collect();
        let is_selected = |acl: &&AclBinding| selection.has_acl(&acl.resource_name, &acl.principal);
        let is_named = |acl: &&AclBinding| {
            let name = &*acl.resource_name;
            let first_from =
                |sorted: &[String]| sorted.get(sorted.partition_point(|it| **it < *name)).cloned();
            match (acl.resource_type, acl.pattern_type) {
                _ if is_wildcard(acl) => false,
                (ResourceType::Topic, PatternType::Literal) => {
                    first_from(&names).is_some_and(|it| it == name)
                }
                (ResourceType::Topic, PatternType::Prefixed) => {
                    first_from(&names).is_some_and(|it| it.starts_with(name))
                }
                (ResourceType::Group, PatternType::Literal) => selection.has_group(name),
                (ResourceType::Group, PatternType::Prefixed) => {
                    first_from(&groups).is_some_and(|it| it.starts_with(name))
                }
                _ => false,
            }
        };
        let ours = match &self.destination.acls {
            Reading::Known(acls) => acls,
            Reading::Denied if theirs.iter().filter(is_selected).any(|acl| is_named(&acl)) => {
                return self.find(Finding::AclsUnavailable, "this cluster has no authorizer");
            }
            _ => return,
        };
        let lacking: Vec<_> = theirs.difference(ours).filter(is_selected).collect();
        let wildcards: Vec<_> = lacking.iter().copied().filter(|acl| is_wildcard(acl)).collect();
        for acl in &wildcards {
            self.find(Finding::AclsSkipped, format!("{acl}, which would also apply to what is not mirrored"));
        }
        for acl in lacking.into_iter().filter(is_named) {
            if !acl.principal.starts_with("User:") {
                self.find(Finding::AclsSkipped, format!("{acl}, whose principal type no login has here"));
            } else if wildcards.iter().any(|wildcard| overrides(wildcard, acl)) {
                self.find(Finding::AclsSkipped, format!("{acl}, which a DENY on * restricts in the source"));
            } else {
                self.plan.new_acls.push(acl.clone());
            }
        }
        // A grant must not be in force before the denial that limits it.
        self.plan.new_acls.sort_by_key(|acl| acl.permission_type != PermissionType::Deny);
        for acl in ours.difference(theirs).filter(is_selected).filter(is_named) {
            self.find(Finding::AclsRevoked, acl);
        }
    }
}

/// Returns whether an ACL applies to all topics, or to all groups.
fn is_wildcard(acl: &AclBinding) -> bool {
    matches!(acl.resource_type, ResourceType::Topic | ResourceType::Group)
        && acl.pattern_type == PatternType::Literal
        && &*acl.resource_name == "*"
}

/// Returns whether `wildcard` denies a part of what `acl` allows.
fn overrides(wildcard: &AclBinding, acl: &AclBinding) -> bool {
    let (principals, operations) =
        ([&*wildcard.principal, &*acl.principal], [wildcard.operation, acl.operation]);
    (wildcard.permission_type, acl.permission_type) == (PermissionType::Deny, PermissionType::Allow)
        && wildcard.resource_type == acl.resource_type
        && (principals[0] == principals[1] || principals.contains(&"User:*"))
        && (operations[0] == operations[1] || operations.contains(&Operation::All))
}
