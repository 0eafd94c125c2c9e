//! Delegation tokens (KIP-48): shared secrets with which a client logs in on behalf of their owner.
//!
//! Brokers serve these calls only to a client that has authenticated, and not with a token.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ottla_auth::Secret;
use ottla_model::Millis;
use ottla_protocol::Str;
use ottla_protocol::api::create_delegation_token::{
    CreatableRenewers, CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use ottla_protocol::api::describe_delegation_token::{
    DescribeDelegationTokenOwner, DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
};
use ottla_protocol::api::expire_delegation_token::{
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
};
use ottla_protocol::api::renew_delegation_token::{
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};

use super::{Admin, checked};
use crate::client::Target;
use crate::error::{Error, Result};

/// The specification of a delegation token to create. Principals have the form `User:alice`.
#[derive(Clone, Debug, Default)]
pub struct NewDelegationToken {
    /// The principal as which the token logs in. `None` means this client's; another needs Apache Kafka 3.3.
    pub owner: Option<String>,
    /// The principals that may renew and expire the token, besides its owner.
    pub renewers: Vec<String>,
    /// How long the token can be renewed. `None` uses `delegation.token.max.lifetime.ms`, which is also the limit.
    pub max_lifetime: Option<Duration>,
}

/// A delegation token. Principals have the form `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DelegationToken {
    /// The token id, which is the user name of a login with this token.
    pub id: String,
    /// The HMAC in base64, which is the password of a login with this token.
    pub hmac: Secret,
    /// The principal as which the token logs in.
    pub owner: String,
    /// The principal that created the token.
    pub requester: String,
    /// The other principals that may renew and expire the token.
    pub renewers: Vec<String>,
    /// The time of its creation.
    pub issue_time: Millis,
    /// The time at which it expires unless it is renewed.
    pub expiry_time: Millis,
    /// The time past which it cannot be renewed.
    pub max_time: Millis,
}

impl Admin {
    /// Creates a delegation token.
    ///
    /// # Errors
    /// DELEGATION_TOKEN_AUTH_DISABLED if the cluster has no `delegation.token.secret.key`.
    /// DELEGATION_TOKEN_REQUEST_NOT_ALLOWED if this client has not authenticated, or did so with a token.
    pub async fn create_delegation_token(&self, token: &NewDelegationToken) -> Result<DelegationToken> {
        let renewers = token.renewers.iter().map(|renewer| {
            let (principal_type, principal_name) = split(renewer)?;
            Ok(CreatableRenewers { principal_type, principal_name })
        });
        let (owner_type, owner_name) = token.owner.as_deref().map(split).transpose()?.unwrap_or_default();
        let request = CreateDelegationTokenRequest {
            owner_principal_type: Some(owner_type),
            owner_principal_name: Some(owner_name),
            renewers: renewers.collect::<Result<_>>()?,
            max_lifetime_ms: millis(token.max_lifetime),
        };
        let check = |response: &CreateDelegationTokenResponse| checked(response.error_code);
        let created = self.request(Target::Controller, request, check).await?;
        Ok(DelegationToken {
            id: created.token_id.as_str().to_owned(),
            hmac: STANDARD.encode(&created.hmac).into(),
            owner: join(&created.principal_type, &created.principal_name),
            requester: join(&created.token_requester_principal_type, &created.token_requester_principal_name),
            renewers: token.renewers.clone(),
            issue_time: Millis(created.issue_timestamp_ms),
            expiry_time: Millis(created.expiry_timestamp_ms),
            max_time: Millis(created.max_timestamp_ms),
        })
    }

    /// Returns the tokens that this client may see, oldest first. Unless `principals` is empty, returns only those of
    /// which one of them is the owner, the requester or a renewer.
    ///
    /// # Errors
    /// Fails like [`Self::create_delegation_token`].
    pub async fn describe_delegation_tokens(&self, principals: &[&str]) -> Result<Vec<DelegationToken>> {
        let owners = principals.iter().map(|principal| {
            let (principal_type, principal_name) = split(principal)?;
            Ok(DescribeDelegationTokenOwner { principal_type, principal_name })
        });
        let owners = Some(owners.collect::<Result<Vec<_>>>()?).filter(|owners| !owners.is_empty());
        let check = |response: &DescribeDelegationTokenResponse| checked(response.error_code);
        let response = self.request(Target::Any, DescribeDelegationTokenRequest { owners }, check).await?;
        let tokens = response.tokens.iter().map(|token| DelegationToken {
            id: token.token_id.as_str().to_owned(),
            hmac: STANDARD.encode(&token.hmac).into(),
            owner: join(&token.principal_type, &token.principal_name),
            requester: join(&token.token_requester_principal_type, &token.token_requester_principal_name),
            renewers: token.renewers.iter().map(|it| join(&it.principal_type, &it.principal_name)).collect(),
            issue_time: Millis(token.issue_timestamp),
            expiry_time: Millis(token.expiry_timestamp),
            max_time: Millis(token.max_timestamp),
        });
        let mut tokens: Vec<_> = tokens.collect();
        tokens.sort_by(|a, b| (a.issue_time, &a.id).cmp(&(b.issue_time, &b.id)));
        Ok(tokens)
    }

    /// Makes the token with this HMAC valid for `period` from now, and returns its new expiry time. The period is
    /// limited by the token's maximum lifetime and by `delegation.token.expiry.time.ms`, which `None` selects.
    ///
    /// # Errors
    /// DELEGATION_TOKEN_NOT_FOUND, DELEGATION_TOKEN_EXPIRED, or DELEGATION_TOKEN_OWNER_MISMATCH if this client is not
    /// the token's owner or one of its renewers.
    pub async fn renew_delegation_token(&self, hmac: &Secret, period: Option<Duration>) -> Result<Millis> {
        let request = RenewDelegationTokenRequest { hmac: decode(hmac)?, renew_period_ms: millis(period) };
        let check = |response: &RenewDelegationTokenResponse| checked(response.error_code);
        Ok(Millis(self.request(Target::Controller, request, check).await?.expiry_timestamp_ms))
    }

    /// Makes the token with this HMAC expire `after` now, or deletes it at once for `None`. Returns its expiry time.
    ///
    /// # Errors
    /// Fails like [`Self::renew_delegation_token`].
    pub async fn expire_delegation_token(&self, hmac: &Secret, after: Option<Duration>) -> Result<Millis> {
        let request =
            ExpireDelegationTokenRequest { hmac: decode(hmac)?, expiry_time_period_ms: millis(after) };
        let check = |response: &ExpireDelegationTokenResponse| checked(response.error_code);
        Ok(Millis(self.request(Target::Controller, request, check).await?.expiry_timestamp_ms))
    }
}

/// Splits a principal into its type and name.
fn split(principal: &str) -> Result<(Str, Str)> {
    match principal.split_once(':') {
        Some((kind, name)) if !name.is_empty() => Ok((kind.into(), name.into())),
        _ => Err(Error::invalid(format!("{principal:?} is not a principal such as User:alice"))),
    }
}

fn join(kind: &str, name: &str) -> String {
    format!("{kind}:{name}")
}

fn millis(period: Option<Duration>) -> i64 {
    period.map_or(-1, |period| i64::try_from(period.as_millis()).unwrap_or(i64::MAX))
}

fn decode(hmac: &Secret) -> Result<Bytes> {
    let bytes = STANDARD.decode(hmac.expose());
    bytes.map(Bytes::from).map_err(|_| Error::invalid("the HMAC of the delegation token is not base64"))
}
