//! The index that decides requests.
//!
//! ACLs are found by resource type, principal, pattern and host, in that order. A decision therefore visits only ACLs
//! that apply to the requester and the resource, however many others there are. It takes no lock and does not allocate.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::binding::AclBinding;
use super::hosts::Hosts;
use super::name_map::NameMap;
use super::patterns::Patterns;
use super::vocabulary::{Operation, ResourceType, WILDCARD};

/// The start of a principal that names a group of users.
pub const GROUP_PREFIX: &str = "Group:";

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    /// `User`, unless a custom principal builder of Apache Kafka has created the principal.
    pub principal_type: &'a str,
    pub principal_name: &'a str,
    /// The names of the sender's groups, without [`GROUP_PREFIX`].
    pub groups: &'a [String],
    pub address: IpAddr,
}

impl<'a> Requester<'a> {
    /// Returns the requester for a principal such as `User:alice`, or `None` if it has no colon.
    pub fn parse(principal: &'a str, address: IpAddr) -> Option<Self> {
        let (principal_type, principal_name) = principal.split_once(':')?;
        Some(Self { principal_type, principal_name, groups: &[], address })
    }

    /// Returns whether `principal` names one of the requester's groups. `Group:*` names none.
    pub fn is_member_of(&self, principal: &str) -> bool {
        let name = principal.strip_prefix(GROUP_PREFIX).filter(|name| *name != WILDCARD);
        name.is_some_and(|name| self.groups.iter().any(|group| group == name))
    }
}

/// The configs of the authorizer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// `super.users`: the principals, as `Type:name`, that may do everything.
    pub super_users: Vec<String>,
    /// `allow.everyone.if.no.acl.found`: whether a resource that no ACL matches is open to every principal.
    pub allow_everyone_if_no_acl_found: bool,
}

/// Parses the value of `super.users`. Semicolons separate the principals, because their names may contain commas.
pub fn parse_super_users(text: &str) -> Result<Vec<String>, String> {
    let principals = text.split(';').map(str::trim).filter(|principal| !principal.is_empty());
    let check = |principal: &str| match principal.contains(':') {
        true => Ok(principal.to_owned()),
        false => Err(format!("expected a string in format principalType:principalName but got {principal}")),
    };
    principals.map(check).collect()
}

/// The outcome of [`AclIndex::decide`], with the rule that caused it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    /// Allowed, because the principal or one of its groups is in `super.users`.
    SuperUser,
    /// Allowed or denied, as the permission type of this ACL says. An ACL that denies takes precedence.
    Acl(&'a AclBinding),
    /// Allowed, because the resource has no ACL and `allow.everyone.if.no.acl.found` is true.
    NoAclAllowed,
    /// Denied, because the resource has no ACL.
    NoAclDenied,
    /// Denied, because none of the resource's ACLs applies to the request.
    NoMatchingAcl,
}

impl Decision<'_> {
    pub fn is_allowed(self) -> bool {
        match self {
            Self::SuperUser | Self::NoAclAllowed => true,
            Self::Acl(binding) => binding.allows(),
            Self::NoAclDenied | Self::NoMatchingAcl => false,
        }
    }
}

/// Formats the reason for the decision.
impl fmt::Display for Decision<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Acl(binding) => return write!(f, "ACL {binding}"),
            Self::SuperUser => "the principal is a super user",
            Self::NoAclAllowed => "the resource has no ACL, and allow.everyone.if.no.acl.found is true",
            Self::NoAclDenied => "the resource has no ACL",
            Self::NoMatchingAcl => "no ACL of the resource allows it",
        })
    }
}

/// A set of ACLs and the authorizer's configs. A clone is cheap, and is not affected by changes to the original.
#[derive(Clone, Debug)]
pub struct AclIndex {
    policy: Arc<Policy>,
    /// By the id of the resource type.
    types: [Arc<TypeAcls>; ResourceType::VALUES.len() + 1],
}

/// The ACLs of one resource type.
#[derive(Clone, Debug, Default)]
struct TypeAcls {
    /// By the type of the principal, and then by its name.
    principals: BTreeMap<Box<str>, NameMap<Arc<Patterns<Rules>>>>,
    /// The number of ACLs of each pattern, for any principal.
    resources: Patterns<usize>,
}

