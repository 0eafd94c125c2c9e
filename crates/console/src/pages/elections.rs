//! Preferred and unclean leader elections.

use ottla_admin::{selection, units};
use ottla_client::admin::ElectionType;
use ottla_client::metadata::{Metadata, PartitionMetadata};
use ottla_model::{ErrorCode, TopicPartition};

use super::balancer;
use super::propagation::settle;
use super::selection::{REVIEWED_MAX, count_done, partitions, partitions_field};
use super::topic::{Topic, replicas};
use crate::controls::form::{Field, Form};
use crate::controls::table::Column::{Id, Text};
use crate::controls::table::Table;
use crate::failure::Failure;
use crate::fingerprint::Fingerprint;
use crate::ui::blocks::Notice;
use crate::ui::cell::{Cell, Tone};
use crate::ui::page::{BROKERS, Page};
use crate::ui::url::Url;
use crate::visit::{Outcome, Reply, Visit};

const UNCLEAN: &str = "A replica that is not in sync becomes the leader. The records that it lacks are lost for good, \
                       even acknowledged ones. If an in-sync replica can return, wait for it instead.";

pub async fn elect(visit: &Visit) -> Outcome {
    let back = match visit.params.get("topic").trim() {
        "" => Url::new("/brokers"),
        topic => Url::topic(topic, "/partitions"),
    };
    let kinds = [
        ("preferred", "Preferred: the first replica, if it is in sync"),
        ("unclean", "Unclean: any live replica, which can lose records"),
    ];
    let form = Form::new(visit, "Review", back.clone())
        .field(Field::text("topic", "Topic").placeholder("All topics").half())
        .field(partitions_field().half())
        .field(Field::select("kind", "Election", kinds));
    let page = || Page::under(BROKERS, "Elect leaders");
    let change = async {
        let is_unclean = visit.params.get("kind") == "unclean";
        let kind = if is_unclean { ElectionType::Unclean } else { ElectionType::Preferred };
        let (metadata, mut chosen) = choose(visit).await?;
        let is_due = |metadata: &Metadata, of: &TopicPartition| {
            metadata.partition(&of.topic, of.partition).is_some_and(|it| needs(kind, it))
        };
        chosen.retain(|of| is_due(&metadata, of));
        if chosen.is_empty() {
            let reason = match kind {
                ElectionType::Unclean => "Every partition has a leader, in the topics that you may describe.",
                ElectionType::Preferred => {
                    "Every preferred leader that is in sync leads already, in the topics that you may describe."
                }
            };
            return Err(Failure { title: "No election is needed", ..Failure::invalid(reason) });
        }
        let plan = Fingerprint::of(&chosen);
        if !plan.is_confirmed(visit) {
            let reach = visit.reach().await;
            let rows = chosen.iter().map(|of| {
                let known = metadata.partition(&of.topic, of.partition);
                let leader =
                    known.and_then(|it| it.leader).map_or(Cell::badge("No leader", Tone::Bad), Cell::text);
                vec![
                    balancer::partition(of),
                    leader,
                    known.map_or_else(Cell::unknown, |it| replicas(&reach, it)),
                ]
            });
            let columns = [Text("Partition"), Id("Leader now"), Text("Replicas")];
            let table = Table::capped("partitions", "Partitions", &columns, rows, REVIEWED_MAX);
            let button = if is_unclean { "Elect unclean leaders" } else { "Elect preferred leaders" };
            let review = Form::review(visit, button, back.clone())
                .hidden("plan", &plan.0)
                .fact("Partitions", Cell::count(chosen.len() as i64));
            let page = plan.warn_on(visit, page());
            return match is_unclean {
                true => {
                    let warning = Notice::new(Tone::Bad, "An unclean election can lose records")
                        .lines([UNCLEAN.to_owned()]);
                    review.dangerous().confirm_on(page.with(warning), Some(table))
                }
                false => review
                    .text("The first replica of each partition becomes its leader.")
                    .confirm_on(page, Some(table)),
            };
        }
        let mut results = visit.admin().elect_leaders(kind, Some(&chosen)).await?;
        results.retain(|_, it| {
            !it.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::ElectionNotNeeded))
        });
        let elected = count_done(results)?;
        settle(visit, || visit.admin().metadata(), |now| !chosen.iter().any(|of| is_due(&now, of))).await;
        Reply::done(back.clone(), format!("Elected the leaders of {}.", units::plural(elected, "partition")))
    };
    form.submit(page(), change).await
}

/// Returns the partitions that the form names.
async fn choose(visit: &Visit) -> Result<(std::sync::Arc<Metadata>, Vec<TopicPartition>), Failure> {
    if !visit.params.get("topic").trim().is_empty() || visit.params.has("partitions") {
        let topic = Topic::find(visit).await?;
        return Ok((topic.metadata.clone(), partitions(visit, topic.known())?));
    }
    let metadata = visit.admin().metadata().await?;
    let all = selection::all_topics(&metadata).into_iter().flat_map(selection::partitions_of).collect();
    Ok((metadata, all))
}

/// Returns whether an election would give the partition another leader.
fn needs(kind: ElectionType, partition: &PartitionMetadata) -> bool {
    match kind {
        ElectionType::Unclean => partition.leader.is_none(),
        ElectionType::Preferred => partition.replicas.first().is_some_and(|first| {
            partition.leader != Some(*first)
                && partition.isr.contains(first)
                && !partition.offline.contains(first)
        }),
    }
}
