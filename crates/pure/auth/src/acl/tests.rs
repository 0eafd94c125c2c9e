//! Tests of the ACL rules through the module's public interface.

use core::net::IpAddr;

use ottla_model::ErrorCode;
use proptest::prelude::*;
use proptest::sample::select;

use super::Operation::*;
use super::*;

/// Parses `ALLOW User:alice READ LITERAL orders *`, an ACL on topics.
fn acl(text: &str) -> AclBinding {
    let [permission, principal, operation, pattern, name, host] = text.split(' ').collect::<Vec<_>>()[..]
    else {
        panic!("{text} does not have six words");
    };
    AclBinding {
        resource_type: ResourceType::Topic,
        resource_name: name.into(),
        pattern_type: PatternType::from_name(pattern).unwrap(),
        principal: principal.into(),
        host: host.into(),
        operation: Operation::from_name(operation).unwrap(),
        permission_type: PermissionType::from_name(permission).unwrap(),
    }
}

fn index_of(acls: &[&str]) -> AclIndex {
    let mut index = AclIndex::new(&Policy::default());
    index.extend(acls.iter().map(|text| acl(text)));
    index
}

fn alice_at(address: &str) -> Requester<'static> {
    Requester::parse("User:alice", address.parse().unwrap()).unwrap()
}

fn decide<'a>(index: &'a AclIndex, operation: Operation, topic: &str) -> Decision<'a> {
    index.decide(&alice_at("10.1.2.3"), operation, ResourceType::Topic, topic)
}

#[test]
fn denying_prefix_is_found_among_similar_names() {
    let deny = "DENY User:alice READ PREFIXED f *";
    let allows =
        ["PREFIXED foo", "LITERAL foob", "PREFIXED fa"].map(|it| format!("ALLOW User:alice READ {it} *"));
    let mut index = index_of(&allows.each_ref().map(String::as_str));
    assert_eq!(decide(&index, Read, "foobar"), Decision::Acl(&acl(&allows[0])));
    assert_eq!(decide(&index, Read, "fo"), Decision::NoAclDenied);
    index.insert(acl(deny));
    assert_eq!(decide(&index, Read, "foobar"), Decision::Acl(&acl(deny)));
}

#[test]
fn only_a_literal_star_is_a_wildcard() {
    let prefixed = index_of(&["ALLOW User:alice READ PREFIXED * *"]);
    assert!(!decide(&prefixed, Read, "orders").is_allowed() && decide(&prefixed, Read, "*s").is_allowed());
    assert!(decide(&index_of(&["ALLOW User:* READ LITERAL * *"]), Read, "orders").is_allowed());
    assert!(!decide(&index_of(&["ALLOW Group:* READ LITERAL * *"]), Read, "orders").is_allowed());
}

#[test]
fn allow_implies_describe_and_deny_does_not() {
    let index = index_of(&[
        "ALLOW User:alice READ LITERAL t *",
        "ALLOW User:alice ALTER_CONFIGS LITERAL t *",
        "DENY User:alice READ LITERAL t *",
    ]);
    let mask = index.authorized_operations(&alice_at("::1"), ResourceType::Topic, "t");
    assert_eq!(mask, 1 << Describe.id() | 1 << DescribeConfigs.id() | 1 << AlterConfigs.id());
}

#[test]
fn removing_one_acl_leaves_the_others_of_the_resource_and_earlier_clones() {
    let (allow, deny) = ("ALLOW User:* READ LITERAL t *", "DENY User:alice READ LITERAL t *");
    let (other, absent) = ("DENY User:alice WRITE LITERAL t *", "DENY User:alice ALTER LITERAL t *");
    let mut index = index_of(&[allow, deny, other]);
    index.remove(&acl(other));
    index.remove(&acl(absent));
    let before = index.clone();
    index.remove(&acl(deny));
    let contained =
        [allow, deny, other, "ALLOW User:* READ LITERAL t name"].map(|it| before.contains(&acl(it)));
    assert_eq!(
        (contained, index.contains(&acl(deny))),
        ([Some(true), Some(true), Some(false), None], Some(false))
    );
    assert_eq!(decide(&before, Read, "t"), Decision::Acl(&acl(deny)));
    assert_eq!(decide(&index, Read, "t"), Decision::Acl(&acl(allow)));
    assert_eq!(decide(&index, Write, "t"), Decision::NoMatchingAcl);
    index.remove(&acl(allow));
    assert_eq!(decide(&index, Read, "t"), Decision::NoAclDenied);
}

