//! Steps of a node's wall clock, through a preloaded library. The monotonic clock is left alone.
//!
//! A clock steps back, and later forward to the true time. It is never ahead, because retention and delays follow it,
//! and would rightly act early.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use ottla_e2e::artifacts;
use ottla_e2e::node::Node;

/// The size of a step. It exceeds the timeouts of sessions, locks and transactions.
pub const STEP_SECONDS: i64 = 120;

fn offset_file(node: &Node) -> PathBuf {
    node.home().join("clock-offset")
}

/// Makes the node's clock adjustable from its next start on. That needs a dynamically linked binary.
pub fn install(node: &mut Node) -> Result<()> {
    let source = artifacts::crate_dir().join("clients/clock/offset.c");
    let built = artifacts::made("clock-offset", &[&source], |dir| {
        let options = "-shared -fPIC -O2 -Wall -Wextra -Werror -fanalyzer -o offset.so".split(' ');
        artifacts::run(Command::new("cc").current_dir(dir).args(options).arg(&source))
    })?;
    let variables = [("LD_PRELOAD", built.join("offset.so")), ("CLOCK_OFFSET_FILE", offset_file(node))];
    node.launcher.environment.extend(variables.map(|(name, path)| (name.into(), path.display().to_string())));
    set_offset(node, 0)
}

/// Sets the difference between the node's clock and the true time.
pub fn set_offset(node: &Node, seconds: i64) -> Result<()> {
    let file = File::options().create(true).write(true).truncate(false).open(offset_file(node));
    file.and_then(|mut file| file.write_all(&seconds.to_ne_bytes())).context("step a clock")
}

/// Counts the steps back that the times in a node's log show.
pub fn count_steps(log: &str) -> usize {
    let second = |line: &str| Some(line.split(' ').next()?.parse::<jiff::Timestamp>().ok()?.as_second());
    let times: Vec<_> = log.lines().filter_map(second).collect();
    times.windows(2).filter(|pair| pair[0] - pair[1] > STEP_SECONDS / 2).count()
}