/// The ACLs of one principal for one pattern, sorted by their hosts.
#[derive(Clone, Debug, Default)]
struct Rules(Arc<Vec<(Hosts, AclBinding)>>);

impl AclIndex {
    /// Returns an index without ACLs.
    pub fn new(policy: &Policy) -> Self {
        Self { policy: Arc::new(policy.clone()), types: Default::default() }
    }

    /// Adds an ACL. One that is added twice must also be removed twice.
    pub fn insert(&mut self, binding: AclBinding) {
        let acls = Arc::make_mut(&mut self.types[binding.resource_type as usize]);
        acls.resources.update(&binding, |count| {
            *count += 1;
            true
        });
        acls.update_rules(&binding, |rules, rule| {
            rules.insert(rules.partition_point(|known| *known < rule), rule);
        });
    }

    /// Removes an ACL that was added.
    pub fn remove(&mut self, binding: &AclBinding) {
        let acls = Arc::make_mut(&mut self.types[binding.resource_type as usize]);
        let mut was_added = true;
        acls.update_rules(binding, |rules, rule| {
            was_added = rules.binary_search(&rule).map(|position| rules.remove(position)).is_ok();
        });
        acls.resources.update(binding, |count| {
            *count = count.saturating_sub(was_added.into());
            *count > 0
        });
    }

    /// Returns whether the ACL has been added, or `None` if it is not indexed because it can match no request.
    pub fn contains(&self, binding: &AclBinding) -> Option<bool> {
        let (kind, name) = binding.principal.split_once(':')?;
        let rule = (Hosts::parse(&binding.host)?, binding.clone());
        let names = self.types[binding.resource_type as usize].principals.get(kind);
        let patterns = names.and_then(|names| names.get(name.as_bytes()));
        let mut rules = patterns.into_iter().flat_map(|patterns| patterns.matching(&binding.resource_name));
        Some(rules.any(|Rules(rules)| rules.binary_search(&rule).is_ok()))
    }

    pub fn is_super_user(&self, requester: &Requester<'_>) -> bool {
        let principals = &self.policy.super_users;
        let is_own = |principal: &String| {
            let rest = principal.strip_suffix(requester.principal_name);
            rest.and_then(|rest| rest.strip_suffix(':')) == Some(requester.principal_type)
        };
        principals.iter().any(is_own)
            || !requester.groups.is_empty() && principals.iter().any(|it| requester.is_member_of(it))
    }

