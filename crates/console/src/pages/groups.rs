//! The list of groups of all types. Members and lag are fetched for the rows shown, unless the list is sorted by them.

use std::collections::{BTreeSet, HashMap};

use ottla_admin::groups::{count_members, type_of};
use ottla_admin::survey::{self, Progress};
use ottla_admin::time_lag::{self, GroupTimeLag};
use ottla_client::admin::{GroupListing, GroupType, OffsetSpec};

use super::lag;
use crate::controls::table::Column::{self, Number, Text};
use crate::controls::table::List;
use crate::ui::blocks::Empty;
use crate::ui::cell::{Cell, Key};
use crate::ui::page::{GROUPS, Page};
use crate::ui::url::Url;
use crate::visit::{Outcome, Visit};

const COLUMNS: &[Column] = &[
    Text("Group"),
    Text("Type"),
    Text("State"),
    Text("Topics"),
    Number("Members"),
    Number("Lag"),
    Number("Time lag"),
    Number("Last commit"),
];
/// The most topics that a row names.
const TOPICS_MAX: usize = 2;

pub fn link(group: &GroupListing) -> Cell {
    Cell::link(&group.id, Url::group(&group.id, ""))
}

/// Returns the type of a group, with the protocol of one that does not consume, such as `connect`.
pub fn kind(group: &GroupListing) -> Cell {
    match type_of(group) {
        GroupType::Consumer => Cell::text("Consumer"),
        GroupType::Share => Cell::text("Share"),
        GroupType::Streams => Cell::text("Streams"),
        _ if matches!(group.protocol.as_str(), "consumer" | "") => Cell::text("Classic"),
        _ => Cell::text("Classic").note(&group.protocol),
    }
}

pub fn state(name: &str) -> Cell {
    lag::state(name, None)
}

pub async fn list(visit: &Visit) -> Outcome {
    let (admin, limit) = (visit.admin(), visit.detail_timeout());
    let mut listed = admin.list_groups().await?;
    let filters = [("", "All"), ("active", "Active"), ("empty", "Empty")];
    let (mut list, show) =
        (List::new(visit, "group", COLUMNS).filters(visit, &filters), visit.params.get("show"));
    listed.retain(|group| {
        list.matches(&group.id) && show != if group.state == "Empty" { "active" } else { "empty" }
    });
    match list.sorted_by() {
        "Group" => list.cut(&mut listed, |group| Key::text(&group.id)),
        "Type" => list.cut(&mut listed, |group| kind(group).key()),
        "State" => list.cut(&mut listed, |group| Key::text(&group.state)),
        _ => {}
    }
    // Members cost a request per group, so they are counted for all groups only if the order depends on them.
    let mut members = HashMap::new();
    if list.sorted_by() == "Members" {
        members = count_members(admin, &listed, limit).await;
        list.cut(&mut listed, |group| Cell::count(members.get(&group.id).copied()).key());
    }
    let progress = Progress::fetch(admin, &listed, limit).await;
    let topics =
        Vec::from_iter(BTreeSet::from_iter(listed.iter().flat_map(|group| progress.topics_of(&group.id))));
    let metadata = admin.client().metadata();
    let ends = survey::offsets(admin, &metadata, &topics, OffsetSpec::Latest, limit).await;
    let lag = |group: &GroupListing| {
        let has_offsets = !progress.topics_of(&group.id).is_empty();
        Cell::count(progress.lag(&group.id, &metadata, &ends).filter(|_| has_offsets))
    };
    match list.sorted_by() {
        "Lag" => list.cut(&mut listed, |group| lag(group).key()),
        "Topics" => list.cut(&mut listed, |group| topic_names(&progress, group).key()),
        _ => {}
    }
    let times = time_lag::of_listed(admin, &listed, &progress, limit).await;
    let oldest = |group: &GroupListing| times.get(&group.id).and_then(GroupTimeLag::oldest);
    let last_commit =
        |group: &GroupListing| lag::ago(times.get(&group.id).and_then(GroupTimeLag::last_commit_ms));
    match list.sorted_by() {
        "Time lag" => list.cut(&mut listed, |group| lag::time(oldest(group)).key()),
        "Last commit" => list.cut(&mut listed, |group| last_commit(group).key()),
        _ => {}
    }
    if members.is_empty() {
        members = count_members(admin, &listed, limit).await;
    }
    let rows = listed.iter().map(|group| {
        let count = Cell::count(members.get(&group.id).copied());
        vec![
            link(group),
            kind(group),
            lag::state(&group.state, oldest(group)),
            topic_names(&progress, group),
            count,
            lag(group),
            lag::time(oldest(group)),
            last_commit(group),
        ]
    });
    let empty = Empty::new(
        "groups",
        "No groups",
        "A group appears when a consumer joins it or commits an offset, if you may describe it.",
    );
    Ok(Page::of(GROUPS).with(list.table(rows.collect(), empty)).live().into())
}

fn topic_names(progress: &Progress, group: &GroupListing) -> Cell {
    let topics = progress.topics_of(&group.id);
    let named = topics.iter().take(TOPICS_MAX).map(|name| &**name).collect::<Vec<_>>().join(", ");
    match topics.len() {
        0 => Cell::unknown(),
        1..=TOPICS_MAX => Cell::text(named),
        count => Cell::text(named).note(format!("and {} more", count - TOPICS_MAX)),
    }
}
