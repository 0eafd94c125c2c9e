//! Delegation tokens (KIP-48, KIP-373): their creation, renewal and expiry.
//!
//! The log holds no secret: a token's HMAC is derived from its id and `delegation.token.secret.key`. Times are
//! wall-clock times, and principals are `Type:name`. The caller checks that a requester may use tokens at all, and may
//! create one for another owner.

mod usage;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use ottla_auth::{Secret, delegation_token_hmac, is_delegation_token_hmac};
use ottla_metadata::{DelegationToken, DelegationTokensImage};
use ottla_model::{ErrorCode, Millis};
use ottla_protocol::Str;
use ottla_protocol::api::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use ottla_protocol::api::expire_delegation_token::{
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
};
use ottla_protocol::api::renew_delegation_token::{
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use ottla_protocol::records::metadata::{DelegationTokenRecord, MetadataRecord, RemoveDelegationTokenRecord};

use self::usage::TokenUsage;
pub use self::usage::{
    REQUESTER_TOKEN_BYTES_MAX, REQUESTER_TOKENS_MAX, TOKEN_BYTES_MAX, TOKENS_MAX, token_bytes,
};
use crate::state::TokenConfig;
use crate::{Outcome, Random, State};

/// The most tokens that one sweep removes. After a full sweep there may be more.
pub const TOKENS_PER_SWEEP: usize = 1000;
/// The most bytes that the owner, requester and renewers of a token have together. No string of a record may be longer.
const PRINCIPALS_BYTES_MAX: usize = i16::MAX as usize;

/// What the controller derives from the stored tokens.
#[derive(Default)]
pub(crate) struct TokenIndex {
    /// The ids of all tokens, by the first bytes of their HMACs. The time of a search reveals nothing of the rest.
    ids: BTreeMap<[u8; 16], Arc<str>>,
    usage: TokenUsage,
}

impl fmt::Debug for TokenIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.ids.values()).finish()
    }
}

impl TokenIndex {
    /// Applies the changes of the distinct tokens `ids` from `before` to `image`.
    pub fn update<'a>(
        &mut self,
        config: &TokenConfig,
        before: &DelegationTokensImage,
        image: &DelegationTokensImage,
        ids: impl Iterator<Item = &'a str>,
    ) {
        let Some(secret) = &config.secret else { return };
        for id in ids {
            let hmac = delegation_token_hmac(secret, id);
            let key = *hmac.first_chunk().expect("invariant: an HMAC is longer than its key");
            if let Some(token) = before.get(id) {
                self.ids.remove(&key);
                self.usage.remove(token);
            }
            if let Some(token) = image.get(id) {
                self.ids.insert(key, Arc::from(id));
                self.usage.add(token);
            }
        }
    }

    fn find(&self, secret: &Secret, hmac: &[u8]) -> Option<&str> {
        let id = self.ids.get(hmac.first_chunk()?)?;
        is_delegation_token_hmac(secret, id, hmac).then_some(id)
    }
}

/// Returns the owner of the token that `requester` asks for.
///
/// Fails with INVALID_PRINCIPAL_TYPE if the request names an owner without a type.
pub fn token_owner(requester: &str, request: &CreateDelegationTokenRequest) -> Result<String, ErrorCode> {
    match (&request.owner_principal_type, request.owner_principal_name.as_deref()) {
        (_, None | Some("")) => Ok(requester.to_owned()),
        (Some(kind), Some(name)) => Ok(format!("{kind}:{name}")),
        (None, Some(_)) => Err(ErrorCode::InvalidPrincipalType),
    }
}

pub(crate) struct TokenControl<'a> {
    pub state: State<'a>,
    pub index: &'a TokenIndex,
    pub now: Millis,
}

impl<'a> TokenControl<'a> {
    /// Creates a token. The caller adds the owner and the requester to the response.
    ///
    /// Fails with POLICY_VIOLATION at a limit on the tokens of the requester or the cluster.
    pub fn create(
        &self,
        requester: &str,
        request: &CreateDelegationTokenRequest,
        random: &mut Random,
    ) -> Result<Outcome<CreateDelegationTokenResponse>, ErrorCode> {
        let (secret, config) = (self.secret()?, &self.state.config.tokens);
        if request.renewers.iter().any(|renewer| renewer.principal_type != "User") {
            return Err(ErrorCode::InvalidPrincipalType);
        }
        let owner = token_owner(requester, request)?;
        let renewers = request.renewers.iter().map(|renewer| format!("User:{}", renewer.principal_name));
        let renewers: Vec<Str> = renewers.map(Str::from).collect();
        let lengths = || [owner.len(), requester.len()].into_iter().chain(renewers.iter().map(Str::len));
        if lengths().sum::<usize>() > PRINCIPALS_BYTES_MAX {
            return Err(ErrorCode::InvalidRequest);
        }
        if !self.index.usage.has_room(requester, usage::charge(lengths())) {
            return Err(ErrorCode::PolicyViolation);
        }
        let max_timestamp = self.after(request.max_lifetime_ms, config.lifetime_ms_max);
        let record = DelegationTokenRecord {
            owner: owner.into(),
            requester: requester.into(),
            renewers,
            issue_timestamp: self.now.0,
            max_timestamp,
            expiration_timestamp: max_timestamp.min((self.now + config.renewal_ms).0),
            token_id: random.uuid().to_string().into(),
        };
        let response = CreateDelegationTokenResponse {
            issue_timestamp_ms: record.issue_timestamp,
            expiry_timestamp_ms: record.expiration_timestamp,
            max_timestamp_ms: max_timestamp,
            token_id: record.token_id.clone(),
            hmac: delegation_token_hmac(secret, &record.token_id).to_vec().into(),
            ..Default::default()
        };
        Ok(Outcome::new(vec![record.into()], response))
    }

