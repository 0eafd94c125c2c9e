//! `kafka-consumer-groups --describe`: offsets and lag, members, or states of groups of either protocol.

use std::collections::BTreeMap;

use ottla_admin::groups::{self, PartitionLag};
use ottla_client::Admin;
use ottla_client::admin::{GroupDescription, GroupMember};
use ottla_client::blocking::block_on;
use ottla_client::model::TopicPartition;

use super::super::super::options::Options;
use super::super::super::table;
use super::super::{Done, Failure, columns, print_error};
use super::group_ids;
use crate::escape;

pub fn describe(admin: &Admin, options: &Options) -> Done {
    let mut groups = BTreeMap::new();
    for id in group_ids(admin, options)? {
        let group = block_on(admin.describe_group(&id))?;
        groups.insert(id, group);
    }
    let verbose = options.has("verbose");
    for (id, group) in &groups {
        if options.has("members") {
            members(id, group, verbose)?;
        } else if options.has("state") {
            state(admin, id, group, verbose)?;
        } else {
            committed(admin, id, group, verbose)?;
        }
    }
    Ok(())
}

/// Prints the notice for the group's state, and returns whether there are rows to print.
fn has_rows(id: &str, group: &GroupDescription, rows: usize) -> Done<bool> {
    let id = escape::name(id);
    match group.state.as_str() {
        "Dead" => print_error(&format!("Consumer group '{id}' does not exist.")),
        "Empty" => eprintln!("\nConsumer group '{id}' has no active members."),
        "PreparingRebalance" | "CompletingRebalance" | "Assigning" | "Reconciling" => {
            eprintln!("\nWarning: Consumer group '{id}' is rebalancing.");
        }
        "Stable" => {}
        other => {
            let message = format!("Expected a valid consumer group state, but found '{other}'.");
            return Err(Failure::Message(message));
        }
    }
    Ok(group.state != "Dead" && rows > 0)
}

const NONE: &str = "-";

fn committed(admin: &Admin, id: &str, group: &GroupDescription, verbose: bool) -> Done {
    let rows = block_on(groups::lag(admin, group))?;
    if !has_rows(id, group, rows.len())? {
        return Ok(());
    }
    let mut lines: Vec<_> = rows.iter().map(|row| line(id, row, verbose)).collect();
    let mut header = vec![
        "GROUP",
        "TOPIC",
        "PARTITION",
        "CURRENT-OFFSET",
        "LOG-END-OFFSET",
        "LAG",
        "CONSUMER-ID",
        "HOST",
        "CLIENT-ID",
    ];
    if verbose {
        header.insert(3, "LEADER-EPOCH");
    }
    let count = header.len();
    let widest = |column: usize| table::width(15, lines.iter().map(|cells| cells[column].as_str()));
    let mut widths = vec![15; count];
    for column in [0, 1, count - 3, count - 2] {
        widths[column] = widest(column);
    }
    (widths[2], widths[count - 1]) = (10, 0);
    lines.insert(0, header.into_iter().map(str::to_owned).collect());
    for cells in lines {
        print!("\n{}", table::line(&cells, &widths));
    }
    println!();
    Ok(())
}

fn line(id: &str, row: &PartitionLag<'_>, verbose: bool) -> Vec<String> {
    let or_none = |number: Option<i64>| number.map_or(NONE.to_owned(), |number| number.to_string());
    let current = row.committed.as_ref();
    let mut cells = vec![id.to_owned(), row.partition.topic.to_string(), row.partition.partition.to_string()];
    if verbose {
        cells.push(or_none(current.map(|current| current.leader_epoch.0.into()).filter(|epoch| *epoch >= 0)));
    }
    cells.extend([current.map(|current| current.offset.0), row.end, row.lag()].map(or_none));
    cells.extend(
        row.owner.map_or([NONE; 3], |owner| [&*owner.id, &owner.host, &owner.client_id]).map(str::to_owned),
    );
    cells
}

