//! Reassigning many partitions and changing a replication factor, with the plan of `ottla reassign generate`.

use std::collections::BTreeSet;

use ottla_admin::reassign::rebalance::Rebalance;
use ottla_admin::reassign::throttle::{self, ThrottlePlan};
use ottla_admin::reassign::{self, Assignment, Ongoing};
use ottla_admin::survey::Storage;
use ottla_admin::{quantity, selection, units};
use ottla_client::admin::{ConfigResourceType, ReplicationFactorChange, Resource};
use ottla_client::metadata::Metadata;
use ottla_model::{NodeId, TopicPartition};

use super::balancer;
use super::selection::{REVIEWED_MAX, count_done, partitions, partitions_field, words};
use super::topic::Topic;
use super::topics;
use crate::controls::form::{Field, Form};
use crate::controls::table::Column::{Number, Text};
use crate::controls::table::Table;
use crate::failure::Failure;
use crate::fingerprint::Fingerprint;
use crate::ui::blocks::Notice;
use crate::ui::cell::{Cell, Tone};
use crate::ui::page::{Page, REASSIGNMENTS};
use crate::visit::{Outcome, Reply, Visit};

const TOPICS_MAX: usize = 100;
const PARTITIONS_MAX: usize = 10_000;

pub async fn topics(visit: &Visit) -> Outcome {
    let form = Form::new(visit, "Review", "/reassignments")
        .text("Spreads the replicas and leaders of partitions evenly over brokers and racks.")
        .field(Field::text("topic", "Topics").required().help("Names, separated by commas.").half())
        .field(partitions_field().half())
        .field(
            Field::text("brokers", "Brokers")
                .placeholder("All live brokers")
                .help("Ids, such as 1,2,3.")
                .half(),
        )
        .field(Field::number("replicas", "Replication factor").placeholder("Unchanged").half())
        .field(throttle_field());
    let page = || Page::under(REASSIGNMENTS, "Reassign topics");
    form.submit(page(), change(visit, page())).await
}

pub async fn replication_factor(visit: &Visit) -> Outcome {
    let topic = Topic::find(visit).await?;
    let now = topics::replication_factor(topic.known());
    let form = Form::new(visit, "Review", topic.url("/partitions"))
        .fact("Replication factor now", Cell::count(now))
        .field(Field::number("replicas", "New replication factor").value(now).required())
        .field(throttle_field());
    let page = || topic.subpage("Change the replication factor");
    form.submit(page(), change(visit, page())).await
}

fn throttle_field() -> Field {
    Field::text("throttle", "Throttle")
        .placeholder("None")
        .help("Bytes per second and broker, such as 50MiB. Remove it under Reassignments afterwards.")
}

/// The partitions whose replicas change.
struct Spread {
    current: Assignment,
    target: Assignment,
    ongoing: Ongoing,
    warnings: Vec<String>,
}

async fn change(visit: &Visit, page: Page) -> Outcome {
    let (admin, rate) = (visit.admin(), rate(visit)?);
    let names = Vec::from_iter(BTreeSet::from_iter(words(visit.params.required("topic", "Topics")?)));
    if names.len() > TOPICS_MAX {
        return Err(Failure::too_large(format!("Name at most {TOPICS_MAX} topics, or use ottla reassign.")));
    }
    let metadata = selection::metadata_for(admin, &names).await?;
    let spread = plan(visit, &metadata, &names).await?;
    let plan = Fingerprint::of(&spread.target);
    if !plan.is_confirmed(visit) {
        let back = visit.url().with("csrf", "").with("confirmed", "").with("plan", "");
        let throttle =
            rate.map_or(Cell::text("None"), |rate| Cell::text(format!("{}/s", units::bytes(rate as f64))));
        let (table, bytes) = details(visit, &metadata, &spread).await;
        let form = Form::review(visit, "Start reassignment", back)
            .hidden("plan", &plan.0)
            .fact("Partitions", Cell::count(spread.target.len() as i64))
            .fact("To copy", Cell::bytes(bytes))
            .fact("Throttle", throttle);
        let (page, risks) = (plan.warn_on(visit, page), risks(visit, &spread).await);
        let form = if risks.is_empty() { form } else { form.dangerous() };
        let notes: Vec<_> = risks.iter().chain(&spread.warnings).collect();
        let notice = (!notes.is_empty())
            .then(|| Notice::new(Tone::Warn, "Check this before you start").sentences(notes));
        return form.confirm_on(notice.into_iter().fold(page, Page::with), Some(table));
    }
    if let Some(rate) = rate {
        let replicas = ThrottlePlan::new(&spread.ongoing).with(&spread.current, &spread.target);
        replicas.without_unmoved().apply(admin, rate).await?;
    }
    let started =
        count_done(reassign::start(admin, &spread.target, ReplicationFactorChange::Allowed).await?)?;
    Reply::done("/reassignments", format!("Started to reassign {}.", units::plural(started, "partition")))
}

fn rate(visit: &Visit) -> Result<Option<u64>, Failure> {
    let text = visit.params.get("throttle").trim();
    match quantity::rate(text) {
        _ if text.is_empty() => Ok(None),
        Ok(0) => Err(Failure::invalid("Throttle: a rate of 0 would never finish.")),
        rate => rate.map(Some).map_err(|reason| Failure::invalid(format!("Throttle: {reason}."))),
    }
}

