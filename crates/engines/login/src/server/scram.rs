//! SCRAM on the server: finds the credential of a user or a delegation token.

use std::collections::BTreeMap;

use ottla_auth::sasl::Rejection;
use ottla_auth::sasl::scram::{self, Account, ClientFirst, Server};
use ottla_auth::{
    CredentialStore, Identity, ScramCredential, ScramMechanism, Secret, delegation_token_credential,
};
use ottla_model::Millis;
use ottla_transport::Blocking;
use parking_lot::Mutex;

use crate::{ServerStep, random_bytes};

/// The number of tokens whose credentials are cached. A full cache is emptied.
const TOKEN_CREDENTIALS_MAX: usize = 10_000;

pub struct Verifier {
    mechanism: ScramMechanism,
    /// `delegation.token.secret.key`.
    secret_key: Option<Secret>,
    /// Credentials by token id. Only the store decides whether a token is still valid.
    token_credentials: Mutex<BTreeMap<String, ScramCredential>>,
}

/// A login that waits for the client's proof.
pub struct Pending {
    server: Server,
    identity: Identity,
}

impl Verifier {
    pub fn new(mechanism: ScramMechanism, secret_key: Option<Secret>) -> Self {
        Self { mechanism, secret_key, token_credentials: Mutex::default() }
    }

    /// Handles the client's first message, and returns the challenge.
    pub async fn start(
        &self,
        message: &[u8],
        store: &dyn CredentialStore,
        now: Millis,
        blocking: &Blocking,
    ) -> Result<(Pending, Vec<u8>), Rejection> {
        let first = ClientFirst::parse(message)?;
        let reject = |problem: &str| Rejection::new(format!("{} {problem}", first.describe()));
        let (credential, identity) = match first.account {
            Account::User => {
                let credential = store.scram_credential(self.mechanism, &first.name);
                let missing = || reject(&format!("has no {} credential", self.mechanism.name()));
                (credential.ok_or_else(missing)?, Identity::user(&first.name))
            }
            Account::DelegationToken => {
                let disabled = || reject("is unusable: delegation.token.secret.key is not set");
                let secret_key = self.secret_key.as_ref().ok_or_else(disabled)?;
                let owner = store.delegation_token(&first.name).ok_or_else(|| reject("does not exist"))?;
                if owner.expiry <= now {
                    return Err(reject("has expired"));
                }
                let identity = Identity {
                    token_id: Some(first.name.clone()),
                    expiry: Some(owner.expiry),
                    ..Identity::user(owner.user)
                };
                (self.token_credential(secret_key, &first.name, blocking).await?, identity)
            }
        };
        let (server, challenge) =
            Server::start(self.mechanism, first, credential, &scram::nonce(random_bytes()))?;
        Ok((Pending { server, identity }, challenge))
    }

    async fn token_credential(
        &self,
        secret_key: &Secret,
        token_id: &str,
        blocking: &Blocking,
    ) -> Result<ScramCredential, Rejection> {
        if let Some(credential) = self.token_credentials.lock().get(token_id) {
            return Ok(credential.clone());
        }
        let (secret_key, id, mechanism) = (secret_key.clone(), token_id.to_owned(), self.mechanism);
        let derived = blocking.run(move || delegation_token_credential(&secret_key, &id, mechanism)).await;
        let credential = derived.map_err(|error| Rejection::new(error.to_string()))?;
        let mut cache = self.token_credentials.lock();
        if cache.len() >= TOKEN_CREDENTIALS_MAX {
            cache.clear();
        }
        cache.insert(token_id.to_owned(), credential.clone());
        Ok(credential)
    }
}

impl Pending {
    /// Handles the client's final message.
    pub fn finish(self, message: &[u8]) -> Result<ServerStep, Rejection> {
        Ok(ServerStep::Success { bytes: Some(self.server.finish(message)?), identity: self.identity })
    }
}
