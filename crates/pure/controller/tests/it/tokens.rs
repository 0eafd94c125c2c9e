//! Tests the life of delegation tokens.

use ottla_auth::delegation_token_hmac;
use ottla_controller::{ControllerConfig, REQUESTER_TOKENS_MAX, TOKENS_PER_SWEEP, TokenConfig};
use ottla_model::ErrorCode::{self, *};
use ottla_model::Millis;
use ottla_protocol::api::create_delegation_token::{
    CreatableRenewers, CreateDelegationTokenRequest, CreateDelegationTokenResponse as Token,
};
use ottla_protocol::api::expire_delegation_token::ExpireDelegationTokenRequest;
use ottla_protocol::api::renew_delegation_token::RenewDelegationTokenRequest;
use ottla_protocol::records::metadata::DelegationTokenRecord;

use crate::cluster::{Cluster, WITH_ELR, config};

const SECRET: &str = "secret key";

/// Returns a config whose tokens last 100 ms, and can be renewed for 1000 ms.
fn with_tokens() -> ControllerConfig {
    let secret = Some(SECRET.into());
    let tokens = TokenConfig { secret, lifetime_ms_max: 1000, renewal_ms: 100, sweep_interval_ms: 1 };
    ControllerConfig { tokens, ..config() }
}

fn request(renewer_type: &str, renewer: &str) -> CreateDelegationTokenRequest {
    let renewer = CreatableRenewers { principal_type: renewer_type.into(), principal_name: renewer.into() };
    CreateDelegationTokenRequest { renewers: vec![renewer], max_lifetime_ms: -1, ..Default::default() }
}

/// Creates a token for `User:a` at the time 0.
fn create(cluster: &mut Cluster, request: &CreateDelegationTokenRequest) -> Result<Token, ErrorCode> {
    let outcome = cluster.controller.create_token(Millis(0), "User:a", request)?;
    Ok(cluster.perform(outcome))
}

/// Returns the new expiry.
fn renew(cluster: &mut Cluster, now: i64, user: &str, token: &Token, period: i64) -> Result<i64, ErrorCode> {
    let request = RenewDelegationTokenRequest { hmac: token.hmac.clone(), renew_period_ms: period };
    let outcome = cluster.controller.renew_token(Millis(now), user, &request)?;
    Ok(cluster.perform(outcome).expiry_timestamp_ms)
}

/// Returns the new expiry.
fn expire(cluster: &mut Cluster, now: i64, user: &str, token: &Token, period: i64) -> Result<i64, ErrorCode> {
    let request = ExpireDelegationTokenRequest { hmac: token.hmac.clone(), expiry_time_period_ms: period };
    let outcome = cluster.controller.expire_token(Millis(now), user, &request)?;
    Ok(cluster.perform(outcome).expiry_timestamp_ms)
}

#[test]
fn token_is_renewed_within_its_limits_also_after_a_failover() {
    let cluster = &mut Cluster::with_config(WITH_ELR, with_tokens());
    let short = CreateDelegationTokenRequest { max_lifetime_ms: 250, ..request("User", "b") };
    let token = &create(cluster, &short).unwrap();
    assert_eq!((token.expiry_timestamp_ms, token.max_timestamp_ms), (100, 250));
    assert_eq!(token.hmac[..], delegation_token_hmac(&SECRET.into(), &token.token_id));
    assert_eq!(renew(cluster, 50, "User:a", token, 60), Ok(110));
    cluster.fail_over(with_tokens());
    assert_eq!(renew(cluster, 110, "User:b", token, i64::MAX), Ok(210));
    assert_eq!(renew(cluster, 200, "User:b", token, -1), Ok(250));
    assert_eq!(renew(cluster, 251, "User:a", token, -1), Err(DelegationTokenExpired));
    assert_eq!(expire(cluster, 251, "User:a", token, 0), Err(DelegationTokenExpired));
    assert_eq!(expire(cluster, 251, "User:a", token, -1), Ok(251));
    assert_eq!(expire(cluster, 251, "User:a", token, -1), Err(DelegationTokenNotFound));
}

