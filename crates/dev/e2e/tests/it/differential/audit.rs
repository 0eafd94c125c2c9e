//! What the comparison with Apache Kafka cannot show of the APIs for ACLs, users and tokens.

use anyhow::{Context, Result, ensure};
use ottla_e2e::node::Implementation;
use ottla_protocol::ApiKey::*;
use serde_json::json;

use super::fixtures;
use super::session::Session;

pub fn changes_are_logged_and_expired_tokens_are_swept() -> Result<()> {
    let sweep = "delegation.token.expiry.check.interval.ms=50";
    let mut session = Session::start_secured(Implementation::Ottla, Vec::new(), sweep)?;
    fixtures::alice_acls(&mut session)?;
    fixtures::scram_users(&mut session)?;
    fixtures::token(&mut session)?;
    let lasting = session.variables["{token}"].clone();
    fixtures::token(&mut session)?;
    session.call(ExpireDelegationToken, json!({"Hmac": "{hmac}", "ExpiryTimePeriodMs": 1}))?;
    session.await_response(DescribeDelegationToken, json!({"Owners": null}), |described| {
        described["Tokens"][0]["TokenId"] == lasting && described["Tokens"][1].is_null()
    })?;
    session.clean_up()?;

    let log = session.controller.as_ref().context("the controller is separate")?.logged();
    for change in [
        "created ACL ALLOW User:alice READ on Topic:LITERAL:orders from *",
        "deleted ACL DENY User:alice READ on Group:PREFIXED:reports- from 10.0.0.0/8",
        "set the SCRAM-SHA-256 credential of user alice",
        "deleted the SCRAM-SHA-512 credential of user bob",
        &format!("token {} of User:owner expires", lasting.as_str().context("the token has an id")?),
    ] {
        let is_logged = log.lines().any(|line| line.contains(change) && line.contains("User:admin"));
        ensure!(is_logged, "no audit entry has `{change}`:\n{log}");
    }
    Ok(())
}
