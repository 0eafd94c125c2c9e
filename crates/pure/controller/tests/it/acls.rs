//! Tests the creation and deletion of ACLs.

use ottla_model::Uuid;
use ottla_protocol::api::create_acls::{AclCreation, CreateAclsRequest};
use ottla_protocol::api::delete_acls::{DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsRequest};
use ottla_protocol::records::metadata::{AccessControlEntryRecord, MetadataRecord};

use crate::cluster::{Cluster, WITH_ELR, config};

const ANY: i8 = 1;
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;

/// Returns an ACL that allows a user to read a topic.
fn acl(topic: &str, user: &str) -> AclCreation {
    AclCreation {
        resource_type: 2,
        resource_name: topic.into(),
        resource_pattern_type: LITERAL,
        principal: format!("User:{user}").into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    }
}

fn filter(topic: Option<&str>, user: Option<&str>) -> DeleteAclsFilter {
    DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: topic.map(Into::into),
        pattern_type_filter: ANY,
        principal_filter: user.map(|user| format!("User:{user}").into()),
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    }
}

/// Returns the error codes.
fn create(cluster: &mut Cluster, creations: impl IntoIterator<Item = AclCreation>) -> Vec<i16> {
    let outcome =
        cluster.controller.create_acls(&CreateAclsRequest { creations: creations.into_iter().collect() });
    cluster.perform(outcome).results.iter().map(|result| result.error_code).collect()
}

fn delete(cluster: &mut Cluster, filters: Vec<DeleteAclsFilter>) -> Vec<DeleteAclsFilterResult> {
    let outcome = cluster.controller.delete_acls(&DeleteAclsRequest { filters });
    cluster.perform(outcome).filter_results
}

fn count(cluster: &Cluster) -> usize {
    cluster.controller.image().acls.iter().count()
}

#[test]
fn existing_or_repeated_acl_is_stored_once_also_after_a_failover() {
    let mut cluster = Cluster::new(WITH_ELR);
    let denied = AclCreation { permission_type: 2, ..acl("t", "a") };
    assert_eq!(create(&mut cluster, [acl("t", "a"), acl("", "a"), acl("t", "a")]), [0, 42, 0]);
    assert_eq!(create(&mut cluster, [acl("t", "a"), denied.clone()]), [0, 0]);
    cluster.fail_over(config());
    assert_eq!(create(&mut cluster, [acl("t", "a"), denied]), [0, 0]);
    assert_eq!(count(&cluster), 2);

    delete(&mut cluster, vec![filter(None, None)]);
    assert_eq!(create(&mut cluster, [acl("t", "a")]), [0]);
    assert_eq!(count(&cluster), 1);
}

#[test]
fn two_phase_commit_operation_needs_metadata_version_4_1_iv0() {
    for (level, expected) in [(25, 35), (26, 0)] {
        let creation = AclCreation { resource_type: 5, operation: 15, ..acl("t", "a") };
        assert_eq!(create(&mut Cluster::new(&[("metadata.version", level)]), [creation]), [expected]);
    }
}

#[test]
fn cidr_host_needs_metadata_version_4_4_iv1() {
    for (level, expected) in [(31, [35, 35]), (32, [0, 42])] {
        let hosts =
            ["10.0.0.0/8", "10.0.0.0/33"].map(|host| AclCreation { host: host.into(), ..acl("t", "a") });
        assert_eq!(create(&mut Cluster::new(&[("metadata.version", level)]), hosts), expected);
    }
}

