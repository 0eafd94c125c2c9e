//! `ottla reassign`: partitions moved to other brokers: planned, begun, watched, taken back.
//!
//! Plans are files in the form that Apache's kafka-reassign-partitions reads and writes.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use ottla_admin::reassign::file::{self, Dialect, ReassignmentFile};
use ottla_admin::reassign::rebalance::Rebalance;
use ottla_admin::reassign::throttle::{self, ThrottlePlan};
use ottla_admin::reassign::{self, Assignment};
use ottla_admin::selection::{self, Selection};
use ottla_client::Admin;
use ottla_client::admin::{PartitionResults, ReplicationFactorChange};
use ottla_model::TopicPartition;

use crate::confirm::Consent;
use crate::connect::Actions;
use crate::exit::{Usage, usage};
use crate::outcomes::Outcomes;
use crate::progress;
use crate::select;
use crate::table::{Format, Table, print_json};

/// How often it is looked how far moves have come.
const LOOK: Duration = Duration::from_millis(500);

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// Print a plan that spreads partitions over brokers and moves as little as that takes
    Generate {
        /// Topics, or some partitions of them: orders, orders:0,3-5
        #[arg(required = true, value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
        topics: Vec<Selection>,
        /// The brokers that are to have them, such as 1,2,3; all live ones without it
        #[arg(long, value_name = "IDS", value_parser = |ids: &str| select::numbers(ids).map(Brokers))]
        brokers: Option<Brokers>,
        /// How many replicas each is to have; as many as it has without it
        #[arg(short, long, value_parser = clap::value_parser!(u16).range(1..))]
        replication: Option<u16>,
    },
    /// Begin the moves of a plan
    Execute {
        /// The plan; - is stdin
        plan: PathBuf,
        /// Keep in this file where the partitions were, as a plan back
        #[arg(long, value_name = "FILE")]
        rollback: Option<PathBuf>,
        /// Bytes a second that each broker may spend on all moves; --wait takes the limit away in the end
        #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u64).range(1..))]
        throttle: Option<u64>,
        /// Return when all is moved
        #[arg(short, long)]
        wait: bool,
    },
    /// List the moves under way
    List,
    /// Wait until no move is under way, and lift the limits
    Wait,
    /// Take back moves under way
    Cancel {
        /// Topics, or some partitions of them: orders, orders:0,3-5; all moves without any
        #[arg(value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
        topics: Vec<Selection>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Limit the moves under way, or lift the limit
    Throttle {
        /// Bytes a second of each broker, or none
        #[arg(value_parser = rate)]
        rate: Rate,
    },
}

/// Ids of brokers.
#[derive(Clone)]
pub struct Brokers(Vec<i32>);

/// Bytes a second, or no limit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rate(Option<u64>);

/// Writes the way back, and not over that of an earlier plan, whose partitions have moved since.
fn keep_way_back(path: &Path, text: &str) -> io::Result<()> {
    if fs::metadata(path).is_ok_and(|known| known.is_file() && known.len() > 0) {
        if fs::read_to_string(path)? == text {
            return Ok(());
        }
        let message = "it is there already, with another way back; name another file";
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, message));
    }
    fs::write(path, text).inspect_err(|_| drop(fs::write(path, "")))
}

fn rate(text: &str) -> Result<Rate, String> {
    match (text, text.parse()) {
        ("none", _) => Ok(Rate(None)),
        (_, Ok(rate)) if rate > 0 => Ok(Rate(Some(rate))),
        _ => Err("expected bytes a second, or none".into()),
    }
}

