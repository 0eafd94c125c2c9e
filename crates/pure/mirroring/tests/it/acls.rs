//! ACLs.

use std::collections::BTreeSet;

use ottla_auth::acl::{
    AclBinding, AclIndex, Operation, PatternType, PermissionType, Policy, Requester, ResourceType,
};
use ottla_mirroring::snapshot::Group;

use super::*;

/// Parses `PERMISSION PRINCIPAL TYPE PATTERN NAME` as an ACL for READ.
fn acl(text: &str) -> AclBinding {
    let [permission, principal, kind, pattern, name] = text.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{text}")
    };
    AclBinding {
        resource_type: ResourceType::from_name(kind).unwrap(),
        resource_name: name.into(),
        pattern_type: PatternType::from_name(pattern).unwrap(),
        principal: principal.into(),
        host: "*".into(),
        operation: Operation::Read,
        permission_type: PermissionType::from_name(permission).unwrap(),
    }
}

fn with_acls(theirs: &[&str], ours: &[&str]) -> World {
    let (mut world, known) =
        (World::new("MIRRORING"), |all: &[&str]| Reading::Known(all.iter().map(|it| acl(it)).collect()));
    (world.source().acls, world.destination.acls) = (known(theirs), known(ours));
    world
}

#[test]
fn only_acls_that_name_a_mirrored_topic_or_group_are_added_and_denials_first() {
    let copied =
        ["ALLOW User:a TOPIC LITERAL t", "DENY User:b TOPIC PREFIXED t", "ALLOW User:a GROUP LITERAL g"];
    let others = [
        "ALLOW User:a TOPIC LITERAL u",
        "ALLOW User:a TOPIC PREFIXED t1",
        "ALLOW User:a GROUP LITERAL test",
        "ALLOW User:a CLUSTER LITERAL kafka-cluster",
        "ALLOW User:a TRANSACTIONAL_ID LITERAL t",
        "ALLOW User:vendor TOPIC LITERAL t",
    ];
    let mut world = with_acls(&[&copied[..], &others].concat(), &[]);
    world.configs.extend([("groups.exclude", "test"), ("acls.exclude", "User:vendor")]);
    let plan = world.plan();
    assert_eq!(plan.new_denials, [acl(copied[1])]);
    assert_eq!(BTreeSet::from_iter(plan.new_grants), [copied[0], copied[2]].map(acl).into());
    assert!(plan.findings.is_empty());
}

#[test]
fn revoked_acl_is_reported_and_stays() {
    let world = with_acls(&[], &["ALLOW User:a TOPIC LITERAL t", "ALLOW User:a TOPIC LITERAL local"]);
    assert_eq!(world.plan(), only(Finding::AclsRevoked, "ALLOW User:a READ on Topic:LITERAL:t from *"));
}

#[test]
fn foreign_principals_wildcards_and_grants_that_a_wildcard_restricts_are_reported() {
    let theirs =
        ["ALLOW Role:x TOPIC LITERAL t", "DENY User:a TOPIC LITERAL *", "ALLOW User:a TOPIC LITERAL t"];
    let plan = with_acls(&theirs, &[]).plan();
    assert_eq!((plan.new_grants.len(), plan.findings[&Finding::AclsSkipped].len()), (0, 3));
    assert_eq!(with_acls(&theirs, &theirs[1..2]).plan().new_grants, [acl(theirs[2])]);
}

#[test]
fn grant_to_a_group_that_is_in_force_gets_the_denials_of_its_possible_members() {
    let theirs = ["ALLOW Group:x TOPIC LITERAL t", "DENY User:a TOPIC LITERAL *"];
    assert_eq!(with_acls(&theirs, &theirs[..1]).plan().new_denials, [acl("DENY User:a TOPIC LITERAL t")]);
}

