//! Creating, configuring, growing and deleting a topic. Each change is confirmed before it is made.

use axum::http::StatusCode;
use ottla_admin::configs::{self, ConfigPlan};
use ottla_admin::units;
use ottla_admin::{quantity, selection, utc};
use ottla_client::admin::{ConfigEntry, NewTopic};

use super::propagation::settle;
use super::topic::{Topic, config_value};
use super::topics::Usage;
use crate::failure::Failure;
use crate::ui::blocks::Notice;
use crate::ui::cell::{Cell, Tone};
use crate::ui::form::{Field, Form};
use crate::ui::page::{Page, TOPICS};
use crate::ui::table::Column::Text;
use crate::ui::table::Table;
use crate::ui::url::Url;
use crate::visit::{Outcome, Params, Reply, Visit};

pub async fn create(visit: &Visit) -> Outcome {
    let policies = [
        ("", "Cluster default"),
        ("delete", "Delete"),
        ("compact", "Compact"),
        ("compact,delete", "Compact and delete"),
    ];
    let form = Form::new(visit, "Review", "/topics")
        .field(
            Field::text("name", "Name")
                .required()
                .help("Up to 249 letters, digits, dots, underscores and hyphens."),
        )
        .field(Field::number("partitions", "Partitions").placeholder("Cluster default").half())
        .field(Field::number("replicas", "Replication factor").placeholder("Cluster default").half())
        .field(Field::select("cleanup", "Cleanup policy", policies).half())
        .field(
            Field::text("retention", "Retention")
                .placeholder("Cluster default")
                .help("Such as 12h or 7d, or forever.")
                .half(),
        )
        .field(
            Field::lines("configs", "Other configs", 3)
                .placeholder("min.insync.replicas=2")
                .help("One name=value per line."),
        );
    let page = || Page::under(TOPICS, "Create a topic");
    let change = async {
        let topic = new_topic(&visit.params)?;
        if !visit.is_confirmed() {
            check(visit.admin().validate_topic(&topic).await)?;
            let or_default = |number: Option<i64>| number.map_or(Cell::muted("Cluster default"), Cell::count);
            let rows = topic
                .configs
                .iter()
                .map(|(name, value)| vec![Cell::text(name), config_value(name, Some(value))]);
            let configs = Table::new("configs", "Configs", &[Text("Name"), Text("Value")], rows.collect());
            return Form::review(visit, "Create topic", visit.url().with("csrf", ""))
                .fact("Name", Cell::code(&topic.name))
                .fact("Partitions", or_default(topic.partitions.map(i64::from)))
                .fact("Replication factor", or_default(topic.replication_factor.map(i64::from)))
                .confirm_on(
                    with_risks(page(), &configs::risks_of_new_topic(&topic)),
                    (!topic.configs.is_empty()).then_some(configs),
                );
        }
        visit.admin().create_topic(&topic).await?;
        settle(visit, || visit.admin().metadata(), |metadata| metadata.topic(&topic.name).is_some()).await;
        Reply::done(Url::topic(&topic.name, ""), format!("Created topic {}.", topic.name))
    };
    form.submit(page(), change).await
}

/// Fails a review whose change the cluster finds invalid. A person who may not make a change can still review it.
fn check(validated: Result<(), impl Into<Failure>>) -> Result<(), Failure> {
    match validated.map_err(Into::into) {
        Err(failure) if failure.status == StatusCode::FORBIDDEN => Ok(()),
        validated => validated,
    }
}

