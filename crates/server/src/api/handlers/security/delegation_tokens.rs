//! The four APIs for delegation tokens (KIP-48, KIP-373).
//!
//! A token stands for a login, so a client that is anonymous or has itself logged in with a token may use none of them.
//! A broker checks that before it forwards a request, because an Apache Kafka controller relies on it.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_auth::acl::{Operation, ResourceType};
use ottla_auth::{Secret, delegation_token_hmac};
use ottla_controller::{
    Controller, Outcome, REQUESTER_TOKEN_BYTES_MAX, REQUESTER_TOKENS_MAX, TOKEN_BYTES_MAX, token_owner,
};
use ottla_metadata::DelegationToken;
use ottla_model::{ErrorCode, Millis};
use ottla_protocol::api::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use ottla_protocol::api::describe_delegation_token::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse, DescribedDelegationToken,
    DescribedDelegationTokenRenewer,
};
use ottla_protocol::api::expire_delegation_token::{
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
};
use ottla_protocol::api::renew_delegation_token::{
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use ottla_protocol::records::metadata::MetadataRecord;
use ottla_protocol::{Listener, Request, Str};

use crate::api::access::Access;
use crate::api::context::{RequestContext, anonymous};
use crate::api::listener::ListenerContext;
use crate::api::{audit, forwarding, limits};
use crate::controller::ControllerError;
use crate::roles::Node;

/// CreateDelegationToken (38): versions 1 to 3. A token for another owner needs CREATE_TOKENS on that user.
pub async fn create(
    listener: &ListenerContext,
    context: &RequestContext,
    request: CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    let requester = principal_of(context);
    let owner = token_owner(&requester, &request);
    let access = Access::new(listener.node.broker(), context);
    let allowed = check_login(context).and_then(|()| match owner.as_ref().map_err(|error| *error)? {
        // A token has no groups, so it would escape their denials.
        _ if !context.principal.groups.is_empty() => Err(ErrorCode::DelegationTokenRequestNotAllowed),
        owner if *owner == requester => Ok(()),
        owner => access.check(Operation::CreateTokens, ResourceType::User, owner),
    });
    let created = match allowed {
        Ok(()) => change(listener, context, request, Controller::create_token).await,
        Err(error) => Err(error),
    };
    let mut response = created.unwrap_or_else(|error| CreateDelegationTokenResponse {
        error_code: error.code(),
        issue_timestamp_ms: -1,
        expiry_timestamp_ms: -1,
        max_timestamp_ms: -1,
        ..Default::default()
    });
    if response.error_code == ErrorCode::PolicyViolation.code() {
        let (own_mib, all_mib) = (REQUESTER_TOKEN_BYTES_MAX >> 20, TOKEN_BYTES_MAX >> 20);
        let reason = format!(
            "{requester:?} cannot create a delegation token until others are removed: a requester may have \
             {REQUESTER_TOKENS_MAX} tokens or {own_mib} MiB, and the cluster {all_mib} MiB"
        );
        limits::warn_of(context, &reason);
    }
    (response.principal_type, response.principal_name) = split(owner.as_ref().unwrap_or(&requester));
    if context.api_version >= 3 {
        (response.token_requester_principal_type, response.token_requester_principal_name) =
            split(&requester);
    }
    response
}

/// Declares a handler whose response has only an error code and the token's new expiry.
macro_rules! expiry_change {
    ($(#[$doc:meta])* $name:ident($request:ident) -> $response:ident, $method:ident) => {
        $(#[$doc])*
        pub async fn $name(listener: &ListenerContext, context: &RequestContext, request: $request) -> $response {
            if let Err(error) = check_login(context) {
                return $response { error_code: error.code(), expiry_timestamp_ms: -1, ..Default::default() };
            }
            let changed = change(listener, context, request, Controller::$method).await;
            changed.unwrap_or_else(|error| $response { error_code: error.code(), ..Default::default() })
        }
    };
}

expiry_change! {
    /// RenewDelegationToken (39): versions 1 and 2. Only the token's owner and renewers may send it.
    renew(RenewDelegationTokenRequest) -> RenewDelegationTokenResponse, renew_token
}

expiry_change! {
    /// ExpireDelegationToken (40): versions 1 and 2. Only the token's owner and renewers may send it.
    expire(ExpireDelegationTokenRequest) -> ExpireDelegationTokenResponse, expire_token
}

/// DescribeDelegationToken (41): versions 1 to 3. Served from the metadata image.
///
/// The response includes each token's HMAC. It lists the tokens of which the client is the owner, the requester or a
/// renewer, and those with DESCRIBE on the token or DESCRIBE_TOKENS on the owner.
pub async fn describe(
    node: &Node,
    context: &RequestContext,
    request: DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    let secret = node.broker().context.config.tokens.secret.as_ref();
    let secret = match check_login(context).and(secret.ok_or(ErrorCode::DelegationTokenAuthDisabled)) {
        Ok(secret) => secret,
        Err(error) => {
            return DescribeDelegationTokenResponse { error_code: error.code(), ..Default::default() };
        }
    };
    let wanted: Option<HashSet<String>> = request.owners.map(|owners| {
        owners.iter().map(|it| format!("{}:{}", it.principal_type, it.principal_name)).collect()
    });
    let (client, access) = (principal_of(context), Access::new(node.broker(), context).quiet());
    let is_listed = |&(id, token): &(&str, &DelegationToken)| {
        let principals =
            || [&token.owner, &token.requester].into_iter().chain(&token.renewers).map(|it| &**it);
        wanted.as_ref().is_none_or(|wanted| principals().any(|principal| wanted.contains(principal)))
            && (principals().any(|principal| principal == client)
                || access.allows(Operation::Describe, ResourceType::DelegationToken, id)
                || access.allows(Operation::DescribeTokens, ResourceType::User, &token.owner))
    };
    let tokens = node.image().delegation_tokens.clone();
    let tokens = tokens.iter().filter(is_listed).map(|(id, token)| description(context, secret, id, token));
    DescribeDelegationTokenResponse { tokens: tokens.collect(), ..Default::default() }
}

fn description(
    context: &RequestContext,
    secret: &Secret,
    id: &str,
    token: &DelegationToken,
) -> DescribedDelegationToken {
    let renewer = |renewer: &Arc<str>| {
        let (principal_type, principal_name) = split(renewer);
        DescribedDelegationTokenRenewer { principal_type, principal_name }
    };
    let (principal_type, principal_name) = split(&token.owner);
    let (token_requester_principal_type, token_requester_principal_name) =
        if context.api_version >= 3 { split(&token.requester) } else { Default::default() };
    DescribedDelegationToken {
        principal_type,
        principal_name,
        token_requester_principal_type,
        token_requester_principal_name,
        issue_timestamp: token.issued.0,
        expiry_timestamp: token.expires.0,
        max_timestamp: token.max.0,
        token_id: id.into(),
        hmac: delegation_token_hmac(secret, id).to_vec().into(),
        renewers: token.renewers.iter().map(renewer).collect(),
    }
}

/// The principal is anonymous on a PLAINTEXT listener, and on an SSL listener without a client certificate.
fn check_login(context: &RequestContext) -> Result<(), ErrorCode> {
    let is_allowed = !context.principal.token_authenticated && context.principal != anonymous();
    is_allowed.then_some(()).ok_or(ErrorCode::DelegationTokenRequestNotAllowed)
}

/// One of the controller's methods for tokens.
type Decide<R> =
    fn(&mut Controller, Millis, &str, &R) -> Result<Outcome<<R as Request>::Response>, ErrorCode>;

/// Has the active controller decide on a request. The controller's node writes the audit entry.
async fn change<R: Request>(
    listener: &ListenerContext,
    context: &RequestContext,
    request: R,
    decide: Decide<R>,
) -> Result<R::Response, ErrorCode> {
    if listener.kind == Listener::Broker {
        let sent = forwarding::send(listener.node.broker(), context, &request, context.api_version).await;
        if let Some(response) = sent.map_err(ControllerError::error_code)? {
            return Ok(response);
        }
    }
    let requester = principal_of(context);
    let decide = move |controller: &mut Controller, now| {
        let Outcome { records, response } = decide(controller, now, &requester, &request)?;
        Ok(Outcome::new(records.clone(), (records, response)))
    };
    let (records, response) = listener.node.controller().change_token(decide).await?;
    for record in records {
        match record {
            MetadataRecord::DelegationToken(token) => {
                let (id, owner, expiry) = (token.token_id, token.owner, token.expiration_timestamp);
                audit::changed(context, format_args!("token {id} of {owner} expires at timestamp {expiry}"));
            }
            MetadataRecord::RemoveDelegationToken(token) => {
                audit::changed(context, format_args!("removed token {}", token.token_id));
            }
            _ => {}
        }
    }
    Ok(response)
}

fn principal_of(context: &RequestContext) -> String {
    format!("{}:{}", context.principal.r#type, context.principal.name)
}

/// Returns the type and the name of a principal.
fn split(principal: &str) -> (Str, Str) {
    let (kind, name) = principal.split_once(':').unwrap_or(("", principal));
    (kind.into(), name.into())
}
