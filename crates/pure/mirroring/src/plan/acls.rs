//! The ACLs that name a mirrored topic or group. They are added, and never removed.
//!
//! The destination must not allow what the source denies. A grant is therefore copied only together with every denial
//! that overlaps it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_auth::acl::{AclBinding, Operation, PatternType, PermissionType, ResourceType, WILDCARD};

use super::{OwnTopic, Planner};
use crate::patterns::{INTERNAL, Selection};
use crate::snapshot::{Reading, Source};
use crate::status::Finding;

const ANY_USER: &str = "User:*";

/// The resources to which copied ACLs may apply.
struct Resources<'a> {
    selection: &'a Selection,
    topics: BTreeSet<&'a str>,
    groups: BTreeSet<&'a str>,
    /// The destination's topics that are not mirrored.
    others: BTreeSet<&'a str>,
}

fn has_prefix(names: &BTreeSet<&str>, prefix: &str) -> bool {
    names.range(prefix..).next().is_some_and(|it| it.starts_with(prefix))
}

impl Resources<'_> {
    fn is_selected(&self, acl: &AclBinding) -> bool {
        self.selection.has_acl(&acl.resource_name, &acl.principal)
    }

    /// Returns whether an ACL names a mirrored topic or group, literally or by a prefix.
    fn is_named(&self, acl: &AclBinding) -> bool {
        let name = &*acl.resource_name;
        match (acl.resource_type, acl.pattern_type) {
            _ if is_wildcard(acl) => false,
            (ResourceType::Topic, PatternType::Literal) => self.topics.contains(name),
            (ResourceType::Topic, PatternType::Prefixed) => has_prefix(&self.topics, name),
            (ResourceType::Group, PatternType::Literal) => self.selection.has_group(name),
            (ResourceType::Group, PatternType::Prefixed) => has_prefix(&self.groups, name),
            _ => false,
        }
    }

    /// Returns an ACL for each mirrored topic or group to which `acl` applies.
    fn within(&self, acl: &AclBinding) -> impl Iterator<Item = AclBinding> {
        let names = if acl.resource_type == ResourceType::Topic { &self.topics } else { &self.groups };
        let literal = |name: &&str| AclBinding {
            resource_name: (*name).into(),
            pattern_type: PatternType::Literal,
            ..acl.clone()
        };
        names.iter().map(literal).filter(|it| includes(acl, it))
    }

    /// Returns why an ACL must not be created here, as the end of a sentence.
    fn objection(&self, acl: &AclBinding) -> Option<&'static str> {
        let name = &*acl.resource_name;
        let covers_others = match (acl.resource_type, acl.pattern_type) {
            _ if is_wildcard(acl) => true,
            (ResourceType::Topic, PatternType::Prefixed) => has_prefix(&self.others, name),
            (ResourceType::Topic, _) => self.others.contains(name),
            (_, PatternType::Literal) => !self.selection.has_group(name),
            _ => false,
        };
        if covers_others {
            Some("which would also apply to what is not mirrored")
        } else if !is_user(acl) {
            Some("whose principal is not a user")
        } else if !self.is_selected(acl) {
            Some("which acls.include and acls.exclude leave out")
        } else {
            None
        }
    }
}

