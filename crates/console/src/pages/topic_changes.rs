//! Creating, configuring, growing and deleting a topic. Each change is confirmed before it is made.

use ottla_admin::configs;
use ottla_admin::internal_topics::GROWTH_LOSS;
use ottla_admin::quantity;
use ottla_admin::units;
use ottla_client::admin::{ConfigResourceType, NewTopic, Resource};

use super::configs::{check, config_value, with_risks};
use super::propagation::settle;
use super::topic::Topic;
use super::topics::Usage;
use crate::controls::form::{Field, Form};
use crate::controls::table::Column::Text;
use crate::controls::table::Table;
use crate::failure::Failure;
use crate::fingerprint::Fingerprint;
use crate::ui::cell::Cell;
use crate::ui::page::{Page, TOPICS};
use crate::ui::url::Url;
use crate::visit::{Outcome, Params, Reply, Visit};

/// Returns the labels of the default partitions, replication factor, cleanup policy and retention. They have the
/// values of one broker, if the visitor may read those.
async fn defaults(visit: &Visit) -> [String; 4] {
    let broker = visit.admin().metadata().await.ok().and_then(|it| it.brokers.keys().next().copied());
    let values = match broker {
        Some(id) => {
            super::configs::values(visit, Resource { kind: ConfigResourceType::Broker, name: id.to_string() })
                .await
        }
        None => Default::default(),
    };
    let in_ms = |(unit, ms): (&str, i64)| {
        Some(values.get(&format!("log.retention.{unit}"))?.parse::<i64>().ok()?.saturating_mul(ms))
    };
    let retention = [("ms", 1), ("minutes", 60_000), ("hours", 3_600_000)].into_iter().find_map(in_ms);
    let retention = retention.map(|ms| if ms < 0 { "forever".to_owned() } else { units::period(ms) });
    let value = |name: &str| values.get(name).cloned();
    [value("num.partitions"), value("default.replication.factor"), value("log.cleanup.policy"), retention]
        .map(|value| value.map_or("Cluster default".to_owned(), |value| format!("Cluster default: {value}")))
}

pub async fn create(visit: &Visit) -> Outcome {
    let [partitions, replicas, cleanup, retention] = defaults(visit).await;
    let policies = [
        ("", &*cleanup),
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
        .field(Field::number("partitions", "Partitions").placeholder(&partitions).half())
        .field(Field::number("replicas", "Replication factor").placeholder(&replicas).half())
        .field(Field::select("cleanup", "Cleanup policy", policies).half())
        .field(
            Field::text("retention", "Retention")
                .placeholder(retention)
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
            let or_default =
                |number: Option<i64>, label: &str| number.map_or(Cell::muted(label), Cell::count);
            let rows = topic
                .configs
                .iter()
                .map(|(name, value)| vec![Cell::text(name), config_value(name, Some(value))]);
            let configs = Table::new("configs", "Configs", &[Text("Name"), Text("Value")], rows.collect());
            let risks = configs::risks_of_new_topic(visit.admin(), &topic).await;
            return Form::review(visit, "Create topic", visit.url().with("csrf", ""))
                .fact("Name", Cell::code(&topic.name))
                .fact("Partitions", or_default(topic.partitions.map(i64::from), &partitions))
                .fact("Replication factor", or_default(topic.replication_factor.map(i64::from), &replicas))
                .confirm_on(with_risks(page(), &risks), (!topic.configs.is_empty()).then_some(configs));
        }
        visit.admin().create_topic(&topic).await?;
        settle(visit, || visit.admin().metadata(), |metadata| metadata.topic(&topic.name).is_some()).await;
        Reply::done(Url::topic(&topic.name, ""), format!("Created topic {}.", topic.name))
    };
    form.submit(page(), change).await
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
            _ => quantity::period(retention).map(|period| period.as_millis().to_string()),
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

pub async fn configure(visit: &Visit) -> Outcome {
    let topic = Topic::find(visit).await?;
    super::configs::configure(visit, topic.resource(), topic.url("/configs"), |title| topic.subpage(title))
        .await
}

pub async fn grow(visit: &Visit) -> Outcome {
    let topic = Topic::find(visit).await?;
    let (now, back) = (topic.known().partitions.len(), topic.url("/partitions"));
    let change = async {
        if visit.session().internal_topics(&topic.metadata).await.contains(topic.known()) {
            return Err(Failure::invalid(format!(
                "This is an internal topic. Adding partitions {GROWTH_LOSS}."
            )));
        }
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
    let warning = match visit.session().internal_topics(&topic.metadata).await.loss(topic.known()) {
        Some(loss) => format!("This is an internal topic. Deleting it {loss}. This cannot be undone."),
        None => "This deletes all records of the topic and cannot be undone.".to_owned(),
    };
    let form = Form::new(visit, "Delete topic", topic.url(""))
        .dangerous()
        .hidden("basis", Fingerprint::basis(visit, topic.known().id)?)
        .text(warning)
        .fact("Topic", Cell::code(&topic.name))
        .fact("Records", Cell::count(usage.records(topic.known())))
        .fact("Size", Cell::bytes(usage.size(topic.known())))
        .field(Field::text("confirmation", "Type the topic's name to confirm").required());
    form.submit(topic.subpage("Delete the topic"), change).await
}
