//! `ottla configs`: describes, sets and deletes the configs of topics, brokers, groups and other resources.

use anyhow::Result;
use ottla_admin::configs::{self, ConfigPlan, Scope};
use ottla_admin::topic_policies;
use ottla_client::Admin;
use ottla_client::admin::{ConfigEntry, ConfigResourceType, Resource};

use crate::confirm::Consent;
use crate::connect::Actions;
use crate::hints::configs::{Change, explained, warn_of_misspelt};
use crate::outcomes::Outcomes;
use crate::table::{Format, Table};
use crate::{print, select};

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
        /// The configs; a size or a period may have a unit, as in log.retention.ms=3d
        #[arg(required = true, value_name = "NAME=VALUE", value_parser = select::config)]
        configs: Vec<(String, String)>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Delete dynamic configs of a resource
    Delete {
        #[command(flatten)]
        resource: ResourceName,
        /// The configs that return to their defaults
        #[arg(required = true, value_name = "NAME")]
        configs: Vec<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

#[derive(clap::Args)]
pub struct ResourceName {
    /// The type of the resource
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
        Action::Set { resource, configs, consent } => {
            alter(&admin, &resource.resource(), &resource.name, &configs, &[], &consent, format).await
        }
        Action::Delete { resource, configs, consent } => {
            alter(&admin, &resource.resource(), &resource.name, &[], &configs, &consent, format).await
        }
    })
}

async fn describe(admin: &Admin, resource: &Resource, all: bool, format: Format) -> Result<()> {
    configs::require(admin, resource).await?;
    let mut table = Table::new(&["name", "value", "source", "default", "read_only", "sensitive"]);
    let mut described =
        configs::describe(admin, resource, if all { Scope::All } else { Scope::Dynamic }).await?;
    if all && resource.kind == ConfigResourceType::Broker && !resource.name.is_empty() {
        configs::add_undescribed_defaults(&mut described);
    }
    for config in described {
        let shown = |value: Option<&str>| value.map(|value| format.config_value(&config.name, value));
        table.row([
            config.name.as_str().into(),
            shown(config.value.as_deref()).into(),
            config.source.into(),
            shown(default_value(resource, &config)).into(),
            config.read_only.into(),
            config.sensitive.into(),
        ]);
    }
    table.print_or(format, &format!("no config is set on {}; --all lists the defaults", subject(resource)))
}

/// Returns the built-in default. Brokers report none for a topic config whose default is in another unit, as
/// `log.retention.hours` is for `retention.ms`.
fn default_value<'a>(resource: &Resource, config: &'a ConfigEntry) -> Option<&'a str> {
    configs::default_value(config).or_else(|| match resource.kind {
        _ if config.source == "DEFAULT_CONFIG" => config.value.as_deref(),
        ConfigResourceType::Topic => ottla_metadata::configs::topic(&config.name)?.default,
        _ => None,
    })
}

/// Returns the word that precedes the name of a resource in messages. A topic needs none.
fn kind(resource: &Resource) -> &'static str {
    match resource.kind {
        ConfigResourceType::Topic => "",
        ConfigResourceType::Broker => "broker",
        ConfigResourceType::BrokerLogger => "the loggers of broker",
        ConfigResourceType::Group => "group",
        ConfigResourceType::ClientMetrics => "subscription",
    }
}

fn subject(resource: &Resource) -> String {
    match resource.kind {
        ConfigResourceType::Topic => resource.name.clone(),
        ConfigResourceType::Broker if resource.name.is_empty() => "the defaults of all brokers".into(),
        _ => format!("{} {}", kind(resource), resource.name),
    }
}

/// Changes configs and prints the outcome under `name`. A deletion needs consent. Setting a value needs it only on a
/// terminal, and only if that can delete records or make writes fail.
pub async fn alter(
    admin: &Admin,
    resource: &Resource,
    name: &str,
    set: &[(String, String)],
    delete: &[String],
    consent: &Consent,
    format: Format,
) -> Result<()> {
    let subject = subject(resource);
    let question = match delete {
        [] => format!("change the configs of {subject}"),
        _ => format!("delete the configs {} of {subject}", delete.join(", ")),
    };
    if !delete.is_empty() && !consent.is_open() {
        consent.confirm(&question)?;
    }
    configs::require(admin, resource).await?;
    // A broker accepts the deletion of a config that is not set. It is sent anyway, because this lookup may be stale.
    let mut unset = Vec::new();
    if !delete.is_empty()
        && let Ok(own) = configs::describe(admin, resource, Scope::Own).await
    {
        unset.extend(delete.iter().filter(|name| own.iter().all(|config| config.name != **name)));
    }
    let plan = ConfigPlan::new(admin, resource, set, delete).await;
    let caveats = topic_policies::caveats_of_change(admin, set).await;
    let explain = || {
        unset.iter().for_each(|name| note!("{name} was not set on {subject}"));
        let changes = plan.changes.iter().filter(|change| !unset.contains(&&change.name));
        // `--quiet` does not hide the values of a risky change.
        changes.for_each(|change| {
            print::labelled(if plan.risks.is_empty() { "note" } else { "warning" }, change)
        });
        plan.risks.iter().chain(&plan.caveats).chain(&caveats).for_each(|risk| warning!("{risk}"));
        warn_of_misspelt(resource, set);
    };
    let altered = if !consent.is_open() || (delete.is_empty() && plan.risks.is_empty()) {
        configs::alter(admin, resource, set, delete).await.inspect(|()| explain())
    } else if let Err(invalid) = configs::validate(admin, resource, set, delete).await {
        Err(invalid)
    } else {
        explain();
        consent.confirm(&question)?;
        configs::alter(admin, resource, set, delete).await
    };
    let done = if set.is_empty() && unset.len() == delete.len() { "unchanged" } else { "altered" };
    let altered = altered.map_err(|error| explained(error, Change::Alter, resource, set));
    let mut outcomes = Outcomes::of(kind(resource));
    outcomes.add_line(name, done, format!("{done} {subject}"), altered);
    outcomes.print(format)
}
