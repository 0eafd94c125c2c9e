//! `ottla tokens`: creates, lists, renews and expires delegation tokens.
//!
//! Tokens are named by their id. The command looks the HMAC up, so that no secret is passed as an argument.

use std::time::Duration;

use anyhow::{Context, Result};
use ottla_admin::quantity::period;
use ottla_client::Admin;
use ottla_client::admin::{DelegationToken, NewDelegationToken};
use ottla_model::{ErrorCode, Millis};
use serde_json::Value;

use crate::confirm::Consent;
use crate::connect::Actions;
use crate::outcomes::Outcomes;
use crate::select::principal;
use crate::table::{Format, Table};
use crate::utc::Timestamp;

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// Create a token, and print it with its HMAC
    Create {
        /// The principal as which the token logs in [default: your own]
        #[arg(long, value_name = "PRINCIPAL", value_parser = principal)]
        owner: Option<String>,
        /// Another principal that may renew and expire the token; may be repeated
        #[arg(long = "renewer", value_name = "PRINCIPAL", value_parser = principal)]
        renewers: Vec<String>,
        /// How long the token can be renewed, such as 12h or 7d [default: delegation.token.max.lifetime.ms]
        #[arg(long, value_name = "PERIOD", value_parser = period)]
        max_lifetime: Option<Duration>,
    },
    /// List the tokens that you may see
    List {
        /// Only the tokens that these principals own, have requested or may renew
        #[arg(value_name = "PRINCIPAL", value_parser = principal)]
        principals: Vec<String>,
        /// Also print each HMAC, which is the token's password
        #[arg(long)]
        show_hmac: bool,
    },
    /// Extend the validity of a token, and print it
    Renew {
        /// The token's id
        token_id: String,
        /// How long the token is valid from now, such as 30m or 1d [default: delegation.token.expiry.time.ms]
        #[arg(long, value_parser = period)]
        period: Option<Duration>,
    },
    /// Make tokens expire
    Expire {
        /// The ids of the tokens
        #[arg(required = true, value_name = "TOKEN_ID")]
        tokens: Vec<String>,
        /// Keep the tokens valid for this long, such as 90s or 1h [default: delete them now]
        #[arg(long, value_name = "PERIOD", value_parser = period)]
        after: Option<Duration>,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Whether the output includes the secret of each token.
#[derive(Clone, Copy, PartialEq)]
enum Hmac {
    Shown,
    Hidden,
}

pub fn run(args: Args) -> Result<()> {
    args.run(async |admin, action, format| match action {
        Action::Create { owner, renewers, max_lifetime } => {
            let token = NewDelegationToken { owner, renewers, max_lifetime };
            print(
                &[admin.create_delegation_token(&token).await.context("create a token")?],
                Hmac::Shown,
                format,
            )
        }
        Action::List { principals, show_hmac } => {
            let principals: Vec<_> = principals.iter().map(String::as_str).collect();
            let tokens = admin.describe_delegation_tokens(&principals).await?;
            print(&tokens, if show_hmac { Hmac::Shown } else { Hmac::Hidden }, format)
        }
        Action::Renew { token_id, period } => {
            let renewed = async {
                let mut token = find(&admin, &token_id).await?;
                token.expiry_time = admin.renew_delegation_token(&token.hmac, period).await?;
                anyhow::Ok(token)
            };
            print(&[renewed.await.with_context(|| token_id.clone())?], Hmac::Hidden, format)
        }
        Action::Expire { tokens, after, consent } => {
            consent.confirm(&format!("expire the tokens {}", tokens.join(", ")))?;
            let mut outcomes = Outcomes::new();
            for id in &tokens {
                let expired = async {
                    admin.expire_delegation_token(&find(&admin, id).await?.hmac, after).await?;
                    anyhow::Ok(())
                };
                outcomes.add(id, if after.is_some() { "expiring" } else { "expired" }, expired.await);
            }
            outcomes.print(format)
        }
    })
}

async fn find(admin: &Admin, id: &str) -> Result<DelegationToken> {
    let found = admin.describe_delegation_tokens(&[]).await?.into_iter().find(|token| token.id == id);
    found.with_context(|| {
        format!("no such token, or you may not see it: {}", ErrorCode::DelegationTokenNotFound)
    })
}

fn print(tokens: &[DelegationToken], hmac: Hmac, format: Format) -> Result<()> {
    let mut table = Table::new(&[
        "token_id",
        "owner",
        "requester",
        "renewers",
        "issue_time",
        "expiry_time",
        "max_time",
        "hmac",
    ]);
    let time = |time: Millis| Value::from(Timestamp(time.0).to_string());
    for token in tokens {
        table.row([
            token.id.as_str().into(),
            token.owner.as_str().into(),
            token.requester.as_str().into(),
            token.renewers.clone().into(),
            time(token.issue_time),
            time(token.expiry_time),
            time(token.max_time),
            (hmac == Hmac::Shown).then(|| token.hmac.expose()).into(),
        ]);
    }
    table.print_or(format, "no token matches")
}
