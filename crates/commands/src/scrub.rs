//! `ottla scrub`: verifies stored replicas, shows their damage, and gives up offsets of which no copy is left.

mod accept_loss;

use std::io::{self, Write};
use std::time::Duration;

use anyhow::{Result, bail};
use ottla_admin::scrub::{Damage, Replicas, Reports, State};
use ottla_admin::selection::{self, Selection};
use ottla_admin::units::plural;
use ottla_client::{Admin, ClientConfig};
use serde_json::json;

use crate::connect::{self, Actions, Options};
use crate::table::{Format, Severity, Table, print_json};
use crate::utc::Timestamp;
use crate::{progress, select};

/// The time that a node has to report, after which its replicas are unknown.
const TIMEOUT: Duration = Duration::from_secs(10);

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// Verify replicas on their disks now, and repair their damage
    Run {
        /// Topics with optional partitions: orders, orders:0,3-5
        #[arg(value_name = "TOPIC[:PARTITIONS]", required_unless_present = "all", value_parser = select::partitions)]
        topics: Vec<Selection>,
        /// Scrub all replicas, and the metadata log
        #[arg(long, conflicts_with = "topics")]
        all: bool,
        /// Wait for each pass and for one attempt at each repair, and fail if damage remains
        #[arg(long)]
        wait: bool,
    },
    /// Show the progress of the scrub in each log directory, the damaged ranges, and the files kept aside
    Status {
        /// Show only the damage of these topics
        #[arg(value_name = "TOPIC", value_parser = select::partitions)]
        topics: Vec<Selection>,
    },
    /// Give up the damaged offsets of which no copy is left, so that consumers can pass them
    AcceptLoss(accept_loss::Args),
}

pub fn run(Args { connection, action }: Args) -> Result<()> {
    connect::run(async {
        match &action {
            Action::Run { topics, wait: false, .. } => start(&connection, topics).await,
            Action::Run { topics, wait: true, .. } => start_and_wait(&connection, topics).await,
            Action::Status { topics } => status(&connection, topics).await,
            Action::AcceptLoss(args) => accept_loss::run(&connection, args).await,
        }
    })
}

/// Controllers have only the metadata log, so naming a topic needs brokers.
fn config(connection: &Options, topics: &[Selection]) -> Result<ClientConfig> {
    if topics.is_empty() { connection.config_anywhere(&[], &[]) } else { connection.config(&[], &[]) }
}

/// Connects, and selects the replicas of `topics`, or all if there are none.
async fn resolve(connection: &Options, topics: &[Selection]) -> Result<(Admin, Replicas)> {
    let admin = connection.admin_with(&config(connection, topics)?).await?;
    let topics = selection::match_globs(&admin, topics).await?;
    let metadata = selection::metadata_for(&admin, &topics).await?;
    let replicas = match topics.is_empty() {
        true => Replicas::all(&metadata),
        false => Replicas::of(&metadata, &selection::partitions(&metadata, &topics)?),
    };
    Ok((admin, replicas))
}

async fn start(connection: &Options, topics: &[Selection]) -> Result<()> {
    let (admin, replicas) = resolve(connection, topics).await?;
    let reports = Reports::start(admin.client(), &replicas, admin.client().api_timeout()).await?;
    let summary = format!("requested a scrub of {}", plural(reports.replicas(), "replica"));
    let printed = print_run(&reports, &summary, connection.output);
    if !reports.describe_unknown().is_empty() {
        bail!("the request has not reached every replica");
    }
    printed
}

async fn start_and_wait(connection: &Options, topics: &[Selection]) -> Result<()> {
    let (admin, replicas) = resolve(connection, topics).await?;
    let started = Reports::start(admin.client(), &replicas, admin.client().api_timeout()).await?;
    let bar = progress::bar("replicas", Some(started.replicas() as u64));
    let show =
        move |now: &Reports| bar.set_position(now.replicas().saturating_sub(now.pending_replicas()) as u64);
    let reports = started.wait(admin.client(), &replicas, TIMEOUT, show).await?;
    let summary = format!("scrubbed {}", plural(reports.replicas(), "replica"));
    let printed = print_run(&reports, &summary, connection.output);
    match reports.damaged_replicas() {
        Some(count @ 1..) => bail!("damage remains in {}", plural(count, "replica")),
        _ if !reports.describe_unknown().is_empty() => bail!("not every replica was scrubbed"),
        _ => printed,
    }
}