#[test]
fn super_users_are_separated_by_semicolons_and_ignore_denials() {
    let super_users = parse_super_users(" User:CN=a,O=b ;;User:alice").unwrap();
    assert_eq!(super_users, ["User:CN=a,O=b", "User:alice"]);
    let mut index = AclIndex::new(&Policy { super_users, ..Policy::default() });
    index.insert(acl("DENY User:* ALL LITERAL * *"));
    assert_eq!(decide(&index, Read, "t"), Decision::SuperUser);
    for other in ["User:lice", "Group:alice", "User:", ":alice"] {
        assert!(!index.is_super_user(&Requester::parse(other, [127, 0, 0, 1].into()).unwrap()), "{other}");
    }
    assert!(parse_super_users("User:a;bob").unwrap_err().ends_with("but got bob"));
}

/// Client addresses for the hosts of [`HOSTS`].
const ADDRESSES: [&str; 6] = ["10.1.2.3", "::ffff:10.1.2.3", "10.1.3.0", "11.0.0.1", "::1", "2001:db8::a"];
/// The host of an ACL, and for each of [`ADDRESSES`] an `x` if it matches.
const HOSTS: [(&str, &str); 14] = [
    ("*", "xxxxxx"),
    ("10.1.2.3", "xx...."),
    ("10.1.2.3/32", "xx...."),
    ("10.1.2.77/24", "xx...."),
    ("010.0.0.0/8", "xxx..."),
    ("11.0.0.0/8", "...x.."),
    ("0.0.0.0/0", "xxxx.."),
    ("::/0", "....xx"),
    ("2001:DB8::/32", ".....x"),
    ("0:0:0:0:0:0:0:1", "....x."),
    ("2001:db8:0:0:0:0:0:a", ".....x"),
    ("::1", "......"),
    ("0:0:0:0:0:ffff:a01:203", "......"),
    ("localhost", "......"),
];

#[test]
fn hosts_match_addresses_as_in_kafka() {
    for (host, expected) in HOSTS {
        let index = index_of(&[&format!("ALLOW User:alice READ LITERAL t {host}")]);
        let is_allowed =
            |address| index.decide(&alice_at(address), Read, ResourceType::Topic, "t").is_allowed();
        let marks = ADDRESSES.map(|address| if is_allowed(address) { 'x' } else { '.' });
        assert_eq!(String::from_iter(marks), expected, "{host}");
    }
}

#[test]
fn invalid_binding_gets_kafkas_message() {
    let valid = acl("ALLOW User:alice READ LITERAL t *");
    let from = |host: &str| AclBinding { host: host.into(), ..valid.clone() };
    for (binding, message) in [
        (AclBinding { resource_type: ResourceType::Cluster, ..valid.clone() }, "resource is kafka-cluster"),
        (AclBinding { resource_name: "".into(), ..valid.clone() }, "Invalid empty resource name"),
        (AclBinding::from_ids(99, "t", 3, "User:a", "*", 3, 3), "Invalid resourceType UNKNOWN"),
        (acl("ALLOW User:alice READ MATCH t *"), "Invalid patternType MATCH"),
        (acl("ALLOW User:alice ANY LITERAL t *"), "Invalid operation ANY"),
        (acl("ANY User:alice READ LITERAL t *"), "Invalid permissionType ANY"),
        (acl("ALLOW alice READ LITERAL t *"), "Could not parse principal from `alice` (no colon"),
        (from(""), "Host pattern cannot be null or empty"),
        (from("10.0.0/8"), "Invalid CIDR notation '10.0.0/8': Could not parse [10.0.0/8]"),
        (from("10.0.0.0/+8"), "Could not parse [10.0.0.0/+8]"),
        (from("10.0.0.256/8"), "Value [256] not in range [0,255]"),
        (from("10.0.0.0/33"), "Value [33] not in range [0,32]"),
        (from("::/129"), "Could not parse [::/129] - prefix length must be between 0 and 128"),
        (from("::/x"), "Could not parse [::/x] - invalid prefix length"),
        (from("::ffff:10.0.0.0/104"), "Could not parse [::ffff:10.0.0.0] - not an IPv6 address"),
    ] {
        let error = binding.validate(HostRanges::Supported).unwrap_err();
        assert!(error.code == ErrorCode::InvalidRequest && error.message.contains(message), "{error}");
    }
    assert!(HOSTS.iter().all(|(host, _)| from(host).validate(HostRanges::Supported).is_ok()));
    assert_eq!(valid.validate(HostRanges::Unsupported), Ok(()));
    let too_early = from("10.0.0.0/8").validate(HostRanges::Unsupported).unwrap_err();
    assert_eq!(too_early.code, ErrorCode::UnsupportedVersion);
}

