//! The most expensive requests for ACLs and SCRAM credentials, on a node with 100,000 ACLs.

use anyhow::{Result, ensure};
use ottla_protocol::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialUpsertion,
};
use ottla_protocol::api::create_acls::{AclCreation, CreateAclsRequest};
use ottla_protocol::api::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use ottla_protocol::api::describe_acls::DescribeAclsRequest;

use super::confined::{Confined, ONE_REQUEST, call};
use super::limits::no_violations;

const CONFIG: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:ANONYMOUS";
/// The most records of one request.
const BATCH: usize = 10_000;
const ANY: i8 = 1;

pub fn expensive_requests() -> Result<()> {
    let mut confined = Confined::start_with(CONFIG)?;
    let address = confined.node.address();
    // All ACLs have one resource, which is the worst case for a lookup by name.
    let acl = |user: usize| AclCreation {
        resource_type: 2,
        resource_name: "shared".into(),
        resource_pattern_type: 3,
        principal: format!("User:{user}").into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    };
    for first in (0..10 * BATCH).step_by(BATCH) {
        let create = CreateAclsRequest { creations: (first..first + BATCH).map(acl).collect() };
        let name = format!("CreateAcls, 10,000 more than {first}");
        let results = confined.measure(&name, ONE_REQUEST, || call(address, &create, 3))?.results;
        ensure!(results.iter().all(|it| it.error_code == 0), "{name}: {:?}", results[0]);
    }
    let describe = DescribeAclsRequest {
        resource_type_filter: ANY,
        pattern_type_filter: ANY,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    let described = confined.measure("DescribeAcls, all", ONE_REQUEST, || call(address, &describe, 3))?;
    ensure!(described.resources[0].acls.len() == 10 * BATCH, "not all ACLs are described");

    let any = DeleteAclsFilter {
        resource_type_filter: ANY,
        pattern_type_filter: ANY,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    let by_host = |_| DeleteAclsFilter { host_filter: Some("10.0.0.1".into()), ..any.clone() };
    let by_user = |user| DeleteAclsFilter { principal_filter: Some(acl(user).principal), ..any.clone() };
    for (name, filters, expected) in [
        ("DeleteAcls, 10,000 filters that examine every ACL", (0..BATCH).map(by_host).collect(), (42, 0)),
        ("DeleteAcls, 10,000 principals", (0..BATCH).map(by_user).collect(), (0, 1)),
    ] {
        let delete = DeleteAclsRequest { filters };
        let results = confined.measure(name, ONE_REQUEST, || call(address, &delete, 3))?.filter_results;
        ensure!(
            results.iter().all(|it| (it.error_code, it.matching_acls.len()) == expected),
            "{:?}",
            results[0]
        );
    }

    let upsertion = |user: usize| ScramCredentialUpsertion {
        name: user.to_string().into(),
        mechanism: 2,
        iterations: 16_384,
        salt: "salt".into(),
        salted_password: vec![7; 64].into(),
    };
    let upsertions = (0..BATCH).map(upsertion).collect();
    let alter = AlterUserScramCredentialsRequest { upsertions, deletions: Vec::new() };
    let name = "AlterUserScramCredentials, 10,000 users";
    let results = confined.measure(name, ONE_REQUEST, || call(address, &alter, 0))?.results;
    ensure!(results.iter().all(|it| it.error_code == 0), "{name}: {:?}", results[0]);
    no_violations(&confined.violations)
}