    /// Decides whether `requester` may perform `operation` on the resource `name`.
    pub fn decide(
        &self,
        requester: &Requester<'_>,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> Decision<'_> {
        if self.is_super_user(requester) {
            return Decision::SuperUser;
        }
        let acls = &self.types[resource_type as usize];
        let mut allowing = None;
        for patterns in acls.of(requester) {
            for rules in patterns.matching(name) {
                for binding in rules.of_host(requester.address).filter(|binding| binding.covers(operation)) {
                    if !binding.allows() {
                        return Decision::Acl(binding);
                    }
                    allowing.get_or_insert(binding);
                }
            }
        }
        match allowing {
            Some(binding) => Decision::Acl(binding),
            None if acls.resources.matching(name).next().is_some() => Decision::NoMatchingAcl,
            None if self.policy.allow_everyone_if_no_acl_found => Decision::NoAclAllowed,
            None => Decision::NoAclDenied,
        }
    }

    /// Returns whether `requester` may perform `operation` on some resource of the type, existing or not. As in Apache
    /// Kafka, implied operations do not count. The time is proportional to the requester's own ACLs.
    pub fn allows_any(
        &self,
        requester: &Requester<'_>,
        operation: Operation,
        resource_type: ResourceType,
    ) -> bool {
        // Apache Kafka probes this name, which covers super users and `allow.everyone.if.no.acl.found`.
        if self.decide(requester, operation, resource_type, "hardcode").is_allowed() {
            return true;
        }
        let own = || self.types[resource_type as usize].of(requester);
        let applies = |binding: &&AclBinding| [operation, Operation::All].contains(&binding.operation);
        let allows = |rules: &Rules| rules.of_host(requester.address).filter(applies).any(AclBinding::allows);
        let denies =
            |rules: &Rules| !rules.of_host(requester.address).filter(applies).all(AclBinding::allows);
        let is_open_name = |name: &str| !own().any(|patterns| patterns.matching(name).any(denies));
        let is_open_prefix = |prefix: &str| !own().any(|patterns| patterns.prefixes_of(prefix).any(denies));
        own().any(|patterns| {
            patterns.prefixes().any(|(prefix, rules)| allows(rules) && is_open_prefix(prefix))
                || patterns.literals().any(|(name, rules)| allows(rules) && is_open_name(name))
        })
    }

    /// Returns the operations that `requester` may perform on a resource, with one bit per operation id.
    pub fn authorized_operations(
        &self,
        requester: &Requester<'_>,
        resource_type: ResourceType,
        name: &str,
    ) -> i32 {
        resource_type
            .operations_mask(|operation| self.decide(requester, operation, resource_type, name).is_allowed())
    }
}

impl Extend<AclBinding> for AclIndex {
    fn extend<I: IntoIterator<Item = AclBinding>>(&mut self, bindings: I) {
        bindings.into_iter().for_each(|binding| self.insert(binding));
    }
}

impl TypeAcls {
    /// Returns the ACLs of the requester's principal, of `User:*`, and of each of its groups.
    fn of<'a, 'r>(
        &'a self,
        requester: &Requester<'r>,
    ) -> impl Iterator<Item = &'a Patterns<Rules>> + use<'a, 'r> {
        let users = self.principals.get("User");
        let peers = if requester.principal_type == "User" {
            users
        } else {
            self.principals.get(requester.principal_type)
        };
        let mut own = peers.and_then(|names| names.get(requester.principal_name.as_bytes()));
        let mut everyone = users.and_then(|names| names.get(WILDCARD.as_bytes()));
        let mut groups = requester.groups;
        std::iter::from_fn(move || match own.take().or_else(|| everyone.take()) {
            Some(patterns) => Some(&**patterns),
            None if groups.is_empty() => None,
            None => self.of_next_group(&mut groups),
        })
    }

    /// Returns the ACLs of the first group that has any, and removes the groups up to that one.
    #[inline(never)]
    fn of_next_group(&self, groups: &mut &[String]) -> Option<&Patterns<Rules>> {
        let names = self.principals.get("Group")?;
        let mut named = std::iter::from_fn(|| groups.split_off_first()).filter(|name| *name != WILDCARD);
        named.find_map(|name| names.get(name.as_bytes())).map(|patterns| &**patterns)
    }

    /// Passes the rules that `binding` belongs to, and its own rule, to `change`. Does nothing if its principal or
    /// host can match no request.
    fn update_rules(
        &mut self,
        binding: &AclBinding,
        change: impl FnOnce(&mut Vec<(Hosts, AclBinding)>, (Hosts, AclBinding)),
    ) {
        let Some((kind, name)) = binding.principal.split_once(':') else { return };
        let Some(hosts) = Hosts::parse(&binding.host) else { return };
        let names = self.principals.entry(kind.into()).or_default();
        names.update(name.into(), |patterns| {
            Arc::make_mut(patterns).update(binding, |Rules(rules)| {
                change(Arc::make_mut(rules), (hosts, binding.clone()));
                !rules.is_empty()
            });
            !patterns.is_empty()
        });
        if names.is_empty() {
            self.principals.remove(kind);
        }
    }
}

impl Rules {
    /// Returns the ACLs whose hosts contain `address`, with one binary search per size of range.
    fn of_host(&self, address: IpAddr) -> impl Iterator<Item = &AclBinding> {
        let mut rest = &self.0[..];
        let by_shape = std::iter::from_fn(move || {
            let first = rest.first()?.0;
            let same_shape;
            (same_shape, rest) =
                rest.split_at(rest.partition_point(|(hosts, _)| hosts.shape() == first.shape()));
            let wanted = first.around(address);
            let start = same_shape.partition_point(|(hosts, _)| *hosts < wanted);
            Some(same_shape[start..].iter().take_while(move |(hosts, _)| *hosts == wanted))
        });
        by_shape.flatten().map(|(_, binding)| binding)
    }
}
