//! `ottla cluster retire`: moves all replicas off brokers, or cancels that.

use std::collections::BTreeSet;

use anyhow::Result;
use ottla_admin::Error;
use ottla_admin::balancer::TIMEOUT;
use ottla_admin::balancer::retire::{self, Progress, Report, Retirement};
use ottla_admin::quorum::QuorumView;
use ottla_admin::units::{self, plural};
use ottla_client::Admin;
use ottla_model::NodeId;

use crate::confirm::Consent;
use crate::exit::with_hint;
use crate::moves::{Deadline, Monitor, Overrides, joined};
use crate::outcomes::Outcomes;
use crate::table::Format;

#[derive(clap::Args)]
pub struct Args {
    /// The ids of the brokers
    #[arg(required = true, value_name = "ID", value_delimiter = ',')]
    brokers: Vec<i32>,
    /// Wait until the brokers have no replicas; if no broker runs the balancer, this command moves them
    #[arg(short, long)]
    wait: bool,
    /// Keep the brokers after all; replicas that have moved stay where they are
    #[arg(long, conflicts_with_all = ["wait", "set"])]
    cancel: bool,
    #[command(flatten)]
    deadline: Deadline,
    #[command(flatten)]
    overrides: Overrides,
    #[command(flatten)]
    consent: Consent,
}

pub async fn run(admin: &Admin, args: &Args, format: Format) -> Result<()> {
    let brokers: BTreeSet<_> = args.brokers.iter().copied().map(NodeId).collect();
    if args.cancel {
        return cancel(admin, &brokers, format).await;
    }
    let retirement = match Retirement::check(admin, brokers.clone(), args.overrides.configs(), TIMEOUT).await
    {
        Err(Error::Misfit(misfit)) => {
            let mut hint =
                "nothing was changed; add a broker or disk space, or lower the replication factor".to_owned();
            for id in &misfit.unavailable {
                hint +=
                    &format!("\nbroker {id} takes no replicas while it is down, cordoned or in maintenance");
            }
            return Err(with_hint(Error::Misfit(misfit), hint));
        }
        checked => checked?,
    };
    let (settings, ids) = (&retirement.settings, joined(&brokers, " "));
    let rerun = format!("`ottla cluster retire {ids} --wait`");
    if settings.witness.is_none() && !args.wait {
        return Err(with_hint(
            Error::BalancerConfigsHidden,
            format!("nothing was changed; {rerun} moves the replicas itself"),
        ));
    }
    args.overrides.warn_of_hidden(settings);
    if settings.unable_host.is_none() && !args.overrides.configs().is_empty() {
        warning!(
            "--set does not reach the broker that moves the replicas; change the cluster's configs instead"
        );
    }
    retirement.plan.obstacles.iter().chain(&retirement.plan.warnings).for_each(|text| warning!("{text}"));
    if let Some(stranded) = &retirement.stranded {
        warning!("{stranded}; all other replicas move, and nothing is deleted");
        if !args.wait {
            warning!("the retirement cannot finish by itself: {}", retire::remedy(stranded));
        }
    }
    if !retirement.awaited.is_empty() {
        warning!("some replicas stay for now: {}", retirement.awaited);
    }
    let work = format!(
        "{}, {}",
        plural(retirement.plan.moves.len(), "move"),
        units::bytes(retirement.plan.bytes() as f64)
    );
    let noun = if brokers.len() == 1 { "broker" } else { "brokers" };
    args.consent.confirm(&format!("retire {noun} {} ({work})", joined(&brokers, ", ")))?;
    if settings.witness.is_some() {
        retirement.start(admin, TIMEOUT).await?;
    }
    let mut outcomes = Outcomes::of("broker");
    if !args.wait {
        brokers.iter().for_each(|id| outcomes.add(&id.to_string(), "retiring", anyhow::Ok(())));
        match settings.without_loop() {
            Some(cause) => warning!("{cause}; nothing moves until you run {rerun} or `ottla balancer run`"),
            None => note!("{work} to copy; {rerun} waits for the end"),
        }
        return outcomes.print(format);
    }
    let left = match settings.without_loop() {
        Some(cause) => {
            note!("{cause}; this command makes the moves ({work})");
            format!(
                "the moves in progress continue under their throttle, and {rerun} finishes the retirement"
            )
        }
        None => {
            note!("retiring {noun} {}: {work} to copy", joined(&brokers, ", "));
            format!("the retirement continues in the cluster, and {rerun} waits for it again")
        }
    };
    args.deadline
        .limit(&left, wait(admin, &retirement))
        .await?
        .ok_or_else(|| args.deadline.expired(&left))?;
    let voters = QuorumView::fetch(admin).await.map(|view| view.quorum.current_voters).unwrap_or_default();
    for id in &brokers {
        let line = format!(
            "broker {id} has no replicas, and can be stopped and unregistered: `ottla cluster unregister {id}`"
        );
        outcomes.add_line(&id.to_string(), "retired", line, anyhow::Ok(()));
        if voters.iter().any(|voter| voter.replica_id == id.0) {
            warning!("node {id} is still a voter; run `ottla quorum remove-voter {id}` when you stop it");
        }
    }
    if settings.witness.is_none() {
        note!("Apache Kafka places new partitions on every running broker that is not cordoned");
    }
    outcomes.print(format)
}

async fn wait(admin: &Admin, retirement: &Retirement) -> Result<()> {
    let (mut monitor, mut unlisted_checks) = (Monitor::new(None), 0);
    let report = |report| match report {
        Report::Loop(event) => monitor.show(event),
        Report::Progress(Progress { replicas, unlisted, status, .. }) => {
            monitor.show_status(&status);
            unlisted_checks = if unlisted > 0 && unlisted == replicas { unlisted_checks + 1 } else { 0 };
            // The replicas of a deleted topic are gone by then.
            if unlisted_checks == 20 {
                warning!(
                    "waiting for {} of topics that this principal may not describe",
                    plural(unlisted, "replica")
                );
            }
        }
    };
    retirement.wait(admin, report).await.map_err(|error| match &error {
        Error::Stranded { partitions, held_back } => {
            let others = match held_back {
                0 => "all other replicas have moved".to_owned(),
                count => format!(
                    "their unfinished moves hold back {}; raise balancer.max.moves.per.broker to move those",
                    plural(*count, "other replica")
                ),
            };
            let (ids, remedy) = (joined(&retirement.brokers, " "), retire::remedy(partitions));
            let hint = format!(
                "{others}\nnothing was deleted; {remedy}\nthen run `ottla cluster retire {ids} --wait` again"
            );
            with_hint(error, hint)
        }
        _ => error.into(),
    })
}

async fn cancel(admin: &Admin, brokers: &BTreeSet<NodeId>, format: Format) -> Result<()> {
    let cancelled = retire::cancel(admin, brokers, TIMEOUT).await?;
    let mut outcomes = Outcomes::of("broker");
    for id in brokers {
        let (outcome, line) = match cancelled.contains(id) {
            true => ("cancelled", format!("cancelled the retirement of broker {id}")),
            false => ("unchanged", format!("broker {id} is not retiring")),
        };
        outcomes.add_line(&id.to_string(), outcome, line, anyhow::Ok(()));
    }
    if !cancelled.is_empty() {
        note!("moves in progress will finish; `ottla balancer run` spreads the replicas again");
    }
    outcomes.print(format)
}
