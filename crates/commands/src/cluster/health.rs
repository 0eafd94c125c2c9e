//! `ottla cluster health`: checks a cluster once or repeatedly, or waits until it is healthy.

mod watch;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use anyhow::Result;
use ottla_admin::health::{Health, NodeState, Quorum, Status};
use ottla_admin::health_notes;
use ottla_admin::quantity::period;
use ottla_admin::units::plural;
use ottla_client::{Admin, Peers};
use ottla_model::TopicPartition;
use serde_json::{Value, json};

use crate::connect::{self, Options};
use crate::escape;
use crate::exit::{self, Reported};
use crate::print::labelled;
use crate::table::{Format, print_json};

/// The time between two checks with `--wait`.
const PAUSE: Duration = Duration::from_millis(250);

#[derive(clap::Args)]
pub struct Args {
    /// Check again until the cluster is healthy, for at most this long
    #[arg(long, value_name = "PERIOD", num_args = 0..=1, default_missing_value = "60s", value_parser = period)]
    wait: Option<Duration>,
    /// Check again at this interval, and print every report, until Ctrl-C
    #[arg(long, value_name = "PERIOD", num_args = 0..=1, default_missing_value = "2s", value_parser = period)]
    #[arg(conflicts_with = "wait")]
    watch: Option<Duration>,
    /// Require at least this many brokers to respond. A broker that has never registered is not missed otherwise
    #[arg(long, value_name = "COUNT", default_value_t = 1, conflicts_with = "bootstrap_controller")]
    brokers: usize,
    /// The time limit of one check, and again of collecting the notes
    #[arg(long, value_name = "PERIOD", default_value = "3s", value_parser = period)]
    timeout: Duration,
}

/// The result of one check.
struct Report {
    health: Health,
    status: Status,
    problems: Vec<String>,
    notes: Vec<String>,
}

pub fn run(connection: &Options, args: &Args) -> Result<()> {
    let config = connection.config_anywhere(&[], &[])?;
    if let Some(interval) = args.watch {
        return connect::run(watch::run(connection, &config, args, interval.max(PAUSE)));
    }
    let deadline = Instant::now() + args.wait.unwrap_or_default();
    connect::run(async {
        let (mut admin, mut announced) = (None, String::new());
        loop {
            let outcome = async {
                if admin.is_none() {
                    admin = Some(connection.unwatched_admin(&config).await?);
                }
                check(admin.as_ref().expect("the client was just created"), args).await
            };
            let outcome = outcome.await;
            let obstacle = match &outcome {
                Ok(report) => report.problems.first().cloned(),
                // Waiting helps only if the cluster cannot be reached.
                Err(error) => (exit::code(error) == 3).then(|| exit::text(error)),
            };
            match obstacle.filter(|_| Instant::now() < deadline) {
                None => {
                    let mut report = outcome?;
                    let admin = admin.as_ref().expect("a check has succeeded");
                    report.notes = health_notes::collect(admin, &report.health, args.timeout).await;
                    return report.print(connection.output);
                }
                Some(obstacle) if obstacle != announced => {
                    labelled("waiting", &obstacle);
                    announced = obstacle;
                }
                Some(_) => {}
            }
            tokio::time::sleep(PAUSE).await;
        }
    })
}

async fn check(admin: &Admin, args: &Args) -> Result<Report> {
    let health = Health::check(admin, args.timeout).await?;
    let (mut status, up) = (health.status(), health.nodes_up());
    let mut problems: Vec<_> = health.problems().into_iter().map(|(_, text)| text).collect();
    if health.peers == Peers::Brokers && up < args.brokers {
        status = status.max(Status::Degraded);
        problems.push(format!("{up} of {} required brokers can be reached", args.brokers));
    }
    Ok(Report { health, status, problems, notes: Vec::new() })
}

/// Returns the JSON output for a check that has been made, after collecting the notes for at most `timeout`.
pub async fn with_notes_as_json(admin: &Admin, health: Health, timeout: Duration) -> Value {
    let notes = health_notes::collect(admin, &health, timeout).await;
    let problems = health.problems().into_iter().map(|(_, text)| text).collect();
    Report { status: health.status(), health, problems, notes }.to_json()
}

impl Report {
    /// Prints the report, and fails unless the cluster is healthy.
    fn print(&self, format: Format) -> Result<()> {
        let printed = match format {
            Format::Json => print_json(&self.to_json()),
            Format::Table => self.write(&mut io::stdout().lock()),
        };
        if self.status == Status::Healthy { printed } else { Err(Reported(1).into()) }
    }