impl Planner<'_> {
    pub(super) fn copy_acls(&mut self, source: &Source, topics: &BTreeMap<&str, OwnTopic<'_>>) {
        let (selection, destination) = (&self.scope.selection, self.destination);
        let created: Vec<_> = self.plan.new_topics.iter().map(|topic| topic.name.clone()).collect();
        let copied = topics.values().filter(|it| it.original().is_some()).map(|it| it.name);
        let others = destination.topics.iter().filter(|(_, topic)| topic.state_in(self.name).is_none());
        let resources = Resources {
            selection,
            topics: copied.chain(created.iter().map(String::as_str)).collect(),
            groups: source.groups.keys().filter(|id| selection.has_group(id)).map(String::as_str).collect(),
            // A broker may create an internal topic later.
            others: others.map(|(name, _)| name.as_str()).chain(INTERNAL).collect(),
        };
        let theirs = match &source.acls {
            _ if resources.topics.is_empty() => return,
            Reading::Known(acls) => acls,
            Reading::Denied => {
                let cause = "the source denies DescribeAcls (DESCRIBE on the cluster)";
                return self.find(Finding::AclsUnavailable, cause);
            }
            Reading::Unknown => return,
        };
        let is_mirrored = |acl: &&AclBinding| resources.is_selected(acl) && resources.is_named(acl);
        let ours = match &destination.acls {
            Reading::Known(acls) => acls,
            Reading::Denied if theirs.iter().any(|acl| is_mirrored(&acl)) => {
                return self.find(Finding::AclsUnavailable, "this cluster has no authorizer");
            }
            _ => return,
        };
        let mut denials = BTreeMap::<&str, Vec<_>>::new();
        for denial in theirs.iter().filter(|acl| acl.permission_type == PermissionType::Deny) {
            denials
                .entry(if is_user(denial) { &denial.principal } else { ANY_USER })
                .or_default()
                .push(denial);
        }
        let (mut new, mut narrowed) = (BTreeSet::new(), BTreeSet::new());
        for acl in
            theirs.iter().filter(|acl| is_mirrored(acl) || is_wildcard(acl) && resources.is_selected(acl))
        {
            let is_in_force = ours.contains(acl);
            if let Some(objection) = resources.objection(acl).filter(|_| !is_in_force) {
                self.find(Finding::AclsSkipped, format!("{acl}, {objection}"));
                continue;
            }
            let related: Vec<_> = match &*acl.principal {
                _ if acl.permission_type != PermissionType::Allow => Vec::new(),
                // Any user may be a member of a group.
                principal if principal == ANY_USER || !is_user(acl) => denials.values().collect(),
                principal => [principal, ANY_USER].iter().filter_map(|it| denials.get(it)).collect(),
            };
            let (mut needed, mut blocking) = (Vec::new(), None);
            for &denial in related.into_iter().flatten() {
                let Some(overlap) = overlap(denial, acl).filter(|_| !ours.contains(denial)) else { continue };
                match resources.objection(denial) {
                    // An operator has added this grant, so only the mirror's own resources are its concern.
                    None if is_wildcard(acl) => {}
                    Some(_) if is_wildcard(acl) => {
                        for literal in resources
                            .within(&overlap)
                            .filter(|_| resources.is_selected(denial) && is_user(denial))
                        {
                            if ours.contains(&literal) {
                                narrowed.insert(literal);
                            } else {
                                needed.push(literal);
                            }
                        }
                    }
                    None => needed.push(denial.clone()),
                    Some(_) if ours.contains(&overlap) => drop(narrowed.insert(overlap)),
                    // It is too late to hold the grant back.
                    Some(_) if is_in_force && is_user(denial) => needed.push(overlap),
                    Some(objection) => blocking = Some(format!("the source's {denial}, {objection}")),
                }
            }
            match blocking {
                Some(cause) if !is_in_force => {
                    self.find(Finding::AclsSkipped, format!("{acl}, because of {cause}"))
                }
                blocking => {
                    new.extend(needed.into_iter().chain((!is_in_force).then(|| acl.clone())));
                    blocking.into_iter().for_each(|denial| self.find(Finding::AclsSkipped, denial));
                }
            }
        }
        (self.plan.new_denials, self.plan.new_grants) =
            new.into_iter().partition(|acl| acl.permission_type == PermissionType::Deny);
        for acl in ours.difference(theirs).filter(is_mirrored).filter(|acl| !narrowed.contains(acl)) {
            self.find(Finding::AclsRevoked, acl);
        }
    }
}

fn is_user(acl: &AclBinding) -> bool {
    acl.principal.starts_with("User:")
}

/// Returns whether an ACL applies to all topics, or to all groups.
fn is_wildcard(acl: &AclBinding) -> bool {
    matches!(acl.resource_type, ResourceType::Topic | ResourceType::Group)
        && acl.pattern_type == PatternType::Literal
        && &*acl.resource_name == WILDCARD
}

/// Returns whether `wide` applies to every resource of `narrow`.
fn includes(wide: &AclBinding, narrow: &AclBinding) -> bool {
    match wide.pattern_type {
        _ if is_wildcard(wide) || is_wildcard(narrow) => is_wildcard(wide),
        PatternType::Prefixed => narrow.resource_name.starts_with(&*wide.resource_name),
        _ => narrow.pattern_type == PatternType::Literal && narrow.resource_name == wide.resource_name,
    }
}

/// Returns `denial` limited to the resources and the user of `grant`, or `None` if it denies nothing that `grant`
/// allows. The caller has compared their users. A principal of another type may be a group that has the grant's user.
fn overlap(denial: &AclBinding, grant: &AclBinding) -> Option<AclBinding> {
    use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let shares_operation = match (grant.operation, denial.operation) {
        (All, _) | (_, All) | (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs) => {
            true
        }
        (allowed, denied) => allowed == denied,
    };
    let narrow = match shares_operation && denial.resource_type == grant.resource_type {
        true if includes(denial, grant) => grant,
        true if includes(grant, denial) => denial,
        _ => return None,
    };
    Some(AclBinding {
        resource_name: narrow.resource_name.clone(),
        pattern_type: narrow.pattern_type,
        principal: if &*denial.principal == ANY_USER { &grant.principal } else { &denial.principal }.clone(),
        ..denial.clone()
    })
}
