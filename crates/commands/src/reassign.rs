//! `ottla reassign`: plans, starts, watches, throttles and cancels partition reassignments.
//!
//! A plan is a JSON file in the format of `kafka-reassign-partitions`.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use ottla_admin::reassign::file::{self, Dialect, ReassignmentFile};
use ottla_admin::reassign::progress::transfers;
use ottla_admin::reassign::rebalance::Rebalance;
use ottla_admin::reassign::throttle::{self, ThrottlePlan};
use ottla_admin::reassign::{self, Assignment};
use ottla_admin::selection::{self, Selection};
use ottla_admin::units::plural;
use ottla_client::Admin;
use ottla_client::admin::{PartitionResults, ReplicationFactorChange};
use ottla_model::TopicPartition;

use crate::confirm::Consent;
use crate::connect::Actions;
use crate::exit::{Usage, usage};
use crate::outcomes::Outcomes;
use crate::table::{Format, Table, print_json};
use crate::{progress, quantity, select};

/// How often the reassignments in progress are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const IDLE: &str = "no reassignment is in progress";

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// Print a plan that spreads partitions evenly over brokers and moves as few replicas as possible
    Generate {
        /// Topics with optional partitions: orders, orders:0,3-5
        #[arg(required = true, value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
        topics: Vec<Selection>,
        /// The target brokers, such as 1,2,3; cordoned ones are left out [default: all live brokers]
        #[arg(long, value_name = "IDS", value_parser = |ids: &str| select::numbers(ids).map(Brokers))]
        brokers: Option<Brokers>,
        /// The new replication factor [default: unchanged]
        #[arg(short, long, alias = "replication-factor", value_parser = clap::value_parser!(u16).range(1..))]
        replication: Option<u16>,
    },
    /// Start the reassignments of a plan
    Execute {
        /// The plan file, or - for stdin
        plan: PathBuf,
        /// Save the current assignment to this file, as a plan for a rollback
        #[arg(long, value_name = "FILE")]
        rollback: Option<PathBuf>,
        /// Limit each broker's reassignment traffic to this many bytes per second, such as 50MB; --wait removes the
        /// throttle afterwards
        #[arg(long, value_name = "BYTES", value_parser = quantity::rate)]
        throttle: Option<u64>,
        /// Wait until all reassignments have finished
        #[arg(short, long)]
        wait: bool,
        /// Also remove a replica that a repair waits for, which may have the only intact copy of some records
        #[arg(long)]
        force: bool,
    },
    /// List the reassignments in progress, with the bytes that are left to copy
    List,
    /// Wait until all reassignments have finished, then remove the throttles
    Wait,
    /// Cancel reassignments in progress
    Cancel {
        /// Topics with optional partitions: orders, orders:0,3-5 [default: all reassignments]
        #[arg(value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
        topics: Vec<Selection>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Throttle the reassignments in progress, or remove the throttle
    Throttle {
        /// Bytes per second for each broker, such as 50MB, or `none`
        #[arg(value_parser = rate)]
        rate: Rate,
    },
}

/// Broker ids.
#[derive(Clone)]
pub struct Brokers(Vec<i32>);

/// Bytes per second, or no throttle.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rate(Option<u64>);

/// Writes the rollback plan. Never overwrites a different one, whose partitions may have moved since.
pub fn write_rollback(path: &Path, text: &str) -> io::Result<()> {
    if fs::metadata(path).is_ok_and(|known| known.is_file() && known.len() > 0) {
        if fs::read_to_string(path)? == text {
            return Ok(());
        }
        let message = "the file already contains a different rollback plan; choose another file";
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, message));
    }
    fs::write(path, text).inspect_err(|_| drop(fs::write(path, "")))
}

fn rate(text: &str) -> Result<Rate, String> {
    match text {
        "none" => Ok(Rate(None)),
        _ => quantity::rate(text).map(|rate| Rate(Some(rate))).map_err(|expected| expected + ", or none"),
    }
}

