//! Pausing and resuming the partitions of a group.

use std::collections::BTreeSet;

use ottla_admin::groups::{GroupView, type_of};
use ottla_admin::pause::{self, Pausable};
use ottla_admin::quantity;
use ottla_admin::selection::Selection;

use super::group::find;
use super::group_changes::subpage;
use crate::failure::Failure;
use crate::ui::form::{Field, Form};
use crate::ui::url::Url;
use crate::visit::{Outcome, Reply, Visit};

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
        .field(Field::text("for", "For").placeholder("Until it is resumed").help("A period, such as 30m."));
    let change = async {
        let period = visit.params.has("for").then(|| quantity::period(visit.params.get("for"))).transpose();
        let end = pause::end_after(period.map_err(|reason| Failure::invalid(format!("For: {reason}.")))?);
        let group = Pausable::find(admin, id).await?;
        group.add(&pause::entries_for(admin, &selections(visit)?, end).await?).await?;
        Reply::done(
            Url::group(id, ""),
            "Paused. A member stops reading when it has released the partition.".to_owned(),
        )
    };
    form.submit(subpage(id, "Pause partitions"), change).await
}

pub async fn resume(visit: &Visit) -> Outcome {
    let (listed, admin) = (find(visit).await?, visit.admin());
    let (id, entries) = (&listed.id, pause::entries(admin, &listed.id).await?);
    let topics = entries.into_iter().map(|entry| entry.topic).filter(|topic| topic != "*");
    let form =
        form(visit, "Resume", id, &topics.collect()).text("The group continues at its committed offsets.");
    let change = async {
        match pause::resume(admin, id, &selections(visit)?).await?.is_empty() {
            true => Err(Failure::invalid("Nothing is paused there.")),
            false => Reply::done(Url::group(id, ""), "Resumed.".to_owned()),
        }
    };
    form.submit(subpage(id, "Resume partitions"), change).await
}
