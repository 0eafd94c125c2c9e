//! The ACLs that name a mirrored topic or group. They are added, and never removed.

use std::collections::{BTreeMap, BTreeSet};

use ottla_auth::acl::{AclBinding, Operation, PatternType, PermissionType, ResourceType};

use super::{OwnTopic, Planner};
use crate::patterns::INTERNAL;
use crate::snapshot::{Reading, Source};
use crate::status::Finding;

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
        // A broker may create an internal topic later.
        let others = self.destination.topics.iter().filter(|(_, topic)| topic.state_in(self.name).is_none());
        let others: BTreeSet<&str> = others.map(|(name, _)| name.as_str()).chain(INTERNAL).collect();
        let covers_others = |acl: &AclBinding| {
            let prefix = &*acl.resource_name;
            (acl.resource_type, acl.pattern_type) == (ResourceType::Topic, PatternType::Prefixed)
                && others.range(prefix..).next().is_some_and(|it| it.starts_with(prefix))
        };
        let lacking =
            theirs.difference(ours).filter(is_selected).filter(|acl| is_wildcard(acl) || is_named(acl));
        let (wide, narrow): (Vec<_>, Vec<_>) =
            lacking.partition(|acl| is_wildcard(acl) || covers_others(acl));
        for acl in &wide {
            self.find(Finding::AclsSkipped, format!("{acl}, which would also apply to what is not mirrored"));
        }
        for acl in narrow {
            if !acl.principal.starts_with("User:") {
                self.find(Finding::AclsSkipped, format!("{acl}, whose principal type no login has here"));
            } else if let Some(denial) = wide.iter().find(|wide| overrides(wide, acl)) {
                let name = &denial.resource_name;
                self.find(
                    Finding::AclsSkipped,
                    format!("{acl}, which a DENY on {name} restricts in the source"),
                );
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

/// Returns whether `wide`, which is on `*` or on a prefix, denies a part of what `acl` allows.
fn overrides(wide: &AclBinding, acl: &AclBinding) -> bool {
    let (principals, operations) = ([&*wide.principal, &*acl.principal], [wide.operation, acl.operation]);
    (wide.permission_type, acl.permission_type) == (PermissionType::Deny, PermissionType::Allow)
        && wide.resource_type == acl.resource_type
        && (is_wildcard(wide) || acl.resource_name.starts_with(&*wide.resource_name))
        && (principals[0] == principals[1] || principals.contains(&"User:*"))
        && (operations[0] == operations[1] || operations.contains(&Operation::All))
}
