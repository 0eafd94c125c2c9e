//! Resetting and deleting a group's offsets, and deleting the group. Each change is confirmed before it is made.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin::groups::{self as views, OffsetDeletion, type_of};
use ottla_admin::reset::{ResetPlan, ResetTo};
use ottla_admin::selection::{self, Selection};
use ottla_admin::units;
use ottla_client::admin::GroupType;
use ottla_model::TopicPartition;

use super::group::find;
use super::groups;
use super::live_reset::{self, Pausing};
use crate::controls::form::{Field, Form};
use crate::controls::table::Column::{Id, Number, Text};
use crate::controls::table::Table;
use crate::failure::Failure;
use crate::fingerprint::Fingerprint;
use crate::ui::blocks::Notice;
use crate::ui::cell::{Cell, Tone};
use crate::ui::page::{GROUPS, Page};
use crate::ui::url::Url;
use crate::visit::{Outcome, Reply, Visit};

/// The most partitions that the review of a reset lists.
const REVIEWED_MAX: usize = 1000;

pub(super) fn subpage(id: &str, title: &str) -> Page {
    Page::under(GROUPS, title).crumb(id, Url::group(id, ""))
}

pub async fn reset(visit: &Visit) -> Outcome {
    let (listed, admin) = (find(visit).await?, visit.admin());
    let (id, kind, back) = (&listed.id, type_of(&listed), Url::group(&listed.id, ""));
    let known: Vec<_> = views::offsets(admin, id, kind).await?.into_keys().collect();
    let topics: BTreeSet<&str> = known.iter().map(|partition| &*partition.topic).collect();
    let targets = [
        ("earliest", "The earliest offset"),
        ("latest", "The latest offset"),
        ("time", "A time"),
        ("offset", "An offset"),
        ("shift", "The current offset plus a number"),
    ];
    let form = Form::new(visit, "Review", back.clone())
        .keep(&["id"])
        .field(
            Field::select(
                "topic",
                "Topic",
                [("", "All of the group")].into_iter().chain(topics.iter().map(|it| (*it, *it))),
            )
            .half(),
        )
        .field(Field::number("partition", "Partition").placeholder("All").half())
        .field(Field::select("to", "Reset to", targets).half())
        .field(
            Field::text("at", "Time, offset or number").placeholder("-2h, 2026-11-22 18:00, 120, -10").half(),
        );
    let change = async {
        if !visit.is_confirmed() {
            let (partitions, to) = requested(visit, &known).await?;
            let (plan, pausing) = live_reset::plan(visit, kind, id, &partitions, &to).await?;
            let basis = match pausing {
                Pausing::Needed => basis(visit, plan.partitions.keys(), None).await?,
                Pausing::Unneeded => basis(visit, plan.partitions.keys(), Some(&plan)).await?,
            };
            return review(visit, &plan, pausing, &basis);
        }
        let (partitions, to) = reviewed(visit)?;
        if visit.params.has("live") {
            basis(visit, &partitions, None).await?;
            live_reset::apply(visit, id, partitions.clone(), to).await?;
        } else {
            let plan = ResetPlan::checked(admin, kind, id, &partitions, &to).await?;
            basis(visit, &partitions, Some(&plan)).await?;
            plan.commit(admin).await?;
        }
        Reply::done(
            back.clone(),
            format!("Reset the offsets of {}.", units::plural(partitions.len(), "partition")),
        )
    };
    let mut page = subpage(id, "Reset offsets");
    if listed.state != "Empty" && !visit.is_post {
        let advice = match kind {
            GroupType::Share | GroupType::Streams => {
                "The group has members. Stop them before you reset its offsets."
            }
            _ => "The group has members. The reset pauses their partitions for a moment.",
        };
        page = page.with(Notice::new(Tone::Warn, advice));
    }
    form.submit(page, change).await
}

/// Returns the form's hidden field `basis`, a fingerprint of the state that the user reviews. Fails if a submitted
/// fingerprint differs, because that state has changed since the review.
///
/// The fingerprint covers the ids of the topics, and the current offsets in `plan`. A running group's offsets keep
/// changing, so its reset passes no plan.
async fn basis(
    visit: &Visit,
    partitions: impl IntoIterator<Item = &TopicPartition>,
    plan: Option<&ResetPlan>,
) -> Result<String, Failure> {
    let metadata = visit.admin().metadata().await?;
    let topics = Vec::from_iter(partitions.into_iter().map(|of| metadata.topic(&of.topic).map(|it| it.id)));
    let offsets = plan.map(|plan| Vec::from_iter(plan.partitions.values().map(|reset| reset.old)));
    Fingerprint::basis(visit, (topics, offsets))
}

/// Returns the partitions and the target that the form names.
async fn requested(
    visit: &Visit,
    known: &[TopicPartition],
) -> Result<(Vec<TopicPartition>, ResetTo), Failure> {
    let params = &visit.params;
    let to = match params.get("to") {
        "earliest" | "latest" if params.has("at") => {
            return Err(Failure::invalid(
                "The time, offset or number would be ignored. Clear it, or change Reset to.",
            ));
        }
        "earliest" => ResetTo::Earliest,
        "latest" => ResetTo::Latest,
        "time" => ResetTo::Time(params.time("at")?),
        "offset" => ResetTo::Offset(params.required_number("at", "Offset")?),
        "shift" => ResetTo::Shift(params.required_number("at", "The number")?),
        _ => return Err(Failure::invalid("Choose what to reset to.")),
    };
    let only: Option<i32> = params.number("partition", "Partition")?;
    let partitions = match params.get("topic") {
        "" => known.iter().filter(|of| only.is_none_or(|only| only == of.partition)).cloned().collect(),
        topic => {
            let selected = [Selection { topic: topic.to_owned(), partitions: only.map(|only| vec![only]) }];
            selection::partitions(&*selection::metadata_for(visit.admin(), &selected).await?, &selected)?
        }
    };
    if partitions.is_empty() {
        Err(Failure::invalid("The group has no offset in such a partition."))
    } else {
        Ok((partitions, to))
    }
}

