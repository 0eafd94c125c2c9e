//! The configs of topics, brokers and groups: their list, and the change of one.

use axum::http::StatusCode;
use std::collections::{BTreeMap, HashMap};

use ottla_admin::configs::{self, ConfigPlan};
use ottla_admin::{quantity, units};
use ottla_client::admin::{ConfigEntry, ConfigResourceType, Resource};

use super::propagation::settle;
use crate::controls::form::{Field, Form};
use crate::controls::table::Column::{Actions, Text};
use crate::controls::table::{List, Table};
use crate::failure::Failure;
use crate::fingerprint::Fingerprint;
use crate::ui::blocks::{Empty, Notice};
use crate::ui::cell::{Cell, Key, Tone};
use crate::ui::page::Page;
use crate::ui::url::Url;
use crate::visit::{Outcome, Reply, Visit};

const OF_TOPIC: &str = "DYNAMIC_TOPIC_CONFIG";
const OF_GROUP: &str = "DYNAMIC_GROUP_CONFIG";
const OF_BROKER: &str = "DYNAMIC_BROKER_CONFIG";
const OF_CLUSTER: &str = "DYNAMIC_DEFAULT_BROKER_CONFIG";
const ALL_BROKERS: &str = "All brokers without a value of their own";
/// The configs of a topic that its list begins with.
const COMMON: [&str; 7] = [
    "cleanup.policy",
    "retention.ms",
    "retention.bytes",
    "min.insync.replicas",
    "max.message.bytes",
    "compression.type",
    "segment.bytes",
];

/// Returns a config's value with its readable form.
pub fn config_value(name: &str, value: Option<&str>) -> Cell {
    match value {
        None => Cell::unknown(),
        Some("") => Cell::muted("empty"),
        Some(value) => Cell::code(value).note(units::config(name, value)),
    }
}

/// Returns the values of a resource's configs, or none if they cannot be read in time.
pub async fn values(visit: &Visit, resource: Resource) -> HashMap<String, String> {
    let described =
        tokio::time::timeout(visit.detail_timeout(), visit.admin().describe_configs(&resource)).await;
    described.into_iter().flatten().flatten().filter_map(|it| Some((it.name, it.value?))).collect()
}

fn description(resource: &Resource, name: &str) -> String {
    configs::description(resource.kind, name).unwrap_or_default().replace('`', "")
}

/// Returns the value that one source has for a config, even if another one takes precedence.
fn value_from<'a>(config: &'a ConfigEntry, source: &str) -> Option<&'a str> {
    let synonym = config.synonyms.iter().find(|(other, name, _)| *other == source && *name == config.name);
    synonym.map_or(config.value.as_deref().filter(|_| config.source == source), |it| it.2.as_deref())
}

/// Returns the list of a resource's configs. `form` is the page that changes one.
pub fn list(visit: &Visit, resource: &Resource, configs: &[ConfigEntry], form: Url) -> Table {
    let wants_all = visit.params.get("show") != "set";
    let mut configs =
        Vec::from_iter(configs.iter().filter(|config| wants_all || config.source != "DEFAULT_CONFIG"));
    if resource.kind == ConfigResourceType::Topic {
        configs.sort_by_key(|config| {
            COMMON.iter().position(|name| *name == config.name).unwrap_or(COMMON.len())
        });
    }
    let rows = configs.into_iter().map(|config| {
        let source = match config.source {
            OF_TOPIC => Cell::badge("Topic", Tone::Info),
            OF_GROUP => Cell::badge("Group", Tone::Info),
            OF_BROKER => Cell::badge("Broker", Tone::Info),
            OF_CLUSTER => Cell::badge("Cluster", Tone::Info),
            "STATIC_BROKER_CONFIG" => Cell::badge("Properties file", Tone::Neutral),
            _ => Cell::muted("Default"),
        };
        let (name, about) = (&config.name, description(resource, &config.name));
        let edit = form.clone().with("name", name);
        let reset = edit.clone().with("reset", "yes");
        let mut actions = Cell::default();
        if [OF_TOPIC, OF_GROUP, OF_BROKER].iter().any(|source| value_from(config, source).is_some())
            && config.is_own(resource.kind)
        {
            actions = actions.and_action("Reset", name, reset.clone());
        }
        if resource.kind == ConfigResourceType::Broker && value_from(config, OF_CLUSTER).is_some() {
            actions = actions.and_action("Reset default", name, reset.with("scope", "cluster"));
        }
        if !config.read_only && !config.sensitive {
            actions = actions.and_action("Edit", name, edit);
        }
        let value = if config.sensitive {
            Cell::muted("hidden")
        } else {
            config_value(name, config.value.as_deref())
        };
        vec![
            Cell::text(name),
            value,
            source,
            Cell::default().sorted_as(Key::text(&about)).note(about),
            actions,
        ]
    });
    let columns = [Text("Name"), Text("Value"), Text("Source"), Text("Description"), Actions];
    let empty = Empty::new("info", "No configs", "The broker reports no configs.");
    List::new(visit, "config", &columns)
        .in_given_order()
        .filters(visit, &[("", "All"), ("set", "Not default")])
        .table(rows.collect(), empty)
}

/// Fails a review whose change the cluster finds invalid. A person who may not make a change can still review it.
pub fn check(validated: Result<(), impl Into<Failure>>) -> Result<(), Failure> {
    match validated.map_err(Into::into) {
        Err(failure) if failure.status == StatusCode::FORBIDDEN => Ok(()),
        validated => validated,
    }
}

