mod commit_budget;
mod denial_budget;

use std::sync::Arc;

use ottla_auth::acl::{AclIndex, Operation, PermissionType, Policy, Requester, ResourceType};
use ottla_metadata::{MetadataDelta, MetadataImage, Provenance};
use ottla_model::Uuid;
use ottla_protocol::records::metadata::AccessControlEntryRecord;
use ottla_server::internals::{AclPublisher, Authorizer};
use ottla_server::metadata::Publisher;

/// Publishes a snapshot with one ACL on reading per id, topic and permission.
fn load_snapshot(
    publisher: &mut AclPublisher,
    before: &MetadataImage,
    acls: &[(u128, &str, PermissionType)],
) -> Arc<MetadataImage> {
    let mut delta = MetadataDelta::from_snapshot(before);
    for &(id, topic, permission) in acls {
        let record = AccessControlEntryRecord {
            id: Uuid::from_u128(id),
            resource_type: ResourceType::Topic.id(),
            resource_name: topic.into(),
            pattern_type: 3,
            principal: "User:*".into(),
            host: "*".into(),
            operation: Operation::Read.id(),
            permission_type: permission.id(),
        };
        delta.replay(&record.into()).unwrap();
    }
    delta.finish_snapshot().unwrap();
    let image = Arc::new(delta.apply(Provenance::NONE));
    publisher.publish(delta.changes(), &image);
    image
}

fn readable(index: &AclIndex, principal: &str) -> Vec<&'static str> {
    let requester = Requester::parse(principal, [127, 0, 0, 1].into()).unwrap();
    let is_readable =
        |topic: &&str| index.decide(&requester, Operation::Read, ResourceType::Topic, topic).is_allowed();
    ["a", "b", "c"].into_iter().filter(is_readable).collect()
}

#[test]
fn only_super_users_are_allowed_until_the_node_has_caught_up() {
    let policy = Policy { super_users: vec!["User:root".into()], allow_everyone_if_no_acl_found: true };
    let authorizer = Authorizer::new(&policy);
    let (mut publisher, _) = AclPublisher::new(&authorizer);
    let acls = [(1, "a", PermissionType::Allow), (2, "b", PermissionType::Deny)];
    load_snapshot(&mut publisher, &MetadataImage::default(), &acls);
    assert!(!authorizer.is_loaded() && readable(&authorizer.index(), "User:alice").is_empty());
    assert_eq!(readable(&authorizer.index(), "User:root"), ["a", "b", "c"]);
    publisher.caught_up();
    assert_eq!(readable(&authorizer.index(), "User:alice"), ["a", "c"]);
}

#[test]
fn snapshot_replaces_all_acls_in_one_step() {
    use PermissionType::{Allow, Deny};
    let authorizer = Authorizer::new(&Policy::default());
    let (mut publisher, _) = AclPublisher::new(&authorizer);
    publisher.caught_up();
    let acls = [(1, "a", Allow), (2, "b", Allow), (3, "c", Allow), (4, "c", Deny)];
    let first = load_snapshot(&mut publisher, &MetadataImage::default(), &acls);
    let in_use = authorizer.index();
    load_snapshot(&mut publisher, &first, &[(5, "b", Allow), (3, "c", Allow)]);
    assert_eq!(readable(&in_use, "User:alice"), ["a", "b"]);
    assert_eq!(readable(&authorizer.index(), "User:alice"), ["b", "c"]);
}
