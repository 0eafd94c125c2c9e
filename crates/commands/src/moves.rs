//! What the commands that plan and run the balancer's moves share: their configs, their output and their end.

use std::time::Duration;

use anyhow::{Result, anyhow};
use indicatif::ProgressBar;
use ottla_admin::balancer::{Configs, Event, Settings};
use ottla_admin::quantity;
use ottla_admin::units::{self, plural};
use ottla_balancer::{BalancerConfig, Move, State, Status};
use ottla_model::NodeId;
use serde_json::{Value, json};

use crate::exit::{Reported, with_hint};
use crate::interrupt::Interrupt;
use crate::print::labelled;
use crate::table::Format;
use crate::{escape, progress};

#[derive(clap::Args)]
pub struct Overrides {
    /// A balancer config for this command only, such as throttle.bytes.per.second=100MB; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = config)]
    set: Vec<(String, String)>,
}

fn config(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    let name = format!("balancer.{}", name.trim().strip_prefix("balancer.").unwrap_or(name.trim()));
    let value = quantity::config_value(&name, value);
    BalancerConfig::default().set(&name, &value).map_err(|error| error.to_string())?;
    Ok((name, value))
}

impl Overrides {
    pub fn configs(&self) -> Configs {
        self.set.iter().cloned().collect()
    }

    /// Warns of the cluster's configs that this command cannot honour.
    pub fn warn_of_hidden(&self, settings: &Settings) {
        // The commands choose their own goals.
        let is_missed =
            |name: &&String| *name != "balancer.mode" && self.set.iter().all(|(set, _)| set != *name);
        for name in settings.hidden.iter().filter(is_missed) {
            warning!(
                "{name} is set, but Apache Kafka hides its value; the default applies unless you pass --set"
            );
        }
    }
}

#[derive(clap::Args)]
pub struct Deadline {
    /// With --wait, fail after this long [default: no limit]
    #[arg(long, value_name = "PERIOD", value_parser = quantity::period, requires = "wait")]
    timeout: Option<Duration>,
}

impl Deadline {
    /// Runs `wait` until the timeout or a signal, and returns `None` at the timeout. `left` says what a signal leaves.
    pub async fn limit<T>(&self, left: &str, wait: impl Future<Output = Result<T>>) -> Result<Option<T>> {
        let mut interrupt = Interrupt::listen()?;
        let expired = async {
            match self.timeout {
                Some(timeout) => tokio::time::sleep(timeout).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            result = wait => return result.map(Some),
            () = expired => return Ok(None),
            () = interrupt.received() => {}
        }
        Err(interrupted(&interrupt, left))
    }

    /// Returns the error of a wait that has reached the timeout.
    pub fn expired(&self, left: &str) -> anyhow::Error {
        let period = units::period(self.timeout.unwrap_or_default().as_millis() as i64);
        with_hint(anyhow!("not finished after {period}"), left)
    }
}

/// Says what a signal has left, and returns the exit code for it.
pub fn interrupted(interrupt: &Interrupt, left: &str) -> anyhow::Error {
    warning!("interrupted; {left}");
    Reported(interrupt.status().unwrap_or(1)).into()
}

pub fn ids(brokers: &[NodeId]) -> Value {
    brokers.iter().map(|id| id.0).collect()
}

pub fn joined<'a>(brokers: impl IntoIterator<Item = &'a NodeId>, separator: &str) -> String {
    brokers.into_iter().map(NodeId::to_string).collect::<Vec<_>>().join(separator)
}

pub fn to_json(it: &Move) -> Value {
    json!({
        "topic": &*it.partition.topic,
        "partition": it.partition.partition,
        "replicas": ids(&it.replicas),
        "target": ids(&it.target),
        "bytes": it.bytes,
        "reason": it.reason,
        "goal": it.goal.name(),
        "log_dir": it.dir.as_ref().map(|dir| json!({"broker": dir.broker.0, "from": dir.from, "to": dir.to})),
    })
}

/// Shows a running loop: a bar on a terminal, and a line for each warning and each reason to wait.
pub struct Monitor {
    bar: ProgressBar,
    /// The format in which each move is printed on stdout, if it is.
    format: Option<Format>,
    /// The bytes that have been copied, and that were left at the last status.
    copied: u64,
    left: u64,
    reason: String,
}

impl Monitor {
    pub fn new(format: Option<Format>) -> Self {
        Self { bar: progress::bytes_bar(), format, copied: 0, left: 0, reason: String::new() }
    }

    pub fn show(&mut self, event: Event) {
        match event {
            Event::Status(status) => self.show_status(&status),
            Event::Started(it) => self.bar.suspend(|| match self.format {
                Some(Format::Json) => println!("{}", to_json(&it)),
                Some(Format::Table) => println!("{}", escape::line(&describe(&it))),
                None => {}
            }),
            Event::Cancelled(partition, reason) => {
                self.bar.suspend(|| warning!("cancelled the move of {partition}: {reason}"));
            }
            Event::Warning(text) => self.bar.suspend(|| warning!("{text}")),
        }
    }

    pub fn show_status(&mut self, status: &Status) {
        (self.copied, self.left) =
            (self.copied + self.left.saturating_sub(status.bytes_left), status.bytes_left);
        let (copied, total) = (self.copied, self.copied + self.left);
        if total > 0 {
            let moves = plural(status.moves.len(), "move");
            self.bar.set_message(format!("({moves} in progress, {} planned)", status.moves_planned));
            self.bar.update(|state| {
                state.set_len(total);
                state.set_pos(copied);
            });
        }
        match status.state {
            State::Waiting | State::Stalled if status.reason != self.reason => {
                self.bar.suspend(|| labelled(status.state.name(), &status.reason));
                self.reason.clone_from(&status.reason);
            }
            State::Waiting | State::Stalled => {}
            _ => self.reason.clear(),
        }
    }
}

fn describe(it: &Move) -> String {
    let (from, to) = match &it.dir {
        Some(dir) => (dir.from.clone(), format!("{} on broker {}", dir.to, dir.broker)),
        None => (joined(&it.replicas, ","), joined(&it.target, ",")),
    };
    format!("moving {} from {from} to {to} ({}): {}", it.partition, units::bytes(it.bytes as f64), it.reason)
}