async fn status(connection: &Options, topics: &[Selection]) -> Result<()> {
    let (admin, replicas) = resolve(connection, topics).await?;
    let replicas = replicas.on_all_nodes(&admin.client().metadata());
    let reports = Reports::fetch(admin.client(), &replicas, TIMEOUT).await?;
    if reports.responses.is_empty()
        && reports.unsupported.is_empty()
        && let Some(error) = reports.failures.values().next()
    {
        return Err(error.clone().into());
    }
    let kept = kept_table(&reports.kept_files(admin.client(), &replicas, TIMEOUT).await);
    match connection.output {
        Format::Json => {
            let mut json = to_json(&reports);
            json["kept_files"] = json!(kept.to_json());
            print_json(&json)?;
        }
        Format::Table => {
            directory_table(&reports).print(Format::Table)?;
            print_section(&damage_table(&reports.damage()))?;
            print_section(&kept)?;
        }
    }
    if reports.damaged_replicas() == Some(0) {
        note!("no damage is known in {}", plural(reports.replicas(), "replica"));
    }
    reports.describe_overdue().iter().for_each(|line| note!("{line}"));
    explain(&reports);
    Ok(())
}

fn print_run(reports: &Reports, summary: &str, format: Format) -> Result<()> {
    let printed = match format {
        Format::Json => print_json(&to_json(reports)),
        Format::Table => {
            println!("{summary}");
            print_section(&damage_table(&reports.damage()))
        }
    };
    explain(reports);
    printed
}

fn to_json(reports: &Reports) -> serde_json::Value {
    let (directories, damage) = (directory_table(reports), damage_table(&reports.damage()));
    json!({"directories": directories.to_json(), "damage": damage.to_json()})
}

fn print_section(table: &Table) -> Result<()> {
    if table.is_empty() {
        return Ok(());
    }
    writeln!(io::stdout())?;
    table.print(Format::Table)
}

/// Prints the causes and the remedies of the damage, and the replicas that the output lacks.
fn explain(reports: &Reports) {
    [State::Lost, State::Waiting]
        .into_iter()
        .flat_map(|it| reports.describe(it))
        .for_each(|line| note!("{line}"));
    remark_on_omissions(reports);
}

fn remark_on_omissions(reports: &Reports) {
    reports
        .describe_hidden()
        .into_iter()
        .chain(reports.describe_unknown())
        .for_each(|line| warning!("{line}"));
    if let Some(line) = reports.describe_unsupported() {
        note!("{line}");
    }
}

fn directory_table(reports: &Reports) -> Table {
    let mut table = Table::new(&["broker", "directory", "bytes_left", "oldest_pass"]);
    for (node, it) in reports.directories() {
        let oldest_pass = (it.oldest_pass_ms >= 0).then(|| Timestamp(it.oldest_pass_ms).to_string());
        table.row([node.0.into(), it.path.as_str().into(), it.bytes_left.into(), oldest_pass.into()]);
    }
    table
}

fn damage_table(damage: &[Damage]) -> Table {
    let mut table = Table::new(&[
        "broker",
        "topic",
        "partition",
        "first_offset",
        "last_offset",
        "kind",
        "state",
        "file",
        "since",
        "waiting_for",
    ]);
    for it in damage {
        table.row([
            it.node.0.into(),
            (&*it.partition.topic).into(),
            it.partition.partition.into(),
            (*it.offsets.start()).into(),
            (*it.offsets.end()).into(),
            it.kind.as_str().into(),
            it.state.name().into(),
            it.file.as_str().into(),
            it.since.to_string().into(),
            selection::ids(&it.waiting_for).into(),
        ]);
        table.mark_if(it.state == State::Waiting, Severity::Warning);
        table.mark_if(it.state == State::Lost, Severity::Error);
    }
    table
}

fn kept_table(kept: &[Damage]) -> Table {
    let mut table =
        Table::new(&["broker", "topic", "partition", "first_offset", "last_offset", "kind", "kept_file"]);
    for it in kept {
        let of_log = (!it.partition.topic.is_empty()).then_some(it);
        let offsets = of_log.map(|it| &it.offsets).filter(|offsets| !offsets.is_empty());
        table.row([
            it.node.0.into(),
            of_log.map(|it| it.partition.topic.to_string()).into(),
            of_log.map(|it| it.partition.partition).into(),
            offsets.map(|it| *it.start()).into(),
            offsets.map(|it| *it.end()).into(),
            it.kind.as_str().into(),
            it.file.as_str().into(),
        ]);
    }
    table
}