pub fn run(args: Args) -> Result<()> {
    args.run(async |admin, action, format| match action {
        Action::Generate { topics, brokers, replication } => {
            let topics = selection::match_globs(&admin, &topics).await?;
            let metadata = selection::metadata_for(&admin, &topics).await?;
            let ongoing = admin.list_partition_reassignments(None).await?;
            let current = reassign::current(&metadata, &selection::partitions(&metadata, &topics)?)?;
            let brokers = brokers.map_or_else(|| Vec::from_iter(selection::brokers(&metadata)), |ids| ids.0);
            selection::require_brokers(&metadata, brokers.iter().copied())?;
            let mut rebalance = Rebalance::over(&admin, &metadata, &brokers, |text| warning!("{text}")).await;
            rebalance.replication = replication.map(usize::from);
            print_json(&file::to_json(&rebalance.plan(&reassign::before(current, &ongoing))?, None))
        }
        Action::Execute { plan, rollback, throttle, wait, force } => {
            let target = read(&plan)?;
            let ongoing = admin.list_partition_reassignments(None).await?;
            let before =
                reassign::before(reassign::current(&*admin.metadata().await?, target.keys())?, &ongoing);
            if let Some(path) = rollback {
                let text = serde_json::to_string_pretty(&file::to_json(&before, None))? + "\n";
                write_rollback(&path, &text).with_context(|| format!("write {}", path.display()))?;
            }
            let started = async {
                if let Some(rate) = throttle {
                    ThrottlePlan::new(&ongoing)
                        .with(&before, &target)
                        .without_unmoved()
                        .apply(&admin, rate)
                        .await?;
                }
                anyhow::Ok(match force {
                    true => reassign::force(&admin, &target, ReplicationFactorChange::Allowed).await?,
                    false => reassign::start(&admin, &target, ReplicationFactorChange::Allowed).await?,
                })
            };
            let started = started.await;
            let any_started = started.as_ref().is_ok_and(|results| results.values().any(Result::is_ok));
            let stays = |of: &TopicPartition| before.get(of) == target.get(of) && !ongoing.contains_key(of);
            let moving = started.iter().flatten().filter(|(of, result)| result.is_ok() && !stays(of)).count();
            let done = |of: &TopicPartition| if stays(of) { "unchanged" } else { "moving" };
            let reported = started.and_then(|results| print_results(results, done, format));
            if wait && any_started {
                if throttle.is_some() {
                    note!("if this command is interrupted, run `ottla reassign wait` to remove the throttle");
                }
                watch(&admin, moving).await?;
            }
            // A rejected reassignment must not leave its throttle behind either.
            let topics = throttle::topics(target.keys().chain(ongoing.keys()));
            if throttle.is_some() && !throttle::remove_if_idle(&admin, &topics).await? {
                note!("the throttle stays in place until `ottla reassign wait` removes it");
            }
            reported
        }
        Action::List => list(&admin, format).await,
        Action::Wait => {
            watch(&admin, 0).await?;
            Ok(throttle::remove(&admin, None).await?)
        }
        Action::Cancel { topics, consent } => cancel(&admin, &topics, &consent, format).await,
        Action::Throttle { rate: Rate(Some(rate)) } => {
            let moving = admin.list_partition_reassignments(None).await?;
            if moving.is_empty() {
                note!("no reassignment is in progress; no throttle was set");
                return Ok(());
            }
            ThrottlePlan::new(&moving).apply(&admin, rate).await?;
            note!("throttled {} to {rate} bytes per second", plural(moving.len(), "reassignment"));
            Ok(())
        }
        Action::Throttle { rate: Rate(None) } => Ok(throttle::remove(&admin, None).await?),
    })
}

/// Reads a plan from a file, or from stdin for `-`.
fn read(path: &Path) -> Result<Assignment> {
    const EXAMPLE: &str = r#"{"version":1,"partitions":[{"topic":"a","partition":0,"replicas":[1,2]}]}"#;
    let text = match path.as_os_str() == "-" {
        true => crate::text::read_stdin().context("read the plan from stdin")?,
        false => {
            crate::text::read(path).map_err(|error| Usage(format!("read {}: {error}", path.display())))?
        }
    };
    let target = ReassignmentFile::parse(&text, Dialect::BrokersOnly).and_then(|file| file.target());
    target.or_else(|error| usage(format!("{}: {error}; expected {EXAMPLE}", path.display())))
}

fn print_results(
    results: PartitionResults,
    done: impl Fn(&TopicPartition) -> &'static str,
    format: Format,
) -> Result<()> {
    let mut outcomes = Outcomes::new();
    for (partition, result) in results {
        outcomes.add(&partition.to_string(), done(&partition), result);
    }
    outcomes.print(format)
}

/// Waits until no reassignment is in progress, and says so. `started` of them are the caller's.
async fn watch(admin: &Admin, started: usize) -> Result<()> {
    let (mut count, mut bytes) = (started, BTreeMap::new());
    let (bar, mut polls) = (progress::bytes_bar(), tokio::time::interval(POLL_INTERVAL));
    loop {
        polls.tick().await;
        let ongoing = admin.list_partition_reassignments(None).await?;
        if ongoing.is_empty() {
            break;
        }
        count = count.max(ongoing.len());
        if !bar.is_hidden() {
            let transfers = transfers(admin, &ongoing).await?;
            // A reassignment that has finished keeps its last total.
            bytes.extend(transfers.iter().map(|(of, transfer)| (of.clone(), transfer.total)));
            let (total, left): (u64, u64) =
                (bytes.values().sum(), transfers.values().map(|it| it.left).sum());
            bar.update(|state| {
                state.set_len(total);
                state.set_pos(total - left);
            });
            bar.set_message(format!(
                "({} of {} finished)",
                count - ongoing.len(),
                plural(count, "partition")
            ));
        }
    }
    drop(bar);
    match count {
        0 => note!("{IDLE}"),
        _ => note!("the reassignment of {} has finished", plural(count, "partition")),
    }
    Ok(())
}

async fn list(admin: &Admin, format: Format) -> Result<()> {
    let ongoing = admin.list_partition_reassignments(None).await?;
    let transfers = transfers(admin, &ongoing).await?;
    let mut table = Table::new(&["topic", "partition", "replicas", "adding", "removing", "bytes_left"]);
    for (of, moving) in &ongoing {
        table.row([
            (&*of.topic).into(),
            of.partition.into(),
            selection::ids(&moving.replicas).into(),
            selection::ids(&moving.adding).into(),
            selection::ids(&moving.removing).into(),
            transfers.get(of).map(|transfer| transfer.left).into(),
        ]);
    }
    table.print_or(format, IDLE)
}

async fn cancel(admin: &Admin, topics: &[Selection], consent: &Consent, format: Format) -> Result<()> {
    let partitions = reassign::to_cancel(admin, topics).await?;
    if partitions.is_empty() {
        return Outcomes::new().print_or(format, IDLE);
    }
    consent.confirm(&format!("cancel the reassignment of {}", select::describe(&partitions)))?;
    let cancelled = reassign::cancel(admin, &partitions).await?;
    throttle::remove_if_idle(admin, &throttle::topics(&partitions)).await?;
    print_results(cancelled, |_| "cancelled", format)
}