/// Shows a plan. Its offsets are passed on, so that the confirmation commits exactly these.
fn review(visit: &Visit, plan: &ResetPlan, pausing: Pausing, basis: &str) -> Outcome {
    let entries =
        plan.partitions.iter().map(|(of, reset)| format!("{}:{}:{}", of.topic, of.partition, reset.new));
    let rows = plan.partitions.iter().take(REVIEWED_MAX).map(|(of, reset)| {
        let change = reset.old.map(|old| reset.new - old);
        let is_limited = reset.requested.is_some_and(|requested| requested != reset.new);
        vec![
            Cell::text(&of.topic),
            Cell::id(i64::from(of.partition)),
            Cell::count(reset.old),
            if is_limited {
                Cell::count(reset.new).and_badge("Limited to the log", Tone::Warn)
            } else {
                Cell::count(reset.new)
            },
            Cell::number(change, |change| {
                format!("{}{}", if change > 0 { "+" } else { "" }, units::count(change))
            }),
        ]
    });
    let columns =
        [Text("Topic"), Id("Partition"), Number("Current offset"), Number("New offset"), Number("Change")];
    let title = if plan.partitions.len() > REVIEWED_MAX {
        format!("The first {REVIEWED_MAX} partitions")
    } else {
        "New offsets".into()
    };
    let effect = match plan.kind {
        GroupType::Share => {
            "The group gets every record from the new offsets on, even if it has accepted it before, and skips the earlier ones."
        }
        _ => "The group reads records again if an offset decreases, and skips records if it increases.",
    };
    let page = subpage(&plan.group, "Reset offsets");
    let (page, button, live) = match pausing {
        Pausing::Needed => {
            (page.with(live_reset::notice(visit)), "Pause and reset", live_reset::positions(plan))
        }
        Pausing::Unneeded => (page, "Reset offsets", String::new()),
    };
    Form::review(visit, button, visit.url().with("csrf", ""))
        .dangerous()
        .hidden("plan", entries.collect::<Vec<_>>().join(","))
        .hidden("basis", basis)
        .hidden("live", &live)
        .text(effect)
        .fact("Group", Cell::code(&plan.group))
        .fact("Partitions", Cell::count(plan.partitions.len() as i64))
        .confirm_on(page, Some(Table::new("plan", title, &columns, rows.collect())))
}

/// Returns the partitions and offsets that [`review`] has shown.
fn reviewed(visit: &Visit) -> Result<(Vec<TopicPartition>, ResetTo), Failure> {
    let entry = |entry: &str| {
        let (topic, numbers) = entry.split_once(':')?;
        let (partition, offset) = numbers.split_once(':')?;
        Some((TopicPartition::new(topic, partition.parse().ok()?), offset.parse().ok()?))
    };
    let offsets: Option<BTreeMap<TopicPartition, i64>> =
        visit.params.get("plan").split(',').map(entry).collect();
    let offsets = offsets
        .ok_or_else(|| Failure::invalid("The reviewed offsets are missing. Review the reset again."))?;
    Ok((offsets.keys().cloned().collect(), ResetTo::Offsets(offsets)))
}

/// Deletes the offsets that a group has in one topic.
pub async fn delete_offsets(visit: &Visit) -> Outcome {
    let (listed, admin) = (find(visit).await?, visit.admin());
    let (id, back) = (&listed.id, Url::group(&listed.id, ""));
    let known = views::offsets(admin, id, type_of(&listed)).await?;
    let topics: BTreeSet<&str> = known.keys().map(|partition| &*partition.topic).collect();
    let form = Form::new(visit, "Review", back.clone())
        .text("The group keeps its offsets in other topics. No member may be subscribed to this one.")
        .keep(&["id"])
        .field(Field::select("topic", "Topic", topics.iter().map(|it| (*it, *it))));
    let change = async {
        let topic = visit.params.required("topic", "Topic")?;
        if !topics.contains(topic) {
            return Err(Failure::invalid(format!("The group has no offset in topic {topic}.")));
        }
        let deletion =
            OffsetDeletion::new(admin, id, &[Selection { topic: topic.to_owned(), partitions: None }])
                .await?;
        if !visit.is_confirmed() {
            return Form::review(visit, "Delete offsets", back.clone())
                .dangerous()
                .text("This cannot be undone. If the group reads the topic again, its offset reset policy applies.")
                .fact("Group", Cell::code(id))
                .fact("Topic", Cell::code(topic))
                .confirm_on(subpage(id, "Delete offsets"), None);
        }
        deletion.apply(admin).await?.into_iter().try_for_each(|(_, outcome)| outcome)?;
        Reply::done(back.clone(), format!("Deleted the offsets in topic {topic}."))
    };
    form.submit(subpage(id, "Delete offsets"), change).await
}

pub async fn delete(visit: &Visit) -> Outcome {
    let listed = find(visit).await?;
    let form = Form::new(visit, "Delete group", Url::group(&listed.id, ""))
        .dangerous()
        .text("This deletes the group and all its offsets, and cannot be undone. The group must have no members.")
        .fact("Group", Cell::code(&listed.id))
        .fact("State", groups::state(&listed.state))
        .keep(&["id"]);
    let change = async {
        visit.admin().delete_group(&listed.id).await?;
        Reply::done("/groups", format!("Deleted group {}.", listed.id))
    };
    form.submit(subpage(&listed.id, "Delete the group"), change).await
}
