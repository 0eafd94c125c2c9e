//! `ottla cluster maintenance` and `ottla cluster can-stop`.

use std::io::{self, Write};
use std::time::Duration;

use anyhow::{Result, anyhow};
use ottla_admin::Error;
use ottla_admin::balancer::can_stop::{self, Finding, Verdict};
use ottla_admin::balancer::{TIMEOUT, is_transient, maintenance};
use ottla_client::Admin;
use ottla_model::NodeId;
use serde_json::{Value, json};

use crate::escape;
use crate::exit::{Reported, with_hint};
use crate::moves::Deadline;
use crate::outcomes::Outcomes;
use crate::print::labelled;
use crate::table::{Format, print_json};

/// The time between two checks with `--wait`.
const PAUSE: Duration = Duration::from_millis(250);
/// The shortest time between two lines about what a command is waiting for.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The time limit of one check. A broker that has not responded by then does not count as in sync.
const CHECK_TIMEOUT: Duration = Duration::from_secs(6);

#[derive(clap::Subcommand)]
pub enum Action {
    /// Move a broker's leaderships to other in-sync replicas; with --wait, until it can be stopped
    ///
    /// The broker keeps replicating, and the balancer never counts it as dead.
    Start(Target),
    /// Let a broker lead again; with --wait, until it is in every ISR and leads its partitions
    End(Target),
}

#[derive(clap::Args)]
pub struct Target {
    /// The node's id
    #[arg(value_name = "ID")]
    node: i32,
    /// Check again until there is no obstacle, or one that waiting cannot remove
    #[arg(short, long)]
    wait: bool,
    #[command(flatten)]
    deadline: Deadline,
}

pub async fn can_stop(admin: &Admin, target: &Target, format: Format) -> Result<()> {
    let node = NodeId(target.node);
    let check = async || can_stop::check(admin, node, CHECK_TIMEOUT).await;
    let verdict = match target.wait {
        true => target.poll("nothing was changed", check).await?,
        false => check().await?,
    };
    verdict.warnings.iter().for_each(|warning| warning!("{}", warning.text));
    let is_safe = verdict.obstacles.is_empty();
    let printed = match format {
        Format::Json => {
            let finding = |it: &Finding| {
                let topics = Value::from_iter(it.topics.iter().map(|name| &**name));
                json!({"reason": it.text, "topics": topics})
            };
            let [obstacles, warnings] =
                [&verdict.obstacles, &verdict.warnings].map(|all| Value::from_iter(all.iter().map(finding)));
            print_json(
                &json!({"node": node.0, "can_stop": is_safe, "obstacles": obstacles, "warnings": warnings}),
            )
        }
        Format::Table => {
            let mut lines =
                vec![format!("node {node} {} be stopped", if is_safe { "can" } else { "cannot" })];
            lines.extend(verdict.obstacles.iter().map(|it| format!("  {}", escape::line(&it.text))));
            writeln!(io::stdout(), "{}", lines.join("\n")).map_err(Into::into)
        }
    };
    if target.wait && verdict.is_final() {
        note!("waiting cannot change that");
    }
    if is_safe { printed } else { Err(Reported(1).into()) }
}

pub async fn run(admin: &Admin, action: &Action, format: Format) -> Result<()> {
    let (Action::Start(target) | Action::End(target)) = action;
    let id = NodeId(target.node);
    let (outcome, line) = match action {
        Action::Start(_) => {
            if target.wait
                && let Some(obstacle) = can_stop::check_voter_count(admin, id, CHECK_TIMEOUT).await
            {
                let hint = "nothing was changed; a quorum needs three voters to spare one. Add voters, or accept \
                            the outage and leave out --wait";
                return Err(with_hint(anyhow!("broker {id} cannot be stopped: {}", obstacle.text), hint));
            }
            maintenance::start(admin, id, TIMEOUT).await.map_err(|error| match error {
                Error::MaintenanceUnsupported(_) => with_hint(
                    error,
                    format!("nothing was changed; use `ottla cluster can-stop {id} --wait` and a controlled shutdown"),
                ),
                error => error.into(),
            })?;
            let left = format!("broker {id} stays in maintenance until `ottla cluster maintenance end {id}`");
            target
                .wait_for(&left, async || maintenance::check_started(admin, id, CHECK_TIMEOUT).await)
                .await?;
            (
                "started",
                if target.wait { "is in maintenance and can be stopped" } else { "is in maintenance" },
            )
        }
        Action::End(_) => {
            let has_ended = maintenance::end(admin, id, TIMEOUT).await?;
            let left = format!("broker {id} is no longer in maintenance, and leads again once it is in sync");
            target.wait_for(&left, async || maintenance::check_ended(admin, id, CHECK_TIMEOUT).await).await?;
            let line = if target.wait { "is in sync and leads again" } else { "is not in maintenance" };
            (if has_ended { "ended" } else { "unchanged" }, line)
        }
    };
    let mut outcomes = Outcomes::of("broker");
    outcomes.add_line(&id.to_string(), outcome, format!("broker {id} {line}"), anyhow::Ok(()));
    outcomes.print(format)
}

impl Target {
    /// With `--wait`, fails unless `check` passes in time.
    async fn wait_for(
        &self,
        left: &str,
        check: impl AsyncFn() -> ottla_admin::Result<Verdict>,
    ) -> Result<()> {
        if !self.wait {
            return Ok(());
        }
        let verdict = self.poll(left, check).await?;
        verdict.warnings.iter().for_each(|warning| warning!("{}", warning.text));
        verdict.obstacles.iter().for_each(|obstacle| labelled("error", &obstacle.text));
        match verdict.obstacles.is_empty() {
            true => Ok(()),
            false if verdict.is_final() => Err(with_hint(anyhow!("waiting cannot change that"), left)),
            false => Err(self.deadline.expired(left)),
        }
    }

    /// Repeats `check` until it passes, cannot pass, or the timeout expires, and returns its last verdict.
    async fn poll(
        &self,
        left: &str,
        check: impl AsyncFn() -> ottla_admin::Result<Verdict>,
    ) -> Result<Verdict> {
        let obstacle = |text| Verdict { obstacles: vec![Finding::new(text)], warnings: Vec::new() };
        let mut last = obstacle("the check has not finished".to_owned());
        let polls = async {
            let (mut reported, mut report_at) = (Vec::new(), tokio::time::Instant::now());
            loop {
                last = match check().await {
                    Err(error) if is_transient(&error) => obstacle(error.to_string()),
                    verdict => verdict?,
                };
                if last.obstacles.is_empty() || last.is_final() {
                    return Ok(());
                }
                if last.obstacles != reported && report_at <= tokio::time::Instant::now() {
                    last.obstacles.iter().for_each(|obstacle| labelled("waiting", &obstacle.text));
                    (reported, report_at) =
                        (last.obstacles.clone(), tokio::time::Instant::now() + REPORT_INTERVAL);
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        self.deadline.limit(left, polls).await?;
        Ok(last)
    }
}
