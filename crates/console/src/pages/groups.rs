//! The list of groups of all types. Members and lag are fetched for the rows shown, unless the list is sorted by them.

use std::collections::{BTreeSet, HashMap};

use futures_util::future::join_all;
use ottla_admin::groups::{self, type_of};
use ottla_admin::survey::{self, Progress};
use ottla_client::admin::{GroupListing, GroupType, OffsetSpec};
use tokio::time::timeout;

use crate::ui::blocks::Empty;
use crate::ui::cell::{Cell, Key, Tone};
use crate::ui::page::{GROUPS, Page};
use crate::ui::table::Column::{self, Number, Text};
use crate::ui::table::{List, ROWS_PER_PAGE};
use crate::ui::url::Url;
use crate::visit::{Outcome, Visit};

const COLUMNS: &[Column] =
    &[Text("Group"), Text("Type"), Text("State"), Text("Topics"), Number("Members"), Number("Lag")];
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
    let tone = match name {
        "Stable" => Tone::Good,
        "Empty" | "Dead" | "Unknown" => Tone::Neutral,
        _ => Tone::Warn,
    };
    Cell::badge(name, tone)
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
        members = count_members(visit, &listed).await;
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
    if members.is_empty() {
        members = count_members(visit, &listed).await;
    }
    let rows = listed.iter().map(|group| {
        let count = Cell::count(members.get(&group.id).copied());
        vec![link(group), kind(group), state(&group.state), topic_names(&progress, group), count, lag(group)]
    });
    let empty =
        Empty::new("groups", "No groups", "A group appears when a consumer joins it or commits an offset.");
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

/// Returns the number of members of those groups that are empty or are described in time.
async fn count_members(visit: &Visit, listed: &[GroupListing]) -> HashMap<String, i64> {
    let (empty, active): (Vec<_>, Vec<_>) = listed.iter().partition(|group| group.state == "Empty");
    let mut counts: HashMap<_, _> = empty.iter().map(|group| (group.id.clone(), 0)).collect();
    let describe = async {
        for chunk in active.chunks(ROWS_PER_PAGE) {
            let calls: Vec<_> = chunk.iter().map(|group| groups::describe(visit.admin(), group)).collect();
            let described = join_all(calls).await;
            counts
                .extend(described.into_iter().flatten().map(|group| (group.id, group.members.len() as i64)));
        }
    };
    let _ = timeout(visit.detail_timeout(), describe).await;
    counts
}
