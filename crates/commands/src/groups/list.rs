//! `ottla groups list`: lists groups, and with `--lag` also their members and lag.

use std::collections::BTreeSet;

use anyhow::Result;
use ottla_admin::groups;
use ottla_admin::pattern::Glob;
use ottla_admin::survey::{self, Progress};
use ottla_admin::time_lag::{self, Cause};
use ottla_client::Admin;
use ottla_client::admin::{GroupFilter, GroupListing, GroupType, OffsetSpec};
use serde_json::Value;

use super::partitions::timeout;
use crate::table::{Format, Severity, Table};

const COLUMNS: &[&str] = &["group", "type", "protocol", "state"];
const WITH_LAG: &[&str] = &["group", "type", "protocol", "state", "members", "lag", "lag_seconds", "cause"];

#[derive(clap::Args)]
pub struct List {
    /// Group ids, or patterns with * and ? [default: all groups]
    groups: Vec<Glob>,
    /// Only groups in this state, such as Stable or Empty
    #[arg(long)]
    state: Option<String>,
    /// Only groups of these types: classic, consumer, share, streams
    #[arg(long = "type", value_name = "TYPES", value_delimiter = ',')]
    types: Vec<GroupType>,
    /// Add the number of members, the lag in records and in seconds, and its cause
    #[arg(long)]
    lag: bool,
}

pub async fn run(admin: &Admin, args: List, format: Format) -> Result<()> {
    let filter = GroupFilter { states: Vec::from_iter(args.state), types: args.types };
    let is_known = |state: &String| GroupFilter::STATES.iter().any(|known| known.eq_ignore_ascii_case(state));
    for state in filter.states.iter().filter(|state| !is_known(state)) {
        warning!("{state} is not a group state; the states are {}", GroupFilter::STATES.join(", "));
    }
    let mut listed = groups::list(admin, &args.groups).await?;
    listed.retain(|group| filter.matches(group));
    let table = if args.lag {
        with_lag(admin, &listed).await?
    } else {
        let mut table = Table::new(COLUMNS);
        listed.iter().for_each(|group| table.push(cells(group)));
        table
    };
    let is_all = args.groups.is_empty() && filter.states.is_empty() && filter.types.is_empty();
    table.print_or(format, if is_all { "there are no groups" } else { "no group matches" })
}

fn cells(group: &GroupListing) -> Vec<Value> {
    [&group.id, &group.kind, &group.protocol, &group.state].map(|text| text.as_str().into()).into()
}

async fn with_lag(admin: &Admin, listed: &[GroupListing]) -> Result<Table> {
    let (metadata, timeout) = (admin.metadata().await?, timeout(admin));
    let members = groups::count_members(admin, listed, timeout).await;
    let progress = Progress::fetch(admin, listed, timeout).await;
    let topics = Vec::from_iter(BTreeSet::from_iter(listed.iter().flat_map(|it| progress.topics_of(&it.id))));
    let ends = survey::offsets(admin, &metadata, &topics, OffsetSpec::Latest, timeout).await;
    let times = time_lag::of_listed(admin, listed, &progress, timeout).await;
    let (mut table, mut unknown) = (Table::new(WITH_LAG), Vec::new());
    for group in listed {
        let lag = progress.lag(&group.id, &metadata, &ends);
        unknown.extend(lag.is_none().then(|| group.id.escape_debug().to_string()));
        let oldest = times.get(&group.id).and_then(|it| it.oldest());
        let added = vec![
            members.get(&group.id).copied().into(),
            lag.filter(|_| !progress.topics_of(&group.id).is_empty()).into(),
            oldest.and_then(|it| it.seconds()).into(),
            oldest.and_then(|it| it.cause).map(Cause::name).into(),
        ];
        table.push([cells(group), added].concat());
        table.mark_if(oldest.is_some_and(|it| it.is_late()), Severity::Warning);
    }
    if let Some(first) = unknown.first() {
        let others =
            if unknown.len() > 1 { format!(" and of {} more", unknown.len() - 1) } else { String::new() };
        warning!("the lag of group {first}{others} is unknown; `ottla groups describe` shows why");
    }
    Ok(table)
}