#[test]
fn only_owner_and_renewers_with_the_complete_hmac_change_a_token() {
    let cluster = &mut Cluster::with_config(WITH_ELR, with_tokens());
    let (owner_principal_type, owner_principal_name) = (Some("User".into()), Some("owner".into()));
    let for_other =
        CreateDelegationTokenRequest { owner_principal_type, owner_principal_name, ..request("User", "b") };
    let token = &create(cluster, &for_other).unwrap();
    let stored = cluster.controller.image().delegation_tokens.get(&token.token_id).unwrap();
    assert_eq!(
        [&*stored.owner, &*stored.requester, &*stored.renewers[0]],
        ["User:owner", "User:a", "User:b"]
    );
    for change in [renew, expire] {
        assert_eq!(change(cluster, 0, "User:a", token, 50), Err(DelegationTokenOwnerMismatch));
        assert_eq!(change(cluster, 0, "User:owner", token, 50), Ok(50));
        assert_eq!(change(cluster, 0, "User:b", token, 60), Ok(60));
        let mut changed = token.hmac.to_vec();
        changed[63] ^= 1;
        for hmac in [changed.into(), token.hmac.slice(..32), token.hmac.slice(..0)] {
            let wrong = Token { hmac, ..token.clone() };
            assert_eq!(change(cluster, 0, "User:owner", &wrong, 50), Err(DelegationTokenNotFound));
        }
    }
}

#[test]
fn creation_fails_without_a_secret_or_with_invalid_principals() {
    let valid = &request("User", "b");
    assert_eq!(create(&mut Cluster::new(WITH_ELR), valid), Err(DelegationTokenAuthDisabled));
    let old = &mut Cluster::with_config(&[("metadata.version", 13)], with_tokens());
    assert_eq!(create(old, valid), Err(UnsupportedVersion));
    let cluster = &mut Cluster::with_config(WITH_ELR, with_tokens());
    assert_eq!(create(cluster, &request("Group", "b")), Err(InvalidPrincipalType));
    // With its type, this renewer would not fit into a record.
    assert_eq!(create(cluster, &request("User", &"b".repeat(32_767))), Err(InvalidRequest));
}

#[test]
fn sweep_removes_only_expired_tokens_and_a_limited_number_at_once() {
    let cluster = &mut Cluster::with_config(WITH_ELR, with_tokens());
    let tokens: Vec<_> =
        (0..TOKENS_PER_SWEEP + 2).map(|_| create(cluster, &request("User", "b")).unwrap()).collect();
    assert_eq!(renew(cluster, 50, "User:a", &tokens[0], -1), Ok(150));
    for (now, expected) in [(100, 0), (101, TOKENS_PER_SWEEP), (101, 1), (101, 0)] {
        let records = cluster.controller.sweep_tokens(Millis(now));
        assert_eq!(records.len(), expected);
        cluster.append(records);
    }
    assert_eq!(renew(cluster, 101, "User:a", &tokens[0], -1), Ok(201));
    assert_eq!(renew(cluster, 101, "User:a", &tokens[1], -1), Err(DelegationTokenNotFound));
}

/// Stores tokens without regard to the limits, as an Apache Kafka controller does.
fn store(cluster: &mut Cluster, requester: &str, count: usize, renewer_bytes: usize) {
    let renewers = vec!["r".repeat(renewer_bytes).into()];
    let token = DelegationTokenRecord { requester: requester.into(), renewers, ..Default::default() };
    let record =
        |number| DelegationTokenRecord { token_id: format!("{requester}-{number}").into(), ..token.clone() };
    cluster.append((0..count).map(|number| record(number).into()).collect());
}

#[test]
fn requester_is_limited_in_tokens_and_bytes_until_one_is_removed() {
    for (stored, renewer_bytes) in [(REQUESTER_TOKENS_MAX - 1, 1), (63, 32_000)] {
        let cluster = &mut Cluster::with_config(WITH_ELR, with_tokens());
        let request = &request("User", &"b".repeat(renewer_bytes));
        store(cluster, "User:a", stored, renewer_bytes);
        let last = &create(cluster, request).unwrap();
        assert_eq!(create(cluster, request), Err(PolicyViolation));
        cluster.fail_over(with_tokens());
        assert_eq!(create(cluster, request), Err(PolicyViolation));
        assert!(cluster.controller.create_token(Millis(0), "User:other", request).is_ok());
        renew(cluster, 0, "User:a", last, 50).unwrap();
        expire(cluster, 0, "User:a", last, -1).unwrap();
        assert!(create(cluster, request).is_ok());
    }
}

#[test]
fn stored_tokens_load_beyond_the_limits_and_the_total_has_a_reserve_for_small_requesters() {
    let cluster = &mut Cluster::with_config(WITH_ELR, with_tokens());
    let (small, large) = (&request("User", "b"), &request("User", &"b".repeat(32_000)));
    store(cluster, "User:0", 300, 32_000);
    cluster.fail_over(with_tokens());
    assert_eq!(cluster.controller.image().delegation_tokens.iter().count(), 300);
    for (users, expected) in [(1..11, [true, true]), (11..12, [true, false]), (12..16, [false, false])] {
        users.for_each(|user| store(cluster, &format!("User:{user}"), 65, 32_000));
        let created =
            [small, large].map(|it| cluster.controller.create_token(Millis(0), "User:a", it).is_ok());
        assert_eq!(created, expected);
    }
}
