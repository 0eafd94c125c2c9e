//! `kafka-share-groups --describe`: start offsets and lag, members, or states.

use std::collections::BTreeMap;

use ottla_client::Admin;
use ottla_client::admin::{GroupDescription, GroupType};
use ottla_client::blocking::block_on;

use super::super::super::java;
use super::super::super::options::Options;
use super::super::columns::{Columns, assignment, coordinator, or_dash};
use super::super::{Done, list};
use crate::escape;

pub fn describe(admin: &Admin, options: &Options) -> Done {
    let mut groups = BTreeMap::new();
    for id in list::chosen(admin, options, GroupType::Share)? {
        let group = block_on(admin.describe_share_group(&id))?;
        groups.insert(id, group);
    }
    for group in groups.values() {
        if group.state == "Empty" && (options.has("members") || options.has("state")) {
            eprintln!("\nShare group '{}' has no active members.", escape::name(&group.id));
        }
        let columns = match () {
            () if options.has("members") => members(group),
            () if options.has("state") => state(admin, group),
            () => offsets(admin, group)?,
        };
        if !columns.is_empty() {
            print!("\n{}", columns.text(options.has("verbose")));
        }
    }
    Ok(())
}

fn offsets(admin: &Admin, group: &GroupDescription) -> Done<Columns> {
    let mut rows = Vec::new();
    for (partition, offset) in block_on(admin.share_offsets(&group.id))? {
        match offset {
            Ok(offset) => rows.push((partition, offset.start.map(|start| (start, offset)))),
            Err(error) => eprintln!("WARN Skipping {partition}: {}", java::message(&error)),
        }
    }
    if rows.is_empty() {
        println!("\nShare group '{}' has no offset information.", escape::name(&group.id));
    }
    let known = || rows.iter().map(|(_, known)| *known);
    let epochs =
        known().map(|known| known.map(|(_, offset)| offset.leader_epoch.0).filter(|epoch| *epoch >= 0));
    Ok(Columns::default()
        .fitted("GROUP", 15, rows.iter().map(|_| &group.id))
        .fitted("TOPIC", 15, rows.iter().map(|(partition, _)| &partition.topic))
        .fixed("PARTITION", 10, rows.iter().map(|(partition, _)| partition.partition))
        .verbose("LEADER-EPOCH", 13, epochs.map(or_dash))
        .fixed("START-OFFSET", 13, known().map(|known| or_dash(known.map(|(start, _)| start.0))))
        .fixed("LAG", 0, known().map(|known| or_dash(known.and_then(|(_, offset)| offset.lag)))))
}

fn members(group: &GroupDescription) -> Columns {
    let mut members: Vec<_> = group.members.iter().collect();
    members.sort_by_key(|member| &member.id);
    Columns::default()
        .fitted("GROUP", 15, members.iter().map(|_| &group.id))
        .fitted("CONSUMER-ID", 15, members.iter().map(|member| &member.id))
        .fitted("HOST", 15, members.iter().map(|member| &member.host))
        .fitted("CLIENT-ID", 15, members.iter().map(|member| &member.client_id))
        .fixed("#PARTITIONS", 12, members.iter().map(|member| member.partitions.len()))
        .verbose("MEMBER-EPOCH", 13, members.iter().map(|member| or_dash(member.epoch)))
        .fixed("ASSIGNMENT", 0, members.iter().map(|member| assignment(&member.partitions)))
}

fn state(admin: &Admin, group: &GroupDescription) -> Columns {
    Columns::default()
        .fitted("GROUP", 15, [&group.id])
        .fitted("COORDINATOR (ID)", 25, [coordinator(admin, group, "  ")])
        .fixed("STATE", 15, [&group.state])
        .verbose("GROUP-EPOCH", 12, [or_dash(group.epoch)])
        .verbose("ASSIGNMENT-EPOCH", 17, [or_dash(group.assignment_epoch)])
        .fixed("#MEMBERS", 0, [group.members.len()])
}
