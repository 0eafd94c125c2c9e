//! Tests changes of SCRAM credentials.

use ottla_auth::{ScramCredential, ScramMechanism};
use ottla_protocol::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};

use crate::cluster::{Cluster, WITH_ELR};

fn upsertion(user: &str, mechanism: i8, iterations: i32) -> ScramCredentialUpsertion {
    let salted_password = ScramMechanism::Sha256.salted_password(b"pencil", b"salt", 1).to_vec().into();
    ScramCredentialUpsertion {
        name: user.into(),
        mechanism,
        iterations,
        salt: "salt".into(),
        salted_password,
    }
}

/// Returns the error codes, in the order of the users' names.
fn alter(
    cluster: &mut Cluster,
    deleted: &[(&str, i8)],
    upsertions: Vec<ScramCredentialUpsertion>,
) -> Vec<i16> {
    let deletion = |&(user, mechanism): &(&str, i8)| ScramCredentialDeletion { name: user.into(), mechanism };
    let request =
        AlterUserScramCredentialsRequest { deletions: deleted.iter().map(deletion).collect(), upsertions };
    let outcome = cluster.controller.alter_user_scram_credentials(&request);
    cluster.perform(outcome).results.iter().map(|result| result.error_code).collect()
}

#[test]
fn credential_is_stored_as_its_derived_keys_until_it_is_deleted() {
    let mut cluster = Cluster::new(WITH_ELR);
    assert_eq!(alter(&mut cluster, &[], vec![upsertion("a", 1, 4096)]), [0]);
    let stored = cluster.controller.image().scram.get(1, "a").unwrap();
    let expected = ScramCredential::from_password(ScramMechanism::Sha256, b"pencil", b"salt", 1);
    assert_eq!([&stored.stored_key, &stored.server_key], [&expected.stored_key, &expected.server_key]);
    assert_eq!((&stored.salt[..], stored.iterations), (&b"salt"[..], 4096));

    assert_eq!(alter(&mut cluster, &[("a", 2)], vec![]), [91]);
    assert_eq!(alter(&mut cluster, &[("a", 1)], vec![]), [0]);
    assert_eq!(cluster.controller.image().scram.iter().count(), 0);
}

#[test]
fn invalid_change_fails_only_its_user() {
    let mut cluster = Cluster::new(WITH_ELR);
    let upsertions = vec![
        upsertion("", 1, 4096),
        upsertion("a", 1, 4095),
        upsertion("b", 1, 16_385),
        upsertion("c", 3, 4096),
        ScramCredentialUpsertion { salted_password: Default::default(), ..upsertion("d", 1, 4096) },
        upsertion("e", 1, 4096),
        upsertion("e", 2, 4096),
        upsertion("f", 2, 16_384),
    ];
    assert_eq!(alter(&mut cluster, &[], upsertions), [93, 93, 93, 33, 93, 92, 0]);
    assert_eq!(alter(&mut cluster, &[("f", 2), ("f", 2), ("g", 1)], vec![upsertion("g", 1, 4096)]), [92, 91]);
    let users: Vec<_> = cluster.controller.image().scram.iter().map(|(_, user, _)| user).collect();
    assert_eq!(users, ["f"]);
}

#[test]
fn credentials_need_metadata_version_3_5_iv2() {
    assert_eq!(
        alter(&mut Cluster::new(&[("metadata.version", 10)]), &[], vec![upsertion("a", 1, 4096)]),
        [35]
    );
}
