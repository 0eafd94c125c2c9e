//! The SCRAM credentials of users (KIP-554).

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_auth::ScramMechanism;
use ottla_model::ErrorCode;
use ottla_protocol::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ScramCredentialDeletion,
    ScramCredentialUpsertion,
};
use ottla_protocol::api::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, UserName,
};

use super::{Admin, missing};
use crate::client::Target;
use crate::error::{Error, Result};

/// The number of PBKDF2 iterations of each credential that a user has.
pub type ScramIterations = BTreeMap<ScramMechanism, i32>;

impl Admin {
    /// Returns the SCRAM credentials of the named users, or of all users if `users` is empty. A user without
    /// credentials is left out.
    pub async fn describe_scram_credentials(
        &self,
        users: &[&str],
    ) -> Result<BTreeMap<String, ScramIterations>> {
        // A broker rejects a name that is repeated.
        let mut users = users.to_vec();
        users.sort_unstable();
        users.dedup();
        let names = users.iter().map(|name| UserName { name: (*name).into() });
        let request =
            DescribeUserScramCredentialsRequest { users: (!users.is_empty()).then(|| names.collect()) };
        let check = |response: &DescribeUserScramCredentialsResponse| {
            Error::check(response.error_code, response.error_message.as_deref())?;
            let results = response.results.iter();
            results
                .filter(|result| result.error_code != ErrorCode::ResourceNotFound.code())
                .try_for_each(|result| Error::check(result.error_code, result.error_message.as_deref()))
        };
        let response = self.request(Target::Any, request, check).await?;
        let users = response.results.iter().filter(|result| result.error_code == 0).map(|result| {
            let credentials = result.credential_infos.iter();
            let known = credentials
                .filter_map(|info| Some((ScramMechanism::from_id(info.mechanism)?, info.iterations)));
            (result.user.as_str().to_owned(), known.collect())
        });
        Ok(users.collect())
    }

    /// Creates or replaces a user's credential for one mechanism. Brokers accept 4,096 to 16,384 `iterations`.
    ///
    /// The password is salted and hashed on the calling thread, which takes some milliseconds. The hash suffices to log
    /// in, so use TLS for this call. Open connections of the user are not closed.
    ///
    /// # Errors
    /// UNACCEPTABLE_CREDENTIAL for an empty name or password, or a number of iterations outside the range.
    pub async fn set_scram_credential(
        &self,
        user: &str,
        mechanism: ScramMechanism,
        password: &str,
        iterations: i32,
    ) -> Result<()> {
        let unacceptable = |reason| Err(Error::broker(ErrorCode::UnacceptableCredential, Some(reason)));
        if password.is_empty() {
            return unacceptable("Password must not be empty");
        }
        // Hashing an excessive number of iterations would take minutes, only to be rejected.
        if iterations > ScramMechanism::ITERATIONS_MAX {
            return unacceptable("Too many iterations");
        }
        let salt = ottla_login::random_bytes::<32>();
        let salted_password = mechanism.salted_password(password.as_bytes(), &salt, iterations);
        let upsertion = ScramCredentialUpsertion {
            name: user.into(),
            mechanism: mechanism.id(),
            iterations,
            salt: Bytes::copy_from_slice(&salt),
            salted_password: Bytes::copy_from_slice(&salted_password),
        };
        let request = AlterUserScramCredentialsRequest { upsertions: vec![upsertion], deletions: Vec::new() };
        self.alter_scram_credential(request).await
    }

    /// Deletes a user's credential for one mechanism. Ottla closes the connections that have used it, and Apache Kafka
    /// does not.
    ///
    /// # Errors
    /// RESOURCE_NOT_FOUND if the user has no such credential.
    pub async fn delete_scram_credential(&self, user: &str, mechanism: ScramMechanism) -> Result<()> {
        let deletion = ScramCredentialDeletion { name: user.into(), mechanism: mechanism.id() };
        let request = AlterUserScramCredentialsRequest { upsertions: Vec::new(), deletions: vec![deletion] };
        self.alter_scram_credential(request).await
    }

    /// Sends one change. A controller rejects a request that changes the same user twice.
    async fn alter_scram_credential(&self, request: AlterUserScramCredentialsRequest) -> Result<()> {
        let check = |response: &AlterUserScramCredentialsResponse| {
            let Some(result) = response.results.first() else { return missing() };
            Error::check(result.error_code, result.error_message.as_deref())
        };
        self.request(Target::Controller, request, check).await.map(drop)
    }
}