#[test]
fn filter_deletes_exactly_the_acls_that_match() {
    let prefixed = |prefix| AclCreation { resource_pattern_type: PREFIXED, ..acl(prefix, "b") };
    let local = AclCreation { host: "127.0.0.1".into(), ..acl("foo", "ab") };
    let all = [acl("foo", "a"), local, acl("foob", "a"), acl("*", "b"), prefixed("fo"), prefixed("fa")];
    let from = |host: &str, filter| DeleteAclsFilter { host_filter: Some(host.into()), ..filter };
    for (filter, expected) in [
        (filter(Some("foo"), None), "foo foo"),
        (filter(Some("foo"), Some("a")), "foo"),
        (filter(None, Some("a")), "foo foob"),
        (filter(Some(""), None), ""),
        (from("127.0.0.1", filter(None, None)), "foo"),
        (from("127.0.0.1", filter(Some("foo"), None)), "foo"),
        (from("*", filter(None, Some("ab"))), ""),
        (DeleteAclsFilter { pattern_type_filter: MATCH, ..filter(Some("foo"), None) }, "* fo foo foo"),
        (DeleteAclsFilter { pattern_type_filter: MATCH, ..filter(Some("foo"), Some("b")) }, "* fo"),
    ] {
        let mut cluster = Cluster::new(WITH_ELR);
        create(&mut cluster, all.clone());
        let results = delete(&mut cluster, vec![filter.clone()]);
        let mut names: Vec<&str> = results[0].matching_acls.iter().map(|acl| &*acl.resource_name).collect();
        names.sort_unstable();
        assert_eq!(
            (names.join(" "), count(&cluster) + names.len()),
            (expected.into(), all.len()),
            "{filter:?}"
        );
    }
}

#[test]
fn acl_that_two_filters_match_is_listed_for_both_and_removed_once() {
    let mut cluster = Cluster::new(WITH_ELR);
    create(&mut cluster, [acl("t", "a")]);
    let invalid = DeleteAclsFilter { operation: 77, ..filter(None, None) };
    let results = delete(&mut cluster, vec![filter(Some("t"), None), invalid, filter(None, Some("a"))]);
    let results: Vec<_> =
        results.iter().map(|result| (result.error_code, result.matching_acls.len())).collect();
    assert_eq!((results, count(&cluster)), (vec![(0, 1), (42, 0), (0, 1)], 0));
}

#[test]
fn equal_acls_with_different_ids_are_all_deleted() {
    let mut cluster = Cluster::new(WITH_ELR);
    create(&mut cluster, [acl("t", "a")]);
    let Some(MetadataRecord::AccessControlEntry(record)) = cluster.log.last().cloned() else {
        panic!("no ACL")
    };
    cluster.append(vec![AccessControlEntryRecord { id: Uuid::from_u128(7), ..record }.into()]);
    assert_eq!(delete(&mut cluster, vec![filter(Some("t"), Some("a"))])[0].matching_acls.len(), 2);
    assert_eq!(count(&cluster), 0);
}

#[test]
fn request_beyond_a_limit_changes_nothing() {
    let mut cluster = Cluster::new(WITH_ELR);
    let acls = |count: usize| (0..count).map(|number| acl("t", &number.to_string()));
    assert_eq!(create(&mut cluster, acls(10_001)), vec![44; 10_001]);
    assert_eq!(count(&cluster), 0);
    assert_eq!(create(&mut cluster, acls(10_000)), vec![0; 10_000]);
    create(&mut cluster, [acl("other", "a")]);
    for (filters, expected) in [
        (vec![filter(Some("other"), None), filter(Some("t"), None)], "Cannot remove more than 10000 acls"),
        (vec![filter(Some("t"), None); 11], "The filters have more than 100000 matches"),
    ] {
        for result in delete(&mut cluster, filters) {
            assert!(result.error_code == 42 && result.error_message.unwrap().starts_with(expected));
        }
        assert_eq!(count(&cluster), 10_001);
    }

    // These filters would exceed the limit on examined ACLs, if each examined all of its resource.
    let users: Vec<String> = (0..10_000).map(|number| number.to_string()).collect();
    let topics = [Some("t"), None].into_iter().cycle();
    delete(&mut cluster, users.iter().zip(topics).map(|(user, topic)| filter(topic, Some(user))).collect());
    assert_eq!(count(&cluster), 1);
}
