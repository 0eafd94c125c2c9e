//! Reports the outcomes of a change to several objects. One failure makes the command fail.

use std::io::{self, Write};

use anyhow::Result;
use serde_json::Value;

use crate::escape;
use crate::exit::{self, Reported};
use crate::table::{Format, Table, print_json};

/// The outcome for each object.
pub struct Outcomes {
    /// The kind of the objects, or empty if their names speak for themselves.
    kind: &'static str,
    table: Table,
    done: Vec<String>,
    failures: Vec<anyhow::Error>,
}

impl Outcomes {
    pub fn new() -> Self {
        Self::of("")
    }

    /// Creates the outcomes for objects whose names need their kind in a message, such as `broker`.
    pub fn of(kind: &'static str) -> Self {
        Self {
            kind,
            table: Table::new(&["name", "outcome", "error"]),
            done: Vec::new(),
            failures: Vec::new(),
        }
    }

    fn subject(&self, name: &str) -> String {
        if self.kind.is_empty() { name.to_owned() } else { format!("{} {name}", self.kind) }
    }

    /// Adds an outcome. `done` is the word for success, such as `created`.
    pub fn add<E: Into<anyhow::Error>>(&mut self, name: &str, done: &str, outcome: Result<(), E>) {
        self.add_line(name, done, format!("{done} {}", self.subject(name)), outcome);
    }

    /// Adds an outcome like [`Self::add`], with the line that reports a success in table output.
    pub fn add_line<E: Into<anyhow::Error>>(
        &mut self,
        name: &str,
        done: &str,
        line: String,
        outcome: Result<(), E>,
    ) {
        match outcome {
            Ok(()) => {
                self.table.row([name.into(), done.into(), Value::Null]);
                self.done.push(line);
            }
            Err(error) => {
                let error = error.into();
                self.table.row([name.into(), "failed".into(), format!("{error:#}").into()]);
                self.failures.push(error.context(self.subject(name)));
            }
        }
    }

    /// Prints like [`Self::print`]. If there is no outcome, says that nothing was changed and why.
    pub fn print_or(self, format: Format, reason: &str) -> Result<()> {
        if self.table.is_empty() {
            note!("{reason}; nothing was changed");
        }
        self.print(format)
    }

    /// Prints successes on stdout and failures on stderr. Fails with the highest exit code of any failure.
    pub fn print(self, format: Format) -> Result<()> {
        let printed = match format {
            Format::Json => print_json(&self.table.to_json()),
            Format::Table => {
                let mut out = io::stdout().lock();
                self.done.iter().try_for_each(|line| Ok(writeln!(out, "{}", escape::line(line))?))
            }
        };
        // Failures are reported even if stdout is closed.
        self.failures.iter().for_each(exit::report);
        match self.failures.iter().map(exit::code).max() {
            Some(code) => Err(Reported(code).into()),
            None => printed,
        }
    }
}
