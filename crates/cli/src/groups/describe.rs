//! `ottla groups describe`: prints groups with their members, offsets and lag.

use std::io::{self, Write};

use anyhow::Result;
use ottla_admin::groups::{self, GroupView};
use ottla_admin::pattern::Glob;
use ottla_client::Admin;
use ottla_client::admin::{GroupDescription, GroupListing, GroupMember, TaskId};
use ottla_model::TopicPartition;
use serde_json::{Value, json};

use crate::diagnosis::named;
use crate::escape;
use crate::exit::Failures;
use crate::table::{Format, Severity, Table, print_json};

const PARTITION: &[&str] =
    &["topic", "partition", "committed_offset", "log_end_offset", "lag", "member_id", "client_id", "host"];
const MEMBER: &[&str] = &["member_id", "instance_id", "client_id", "host", "partitions", "assignment"];
const STREAMS_MEMBER: &[&str] = &[
    "member_id",
    "instance_id",
    "client_id",
    "host",
    "partitions",
    "assignment",
    "process_id",
    "endpoint",
    "active_tasks",
    "standby_tasks",
];

pub async fn run(admin: &Admin, patterns: &[Glob], members: bool, format: Format) -> Result<()> {
    let (mut described, mut failures) = (Vec::new(), Failures::default());
    let listed = groups::list(admin, patterns).await?;
    if listed.is_empty() {
        note!("{}", if patterns.is_empty() { "there are no groups" } else { "no group matches" });
    }
    for group in &listed {
        described.extend(failures.check(&group.id, Described::fetch(admin, group).await));
    }
    let printed = match format {
        Format::Json => print_json(&described.iter().map(Described::to_json).collect()),
        Format::Table => write(&described, members),
    };
    failures.or(printed)
}

fn write(described: &[Described], members: bool) -> Result<()> {
    let mut out = io::stdout().lock();
    for group in described {
        let lag = group.lag.map_or("-".into(), |lag| lag.to_string());
        writeln!(
            out,
            "{}  state={}  coordinator={}  assignor={}  members={}  lag={lag}",
            escape::line(&group.group.id),
            group.group.state,
            group.group.coordinator.0,
            escape::line(if group.group.assignor.is_empty() { "-" } else { &group.group.assignor }),
            group.group.members.len()
        )?;
        match members {
            true => group.members.write(&mut out, "  ")?,
            false => group.partitions.write(&mut out, "  ")?,
        }
    }
    Ok(())
}

struct Described {
    group: GroupDescription,
    kind: String,
    /// The total lag; `None` if no partition has a known lag.
    lag: Option<i64>,
    partitions: Table,
    members: Table,
}

impl Described {
    async fn fetch(admin: &Admin, listed: &GroupListing) -> Result<Self> {
        let view = GroupView::fetch(admin, &listed.id, groups::type_of(listed)).await?;
        let mut partitions = Table::new(PARTITION);
        let mut total = None;
        let rows = view.lag(admin).await?;
        let unknown = groups::unknown_lags(&admin.client().metadata(), &rows);
        if !unknown.is_empty() {
            warning!(
                "the lag of group {} is incomplete: it is unknown in {}",
                listed.id.escape_debug(),
                named(&unknown)
            );
        }
        for row in rows {
            let lag = row.lag().map(|lag| lag.max(0));
            total = lag.map(|lag| lag + total.unwrap_or(0)).or(total);
            let word = |field: fn(&GroupMember) -> &str| row.owner.map(field).into();
            partitions.row([
                (&*row.partition.topic).into(),
                row.partition.partition.into(),
                row.committed.map(|committed| committed.offset.0).into(),
                row.end.into(),
                lag.into(),
                word(|member| &member.id),
                word(|member| &member.client_id),
                word(|member| &member.host),
            ]);
            partitions.mark_if(lag > Some(0), Severity::Warning);
            partitions.mark_if(row.end.is_none(), Severity::Error);
        }
        partitions.total(&["committed_offset", "log_end_offset", "lag"]);
        let members = members(&view);
        Ok(Self { group: view.group, kind: listed.kind.clone(), lag: total, partitions, members })
    }

    fn to_json(&self) -> Value {
        json!({
            "group": self.group.id,
            "type": self.kind,
            "state": self.group.state,
            "coordinator": self.group.coordinator.0,
            "assignor": self.group.assignor,
            "lag": self.lag,
            "members": self.members.to_json(),
            "partitions": self.partitions.to_json(),
        })
    }
}

fn members(view: &GroupView) -> Table {
    let mut table = Table::new(if view.streams.is_some() { STREAMS_MEMBER } else { MEMBER });
    for (at, member) in view.group.members.iter().enumerate() {
        let mut assignment: Vec<_> = member.partitions.iter().map(TopicPartition::to_string).collect();
        assignment.sort();
        let mut cells: Vec<Value> = vec![
            member.id.as_str().into(),
            member.instance_id.clone().into(),
            member.client_id.as_str().into(),
            member.host.as_str().into(),
            member.partitions.len().into(),
            assignment.into(),
        ];
        if let Some(member) = view.streams.as_ref().map(|streams| &streams.members[at]) {
            let tasks = |tasks: &[TaskId]| tasks.iter().map(TaskId::to_string).collect();
            cells.extend([member.process_id.as_str().into(), member.endpoint.clone().into()]);
            cells.extend::<[Value; 2]>([tasks(&member.tasks.active), tasks(&member.tasks.standby)]);
        }
        table.push(cells);
    }
    table.total(&["partitions"]);
    table
}
