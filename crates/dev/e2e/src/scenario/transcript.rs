//! The text form of a scenario's output, in which it is recorded.
//!
//! Each step appears as the scenario spells it, followed by its stdout (`>`), stderr (`!`) and exit code. A recording
//! therefore no longer parses once its scenario has changed.

use std::fmt;

use anyhow::{Context, Result, bail, ensure};

use super::step::Step;

/// The masked output of one step.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct StepOutput {
    pub status: i32,
    pub stdout: String,
    pub stderr: String,
}

impl fmt::Display for StepOutput {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (mark, text) in [('>', &self.stdout), ('!', &self.stderr)] {
            if !text.is_empty() {
                text.split('\n').try_for_each(|line| writeln!(formatter, "{mark} {line}"))?;
            }
        }
        writeln!(formatter, "exit {}", self.status)
    }
}

/// Formats the steps with their output.
pub fn write(steps: &[Step], outputs: &[StepOutput]) -> String {
    let blocks = steps.iter().zip(outputs).map(|(step, output)| format!("{}{output}", step.source));
    blocks.collect::<Vec<_>>().join("\n")
}

/// Parses what [`write()`] returned for the same steps.
pub fn read(steps: &[Step], text: &str) -> Result<Vec<StepOutput>> {
    let blocks: Vec<&str> = text.split("\n\n").collect();
    ensure!(blocks.len() == steps.len(), "it has {} steps, the scenario {}", blocks.len(), steps.len());
    let read = |(step, block): (&Step, &str)| {
        let output = block.strip_prefix(&step.source).context("it has a different step");
        output.and_then(read_output).with_context(|| format!("line {} of the scenario", step.line))
    };
    steps.iter().zip(blocks).map(read).collect()
}

fn read_output(text: &str) -> Result<StepOutput> {
    let (mut stdout, mut stderr, mut status) = (Vec::new(), Vec::new(), None);
    for line in text.split_terminator('\n') {
        match line.split_once(' ') {
            Some((">", line)) => stdout.push(line),
            Some(("!", line)) => stderr.push(line),
            Some(("exit", code)) => status = Some(code.parse().context("parse the exit code")?),
            _ => bail!("unexpected line {line:?}"),
        }
    }
    let status = status.context("the exit code is missing")?;
    Ok(StepOutput { status, stdout: stdout.join("\n"), stderr: stderr.join("\n") })
}
