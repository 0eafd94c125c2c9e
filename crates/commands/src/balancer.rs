//! `ottla balancer`: shows the balancer's plan and status, and runs its loop in the foreground.

mod plan;

use std::io::{self, Write};

use anyhow::Result;
use ottla_admin::balancer::{self, ConfigSource, Configs, Settings, TIMEOUT, Until};
use ottla_admin::units::{self, plural};
use ottla_balancer::State;
use ottla_client::Admin;
use serde_json::{Map, json};

use crate::connect::Actions;
use crate::escape;
use crate::interrupt::Interrupt;
use crate::moves::{self, Monitor, Overrides, ids};
use crate::table::{Format, Table, print_json};

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// Show each broker before and after balancing, and the moves with their reasons; changes nothing
    Plan(plan::Args),
    /// Balance the cluster in the foreground, until no move is left; works with Apache Kafka 4.0 and later too
    Run {
        /// Keep running, and balance again whenever the cluster changes
        #[arg(long)]
        continuous: bool,
        #[command(flatten)]
        overrides: Overrides,
    },
    /// Print whether the balancer is off, balanced, moving, waiting or stalled, and why
    Status,
}

pub fn run(args: Args) -> Result<()> {
    args.run(async |admin, action, format| match action {
        Action::Plan(args) => plan::run(&admin, &args, format).await,
        Action::Run { continuous, overrides } => {
            let until = if continuous { Until::Stopped } else { Until::Balanced };
            balance(&admin, until, &overrides, format).await
        }
        Action::Status => status(&admin, format).await,
    })
}

async fn balance(admin: &Admin, until: Until, overrides: &Overrides, format: Format) -> Result<()> {
    // A continuous loop would retry what is wrong from the start forever.
    balancer::snapshot(admin, TIMEOUT).await?;
    let settings = Settings::read(admin, TIMEOUT).await?;
    settings.config(&overrides.configs())?;
    overrides.warn_of_hidden(&settings);
    let (mut interrupt, mut monitor) = (Interrupt::listen()?, Monitor::new(Some(format)));
    let source = ConfigSource::Cluster(overrides.configs());
    let status =
        balancer::run(admin, source, until, interrupt.received(), |event| monitor.show(event)).await?;
    drop(monitor);
    match status {
        Some(status) if status.state == State::Waiting => {
            warning!("no move is possible now, but the cluster may not be balanced: {}", status.reason);
        }
        Some(status) => note!("{}: {}", status.state.name(), status.reason),
        None => {
            let left =
                "the moves in progress continue under their throttle; run the same command again to finish";
            return Err(moves::interrupted(&interrupt, left));
        }
    }
    Ok(())
}

async fn status(admin: &Admin, format: Format) -> Result<()> {
    let snapshot = balancer::snapshot(admin, TIMEOUT).await?;
    let settings = Settings::read(admin, TIMEOUT).await?;
    let config = settings.config(&Configs::new())?;
    let status = balancer::status(&settings, &config, &snapshot);
    if let Some(cause) = settings.without_loop().filter(|cause| !status.reason.contains(cause)) {
        note!("{cause}; use `ottla balancer run`");
    }
    let mut table = Table::new(&["topic", "partition", "replicas", "target", "bytes", "bytes_left"]);
    for it in &status.moves {
        let (topic, partition) = ((&*it.partition.topic).into(), it.partition.partition.into());
        table.row([
            topic,
            partition,
            ids(&it.replicas),
            ids(&it.target),
            it.bytes.into(),
            it.bytes_left.into(),
        ]);
    }
    let lists = [&config.retiring_brokers, &config.maintenance_brokers]
        .map(|list| Vec::from_iter(list.iter().copied()));
    let mode = settings.witness.map(|_| config.mode.name());
    if format == Format::Json {
        let violations =
            status.violations.iter().map(|(goal, count)| (goal.name().to_owned(), (*count).into()));
        return print_json(&json!({
            "state": status.state.name(),
            "reason": status.reason,
            "mode": mode,
            "retiring": ids(&lists[0]),
            "maintenance": ids(&lists[1]),
            "moves": table.to_json(),
            "moves_planned": status.moves_planned,
            "bytes_left": status.bytes_left,
            "violations": Map::from_iter(violations),
        }));
    }
    let mut out = io::stdout().lock();
    writeln!(out, "state        {}\nreason       {}", status.state.name(), escape::line(&status.reason))?;
    writeln!(out, "mode         {}", mode.unwrap_or("unknown"))?;
    for (name, list) in ["retiring", "maintenance"].iter().zip(&lists).filter(|(_, list)| !list.is_empty()) {
        writeln!(out, "{name:13}{}", moves::joined(list, ","))?;
    }
    if !table.is_empty() || status.moves_planned > 0 {
        let (moves, left) = (plural(status.moves.len(), "move"), units::bytes(status.bytes_left as f64));
        writeln!(out, "progress     {moves} in progress, {} planned, {left} left", status.moves_planned)?;
    }
    if !table.is_empty() {
        writeln!(out)?;
        table.write(&mut out, "")?;
    }
    Ok(())
}
