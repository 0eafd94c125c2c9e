use ottla_admin::acls::Question;
use ottla_admin::internals::{ALLOW_EVERYONE, SUPER_USERS, decide};
use ottla_client::admin::{AclBinding, ConfigEntry, Operation, PatternType, PermissionType, ResourceType};

fn question() -> Question {
    Question {
        groups: Vec::new(),
        principal: "User:alice".into(),
        host: None,
        operation: Operation::Read,
        resource_type: ResourceType::Topic,
        resource_name: "t".into(),
        super_users: None,
        allows_everyone: None,
    }
}

fn hidden(name: &str) -> ConfigEntry {
    let (source, synonyms) = ("STATIC_BROKER_CONFIG", Vec::new());
    ConfigEntry { name: name.into(), value: None, source, read_only: true, sensitive: true, synonyms }
}

/// Returns the result and the number of caveats.
fn summary(
    question: &Question,
    acls: &[AclBinding],
    configs: Option<&[ConfigEntry]>,
) -> (Option<bool>, usize) {
    let verdict = decide(question, acls, configs).unwrap();
    (verdict.is_allowed, verdict.caveats.len())
}

#[test]
fn resource_without_acls_is_decided_only_as_far_as_the_configs_are_known() {
    let both = [hidden(SUPER_USERS), hidden(ALLOW_EVERYONE)];
    assert_eq!(summary(&question(), &[], Some(&[])), (Some(false), 0));
    assert_eq!(summary(&question(), &[], Some(&both[..1])), (Some(false), 1));
    assert_eq!(summary(&question(), &[], Some(&both)), (None, 1));
    assert_eq!(summary(&question(), &[], None), (None, 1));
    let open = Question { allows_everyone: Some(true), ..question() };
    assert_eq!(summary(&open, &[], Some(&both)), (Some(true), 0));
    let privileged = Question { super_users: Some(vec!["User:alice".into()]), ..question() };
    assert_eq!(summary(&privileged, &[], None), (Some(true), 0));
}

#[test]
fn acl_for_a_host_applies_only_if_the_host_is_given() {
    let acl = |host: &str, permission_type| AclBinding {
        resource_type: ResourceType::Topic,
        resource_name: "t".into(),
        pattern_type: PatternType::Literal,
        principal: "User:*".into(),
        host: host.into(),
        operation: Operation::All,
        permission_type,
    };
    let acls = [acl("*", PermissionType::Allow), acl("10.0.0.0/8", PermissionType::Deny)];
    assert_eq!(summary(&question(), &acls, Some(&[])), (Some(true), 1));
    let inside = Question { host: Some([10, 1, 2, 3].into()), ..question() };
    assert_eq!(summary(&inside, &acls, Some(&[])), (Some(false), 0));
    assert_eq!(decide(&inside, &acls, None).unwrap().acl.as_ref(), Some(&acls[1]));
}

#[test]
fn other_authorizer_is_a_caveat() {
    let class = ConfigEntry { value: Some("com.example.Roles".into()), ..hidden("authorizer.class.name") };
    assert!(decide(&question(), &[], Some(&[class])).unwrap().caveats[0].contains("com.example.Roles"));
}
