//! `ottla quotas`: lists, sets and deletes the quotas of users, client ids and IP addresses.

use std::net::IpAddr;

use anyhow::{Result, bail};
use clap::builder::NonEmptyStringValueParser;
use ottla_admin::units;
use ottla_client::Admin;
use ottla_client::admin::{QuotaEntity, QuotaMatch};
use serde_json::Value;

use crate::confirm::Consent;
use crate::connect::Actions;
use crate::exit::usage;
use crate::outcomes::Outcomes;
use crate::select;
use crate::table::{Format, Table};

/// How the default entity of a type is shown.
const DEFAULT: &str = "<default>";

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// List all quotas, or those of the entities that include the given user, client id or address
    List {
        #[command(flatten)]
        entity: Entity,
    },
    /// Set quotas of an entity; its other quotas are unchanged
    Set {
        #[command(flatten)]
        entity: Entity,
        /// producer_byte_rate, consumer_byte_rate, request_percentage or controller_mutation_rate; for an address,
        /// connection_creation_rate. A byte rate may have a unit, such as 10MB
        #[arg(required = true, value_name = "NAME=VALUE", value_parser = quota)]
        quotas: Vec<(String, f64)>,
    },
    /// Delete quotas of an entity
    Delete {
        #[command(flatten)]
        entity: Entity,
        /// The quota names [default: all of the entity]
        #[arg(value_name = "NAME")]
        quotas: Vec<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

/// A user, a client id, both together, or an IP address.
#[derive(clap::Args)]
pub struct Entity {
    /// A user name, without `User:`
    #[arg(long, value_name = "NAME", group = "users", value_parser = NonEmptyStringValueParser::new())]
    user: Option<String>,
    /// Each user that has no quota of its own
    #[arg(long, group = "users")]
    default_user: bool,
    /// A client id
    #[arg(long, value_name = "ID", group = "clients", value_parser = NonEmptyStringValueParser::new())]
    client_id: Option<String>,
    /// Each client id that has no quota of its own
    #[arg(long, group = "clients")]
    default_client_id: bool,
    /// An IP address
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["users", "clients"])]
    ip: Option<IpAddr>,
    /// Each IP address that has no quota of its own
    #[arg(long, conflicts_with_all = ["users", "clients", "ip"])]
    default_ip: bool,
}

impl Entity {
    fn parts(&self) -> QuotaEntity {
        let parts = [
            ("user", self.user.clone(), self.default_user),
            ("client-id", self.client_id.clone(), self.default_client_id),
            ("ip", self.ip.map(|ip| ip.to_string()), self.default_ip),
        ];
        let given = parts.into_iter().filter(|(_, name, is_default)| name.is_some() || *is_default);
        given.map(|(kind, name, _)| (kind.to_owned(), name)).collect()
    }

    fn filter(&self) -> Vec<(String, QuotaMatch)> {
        let parts = self.parts().into_iter();
        parts.map(|(kind, name)| (kind, name.map_or(QuotaMatch::Default, QuotaMatch::Name))).collect()
    }

    /// Returns the name for messages, such as `user=alice,client-id=<default>`. Fails if no option was given.
    fn name(&self) -> Result<String> {
        let parts = self.parts().into_iter().rev();
        let parts: Vec<_> =
            parts.map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or(DEFAULT))).collect();
        if parts.is_empty() {
            return usage("name the entity with --user, --client-id or --ip, or with a --default-… option");
        }
        Ok(parts.join(","))
    }
}

fn quota(text: &str) -> Result<(String, f64), String> {
    let (name, value) = select::config(text)?;
    let number = value.trim().parse().ok().filter(|number: &f64| number.is_finite() && *number > 0.0);
    Ok((name, number.ok_or("the value must be a positive number")?))
}

pub fn run(args: Args) -> Result<()> {
    args.run(async |admin, action, format| {
        let (entity, changes): (_, Vec<_>) = match action {
            Action::List { entity } => return list(&admin, &entity, format).await,
            Action::Set { entity, quotas } => {
                (entity, quotas.into_iter().map(|(name, value)| (name, Some(value))).collect())
            }
            Action::Delete { entity, quotas, consent } => {
                let names = to_delete(&admin, &entity, quotas).await?;
                consent.confirm(&format!("delete the quotas {} of {}", names.join(", "), entity.name()?))?;
                (entity, names.into_iter().map(|name| (name, None)).collect())
            }
        };
        let (name, mut outcomes) = (entity.name()?, Outcomes::new());
        outcomes.add(&name, "altered", admin.alter_client_quotas(&entity.parts(), &changes).await);
        outcomes.print(format)
    })
}

async fn list(admin: &Admin, entity: &Entity, format: Format) -> Result<()> {
    let mut table = Table::new(&["user", "client_id", "ip", "quota", "value"]);
    for (entity, quotas) in admin.describe_client_quotas(&entity.filter(), false).await? {
        let part = |kind: &str| Value::from(entity.get(kind).map(|name| name.as_deref().unwrap_or(DEFAULT)));
        for (name, value) in quotas {
            let whole = value as i64;
            let value = match whole as f64 == value {
                _ if name.ends_with("_byte_rate") && format.is_for_person() => {
                    format!("{value} ({}/s)", units::bytes(value)).into()
                }
                true => whole.into(),
                false => value.into(),
            };
            table.row([part("user"), part("client-id"), part("ip"), name.into(), value]);
        }
    }
    table.print_or(format, "no quota matches")
}

/// Returns `names`, or else all quotas of the entity. Fails for a quota that is not set, which a broker would ignore.
async fn to_delete(admin: &Admin, entity: &Entity, names: Vec<String>) -> Result<Vec<String>> {
    let name = entity.name()?;
    let found = admin.describe_client_quotas(&entity.filter(), true).await?;
    let Some(quotas) = found.into_values().next() else { bail!("{name} has no quotas") };
    if let Some(unset) = names.iter().find(|name| !quotas.contains_key(*name)) {
        bail!("{name} has no quota {unset}");
    }
    Ok(if names.is_empty() { quotas.into_keys().collect() } else { names })
}