#[test]
fn filter_selects_by_pattern_type_and_name() {
    let patterns = ["LITERAL orders", "LITERAL *", "PREFIXED ord", "PREFIXED orders", "LITERAL ord"];
    let bindings = patterns.map(|pattern| acl(&format!("ALLOW User:* ALL {pattern} *")));
    let selected = |filter: AclFilter| (0..5).filter(|at| filter.matches(&bindings[*at])).collect::<Vec<_>>();
    let named =
        |pattern_type| AclFilter { pattern_type, resource_name: Some("orders".into()), ..Default::default() };
    assert_eq!(selected(AclFilter::default()), [0, 1, 2, 3, 4]);
    assert_eq!(selected(named(PatternType::Match)), [0, 1, 2, 3]);
    assert_eq!(selected(named(PatternType::Any)), [0, 3]);
    assert_eq!(selected(named(PatternType::Prefixed)), [3]);
    for other in [
        AclFilter { resource_type: ResourceType::Group, ..Default::default() },
        AclFilter { principal: Some("User:alice".into()), ..Default::default() },
        AclFilter { host: Some("10.1.2.3".into()), ..Default::default() },
        AclFilter { operation: Read, ..Default::default() },
        AclFilter { permission_type: PermissionType::Deny, ..Default::default() },
    ] {
        assert!(other.validate().is_ok() && selected(other).is_empty());
    }
    let message = |filter: AclFilter| filter.validate().unwrap_err().message;
    assert_eq!(message(AclFilter::from_ids(2, None, 9, None, None, 1, 1)), "Unknown patternFilter.");
    assert_eq!(message(AclFilter::from_ids(2, None, 1, None, None, 16, 1)), "Unknown entryFilter.");
}

/// The masks are those that Apache Kafka reports without an authorizer.
#[test]
fn names_and_masks_are_kafkas() {
    for name in ["DescribeConfigs", "DESCRIBE_CONFIGS", "describe-configs"] {
        assert_eq!(Operation::from_name(name), Some(DescribeConfigs));
    }
    assert_eq!(Operation::from_name("unknown"), None);
    let types = [ResourceType::Topic, ResourceType::Group, ResourceType::Cluster];
    assert_eq!(types.map(|kind| kind.operations_mask(|_| true)), [3576, 3400, 8096]);
}

/// A request, and a scan of all ACLs that states the rules directly.
#[derive(Debug)]
struct Scan {
    acls: Vec<AclBinding>,
    principal: &'static str,
    /// A position in [`ADDRESSES`].
    address: usize,
    allows_everyone: bool,
}

impl Scan {
    fn of_topics(&self) -> impl Iterator<Item = &AclBinding> {
        self.acls.iter().filter(|acl| acl.resource_type == ResourceType::Topic)
    }

    fn own(&self, permission: PermissionType) -> impl Iterator<Item = &AclBinding> {
        let marks =
            |acl: &AclBinding| HOSTS.iter().find(|(host, _)| **host == *acl.host).unwrap().1.as_bytes();
        self.of_topics().filter(move |acl| {
            acl.permission_type == permission
                && [self.principal, "User:*"].contains(&&*acl.principal)
                && marks(acl)[self.address] == b'x'
        })
    }

    fn allows(&self, operation: Operation, name: &str) -> bool {
        let implying: &[Operation] = match operation {
            Describe => &[Read, Write, Delete, Alter],
            DescribeConfigs => &[AlterConfigs],
            _ => &[],
        };
        let is_exact = |acl: &AclBinding| [All, operation].contains(&acl.operation);
        if !self.of_topics().any(|acl| applies(acl, name)) {
            return self.allows_everyone;
        }
        let mut allows = self.own(PermissionType::Allow).filter(|acl| applies(acl, name));
        allows.any(|acl| is_exact(acl) || implying.contains(&acl.operation))
            && !self.own(PermissionType::Deny).any(|acl| applies(acl, name) && is_exact(acl))
    }

    /// Tries, for each ACL that allows writing, a name that only the same or a shorter pattern matches.
    fn allows_any_write(&self) -> bool {
        let witness = |acl: &AclBinding| match acl.pattern_type {
            PatternType::Literal if *acl.resource_name == *"*" => "#".to_owned(),
            PatternType::Literal => acl.resource_name.to_string(),
            _ => format!("{}#", acl.resource_name),
        };
        let writes = self.own(PermissionType::Allow).filter(|acl| [All, Write].contains(&acl.operation));
        writes.map(witness).chain(["hardcode".to_owned()]).any(|name| self.allows(Write, &name))
    }
}