    pub fn renew(
        &self,
        requester: &str,
        request: &RenewDelegationTokenRequest,
    ) -> Result<Outcome<RenewDelegationTokenResponse>, ErrorCode> {
        let (id, token) = self.find(&request.hmac)?;
        self.check_alive(token)?;
        check_renewer(token, requester)?;
        let expiry =
            self.after(request.renew_period_ms, self.state.config.tokens.renewal_ms).min(token.max.0);
        let response = RenewDelegationTokenResponse { expiry_timestamp_ms: expiry, ..Default::default() };
        Ok(Outcome::new(vec![with_expiry(id, token, expiry)], response))
    }

    /// Removes the token if the request's period is negative, and otherwise sets its expiry.
    pub fn expire(
        &self,
        requester: &str,
        request: &ExpireDelegationTokenRequest,
    ) -> Result<Outcome<ExpireDelegationTokenResponse>, ErrorCode> {
        let (id, token) = self.find(&request.hmac)?;
        check_renewer(token, requester)?;
        let (record, expiry_timestamp_ms) = if request.expiry_time_period_ms < 0 {
            (removal(id), self.now.0)
        } else {
            self.check_alive(token)?;
            let expiry = (self.now + request.expiry_time_period_ms).min(token.max).0;
            (with_expiry(id, token, expiry), expiry)
        };
        Ok(Outcome::new(
            vec![record],
            ExpireDelegationTokenResponse { expiry_timestamp_ms, ..Default::default() },
        ))
    }

    /// Returns the removals of at most [`TOKENS_PER_SWEEP`] expired tokens.
    pub fn sweep(&self) -> Vec<MetadataRecord> {
        let tokens = self.state.image.delegation_tokens.iter();
        let expired = tokens.filter(|(_, token)| self.check_alive(token).is_err());
        let ids = expired.take(TOKENS_PER_SWEEP).map(|(id, _)| id);
        let ids =
            ids.inspect(|id| tracing::info!(%id, "deleting a delegation token, because it has expired"));
        ids.map(removal).collect()
    }

    fn secret(&self) -> Result<&'a Secret, ErrorCode> {
        let secret =
            self.state.config.tokens.secret.as_ref().ok_or(ErrorCode::DelegationTokenAuthDisabled)?;
        let is_supported = self.state.metadata_version().supports_delegation_tokens();
        is_supported.then_some(secret).ok_or(ErrorCode::UnsupportedVersion)
    }

    fn find(&self, hmac: &[u8]) -> Result<(&'a str, &'a DelegationToken), ErrorCode> {
        let id = self.index.find(self.secret()?, hmac);
        let token = id.and_then(|id| Some((id, &**self.state.image.delegation_tokens.get(id)?)));
        token.ok_or(ErrorCode::DelegationTokenNotFound)
    }

    fn check_alive(&self, token: &DelegationToken) -> Result<(), ErrorCode> {
        if token.max.min(token.expires) < self.now { Err(ErrorCode::DelegationTokenExpired) } else { Ok(()) }
    }

    /// Returns the end of a requested period. One that is not positive, or exceeds the limit, counts as the limit.
    fn after(&self, requested_ms: i64, limit_ms: i64) -> i64 {
        (self.now + if requested_ms > 0 { requested_ms.min(limit_ms) } else { limit_ms }).0
    }
}

/// As in Apache Kafka, the requester of a token may not renew it unless it is also a renewer.
fn check_renewer(token: &DelegationToken, principal: &str) -> Result<(), ErrorCode> {
    let is_renewer = std::iter::once(&token.owner).chain(&token.renewers).any(|known| **known == *principal);
    if is_renewer { Ok(()) } else { Err(ErrorCode::DelegationTokenOwnerMismatch) }
}

fn with_expiry(id: &str, token: &DelegationToken, expiration_timestamp: i64) -> MetadataRecord {
    DelegationTokenRecord { expiration_timestamp, ..token.record(id) }.into()
}

fn removal(id: &str) -> MetadataRecord {
    RemoveDelegationTokenRecord { token_id: id.into() }.into()
}
