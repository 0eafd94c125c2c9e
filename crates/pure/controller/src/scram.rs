//! SCRAM credentials of users (KIP-554).

use std::collections::BTreeMap;

use ottla_auth::{ScramCredential, ScramMechanism};
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ottla_protocol::records::metadata::{
    MetadataRecord, RemoveUserScramCredentialRecord, UserScramCredentialRecord,
};

use crate::outcome::code_and_message;
use crate::{Outcome, Rejection, State};

pub(crate) struct ScramControl<'a> {
    pub state: State<'a>,
}

impl ScramControl<'_> {
    /// Returns one result per user. As in Apache Kafka, a request may change only one credential of a user.
    pub fn alter(
        &self,
        request: &AlterUserScramCredentialsRequest,
    ) -> Outcome<AlterUserScramCredentialsResponse> {
        let deletions = request.deletions.iter().map(|deletion| (&deletion.name, self.delete(deletion)));
        let upsertions = request.upsertions.iter().map(|upsertion| (&upsertion.name, self.upsert(upsertion)));
        let mut by_user: BTreeMap<&Str, Result<MetadataRecord, Rejection>> = BTreeMap::new();
        for (user, change) in deletions.chain(upsertions) {
            let reject_second = |first: &mut Result<_, _>| {
                if first.is_ok() {
                    let message = "A user credential cannot be altered twice in the same request";
                    *first = Err(Rejection::new(ErrorCode::DuplicateResource, message));
                }
            };
            by_user.entry(user).and_modify(reject_second).or_insert(change);
        }
        let (mut records, mut results) = (Vec::new(), Vec::with_capacity(by_user.len()));
        for (user, change) in by_user {
            let (error_code, error_message) = code_and_message(&change);
            results.push(AlterUserScramCredentialsResult { user: user.clone(), error_code, error_message });
            records.extend(change.ok());
        }
        Outcome::new(records, AlterUserScramCredentialsResponse { results, ..Default::default() })
    }

    fn delete(&self, deletion: &ScramCredentialDeletion) -> Result<MetadataRecord, Rejection> {
        let ScramCredentialDeletion { name, mechanism } = deletion.clone();
        self.check(&name, mechanism)?;
        if self.state.image.scram.get(mechanism, &name).is_none() {
            let message = "Attempt to delete a user credential that does not exist";
            return Err(Rejection::new(ErrorCode::ResourceNotFound, message));
        }
        Ok(RemoveUserScramCredentialRecord { name, mechanism }.into())
    }

    fn upsert(&self, upsertion: &ScramCredentialUpsertion) -> Result<MetadataRecord, Rejection> {
        let ScramCredentialUpsertion { name, iterations, salt, salted_password, .. } = upsertion;
        let mechanism = self.check(name, upsertion.mechanism)?;
        if *iterations < ScramMechanism::ITERATIONS_MIN {
            return Err(unacceptable("Too few iterations"));
        }
        if *iterations > ScramMechanism::ITERATIONS_MAX {
            return Err(unacceptable("Too many iterations"));
        }
        if salted_password.is_empty() {
            return Err(unacceptable("Salted password must not be empty"));
        }
        let credential = ScramCredential::from_salted_password(mechanism, salted_password, salt, *iterations);
        // Copies keep the request's frame, which contains the salted password, from living as long as the record.
        let record = UserScramCredentialRecord {
            name: name.detached(),
            mechanism: mechanism.id(),
            salt: credential.salt.clone().into(),
            stored_key: credential.stored_key.clone().into(),
            server_key: credential.server_key.clone().into(),
            iterations: *iterations,
        };
        Ok(record.into())
    }

    fn check(&self, user: &str, mechanism: i8) -> Result<ScramMechanism, Rejection> {
        if !self.state.metadata_version().supports_scram() {
            let message = "The current metadata.version does not support SCRAM";
            return Err(Rejection::new(ErrorCode::UnsupportedVersion, message));
        }
        if user.is_empty() {
            return Err(unacceptable("Username must not be empty"));
        }
        ScramMechanism::from_id(mechanism)
            .ok_or_else(|| Rejection::new(ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism"))
    }
}

fn unacceptable(message: &str) -> Rejection {
    Rejection::new(ErrorCode::UnacceptableCredential, message)
}
