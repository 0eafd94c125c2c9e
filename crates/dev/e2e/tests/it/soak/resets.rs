//! A classic and a consumer group whose partitions an operator moves back with `ottla groups`, while they run.
//!
//! Live resets alternate with resets during a pause. Reading must continue exactly at the new offset, and no member may
//! read a paused partition. Apart from that, the checks of the other [`groups`] apply. The operator repeats a command
//! that fails.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use ottla_e2e::{artifacts, process, security};

use super::feeder::EVENTS;
use super::groups::{self, Ledgers};
use super::run::{Group, PARTITIONS, Phase, Run, STALL_MAX, Workload};
use super::site::Site;

/// How far a reset moves back.
const RECORDS: i64 = 30;
/// The duration of a pause, and the time between two resets.
const INTERVAL: Duration = Duration::from_secs(5);

pub fn start(source: &Site, run: &Arc<Run>) -> Result<()> {
    let client_file = source.cluster.node(2).client_file(security::ADMIN)?;
    let instances = Workload::Rewound.groups().zip(Workload::Resets.groups());
    for ((group, resets), protocol) in instances.zip(["classic", "consumer"]) {
        let ledgers = Arc::new(Ledgers::default());
        let (bootstrap, client_file) = (source.cluster.bootstrap(), client_file.clone());
        let operator = Operator { group, ledgers: Arc::clone(&ledgers), bootstrap, client_file };
        run.spawn_members(group, move |run, stays| groups::member(run, group, protocol, &ledgers, stays));
        run.progress().operators += 1;
        run.spawn(resets, move |run| operator.work(run, resets));
    }
    Ok(())
}

struct Operator {
    group: Group,
    ledgers: Arc<Ledgers>,
    bootstrap: String,
    client_file: PathBuf,
}

impl Operator {
    fn work(&self, run: &Run, resets: Group) -> Result<()> {
        let mut done = 0;
        while run.pace() && run.phase() != Phase::Draining {
            let partition = done % PARTITIONS;
            if self.ledgers.with(partition, |it| it.committed) < 2 * RECORDS {
                continue;
            }
            let selected = format!("{} {EVENTS}:{partition}", self.group);
            let is_live = done % 2 == 0;
            if !is_live {
                self.repeat(run, || format!("pause {selected} --wait 60s"))?;
                self.ledgers.with(partition, |it| it.is_paused = true);
                run.wait(INTERVAL);
            }
            self.repeat(run, || {
                let offset = self.ledgers.with(partition, |it| it.plan_reset(RECORDS));
                let live = if is_live { "--live --wait 60s" } else { "" };
                format!("reset {selected} --to-offset {offset} --yes {live}")
            })?;
            self.ledgers.with(partition, |it| it.is_paused = false);
            // After a live reset, this removes only the pause of a command that has failed.
            self.repeat(run, || format!("resume {selected}"))?;
            while self.ledgers.with(partition, |it| it.awaits_reset()) {
                ensure!(run.pace(), "the group has not followed the reset of partition {partition}");
            }
            done += 1;
            run.report_all(resets, done.into());
            run.wait(INTERVAL);
        }
        run.progress().operators -= 1;
        Ok(())
    }

    /// Runs `ottla groups` with the returned words until it succeeds.
    fn repeat(&self, run: &Run, words: impl Fn() -> String) -> Result<()> {
        loop {
            let (words, binary) = (words(), artifacts::ottla_binary()?);
            let mut command = process::bound(&binary.to_string_lossy());
            command.arg("groups").args(words.split_whitespace());
            command.args(["-b", &self.bootstrap, "-c"]).arg(&self.client_file);
            let output = process::output(command, STALL_MAX)?;
            if output.status.success() {
                return Ok(());
            }
            let error = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.code() == Some(1) && run.pace(), "`{words}` has failed: {error}");
            eprintln!("soak: `{words}` is repeated: {}", error.lines().last().unwrap_or_default());
        }
    }
}
