//! `kafka-streams-groups --describe`: lag, members with their tasks, or states.

use ottla_admin::groups::GroupView;
use ottla_admin::offsets::{self, Leaderless};
use ottla_client::Admin;
use ottla_client::admin::{GroupDescription, GroupType, OffsetSpec, StreamsGroupDescription, TaskId, Tasks};
use ottla_client::blocking::block_on;

use super::super::super::options::Options;
use super::super::super::table;
use super::super::columns::{Columns, coordinator, or_dash};
use super::super::{Done, list, print_error};

pub fn describe(admin: &Admin, options: &Options) -> Done {
    let verbose = options.has("verbose");
    for id in list::chosen(admin, options, GroupType::Streams)? {
        let view = block_on(GroupView::fetch(admin, &id, GroupType::Streams))?;
        let columns = match &view.streams {
            _ if options.has("state") => state(admin, &view.group),
            _ if view.group.members.is_empty() => continue,
            Some(group) if options.has("members") => members(group, verbose),
            _ => lag(admin, &view, verbose)?,
        };
        print!("{}", columns.text(verbose));
    }
    Ok(())
}

/// Shows the inputs of the active tasks. Without a committed offset, the lag counts from the log start offset.
fn lag(admin: &Admin, view: &GroupView, verbose: bool) -> Done<Columns> {
    let mut rows = block_on(view.lag(admin))?;
    rows.retain(|row| row.owner.is_some());
    let uncommitted = rows.iter().filter(|row| row.committed.is_none()).map(|row| row.partition.clone());
    let uncommitted: Vec<_> = uncommitted.collect();
    let starts = block_on(offsets::lookup(admin, &uncommitted, OffsetSpec::Earliest, Leaderless::Skip))?;
    let lags = rows
        .iter()
        .map(|row| row.lag().or_else(|| Some(row.end? - (*starts.get(&row.partition)?)?.offset.0)));
    let commits = || rows.iter().map(|row| row.committed.as_ref());
    let epochs =
        commits().map(|commit| commit.map(|commit| commit.leader_epoch.0).filter(|epoch| *epoch >= 0));
    Ok(Columns::default()
        .fixed("GROUP", view.group.id.chars().count().max(15), rows.iter().map(|_| &view.group.id))
        .fitted("TOPIC", 15, rows.iter().map(|row| &row.partition.topic))
        .fixed("PARTITION", 10, rows.iter().map(|row| row.partition.partition))
        .verbose("CURRENT-OFFSET", 15, commits().map(|commit| or_dash(commit.map(|commit| commit.offset.0))))
        .verbose("LEADER-EPOCH", 15, epochs.map(or_dash))
        .verbose("LOG-END-OFFSET", 15, rows.iter().map(|row| or_dash(row.end)))
        .fixed("OFFSET-LAG", if verbose { 15 } else { 0 }, lags.map(or_dash)))
}

fn members(group: &StreamsGroupDescription, verbose: bool) -> Columns {
    let members = || group.members.iter();
    let assignments = members().map(|member| match verbose {
        true => tasks("", &member.tasks) + &tasks("TARGET-", &member.target),
        false => tasks("", &member.tasks),
    });
    Columns::default()
        .fitted("GROUP", 15, members().map(|_| &group.id))
        .verbose("TARGET-ASSIGNMENT-EPOCH", 25, members().map(|_| group.assignment_epoch))
        .verbose("TOPOLOGY-EPOCH", 14, members().map(|_| or_dash(group.topology_epoch)))
        .fitted("MEMBER", 15, members().map(|member| &member.id))
        .verbose(
            "MEMBER-PROTOCOL",
            15,
            members().map(|member| if member.is_classic { "classic" } else { "streams" }),
        )
        .verbose("MEMBER-EPOCH", 15, members().map(|member| member.epoch))
        .fitted("PROCESS", 15, members().map(|member| &member.process_id))
        .fitted("CLIENT-ID", 15, members().map(|member| &member.client_id))
        .fixed("ASSIGNMENTS", 0, assignments)
}

/// Returns tasks as `ACTIVE: 0:[0,1]; 1:[2]; STANDBY: 1:[0]; `.
fn tasks(prefix: &str, tasks: &Tasks) -> String {
    let mut text = String::new();
    for (role, tasks) in [("ACTIVE", &tasks.active), ("STANDBY", &tasks.standby), ("WARMUP", &tasks.warmup)] {
        if !tasks.is_empty() {
            text += &format!("{prefix}{role}: ");
        }
        for tasks in tasks.chunk_by(|a: &TaskId, b| a.subtopology == b.subtopology) {
            let partitions: Vec<_> = tasks.iter().map(|task| task.partition).collect();
            text += &format!("{}:[{}]; ", tasks[0].subtopology, table::joined(&partitions));
        }
    }
    text
}

fn state(admin: &Admin, group: &GroupDescription) -> Columns {
    if group.state == "Empty" {
        print_error(&format!("Streams group '{}' has no active members.", group.id));
    }
    Columns::default()
        .fitted("GROUP", 15, [&group.id])
        .fitted("COORDINATOR (ID)", 25, [coordinator(admin, group, " ")])
        .fixed("STATE", 25, [&group.state])
        .verbose("GROUP-EPOCH", 15, [or_dash(group.epoch)])
        .verbose("TARGET-ASSIGNMENT-EPOCH", 25, [or_dash(group.assignment_epoch)])
        .fixed("#MEMBERS", 0, [group.members.len()])
}
