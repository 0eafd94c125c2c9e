//! AlterUserScramCredentials (51): version 0 (KIP-554).

use std::collections::BTreeMap;

use ottla_auth::ScramMechanism;
use ottla_protocol::Str;
use ottla_protocol::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
};

use crate::api::audit;
use crate::api::context::RequestContext;
use crate::api::handlers::shared::controller::{Failure, within};
use crate::controller::ControllerHandle;

pub async fn handle(
    controller: &ControllerHandle,
    context: &RequestContext,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let changes = changes_of(&request);
    let decided = within(0, controller.alter_user_scram_credentials(request)).await;
    let response = decided.unwrap_or_else(|failure| failed(&changes, failure));
    for user in response.results.iter().filter(|result| result.error_code == 0).map(|result| &result.user) {
        let (change, mechanism) = changes[user];
        let mechanism = ScramMechanism::from_id(mechanism).map_or("SCRAM", ScramMechanism::name);
        audit::changed(context, format_args!("{change} the {mechanism} credential of user {user}"));
    }
    response
}

/// The kind of change and the mechanism, by user. A user with more than one change fails.
type Changes = BTreeMap<Str, (&'static str, i8)>;

pub fn changes_of(request: &AlterUserScramCredentialsRequest) -> Changes {
    let deletions = request.deletions.iter().map(|it| (it.name.clone(), ("deleted", it.mechanism)));
    let upsertions = request.upsertions.iter().map(|it| (it.name.clone(), ("set", it.mechanism)));
    deletions.chain(upsertions).collect()
}

/// Returns the response that reports a failure for each user.
pub fn failed(changes: &Changes, (error_code, error_message): Failure) -> AlterUserScramCredentialsResponse {
    let result =
        |user| AlterUserScramCredentialsResult { user, error_code, error_message: error_message.clone() };
    AlterUserScramCredentialsResponse {
        results: changes.keys().cloned().map(result).collect(),
        ..Default::default()
    }
}
