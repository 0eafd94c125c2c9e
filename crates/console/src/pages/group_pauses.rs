//! Pausing and resuming the partitions of a group.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_admin::groups::{GroupView, type_of};
use ottla_admin::pause::{self, Pausable, Pause, Start};
use ottla_admin::selection::Selection;
use ottla_admin::units::plural;
use ottla_admin::{Error, quantity};
use ottla_client::Admin;
use tokio::time::Instant;

use super::group::find;
use super::group_changes::subpage;
use super::live_reset;
use crate::controls::form::{Field, Form};
use crate::failure::Failure;
use crate::ui::url::Url;
use crate::visit::{Outcome, Reply, Visit};

const STARTS: [(&str, &str); 3] = [
    ("", "Pause only if the partition is empty"),
    ("earliest", "Continue at the earliest record"),
    ("latest", "Continue at the present end"),
];

fn form<'a>(visit: &'a Visit, button: &'static str, id: &str, topics: &BTreeSet<String>) -> Form<'a> {
    let topics = [("", "All")].into_iter().chain(topics.iter().map(|it| (&**it, &**it)));
    Form::new(visit, button, Url::group(id, ""))
        .keep(&["id"])
        .field(Field::select("topic", "Topic", topics).half())
        .field(Field::number("partition", "Partition").placeholder("All").half())
}

fn selections(visit: &Visit) -> Result<Vec<Selection>, Failure> {
    match (visit.params.get("topic"), visit.params.number("partition", "Partition")?) {
        ("", None) => Ok(Vec::new()),
        ("", Some(_)) => Err(Failure::invalid("Choose the topic of that partition.")),
        (topic, only) => Ok(vec![Selection { topic: topic.to_owned(), partitions: only.map(|it| vec![it]) }]),
    }
}

pub async fn pause(visit: &Visit) -> Outcome {
    let (listed, admin) = (find(visit).await?, visit.admin());
    let (id, view) = (&listed.id, GroupView::fetch(admin, &listed.id, type_of(&listed)).await?);
    let all = pause::entries_for(admin, &[], pause::end_after(None)).await?;
    let topics = pause::covered(admin, &view, &all).await?.into_keys().map(|of| of.topic.to_string());
    let form = form(visit, "Pause", id, &topics.collect())
        .text("The members keep running, and stop reading these partitions. Retention continues.")
        .field(Field::text("for", "For").placeholder("Until it is resumed").help("A period, such as 30m."))
        .field(Field::select("start", "Without a committed offset", STARTS));
    let change = async {
        let period = visit.params.has("for").then(|| quantity::period(visit.params.get("for"))).transpose();
        let end = pause::end_after(period.map_err(|reason| Failure::invalid(format!("For: {reason}.")))?);
        let start = match visit.params.get("start") {
            "" => None,
            "earliest" => Some(Start::Earliest),
            "latest" => Some(Start::Latest),
            _ => {
                return Err(Failure::invalid("Choose where the group continues without a committed offset."));
            }
        };
        let added = pause::entries_for(admin, &selections(visit)?, end).await?;
        // The pause runs in its own task, so that it completes and stores the positions even if the HTTP request is
        // cancelled.
        let paused = tokio::spawn(add(admin.clone(), id.clone(), added, start, live_reset::wait(visit)));
        let caveat = paused.await.expect("invariant: the pause is neither cancelled nor does it panic")?;
        let caveat = caveat.map(|it| format!(" Note that {it}.")).unwrap_or_default();
        Reply::done(
            Url::group(id, ""),
            format!("Paused. A member stops reading when it has released the partition.{caveat}"),
        )
    };
    form.submit(subpage(id, "Pause partitions"), change).await
}

/// Adds the pause entries, and returns the group's caveat. It waits for the members to release their partitions only if
/// there are positions to store.
async fn add(
    admin: Admin,
    id: String,
    added: Vec<Pause>,
    start: Option<Start>,
    wait: Duration,
) -> Result<Option<String>, Failure> {
    let group = Pausable::find(&admin, &id).await?;
    let mut positions = group.add(&added, start).await.map_err(|error| match error {
        Error::NoPosition { partitions, .. } => Failure::invalid(format!(
            "The group has no committed offset in {}, among them {}. Choose where it continues there.",
            plural(partitions.len(), "partition"),
            partitions[0]
        )),
        error => error.into(),
    })?;
    if !positions.is_empty()
        && let Err(error) = group.await_release(&added, &mut positions, Instant::now() + wait, |_| ()).await
        && let Some((of, offset)) = positions.iter().next()
    {
        // A member that has released a partition has forgotten its position, so the pause must stay.
        let failure = Failure::from(error);
        let message = format!(
            "The pause stays, but a position is not stored. Before you resume, reset the partitions without a \
             committed offset, such as {of} to offset {offset}. {}",
            failure.message
        );
        return Err(Failure { message, ..failure });
    }
    Ok(group.caveat().await)
}

pub async fn resume(visit: &Visit) -> Outcome {
    let (listed, admin) = (find(visit).await?, visit.admin());
    let (id, entries) = (&listed.id, pause::entries(admin, &listed.id).await?);
    let topics = entries.into_iter().map(|entry| entry.topic).filter(|topic| topic != "*");
    let form =
        form(visit, "Resume", id, &topics.collect()).text("The group continues at its committed offsets.");
    let change = async {
        let resumed = pause::resume(admin, id, &selections(visit)?).await?;
        let notes = String::from_iter(resumed.notes.iter().map(|it| format!(" Note that {it}.")));
        match resumed.entries.is_empty() {
            true => Err(Failure::invalid("Nothing is paused there.")),
            false => Reply::done(Url::group(id, ""), format!("Resumed.{notes}")),
        }
    };
    form.submit(subpage(id, "Resume partitions"), change).await
}
