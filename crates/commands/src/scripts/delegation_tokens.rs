//! `kafka-delegation-tokens`: creates, renews, expires and describes delegation tokens.

use std::time::Duration;

use ottla_client::admin::{DelegationToken, NewDelegationToken};
use ottla_client::blocking::block_on;
use ottla_client::{Admin, Error};
use ottla_model::Millis;

use super::options::{Exit, Options, Outcome};
use super::{java, session, table};
use crate::utc::Timestamp;

pub const OPTIONS: &str = "
    --create                         Create a token; needs --max-life-time-period
    --renew                          Renew a token; needs --hmac and --renew-time-period
    --expire                         Expire a token; needs --hmac and --expiry-time-period
    --describe                       Print the tokens of the owners, or all that you may see
    --owner-principal [principal]    The token's owner, such as User:alice
    --renewer-principal [principal]  A principal that may renew the token; may be repeated
    --max-life-time-period <ms>      How long the token can be renewed; -1 for delegation.token.max.lifetime.ms
    --renew-time-period <ms>         How long the token is valid from now; -1 for delegation.token.expiry.time.ms
    --expiry-time-period <ms>        How long the token stays valid; -1 to delete it now
    --hmac <base64>                  The token's HMAC
";

const LIFETIME: &str = "max-life-time-period";
const RENEWAL: &str = "renew-time-period";
const EXPIRY: &str = "expiry-time-period";
const OWNER: &str = "owner-principal";
const RENEWER: &str = "renewer-principal";

type Action = fn(&Admin, &Options) -> Outcome;

/// Each action with the options that it requires, and those that it excludes.
const ACTIONS: [(&str, &[&str], &[&str], Action); 4] = [
    ("create", &[LIFETIME], &["hmac", RENEWAL, EXPIRY], create),
    ("renew", &["hmac", RENEWAL], &[RENEWER, LIFETIME, EXPIRY, OWNER], renew),
    ("expire", &["hmac", EXPIRY], &[LIFETIME, RENEWAL, OWNER], expire),
    ("describe", &[], &[RENEWAL, LIFETIME, "hmac", EXPIRY], describe),
];

pub fn run(options: &Options) -> Outcome {
    let mut chosen = ACTIONS.into_iter().filter(|(name, ..)| options.has(name));
    let (Some((name, required, excluded, action)), None) = (chosen.next(), chosen.next()) else {
        let message = "Command must include exactly one action: --create, --renew, --expire or --describe";
        return Err(Exit::Usage(message.into()));
    };
    options.require(&["bootstrap-server", "command-config"])?;
    options.require(required)?;
    options.exclude(name, excluded)?;
    action(&session::open(options)?, options)
}

fn create(admin: &Admin, options: &Options) -> Outcome {
    let (renewers, (ms, max_lifetime)) = (principals(options, RENEWER)?, period(options, LIFETIME)?);
    println!("Calling create token operation with renewers :[{}] , {LIFETIME} :{ms}", renewers.join(", "));
    let token = NewDelegationToken {
        owner: principals(options, OWNER)?.first().map(ToString::to_string),
        renewers: renewers.into_iter().map(str::to_owned).collect(),
        max_lifetime,
    };
    let token = block_on(admin.create_delegation_token(&token)).map_err(rejected)?;
    println!("Created delegation token with tokenId : {}", token.id);
    print(&[token]);
    Ok(())
}

fn renew(admin: &Admin, options: &Options) -> Outcome {
    let (hmac, (ms, period)) = (options.value("hmac")?.unwrap_or_default(), period(options, RENEWAL)?);
    println!("Calling renew token operation with hmac :{hmac} , {RENEWAL} :{ms}");
    let expiry = block_on(admin.renew_delegation_token(&hmac.into(), period)).map_err(rejected)?;
    print!("Completed renew operation. New expiry date : {}", minute(expiry));
    Ok(())
}

fn expire(admin: &Admin, options: &Options) -> Outcome {
    let (hmac, (ms, period)) = (options.value("hmac")?.unwrap_or_default(), period(options, EXPIRY)?);
    println!("Calling expire token operation with hmac :{hmac} , expire-time-period :{ms}");
    let expiry = block_on(admin.expire_delegation_token(&hmac.into(), period)).map_err(rejected)?;
    print!("Completed expire operation. New expiry date : {}", minute(expiry));
    Ok(())
}

fn describe(admin: &Admin, options: &Options) -> Outcome {
    let owners = principals(options, OWNER)?;
    match owners.is_empty() {
        true => println!("Calling describe token operation for current user."),
        false => println!("Calling describe token operation for owners: [{}]", owners.join(", ")),
    }
    let tokens = block_on(admin.describe_delegation_tokens(&owners)).map_err(rejected)?;
    print!("Total number of tokens : {}", tokens.len());
    print(&tokens);
    Ok(())
}

fn rejected(error: Error) -> Exit {
    Exit::Failed(java::exception(&error))
}

fn principals<'a>(options: &'a Options, option: &str) -> Outcome<Vec<&'a str>> {
    options.values(option).map(|text| java::principal(text).map_err(Exit::Failed)).collect()
}

/// Returns the milliseconds of an option, and the same as a duration unless they are negative.
fn period(options: &Options, option: &str) -> Outcome<(i64, Option<Duration>)> {
    let ms: i64 = options.number(option).map_err(Exit::Failed)?.unwrap_or(-1);
    Ok((ms, u64::try_from(ms).ok().map(Duration::from_millis)))
}

fn print(tokens: &[DelegationToken]) {
    let row = |cells: [&str; 8]| println!("\n{}", table::line(&cells, &[15, 30, 15, 15, 25, 15, 15, 15]));
    row(["TOKENID", "HMAC", "OWNER", "REQUESTER", "RENEWERS", "ISSUEDATE", "EXPIRYDATE", "MAXDATE"]);
    for token in tokens {
        let renewers = format!("[{}]", token.renewers.join(", "));
        let [issue, expiry, max] = [token.issue_time, token.expiry_time, token.max_time].map(minute);
        row([
            &token.id,
            token.hmac.expose(),
            &token.owner,
            &token.requester,
            &renewers,
            &issue,
            &expiry,
            &max,
        ]);
    }
}

/// Formats a time as `2026-01-31T12:00`, in UTC.
fn minute(time: Millis) -> String {
    let text = Timestamp(time.0).to_string();
    text.rsplit_once(':').map_or(&*text, |(minute, _)| minute).to_owned()
}
