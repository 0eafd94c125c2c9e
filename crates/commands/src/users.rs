//! `ottla users`: lists SCRAM users, sets their passwords and deletes them.

use anyhow::{Result, anyhow};
use ottla_client::Admin;
use ottla_client::admin::ScramMechanism;
use ottla_model::ErrorCode;

use crate::confirm::Consent;
use crate::connect::Actions;
use crate::exit::Failures;
use crate::outcomes::Outcomes;
use crate::password::PasswordSource;
use crate::table::{Format, Table};

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// List the users and their SCRAM credentials
    List {
        /// The user names [default: all]
        users: Vec<String>,
    },
    /// Create a user, or change its password
    Set {
        /// The user name
        user: String,
        #[command(flatten)]
        mechanisms: Mechanisms,
        /// The number of PBKDF2 iterations, from 4096 to 16384
        #[arg(long, default_value_t = ScramMechanism::ITERATIONS_MIN, value_parser = iterations())]
        iterations: i32,
        #[command(flatten)]
        password: PasswordSource,
    },
    /// Delete the SCRAM credentials of users, which closes their connections; their ACLs, quotas and tokens remain
    Delete {
        /// The user names
        #[arg(required = true)]
        users: Vec<String>,
        #[command(flatten)]
        mechanisms: Mechanisms,
        #[command(flatten)]
        consent: Consent,
    },
}

#[derive(clap::Args)]
pub struct Mechanisms {
    /// Only the credential for this mechanism [default: both]
    #[arg(long, ignore_case = true, value_parser = ScramMechanism::ALL.map(ScramMechanism::name))]
    mechanism: Option<String>,
}

impl Mechanisms {
    fn includes(&self, mechanism: &ScramMechanism) -> bool {
        self.mechanism.as_ref().is_none_or(|name| name.eq_ignore_ascii_case(mechanism.name()))
    }
}

fn iterations() -> clap::builder::RangedI64ValueParser<i32> {
    let (min, max) = (ScramMechanism::ITERATIONS_MIN, ScramMechanism::ITERATIONS_MAX);
    clap::value_parser!(i32).range(i64::from(min)..=i64::from(max))
}

pub fn run(args: Args) -> Result<()> {
    args.run(async |admin, action, format| match action {
        Action::List { users } => list(&admin, &users, format).await,
        Action::Set { user, mechanisms, iterations, password } => {
            let password = password.read(&user)?;
            let set = async {
                for mechanism in ScramMechanism::ALL.into_iter().filter(|it| mechanisms.includes(it)) {
                    admin.set_scram_credential(&user, mechanism, password.expose(), iterations).await?;
                }
                anyhow::Ok(())
            };
            let mut outcomes = Outcomes::new();
            outcomes.add(&user, "set", set.await);
            outcomes.print(format)
        }
        Action::Delete { users, mechanisms, consent } => {
            consent.confirm(&format!("delete the credentials of {}", users.join(", ")))?;
            let mut outcomes = Outcomes::new();
            for user in &users {
                outcomes.add(user, "deleted", delete(&admin, user, &mechanisms).await);
            }
            outcomes.print(format)
        }
    })
}

async fn list(admin: &Admin, users: &[String], format: Format) -> Result<()> {
    let names: Vec<_> = users.iter().map(String::as_str).collect();
    let found = admin.describe_scram_credentials(&names).await?;
    let mut table = Table::new(&["user", "mechanism", "iterations"]);
    for (user, credentials) in &found {
        for (mechanism, iterations) in credentials {
            table.row([user.as_str().into(), mechanism.name().into(), (*iterations).into()]);
        }
    }
    let mut failures = Failures::default();
    for user in users {
        failures.check(user, found.get(user).ok_or_else(no_credential));
    }
    failures.or(table.print(format))
}

/// Requests the deletion of each credential instead of looking them up, because a broker may not know the latest.
async fn delete(admin: &Admin, user: &str, mechanisms: &Mechanisms) -> Result<()> {
    let mut outcome = Err(no_credential());
    for mechanism in ScramMechanism::ALL.into_iter().filter(|it| mechanisms.includes(it)) {
        match admin.delete_scram_credential(user, mechanism).await {
            Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => {}
            Err(error) => return Err(error.into()),
            Ok(()) => outcome = Ok(()),
        }
    }
    outcome
}

fn no_credential() -> anyhow::Error {
    anyhow!("no such SCRAM credential: {}", ErrorCode::ResourceNotFound)
}