#[test]
fn prefix_that_also_covers_a_topic_of_the_destination_is_reported() {
    let theirs = [
        "ALLOW User:a TOPIC PREFIXED t",
        "DENY User:b TOPIC PREFIXED t",
        "ALLOW User:b TOPIC LITERAL t",
        "ALLOW User:c TOPIC LITERAL t",
        "ALLOW User:b TOPIC PREFIXED _x",
        "ALLOW User:a TOPIC PREFIXED _",
    ];
    let mut world = with_acls(&theirs, &[]);
    world.destination.topics.insert("tax".to_owned(), LocalTopic::default());
    let new = SourceTopic { id: None, ..world.remote().clone() };
    world.source().topics.insert("_x".to_owned(), new);
    let plan = world.plan();
    assert_eq!(BTreeSet::from_iter(plan.new_grants), [theirs[3], theirs[4]].map(acl).into());
    assert_eq!(plan.findings[&Finding::AclsSkipped].len(), 4);
}

#[test]
fn denied_describe_acls_revokes_nothing_and_is_reported() {
    let mut world = with_acls(&[], &["ALLOW User:a TOPIC LITERAL t"]);
    world.source().acls = Reading::Denied;
    assert_eq!(
        world.plan(),
        only(Finding::AclsUnavailable, "the source denies DescribeAcls (DESCRIBE on the cluster)")
    );
    let mut world = with_acls(&["ALLOW User:a TOPIC LITERAL t"], &[]);
    world.destination.acls = Reading::Denied;
    assert_eq!(world.plan(), only(Finding::AclsUnavailable, "this cluster has no authorizer"));
}

#[test]
fn denial_inside_a_copied_prefix_is_copied_or_holds_the_grant_back() {
    let grant = "ALLOW User:a TOPIC PREFIXED t";
    for denial in ["DENY User:a TOPIC PREFIXED t.hr", "DENY User:* TOPIC LITERAL t.hr"] {
        let mut world = with_acls(&[grant, denial], &[]);
        assert_eq!(
            (world.plan().new_denials, world.plan().new_grants),
            (vec![acl(denial)], vec![acl(grant)])
        );
        world.configs.insert("acls.exclude", "t\\.hr");
        let plan = world.plan();
        assert_eq!((plan.new_grants.len(), plan.findings[&Finding::AclsSkipped].len()), (0, 1));
    }
}

#[test]
fn later_denial_that_is_too_wide_is_narrowed_to_the_copied_grant() {
    let (grant, narrowed) = ("ALLOW User:a TOPIC LITERAL t", "DENY User:a TOPIC LITERAL t");
    let theirs = [grant, "DENY User:* TOPIC LITERAL *"];
    assert_eq!(with_acls(&theirs, &[grant]).plan().new_denials, [acl(narrowed)]);
    let plan = with_acls(&theirs, &[grant, narrowed]).plan();
    assert_eq!((plan.new_denials.len(), plan.findings.get(&Finding::AclsRevoked)), (0, None));
}

const NAMES: [&str; 7] = ["a", "ab", "abc", "ac", "t", "ta", "tab"];
const OPERATIONS: [Operation; 6] = [
    Operation::Read,
    Operation::Write,
    Operation::Describe,
    Operation::AlterConfigs,
    Operation::DescribeConfigs,
    Operation::All,
];

/// A seeded generator.
struct Random(u64);

impl Random {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        choices[(self.0 >> 33) as usize % choices.len()]
    }

    fn acl(&mut self, principals: &[&str]) -> AclBinding {
        let (name, pattern) = (self.pick(&NAMES), self.pick(&["LITERAL", "PREFIXED"]));
        let resource = self.pick(&[(pattern, name), (pattern, name), (pattern, name), ("LITERAL", "*")]);
        let (permission, principal) = (self.pick(&["ALLOW", "ALLOW", "DENY"]), self.pick(principals));
        let kind = self.pick(&["TOPIC", "GROUP"]);
        let (host, operation) =
            (self.pick(&["*", "*", "10.0.0.1", "10.0.0.0/30"]).into(), self.pick(&OPERATIONS));
        AclBinding {
            host,
            operation,
            ..acl(&format!("{permission} {principal} {kind} {} {}", resource.0, resource.1))
        }
    }
}