fn members(id: &str, group: &GroupDescription, verbose: bool) -> Done {
    let rows = &group.members;
    let shown = has_rows(id, group, rows.len())?;
    let widest = |least, cell: fn(&GroupMember) -> &str| match shown {
        true => table::width(least, rows.iter().map(cell)),
        false => least,
    };
    let with_instance = rows.iter().any(|member| member.instance_id.is_some());
    let (assigned, target): (Vec<_>, Vec<_>) =
        rows.iter().map(|member| (assignment(&member.partitions), assignment(&member.target))).unzip();
    let mixed = rows.iter().any(|member| member.upgraded == Some(true))
        && rows.iter().any(|member| member.upgraded == Some(false));
    let mut widths = vec![
        table::width(15, std::iter::once(id).filter(|_| shown)),
        widest(15, |member| &member.id),
        widest(17, |member| instance_id(member)),
        widest(15, |member| &member.host),
        widest(15, |member| &member.client_id),
        15,
        15,
        table::width(20, assigned.iter().map(String::as_str)),
        15,
        table::width(20, target.iter().map(String::as_str)),
    ];
    let mut header = vec!["GROUP", "CONSUMER-ID", "GROUP-INSTANCE-ID", "HOST", "CLIENT-ID", "#PARTITIONS"];
    if verbose {
        header.extend(["CURRENT-EPOCH", "CURRENT-ASSIGNMENT", "TARGET-EPOCH", "TARGET-ASSIGNMENT"]);
        header.extend(mixed.then_some("UPGRADED"));
    }
    let mut lines = vec![header.into_iter().map(str::to_owned).collect::<Vec<_>>()];
    for (at, member) in rows.iter().enumerate() {
        let mut cells = [id, &member.id, instance_id(member), &member.host, &member.client_id]
            .map(str::to_owned)
            .to_vec();
        cells.push(member.partitions.len().to_string());
        if verbose {
            let epoch = |epoch: Option<i32>| epoch.map_or(NONE.to_owned(), |epoch| epoch.to_string());
            cells.extend([epoch(member.epoch), assigned[at].clone()]);
            cells.extend([epoch(group.assignment_epoch), target[at].clone()]);
            cells.extend(mixed.then(|| member.upgraded.map_or(NONE.to_owned(), |is| is.to_string())));
        }
        lines.push(cells);
    }
    if !with_instance {
        widths.remove(2);
        lines.iter_mut().for_each(|cells| drop(cells.remove(2)));
    }
    println!();
    // Apache Kafka's tool prints a space where the verbose columns would start.
    let end = if verbose { "" } else { " " };
    for cells in lines {
        println!("{}{end}", table::line(&cells, &widths));
    }
    Ok(())
}

fn instance_id(member: &GroupMember) -> &str {
    member.instance_id.as_deref().unwrap_or_default()
}

fn assignment(partitions: &[TopicPartition]) -> String {
    let text = columns::assignment(partitions);
    if text.is_empty() { NONE.to_owned() } else { text }
}

fn state(admin: &Admin, id: &str, group: &GroupDescription, verbose: bool) -> Done {
    if !has_rows(id, group, 1)? {
        return Ok(());
    }
    let coordinator = columns::coordinator(admin, group, "  ");
    let assignor = if group.assignor.is_empty() { NONE } else { &group.assignor };
    let members = group.members.len().to_string();
    let (first, second) =
        (table::width(15, [id].into_iter()), table::width(25, [coordinator.as_str()].into_iter()));
    let mut header = vec!["GROUP", "COORDINATOR (ID)", "ASSIGNMENT-STRATEGY", "STATE"];
    let mut cells = vec![id.to_owned(), coordinator, assignor.to_owned(), group.state.clone()];
    let mut widths = vec![first, second, 20, 20];
    if verbose {
        header.extend(["GROUP-EPOCH", "TARGET-ASSIGNMENT-EPOCH"]);
        let epoch = |epoch: Option<i32>| epoch.map_or(NONE.to_owned(), |epoch| epoch.to_string());
        cells.extend([epoch(group.epoch), epoch(group.assignment_epoch)]);
        widths.extend([15, 25]);
    }
    header.push("#MEMBERS");
    cells.push(members);
    print!("\n{}\n{}", table::line(&header, &widths), table::line(&cells, &widths));
    println!();
    Ok(())
}
