//! DescribeUserScramCredentials (50): version 0. Served from the metadata image (KIP-554).

use std::collections::BTreeMap;

use ottla_auth::ScramMechanism;
use ottla_metadata::ScramImage;
use ottla_model::ErrorCode;
use ottla_protocol::Str;
use ottla_protocol::api::describe_user_scram_credentials::{
    CredentialInfo, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
};

use crate::api::context::RequestContext;
use crate::roles::Node;

pub async fn handle(
    node: &Node,
    _: &RequestContext,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let (scram, requested) = (node.image().scram.clone(), request.users.unwrap_or_default());
    let mut mentions: BTreeMap<&str, usize> = BTreeMap::new();
    for user in &requested {
        *mentions.entry(&user.name).or_default() += 1;
    }
    if requested.is_empty() {
        mentions.extend(scram.iter().map(|(_, user, _)| (user, 1)));
    }
    let results = mentions.into_iter().map(|(user, mentions)| describe(&scram, user, mentions)).collect();
    // Kafka sends an empty message instead of null, here and for each user.
    DescribeUserScramCredentialsResponse { error_message: Some(Str::EMPTY), results, ..Default::default() }
}

fn describe(scram: &ScramImage, user: &str, mentions: usize) -> DescribeUserScramCredentialsResult {
    let info =
        |mechanism| Some(CredentialInfo { mechanism, iterations: scram.get(mechanism, user)?.iterations });
    let mut credential_infos: Vec<_> = ScramMechanism::ALL.iter().filter_map(|it| info(it.id())).collect();
    let (error, message) = if mentions > 1 {
        credential_infos.clear();
        let message =
            format!("Cannot describe SCRAM credentials for the same user twice in a single request: {user}");
        (ErrorCode::DuplicateResource, message)
    } else if credential_infos.is_empty() {
        (
            ErrorCode::ResourceNotFound,
            format!("Attempt to describe a user credential that does not exist: {user}"),
        )
    } else {
        (ErrorCode::None, String::new())
    };
    let (error_code, error_message) = (error.code(), Some(message.into()));
    DescribeUserScramCredentialsResult { user: user.into(), error_code, error_message, credential_infos }
}
