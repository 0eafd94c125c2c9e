//! `ottla groups describe`: prints groups with their members, offsets and lag.

use std::collections::HashMap;
use std::io::{self, Write};
use std::time::Duration;

use anyhow::Result;
use ottla_admin::cautions;
use ottla_admin::delivery::Deliveries;
use ottla_admin::groups::{self, GroupView};
use ottla_admin::pattern::Glob;
use ottla_admin::time_lag::{self, Cause, GroupTimeLag, Subject};
use ottla_admin::{pause, quantity};
use ottla_client::Admin;
use ottla_client::admin::{GroupDescription, GroupListing, TaskId};
use ottla_model::TopicPartition;
use serde_json::{Value, json};

use super::partitions::{self, Detail, Sample};
use crate::diagnosis::named;
use crate::escape;
use crate::exit::Failures;
use crate::table::{Format, Table, print_json};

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

#[derive(clap::Args)]
pub struct Describe {
    /// Group ids, or patterns with * and ? [default: all groups]
    groups: Vec<Glob>,
    /// List the members instead of the partitions
    #[arg(long)]
    members: bool,
    /// Add the records written and committed per second, measured over this time [default: 2s]
    #[arg(long, value_name = "PERIOD", num_args = 0..=1, default_missing_value = "2s", value_parser = quantity::period)]
    sample: Option<Duration>,
}

pub async fn run(admin: &Admin, args: &Describe, format: Format) -> Result<()> {
    let (mut described, mut subjects, mut failures) = (Vec::new(), Vec::new(), Failures::default());
    let listed = groups::list(admin, &args.groups).await?;
    if listed.is_empty() {
        note!("{}", if args.groups.is_empty() { "there are no groups" } else { "no group matches" });
    }
    let mut earlier = HashMap::new();
    if let Some(period) = args.sample.filter(|_| !listed.is_empty()) {
        for group in &listed {
            // The second attempt reports a failure.
            earlier.extend(Described::fetch(admin, group).await.ok().map(|(it, _)| (&group.id, it.sample)));
        }
        tokio::time::sleep(period).await;
    }
    for group in &listed {
        if let Some((found, subject)) = failures.check(&group.id, Described::fetch(admin, group).await) {
            if !found.unknown.is_empty() {
                let (id, unknown) = (group.id.escape_debug(), named(&found.unknown));
                warning!("the lag of group {id} is incomplete: it is unknown in {unknown}");
            }
            described.push(Described { earlier: earlier.remove(&group.id), ..found });
            subjects.push(subject);
        }
    }
    let times = time_lag::fetch(admin, &subjects, partitions::timeout(admin)).await;
    described.iter_mut().zip(times).for_each(|(group, times)| group.times = times);
    let detail = if args.sample.is_some() { Detail::Rates } else { Detail::Times };
    let printed = match format {
        Format::Json => print_json(&described.iter().map(|group| group.to_json(detail)).collect()),
        Format::Table => described.iter().try_for_each(|group| group.write(args.members, detail)),
    };
    failures.or(printed)
}

struct Described {
    group: GroupDescription,
    kind: String,
    sample: Sample,
    earlier: Option<Sample>,
    /// The partitions whose lag could not be read.
    unknown: Vec<TopicPartition>,
    times: GroupTimeLag,
    /// Set for a share group.
    deliveries: Option<Deliveries>,
    members: Table,
}

impl Described {
    /// Returns the group without its lag in time, and the argument with which that is fetched.
    async fn fetch(admin: &Admin, listed: &GroupListing) -> Result<(Self, Subject)> {
        let view = GroupView::fetch(admin, &listed.id, groups::type_of(listed)).await?;
        let (rows, paused) = pause::lag(admin, &view).await?;
        let cautions =
            cautions::fetch(admin, &view, &rows, paused.as_ref(), partitions::timeout(admin)).await;
        let (sample, subject) = (Sample::new(&rows, cautions, paused), Subject::described(&view, &rows));
        let (unknown, members) = (groups::unknown_lags(&admin.client().metadata(), &rows), members(&view));
        let deliveries = Deliveries::of_group(admin.client(), &view, &rows, partitions::timeout(admin)).await;
        let (kind, times) = (listed.kind.clone(), GroupTimeLag::default());
        Ok((
            Self { group: view.group, kind, sample, earlier: None, unknown, times, deliveries, members },
            subject,
        ))
    }

    /// Prints the group. The lag in time widens the table, so it appears only for a late group or with the rates.
    fn write(&self, members: bool, detail: Detail) -> Result<()> {
        let (mut out, findings) = (io::stdout().lock(), self.times.findings());
        let detail = if findings.is_empty() && detail == Detail::Times { Detail::Offsets } else { detail };
        let number = |number: Option<i64>| number.map_or("-".into(), |number| number.to_string());
        write!(
            out,
            "{}  state={}  coordinator={}  assignor={}  members={}  lag={}",
            escape::line(&self.group.id),
            self.group.state,
            self.group.coordinator.0,
            escape::line(if self.group.assignor.is_empty() { "-" } else { &self.group.assignor }),
            self.group.members.len(),
            number(self.sample.lag()),
        )?;
        if detail != Detail::Offsets {
            let (seconds, cause) = self.oldest();
            write!(out, "  lag_seconds={}  cause={}", number(seconds), cause.unwrap_or("-"))?;
        }
        writeln!(out)?;
        let deliveries = self.deliveries.as_ref().filter(|it| it.may_wait());
        match members {
            true => self.members.write(&mut out, "  ")?,
            false => {
                let is_paused = self.sample.paused.as_ref().is_some_and(|paused| !paused.is_empty());
                let table = self.partitions(deliveries, detail).without(partitions::ONLY_IN_JSON);
                table.without(if is_paused { &[] } else { partitions::OF_PAUSES }).write(&mut out, "  ")?
            }
        }
        let pauses = deliveries
            .and_then(Deliveries::pauses)
            .map(|it| format!("back-off pauses between deliveries: {it}"));
        let findings = findings
            .into_iter()
            .map(|finding| finding.sentence)
            .chain(cautions::sentences(&self.sample.cautions));
        let waits = deliveries.into_iter().flat_map(|it| it.obstacles().into_iter().chain(it.holders()));
        let mut sentences = findings.chain(waits).chain(pauses);
        sentences.try_for_each(|sentence| Ok(writeln!(out, "  {}", escape::line(&sentence))?))
    }

    /// Returns the lag in seconds and the cause of the partition with the oldest next record.
    fn oldest(&self) -> (Option<i64>, Option<&'static str>) {
        self.times.oldest().map_or((None, None), |oldest| (oldest.seconds(), oldest.cause.map(Cause::name)))
    }

    fn partitions(&self, deliveries: Option<&Deliveries>, detail: Detail) -> Table {
        self.sample.table(&self.times, deliveries, self.earlier.as_ref(), detail)
    }

    fn to_json(&self, detail: Detail) -> Value {
        let (lag_seconds, cause) = self.oldest();
        json!({
            "group": self.group.id,
            "type": self.kind,
            "state": self.group.state,
            "coordinator": self.group.coordinator.0,
            "assignor": self.group.assignor,
            "lag": self.sample.lag(),
            "lag_seconds": lag_seconds,
            "cause": cause,
            "members": self.members.to_json(),
            "partitions": self.partitions(self.deliveries.as_ref(), detail).to_json(),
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