pub fn with_risks(page: Page, risks: &[String]) -> Page {
    match risks.is_empty() {
        true => page,
        false => page.with(
            Notice::new(Tone::Warn, "This change can lose records or make writes fail").lines(risks.to_vec()),
        ),
    }
}

/// Adds the new value of a config to the form that confirms it.
fn with_plan<'a>(form: Form<'a>, plan: &ConfigPlan) -> Form<'a> {
    let new = plan.changes.first().and_then(|it| Some(config_value(&it.name, Some(it.new.as_deref()?))));
    let form = form.fact("New value", new.unwrap_or_else(|| Cell::muted("The default")));
    if plan.risks.is_empty() { form } else { form.dangerous() }
}

/// Sets one config of a resource, or with `reset` removes it. With `scope=cluster`, the change is to the
/// default of all brokers. `page` returns the page with a title.
pub async fn configure(visit: &Visit, shown: Resource, back: Url, page: impl Fn(&str) -> Page) -> Outcome {
    let (admin, name) = (visit.admin(), visit.params.required("name", "The config's name")?);
    let is_broker = shown.kind == ConfigResourceType::Broker;
    let (resource, source, scope) = match (is_broker, visit.params.get("scope")) {
        (false, _) if shown.kind == ConfigResourceType::Group => (shown.clone(), OF_GROUP, None),
        (false, _) => (shown.clone(), OF_TOPIC, None),
        (true, "cluster") => {
            (Resource { kind: shown.kind, name: String::new() }, OF_CLUSTER, Some(ALL_BROKERS.to_owned()))
        }
        (true, _) => (shown.clone(), OF_BROKER, Some(format!("Broker {}", shown.name))),
    };
    let describe = || admin.describe_configs(&shown);
    let described = describe().await?;
    let kinds = match source {
        OF_TOPIC => "Topics",
        OF_GROUP => "Groups",
        _ => "Brokers",
    };
    let config = described.iter().find(|config| config.name == name);
    let config = config.ok_or_else(|| Failure::not_found(format!("{kinds} have no config {name}.")))?;
    if config.sensitive {
        return Err(Failure::invalid(format!(
            "{name} is a secret, which a review would show. Use ottla configs."
        )));
    }
    // The risks of a change depend on other configs too. The balancer keeps changing those of its throttles.
    let values =
        described.iter().filter(|it| !it.name.contains(".throttled.")).map(|it| (&it.name, &it.value));
    let basis = Fingerprint::basis(visit, BTreeMap::from_iter(values))?;
    let facts = |form| {
        Form::hidden(form, "basis", &basis)
            .fact("Config", Cell::code(name))
            .fact("Current value", config_value(name, config.value.as_deref()))
    };
    let form = |button| facts(Form::new(visit, button, back.clone())).keep(&["id", "name", "reset"]);
    let scoped = |form, plan: &ConfigPlan| {
        scope.iter().fold(with_plan(form, plan), |form, scope| form.fact("Applies to", Cell::text(scope)))
    };
    let own_value = |configs: &[ConfigEntry]| {
        value_from(configs.iter().find(|it| it.name == name)?, source).map(str::to_owned)
    };
    if visit.params.has("reset") {
        let delete = [name.to_owned()];
        let plan = ConfigPlan::new(admin, &resource, &[], &delete).await;
        let change = async {
            configs::alter(admin, &resource, &[], &delete).await?;
            settle(visit, describe, |now| own_value(&now).is_none()).await;
            Reply::done(back.clone(), format!("Reset {name}."))
        };
        let page = with_risks(page("Reset a config"), &plan.risks);
        return scoped(form("Reset config").keep(&["scope"]), &plan).submit(page, change).await;
    }
    let change = async {
        let value = &*quantity::config_value(name, visit.params.get("value").trim());
        let set = [(name.to_owned(), value.to_owned())];
        if !visit.is_confirmed() {
            check(configs::validate(admin, &resource, &set, &[]).await)?;
            let plan = ConfigPlan::new(admin, &resource, &set, &[]).await;
            let review = scoped(facts(Form::review(visit, "Change config", back.clone())), &plan);
            return review
                .confirm_on(with_risks(page("Change a config"), &[plan.risks, plan.caveats].concat()), None);
        }
        configs::alter(admin, &resource, &set, &[]).await?;
        // A broker may spell the value differently, so any other value than the old one counts.
        let old = own_value(&described);
        if old.as_deref() != Some(value) {
            settle(visit, describe, |now| own_value(&now) != old).await;
        }
        Reply::done(back.clone(), format!("Set {name} to {value}."))
    };
    let value = Field::text("value", "New value").value(config.value.as_deref().unwrap_or_default());
    let help = match name.rsplit('.').next() {
        Some("ms") => "Milliseconds, or a period such as 12h or 7d.",
        Some("bytes") => "Bytes, or a size such as 50MB or 1GiB.",
        _ => "",
    };
    let mut form = form("Review").text(description(&shown, name)).field(value.help(help));
    if is_broker {
        let scopes = [("broker", format!("Only broker {}", shown.name)), ("cluster", ALL_BROKERS.to_owned())];
        // The balancer reads only the cluster's defaults.
        let is_shared = config.source == OF_CLUSTER || name.starts_with("balancer.");
        form = form.field(Field::select("scope", "Apply to", scopes).value(if is_shared {
            "cluster"
        } else {
            "broker"
        }));
    }
    form.submit(page("Change a config"), change).await
}