fn with_risks(page: Page, risks: &[String]) -> Page {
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

fn new_topic(params: &Params) -> Result<NewTopic, Failure> {
    let mut configs = Vec::new();
    if params.has("cleanup") {
        configs.push(("cleanup.policy".to_owned(), params.get("cleanup").to_owned()));
    }
    let retention = params.get("retention").trim();
    if !retention.is_empty() {
        let ms = match quantity::config_value("retention.ms", retention) {
            converted if converted != retention => Ok(converted),
            _ => utc::period(retention).map(|period| period.as_millis().to_string()),
        };
        let ms = ms.map_err(|reason| Failure::invalid(format!("Retention: {reason}.")))?;
        configs.push(("retention.ms".to_owned(), ms));
    }
    for (name, value) in params.pairs("configs", "Other configs")? {
        if configs.iter().any(|(other, _)| *other == name) {
            return Err(Failure::invalid(format!("The config {name} is set twice.")));
        }
        let value = quantity::config_value(&name, &value);
        configs.push((name, value));
    }
    Ok(NewTopic {
        name: params.required("name", "Name")?.to_owned(),
        partitions: params.number("partitions", "Partitions")?,
        replication_factor: params.number("replicas", "Replication factor")?,
        assignments: Vec::new(),
        configs,
    })
}

/// Sets one config, or with `reset` removes it from the topic.
pub async fn configure(visit: &Visit) -> Outcome {
    let (topic, name) = (Topic::find(visit).await?, visit.params.required("name", "The config's name")?);
    let (resource, back) = (topic.resource(), topic.url("/configs"));
    let describe = || visit.admin().describe_configs(&resource);
    let described = describe().await?;
    let config = described.iter().find(|config| config.name == name);
    let config = config.ok_or_else(|| Failure::not_found(format!("Topics have no config {name}.")))?;
    let facts = |form| {
        Form::fact(form, "Config", Cell::code(name))
            .fact("Current value", config_value(name, config.value.as_deref()))
    };
    let form = |button| facts(Form::new(visit, button, back.clone())).keep(&["name", "reset"]);
    let own_value = |configs: &[ConfigEntry]| {
        configs.iter().find(|it| it.name == name && it.is_own(resource.kind))?.value.clone()
    };
    if visit.params.has("reset") {
        let delete = [name.to_owned()];
        let plan = ConfigPlan::new(visit.admin(), &resource, &[], &delete).await;
        let change = async {
            configs::alter(visit.admin(), &resource, &[], &delete).await?;
            settle(visit, describe, |now| own_value(&now).is_none()).await;
            Reply::done(back.clone(), format!("Reset {name}."))
        };
        let page = with_risks(topic.subpage("Reset a config"), &plan.risks);
        return with_plan(form("Reset config"), &plan).submit(page, change).await;
    }
    let change = async {
        let value = &*quantity::config_value(name, visit.params.get("value").trim());
        let set = [(name.to_owned(), value.to_owned())];
        if !visit.is_confirmed() {
            check(configs::validate(visit.admin(), &resource, &set, &[]).await)?;
            let plan = ConfigPlan::new(visit.admin(), &resource, &set, &[]).await;
            let review = with_plan(facts(Form::review(visit, "Change config", back.clone())), &plan);
            return review.confirm_on(with_risks(topic.subpage("Change a config"), &plan.risks), None);
        }
        configs::alter(visit.admin(), &resource, &set, &[]).await?;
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
    form("Review").field(value.help(help)).submit(topic.subpage("Change a config"), change).await
}

pub async fn grow(visit: &Visit) -> Outcome {
    let topic = Topic::find(visit).await?;
    let (now, back) = (topic.known().partitions.len(), topic.url("/partitions"));
    let change = async {
        let count: i32 = visit.params.required_number("count", "The number of partitions")?;
        if i64::from(count) <= now as i64 {
            return Err(Failure::invalid(format!(
                "The topic has {} already.",
                units::plural(now, "partition")
            )));
        }
        if !visit.is_confirmed() {
            return Form::review(visit, "Add partitions", back.clone())
                .text("This cannot be undone. New records with a key may go to another partition than earlier ones.")
                .fact("Partitions now", Cell::count(now as i64))
                .fact("Partitions afterwards", Cell::count(i64::from(count)))
                .confirm_on(topic.subpage("Add partitions"), None);
        }
        visit.admin().create_partitions(&topic.name, count).await?;
        settle(
            visit,
            || visit.admin().metadata(),
            |metadata| metadata.partition(&topic.name, count - 1).is_some(),
        )
        .await;
        Reply::done(back.clone(), format!("Topic {} now has {count} partitions.", topic.name))
    };
    let count = Field::number("count", "Total number of partitions").value(now + 1).required();
    let form =
        Form::new(visit, "Review", back.clone()).fact("Partitions now", Cell::count(now as i64)).field(count);
    form.submit(topic.subpage("Add partitions"), change).await
}

pub async fn delete(visit: &Visit) -> Outcome {
    let topic = Topic::find(visit).await?;
    let (usage, ()) = Usage::fetch(visit, &topic.metadata, std::slice::from_ref(&topic.name), async {}).await;
    let change = async {
        if visit.params.get("confirmation").trim() != &*topic.name {
            return Err(Failure::invalid("The name does not match. Nothing was deleted."));
        }
        visit.admin().delete_topic(&topic.name).await?;
        settle(visit, || visit.admin().metadata(), |metadata| metadata.topic(&topic.name).is_none()).await;
        Reply::done("/topics", format!("Deleted topic {}.", topic.name))
    };
    let warning = match selection::is_internal(topic.known()) {
        true => {
            "This is an internal topic. Deleting it destroys the state of groups or transactions, and cannot be undone."
        }
        false => "This deletes all records of the topic and cannot be undone.",
    };
    let form = Form::new(visit, "Delete topic", topic.url(""))
        .dangerous()
        .text(warning)
        .fact("Topic", Cell::code(&topic.name))
        .fact("Records", Cell::count(usage.records(topic.known())))
        .fact("Size", Cell::bytes(usage.size(topic.known())))
        .field(Field::text("confirmation", "Type the topic's name to confirm").required());
    form.submit(topic.subpage("Delete the topic"), change).await
}