    fn write(&self, out: &mut impl Write) -> Result<()> {
        let health = &self.health;
        let quorum = match &health.quorum {
            Quorum::Active(view) => {
                let voters = view.quorum.current_voters.iter().map(|voter| voter.replica_id.to_string());
                format!("leader {}, voters {}", view.leader.replica_id, voters.collect::<Vec<_>>().join(","))
            }
            Quorum::Missing if health.has_wrong_addresses() => {
                "not checked: no broker can be reached".to_owned()
            }
            Quorum::Missing => "no active controller".to_owned(),
            Quorum::Unknown(reason) => format!("not checked: {reason}"),
        };
        writeln!(out, "status       {}\nquorum       {quorum}", self.status.name())?;
        let nodes = format!("{}s", health.node_kind());
        writeln!(out, "{nodes:13}{} of {} reachable", health.nodes_up(), health.nodes.len())?;
        if health.peers == Peers::Brokers {
            let [offline, under_replicated, under_min_isr] =
                [&health.offline, &health.under_replicated, &health.under_min_isr].map(Vec::len);
            let is_stale = matches!(health.quorum, Quorum::Missing);
            writeln!(
                out,
                "partitions   {}: {offline} offline, {under_replicated} under-replicated, {under_min_isr} under min ISR{}",
                health.partitions(),
                if is_stale { " (as of the last metadata update)" } else { "" }
            )?;
        }
        if let Some(count @ 1..) = health.scrub.damaged_replicas() {
            writeln!(out, "damaged      {}", plural(count, "replica"))?;
        }
        let mut stores = BTreeMap::<&str, (usize, usize)>::new();
        for store in health.tiers.stores.values() {
            let (available, all) = stores.entry(store.location.as_str()).or_default();
            (*available, *all) =
                (*available + usize::from(store.outage.is_none() || store.is_split), *all + 1);
        }
        for (location, (available, all)) in stores {
            writeln!(
                out,
                "store        {}, available to {available} of {all} brokers",
                escape::line(location)
            )?;
        }
        let backups = health.tiers.backups.values().filter(|backup| backup.interval_ms > 0);
        if let Some(age_ms) = backups.clone().map(|backup| backup.age_ms).max() {
            let (working, all) =
                (backups.filter(|it| it.problem.is_none()).count(), health.tiers.backups.len());
            writeln!(out, "backup       {} s old, written by {working} of {all} brokers", age_ms / 1000)?;
        }
        for problem in &self.problems {
            writeln!(out, "problem      {}", escape::line(problem))?;
        }
        for note in &self.notes {
            writeln!(out, "note         {note}")?;
        }
        Ok(())
    }

    fn to_json(&self) -> Value {
        let health = &self.health;
        let (quorum, leader) = match &health.quorum {
            Quorum::Active(view) => ("active", Some(view.leader.replica_id)),
            Quorum::Missing if health.has_wrong_addresses() => ("unknown", None),
            Quorum::Missing => ("missing", None),
            Quorum::Unknown(_) => ("unknown", None),
        };
        let nodes = health.nodes.iter().map(|(id, node)| {
            let state = match node.state {
                NodeState::Up => "up",
                NodeState::Unreachable(_) => "unreachable",
                NodeState::Fenced => "fenced",
            };
            json!({"node": id.0, "address": node.address, "state": state})
        });
        let stores = health.tiers.stores.iter().map(|(id, store)| {
            let backup = health.tiers.backups.get(id).filter(|backup| backup.interval_ms > 0);
            json!({
                "node": id.0,
                "location": store.location.as_str(),
                "outage": store.outage.as_deref(),
                "damaged_objects": Value::from_iter(store.damages.iter().map(|damage| damage.as_str())),
                "backup_age_ms": backup.map(|it| it.age_ms),
                "backup_problem": backup.and_then(|it| it.problem.as_deref()),
                "cache_used_bytes": store.cache_used_bytes,
                "cache_limit_bytes": store.cache_limit_bytes,
            })
        });
        let certificates = health.certificates.iter().map(|it| {
            json!({
                "node": it.node.0,
                "listener": it.listener,
                "subject": it.subject,
                "expiry_time": it.expiry_time.to_seconds(),
            })
        });
        let names =
            |partitions: &[TopicPartition]| Value::from_iter(partitions.iter().map(ToString::to_string));
        json!({
            "status": self.status.name(),
            "problems": self.problems,
            "quorum": quorum,
            "leader": leader,
            "nodes": Value::from_iter(nodes),
            "partitions": health.partitions(),
            "offline": names(&health.offline),
            "under_replicated": names(&health.under_replicated),
            "under_min_isr": names(&health.under_min_isr),
            "notes": self.notes,
            "stores": Value::from_iter(stores),
            "certificates": Value::from_iter(certificates),
            "damaged_replicas": health.scrub.damaged_replicas(),
        })
    }
}
