//! Partition reassignments in progress, and starting and cancelling one.

use std::collections::{BTreeSet, HashMap};

use ottla_admin::reassign::{self, Assignment};
use ottla_admin::selection;
use ottla_admin::survey::Storage;
use ottla_client::admin::ReplicationFactorChange;
use ottla_model::TopicPartition;

use super::topic::Topic;
use crate::controls::form::{Field, Form};
use crate::controls::table::Column::{Actions, Id, Number, Text};
use crate::controls::table::List;
use crate::failure::Failure;
use crate::ui::blocks::Empty;
use crate::ui::cell::{Cell, Tone};
use crate::ui::page::{Button, Page, REASSIGNMENTS};
use crate::ui::url::Url;
use crate::visit::{Outcome, Reply, Visit};

fn partition(visit: &Visit) -> Result<TopicPartition, Failure> {
    let topic = visit.params.required("topic", "Topic")?;
    Ok(TopicPartition::new(topic, visit.params.required_number("partition", "Partition")?))
}

pub async fn list(visit: &Visit) -> Outcome {
    let admin = visit.admin();
    let (ongoing, metadata) = (admin.list_partition_reassignments(None).await?, admin.metadata().await?);
    let topics = Vec::from_iter(BTreeSet::from_iter(ongoing.keys().map(|of| of.topic.clone())));
    let storage = Storage::fetch(admin, &metadata, Some(&topics), visit.detail_timeout()).await;
    let (sizes, mut copied) = (storage.partition_bytes(), HashMap::new());
    for (broker, directories) in &storage.brokers {
        for topic in directories.iter().flat_map(|directory| &directory.topics) {
            copied.extend(
                topic
                    .partitions
                    .iter()
                    .map(|it| ((*broker, topic.name.as_str(), it.partition_index), it.partition_size)),
            );
        }
    }
    let rows = ongoing.iter().map(|(of, moving)| {
        let replicas = moving.replicas.iter().fold(Cell::default(), |cell, id| match () {
            () if moving.adding.contains(id) => cell.and_replica(format!("+{id}"), Tone::Good, "being added"),
            () if moving.removing.contains(id) => {
                cell.and_replica(format!("−{id}"), Tone::Bad, "to be removed")
            }
            () => cell.and_replica(id, Tone::Neutral, "stays"),
        });
        let size = sizes.get(of).copied();
        let done =
            moving.adding.iter().map(|id| copied.get(&(*id, &*of.topic, of.partition)).copied().unwrap_or(0));
        let cancel =
            Url::new("/reassignments/cancel").with("topic", &of.topic).with("partition", of.partition);
        vec![
            Cell::link(&of.topic, Url::topic(&of.topic, "/partitions")),
            Cell::id(i64::from(of.partition)),
            replicas,
            Cell::bytes(size),
            Cell::meter(done.min().or(size).unwrap_or(0), size.unwrap_or(0)),
            Cell::default().and_action("Cancel", &of.to_string(), cancel),
        ]
    });
    let columns =
        [Text("Topic"), Id("Partition"), Text("Replicas"), Number("Size"), Number("Copied"), Actions];
    let empty = Empty::new("reassignments", "No reassignments", "No partition is moving between brokers.");
    let page = Page::of(REASSIGNMENTS)
        .button(Button::Change, "Remove throttles", "/reassignments/unthrottle")
        .button(Button::Change, "Reassign a partition", "/reassignments/start")
        .button(Button::Primary, "Reassign topics", "/reassignments/spread");
    Ok(page.with(List::new(visit, "reassignment", &columns).table(rows.collect(), empty)).live().into())
}

pub async fn start(visit: &Visit) -> Outcome {
    let form = Form::new(visit, "Review", "/reassignments")
        .field(Field::text("topic", "Topic").required().half())
        .field(Field::number("partition", "Partition").required().half())
        .field(
            Field::text("replicas", "Replicas")
                .required()
                .help("Broker ids, such as 1,2,3. The first is the preferred leader."),
        );
    let page = || Page::under(REASSIGNMENTS, "Reassign a partition");
    let change = async {
        let (partition, topic) = (partition(visit)?, Topic::find(visit).await?);
        let ids = visit
            .params
            .get("replicas")
            .split(',')
            .map(|id| id.trim().parse())
            .collect::<Result<Vec<i32>, _>>();
        let ids = ids.map_err(|_| Failure::invalid("Replicas: expected broker ids separated by commas."))?;
        let current =
            reassign::current(&topic.metadata, [&partition])?.remove(&partition).unwrap_or_default();
        selection::require_brokers(&topic.metadata, ids.iter().copied().filter(|id| !current.contains(id)))?;
        if !visit.is_confirmed() {
            let chips = |ids: &[i32]| {
                ids.iter().fold(Cell::default(), |cell, id| cell.and_replica(id, Tone::Neutral, "broker"))
            };
            let risk = (ids.len() < current.len()).then(|| {
                format!(
                    "{partition} keeps only {} of its {} replicas, so it survives fewer failures",
                    ids.len(),
                    current.len()
                )
            });
            return Form::review(visit, "Start reassignment", visit.url().with("csrf", ""))
                .text("New replicas copy the partition without a throttle. Use ottla reassign to limit the rate.")
                .fact("Partition", Cell::code(&partition))
                .fact("Replicas now", chips(&current))
                .fact("Replicas afterwards", chips(&ids))
                .confirm_on(super::configs::with_risks(page(), risk.as_slice()), None);
        }
        let target = Assignment::from([(partition.clone(), ids)]);
        let results = reassign::start(visit.admin(), &target, ReplicationFactorChange::Allowed).await?;
        results.into_values().collect::<Result<(), _>>()?;
        Reply::done("/reassignments", format!("Started to reassign {partition}."))
    };
    form.submit(page(), change).await
}

pub async fn cancel(visit: &Visit) -> Outcome {
    let partition = partition(visit)?;
    let form = Form::new(visit, "Cancel reassignment", "/reassignments")
        .dangerous()
        .text("The partition returns to its earlier replicas, and the copies made so far are deleted.")
        .fact("Partition", Cell::code(&partition))
        .keep(&["topic", "partition"]);
    let change = async {
        let results = reassign::cancel(visit.admin(), std::slice::from_ref(&partition)).await?;
        results.into_values().collect::<Result<(), _>>()?;
        Reply::done("/reassignments", format!("Cancelled the reassignment of {partition}."))
    };
    form.submit(Page::under(REASSIGNMENTS, "Cancel the reassignment"), change).await
}
