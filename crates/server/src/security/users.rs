//! The SCRAM credentials and delegation tokens against which logins are checked.
//!
//! They come from the metadata image. A controller has no image until a quorum has formed, and controllers that use
//! SCRAM among themselves cannot form one without credentials. Until then it uses those in its own metadata log.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_auth::{CredentialStore, ScramCredential, ScramMechanism, TokenOwner};
use ottla_metadata::MetadataImage;
use ottla_protocol::records::metadata::MetadataRecord;

/// The SCRAM credentials that a node found on its disk at start, by mechanism and user.
#[derive(Default)]
pub struct StoredUsers(BTreeMap<(i8, String), ScramCredential>);

impl StoredUsers {
    /// Replays `stored`: the records of the newest snapshot and of the log after it, committed or not. The records of
    /// `ottla format` count only if there is no metadata yet, so they cannot restore a password that has been changed.
    pub fn new<'a>(
        stored: impl Iterator<Item = &'a MetadataRecord> + Clone,
        bootstrap: &'a [MetadataRecord],
    ) -> Self {
        let has_metadata = stored.clone().any(|record| matches!(record, MetadataRecord::FeatureLevel(_)));
        let mut users = BTreeMap::new();
        for record in bootstrap.iter().filter(|_| !has_metadata).chain(stored) {
            match record {
                MetadataRecord::UserScramCredential(it) => {
                    let credential = credential([&it.salt, &it.stored_key, &it.server_key], it.iterations);
                    users.insert((it.mechanism, it.name.to_string()), credential);
                }
                MetadataRecord::RemoveUserScramCredential(it) => {
                    users.remove(&(it.mechanism, it.name.to_string()));
                }
                _ => {}
            }
        }
        Self(users)
    }
}

/// The credentials that are valid at one moment.
pub struct Users<'a> {
    image: Arc<MetadataImage>,
    /// Set only while the image is empty.
    stored: Option<&'a StoredUsers>,
}

impl<'a> Users<'a> {
    pub fn new(image: Arc<MetadataImage>, stored: Option<&'a StoredUsers>) -> Self {
        let stored = stored.filter(|_| image.features.metadata_version().is_none());
        Self { image, stored }
    }
}

impl CredentialStore for Users<'_> {
    fn scram_credential(&self, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential> {
        if let Some(stored) = self.stored {
            return stored.0.get(&(mechanism.id(), user.to_owned())).cloned();
        }
        let it = self.image.scram.get(mechanism.id(), user)?;
        Some(credential([&it.salt, &it.stored_key, &it.server_key], it.iterations))
    }

    fn delegation_token(&self, token_id: &str) -> Option<TokenOwner> {
        let token = self.image.delegation_tokens.get(token_id)?;
        Some(TokenOwner { user: token.owner.split_once(':')?.1.to_owned(), expiry: token.expires })
    }
}

fn credential(fields: [&bytes::Bytes; 3], iterations: i32) -> ScramCredential {
    let [salt, stored_key, server_key] = fields.map(|bytes| bytes.to_vec());
    ScramCredential { salt, stored_key, server_key, iterations }
}
