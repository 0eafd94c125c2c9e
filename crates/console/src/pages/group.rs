//! One group of any type: its offsets and lag, its members and its configs.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin::delivery::Deliveries;
use ottla_admin::groups::{self as views, GroupView, PartitionLag, type_of};
use ottla_admin::pause::Paused;
use ottla_admin::time_lag::{self, GroupTimeLag};
use ottla_admin::units;
use ottla_admin::utc::Timestamp;
use ottla_client::admin::{ConfigResourceType, GroupListing, GroupType, Resource, ResourceType, TaskId};
use ottla_model::{ErrorCode, TopicPartition};
use tokio::time::timeout;

use super::{delivery, groups, lag};
use crate::controls::table::Column::{Id, Number, Text};
use crate::controls::table::List;
use crate::failure::Failure;
use crate::history::Subject;
use crate::sampling;
use crate::session::Session;
use crate::ui::blocks::{Empty, Figures, Notes, Notice};
use crate::ui::cell::{Cell, Key, Tone};
use crate::ui::chart::{Chart, Charts, Unit};
use crate::ui::page::{Button, GROUPS, Page};
use crate::ui::url::Url;
use crate::visit::{Outcome, Visit};

/// Returns the group that a request names.
pub async fn find(visit: &Visit) -> Result<GroupListing, Failure> {
    let id = visit.params.get("id");
    if let Some(listed) = views::find(visit.admin(), id).await? {
        return Ok(listed);
    }
    // The listing omits a group that this client may not describe.
    match visit.admin().authorized_operations(ResourceType::Group, id).await {
        Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => Err(error.into()),
        _ => Err(ottla_admin::Error::UnknownGroup(id.to_owned()).into()),
    }
}

async fn describe(visit: &Visit) -> Result<(GroupListing, GroupView), Failure> {
    let listed = find(visit).await?;
    let view = GroupView::fetch(visit.admin(), &listed.id, type_of(&listed)).await?;
    Ok((listed, view))
}

