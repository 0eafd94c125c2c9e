//! `ottla configs`: describes, sets and deletes the configs of topics, brokers, groups and other resources.

use anyhow::Result;
use ottla_admin::configs::{self, Scope};
use ottla_client::Admin;
use ottla_client::admin::{ConfigResourceType, Resource};

use crate::confirm::Consent;
use crate::connect::Actions;
use crate::outcomes::Outcomes;
use crate::select::pair;
use crate::table::{Format, Table};

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// Describe the configs of a resource with their sources and defaults
    Describe {
        #[command(flatten)]
        resource: ResourceName,
        /// Include static configs and defaults
        #[arg(short, long)]
        all: bool,
    },
    /// Set configs of a resource; its other configs are unchanged
    Set {
        #[command(flatten)]
        resource: ResourceName,
        #[arg(required = true, value_name = "NAME=VALUE", value_parser = pair)]
        configs: Vec<(String, String)>,
    },
    /// Delete dynamic configs of a resource
    Delete {
        #[command(flatten)]
        resource: ResourceName,
        #[arg(required = true, value_name = "NAME")]
        configs: Vec<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

#[derive(clap::Args)]
pub struct ResourceName {
    #[arg(value_name = "TYPE")]
    kind: Kind,
    /// The topic name, broker id, group id or subscription name; `default` for the defaults of all brokers
    name: String,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Kind {
    Topic,
    Broker,
    BrokerLogger,
    Group,
    ClientMetrics,
}

impl ResourceName {
    fn resource(&self) -> Resource {
        let (kind, name) = match self.kind {
            Kind::Topic => (ConfigResourceType::Topic, self.name.as_str()),
            Kind::Broker if self.name == "default" => (ConfigResourceType::Broker, ""),
            Kind::Broker => (ConfigResourceType::Broker, self.name.as_str()),
            Kind::BrokerLogger => (ConfigResourceType::BrokerLogger, self.name.as_str()),
            Kind::Group => (ConfigResourceType::Group, self.name.as_str()),
            Kind::ClientMetrics => (ConfigResourceType::ClientMetrics, self.name.as_str()),
        };
        Resource { kind, name: name.to_owned() }
    }
}

pub fn run(args: Args) -> Result<()> {
    args.run_anywhere(async |admin, action, format| match action {
        Action::Describe { resource, all } => describe(&admin, &resource.resource(), all, format).await,
        Action::Set { resource, configs } => {
            alter(&admin, &resource.resource(), &resource.name, &configs, &[], format).await
        }
        Action::Delete { resource, configs, consent } => {
            consent.confirm(&format!("delete the configs {} of {}", configs.join(", "), resource.name))?;
            alter(&admin, &resource.resource(), &resource.name, &[], &configs, format).await
        }
    })
}

async fn describe(admin: &Admin, resource: &Resource, all: bool, format: Format) -> Result<()> {
    configs::require(admin, resource).await?;
    let mut table = Table::new(&["name", "value", "source", "default", "read_only", "sensitive"]);
    for config in configs::describe(admin, resource, if all { Scope::All } else { Scope::Dynamic }).await? {
        let default = configs::default_value(&config).into();
        table.row([
            config.name.into(),
            config.value.into(),
            config.source.into(),
            default,
            config.read_only.into(),
            config.sensitive.into(),
        ]);
    }
    table.print(format)
}

/// Changes configs and prints the outcome under `name`.
pub async fn alter(
    admin: &Admin,
    resource: &Resource,
    name: &str,
    set: &[(String, String)],
    delete: &[String],
    format: Format,
) -> Result<()> {
    configs::require(admin, resource).await?;
    let mut outcomes = Outcomes::new();
    outcomes.add(name, "altered", configs::alter(admin, resource, set, delete).await);
    outcomes.print(format)
}