pub fn run(args: Args) -> Result<()> {
    args.run(async |admin, action, format| match action {
        Action::Generate { topics, brokers, replication } => {
            let metadata = admin.metadata().await?;
            let ongoing = admin.list_partition_reassignments(None).await?;
            let current = reassign::current(&metadata, &selection::partitions(&metadata, &topics)?)?;
            let brokers = brokers.map_or_else(|| Vec::from_iter(selection::brokers(&metadata)), |ids| ids.0);
            selection::require_brokers(&metadata, brokers.iter().copied())?;
            let replication = replication.map(usize::from);
            let rebalance = Rebalance { replication, ..Rebalance::over(&metadata, &brokers) };
            print_json(&file::to_json(&rebalance.plan(&reassign::before(current, &ongoing))?, None))
        }
        Action::Execute { plan, rollback, throttle, wait } => {
            let target = read(&plan)?;
            let ongoing = admin.list_partition_reassignments(None).await?;
            let before =
                reassign::before(reassign::current(&*admin.metadata().await?, target.keys())?, &ongoing);
            if let Some(path) = rollback {
                let text = serde_json::to_string_pretty(&file::to_json(&before, None))? + "\n";
                keep_way_back(&path, &text).with_context(|| format!("write {}", path.display()))?;
            }
            let started = async {
                if let Some(rate) = throttle {
                    ThrottlePlan::new(&ongoing)
                        .with(&before, &target)
                        .without_unmoved()
                        .apply(&admin, rate)
                        .await?;
                }
                anyhow::Ok(reassign::start(&admin, &target, ReplicationFactorChange::Allowed).await?)
            };
            let started = started.await;
            let any_started = started.as_ref().is_ok_and(|results| results.values().any(Result::is_ok));
            let reported = started.and_then(|results| tell(results, "moving", format));
            if wait && any_started {
                if throttle.is_some() {
                    eprintln!(
                        "if this command is interrupted, run `ottla reassign wait` to remove the throttle"
                    );
                }
                watch(&admin).await?;
            }
            // A rejected reassignment must not leave its throttle behind either.
            let topics = throttle::topics(target.keys().chain(ongoing.keys()));
            if throttle.is_some() && !throttle::remove_if_idle(&admin, &topics).await? {
                eprintln!("the throttle stays in place until `ottla reassign wait` removes it");
            }
            reported
        }
        Action::List => list(&admin, format).await,
        Action::Wait => {
            watch(&admin).await?;
            Ok(throttle::remove(&admin, None).await?)
        }
        Action::Cancel { topics, consent } => cancel(&admin, &topics, &consent, format).await,
        Action::Throttle { rate: Rate(Some(rate)) } => {
            let moving = admin.list_partition_reassignments(None).await?;
            if moving.is_empty() {
                eprintln!("no partition is moving: nothing is limited");
                return Ok(());
            }
            Ok(ThrottlePlan::new(&moving).apply(&admin, rate).await?)
        }
        Action::Throttle { rate: Rate(None) } => Ok(throttle::remove(&admin, None).await?),
    })
}

/// Reads a plan from a file, or from stdin for `-`.
fn read(path: &Path) -> Result<Assignment> {
    const EXAMPLE: &str = r#"{"version":1,"partitions":[{"topic":"a","partition":0,"replicas":[1,2]}]}"#;
    let text = match path.as_os_str() == "-" {
        true => io::read_to_string(io::stdin()).context("read the plan from stdin")?,
        false => {
            fs::read_to_string(path).map_err(|error| Usage(format!("read {}: {error}", path.display())))?
        }
    };
    let target = ReassignmentFile::parse(&text, Dialect::BrokersOnly).and_then(|file| file.target());
    target.or_else(|error| usage(format!("{}: {error}; expected {EXAMPLE}", path.display())))
}

fn tell(results: PartitionResults, done: &str, format: Format) -> Result<()> {
    let mut outcomes = Outcomes::new();
    for (partition, result) in results {
        outcomes.add(&partition.to_string(), done, result);
    }
    outcomes.print(format)
}

/// Returns when no partition is on its way.
async fn watch(admin: &Admin) -> Result<()> {
    let mut total = 0;
    let mut progress = None;
    let mut looks = tokio::time::interval(LOOK);
    loop {
        looks.tick().await;
        let left = admin.list_partition_reassignments(None).await?.len() as u64;
        if left == 0 {
            return Ok(());
        }
        total = left.max(total);
        progress.get_or_insert_with(|| progress::bar("partitions", Some(total))).set_position(total - left);
    }
}

async fn list(admin: &Admin, format: Format) -> Result<()> {
    let mut table = Table::new(&["topic", "partition", "replicas", "adding", "removing"]);
    for (TopicPartition { topic, partition }, moving) in admin.list_partition_reassignments(None).await? {
        table.row([
            (&*topic).into(),
            partition.into(),
            selection::ids(&moving.replicas).into(),
            selection::ids(&moving.adding).into(),
            selection::ids(&moving.removing).into(),
        ]);
    }
    table.print(format)
}

async fn cancel(admin: &Admin, topics: &[Selection], consent: &Consent, format: Format) -> Result<()> {
    let partitions = reassign::to_cancel(admin, topics).await?;
    if partitions.is_empty() {
        return Outcomes::new().print(format);
    }
    consent.ask(&format!("take back the moves of {} partitions", partitions.len()))?;
    let cancelled = reassign::cancel(admin, &partitions).await?;
    throttle::remove_if_idle(admin, &throttle::topics(&partitions)).await?;
    tell(cancelled, "cancelled", format)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A plan that is executed again finds its partitions moved: the way back from there is none.
    #[test]
    fn the_way_back_of_an_earlier_plan_is_not_written_over() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("back");
        keep_way_back(&path, "first").unwrap();
        keep_way_back(&path, "first").unwrap();
        assert_eq!(keep_way_back(&path, "second").unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read_to_string(&path).unwrap(), "first");
    }
}