async fn plan(visit: &Visit, metadata: &Metadata, names: &[&str]) -> Result<Spread, Failure> {
    let mut chosen = Vec::new();
    for name in names {
        chosen.extend(partitions(visit, selection::topic(metadata, name)?)?);
    }
    if chosen.len() > PARTITIONS_MAX {
        return Err(Failure::too_large(format!(
            "Choose at most {PARTITIONS_MAX} partitions, or use ottla reassign."
        )));
    }
    let ongoing = visit.admin().list_partition_reassignments(None).await?;
    if let Some(of) = chosen.iter().find(|of| ongoing.contains_key(of)) {
        return Err(Failure::invalid(format!("{of} is being reassigned. Wait for that, or cancel it.")));
    }
    let brokers: Result<Vec<i32>, _> = words(visit.params.get("brokers")).map(str::parse).collect();
    let mut brokers = brokers.map_err(|_| Failure::invalid("Brokers: expected ids separated by commas."))?;
    selection::require_brokers(metadata, brokers.iter().copied())?;
    if brokers.is_empty() {
        let marks = super::brokers::Marks::read(visit).await;
        brokers.extend(
            selection::brokers(metadata).into_iter().filter(|id| !marks.retiring.contains(&NodeId(*id))),
        );
    }
    let replication = visit.params.number::<usize>("replicas", "Replication factor")?;
    if replication == Some(0) {
        return Err(Failure::invalid("The replication factor must be at least 1."));
    }
    let mut warnings = Vec::new();
    let mut rebalance = Rebalance::over(visit.admin(), metadata, &brokers, |it| warnings.push(it)).await;
    rebalance.replication = replication;
    let current = reassign::current(metadata, &chosen)?;
    let (target, current) =
        visit.console.offload(&visit.party(), move || (rebalance.plan(&current), current)).await?;
    let mut target = target?;
    target.retain(|of, replicas| current[of] != *replicas);
    if target.is_empty() {
        return Err(Failure {
            title: "Nothing to move",
            ..Failure::invalid("The replicas are spread like that already.")
        });
    }
    Ok(Spread { current, target, ongoing, warnings })
}

/// Returns the table of the moves, and the bytes to copy if all sizes are known.
async fn details(visit: &Visit, metadata: &Metadata, spread: &Spread) -> (Table, Option<i64>) {
    let Spread { current, target, .. } = spread;
    let names = Vec::from_iter(BTreeSet::from_iter(target.keys().map(|of| of.topic.clone())));
    let sizes =
        Storage::fetch(visit.admin(), metadata, Some(&names), visit.detail_timeout()).await.partition_bytes();
    let to_copy = |of: &TopicPartition| {
        Some(sizes.get(of)? * target[of].iter().filter(|id| !current[of].contains(id)).count() as i64)
    };
    let nodes = |ids: &[i32]| Vec::from_iter(ids.iter().copied().map(NodeId));
    let rows = target.iter().map(|(of, ids)| {
        vec![
            balancer::partition(of),
            balancer::replica_change(&nodes(&current[of]), &nodes(ids)),
            Cell::bytes(to_copy(of)),
        ]
    });
    let columns = [Text("Partition"), Text("Replicas"), Number("To copy")];
    (Table::capped("moves", "Moves", &columns, rows, REVIEWED_MAX), target.keys().map(to_copy).sum())
}

/// Describes what the topics lose whose replication factor falls.
async fn risks(visit: &Visit, Spread { current, target, .. }: &Spread) -> Vec<String> {
    let reduced = target.iter().filter(|(of, ids)| ids.len() < current[*of].len());
    let reduced = BTreeSet::from_iter(reduced.map(|(of, ids)| (of.topic.to_string(), ids.len())));
    let mut risks = Vec::new();
    for (name, replicas) in reduced {
        risks.push(format!(
            "topic {name} keeps only {}, so it survives fewer failures",
            units::plural(replicas, "replica")
        ));
        let resource = Resource { kind: ConfigResourceType::Topic, name };
        let configs = visit.admin().describe_configs(&resource).await.unwrap_or_default();
        let minimum = configs.iter().find(|it| it.name == "min.insync.replicas");
        if let Some(minimum) =
            minimum.and_then(|it| it.value.as_ref()?.parse::<usize>().ok()).filter(|it| *it >= replicas)
        {
            risks.push(format!(
                "with min.insync.replicas={minimum}, its writes with acks=all fail \
                 as soon as one replica is down"
            ));
        }
    }
    risks
}

/// Removes all replication throttles, unless a reassignment still needs them.
pub async fn unthrottle(visit: &Visit) -> Outcome {
    let change = async {
        if !visit.admin().list_partition_reassignments(None).await?.is_empty() {
            return Err(Failure::invalid("Reassignments are in progress. Wait for them, or cancel them."));
        }
        throttle::remove(visit.admin(), None).await?;
        Reply::done("/reassignments", "Removed the throttles.")
    };
    let form = Form::new(visit, "Remove throttles", "/reassignments")
        .text("This removes the replication throttles of all topics and brokers.");
    form.submit(Page::under(REASSIGNMENTS, "Remove the throttles"), change).await
}