async fn time_lag(visit: &Visit, view: &GroupView, partitions: &[PartitionLag<'_>]) -> GroupTimeLag {
    let subject = [time_lag::Subject::described(view, partitions)];
    time_lag::fetch(visit.admin(), &subject, visit.detail_timeout()).await.pop().unwrap_or_default()
}

/// Returns the heading and the tabs. `current` is the end of the current tab's path.
fn heading(listed: &GroupListing, view: &GroupView, times: &GroupTimeLag, current: &str) -> Page {
    let url = |page| Url::group(&listed.id, page);
    let mut page = Page::under(GROUPS, &listed.id)
        .summary(lag::state(&view.group.state, times.oldest()))
        .summary(groups::kind(listed))
        .summary(Cell::text(format!("Coordinator {}", view.group.coordinator)))
        .button(Button::Danger, "Delete group", url("/delete"))
        .button(Button::Change, "Delete offsets", url("/delete-offsets"))
        .button(Button::Change, "Pause", url("/pause"))
        .button(Button::Primary, "Reset offsets", url("/reset"))
        .tab("Offsets", url(""), current.is_empty())
        .tab("Members", url("/members"), current == "/members")
        .tab("Configs", url("/configs"), current == "/configs");
    if !view.group.assignor.is_empty() {
        page = page.summary(Cell::text(format!("Assignor {}", view.group.assignor)));
    }
    page
}

fn resource(listed: &GroupListing) -> Resource {
    Resource { kind: ConfigResourceType::Group, name: listed.id.clone() }
}

pub async fn configs(visit: &Visit) -> Outcome {
    let (listed, view) = describe(visit).await?;
    let (page, resource) = (heading(&listed, &view, &GroupTimeLag::default(), "/configs"), resource(&listed));
    Ok(match visit.admin().describe_configs(&resource).await {
        Ok(all) => {
            page.with(super::configs::list(visit, &resource, &all, Url::group(&listed.id, "/configure")))
        }
        Err(error) => Failure::from(error).on(page),
    }
    .into())
}

pub async fn configure(visit: &Visit) -> Outcome {
    let listed = find(visit).await?;
    let page = |title: &str| Page::under(GROUPS, title).crumb(&listed.id, Url::group(&listed.id, ""));
    super::configs::configure(visit, resource(&listed), Url::group(&listed.id, "/configs"), page).await
}

/// Returns the chart of the samples. It ends with the page's own figure, so that the page shows only one.
fn chart(session: &Session, id: &str, lag: Option<i64>) -> Charts {
    let mut points = sampling::points(session, Subject::Group(id.to_owned()));
    points.push((Timestamp::now().0, lag.map(|lag| lag as f64)));
    Charts { charts: vec![Chart::new("Lag", Unit::Records, &points)] }
}

pub async fn offsets(visit: &Visit) -> Outcome {
    let (listed, view) = describe(visit).await?;
    let (partitions, paused) = ottla_admin::pause::lag(visit.admin(), &view).await?;
    let known_pauses = paused.clone();
    let paused = paused.unwrap_or_default();
    let times = time_lag(visit, &view, &partitions).await;
    let deliveries =
        Deliveries::of_group(visit.admin().client(), &view, &partitions, visit.detail_timeout()).await;
    let deliveries = deliveries.as_ref().filter(|it| it.may_wait());
    let cautions = ottla_admin::cautions::fetch(
        visit.admin(),
        &view,
        &partitions,
        known_pauses.as_ref(),
        visit.detail_timeout(),
    )
    .await;
    let obstacles = deliveries.map(Deliveries::obstacles).unwrap_or_default().into_iter();
    let mut obstacles = obstacles.chain(ottla_admin::cautions::sentences(&cautions));
    let obstacles = obstacles.next().map(|first| Notice::new(Tone::Warn, first).lines(obstacles));
    let mut page = heading(&listed, &view, &times, "").with(Notes::of(obstacles.or(lag::notice(&times))));
    if !paused.is_empty() {
        page = page.button(Button::Change, "Resume", Url::group(&listed.id, "/resume"));
    }
    if let Some(pauses) = deliveries.and_then(Deliveries::pauses) {
        page = page.summary(Cell::text(format!("Back-off {pauses}")));
    }
    let topics: BTreeSet<_> = partitions.iter().map(|row| &row.partition.topic).collect();
    let lags = partitions.iter().filter_map(|row| Some(row.lag()?.max(0)));
    let unknown = views::unknown_lags(&visit.admin().client().metadata(), &partitions).len();
    let lag = lags.reduce(i64::saturating_add).filter(|_| unknown == 0);
    let caveat = (unknown > 0).then(|| format!("unknown in {}", units::plural(unknown, "partition")));
    let figures = Figures::default()
        .with("Lag", Cell::count(lag).note(caveat.unwrap_or_default()))
        .toned("Time lag", lag::time(times.oldest()), lag::tone(times.oldest()))
        .with("Last commit", lag::ago(times.last_commit_ms()))
        .with("Members", Cell::count(view.group.members.len() as i64))
        .with(
            "Partitions",
            Cell::count(partitions.len() as i64).note(format!("in {}", units::plural(topics.len(), "topic"))),
        );
    let rows = partitions.iter().map(|row| {
        let (TopicPartition { topic, partition }, at) =
            (&row.partition, row.committed.as_ref().map(|it| it.offset.0));
        let next = Url::topic(topic, "")
            .with("partition", partition)
            .with("from", "offset")
            .with("at", at.unwrap_or(0));
        let time = times.partitions.get(&row.partition);
        let [first, second] = match deliveries {
            Some(deliveries) => delivery::waiting(deliveries.waiting.get(&row.partition)),
            None => [lag::time(time), lag::ago(time.and_then(|time| time.last_commit_ms))],
        };
        let cause = time.filter(|time| time.cause != Some(time_lag::Cause::Paused));
        let name = lag::with_cause(Cell::link(topic, Url::topic(topic, "")), cause);
        vec![
            with_pause(name, &paused, &row.partition).sorted_as(Key::text(topic)),
            Cell::id(i64::from(*partition)),
            row.owner.map_or_else(Cell::unknown, |owner| {
                Cell::text(&owner.client_id).note(owner.host.trim_start_matches('/'))
            }),
            at.map_or_else(Cell::unknown, |at| {
                Cell::link(units::count(at), next).sorted_as(Cell::count(at).key())
            }),
            Cell::count(row.end),
            Cell::count(row.lag().map(|lag| lag.max(0))),
            first,
            second,
        ]
    });
    let position = if view.kind == GroupType::Share { "Start offset" } else { "Committed offset" };
    // A share group has neither commits nor a lag in time.
    let [first, second] =
        if deliveries.is_some() { delivery::COLUMNS } else { [Number("Time lag"), Number("Last commit")] };
    let columns = [
        Text("Topic"),
        Id("Partition"),
        Text("Member"),
        Number(position),
        Number("End offset"),
        Number("Lag"),
        first,
        second,
    ];
    let empty = Empty::new("groups", "No offsets", "The group has neither offsets nor assigned partitions.");
    let (table, id) = (List::new(visit, "partition", &columns).table(rows.collect(), empty), &view.group.id);
    Ok(page.with(figures).with(chart(visit.session(), id, lag)).with(table).live().into())
}

pub async fn members(visit: &Visit) -> Outcome {
    let (listed, view) = describe(visit).await?;
    // The members are shown even if the offsets cannot be read.
    let partitions = timeout(visit.detail_timeout(), view.lag(visit.admin())).await.ok().and_then(Result::ok);
    let times = time_lag(visit, &view, &partitions.unwrap_or_default()).await;
    let page = heading(&listed, &view, &times, "/members");
    let tasks = |ids: &[TaskId]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let rows = view.group.members.iter().enumerate().map(|(at, member)| {
        let mut by_topic = BTreeMap::<&str, BTreeSet<i32>>::new();
        for partition in &member.partitions {
            by_topic.entry(&partition.topic).or_default().insert(partition.partition);
        }
        let assignment = by_topic.iter().map(|(topic, numbers)| {
            format!("{topic}: {}", numbers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
        });
        let mut row = vec![
            Cell::text(&member.client_id),
            Cell::code(&member.id).note(member.instance_id.clone().unwrap_or_default()),
            Cell::code(member.host.trim_start_matches('/')),
            Cell::text(assignment.collect::<Vec<_>>().join("; ")),
            Cell::count(member.partitions.len() as i64),
        ];
        if let Some(member) = view.streams.as_ref().and_then(|streams| streams.members.get(at)) {
            row.extend([Cell::code(tasks(&member.tasks.active)), Cell::code(tasks(&member.tasks.standby))]);
        }
        row
    });
    let columns = [
        Text("Client id"),
        Text("Member id"),
        Text("Host"),
        Text("Assignment"),
        Number("Partitions"),
        Text("Active tasks"),
        Text("Standby tasks"),
    ];
    let list = List::new(visit, "member", &columns[..if view.streams.is_some() { 7 } else { 5 }]);
    Ok(page
        .with(list.table(
            rows.collect(),
            Empty::new("user", "No members", "No client is a member of this group now."),
        ))
        .into())
}

/// Adds the badge of a paused partition to a cell.
fn with_pause(cell: Cell, paused: &Paused, of: &TopicPartition) -> Cell {
    match paused.get(of) {
        None => cell,
        Some(None) => cell.and_badge("Paused", Tone::Warn),
        Some(Some(end)) => {
            let left = units::period((end.0 - Timestamp::now().0).max(0));
            cell.and_badge("Paused", Tone::Warn).note(format!("{left} left"))
        }
    }
}