/// Returns the requests that the authorizer allows, also for resources that do not exist yet.
fn allowed(
    acls: &BTreeSet<AclBinding>,
) -> BTreeSet<(&'static str, u8, Operation, ResourceType, &'static str)> {
    let (mut index, mut allowed) = (AclIndex::new(&Policy::default()), BTreeSet::new());
    index.extend(acls.iter().cloned());
    for (principal, host) in
        ["User:a", "User:b", "User:c", "Role:x"].iter().flat_map(|it| [(*it, 1), (*it, 9)])
    {
        let requester = Requester::parse(principal, [10, 0, 0, host].into()).unwrap();
        for name in NAMES.into_iter().chain(["abcd", "tabs", "tx"]) {
            for kind in [ResourceType::Topic, ResourceType::Group] {
                let operations = OPERATIONS[..5]
                    .iter()
                    .filter(|it| index.decide(&requester, **it, kind, name).is_allowed());
                allowed.extend(operations.map(|operation| (principal, host, *operation, kind, name)));
            }
        }
    }
    allowed
}

#[test]
fn destination_never_allows_more_than_the_source_with_random_acls() {
    let granted = std::thread::scope(|scope| {
        let other = scope.spawn(|| check_random_acls(0..300));
        check_random_acls(300..600) + other.join().unwrap()
    });
    assert!(granted > 10_000, "only {granted} requests were allowed");
}

/// Returns the number of requests that the destinations allow.
fn check_random_acls(seeds: std::ops::Range<u64>) -> usize {
    let mut granted = 0;
    for seed in seeds {
        let (mut random, mut world) = (Random(seed), with_acls(&[], &[]));
        for name in NAMES.into_iter().filter(|name| *name != "t") {
            let remote = world.remote().clone();
            match random.pick(&["mirrored", "mirrored", "local", "absent", "absent", "absent"]) {
                "mirrored" => drop(world.source().topics.insert(name.to_owned(), remote)),
                "local" => drop(world.destination.topics.insert(name.to_owned(), LocalTopic::default())),
                _ => drop(world.source().groups.insert(name.to_owned(), Group::default())),
            }
        }
        for key in ["acls.exclude", "groups.exclude"] {
            world.configs.insert(key, random.pick(&["", "", "ab.*", "User:b", "ta"]));
        }
        // The source gets more ACLs after the first round. A later denial of another principal type is only reported.
        let (mut theirs, mut ours) = (BTreeSet::new(), BTreeSet::new());
        for principals in [&["User:a", "User:b", "User:*", "Role:x"][..], &["User:a", "User:b", "User:*"]] {
            theirs.extend((0..8).map(|_| random.acl(principals)));
            world.source().acls = Reading::Known(theirs.clone());
            let there = allowed(&theirs);
            // A denial of one round can release a grant in the next.
            for round in 0.. {
                let plan = world.plan();
                if plan.new_denials.is_empty() && plan.new_grants.is_empty() {
                    break;
                }
                ours.extend(plan.new_denials.into_iter().chain(plan.new_grants));
                world.destination.acls = Reading::Known(ours.clone());
                assert!(round < 2, "seed {seed} does not settle");
            }
            let here = allowed(&ours);
            assert_eq!(here.difference(&there).next(), None, "seed {seed}: {theirs:#?} gave {ours:#?}");
            granted += here.len();
        }
    }
    granted
}

#[test]
fn denial_that_is_too_wide_still_limits_an_operators_wildcard_grant_in_the_mirrored_topics() {
    let grant = "ALLOW User:a TOPIC LITERAL *";
    let mut world = with_acls(&[grant, "DENY User:a TOPIC PREFIXED t"], &[grant]);
    world.destination.topics.insert("tax".to_owned(), LocalTopic::default());
    assert_eq!(world.plan().new_denials, [acl("DENY User:a TOPIC LITERAL t")]);
}
