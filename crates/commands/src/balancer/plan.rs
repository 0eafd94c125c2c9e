//! `ottla balancer plan`: the load of each broker before and after, and the moves.

use std::collections::BTreeMap;
use std::io::{self, Write};

use anyhow::Result;
use ottla_admin::balancer::{self, Settings, TIMEOUT};
use ottla_admin::units::{self, plural};
use ottla_balancer::{Goal, Move, Plan};
use ottla_client::Admin;
use ottla_model::NodeId;
use serde_json::{Value, json};

use crate::moves::{self, Overrides, ids};
use crate::table::{Format, Table, print_json};

/// The most moves that a terminal gets one by one.
const LISTED_MAX: usize = 20;

#[derive(clap::Args)]
pub struct Args {
    /// Plan as if these brokers were retiring
    #[arg(long, value_name = "ID", num_args = 1.., value_delimiter = ',')]
    retire: Vec<i32>,
    #[command(flatten)]
    overrides: Overrides,
}

pub async fn run(admin: &Admin, args: &Args, format: Format) -> Result<()> {
    let snapshot = balancer::snapshot(admin, TIMEOUT).await?;
    let settings = Settings::read(admin, TIMEOUT).await?;
    let retiring = args.retire.iter().copied().map(NodeId).collect();
    balancer::require_known(&snapshot, &retiring)?;
    let mut config = settings.config(&args.overrides.configs())?;
    config.retiring_brokers.extend(retiring);
    args.overrides.warn_of_hidden(&settings);
    let plan = balancer::plan(&config, &snapshot);
    let printed = match format {
        Format::Json => print_json(&json!({
            "brokers": brokers(&plan).to_json(),
            "bytes": plan.bytes(),
            "moves": Value::from_iter(plan.moves.iter().map(moves::to_json)),
            "obstacles": plan.obstacles,
            "suspended": plan.suspended,
            "warnings": plan.warnings,
        })),
        Format::Table => write(&plan, format),
    };
    for (id, _) in
        snapshot.brokers.iter().filter(|(_, broker)| !broker.is_fenced && broker.log_dirs.is_none())
    {
        warning!("broker {id} has not described its log directories, so it receives no replicas");
    }
    plan.obstacles.iter().chain(&plan.warnings).for_each(|text| warning!("{text}"));
    if let Some(reason) = &plan.suspended {
        warning!("only retiring brokers and full disks are planned for: {reason}");
    }
    match snapshot.partitions().filter(|(.., partition)| partition.is_reassigning()).count() {
        0 => {}
        count => note!("the plan starts from the result of {} in progress", plural(count, "reassignment")),
    }
    printed
}

fn brokers(plan: &Plan) -> Table {
    let mut table = Table::new(&[
        "broker",
        "rack",
        "replicas",
        "replicas_after",
        "leaders",
        "leaders_after",
        "bytes",
        "bytes_after",
        "capacity_bytes",
    ]);
    for broker in &plan.brokers {
        let (before, after) = (broker.before, broker.after);
        table.row([
            broker.id.0.into(),
            broker.rack.clone().into(),
            before.replicas.into(),
            after.replicas.into(),
            before.leaders.into(),
            after.leaders.into(),
            before.bytes.into(),
            after.bytes.into(),
            broker.capacity_bytes.into(),
        ]);
    }
    table
}

fn write(plan: &Plan, format: Format) -> Result<()> {
    let mut out = io::stdout().lock();
    brokers(plan).write(&mut out, "")?;
    if plan.moves.is_empty() {
        return Ok(writeln!(out, "\nno moves")?);
    }
    writeln!(out, "\n{}, {} to copy\n", plural(plan.moves.len(), "move"), units::bytes(plan.bytes() as f64))?;
    let listed = if format.is_for_person() { plan.moves.len().min(LISTED_MAX) } else { plan.moves.len() };
    let mut table = Table::new(&["topic", "partition", "replicas", "target", "bytes", "reason"]);
    for it in &plan.moves[..listed] {
        let target = it
            .dir
            .as_ref()
            .map_or_else(|| ids(&it.target), |dir| format!("{}:{}", dir.broker, dir.to).into());
        let (topic, partition) = ((&*it.partition.topic).into(), it.partition.partition.into());
        table.row([topic, partition, ids(&it.replicas), target, it.bytes.into(), it.reason.as_str().into()]);
    }
    table.write(&mut out, "")?;
    if listed < plan.moves.len() {
        writeln!(out, "and {} more; a pipe or --output json gets them all\n", plan.moves.len() - listed)?;
        by_goal(&plan.moves).write(&mut out, "")?;
    }
    Ok(())
}

fn by_goal(moves: &[Move]) -> Table {
    let mut sums = BTreeMap::<Goal, (usize, u64)>::new();
    for it in moves {
        let (count, bytes) = sums.entry(it.goal).or_default();
        (*count, *bytes) = (*count + 1, *bytes + it.bytes);
    }
    let mut table = Table::new(&["goal", "moves", "bytes"]);
    sums.into_iter()
        .for_each(|(goal, (count, bytes))| table.row([goal.name().into(), count.into(), bytes.into()]));
    table
}
