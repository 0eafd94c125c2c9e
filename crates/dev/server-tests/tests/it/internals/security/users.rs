use std::sync::Arc;

use ottla_auth::{CredentialStore, ScramMechanism};
use ottla_metadata::{MetadataDelta, MetadataImage};
use ottla_protocol::records::metadata::{
    FeatureLevelRecord, MetadataRecord, RemoveUserScramCredentialRecord, UserScramCredentialRecord,
};
use ottla_server::security::{StoredUsers, Users};

fn user(name: &str, iterations: i32) -> MetadataRecord {
    UserScramCredentialRecord { name: name.into(), mechanism: 1, iterations, ..Default::default() }.into()
}

#[test]
fn formatted_credentials_count_only_until_the_log_or_the_image_has_metadata() {
    let version =
        MetadataRecord::from(FeatureLevelRecord { name: "metadata.version".into(), feature_level: 27 });
    let bootstrap = [version.clone(), user("changed", 1), user("deleted", 1), user("unknown", 1)];
    let removal = RemoveUserScramCredentialRecord { name: "deleted".into(), mechanism: 1 };
    let log = [version.clone(), user("changed", 1), user("deleted", 1), user("changed", 2), removal.into()];
    let iterations = |image: &MetadataImage, log: &[MetadataRecord]| {
        let stored = StoredUsers::new(log.iter(), &bootstrap);
        let users = Users::new(Arc::new(image.clone()), Some(&stored));
        let of = |name| users.scram_credential(ScramMechanism::Sha256, name).map(|it| it.iterations);
        ["changed", "deleted", "unknown"].map(of)
    };
    let empty = MetadataImage::default();
    assert_eq!(iterations(&empty, &[]), [Some(1); 3]);
    assert_eq!(iterations(&empty, &log), [Some(2), None, None]);
    let mut delta = MetadataDelta::new(&empty);
    delta.replay(&version).unwrap();
    assert_eq!(iterations(&delta.apply(empty.provenance), &log), [None; 3]);
}
