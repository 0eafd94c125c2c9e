//! ACLs.

use std::collections::BTreeSet;

use ottla_auth::acl::{AclBinding, Operation, PatternType, PermissionType, ResourceType};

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
    assert_eq!(plan.new_acls[0], acl(copied[1]));
    assert_eq!(BTreeSet::from_iter(plan.new_acls), copied.map(acl).into());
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
    assert_eq!((plan.new_acls.len(), plan.findings[&Finding::AclsSkipped].len()), (0, 3));
    assert_eq!(with_acls(&theirs, &theirs[1..2]).plan().new_acls, [acl(theirs[2])]);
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
    assert_eq!(BTreeSet::from_iter(plan.new_acls), [theirs[3], theirs[4]].map(acl).into());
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