fn applies(acl: &AclBinding, name: &str) -> bool {
    match acl.pattern_type {
        PatternType::Literal => [name, "*"].contains(&&*acl.resource_name),
        _ => name.starts_with(&*acl.resource_name),
    }
}

const NAMES: &[&str] = &["*", "f", "fa", "foo", "foob", "foobar", "é", "éa", "g"];
const PRINCIPALS: &[&str] = &["User:alice", "User:alice", "User:*", "User:a:b", "Group:alice"];

fn any_acl() -> impl Strategy<Value = AclBinding> {
    let host = prop_oneof![Just("*"), select(HOSTS.map(|(host, _)| host).to_vec())];
    let operation = select(&[All, Read, Write, Write, Describe, AlterConfigs, DescribeConfigs][..]);
    let (kind, permission) = (select(&[2_i8, 2, 2, 3][..]), select(&[2_i8, 3, 3][..]));
    (kind, select(NAMES), 3_i8..=4, select(PRINCIPALS), host, operation, permission).prop_map(
        |(kind, name, pattern, principal, host, operation, permission)| {
            AclBinding::from_ids(kind, name, pattern, principal, host, operation.id(), permission)
        },
    )
}

proptest! {
    #[test]
    fn index_decides_like_a_scan_after_insertions_and_removals(
        acls in prop::collection::vec((any_acl(), any::<bool>()), 0..40),
        principal in select(PRINCIPALS),
        address in 0..ADDRESSES.len(),
        allows_everyone in any::<bool>(),
    ) {
        let mut index = AclIndex::new(&Policy { allow_everyone_if_no_acl_found: allows_everyone, ..Policy::default() });
        index.extend(acls.iter().map(|(acl, _)| acl.clone()));
        acls.iter().filter(|(_, stays)| !stays).for_each(|(acl, _)| index.remove(acl));
        let acls = acls.into_iter().filter(|(_, stays)| *stays).map(|(acl, _)| acl).collect();
        let scan = Scan { acls, principal, address, allows_everyone };
        let requester = Requester::parse(principal, ADDRESSES[address].parse::<IpAddr>().unwrap()).unwrap();
        for name in NAMES.iter().chain(&["", "fo", "foobarbaz"]) {
            for &operation in ResourceType::Topic.operations() {
                let decision = index.decide(&requester, operation, ResourceType::Topic, name);
                prop_assert_eq!(decision.is_allowed(), scan.allows(operation, name), "{} on {}", operation, name);
                if let Decision::Acl(acl) = decision {
                    prop_assert!(applies(acl, name) && scan.own(acl.permission_type).any(|own| own == acl));
                }
            }
        }
        prop_assert_eq!(index.allows_any(&requester, Write, ResourceType::Topic), scan.allows_any_write());
    }
}

#[test]
fn member_has_the_acls_of_all_its_groups_and_any_denial_wins() {
    let index = index_of(&[
        "ALLOW Group:dev READ PREFIXED dev- *",
        "DENY User:alice READ LITERAL dev-secret *",
        "ALLOW User:* READ LITERAL open *",
        "DENY Group:temp READ LITERAL * *",
        "ALLOW Group:* READ LITERAL * *",
        "ALLOW Group:alice READ LITERAL * *",
        "ALLOW User:dev READ LITERAL * *",
    ]);
    for (groups, expected) in [
        ("unknown dev", &["dev-a", "open"][..]),
        ("Dev *", &["open"]),
        ("", &["open"]),
        ("dev unknown temp", &[]),
    ] {
        let groups = Vec::from_iter(groups.split_whitespace().map(String::from));
        let alice = Requester { groups: &groups, ..alice_at("10.1.2.3") };
        let mut topics = vec!["dev-a", "dev-secret", "open", "other"];
        topics.retain(|topic| index.decide(&alice, Read, ResourceType::Topic, topic).is_allowed());
        assert_eq!(topics, expected, "{groups:?}");
        assert_eq!(index.allows_any(&alice, Read, ResourceType::Topic), !expected.is_empty(), "{groups:?}");
    }
}

#[test]
fn super_users_may_name_a_group_but_not_all_groups() {
    let super_users = parse_super_users("Group:ops;Group:*;User:dev;Group:alice").unwrap();
    let index = AclIndex::new(&Policy { super_users, ..Policy::default() });
    let is_super =
        |group: &str| index.is_super_user(&Requester { groups: &[group.into()], ..alice_at("::1") });
    assert_eq!(["ops", "*", "dev", "OPS"].map(is_super), [true, false, false, false]);
}
